/* acl_builtin.c - compiled rules by whom they are for; the rows of the table as they are now. */
#include "auth/authz/acl_builtin.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "auth/auth_tables.h"
#include "auth/authz/acl_raw.h"
#include "auth/authz/acl_source.h"
#include "auth/changes.h"
#include "auth/directory_name.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/arena.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/state_memory.h"
#include "broker/lib/base/table.h"

struct entry {
    struct table_item item;
    struct acl_rules *rules;
    json_t           *json;
    size_t            bytes; /* as counted in state_memory.h */
    size_t            key_len;
    char              key[];
};

static struct {
    pthread_rwlock_t lock;
    struct table     table;      /* under lock */
    atomic_ullong    version;
    atomic_uint      max_rules;  /* of one client, user or all */
    atomic_bool      watching;   /* main sets it. False: memory has no copy of the rows */
} db = { .lock = PTHREAD_RWLOCK_INITIALIZER, .max_rules = 100 };

/* ---- keys ---- */

static struct view key_of(enum acl_for whom, struct view who, struct buffer *b)
{
    if (whom == ACL_FOR_ALL)
        return VIEW("all");
    buffer_append_view(b, whom == ACL_FOR_CLIENTID ? VIEW("clientid\0") : VIEW("username\0"));
    buffer_append_view(b, who);
    return buffer_view(b);
}

/* False: no such row should be there. */
static bool read_key(struct view key, enum acl_for *whom, struct view *who)
{
    size_t      nul = view_find(key, '\0');
    struct view word = { key.p, nul };

    *who = nul < key.len ? view_skip(key, nul + 1) : VIEW_NONE;
    *whom = view_eq_str(word, "clientid")   ? ACL_FOR_CLIENTID
            : view_eq_str(word, "username") ? ACL_FOR_USERNAME
                                            : ACL_FOR_ALL;
    return *whom != ACL_FOR_ALL || view_eq_str(key, "all");
}

/* All spellings of a user name share a bucket. */
static uint64_t hash_key(struct view key)
{
    struct view prefix = VIEW("username\0");

    return view_starts_with(key, prefix) ? directory_name_hash(view_skip(key, prefix.len)) : hash_view(key);
}

static bool has_key(const struct table_item *item, const void *key)
{
    const struct entry *e = CONTAINER_OF(item, struct entry, item);

    return view_eq((struct view){ e->key, e->key_len }, *(const struct view *)key);
}

/* Under the lock. */
static struct entry *find(struct view key)
{
    struct table_item *item = table_find(&db.table, hash_key(key), has_key, &key);

    return item ? CONTAINER_OF(item, struct entry, item) : NULL;
}

/* ---- rows ---- */

static void entry_free(struct entry *e)
{
    if (!e)
        return;
    state_memory_remove(STATE_ACL_RULES, e->bytes);
    acl_rules_free(e->rules);
    json_decref(e->json);
    free(e);
}

/* Parsed and compiled rules take many times the bytes of their row. A longer list needs a second block in its arena. */
static size_t estimate_bytes(const json_t *rules, size_t text_len)
{
    enum { LIST_BYTES = 2 * KIB, RULE_BYTES = 900, SHORT_TEXT_BYTES = 400, BLOCK_BYTES = 16 * KIB };

    return LIST_BYTES + json_array_size(rules) * RULE_BYTES + 2 * text_len +
           (text_len > SHORT_TEXT_BYTES ? BLOCK_BYTES : 0);
}

static struct entry *entry_new(struct view key, struct view value)
{
    struct entry *e = mem_zalloc(sizeof(*e) + key.len);
    char          name[80], error[160] = "no JSON";

    e->key_len = key.len;
    memcpy(e->key, key.p, key.len);
    (void)snprintf(name, sizeof(name), "built_in_database %.*s", (int)min_size(view_find(key, '\0'), 20), key.p);
    e->json = json_loadb(value.p, value.len, 0, NULL);
    e->bytes = estimate_bytes(e->json, value.len);
    state_memory_add(STATE_ACL_RULES, e->bytes);
    if (e->json && acl_raw_read(e->json, name, ACL_BUILTIN_RULES_MAX, &e->rules, error, sizeof(error)) == ST_OK)
        return e;
    log_error(NULL, "authorization_rules_ignored key=\"%s\" reason=\"%s\"", name, error);    /* of a newer version? */
    entry_free(e);
    return NULL;
}

static struct view owner_of(const struct entry *e)
{
    enum acl_for whom;
    struct view  who;

    return read_key((struct view){ e->key, e->key_len }, &whom, &who) && who.len > 0 ? who : VIEW("");
}

static const struct acl_fault *fault_of(const struct entry *e)
{
    return e ? acl_rules_faults(e->rules) : NULL;
}

/* Keeps an alarm up while any stored list has a wrong value. */
static void count_faults(const struct entry *old, const struct entry *e)
{
    static atomic_size_t lists;

    if (fault_of(e)) {
        atomic_fetch_add(&lists, 1);
        (void)alarm_activate("invalid_acl_rule", NULL, "%s %.*s: %.*s", acl_rules_name(e->rules), VIEW_ARG(owner_of(e)),
                             VIEW_ARG(fault_of(e)->message));
    }
    if (fault_of(old) && atomic_fetch_sub(&lists, 1) == 1)
        (void)alarm_deactivate("invalid_acl_rule");
}

static void on_row(void *arg, struct view key, const struct view *value)
{
    struct entry *e = value ? entry_new(key, *value) : NULL, *old;
    enum acl_for  whom;
    struct view   who;

    (void)arg;
    (void)pthread_rwlock_wrlock(&db.lock);
    old = find(key);
    if (old)
        table_remove(&db.table, &old->item);
    if (e)
        table_add(&db.table, &e->item, hash_key(key));
    (void)pthread_rwlock_unlock(&db.lock);
    atomic_fetch_add(&db.version, 1);
    count_faults(old, e);
    if (read_key(key, &whom, &who))
        auth_changes_note(who);
    entry_free(old);
}

uint64_t acl_builtin_version(void)
{
    return atomic_load_explicit(&db.version, memory_order_relaxed);
}

/* ---- for operators ---- */

static bool is_qos(const json_t *v)
{
    return !json_is_string(v) || (json_string_length(v) == 1 && strchr("012", json_string_value(v)[0]));
}

/* The reader of rules takes a word for QoS 0. */
static bool has_right_qos(const json_t *rule)
{
    const json_t *qos = json_object_get(rule, "qos");
    bool          is_right = is_qos(qos);

    for (size_t i = 0; i < json_array_size(qos); i++)
        is_right &= is_qos(json_array_get(qos, i));
    return is_right;
}

enum status acl_builtin_check(const json_t *rules, char *error, size_t error_size)
{
    struct acl_rules *compiled;
    enum status       st = acl_raw_read(rules, "", ACL_BUILTIN_RULES_MAX, &compiled, error, error_size);

    if (st != ST_OK)
        return st;
    if (acl_rules_faults(compiled)) {
        (void)snprintf(error, error_size, "%.*s", VIEW_ARG(acl_rules_faults(compiled)->message));
        st = ST_INVALID;
    }
    for (size_t i = 0; i < json_array_size(rules); i++) {
        if (!has_right_qos(json_array_get(rules, i))) {
            (void)snprintf(error, error_size, "qos: expected 0, 1 or 2");
            st = ST_INVALID;
        }
    }
    acl_rules_free(compiled);
    return st;
}

enum status acl_builtin_put(enum acl_for whom, struct view who, const json_t *rules, char *error, size_t error_size)
{
    struct acl_rules *compiled;
    struct buffer     b;
    char             *text;
    enum status       st;

    if (json_array_size(rules) > atomic_load(&db.max_rules)) {
        (void)snprintf(error, error_size, "more than %u rules (max_rules)", atomic_load(&db.max_rules));
        return ST_LIMIT;
    }
    st = acl_raw_read(rules, "", ACL_BUILTIN_RULES_MAX, &compiled, error, error_size);
    if (st != ST_OK)
        return st;
    acl_rules_free(compiled);
    buffer_init(&b);
    text = json_dumps(rules, JSON_COMPACT);
    st = auth_tables_put(AUTH_TABLE_RULES, key_of(whom, who, &b), view_of(text));
    if (st != ST_OK)
        (void)snprintf(error, error_size, "%s", state_memory_explain(st));
    free(text);
    buffer_fini(&b);
    return st;
}

/* Memory is admitted for a whole commit, which bounds how far the rules can exceed their share. */
enum { ROWS_PER_COMMIT = 500 };

static enum status put_some(enum acl_for whom, const json_t *rows, const char *name_key, size_t first, size_t count,
                            size_t *stored)
{
    struct view  *pairs = mem_alloc(2 * count * sizeof(*pairs));
    struct buffer key = { 0 };
    struct arena  arena;
    enum status   st;

    arena_init(&arena);
    for (size_t i = 0; i < count; i++) {
        const json_t *row = json_array_get(rows, first + i);
        char         *text = json_dumps(json_object_get(row, "rules"), JSON_COMPACT);

        buffer_clear(&key);
        pairs[2 * i] =
            arena_copy(&arena, key_of(whom, view_of(json_string_value(json_object_get(row, name_key))), &key));
        pairs[2 * i + 1] = arena_copy(&arena, view_of(text));
        free(text);
    }
    st = auth_tables_put_many(AUTH_TABLE_RULES, pairs, count, stored);
    arena_fini(&arena);
    buffer_fini(&key);
    free(pairs);
    return st;
}

enum status acl_builtin_put_many(enum acl_for whom, const json_t *rows, const char *name_key, size_t *stored)
{
    enum status st = ST_OK;

    *stored = 0;
    for (size_t first = 0; st == ST_OK && first < json_array_size(rows); first += ROWS_PER_COMMIT) {
        size_t count;

        st = put_some(whom, rows, name_key, first, min_size(ROWS_PER_COMMIT, json_array_size(rows) - first), &count);
        *stored += count;
    }
    return st;
}

enum status acl_builtin_remove_all(void)
{
    return auth_tables_remove_all(AUTH_TABLE_RULES, VIEW(""));
}

enum status acl_builtin_remove(enum acl_for whom, struct view who)
{
    struct buffer b;
    struct view   key;
    bool          there;
    enum status   st = ST_NOT_FOUND;

    buffer_init(&b);
    key = key_of(whom, who, &b);
    (void)pthread_rwlock_rdlock(&db.lock);
    there = find(key) != NULL;
    (void)pthread_rwlock_unlock(&db.lock);
    if (there || !db.watching)
        st = auth_tables_remove(AUTH_TABLE_RULES, key);
    buffer_fini(&b);
    return st;
}

json_t *acl_builtin_get(enum acl_for whom, struct view who)
{
    const struct entry *e;
    struct buffer       b;
    json_t             *rules;

    buffer_init(&b);
    (void)pthread_rwlock_rdlock(&db.lock);
    e = find(key_of(whom, who, &b));
    rules = e ? json_deep_copy(e->json) : NULL;
    (void)pthread_rwlock_unlock(&db.lock);
    buffer_fini(&b);
    return rules;
}

void acl_builtin_each(enum acl_for whom, void (*fn)(void *arg, struct view who, const json_t *rules), void *arg)
{
    (void)pthread_rwlock_rdlock(&db.lock);
    for (size_t i = 0; i < db.table.bucket_count; i++) {
        for (struct table_item *item = db.table.buckets[i]; item; item = item->next) {
            const struct entry *e = CONTAINER_OF(item, struct entry, item);
            enum acl_for        is;
            struct view         who;

            if (read_key((struct view){ e->key, e->key_len }, &is, &who) && is == whom)
                fn(arg, who, e->json);
        }
    }
    (void)pthread_rwlock_unlock(&db.lock);
}

/* ---- the source ---- */

static enum status open_source(struct conf *conf, const struct conf_authz_source *settings, void **state, char *error,
                               size_t error_size)
{
    (void)conf;
    *state = NULL;
    atomic_store(&db.max_rules, settings->max_rules);
    if (!db.watching && auth_tables_watch(AUTH_TABLE_RULES, on_row, NULL) != ST_OK) {
        (void)snprintf(error, error_size, "this node has no replicated tables (durable_sessions.enable)");
        return ST_UNSUPPORTED;
    }
    db.watching = true;
    return ST_OK;
}

static void close_source(void *state)
{
    (void)state;    /* the rows stay: a reload asks for them again */
}

static enum acl_answer ask_entry(enum acl_for whom, struct view who, struct acl_question *q, struct buffer *why)
{
    const struct acl_rule *rule = NULL;
    const struct entry    *e;
    struct buffer          b;

    buffer_init(&b);
    e = find(key_of(whom, who, &b));
    buffer_fini(&b);
    if (e)
        rule = acl_rules_match(e->rules, q);
    if (!rule || (rule->allow && whom == ACL_FOR_USERNAME && client_info_name_is_unproved(q->client)))
        return ACL_IGNORE;
    if (why)
        buffer_printf(why, "%s: %.*s\n", acl_rules_name(e->rules), VIEW_ARG(rule->written));
    return rule->allow ? ACL_ALLOW : ACL_DENY;
}

/* `question` points to a pointer, because matching writes to the question. */
static bool denies_directory_user(const struct table_item *item, const void *question)
{
    const struct entry  *e = CONTAINER_OF(item, struct entry, item);
    struct acl_question *q = *(struct acl_question *const *)question;
    enum acl_for         whom;
    struct view          who;

    return read_key((struct view){ e->key, e->key_len }, &whom, &who) && whom == ACL_FOR_USERNAME &&
           directory_names_match(who, directory_user_of(q->client)) && ask_entry(whom, who, q, NULL) == ACL_DENY;
}

/* Of the entries for other spellings of an LDAP user's name, only a denial counts. */
static enum acl_answer ask_other_spellings(struct acl_question *q, struct buffer *why)
{
    uint64_t            hash = directory_name_hash(directory_user_of(q->client));
    struct table_item  *item = table_find(&db.table, hash, denies_directory_user, (const void *)&q);
    const struct entry *e = item ? CONTAINER_OF(item, struct entry, item) : NULL;
    enum acl_for        whom;
    struct view         who;

    return e && read_key((struct view){ e->key, e->key_len }, &whom, &who) ? ask_entry(whom, who, q, why) : ACL_IGNORE;
}

static enum acl_answer ask(void *state, struct acl_question *q, struct auth_question *inquiry, struct buffer *why)
{
    enum acl_answer answer = ACL_IGNORE;

    (void)state;
    (void)inquiry;
    (void)pthread_rwlock_rdlock(&db.lock);
    if (db.table.count > 0) {
        answer = ask_entry(ACL_FOR_CLIENTID, q->client->client_id, q, why);
        if (answer == ACL_IGNORE && q->client->has_username)
            answer = ask_entry(ACL_FOR_USERNAME, q->client->username, q, why);
        if (answer == ACL_IGNORE && directory_user_of(q->client).len > 0 && !q->listing)
            answer = ask_other_spellings(q, why);
        if (answer == ACL_IGNORE)
            answer = ask_entry(ACL_FOR_ALL, VIEW_NONE, q, why);
    }
    (void)pthread_rwlock_unlock(&db.lock);
    return answer;
}

const struct acl_source_ops acl_builtin_source = { "built_in_database", true, open_source, close_source, ask, NULL };

static void drop(struct table_item *item)
{
    entry_free(CONTAINER_OF(item, struct entry, item));
}

void acl_builtin_stop(void)
{
    (void)pthread_rwlock_wrlock(&db.lock);    /* a change may still be on its way */
    table_drain(&db.table, drop);
    (void)pthread_rwlock_unlock(&db.lock);
    db.watching = false;
}
