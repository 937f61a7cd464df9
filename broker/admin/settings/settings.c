/* settings.c - see settings.h. */
#include "broker/admin/settings/settings.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "auth/auth.h"
#include "bridge/bridge.h"
#include "broker/admin/admin.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/consequences.h"
#include "broker/admin/routing/entity_tag.h"
#include "broker/admin/settings/auth_data.h"
#include "broker/admin/settings/change_effects.h"
#include "broker/admin/settings/changed_keys.h"
#include "broker/admin/settings/dry_run.h"
#include "broker/admin/settings/file_faults.h"
#include "broker/admin/settings/invalid_settings.h"
#include "broker/admin/settings/listener_check.h"
#include "broker/admin/settings/peer_check.h"
#include "broker/admin/settings/setting_levels.h"
#include "broker/admin/settings/settings_in_force.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/admin/settings/start_faults.h"
#include "broker/admin/signon/signon.h"
#include "broker/core/broker.h"
#include "broker/core/transport/listener.h"
#include "broker/core/transport/listener_probe.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "conf/settings/checks/unknown.h"
#include "conf/settings/features/bundles.h"
#include "conf/settings/features/loopback_exception.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/output/as_json.h"
#include "conf/settings/secrets/secret.h"

#define TRIES 50   /* when other nodes change settings, too */

/* ---- who will read it ---- */

struct inspection {
    struct broker *broker;
    struct conf   *candidate;
    json_t        *errors;     /* { key: why } */
    json_t        *changed;    /* { key: as it is shown, null when it goes } */
    bool           is_import;  /* settings of another installation, whose wrong values only raise alarms */
    bool           is_reload;  /* of the node's own files */
    bool           is_merge;   /* of a document, so the sources that it omits stay */
    struct buffer *held_ports; /* descriptors of the new listeners' addresses; NULL: they are only probed */
};

static void add_error(void *arg, const char *key, const char *why)
{
    struct inspection *in = arg;
    json_t            *text = json_string(why);

    (void)json_object_set_new(in->errors, key, text ? text : json_string("not UTF-8"));
}

static bool is_touched(const struct inspection *in, const char *path)
{
    return changed_keys_touch(in->changed, path);
}

static void check_chain(struct inspection *in, const char *chain, const char *prefix,
                        const struct conf_authenticator *rows, size_t count)
{
    char key[400], error[256];

    for (size_t i = 0; i < count; i++) {
        (void)snprintf(key, sizeof(key), "%sauthentication.%zu", prefix, i + 1);
        if (rows[i].enable && is_touched(in, key) && !conf_closing_key(in->candidate, &rows[i]) &&
            auth_check(in->candidate, chain, &rows[i], error, sizeof(error)) != ST_OK)
            add_error(in, key, error);
    }
}

static void check_tls(struct inspection *in, const struct conf_listener *l, const char *id, const char *key)
{
    char why[LISTENER_WHY_MAX];

    if (l->enable && !listener_check_tls(in->candidate, l, id, why))
        add_error(in, key, why);
}

static bool keeps_address(const struct conf_listener *a, const struct conf_listener *b)
{
    return a && b && a->enable && b->enable && a->bind.port == b->bind.port && strcmp(a->bind.host, b->bind.host) == 0;
}

/* A running listener has the port, and either is `wanted` or gives the port up with this change. */
static bool port_is_handed_over(const struct inspection *in, const struct conf_listener *wanted)
{
    for (size_t i = 0; i < in->broker->listener_count; i++) {
        const struct conf_listener *now = listener_conf(in->broker->listeners[i]);
        const struct conf_listener *then = conf_listener_find(in->candidate, now->type, now->name);

        if (now->bind.port == wanted->bind.port && (then == wanted || !keeps_address(now, then)))
            return true;
    }
    return false;
}

static void check_address(struct inspection *in, const struct conf_listener *l, const char *id, const char *key)
{
    char why[LISTENER_WHY_MAX];
    int  error;

    if (!l->enable || keeps_address(conf_listener_find(in->broker->conf, l->type, l->name), l))
        return;
    error = listener_check_address(l, id, why);
    if (error == 0 && in->held_ports && !in->is_import)
        buffer_append(in->held_ports, &(int){ listener_hold_address(l) }, sizeof(int));
    if (error == 0 || (error == EADDRINUSE && (in->is_import || port_is_handed_over(in, l))))
        return; /* the broker that an import comes from may still have the port */
    add_error(in, key, why);
}

static void check_listener(struct inspection *in, const struct conf_listener *l)
{
    char id[300], key[320], prefix[330];

    (void)snprintf(id, sizeof(id), "%s:%s", conf_listener_type_name(l->type), l->name);
    conf_listener_key(l, key, sizeof(key));
    if (!is_touched(in, key))
        return;
    (void)snprintf(prefix, sizeof(prefix), "%s.", key);
    check_chain(in, id, prefix, l->authentication, l->authentication_count);
    if (!in->is_reload || conf_listener_names_certificate(in->candidate, l)) /* else it stays closed, as at a start */
        check_tls(in, l, id, key);
    check_address(in, l, id, key);
}

static void check_rule(struct inspection *in, const struct conf_rule *r)
{
    char key[400], error[300];

    (void)snprintf(key, sizeof(key), strchr(r->id, '.') ? "rule_engine.rules.\"%s\"" : "rule_engine.rules.%s", r->id);
    if (is_touched(in, key) && bridge_rule_check(r, error, sizeof(error)) != ST_OK)
        add_error(in, key, error);
}

/* Snapshots that differ in one rule share all others, in the same order. */
static void check_rules(struct inspection *in, const struct conf_rule_engine *before,
                        const struct conf_rule_engine *after)
{
    for (size_t i = 0; i < after->rules_count; i++) {
        const char *id = after->rules[i].id;

        if (!(i < before->rules_count && before->rules[i].id == id) &&
            !(i + 1 < before->rules_count && before->rules[i + 1].id == id))
            check_rule(in, &after->rules[i]);
    }
}

static void check_schema(struct inspection *in, const struct conf_registered_schema *s)
{
    char key[400], error[300];

    (void)snprintf(key, sizeof(key),
                   strchr(s->name, '.') ? "schema_registry.schemas.\"%s\"" : "schema_registry.schemas.%s", s->name);
    if (is_touched(in, key) && bridge_schema_check(s, error, sizeof(error)) != ST_OK)
        add_error(in, key, error);
}

static void check_part(void *arg, const char *key, const char *why)
{
    if (is_touched(arg, key))
        add_error(arg, key, why);
}

static void check_access(struct inspection *in)
{
    struct buffer why;

    buffer_init(&why);
    if (authorization_check(in->candidate, &why) != ST_OK) {
        buffer_append(&why, "", 1);
        add_error(in, "authorization.sources", buffer_view(&why).p);
    }
    buffer_fini(&why);
}

/* Whoever loads no_match = deny means to close the broker, and may not know of a source that the merge keeps. */
static void check_merged_denial(struct inspection *in, const struct conf *candidate)
{
    struct buffer why = { 0 };

    if (in->broker->conf->authorization.no_match != CONF_NO_MATCH_DENY && dry_run_find_allow_all(candidate, &why)) {
        buffer_printf(&why, "; remove that rule, or replace the sources instead of merging them%c", '\0');
        add_error(in, "authorization.no_match", buffer_view(&why).p);
    }
    buffer_fini(&why);
}

static void check_sign_on(struct inspection *in)
{
    struct buffer why = { 0 };

    if (!signon_check_settings(in->candidate, &why)) {
        buffer_append(&why, "", 1);
        add_error(in, "dashboard.sso.oidc", buffer_view(&why).p);
    }
    buffer_fini(&why);
}

static void check_bundle_use(void *arg, const struct bundle_use *use)
{
    if (use->is_enabled && is_touched(arg, use->key) && !conf_bundle_exists(use->name))
        add_error(arg, use->key, "there is no such certificate bundle; upload it first");
}

/* An import is previewed before its bundles are stored, so their users cannot be judged yet. */
static void excuse_missing_bundle(void *arg, const struct bundle_use *use)
{
    struct inspection *in = arg;
    const char        *key;
    json_t            *why;
    void              *next;

    json_object_foreach_safe(in->errors, next, key, why)
    {
        if (key_is_at_or_below(use->key, key) && !conf_bundle_exists(use->name))
            (void)json_object_del(in->errors, key);
    }
}

static bool has_missing_guard(const struct conf *conf, const char *key)
{
    for (size_t i = 0; i < conf->missing_guard_count; i++) {
        if (strcmp(conf->missing_guards[i].key, key) == 0)
            return true;
    }
    return false;
}

/* With a new one, the node would begin to refuse all that it guards. */
static void check_missing_guards(struct inspection *in)
{
    for (size_t i = 0; i < in->candidate->missing_guard_count; i++) {
        const struct conf_missing_guard *g = &in->candidate->missing_guards[i];

        if (g->scope != CONF_GUARD_NOTHING && !has_missing_guard(in->broker->conf, g->key))
            add_error(in, g->key, g->message);
    }
}

static bool check(void *arg, struct conf *candidate)
{
    struct inspection *in = arg;

    in->candidate = candidate;
    changed_keys(in->broker->conf, candidate, in->changed);
    if (!in->is_import) {
        invalid_settings_find_new(candidate, add_error, in);
        check_missing_guards(in);
    }
    check_chain(in, "mqtt:global", "", candidate->authentication, candidate->authentication_count);
    for (size_t i = 0; i < candidate->listeners_count; i++)
        check_listener(in, &candidate->listeners[i]);
    check_rules(in, &in->broker->conf->rule_engine, &candidate->rule_engine);
    for (size_t i = 0; i < candidate->schema_registry.schemas_count; i++)
        check_schema(in, &candidate->schema_registry.schemas[i]);
    if (is_touched(in, "connectors") || is_touched(in, "actions") || is_touched(in, "sources"))
        bridge_check_parts(candidate, check_part, in);
    if (is_touched(in, "schema_validation") || is_touched(in, "message_transformation"))
        bridge_check_gates(candidate, check_part, in);
    if (is_touched(in, "authorization"))
        check_access(in);
    if (is_touched(in, "dashboard.sso"))
        check_sign_on(in);
    start_faults_find_new(&(struct start_trial){ in->broker->conf, candidate, in->changed, in->held_ports, add_error, in });
    conf_each_bundle_use(candidate->_tree, in->is_import ? excuse_missing_bundle : check_bundle_use, in);
    return json_object_size(in->errors) == 0;
}

/* Only the node that makes a change checks the level, because the others may learn of a higher one a moment later. */
static bool check_own_change(void *arg, struct conf *candidate)
{
    struct inspection *in = arg;

    setting_levels_check(in->broker->state, in->broker->conf, candidate, add_error, in);
    if (!in->is_import)
        auth_data_check(in->broker, candidate, add_error, in);
    file_faults_check_change(in->broker, add_error, in);
    if (in->is_merge && !in->is_import)
        check_merged_denial(in, candidate);
    return check(in, candidate);
}

static bool is_new_default(void *arg, const char *key, const struct conf_value *value)
{
    const struct broker *b = ((const struct inspection *)arg)->broker;

    return setting_levels_is_new_default(b->state, b->conf, key, value);
}

static enum status change_file(const struct broker *b, struct conf_cluster_file *file, const struct conf_change *change)
{
    file->running = b->conf;
    file->omits = node_state_all_know(b->state, LINK_FEATURE) ? NULL : is_new_default;
    return conf_cluster_file_change(file, change);
}

void settings_check_text(struct broker *b, struct view text, bool is_import, json_t *errors)
{
    struct inspection        in = { .broker = b, .errors = errors, .changed = json_object(), .is_import = is_import };
    char                    *path = settings_file(b);
    struct conf_cluster_file file = { .source = &b->source, .path = path, .error = add_error, .check = check, .arg = &in, .in_force = settings_in_force(b) };

    (void)!conf_cluster_file_try(&file,
                                 text); /* a full disk is no objection: the change may be the one that frees it */
    json_decref(in.changed);
    free(path);
}

static void check_running_listeners(struct inspection *in)
{
    const struct broker *b = in->broker;

    for (size_t i = 0; i < b->listener_count; i++) {
        const struct conf_listener *now = listener_conf(b->listeners[i]);
        const struct conf_listener *then = conf_listener_find(in->candidate, now->type, now->name);
        char                        key[320];

        conf_listener_key(now, key, sizeof(key));
        if (then && is_touched(in, key))
            check_tls(in, then, listener_id(b->listeners[i]), key);
    }
}

bool settings_check_guards(struct broker *b, struct conf *candidate, conf_error_fn *error, void *arg)
{
    struct inspection in = { .broker = b, .candidate = candidate, .errors = json_object(), .changed = json_object() };
    const char       *key;
    json_t           *why;
    bool              is_usable;

    changed_keys(b->conf, candidate, in.changed);
    if (is_touched(&in, "authorization"))
        check_access(&in);
    check_running_listeners(&in);
    json_object_foreach(in.errors, key, why)
        error(arg, key, json_string_value(why));
    is_usable = json_object_size(in.errors) == 0;
    json_decref(in.errors);
    json_decref(in.changed);
    return is_usable;
}

/* A misspelt name would remove all that stood below the right one. */
static void check_new_keys(struct inspection *in, const struct conf_report *report)
{
    for (size_t i = 0; i < report->count; i++) {
        const struct conf_issue *issue = &report->items[i];

        if (conf_issue_is_new_key(issue, in->broker->conf->_tree, in->candidate->_tree))
            add_error(in, issue->key, issue->message);
    }
}

static void note_unusable_rules(const struct alarm *a, void *is_unusable)
{
    *(bool *)is_unusable |= strcmp(a->name, "authorization_unusable") == 0;
}

/* A file may have changed under the same settings. A node that started with an unusable one can still take other changes. */
static void check_access_files(struct inspection *in)
{
    bool is_unusable = false;

    alarms_each(true, note_unusable_rules, &is_unusable);
    if (!is_unusable && !is_touched(in, "authorization"))
        check_access(in);
}

void settings_check_reload(struct broker *b, struct conf *candidate, struct conf_report *report)
{
    struct inspection in = { .broker = b, .errors = json_object(), .changed = json_object(), .is_reload = true };
    const char       *key;
    json_t           *why;

    (void)check(&in, candidate);
    check_new_keys(&in, report);
    check_running_listeners(&in);
    check_access_files(&in);
    json_object_foreach(in.errors, key, why)
        conf_report_at(report, candidate, CONF_ERROR, key, "%s", json_string_value(why));
    file_faults_check_reload(candidate, in.changed, report);
    json_decref(in.errors);
    json_decref(in.changed);
}

/* ---- the change ---- */

char *settings_file(const struct broker *b)
{
    char *path = NULL;

    if (asprintf(&path, "%s/configs", b->data_dir) < 0)
        abort();
    (void)mkdir(path, 0750);
    free(path);
    if (asprintf(&path, "%s/configs/cluster.hocon", b->data_dir) < 0)
        abort();
    return path;
}

static void release_ports(struct buffer *held)
{
    for (size_t at = 0; at < buffer_len(held); at += sizeof(int)) {
        int fd;

        memcpy(&fd, buffer_view(held).p + at, sizeof(fd));
        if (fd >= 0)
            (void)close(fd);
    }
    buffer_fini(held);
    buffer_init(held);
}

static enum status check_on_other_nodes(const struct inspection *in, const char *file)
{
    struct buffer text = { 0 };
    enum status   st = in->broker->asks ? file_read(file, SIZE_MAX, &text) : ST_OK;

    if (st == ST_OK && !peer_check_ask(in->broker, buffer_view(&text), in->is_import, in->errors))
        st = ST_INVALID;
    buffer_fini(&text);
    return st;
}

/* For this node's own change, and for its dry run. The caller releases `changed` and the ports. */
static struct inspection inspection_of(struct broker *b, const struct conf_change *change, json_t *errors,
                                       struct buffer *held_ports)
{
    return (struct inspection){ .broker = b,
                                .held_ports = held_ports,
                                .errors = errors,
                                .changed = json_object(),
                                .is_import = change->is_import,
                                .is_merge = change->is_document && !change->by_root && !change->prunes };
}

/* By the other nodes. This one still holds its new ports, so a node on the same host finds them taken. */
static enum status agree(void *arg, const char *file)
{
    const struct inspection *in = arg;
    json_t                  *note = json_pack("{s:s, s:o, s:O}", "node", in->broker->node_name, "created_at",
                                              json_time(clock_unix_ms()), "changed", in->changed);
    char                    *text = json_dumps(note, JSON_COMPACT);
    enum status              st = check_on_other_nodes(in, file);

    release_ports(in->held_ports);
    if (st == ST_OK)
        st = shared_settings_propose(file, view_of(text ? text : ""));
    if (st == ST_OK)
        entity_tag_make_key(in->broker);
    free(text);
    json_decref(note);
    return st;
}

/* ST_BUSY: another node has changed something meanwhile, which is in force here now. */
static enum status apply_once(struct admin *a, const struct conf_change *change, json_t *errors)
{
    struct broker           *b = admin_broker(a);
    struct buffer            held_ports = { 0 };
    struct inspection        in = inspection_of(b, change, errors, &held_ports);
    struct conf             *before = conf_ref(b->conf);
    char                    *path = settings_file(b);
    struct conf_cluster_file file = { .source = &b->source, .path = path, .error = add_error, .check = check_own_change, .agree = agree, .arg = &in, .in_force = settings_in_force(b) };
    enum status              st;

    st = change_file(b, &file, change);
    release_ports(&held_ports);
    if (st == ST_INVALID && json_object_size(errors) == 0)
        add_error(&in, "text", "it cannot be used");
    if (st == ST_OK || st == ST_BUSY)
        shared_settings_follow();
    if (st == ST_OK)
        st = settings_put_in_force(a, b);
    if (st == ST_OK && auth_data_follow_change(b, before, change->is_deletion) != ST_OK)
        st = ST_IN_DOUBT;
    conf_unref(before);
    json_decref(in.changed);
    free(path);
    return st;
}

enum status settings_apply(struct admin *a, const struct conf_change *change, json_t *errors)
{
    enum status st = apply_once(a, change, errors);

    for (unsigned i = 0; i < TRIES && st == ST_BUSY; i++)
        st = apply_once(a, change, errors);
    return st;
}

struct previewing {
    struct inspection        inspection; /* first */
    struct settings_preview *out;
};

static void note_passed_over(void *arg, const char *key, const char *why)
{
    (void)json_object_set_new(((struct previewing *)arg)->out->passed_over, key, json_string(why));
}

static enum status abandon(void *arg, const char *file)
{
    struct previewing *p = arg;
    enum status        st = check_on_other_nodes(&p->inspection, file);

    if (st == ST_OK)
        return ST_AGAIN;
    conf_unref(p->out->conf);
    p->out->conf = NULL;
    return st;
}

static bool check_and_keep(void *arg, struct conf *candidate)
{
    bool is_usable = check_own_change(arg, candidate);

    if (is_usable)
        ((struct previewing *)arg)->out->conf = conf_ref(candidate);
    return is_usable;
}

enum status settings_preview(struct admin *a, const struct conf_change *change, struct settings_preview *out)
{
    struct broker           *b = admin_broker(a);
    struct buffer            held_ports = { 0 };
    struct previewing        p = { inspection_of(b, change, json_object(), &held_ports), out };
    char                    *path = settings_file(b);
    struct conf_cluster_file file = { .source = &b->source,
                                      .path = path,
                                      .error = add_error,
                                      .check = check_and_keep,
                                      .agree = abandon,
                                      .passed_over = note_passed_over,
                                      .arg = &p };
    enum status              st;

    *out = (struct settings_preview){ p.inspection.errors, json_object(), p.inspection.changed, NULL };
    st = change_file(b, &file, change);
    release_ports(&held_ports);
    free(path);
    return out->conf ? ST_OK : st;
}

void settings_preview_fini(struct settings_preview *p)
{
    json_decref(p->errors);
    json_decref(p->passed_over);
    json_decref(p->changed);
    conf_unref(p->conf);
    *p = (struct settings_preview){ 0 };
}

static bool overtaken;    /* within a settings_change(): what it was about is no longer what there is. Thread: main */

static bool is_written_back; /* within a settings_update(). Thread: main */

struct errand {
    struct call *call;
    void (*fn)(struct call *c);
    void (*show)(struct call *c); /* may be NULL */
    bool is_outdated;             /* the settings have changed since If-Match was compared, so fn has changed nothing */
};

static void refresh(struct call *c)
{
    conf_unref(c->conf);
    c->conf = broker_conf(c->broker);
}

json_t *settings_without_state(json_t *document)
{
    static const char *const fields[] = { "status", "status_reason", "error", "node_status", "metrics", "node_metrics", "hooks" };
    json_t                  *copy = json_copy(document);

    for (size_t i = 0; json_object_get(document, "node_status") && i < ARRAY_LEN(fields); i++)
        (void)json_object_del(copy, fields[i]);
    return copy;
}

static bool body_is_shown(const struct errand *e)
{
    struct http_response response = { 0 };
    struct call          get = *e->call;
    json_t              *answer, *shown, *sent = settings_without_state(get.body);
    bool                 is_same;

    get.response = &response;
    e->show(&get);
    answer = response.status == 200 ? json_text_read(buffer_view(&response.body), JSON_DECODE_ANY, NULL) : NULL;
    shown = settings_without_state(answer);
    is_same = json_equal(shown, sent);
    json_decref(answer);
    json_decref(sent);
    json_decref(shown);
    buffer_fini(&response.headers);
    buffer_fini(&response.body);
    return is_same;
}

/* From the beginning, when another node was quicker: lists are changed as a whole. */
static void run(void *arg)
{
    struct errand *e = arg;

    for (unsigned i = 0; i <= TRIES; i++) {
        overtaken = false;
        buffer_clear(&e->call->response->body);
        e->is_outdated = entity_tag_is_required(e->call) && e->call->conf != e->call->broker->conf;
        refresh(e->call);
        if (e->is_outdated)
            break;
        is_written_back = e->show && body_is_shown(e);
        e->fn(e->call);
        is_written_back = false;
        if (!overtaken)
            break;
    }
}

void settings_change(struct call *c, void (*fn)(struct call *c))
{
    settings_update(c, NULL, fn);
}

void settings_update(struct call *c, void (*show)(struct call *c), void (*fn)(struct call *c))
{
    struct errand e = { .call = c, .fn = fn, .show = show };

    for (unsigned i = 0; i < TRIES; i++) {
        if (!admin_on_main(c->admin, run, &e)) {
            reply_error(c, 503, "SERVICE_UNAVAILABLE", "The node is stopping");
            return;
        }
        if (!e.is_outdated || !entity_tag_check(c))    /* not on main, for which the GET may wait */
            return;
    }
    reply_status(c, ST_BUSY, "settings");
}

/* "key: why" of all, as one text: what scripts print. */
static void reply_refused(struct call *c, json_t *errors)
{
    struct buffer text;
    const char   *key;
    json_t       *why;

    buffer_init(&text);
    json_object_foreach(errors, key, why)
        buffer_printf(&text, "%s%s: %s", buffer_len(&text) ? "; " : "", key, json_string_value(why));
    reply_error(c, 400, "BAD_REQUEST", "%.*s", (int)buffer_len(&text), buffer_view(&text).p);
    buffer_fini(&text);
}

/* {"listeners": {"tcp": {"new": value}}} */
static json_t *wrapped(const struct view *place, unsigned depth, json_t *value)
{
    while (value && depth-- > 0) {
        json_t *around = json_object();

        (void)json_object_setn_new(around, place[depth].p, place[depth].len, value);
        value = around;
    }
    return value;
}

/* ST_OK: the call has its answer. */
static enum status answer_dry_run(struct call *c, const struct conf_change *change, json_t *errors)
{
    struct settings_preview preview;
    enum status             st = settings_preview(c->admin, change, &preview);

    if (st == ST_OK) {
        json_t *sentences = json_array();

        change_effects(c->conf, preview.conf, change->is_deletion, sentences);
        consequences_pass(c, sentences);
    }
    (void)json_object_update(errors, preview.errors);
    settings_preview_fini(&preview);
    return st;
}

static bool put(struct call *c, const struct view *place, unsigned depth, json_t *value, bool replace)
{
    json_t            *all = wrapped(place, depth, value), *errors = json_object();
    char              *text = all ? json_dumps(all, JSON_COMPACT) : NULL;
    struct conf_change change = { .text = view_of(text ? text : ""),
                                  .place = place,
                                  .depth = replace ? depth : 0,
                                  .by_root = replace && depth == 0,
                                  .is_deletion = c->route->method == HTTP_DELETE,
                                  .refuse_unknown = depth <= 1 && json_is_object(value) };
    struct conf_change none = { .text = VIEW("") }; /* it still reads secrets and other files again */
    bool               is_dry_run = consequences_are_asked_for(c);
    enum status        st = is_dry_run ? answer_dry_run(c, is_written_back ? &none : &change, errors)
                                       : apply_once(c->admin, is_written_back ? &none : &change, errors);

    overtaken = st == ST_BUSY;
    if (st == ST_OK)
        refresh(c);
    else if (st == ST_INVALID)
        reply_refused(c, errors);
    else
        reply_status(c, st, "settings");
    free(text);
    json_decref(all);
    json_decref(errors);
    return st == ST_OK && !is_dry_run;
}

bool settings_set(struct call *c, const struct view *place, unsigned depth, json_t *value)
{
    return put(c, place, depth, value, true);
}

bool settings_merge(struct call *c, const struct view *place, unsigned depth, json_t *value)
{
    return put(c, place, depth, value, false);
}

/* Takes `trial` over. */
static void adopt_trial(struct call *c, struct conf *trial)
{
    struct inspection in = { .errors = json_object() };

    invalid_settings_find_new(trial, add_error, &in);
    if (json_object_size(in.errors) > 0)
        reply_refused(c, in.errors);
    json_decref(in.errors);
    conf_unref(c->conf);
    c->conf = trial;
}

void settings_try(struct call *c, const char *setting)
{
    const struct conf_source *from = &c->broker->source;
    struct conf_source        source = *from;
    const char              **all = mem_zalloc((from->override_count + 1) * sizeof(char *));
    struct conf_report        report;
    struct conf              *trial = NULL;

    for (size_t i = 0; i < from->override_count; i++)
        all[i] = from->overrides[i];
    all[from->override_count] = setting;
    source.overrides = all;
    source.override_count++;
    conf_report_init(&report);
    if (conf_load(&source, &trial, &report) == ST_OK)
        adopt_trial(c, trial);
    else
        reply_error(c, 400, "BAD_REQUEST", "the settings cannot be read");
    conf_report_fini(&report);
    free(all);
}

/* ---- what there was ---- */

json_t *settings_kept(const struct call *c, const struct view *place, unsigned depth)
{
    char         *path = settings_file(c->broker);
    struct buffer text;
    json_t       *v = NULL;

    buffer_init(&text);
    if (conf_cluster_file_get(path, place, depth, &text))
        v = json_loadb(buffer_view(&text).p, buffer_len(&text), JSON_DECODE_ANY, NULL);
    buffer_fini(&text);
    free(path);
    return v;
}

/* These two fields have a meaning only together, so neither is dropped. */
static bool decides_loopback_exception(const json_t *shown, const char *key)
{
    return json_is_array(json_object_get(shown, CONF_LOOPBACK_EXCEPTION)) &&
           conf_key_is_listed("no_match " CONF_LOOPBACK_EXCEPTION, key);
}

/* Empty lists, deleted default listeners and old names of keys are stored, but not shown. */
static void keep_unshown(json_t *out, const json_t *sent, const json_t *shown, const json_t *kept)
{
    const char *key;
    json_t     *v;

    json_object_foreach((json_t *)(uintptr_t)shown, key, v) {
        if (!json_object_get(sent, key))
            return;
    }
    json_object_foreach((json_t *)(uintptr_t)kept, key, v) {
        if (shown && !json_object_get(sent, key))
            (void)json_object_set(out, key, v);
    }
}

static bool is_edited(const json_t *sent, const json_t *shown, const char *key)
{
    return json_object_get(sent, key) && !json_equal(json_object_get(sent, key), json_object_get(shown, key));
}

/* On a listener without a login, each half of the certificate check implies the other. So both are stored with an edit that
 * would end this. */
static void keep_certificate_check(json_t *out, const json_t *sent, const json_t *shown)
{
    const json_t *tls = json_object_get(shown, "ssl_options");
    bool          ends_implication = is_edited(sent, shown, "enable_authn") ||
                            is_edited(json_object_get(sent, "ssl_options"), tls, "fail_if_no_peer_cert");
    json_t *check;

    if (!ends_implication || !json_is_false(json_object_get(shown, "enable_authn")) ||
        strcmp(json_text_at(tls, "verify"), "verify_peer") != 0)
        return;
    check = json_pack("{s:s, s:O}", "verify", "verify_peer", "fail_if_no_peer_cert", json_object_get(tls, "fail_if_no_peer_cert"));
    (void)json_object_update(check, json_object_get(out, "ssl_options"));
    (void)json_object_set_new(out, "ssl_options", check);
}

json_t *settings_less_unchanged(const json_t *sent, const json_t *shown, const json_t *kept)
{
    json_t     *out = json_object(), *v;
    const char *key;

    json_object_foreach((json_t *)(uintptr_t)sent, key, v) {
        json_t *was = json_object_get(shown, key), *has = json_object_get(kept, key);

        if (!json_equal(v, was) || decides_loopback_exception(shown, key))
            (void)json_object_set_new(out, key,
                                      json_is_object(v) && json_is_object(was) ? settings_less_unchanged(v, was, has)
                                                                               : json_incref(v));
        else if (has)
            (void)json_object_set(out, key, has);
    }
    keep_unshown(out, sent, shown, kept);
    keep_certificate_check(out, sent, shown);
    return out;
}

void settings_restore_secrets(json_t *sent, const json_t *before)
{
    const char *key;
    void       *next;
    json_t     *v;

    json_object_foreach_safe(sent, next, key, v)
    {
        json_t *had = json_object_get(before, key);

        if (!json_is_string(v))
            settings_restore_secrets(v, had);
        else if (had && (strcmp(json_string_value(v), CONF_HIDDEN) == 0 ||
                         (json_is_string(had) && conf_text_stands_for(json_string_value(v), json_string_value(had)))))
            (void)json_object_set(sent, key, had);
    }
}

void settings_keep_limits(const struct call *c, json_t *sent, const json_t *before)
{
    static const char *const limits[] = {
        "enable",         "precondition", "verify_claims", "checks",         "users",
        "deny_only",      "filter",       "ssl",           "on_missing_jwt", "disconnect_after_expire",
        "max_fail_count", "role_expr",    "scopes_expr",   "force_mfa",      "max_session_time",
    };

    if (c->conf->profile != CONF_PROFILE_SECURE || view_eq_str(call_query(c, "replace"), "true"))
        return;
    for (size_t i = 0; i < ARRAY_LEN(limits); i++) {
        if (!json_object_get(sent, limits[i]) && json_object_get(before, limits[i]))
            (void)json_object_set(sent, limits[i], json_object_get(before, limits[i]));
    }
}

json_t *settings_json(const struct conf_value *v, bool hide_secrets)
{
    struct buffer text;
    json_t       *j = NULL;

    buffer_init(&text);
    if (v) {
        conf_value_print(v, &text, hide_secrets);
        j = json_loadb(buffer_view(&text).p, buffer_len(&text), JSON_DECODE_ANY, NULL);
    }
    buffer_fini(&text);
    return j;
}

json_t *settings_shown(const struct call *c, const struct view *place, unsigned depth)
{
    json_t *all = conf_as_json(c->conf), *at = all;

    for (unsigned k = 0; k < depth; k++)
        at = json_object_getn(at, place[k].p, place[k].len);
    at = json_incref(at);
    json_decref(all);
    return at;
}

json_t *settings_list(const struct call *c, const struct view *place, unsigned depth, bool hide_secrets)
{
    const struct conf_value *v = c->conf->_tree;
    json_t                  *list, *by_index, *item;
    const char              *key;

    for (unsigned k = 0; k < depth; k++)
        v = conf_value_get(v, place[k]);
    list = settings_json(v, hide_secrets);
    if (!json_is_object(list))
        return list ? list : json_array();
    by_index = list;
    list = json_array();
    json_object_foreach(by_index, key, item)
        (void)json_array_append(list, item);
    json_decref(by_index);
    return list;
}
