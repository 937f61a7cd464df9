/*
 * acl_database.c - the sources postgresql, mysql, redis, mongodb and ldap: rows of rules for the client that asks.
 *
 *      SQL      permission, action, topic [, qos, retain, ipaddr, username_re ...]     a rule each, in their order
 *      mongodb  the same as fields; topics and qos may be lists
 *      redis    topic → "publish" | "subscribe" | "all" | {"action", "qos", "retain"}    all allow
 *      ldap     mqttPublishTopic, mqttSubscriptionTopic, mqttPubSubTopic                  all allow; then the rules of mqttAclRule
 *
 * A rule that cannot be read is logged and fails closed: an allow rule allows nothing, and a rule that may be meant to deny
 * denies all that it may mean. EMQX skips both. A server that does not answer is passed over and logged, as in EMQX.
 */
#include <stdlib.h>
#include <strings.h>

#include "auth/authz/acl_inquiry.h"
#include "auth/authz/acl_source.h"
#include "auth/backend/backend.h"
#include "auth/client_acl.h"
#include "auth/client_info.h"
#include "auth/directory_name.h"
#include "auth/services.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/expr/json_text.h"

struct database {
    struct backend         *backend;
    enum conf_authn_backend kind;
    char                   *v4_cmd;    /* with compatibility_mode = v4, the command with today's placeholders; else NULL */
};

struct asked {
    struct backend_request request;
    struct database       *of;
    struct auth_question  *inquiry;
};

/* One access, and the row of the server's answer that is being applied to it. */
struct row_check {
    const struct database     *database;
    const struct acl_question *question;
    const json_t              *row;
    size_t                     number; /* from 1 */
};

/* ---- rows ---- */

static void set_text(json_t *rule, const char *key, const char *text, size_t len)
{
    (void)json_object_set_new(rule, key, json_stringn_nocheck(text, len));
}

/* To EMQX, 0 and 1 are truth values. */
static void set_column(json_t *rule, const char *column, json_t *value)
{
    const char *text = json_string_value(value);

    if (json_is_null(value))
        return;    /* as if there were no such column */
    if (text && strcmp(column, "retain") == 0 && (strcmp(text, "0") == 0 || strcmp(text, "1") == 0))
        (void)json_object_set_new(rule, column, json_boolean(text[0] == '1'));
    else
        (void)json_object_set_new(rule, column, json_deep_copy(value));
}

/* To EMQX, "0,1" is a list. A word that is no QoS becomes null, which makes the rule unreadable. */
static void append_qos(json_t *list, json_t *value)
{
    struct view rest = json_string_view(value);

    if (!json_is_string(value)) {
        (void)json_array_append(list, value);
        return;
    }
    do {
        size_t      len = view_find(rest, ',');
        struct view word = text_trim((struct view){ rest.p, len });

        (void)json_array_append_new(list, word.len == 1 ? json_integer(word.p[0] - '0') : json_null());
        rest = view_skip(rest, min_size(len + 1, rest.len));
    } while (rest.len > 0);
}

static void make_qos_a_list(json_t *rule)
{
    json_t *qos = json_object_get(rule, "qos"), *list;

    if (!qos)
        return;
    list = json_array();
    if (!json_is_array(qos))
        append_qos(list, qos);
    for (size_t i = 0; i < json_array_size(qos); i++)
        append_qos(list, json_array_get(qos, i));
    (void)json_object_set_new(rule, "qos", list);
}

static json_t *rule_of_row(const json_t *row)
{
    json_t     *rule = json_object();
    const char *column;
    json_t     *value;

    json_object_foreach((json_t *)(uintptr_t)row, column, value)
        set_column(rule, column, value);
    return rule;
}

/* EMQX 4 wrote %u and %c. To be freed. */
static char *with_new_placeholders(const char *text)
{
    struct buffer b;
    char         *made;

    buffer_init(&b);
    for (; *text; text++) {
        if (text[0] == '%' && (text[1] == 'u' || text[1] == 'c'))
            buffer_append_view(&b, *++text == 'u' ? VIEW("${username}") : VIEW("${clientid}"));
        else
            buffer_append(&b, text, 1);
    }
    made = mem_strndup(buffer_view(&b));
    buffer_fini(&b);
    return made;
}

/* A rule or a list of rules. Of a text that is neither, only the word "deny" can be recognised. */
static json_t *rules_of_text(const json_t *text)
{
    json_t *rules = json_text_read(json_string_view(text), 0, NULL);

    if (json_is_object(rules) || json_is_array(rules))
        return rules;
    json_decref(rules);
    return json_pack("{s:s, s:O}", "permission", strcasestr(json_string_value(text), "deny") ? "deny" : "allow", "action", text);
}

static json_t *rule_of_pair(const char *topic, const json_t *value)
{
    json_t *rule = *json_string_value(value) == '{' ? rules_of_text(value) : json_pack("{s:O}", "action", value);

    set_text(rule, "topic", topic, strlen(topic));
    if (!json_object_get(rule, "permission"))
        set_text(rule, "permission", "allow", 5);
    return rule;
}

static json_t *rule_of_v4_pair(const char *topic, const json_t *value)
{
    static const char *const actions[] = { "subscribe", "publish", "all" };
    const char              *text = json_string_value(value);
    json_t                  *action = text[0] >= '1' && text[0] <= '3' && !text[1] ? json_string(actions[text[0] - '1']) : NULL;
    char                    *new_topic = with_new_placeholders(topic);
    json_t                  *rule = rule_of_pair(new_topic, action ? action : value);

    free(new_topic);
    json_decref(action);
    return rule;
}

/* ---- rules that cannot be read ---- */

/* The text at `key`, or the first of a list; "" if there is none. */
static const char *first_text(const json_t *object, const char *key)
{
    const json_t *value = json_object_get(object, key);
    const char   *text = json_string_value(json_is_array(value) ? json_array_get(value, 0) : value);

    return text ? text : "";
}

static const char *first_topic(const json_t *rule)
{
    return first_text(rule, json_object_get(rule, "topic") ? "topic" : "topics");
}

/* Ignores case, and the padding of a CHAR column. */
static bool has_permission(const json_t *rule, const char *word)
{
    struct view permission = text_trim(view_of(first_text(rule, "permission")));

    return permission.len == strlen(word) && strncasecmp(permission.p, word, permission.len) == 0;
}

/* A row with neither a known permission nor a topic is no rule: it may be a user's document, or the result of an outer join. */
static bool may_deny(const json_t *rule)
{
    return has_permission(rule, "deny") || (!has_permission(rule, "allow") && *first_topic(rule));
}

static const char *row_id(const struct row_check *c)
{
    switch (c->database->kind) {
    case CONF_BACKEND_MONGODB: return first_text(c->row, "_id");
    case CONF_BACKEND_LDAP:    return first_text(c->row, "dn");
    case CONF_BACKEND_REDIS:   return "";
    default:                   return first_text(c->row, "id");
    }
}

/* Other columns are not logged, because a row may have a password. */
static void log_unreadable(const struct row_check *c, const json_t *rule, const char *reason)
{
    log_limited(LOG_ERROR, client_info_log(c->question->client),
                "authorization_row_ignored backend=\"%s\" row=%zu id=\"%s\" permission=\"%s\" topic=\"%s\" "
                "reason=\"%s\" effect=%s",
                backend_name(c->database->backend), c->number, row_id(c), first_text(rule, "permission"),
                first_topic(rule), reason, may_deny(rule) ? "denies" : "allows_nothing");
}

/* ---- decisions ---- */

/* Takes the rule over. */
static enum acl_answer judge_one_name(const struct row_check *c, json_t *rule)
{
    json_t            *list = json_array();
    struct client_acl *acl = NULL;
    char               error[160];
    enum acl_answer    answer;

    make_qos_a_list(rule);
    (void)json_array_append_new(list, rule);
    if (client_acl_read(list, c->question->client, 0, &acl, error, sizeof(error)) != ST_OK) {
        log_unreadable(c, rule, error);
        if (may_deny(rule))
            acl = client_acl_read_as_denial(rule, c->question->client);
    }
    answer = acl_judge_rows(acl, c->question);
    client_acl_free(acl);
    json_decref(list);
    return answer;
}

/* Takes the rule over. A deny rule also holds for the directory's spelling of the user name. */
static enum acl_answer judge(const struct row_check *c, json_t *rule)
{
    if (directory_name_of(c->question->client).len > 0 && may_deny(rule)) {
        struct client_info  client;
        struct acl_question renamed = acl_question_by_directory_name(c->question, &client);
        struct row_check    check = { c->database, &renamed, c->row, c->number };

        if (judge_one_name(&check, json_incref(rule)) == ACL_DENY) {
            json_decref(rule);
            return ACL_DENY;
        }
    }
    return judge_one_name(c, rule);
}

static enum acl_answer judge_hash(const struct row_check *c, json_t *hash)
{
    enum acl_answer answer = ACL_IGNORE;
    const char     *topic;
    json_t         *value;

    json_object_foreach(hash, topic, value) {
        if (answer == ACL_IGNORE && json_is_string(value))
            answer = judge(c, c->database->v4_cmd ? rule_of_v4_pair(topic, value) : rule_of_pair(topic, value));
    }
    return answer;
}

/* One value of mqttAclRule: a rule or a list of rules, as JSON. */
static enum acl_answer judge_json(const struct row_check *c, const json_t *text)
{
    json_t         *rules = rules_of_text(text);
    enum acl_answer answer = ACL_IGNORE;

    if (!json_is_array(rules))
        return judge(c, rules);
    for (size_t i = 0; answer == ACL_IGNORE && i < json_array_size(rules); i++)
        answer = judge(c, json_incref(json_array_get(rules, i)));
    json_decref(rules);
    return answer;
}

static enum acl_answer judge_entry(const struct row_check *c, const json_t *entry)
{
    static const struct {
        const char *attribute, *action;
    } lists[] = { { "mqttPublishTopic", "publish" }, { "mqttSubscriptionTopic", "subscribe" }, { "mqttPubSubTopic", "all" } };
    enum acl_answer answer = ACL_IGNORE;
    const json_t   *rules = backend_attribute(entry, "mqttAclRule");

    for (size_t i = 0; answer == ACL_IGNORE && i < ARRAY_LEN(lists); i++) {
        json_t *topics = backend_attribute(entry, lists[i].attribute);

        if (json_is_string(topics) || json_array_size(topics) > 0)
            answer = judge(c, json_pack("{s:s, s:s, s:O}", "permission", "allow", "action", lists[i].action, "topic",
                                           topics));
    }
    if (answer == ACL_IGNORE && json_is_string(rules))
        answer = judge_json(c, rules);
    for (size_t i = 0; answer == ACL_IGNORE && i < json_array_size(rules); i++)
        answer = judge_json(c, json_array_get(rules, i));
    return answer;
}

static enum acl_answer judge_row(const struct row_check *c, json_t *row)
{
    switch (c->database->kind) {
    case CONF_BACKEND_REDIS: return judge_hash(c, row);
    case CONF_BACKEND_LDAP:  return judge_entry(c, row);
    default:                 return judge(c, rule_of_row(row));
    }
}

static uint64_t digest_of_row(const json_t *row)
{
    char    *text = json_dumps(row, JSON_COMPACT | JSON_SORT_KEYS | JSON_ENCODE_ANY);
    uint64_t digest = hash_view(view_of(text ? text : ""));

    free(text);
    return digest;
}

static unsigned count_equal_rows(const json_t *rows, uint64_t digest)
{
    unsigned count = 0;

    for (size_t i = 0; i < json_array_size(rows); i++)
        count += digest_of_row(json_array_get(rows, i)) == digest;
    return count;
}

/* An LDAP user is asked about under two names. The directory's name denies only by a row of its own, and not by a final deny row
 * that the name as sent gets too. `rows` and `deciding` are NULL if the server gave no answer. */
static enum acl_answer combine_names(struct auth_question *x, enum acl_answer answer, const json_t *rows,
                                     const json_t *deciding)
{
    if (!x->awaits_directory_name) {
        bool has_own_denial =
            x->directory_denials > 0 && x->directory_denials > count_equal_rows(rows, x->directory_row);

        return has_own_denial ? ACL_DENY : answer;
    }
    if (answer != ACL_DENY || !deciding)
        return answer;
    x->directory_row = digest_of_row(deciding);
    x->directory_denials = count_equal_rows(rows, x->directory_row);
    return ACL_IGNORE;
}

static enum acl_answer judge_rows(const struct database *d, struct auth_question *inquiry, const struct acl_question *q,
                                  const json_t *rows)
{
    enum acl_answer answer = ACL_IGNORE;
    json_t         *row = NULL;

    for (size_t i = 0; answer == ACL_IGNORE && i < json_array_size(rows); i++) {
        row = json_array_get(rows, i);
        answer = judge_row(&(struct row_check){ d, q, row, i + 1 }, row);
    }
    return combine_names(inquiry, answer, rows, row);
}

static enum acl_answer judge_failure(struct auth_question *inquiry)
{
    return combine_names(inquiry, acl_source_failed(inquiry), NULL, NULL);
}

/* ---- one question ---- */

static void answered(struct letter *letter, void *worker)
{
    struct asked         *a = CONTAINER_OF(letter, struct asked, request.letter);
    struct auth_question *inquiry = a->inquiry;
    enum acl_answer       answer = ACL_IGNORE;
    struct acl_question   q;

    (void)worker;
    if (!acl_source_question(inquiry, &q)) {
        /* nobody wants to know, and the database may have gone, too */
    } else if (a->request.st != ST_OK) {
        log_limited(LOG_WARN, NULL, "authorization_backend_failed backend=\"%s\" reason=\"%s\"",
                    backend_name(a->of->backend), a->request.error);
        answer = judge_failure(inquiry);
    } else {
        answer = judge_rows(a->of, inquiry, &q, a->request.rows);
    }
    backend_request_fini(&a->request);
    free(a);
    acl_source_answer(inquiry, answer);
}

static enum acl_answer ask(void *state, struct acl_question *q, struct auth_question *inquiry, struct buffer *why)
{
    struct database *d = state;
    struct asked    *a;
    enum acl_answer  answer = ACL_IGNORE;

    if (why) {
        buffer_printf(why, "%s would be asked; what follows holds only if it answers and has no rule for this\n",
                      backend_name(d->backend));
        return ACL_IGNORE;
    }
    a = mem_zalloc(sizeof(*a));
    a->of = d;
    a->inquiry = inquiry;
    a->request.home = q->access->home;
    a->request.letter.open = answered;
    switch (backend_ask(d->backend, &a->request, acl_question_placeholder, q)) {
    case BACKEND_ASKED: return ACL_LATER;
    case BACKEND_ANSWERED:
        answer = judge_rows(d, inquiry, q, a->request.rows);
        backend_request_fini(&a->request);
        break;
    case BACKEND_BUSY:
        log_limited(LOG_WARN, NULL, "authorization_backend_failed backend=\"%s\" reason=\"too many wait\"",
                    backend_name(d->backend));
        answer = judge_failure(inquiry);
        break;
    }
    free(a);
    return answer;
}

/* ---- life ---- */

static bool watch_server(void *state)
{
    struct database *d = state;

    backend_tick(d->backend);
    return backend_is_healthy(d->backend);
}

static void close_source(void *state)
{
    struct database *d = state;

    backend_close(d->backend);
    free(d->v4_cmd);
    free(d);
}

static enum status open_source(enum conf_authn_backend kind, struct conf *conf,
                               const struct conf_authz_source *settings, void **state, char *error, size_t error_size)
{
    struct backend_options       o = BACKEND_OPTIONS(settings, kind);
    struct database             *d = mem_zalloc(sizeof(*d));
    enum status                  st;

    services_start(conf);
    d->kind = kind;
    o.skip = settings->skip;
    o.limit = settings->limit;
    if (kind == CONF_BACKEND_REDIS && settings->compatibility_mode == CONF_ACL_COMPATIBILITY_V4)
        o.question = d->v4_cmd = with_new_placeholders(o.question);
    st = backend_open(&o, conf, &d->backend, error, error_size);
    if (st == ST_OK)
        *state = d;
    else
        close_source(d);
    return st;
}

#define OPEN(name, kind)                                                                                            \
    static enum status open_##name(struct conf *conf, const struct conf_authz_source *settings, void **state,         \
                                   char *error, size_t error_size)                                                    \
    {                                                                                                                 \
        return open_source(kind, conf, settings, state, error, error_size);                                           \
    }
OPEN(postgresql, CONF_BACKEND_POSTGRESQL)
OPEN(mysql, CONF_BACKEND_MYSQL)
OPEN(redis, CONF_BACKEND_REDIS)
OPEN(mongodb, CONF_BACKEND_MONGODB)
OPEN(ldap, CONF_BACKEND_LDAP)

const struct acl_source_ops acl_postgresql_source = { "postgresql", true, open_postgresql, close_source, ask, watch_server };
const struct acl_source_ops acl_mysql_source = { "mysql", true, open_mysql, close_source, ask, watch_server };
const struct acl_source_ops acl_redis_source = { "redis", true, open_redis, close_source, ask, watch_server };
const struct acl_source_ops acl_mongodb_source = { "mongodb", true, open_mongodb, close_source, ask, watch_server };
const struct acl_source_ops acl_ldap_source = { "ldap", true, open_ldap, close_source, ask, watch_server };
