/* access_check.c - see access_check.h. */
#include "broker/admin/api/access_check.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "auth/auth.h"
#include "auth/client_info.h"
#include "auth/dry_run.h"
#include "broker/admin/admin.h"
#include "broker/admin/queries/ask.h"
#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/inspect/explain.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/topic.h"
#include "conf/settings/features/anonymous_access.h"

#define OTHER_HOST "192.0.2.1" /* reserved for examples; it only describes the client */

enum { LOGIN_WAIT_MS = 3000, POLL_MS = 5, KEY_MAX = 400 };

/* ---- one dry run, on worker 0 ---- */

/* It owns all that the worker reads, because the handler may give up first. */
struct dry_run {
    struct question             question; /* first */
    struct conf                *conf;
    const struct conf_listener *listener;
    json_t                     *request;  /* { listener, name, name_option, ip }, and { password }, { action, topic } or { grants } */
    struct client_info         *client;
    struct auth_login          *login;    /* while it waits */
    json_t                     *result;   /* { allowed, why }, or { grants } */
    atomic_bool                 is_done;
};

static void free_dry_run(struct question *q)
{
    struct dry_run *run = (struct dry_run *)q;

    client_info_free(run->client);
    json_decref(run->request);
    json_decref(run->result);
    conf_unref(run->conf);
    free(run);
}

static void on_login(void *arg, enum mqtt_reason reason, const char *why)
{
    struct dry_run *run = arg;

    run->login = NULL;
    run->result = json_pack("{s:b, s:s}", "allowed", reason == RC_SUCCESS, "why", why);
    atomic_store_explicit(&run->is_done, true, memory_order_release);
}

static json_t *list_grants(const struct client_info *client)
{
    struct buffer texts = { 0 };
    json_t       *filters = json_array();

    auth_dry_list_grants(client, &texts);
    for (struct view rest = buffer_view(&texts); rest.len > 0; rest = view_skip(rest, strlen(rest.p) + 1))
        (void)json_array_append_new(filters, json_string(rest.p));
    buffer_fini(&texts);
    return json_pack("{s:o}", "grants", filters);
}

static void start_dry_run(struct worker *w, struct question *q)
{
    struct dry_run *run = (struct dry_run *)q;
    const json_t   *r = run->request, *password = json_object_get(r, "password");
    const char        *words[] = { "--listener",
                                   json_text_at(r, "listener"),
                                   "--client",
                                   json_text_at(r, "name"),
                                   json_text_at(r, "name_option"),
                                   json_text_at(r, "name"),
                                   "--ip",
                                   json_text_at(r, "ip") };
    struct auth_access access = { .action = *json_text_at(r, "action") == 'p' ? AUTH_PUBLISH : AUTH_SUBSCRIBE,
                                  .topic = json_view_at(r, "topic"),
                                  .qos = 1 };

    run->client = explain_client(run->conf, words, ARRAY_LEN(words));
    assert(run->client);
    if (json_object_get(r, "grants"))
        run->result = list_grants(run->client);
    else if (access.topic.len > 0)
        run->result = explain_without_session(w, run->client, &access);
    if (run->result) {
        atomic_store_explicit(&run->is_done, true, memory_order_release);
        return;
    }
    run->login = auth_authenticate(&(struct auth_request){ .client = run->client,
                                                           .password = json_string_view(password),
                                                           .has_password = password != NULL,
                                                           .listener_authn = run->listener->enable_authn,
                                                           .home = &w->mailbox,
                                                           .is_dry_run = true },
                                   on_login, run);
}

static void end_dry_run(struct worker *w UNUSED, void *arg)
{
    struct dry_run *run = arg;

    auth_cancel(run->login);
    question_unref(&run->question);
}

struct check {
    struct call                  *call;
    struct conf                  *conf;
    const struct intended_access *intended;
    const struct conf_listener   *listener;
    const char                   *id;           /* of the listener */
    char                          key[KEY_MAX]; /* of its settings */
    json_t                       *findings;     /* { text: { listener ID: true } } */
    json_t                       *filters;      /* to try on this listener; a dry run adds its grants */
    char                          why[KEY_MAX]; /* of the latest dry run; one line */
    bool                          is_through_loopback; /* the client is tried from 127.0.0.1 on a public listener */
    bool                          may_work;     /* on some listener, as far as a dry run can tell */
};

enum outcome { ALLOWED, DENIED, NO_ANSWER };

/* The last line names the rule or setting that has decided. */
static void keep_reason(struct check *k, struct view text)
{
    const char *line_break;

    text.len -= text.len > 0 && text.p[text.len - 1] == '\n';
    line_break = memrchr(text.p, '\n', text.len);
    if (line_break)
        text = view_skip(text, (size_t)(line_break + 1 - text.p));
    (void)snprintf(k->why, sizeof(k->why), "%.*s", VIEW_ARG(text));
}

static void add_finding(struct check *k, json_t *text)
{
    const char *key = text ? json_string_value(text) : "its access differs from what was asked for";

    if (!json_object_get(k->findings, key))
        (void)json_object_set_new(k->findings, key, json_object());
    (void)json_object_set_new(json_object_get(k->findings, key), k->id, json_true());
    json_decref(text);
}

/* Takes the request over. */
static enum outcome try_request(struct check *k, const char *name_option, json_t *request)
{
    struct dry_run *run = mem_zalloc(sizeof(*run));
    uint64_t        until_ms = clock_monotonic_ms() + LOGIN_WAIT_MS;
    enum outcome    outcome = NO_ANSWER;
    bool            is_local = k->is_through_loopback || conf_listener_is_on_loopback(k->listener);
    bool            has_started;

    (void)json_object_update_new(request, json_pack("{s:s, s:s, s:s, s:s}", "listener", k->id, "name", k->intended->name,
                                                    "name_option", name_option, "ip", is_local ? "127.0.0.1" : OTHER_HOST));
    run->conf = conf_ref(k->conf);
    run->listener = k->listener;
    run->request = request;
    question_init(&run->question, start_dry_run, free_dry_run);
    has_started = question_ask(&run->question, k->call->broker, 0);
    while (has_started && !atomic_load_explicit(&run->is_done, memory_order_acquire) && clock_monotonic_ms() < until_ms)
        (void)usleep(POLL_MS * 1000);
    if (atomic_load_explicit(&run->is_done, memory_order_acquire)) {
        outcome = json_is_true(json_object_get(run->result, "allowed")) ? ALLOWED : DENIED;
        keep_reason(k, view_of(json_text_at(run->result, "why")));
        (void)json_array_extend(k->filters, json_object_get(run->result, "grants"));
        if (strstr(json_text_at(run->result, "why"), "would be asked")) /* an explanation asks no server */
            add_finding(k, json_string("a server in authorization.sources or exhook may allow it other topics"));
    } else {
        add_finding(k, json_string("its access is unknown, because a check got no answer in time"));
    }
    worker_call(k->call->broker->workers[0], end_dry_run, run); /* now the worker's */
    return outcome;
}

/* ---- topics ---- */

static const char *name_option_of(const struct check *k)
{
    return k->intended->listener ? "--cn" : "--username";
}

static enum outcome try_topic(struct check *k, const char *action, const char *topic)
{
    return try_request(k, name_option_of(k), json_pack("{s:s, s:s}", "action", action, "topic", topic));
}

/* A topic that the filter matches; to be freed. */
static char *example_of(const char *filter)
{
    char *topic = mem_strdup(filter);

    for (char *at = topic; (at = strpbrk(at, "+#")) != NULL;)
        *at = 'x';
    return topic;
}

static bool is_intended(const struct intended_access *a, const char *action, const char *topic)
{
    bool is_covered = false;

    for (size_t i = 0; i < json_array_size(a->topics); i++) {
        struct view filter = json_string_view(json_array_get(a->topics, i));

        is_covered |= topic_filter_valid(filter) && topic_matches(filter, view_of(topic));
    }
    return is_covered && (strcmp(a->action, "all") == 0 || strcmp(a->action, action) == 0);
}

struct deviation {
    bool lacks_own, has_more;
};

static json_t *describe_excess(const struct check *k, const char *action, const char *topic)
{
    if (!k->is_through_loopback)
        return json_sprintf("it may do more, such as %s to %s: %s", action, topic, k->why);
    return json_sprintf(
        "it may do more through 127.0.0.1, and so through a proxy on this machine, such as %s to %s: %s", action, topic,
        k->why);
}

/* Tries its own filters, those of every other rule that allows it something, and a topic for authorization.no_match.
 * What `found` has already is not reported again. */
static void check_topics(struct check *k, struct deviation *found)
{
    static const char *const actions[] = { "publish", "subscribe" };
    json_t *filter;
    size_t  i;

    k->filters = json_pack("[s]", "other/#");
    (void)json_array_extend(k->filters, k->intended->topics);
    (void)try_request(k, name_option_of(k), json_pack("{s:b}", "grants", true));
    json_array_foreach(k->filters, i, filter) {
        char *topic = example_of(json_is_string(filter) ? json_string_value(filter) : "");

        for (size_t a = 0; a < ARRAY_LEN(actions) && topic_name_valid(view_of(topic)) && !strstr(topic, "${"); a++) {
            bool is_own = is_intended(k->intended, actions[a], topic);

            if (is_own && !found->lacks_own && try_topic(k, actions[a], topic) == DENIED) {
                found->lacks_own = true;
                add_finding(k, json_sprintf("it may not %s to %s: %s", actions[a], topic, k->why));
            } else if (!is_own && !found->has_more && try_topic(k, actions[a], topic) == ALLOWED) {
                found->has_more = true;
                add_finding(k, describe_excess(k, actions[a], topic));
            }
        }
        free(topic);
    }
    json_decref(k->filters);
    k->filters = NULL;
}

/* Returns whether the client may use its own topics. */
static bool check_topics_from_all_addresses(struct check *k)
{
    const char      *host = k->listener->bind.host;
    bool             is_on_all_addresses = host[strspn(host, "0.:")] == '\0';
    struct deviation found = { false, false };

    check_topics(k, &found);
    if (is_on_all_addresses && !found.has_more) {
        k->is_through_loopback = true;
        check_topics(k, &(struct deviation){ .lacks_own = true });
        k->is_through_loopback = false;
    }
    return !found.lacks_own;
}

/* ---- logins ---- */

static bool verifies_certificates(const struct conf_listener *l)
{
    return (l->type == CONF_SSL || l->type == CONF_WSS) && l->ssl_options.verify == CONF_VERIFY_PEER;
}

static bool accepts_anonymous(struct check *k)
{
    return !conf_listener_requires_certificate(k->listener) && try_request(k, "--username", json_object()) == ALLOWED;
}

static void check_anonymous_login(struct check *k)
{
    const char *text = "a client needs no credentials";

    if (!accepts_anonymous(k))
        return;
    if (verifies_certificates(k->listener))
        add_finding(k, json_sprintf("%s: set %s.ssl_options.fail_if_no_peer_cert = true", text, k->key));
    else if (k->listener->enable_authn == CONF_AUTHN_OFF)
        add_finding(k, json_sprintf("%s: %s.enable_authn is false", text, k->key));
    else
        add_finding(k, json_sprintf("%s: no entry of authentication asks for any", text));
}

static const struct conf_authenticator *built_in_database(const struct conf *conf)
{
    for (size_t i = 0; i < conf->authentication_count; i++) {
        if (conf->authentication[i].mechanism == CONF_MECHANISM_PASSWORD &&
            conf->authentication[i].backend == CONF_BACKEND_BUILT_IN)
            return &conf->authentication[i];
    }
    return NULL;
}

/* Other refusals may depend on the address or ID of the real client, or may pass. */
static void note_refused_password(struct check *k, const struct conf_authenticator *database)
{
    if (k->listener->authentication_count > 0) {
        add_finding(k, json_sprintf("its password is refused: %s.authentication replaces the global one", k->key));
    } else if (database && !database->enable) {
        add_finding(k,
                    json_string("its password is refused: the built-in database in authentication has enable = false"));
    } else {
        add_finding(k, json_sprintf("its password is refused (%s): check the order and preconditions of authentication",
                                    k->why));
        k->may_work |= strcmp(k->why, "bad_password") != 0;
    }
}

/* Returns whether the listener accepts the client. */
static bool check_client(struct check *k)
{
    const struct intended_access    *a = k->intended;
    const struct conf_authenticator *database = built_in_database(k->conf);
    bool is_by_client_id = !a->listener && database && database->user_id_type == CONF_USER_ID_CLIENTID;

    if (a->password && try_request(k, "--username", json_pack("{s:s}", "password", a->password)) == DENIED) {
        note_refused_password(k, database);
        return false;
    }
    if (is_by_client_id)
        add_finding(k, json_string("its client ID is checked instead of its user name: the built-in database in "
                                   "authentication has user_id_type = clientid"));
    k->may_work |= check_topics_from_all_addresses(k) || !is_by_client_id;
    return true;
}

/* ---- all listeners ---- */

static json_t *sentences_of(json_t *findings)
{
    json_t     *sentences = json_array(), *ids, *unused;
    const char *text, *id;

    json_object_foreach(findings, text, ids) {
        struct buffer names = { 0 };

        json_object_foreach(ids, id, unused)
            buffer_printf(&names, "%s, ", id);
        (void)json_array_append_new(sentences, json_sprintf("On %.*s%s", VIEW_ARG(buffer_view(&names)), text));
        buffer_fini(&names);
    }
    return sentences;
}

static json_t *read_route(struct call *c, const char *path)
{
    struct buffer text = { 0 };
    json_t       *answer =
        admin_request(c->admin, "GET", path, NULL, &text) == 200 ? json_text_read(buffer_view(&text), 0, NULL) : NULL;

    buffer_fini(&text);
    return answer;
}

static void check_ban(struct call *c, const char *by, const char *name, json_t *warnings)
{
    char    path[KEY_MAX];
    json_t *bans;

    (void)snprintf(path, sizeof(path), "/banned?%s=%s", by, name);
    bans = read_route(c, path);
    if (json_array_size(json_object_get(bans, "data")) > 0)
        (void)json_array_append_new(warnings, json_sprintf("The %s %s is banned", by, name));
    json_decref(bans);
}

/* False: the listener does not run. */
static bool select_listener(struct check *k, const json_t *row)
{
    enum conf_listener_type type;
    const char             *name;

    k->id = json_text_at(row, "id");
    k->listener = conf_listener_parse(k->id, &type, &name) ? conf_listener_find(k->conf, type, name) : NULL;
    if (k->listener)
        conf_listener_key(k->listener, k->key, sizeof(k->key));
    return k->listener && json_is_true(json_object_get(row, "running"));
}

json_t *access_check(struct call *c, const struct intended_access *intended)
{
    struct check k = { .call = c, .conf = broker_conf(c->broker), .intended = intended, .findings = json_object() };
    json_t      *listeners = read_route(c, "/listeners"), *result = json_object(), *row, *warnings;
    bool         has_listener = false;
    size_t       i;

    json_array_foreach(listeners, i, row) {
        bool is_for_client;

        if (!select_listener(&k, row))
            continue;
        is_for_client = intended->listener
                            ? strcmp(k.id, intended->listener) == 0
                            : !(verifies_certificates(k.listener) && k.listener->enable_authn == CONF_AUTHN_OFF);
        has_listener |= is_for_client;
        if (is_for_client && check_client(&k) &&
            (!json_object_get(result, "listener") || strcmp(k.id, "tcp:default") == 0))
            (void)json_object_set_new(result, "listener", json_string(k.id));
        check_anonymous_login(&k);
    }
    warnings = sentences_of(k.findings);
    if (!has_listener)
        (void)json_array_append_new(warnings, json_string("No listener for it is running: see `ctl listeners`"));
    check_ban(c, "username", intended->name, warnings);
    check_ban(c, "clientid", intended->name, warnings);
    (void)json_object_set_new(result, "cannot_work", json_boolean(has_listener && !k.may_work));
    (void)json_object_set_new(result, "warnings", warnings);
    (void)json_object_set_new(result, "notes", json_array());
    json_decref(listeners);
    json_decref(k.findings);
    conf_unref(k.conf);
    return result;
}

json_t *access_check_open_listeners(struct call *c)
{
    const struct intended_access anybody = { .name = "anybody" };
    struct check                 k = { .call = c,
                                       .conf = broker_conf(c->broker),
                                       .intended = &anybody,
                                       .findings = json_object(),
                                       .is_through_loopback = true }; /* a gateway may admit only its own machine */
    json_t      *listeners = read_route(c, "/listeners"), *open = json_object(), *row;
    size_t       i;

    json_array_foreach(listeners, i, row) {
        if (select_listener(&k, row) && accepts_anonymous(&k))
            (void)json_object_set_new(open, k.id, json_true());
    }
    json_decref(listeners);
    json_decref(k.findings);
    conf_unref(k.conf);
    return open;
}
