/* audit.c - see audit.h. */
#include "broker/admin/access/audit.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "broker/admin/api/api.h"
#include "broker/admin/queries/together.h"
#include "broker/admin/settings/setting_changes.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/limits/limiter.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/log_sink.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/edit_distance.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/hocon/hocon.h"
#include "conf/settings/hocon/value.h"
#include "conf/settings/secrets/secret.h"

#define TAIL_BYTES (8u * MIB)     /* of an old file that is read at start */
#define BODY_MAX   (16u * KIB)    /* of a request that is kept */

static struct {
    pthread_mutex_t  lock;
    json_t          *records;     /* the oldest first; up to twice as many as are shown */
    struct log_sink *sink;
    char            *path;        /* of the sink */
    struct bucket    strangers;   /* their records */
} audit = { .lock = PTHREAD_MUTEX_INITIALIZER, .strangers = { .tokens = 20, .size = 20, .per_ms = 1.0 / 60000 } };

static _Thread_local struct audit_author current_author;

/* ---- secrets ---- */

/* HOCON as JSON; NULL: it is none, or wants to include files. */
static json_t *hocon_as_json(struct view text)
{
    struct conf_report report;
    struct hocon       h;
    struct conf_value *tree = NULL;
    struct buffer      out;
    json_t            *v = NULL;

    if (text.len > BODY_MAX || (text.len && memmem(text.p, text.len, "include", 7)))
        return NULL;
    conf_report_init(&report);
    hocon_init(&h, &report);
    buffer_init(&out);
    if (hocon_add_text(&h, "body", text) == ST_OK)
        tree = hocon_resolve(&h);
    if (tree) {
        conf_value_print(tree, &out, false);
        v = json_text_read(buffer_view(&out), JSON_DECODE_ANY, NULL);
    }
    buffer_fini(&out);
    hocon_fini(&h);
    conf_report_fini(&report);
    return v;
}

/* The sample of a rule or transformation test may be a live message, and viewers can read the audit log. */
static void hide_payload(json_t *sample)
{
    if (json_object_get(sample, "payload"))
        (void)json_object_set_new(sample, "payload", json_string(CONF_HIDDEN));
}

/* Where the command begins that `--site NAME` or `sites ctl NAME` runs at a site; 0 for any other. */
static size_t remote_command_start(const json_t *words)
{
    for (size_t at = 0;;) {
        struct view first = json_string_view(json_array_get(words, at));

        if (view_eq_str(first, "--site"))
            at += 2;
        else if (view_eq_str(first, "sites") && view_eq_str(json_string_view(json_array_get(words, at + 1)), "ctl"))
            at += 3;
        else
            return at;
    }
}

/* A word may be a whole configuration, as JSON or HOCON. One that cannot be read may have anything in it. */
static bool has_secret_settings(struct view word)
{
    bool    is_text = view_starts_with(word, VIEW("{")) || view_find(word, '\n') < word.len;
    json_t *tree = is_text || view_find(word, '=') < word.len ? hocon_as_json(word) : NULL;
    json_t *shown = json_deep_copy(tree);
    bool    has_secret;

    conf_secret_hide_json(CONF_SHOWN, shown, false);
    has_secret = tree ? !json_equal(tree, shown) : is_text;
    json_decref(shown);
    json_decref(tree);
    return has_secret;
}

/* `word` is a value, or KEY=VALUE. */
static json_t *shown_word(struct view word, enum conf_secrecy secrecy)
{
    struct buffer text = { 0 };
    char         *key = mem_strndup((struct view){ word.p, view_find(word, '=') });
    json_t       *shown;

    if ((strlen(key) < word.len && conf_key_is_secret(key)) || has_secret_settings(word))
        secrecy = CONF_SECRET;
    conf_secret_hide(secrecy, word, &text);
    shown = json_text(buffer_view(&text));
    buffer_fini(&text);
    free(key);
    return shown;
}

static bool resembles_password_command(struct view verb)
{
    static const char *const verbs[] = { "admins", "admit", "admitted", "authn" };

    for (size_t i = 0; i < ARRAY_LEN(verbs); i++) {
        if (edit_distance(verb, view_of(verbs[i])) <= 2)
            return true;
    }
    return false;
}

/* Whether the words from `start` on are a complete command that takes a password at a fixed position. */
static bool has_password_in_place(const json_t *words, size_t start)
{
    struct view verb = json_string_view(json_array_get(words, start));
    struct view action = json_string_view(json_array_get(words, start + 1));
    size_t      count = json_array_size(words);

    if (view_eq_str(verb, "admins"))
        return (view_eq_str(action, "add") || view_eq_str(action, "passwd")) && count >= start + 4;
    return view_eq_str(verb, "authn") && view_eq_str(action, "add-user") && count == start + 5;
}

/* A word has the secrecy that the word before it names. `admins` and `authn` take a password at a fixed position. In a
 * mistyped command, the password can be any argument. */
json_t *audit_shown_words(const json_t *all, bool may_be_mistyped)
{
    json_t           *words = json_array();
    const json_t     *word;
    size_t            i, start = remote_command_start(all);
    struct view       verb = json_string_view(json_array_get(all, start));
    bool              hides_arguments = may_be_mistyped && resembles_password_command(verb) && !has_password_in_place(all, start);
    enum conf_secrecy secrecy = CONF_SHOWN;

    json_array_foreach(all, i, word) {
        const char *text = json_is_string(word) ? json_string_value(word) : "";

        (void)json_array_append_new(words, shown_word(view_of(text), secrecy));
        secrecy = strchr(text, '=') ? CONF_SHOWN : conf_secrecy_of(CONF_SHOWN, text + strspn(text, "-"));
        if ((i > start && hides_arguments) || (i == start + 2 && view_eq_str(verb, "admins")) ||
            (i == start + 3 && view_eq_str(verb, "authn")))
            secrecy = CONF_SECRET;
    }
    return words;
}

/* For new records, and for those of the file, which an earlier release may have written. */
static void hide_secrets(json_t *record)
{
    json_t *request = json_object_get(record, "http_request"), *args = json_object_get(record, "args");
    bool    has_failed = strcmp(json_text_at(record, "operation_result"), "failure") == 0;

    conf_secret_hide_json(CONF_SHOWN, request, json_integer_value(json_object_get(record, "http_status_code")) >= 400);
    if (json_array_size(args) > 0)
        (void)json_object_set_new(record, "args", audit_shown_words(args, has_failed));
}

/* ---- a record ---- */

static json_t *body_of(const struct call *c)
{
    struct view body = c->request->body;
    json_t     *v = NULL;

    if (body.len == 0)
        return json_object();
    if (c->body && strcmp(c->route->path, "/federation/sites/{name}/ctl") == 0)
        return audit_shown_words(c->body, true);
    if (c->body && body.len <= BODY_MAX && strncmp(c->route->path, "/federation/files/", 18) != 0 &&
        c->route->answer != api_device_put_tags_file)
        v = json_deep_copy(c->body);
    else if (!c->body && c->response->status != 401 && c->response->status != 403 &&
             strncmp(c->route->path, "/configs", 8) == 0)
        v = hocon_as_json(body);
    if (!json_is_object(v) && !json_is_array(v)) {
        json_decref(v);
        return json_sprintf("%zu bytes", body.len);
    }
    if (strcmp(c->route->path, "/sso/token_exchange") == 0)
        (void)json_object_del(v, "code");
    hide_payload(json_object_get(v, "context"));
    hide_payload(json_object_get(v, "message"));
    return v;
}

/* {"clientid": "plc7"} of /clients/{clientid} */
static json_t *bindings_of(const struct call *c)
{
    json_t     *o = json_object();
    const char *p = c->route->path;

    for (unsigned i = 0; i < PATH_PARAMS_MAX && (p = strchr(p, '{')) != NULL; i++) {
        size_t len = strcspn(++p, "}");

        (void)json_object_setn_new(o, p, len, json_text(c->path[i]));
    }
    return o;
}

static json_t *query_of(const struct call *c)
{
    json_t *o = json_object();

    for (unsigned i = 0; i < c->query_count; i++)
        (void)json_object_setn_new(o, c->query[i].name.p, c->query[i].name.len, json_text(c->query[i].value));
    return o;
}

static json_t *first_word(const char *text)
{
    text += *text == '/';
    return json_stringn(text, strcspn(text, "/ "));
}

/* Of a command. */
static bool ended_well(const struct call *c)
{
    static const char good[] = "X-Exit-Code: 0";
    struct view       headers = buffer_view(&c->response->headers);

    return headers.len > 0 && memmem(headers.p, headers.len, good, sizeof(good) - 1) != NULL;
}

/* What `ctl` was told: "clients", "clients kick plc7". */
static void put_command(const struct call *c, json_t *record)
{
    struct buffer command;

    buffer_init(&command);
    for (size_t i = 0; i < min_size(json_array_size(c->body), 2); i++)
        buffer_printf(&command, "%s%s", i ? " " : "", json_string_value(json_array_get(c->body, i)));
    (void)json_object_set_new(record, "operation_id", json_text(buffer_view(&command)));
    (void)json_object_set_new(record, "operation_type", first_word(json_string_value(json_array_get(c->body, 0))));
    (void)json_object_set_new(record, "args", audit_shown_words(c->body, !ended_well(c)));
    buffer_fini(&command);
}

static void put_request(const struct call *c, json_t *record)
{
    const char *m = http_method_name(c->request->head.method);
    char        method[8] = { 0 };

    for (size_t i = 0; m[i] && i + 1 < sizeof(method); i++)
        method[i] = (char)(m[i] | 0x20);
    (void)json_object_set_new(record, "operation_id", json_string(c->route->path));
    (void)json_object_set_new(record, "operation_type", first_word(c->route->path));
    (void)json_object_set_new(record, "http_method", json_string(method));
    (void)json_object_set_new(record, "http_status_code", json_integer(c->response->status));
    (void)json_object_set_new(record, "http_request",
                              json_pack("{s:s, s:o, s:o, s:o}", "method", method, "bindings", bindings_of(c),
                                        "query_string", query_of(c), "body", body_of(c)));
}

static json_t *failure_of(const struct call *c)
{
    struct view body = buffer_view(&c->response->body);

    if (c->route->access == ANYONE && memmem(body.p, body.len, "\"secret\"", 8))    /* of a TOTP that is being set up */
        body = VIEW("the second factor is not set up yet");
    body.len = min_size(body.len, 300);
    return c->response->status >= 400 ? json_text(body) : json_string("");
}

/* Who logs in says so in the body. */
static const char *source_of(const struct call *c)
{
    return *c->who.name ? c->who.name : call_string(c, "username", "");
}

static json_t *record_of(const struct call *c, uint64_t began_ms)
{
    bool    ctl = strcmp(c->route->path, "/ctl") == 0;
    bool    ok = ctl ? ended_well(c) : c->response->status < 400;
    json_t *r = json_pack("{s:o, s:s, s:s, s:s, s:s, s:s, s:s, s:I, s:[], s:o, s:n, s:s, s:n}", "created_at",
                          json_time(clock_unix_ms()), "node", c->broker->node_name, "from",
                          ctl                            ? "cli"
                          : c->who.kind == IDENTITY_USER ? "dashboard"
                                                         : "rest_api",
                          "source", source_of(c), "source_ip", c->request->local ? "local" : c->request->peer,
                          "operation_result", ok ? "success" : "failure", "operation_type", "", "duration_ms",
                          (json_int_t)(clock_monotonic_ms() - began_ms), "args", "failure", failure_of(c),
                          "http_status_code", "http_method", "", "http_request");

    if (ctl)
        put_command(c, r);
    else
        put_request(c, r);
    hide_secrets(r);
    if (json_array_size(current_author.changes) > 0)
        (void)json_object_set(r, "changes", current_author.changes);
    return r;
}

/* ---- file and memory; with the lock held ---- */

static void load_tail(const char *path)
{
    FILE       *f = fopen(path, "re");
    struct stat st;
    char       *line = NULL;
    size_t      room = 0;

    audit.records = json_array();
    if (!f)
        return;
    if (fstat(fileno(f), &st) == 0 && st.st_size > (off_t)TAIL_BYTES)
        (void)fseek(f, -(long)TAIL_BYTES, SEEK_END);    /* the first line is no JSON then, and left out */
    while (getline(&line, &room, f) > 0) {
        json_t *record = json_text_read(view_of(line), 0, NULL);

        hide_secrets(record);
        if (json_is_string(json_object_get(record, "created_at")))
            (void)json_array_append(audit.records, record);
        json_decref(record);
    }
    free(line);
    (void)fclose(f);
}

static void make_folder(const char *path)
{
    char *folder = mem_strdup(path);
    char *slash = strrchr(folder, '/');

    if (slash && slash != folder) {
        *slash = '\0';
        (void)mkdir(folder, 0750);    /* where it cannot be made, opening the file tells */
    }
    free(folder);
}

static void open_file(const struct conf *conf)
{
    const struct conf_log_audit *a = &conf->log.audit;
    char                        *path = conf_expand_path(conf, a->path);

    if (!audit.records)
        load_tail(path);
    if (audit.path && strcmp(audit.path, path) == 0) {
        free(path);
        return;
    }
    log_sink_close(audit.sink);
    free(audit.path);
    make_folder(path);
    audit.path = path;
    audit.sink = log_sink_open(
        &(struct log_sink_options){ .file = path,
                                    .rotate_bytes = a->rotation_size == CONF_INFINITY ? 0 : a->rotation_size,
                                    .rotate_count = a->rotation_count });
    if (!audit.sink)
        log_error(NULL, "audit_file_failed path=%s reason=\"%s\"", path, strerror(errno));
}

static void keep(json_t *record, size_t max)
{
    (void)json_array_append_new(audit.records, record);
    if (json_array_size(audit.records) >= 2 * max) {    /* now and then, since the front of an array is dear */
        json_t *newest = json_array();

        for (size_t i = max; i < json_array_size(audit.records); i++)
            (void)json_array_append(newest, json_array_get(audit.records, i));
        json_decref(audit.records);
        audit.records = newest;
    }
}

static void add(const struct conf *conf, json_t *record)
{
    char         *text = json_dumps(record, JSON_COMPACT);
    struct buffer line;

    buffer_init(&line);
    buffer_printf(&line, "%s\n", text ? text : "{}");
    free(text);
    (void)pthread_mutex_lock(&audit.lock);
    open_file(conf);
    if (audit.sink)
        log_sink_write(audit.sink, LOG_INFO, buffer_view(&line));
    keep(record, conf->log.audit.cache_size);
    (void)pthread_mutex_unlock(&audit.lock);
    buffer_fini(&line);
}

/* ---- what is noted ---- */

static bool is_frequent(const struct call *c)
{
    return strstr(c->route->path, "subscribe") != NULL;    /* publishing is never noted */
}

/* Nobody's attempts, which anybody can make without end, must not push out what was changed. */
static bool is_one_too_many(const struct call *c)
{
    bool allowed;

    (void)pthread_mutex_lock(&audit.lock);
    allowed = bucket_take(&audit.strangers, 1, clock_monotonic_ms());
    (void)pthread_mutex_unlock(&audit.lock);
    if (!allowed) {
        metric_inc(METRIC_AUDIT_LEFT_OUT);
        log_limited(LOG_WARN, NULL, "audit_records_left_out peer=%s", c->request->peer);
    }
    return !allowed;
}

/* An export has the secrets of the settings. */
static bool is_harmless_reading(const struct call *c)
{
    enum http_method m = c->request->head.method;

    return m == HTTP_HEAD || (m == HTTP_GET && strcmp(c->route->path, "/data/files/{filename}") != 0);
}

static bool is_left_out(const struct call *c)
{
    return !c->conf->log.audit.enable || !c->route->answer || is_harmless_reading(c) || c->route->access == PUBLISH ||
           (c->conf->log.audit.ignore_high_frequency_request && is_frequent(c)) ||
           (c->who.kind == IDENTITY_NONE && !c->request->local && c->response->status >= 400 && is_one_too_many(c));
}

void audit_note(const struct call *c, uint64_t began_ms)
{
    if (json_array_size(current_author.changes) > 0 || !is_left_out(c))
        add(c->conf, record_of(c, began_ms));
}

void audit_note_event(const struct conf *conf, json_t *fields)
{
    json_t *record = json_pack("{s:o, s:s, s:[], s:n, s:s, s:n}", "created_at", json_time(clock_unix_ms()), "node",
                               conf->node.name, "args", "http_status_code", "http_method", "", "http_request");

    (void)json_object_update_new(record, fields);
    if (conf->log.audit.enable)
        add(conf, record);
    else
        json_decref(record);
}

struct audit_author audit_set_author(struct audit_author author)
{
    struct audit_author before = current_author;

    current_author = author;
    return before;
}

struct audit_author audit_author(void)
{
    return current_author;
}

/* The change that turns the audit log off is its last record. */
static void on_conf_changed(struct broker *b UNUSED, const struct conf *before, const struct conf *after)
{
    const struct conf *auditing = after->log.audit.enable ? after : before;
    json_t            *changes;

    if (!auditing->log.audit.enable)
        return;
    changes = current_author.changes ? json_incref(current_author.changes) : json_array();
    setting_changes(before, after, changes);
    if (!current_author.changes && json_array_size(changes) > 0)
        audit_note_event(auditing, json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:i, s:O}", "from", current_author.from ? current_author.from : "node",
                                             "source", "", "source_ip", "", "operation_id", "conf reload", "operation_type", "conf",
                                             "operation_result", "success", "failure", "", "duration_ms", 0, "changes", changes));
    json_decref(changes);
}

void audit_start(void)
{
    hook_add_conf_changed(on_conf_changed);
}

void audit_note_refused_sign_on(const struct call *c, const char *user, const char *cause)
{
    if (!c->conf->log.audit.enable || c->route->method != HTTP_GET || (!*user && is_one_too_many(c)))
        return;
    audit_note_event(c->conf, json_pack("{s:s, s:o, s:s, s:s, s:s, s:s, s:i, s:o}", "from", "dashboard", "source",
                                        json_text(view_of(user)), "source_ip", c->request->peer, "operation_type",
                                        "sso", "operation_id", c->route->path, "operation_result", "failure",
                                        "duration_ms", 0, "failure", json_sprintf("sign-on refused (%s)", cause)));
}

json_t *audit_find(bool (*wanted)(const json_t *record, void *arg), void *arg)
{
    json_t *list = json_array();

    (void)pthread_mutex_lock(&audit.lock);
    for (size_t i = json_array_size(audit.records); i-- > 0;) {
        json_t *r = json_array_get(audit.records, i);

        if (wanted(r, arg))
            (void)json_array_append(list, r);
    }
    (void)pthread_mutex_unlock(&audit.lock);
    return list;
}

void audit_stop(void)
{
    (void)pthread_mutex_lock(&audit.lock);
    log_sink_close(audit.sink);
    json_decref(audit.records);
    free(audit.path);
    audit.sink = NULL;
    audit.records = NULL;
    audit.path = NULL;
    (void)pthread_mutex_unlock(&audit.lock);
}

/* ---- GET /audit ---- */

/* Every filter of the query must agree; gte_ and lte_ are limits of what follows them. */
static bool matches(const json_t *record, void *arg)
{
    static const char *const equal[] = { "node",         "from",           "source",           "source_ip",
                                         "operation_id", "operation_type", "operation_result", "http_method" };
    const struct call       *c = arg;
    const char              *operation_part = call_query(c, "like_operation_id").p;
    json_int_t               status = json_integer_value(json_object_get(record, "http_status_code"));
    uint64_t                 took_ms = (uint64_t)json_integer_value(json_object_get(record, "duration_ms"));
    uint64_t                 at_ms = 0;
    uint64_t                 limit_ms;

    for (size_t i = 0; i < ARRAY_LEN(equal); i++) {
        struct view wanted = call_query(c, equal[i]);
        const char *is = json_string_value(json_object_get(record, equal[i]));

        if (wanted.p && (!is || !view_eq_str(wanted, is)))
            return false;
    }
    if (operation_part && !strcasestr(json_text_at(record, "operation_id"), operation_part))
        return false;
    (void)!api_time_parse(json_string_value(json_object_get(record, "created_at")), &at_ms);
    if (call_query(c, "gte_created_at").p && api_time_parse(call_query(c, "gte_created_at").p, &limit_ms) &&
        at_ms < limit_ms)
        return false;
    if (call_query(c, "lte_created_at").p && api_time_parse(call_query(c, "lte_created_at").p, &limit_ms) &&
        at_ms > limit_ms)
        return false;
    return call_query_number(c, "http_status_code", (uint64_t)status) == (uint64_t)status &&
           took_ms >= call_query_number(c, "gte_duration_ms", 0) &&
           took_ms <= call_query_number(c, "lte_duration_ms", UINT64_MAX);
}

void api_audit(struct call *c)
{
    if (!c->conf->log.audit.enable) {
        reply_error(c, 400, "BAD_REQUEST", "Audit is disabled: log.audit.enable");
        return;
    }
    (void)pthread_mutex_lock(&audit.lock);
    open_file(c->conf);    /* the first look brings what an earlier process wrote */
    (void)pthread_mutex_unlock(&audit.lock);
    together_reply_page(c, audit_find(matches, c), "created_at");
}
