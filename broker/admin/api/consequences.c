/* consequences.c - see consequences.h. The facts come from the GET routes, which cover the whole cluster. */
#include "broker/admin/api/consequences.h"

#include <assert.h>
#include <ctype.h>
#include <stdio.h>
#include <unistd.h>

#include "bridge/lookup_admin.h"
#include "broker/admin/api/api.h"
#include "broker/admin/http/dry_run_request.h"
#include "broker/admin/routing/entity_tag.h"
#include "broker/admin/streams/api_streams.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/text/url.h"
#include "broker/lib/client/tcp.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/hocon/edit.h"

#define BUILT_IN_RULES "/authorization/sources/built_in_database/rules"

constexpr int STATUS_PASSED = 499; /* never sent */

struct preview {
    struct call *call;
    json_t      *sentences;
    json_t      *answers; /* keeps what read_resource() returns */
};

/* GET of `before`, the encoded `name`, and `after`. The answer is borrowed from the preview. */
static json_t *get(struct preview *p, const char *before, struct view name, const char *after, int *status)
{
    struct buffer path = { 0 }, body = { 0 };
    json_t       *answer;

    buffer_printf(&path, "%s", before);
    http_escape(name, &path);
    buffer_append(&path, after, strlen(after) + 1);
    *status = admin_request(p->call->admin, "GET", buffer_view(&path).p, NULL, &body);
    answer = json_text_read(buffer_view(&body), 0, NULL);
    (void)json_array_append_new(p->answers, answer);
    buffer_fini(&body);
    buffer_fini(&path);
    return answer;
}

/* NULL: there is no answer. */
static json_t *read_resource(struct preview *p, const char *before, struct view name, const char *after)
{
    int     status;
    json_t *answer = get(p, before, name, after, &status);

    return status == 200 ? answer : NULL;
}

/* What the path of the request names. NULL: the dry run is refused as the GET was. */
static json_t *read_subject(struct preview *p, const char *before)
{
    int     status;
    json_t *answer = get(p, before, p->call->path[0], "", &status);

    if (status != 200)
        reply_json(p->call, status, json_incref(answer));
    return status == 200 ? answer : NULL;
}

static json_t *read_path(struct preview *p, const char *path)
{
    return read_resource(p, path, VIEW(""), "");
}

static void say(struct preview *p, json_t *sentence)
{
    (void)json_array_append_new(p->sentences, sentence);
}

struct amount {
    char text[80];
};

/* "1 rule", "2 rules", or "an unknown number of rules" if `count` is no number. */
static struct amount amount_of(const json_t *count, const char *noun)
{
    struct amount a;
    long long     n = json_integer_value(count);

    if (json_is_integer(count))
        (void)snprintf(a.text, sizeof(a.text), "%lld %s%s", n, noun, n == 1 ? "" : "s");
    else
        (void)snprintf(a.text, sizeof(a.text), "an unknown number of %ss", noun);
    return a;
}

static struct amount rows_of(const json_t *page, const char *noun)
{
    return amount_of(json_object_get(json_object_get(page, "meta"), "count"), noun);
}

/* ---- clients ---- */

static struct amount waiting_messages(const json_t *client)
{
    bool is_unknown = json_is_true(json_object_get(client, "backlog_unknown"));

    return amount_of(is_unknown ? NULL : json_object_get(client, "mqueue_len"), "waiting message");
}

static void say_session_loss(struct preview *p, const json_t *client)
{
    struct amount in_flight = amount_of(json_object_get(client, "inflight_cnt"), "unacknowledged message");

    if (json_integer_at(client, "inflight_cnt") > 0)
        say(p, json_sprintf("Its session is deleted, with %s and %s.", waiting_messages(client).text, in_flight.text));
    else if (client)
        say(p, json_sprintf("Its session is deleted, with %s.", waiting_messages(client).text));
}

static void preview_kick(struct preview *p)
{
    say_session_loss(p, read_subject(p, "/clients/"));
}

static void preview_bulk_kick(struct preview *p)
{
    for (size_t i = 0; i < json_array_size(p->call->body); i++)
        say_session_loss(p, read_resource(p, "/clients/", json_string_view(json_array_get(p->call->body, i)), ""));
}

static void preview_disconnect(struct preview *p)
{
    const json_t *client = read_subject(p, "/clients/");

    if (json_integer_at(client, "expiry_interval") > 0)
        say(p, json_string("Its session and its waiting messages stay."));
    else
        say_session_loss(p, client);
}

static bool has_subscription(struct preview *p, struct view topic_filter)
{
    const json_t *subscriptions = read_resource(p, "/clients/", p->call->path[0], "/subscriptions");

    for (size_t i = 0; i < json_array_size(subscriptions); i++) {
        if (view_eq(json_view_at(json_array_get(subscriptions, i), "topic"), topic_filter))
            return true;
    }
    return false;
}

static void preview_unsubscribe(struct preview *p)
{
    const json_t *client = read_subject(p, "/clients/");

    if (json_is_true(json_object_get(client, "durable")) && has_subscription(p, json_view_at(p->call->body, "topic")))
        say(p, json_sprintf("The messages that wait for this subscription are deleted. The session has %s in all.",
                            waiting_messages(client).text));
}

static void preview_ban(struct preview *p)
{
    if (strcmp(call_string(p->call, "as", ""), "clientid") != 0) {
        say(p, json_string("The clients that match are disconnected."));
        return;
    }
    say_session_loss(p, read_resource(p, "/clients/", json_view_at(p->call->body, "who"), ""));
    say(p, json_string("Its retained messages are hidden, and it cannot connect while the ban lasts."));
}

static void preview_drain(struct preview *p)
{
    const json_t *nodes = read_path(p, "/nodes");
    const json_t *drains = json_object_get(read_path(p, "/load_rebalance/global_status"), "evacuations");
    bool          has_other_node = false;

    for (size_t i = 0; i < json_array_size(nodes); i++) {
        struct view name = json_view_at(json_array_get(nodes, i), "node");
        bool        serves = strcmp(json_text_at(json_array_get(nodes, i), "node_status"), "running") == 0;

        for (size_t k = 0; k < json_array_size(drains); k++)
            serves &= !view_eq(name, json_view_at(json_array_get(drains, k), "node"));
        has_other_node |= serves && !view_eq(name, p->call->path[0]);
    }
    if (!has_other_node)
        say(p, json_string("This is the last node in service: every client is then refused."));
    say(p, json_string("The drain lasts until you stop it, also after a restart."));
}

/* ---- access ---- */

static void say_where_no_match_allows(struct preview *p, const char *what)
{
    const json_t *settings = read_path(p, "/authorization/settings");
    const json_t *listeners = json_object_get(settings, "loopback_exception");

    if (strcmp(json_text_at(settings, "no_match"), "allow") == 0)
        say(p, json_sprintf("What only this %s denies is then allowed, because no_match is allow.", what));
    for (size_t i = 0; i < json_array_size(listeners); i++)
        say(p, json_sprintf("On the loopback listener %s, what only this %s denies is then allowed.",
                            json_string_value(json_array_get(listeners, i)), what));
}

/* A page with the sessions of a role that names one user or client ID and nothing else. NULL for any other role. */
static const json_t *sessions_of_role(struct preview *p, const json_t *role)
{
    const json_t *match = json_object_get(role, "match");
    bool          is_by_user = json_object_get(match, "username") != NULL;
    const char   *name = json_text_at(match, is_by_user ? "username" : "clientid");

    if (json_object_size(match) != 1 || !*name || strchr(name, '*'))
        return NULL;
    return read_resource(p, is_by_user ? "/clients?username=" : "/clients?clientid=", view_of(name), "&limit=5");
}

static void preview_role_change(struct preview *p)
{
    const json_t *role = read_resource(p, "/authorization/roles/", p->call->path[0], ""), *page, *sessions;

    if (!role || json_equal(role, p->call->body))
        return;
    page = sessions_of_role(p, role);
    sessions = json_object_get(page, "data");
    if (page && json_array_size(sessions) == 0)
        return;
    say(p, json_string("A subscription that is then denied is suspended: its messages wait until access returns, or "
                       "until they expire."));
    for (size_t i = 0; i < json_array_size(sessions); i++)
        say(p, json_sprintf("The session %s has %s.", json_text_at(json_array_get(sessions, i), "clientid"),
                            waiting_messages(json_array_get(sessions, i)).text));
    if (json_is_true(json_object_get(json_object_get(page, "meta"), "hasnext")))
        say(p, json_string("The role has more sessions than these."));
}

static void preview_role_deletion(struct preview *p)
{
    say(p, json_string("Other roles and the sources then decide for its clients. Their logins stay, and subscriptions "
                       "that are then denied are suspended."));
    say_where_no_match_allows(p, "role");
}

static void preview_source_deletion(struct preview *p)
{
    if (view_eq_str(p->call->path[0], "built_in_database"))
        say(p, json_sprintf("All its rules are deleted: those of %s, of %s, and for everybody.",
                            rows_of(read_path(p, BUILT_IN_RULES "/clients?limit=1"), "client ID").text,
                            rows_of(read_path(p, BUILT_IN_RULES "/users?limit=1"), "user").text));
    say_where_no_match_allows(p, "source");
}

static void preview_authenticator_deletion(struct preview *p)
{
    if (strstr(p->call->path[0].p, "built_in_database"))
        say(p, json_sprintf(
                   "This deletes %s.",
                   rows_of(read_resource(p, "/authentication/", p->call->path[0], "/users?limit=1"), "login").text));
}

static void preview_bundle_upload(struct preview *p)
{
    const json_t *certificates = read_path(p, "/certs");

    for (size_t i = 0; i < json_array_size(certificates); i++) {
        const json_t *c = json_array_get(certificates, i), *users = json_object_get(c, "used_by");

        if (strcmp(json_text_at(c, "source"), "bundle") != 0 || !view_eq(json_view_at(c, "name"), p->call->path[0]) ||
            !json_object_get(c, "subject"))
            continue;
        say(p, json_sprintf("The bundle has the %s %s. An upload of that part replaces it for good.",
                            json_text_at(c, "kind"), json_text_at(c, "subject")));
        for (size_t k = 0; k < json_array_size(users); k++)
            say(p, json_sprintf("%s uses it now.", json_string_value(json_array_get(users, k))));
    }
}

/* ---- data ---- */

static void preview_rule_deletion(struct preview *p)
{
    const json_t *metrics = json_object_get(read_resource(p, "/rules/", p->call->path[0], "/metrics"), "metrics");

    if (json_integer_at(metrics, "state.max_bytes") > 0)
        say(p, json_string("Its open windows and its history are discarded, without a result."));
    if (json_integer_at(metrics, "dead_letters") > 0)
        say(p, json_sprintf("It leaves %s, which a new rule with this ID can retry.",
                            amount_of(json_object_get(metrics, "dead_letters"), "dead letter").text));
}

static void preview_collection_deletion(struct preview *p)
{
    const char   *kind = strstr(p->call->route->path, "/stream/") ? "/stream/" : "/queue/";
    const json_t *metrics = read_subject(p, kind) ? read_resource(p, kind, p->call->path[0], "/metrics") : NULL;

    say(p, json_sprintf("This deletes %s.", amount_of(json_object_get(metrics, "messages"), "message").text));
}

static void preview_collection_change(struct preview *p)
{
    json_t *sentence = api_collection_preview_change(p->call);

    if (sentence)
        say(p, sentence);
}

static void preview_table_change(struct preview *p)
{
    const json_t *page = read_resource(p, "/lookup_tables/", p->call->path[0], "/rows?limit=1");
    const char   *effect = p->call->route->method == HTTP_DELETE ? "fails without it" : "then reads the new rows";
    json_t       *rules;

    if (!page)
        return;
    say(p, json_sprintf("This deletes the table's %s.", rows_of(page, "row").text));
    rules = lookup_admin_rules(&(struct lookup_request){ .conf = p->call->conf, .name = p->call->path[0] });
    for (size_t i = 0; i < json_array_size(rules); i++)
        say(p,
            json_sprintf("The rule %s joins this table, and %s.", json_string_value(json_array_get(rules, i)), effect));
    json_decref(rules);
}

/* ---- servers and sites ---- */

static void preview_hook_server(struct preview *p)
{
    constexpr uint64_t WAIT_MS = 2000;
    const json_t      *server = p->call->body;
    bool               denies = strcmp(call_string(p->call, "failed_action", "deny"), "deny") == 0;
    struct url         url;
    char               error[200];
    int                fd;

    if (json_is_false(json_object_get(server, "enable")) || !url_parse(json_view_at(server, "url"), &url))
        return;
    fd = tcp_connect(url.host, url.port, clock_monotonic_ms() + WAIT_MS, error, sizeof(error));
    if (fd >= 0)
        (void)close(fd);
    else
        say(p, json_sprintf("The server at %s:%u does not answer (%s).%s", url.host, url.port, error,
                            denies ? " Until it does, every client is refused, and messages are dropped." : ""));
}

static void preview_invitation(struct preview *p)
{
    const json_t *site = read_resource(p, "/federation/sites/", json_view_at(p->call->body, "name"), "");
    const char   *status = json_text_at(site, "status");

    if (strcmp(status, "invited") == 0 && json_integer_at(site, "invitation_expires_ms") > (json_int_t)clock_unix_ms())
        say(p, json_string("This site has an open invitation. Its token then stops working."));
    else if (site && !conf_key_is_listed("invited retired", status) &&
             json_is_true(json_object_get(p->call->body, "replace")))
        say(p, json_string("The site's present gateway is locked out at once."));
}

/* ---- the answer ---- */

/* What the settings do not tell. Each of these routes has dry_run in routes.def. */
static const struct previewed_route {
    enum http_method method;
    const char      *path;
    void (*describe)(struct preview *p);
    bool validates; /* describe() does, and the handler never sees a dry run */
} previews[] = {
    { HTTP_DELETE, "/clients/{clientid}", preview_kick, true },
    { HTTP_POST, "/clients/kickout/bulk", preview_bulk_kick, true },
    { HTTP_POST, "/clients/{clientid}/disconnect", preview_disconnect, true },
    { HTTP_POST, "/clients/{clientid}/unsubscribe", preview_unsubscribe, true },
    { HTTP_POST, "/banned", preview_ban, false },
    { HTTP_POST, "/load_rebalance/{node}/evacuation/start", preview_drain, false },
    { HTTP_DELETE, "/authorization/sources/{type}", preview_source_deletion, false },
    { HTTP_PUT, "/authorization/roles/{name}", preview_role_change, false },
    { HTTP_DELETE, "/authorization/roles/{name}", preview_role_deletion, false },
    { HTTP_DELETE, "/authentication/{id}", preview_authenticator_deletion, false },
    { HTTP_POST, "/certs/global/name/{name}", preview_bundle_upload, false },
    { HTTP_DELETE, "/rules/{id}", preview_rule_deletion, false },
    { HTTP_PUT, "/stream/{name}", preview_collection_change, true },
    { HTTP_PUT, "/queue/{name}", preview_collection_change, true },
    { HTTP_DELETE, "/stream/{name}", preview_collection_deletion, false },
    { HTTP_DELETE, "/queue/{name}", preview_collection_deletion, true },
    { HTTP_DELETE, "/lookup_tables/{name}", preview_table_change, false },
    { HTTP_POST, "/lookup_tables/{name}/import", preview_table_change, false },
    { HTTP_POST, "/exhooks", preview_hook_server, false },
    { HTTP_PUT, "/exhooks/{name}", preview_hook_server, false },
    { HTTP_POST, "/federation/sites", preview_invitation, false },
};

static const struct previewed_route *find_preview(const struct route *r)
{
    for (size_t i = 0; i < ARRAY_LEN(previews); i++) {
        if (previews[i].method == r->method && strcmp(previews[i].path, r->path) == 0)
            return &previews[i];
    }
    return NULL;
}

bool consequences_are_asked_for(const struct call *c)
{
    return dry_run_asked_for(c->request, c->body).len > 0 && strstr(c->route->query, "dry_run") &&
           !conf_key_is_listed("/configs /ctl/settings/apply /ctl/import /data/import",
                               c->route->path); /* own answers */
}

void consequences_pass(struct call *c, json_t *sentences)
{
    reply_json(c, STATUS_PASSED, sentences);
}

bool consequences_stop(struct call *c)
{
    bool is_dry_run = consequences_are_asked_for(c);

    if (is_dry_run)
        consequences_pass(c, json_array());
    return is_dry_run;
}

/* A handler that finds nothing to change answers as usual. NULL after a refusal. */
static json_t *ask_handler(struct call *c)
{
    json_t *sentences;

    c->route->answer(c);
    if (c->response->status >= 400 && c->response->status != STATUS_PASSED)
        return NULL;
    sentences =
        c->response->status == STATUS_PASSED ? json_text_read(buffer_view(&c->response->body), 0, NULL) : json_array();
    buffer_clear(&c->response->body);
    c->response->status = 200;
    return sentences;
}

void consequences_answer(struct call *c)
{
    const struct previewed_route *known = find_preview(c->route);
    struct preview                p;
    json_t *effects;

    c->response->status = 200;
    if (entity_tag_is_required(c) && !entity_tag_check(c))
        return;
    effects = known && known->validates ? json_array() : ask_handler(c);
    p = (struct preview){ c, json_array(), json_array() };
    if (effects && known)
        known->describe(&p);
    (void)json_array_extend(p.sentences, effects);
    json_decref(effects);
    if (c->response->status == 200)
        reply_json(c, 200, json_pack("{s:O}", "consequences", p.sentences));
    json_decref(p.sentences);
    json_decref(p.answers);
}
