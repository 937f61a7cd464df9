/*
 * banned.c - a hash table for exact names and addresses, a list for patterns.
 *
 * The lock is a leaf; without a ban nobody takes it.
 */
#include "broker/feature/banned.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "auth/client_info.h"
#include "auth/directory_name.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/session/leftover.h"
#include "broker/core/transport/peer.h"
#include "broker/core/worker.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/pack.h"
#include "broker/lib/base/table.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/base/text/rfc3339.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/expr/regex.h"
#include "broker/lib/mqtt/message.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

#define SWEEP_S   30
#define SWEEP_MAX 100

static const char *const as_names[BAN_KINDS] = {
    [BAN_CLIENTID] = "clientid",       [BAN_USERNAME] = "username",       [BAN_PEERHOST] = "peerhost",
    [BAN_CLIENTID_RE] = "clientid_re", [BAN_USERNAME_RE] = "username_re", [BAN_PEERHOST_NET] = "peerhost_net",
};

struct entry {
    struct table_item   item;        /* of an exact one */
    struct node         link;        /* of a pattern */
    struct ban          ban;         /* its texts lie behind the entry */
    struct regex       *regex;
    struct peer_network network;
    char                text[];
};

static struct {
    pthread_rwlock_t lock;
    struct table     exact;          /* under lock */
    struct list      patterns;       /* under lock */
    atomic_uint      count;
    struct worker   *workers[TOPIC_WORKERS_MAX];        /* under lock: those that run */
    atomic_bool      sweep_due[TOPIC_WORKERS_MAX];
} bans = { .lock = PTHREAD_RWLOCK_INITIALIZER, .patterns = LIST_INIT(bans.patterns) };

const char *ban_as_name(enum ban_as as)
{
    return as_names[as];
}

bool ban_as_parse(struct view name, enum ban_as *out)
{
    for (unsigned i = 0; i < BAN_KINDS; i++) {
        if (!view_eq_str(name, as_names[i]))
            continue;
        *out = (enum ban_as)i;
        return true;
    }
    return false;
}

/* ---- entries ---- */

static void entry_free(struct entry *e)
{
    if (!e)
        return;
    regex_free(e->regex);
    free(e);
}

/* An address has several spellings; it is known by one. False: it is none. */
static bool spell(enum ban_as as, struct view *who, char text[static PEER_TEXT_MAX])
{
    struct sockaddr_storage a;

    if (as != BAN_PEERHOST)
        return who->len > 0;
    if (!peer_parse_host(*who, 0, &a))
        return false;
    peer_unmap(&a);
    peer_host_to_text(&a, text, PEER_TEXT_MAX);
    *who = view_of(text);
    return true;
}

/* NULL: `who` cannot be read as what it should be. */
static struct entry *entry_new(const struct ban *ban)
{
    struct entry *e = mem_zalloc(sizeof(*e) + ban->who.len + ban->by.len + ban->reason.len);
    char         *at = e->text;
    char          error[120];
    bool          ok = true;

    e->ban = *ban;
    e->ban.who = pack_view(&at, ban->who);
    e->ban.by = pack_view(&at, ban->by);
    e->ban.reason = pack_view(&at, ban->reason);
    node_init(&e->link);
    if (ban->as == BAN_CLIENTID_RE || ban->as == BAN_USERNAME_RE)
        ok = regex_compile(ban->who, error, sizeof(error), &e->regex) == ST_OK;
    if (ban->as == BAN_PEERHOST_NET)
        ok = !view_eq_str(ban->who, "all") && peer_network_parse(ban->who, &e->network);
    if (ok)
        return e;
    entry_free(e);
    return NULL;
}

static bool is_pattern(enum ban_as as)
{
    return as >= BAN_CLIENTID_RE;
}

struct key {
    enum ban_as as;
    struct view who;
};

static uint64_t hash_key(const struct key *k)
{
    if (k->as == BAN_USERNAME) /* all spellings share a bucket */
        return directory_name_hash(k->who);
    return hash_bytes_seeded(k->who.p, k->who.len, hash_seed + k->as);
}

static bool has_key(const struct table_item *item, const void *key)
{
    const struct ban *ban = &CONTAINER_OF(item, struct entry, item)->ban;
    const struct key *k = key;

    return ban->as == k->as && view_eq(ban->who, k->who);
}

/* Under the lock. */
static struct entry *find(const struct key *k)
{
    struct table_item *item;

    if (!is_pattern(k->as)) {
        item = table_find(&bans.exact, hash_key(k), has_key, k);
        return item ? CONTAINER_OF(item, struct entry, item) : NULL;
    }
    LIST_FOREACH(n, &bans.patterns) {
        struct entry *e = NODE_OWNER(n, struct entry, link);

        if (e->ban.as == k->as && view_eq(e->ban.who, k->who))
            return e;
    }
    return NULL;
}

/* Under the lock, for writing. */
static void take_out(struct entry *e)
{
    if (is_pattern(e->ban.as))
        list_remove(&e->link);
    else
        table_remove(&bans.exact, &e->item);
    atomic_fetch_sub(&bans.count, 1);
}

static void put_in(struct entry *e)
{
    const struct key k = { e->ban.as, e->ban.who };

    if (is_pattern(e->ban.as))
        list_push_back(&bans.patterns, &e->link);
    else
        table_add(&bans.exact, &e->item, hash_key(&k));
    atomic_fetch_add(&bans.count, 1);
}

/* ---- rows of the replicated table: as, NUL, who → JSON ---- */

static struct view row_key(const struct key *k, struct buffer *b)
{
    buffer_append(b, as_names[k->as], strlen(as_names[k->as]) + 1);
    buffer_append_view(b, k->who);
    return buffer_view(b);
}

static bool read_row_key(struct view row, struct key *out)
{
    size_t nul = view_find(row, '\0');

    if (nul == row.len || !ban_as_parse((struct view){ row.p, nul }, &out->as))
        return false;
    out->who = view_skip(row, nul + 1);
    return true;
}

static struct entry *read_row(const struct key *k, struct view value)
{
    json_t       *json = json_loadb(value.p, value.len, 0, NULL);
    const json_t *until = json_object_get(json, "until");
    struct ban    ban = { .as = k->as,
                          .who = k->who,
                          .by = json_view_at(json, "by"),
                          .reason = json_view_at(json, "reason"),
                          .at_s = (uint64_t)json_integer_value(json_object_get(json, "at")),
                          .until_s = until ? (uint64_t)json_integer_value(until) : BAN_FOR_EVER };
    struct entry *e = json ? entry_new(&ban) : NULL;

    json_decref(json);
    return e;
}

static void disconnect_banned(struct worker *w, void *arg);

/* The flapping detector only delays new connections: its ban must not end a session that holds messages. */
static bool is_operator_ban(const struct ban *ban)
{
    return !view_eq_str(ban->by, BAN_BY_FLAPPING);
}

/* Many bans in a row share one sweep. Under the lock. */
static void request_sweeps(void)
{
    for (size_t i = 0; i < ARRAY_LEN(bans.workers); i++) {
        if (bans.workers[i] && !atomic_exchange(&bans.sweep_due[i], true))
            worker_call(bans.workers[i], disconnect_banned, NULL);
    }
}

/* A ban came, changed or went, here or on another node. Thread: the state thread. */
static void on_row(void *arg, struct view row, const struct view *value)
{
    struct entry *e, *old;
    struct key    k;

    (void)arg;
    if (!read_row_key(row, &k))
        return;
    e = value ? read_row(&k, *value) : NULL;
    (void)pthread_rwlock_wrlock(&bans.lock);
    old = find(&k);
    if (old)
        take_out(old);
    if (e)
        put_in(e);
    if (e && is_operator_ban(&e->ban))
        request_sweeps();
    (void)pthread_rwlock_unlock(&bans.lock);
    entry_free(old);
}

/* ---- changing ---- */

static void on_stored(void *arg, enum status st, void *owner)
{
    (void)arg;
    (void)owner;
    if (st != ST_OK)
        log_limited(LOG_WARN, NULL, "ban_not_stored reason=\"%s\"", status_text(st));
}

static enum status store(struct tables *t, const struct key *k, const struct ban *ban)
{
    json_t       *json = json_pack("{s:s%, s:s%, s:I}", "by", ban->by.len ? ban->by.p : "", ban->by.len, "reason",
                             ban->reason.len ? ban->reason.p : "", ban->reason.len, "at", (json_int_t)ban->at_s);
    char         *text;
    struct buffer row;
    enum status   st = ST_OK;

    if (!json)
        return ST_INVALID;    /* not UTF-8 */
    if (ban->until_s != BAN_FOR_EVER)
        (void)json_object_set_new(json, "until",
                                  json_integer((json_int_t)ban->until_s - store_clock_offset_ms() / 1000));
    text = json_dumps(json, JSON_COMPACT);
    buffer_init(&row);
    if (this_worker)
        tables_put(t, TABLES_BANNED, row_key(k, &row), view_of(text), &this_worker->mailbox, on_stored, NULL);
    else
        st = tables_put_wait(t, TABLES_BANNED, row_key(k, &row), view_of(text));
    buffer_fini(&row);
    free(text);
    json_decref(json);
    return st;
}

struct view banned_row_shift(struct view row, int64_t by_s, struct buffer *room)
{
    json_t *json = by_s ? json_loadb(row.p, row.len, 0, NULL) : NULL;
    json_t *until = json_object_get(json, "until");
    char   *text = NULL;

    if (json_is_integer(until) && json_integer_value(until) >= 0 && json_integer_value(until) < INT64_MAX / 2) {
        (void)json_integer_set(until, json_integer_value(until) + by_s);
        text = json_dumps(json, JSON_COMPACT);
    }
    if (text) {
        buffer_append_view(room, view_of(text));
        row = buffer_view(room);
    }
    free(text);
    json_decref(json);
    return row;
}

bool ban_is_valid(const struct ban *ban)
{
    char          text[PEER_TEXT_MAX];
    struct ban    spelt = *ban;
    struct entry *e = spell(ban->as, &spelt.who, text) ? entry_new(&spelt) : NULL;
    bool          valid = e != NULL;

    entry_free(e);
    return valid;
}

enum status banned_put(struct broker *b, const struct ban *ban)
{
    enum status st;
    char       text[PEER_TEXT_MAX];
    struct ban spelt = *ban;

    if (!ban_is_valid(ban) || !spell(ban->as, &spelt.who, text))
        return ST_INVALID;
    if (atomic_load(&bans.count) >= BANS_MAX)
        return ST_LIMIT;
    st = store(b->state->tables, &(struct key){ spelt.as, spelt.who }, &spelt);
    /* The session of an offline client ends, too. A bootstrap file is read before there are workers. */
    if (st == ST_OK && ban->as == BAN_CLIENTID && is_operator_ban(ban) && b->workers &&
        clock_unix_ms() / 1000 < ban->until_s)
        broker_kick(b, ban->who);
    return st;
}

enum status banned_remove(struct broker *b, enum ban_as as, struct view who)
{
    char          text[PEER_TEXT_MAX];
    struct buffer row;
    bool          there;
    enum status   st;

    if (!spell(as, &who, text))
        return ST_NOT_FOUND;

    const struct key k = { as, who };

    (void)pthread_rwlock_rdlock(&bans.lock);
    there = find(&k) != NULL;
    (void)pthread_rwlock_unlock(&bans.lock);
    if (!there)
        return ST_NOT_FOUND;
    buffer_init(&row);
    st = tables_delete_wait(b->state->tables, TABLES_BANNED, row_key(&k, &row));
    buffer_fini(&row);
    return st;
}

enum status banned_remove_all(struct broker *b)
{
    return tables_delete_all_wait(b->state->tables, TABLES_BANNED, VIEW(""));
}

/* ---- asking ---- */

static bool in_force(const struct entry *e, uint64_t now_s)
{
    return e && now_s < e->ban.until_s;
}

struct spelling_search {
    struct view name;
    uint64_t    now_s;
};

static bool bans_spelling(const struct table_item *item, const void *key)
{
    const struct entry           *e = CONTAINER_OF(item, struct entry, item);
    const struct spelling_search *search = key;

    return e->ban.as == BAN_USERNAME && in_force(e, search->now_s) && directory_names_match(e->ban.who, search->name);
}

/* The ban in force for an LDAP user, or NULL. Under the lock. */
static struct entry *find_any_spelling(struct view name, uint64_t now_s)
{
    const struct spelling_search search = { name, now_s };
    struct table_item           *item = table_find(&bans.exact, directory_name_hash(name), bans_spelling, &search);

    return item ? CONTAINER_OF(item, struct entry, item) : NULL;
}

static bool username_matches(const struct entry *e, const struct client_info *ci)
{
    struct view other = directory_name_of(ci);

    return regex_search(e->regex, ci->username, 0, NULL) != REGEX_NO_MATCH ||
           (other.len > 0 && regex_search(e->regex, other, 0, NULL) != REGEX_NO_MATCH);
}

static bool pattern_matches(const struct entry *e, const struct client_info *ci, const struct sockaddr_storage *peer)
{
    switch (e->ban.as) {
    case BAN_CLIENTID_RE:  return regex_search(e->regex, ci->client_id, 0, NULL) != REGEX_NO_MATCH;
    case BAN_USERNAME_RE:  return ci->has_username && username_matches(e, ci);
    case BAN_PEERHOST_NET: return !IN6_IS_ADDR_UNSPECIFIED(&ci->peer_host) && peer_network_contains(&e->network, peer);
    default:               return false;
    }
}

static struct sockaddr_storage address_of(const struct client_info *ci)
{
    struct sockaddr_storage a = { .ss_family = AF_INET6 };

    ((struct sockaddr_in6 *)(void *)&a)->sin6_addr = ci->peer_host;
    peer_unmap(&a);
    return a;
}

/* The ban that holds for a client, or NULL. Under the lock. */
static const struct entry *ban_of(const struct client_info *ci, uint64_t now_s, bool operators_only)
{
    const struct key        id = { BAN_CLIENTID, ci->client_id }, name = { BAN_USERNAME, ci->username };
    struct sockaddr_storage peer = address_of(ci);
    char                    text[PEER_TEXT_MAX];
    struct entry           *e = find(&id);

    if (in_force(e, now_s) && (!operators_only || is_operator_ban(&e->ban)))
        return e;
    e = ci->has_username ? find(&name) : NULL;
    if (in_force(e, now_s))
        return e;
    e = directory_user_of(ci).len > 0 ? find_any_spelling(directory_user_of(ci), now_s) : NULL;
    if (e)
        return e;
    peer_host_to_text(&peer, text, sizeof(text));
    e = find(&(struct key){ BAN_PEERHOST, view_of(text) });
    if (in_force(e, now_s))
        return e;
    LIST_FOREACH(n, &bans.patterns) {
        e = NODE_OWNER(n, struct entry, link);
        if (in_force(e, now_s) && pattern_matches(e, ci, &peer))
            return e;
    }
    return NULL;
}

static bool on_arriving(struct connection *c, enum mqtt_reason *reason)
{
    struct log_context  ctx;
    const struct entry *e;

    if (LIKELY(atomic_load_explicit(&bans.count, memory_order_relaxed) == 0))
        return true;
    (void)pthread_rwlock_rdlock(&bans.lock);
    e = ban_of(c->client, store_clock_ms() / 1000, false);
    if (e) {
        ctx = connection_log(c);
        log_refusal(REFUSAL_AT(LOGIN, METRIC_CONNECTIONS_REFUSED_BANNED, .ctx = &ctx, .reason = "banned"),
                    "client_banned as=%s by=\"%.*s\" reason=\"%.*s\"", as_names[e->ban.as], VIEW_ARG(e->ban.by),
                    VIEW_ARG(e->ban.reason));
    }
    (void)pthread_rwlock_unlock(&bans.lock);
    if (!e)
        return true;
    *reason = RC_BANNED;
    return false;
}

/* ---- clients that are connected ---- */

/* The kind of the operator's ban that holds for the client, or BAN_KINDS. */
static enum ban_as operator_ban_of(const struct client_info *ci, uint64_t now_s)
{
    const struct entry *e;
    enum ban_as         as;

    (void)pthread_rwlock_rdlock(&bans.lock);
    e = ban_of(ci, now_s, true);
    as = e ? e->ban.as : BAN_KINDS;
    (void)pthread_rwlock_unlock(&bans.lock);
    return as;
}

static bool on_sender(const struct conf *conf, const struct client_info *ci)
{
    (void)conf;
    return LIKELY(atomic_load_explicit(&bans.count, memory_order_relaxed) == 0) ||
           operator_ban_of(ci, store_clock_ms() / 1000) == BAN_KINDS;
}

bool banned_withholds_retained(const struct message *m)
{
    struct view username;
    enum ban_as as;

    if (LIKELY(atomic_load_explicit(&bans.count, memory_order_relaxed) == 0) || m->sender_len == 0)
        return false;
    as = operator_ban_of(&(struct client_info){ .client_id = message_sender(m, &username) }, store_clock_ms() / 1000);
    if (as == BAN_KINDS)
        return false;
    log_refusal(REFUSAL_AT(DELIVERY, METRIC_DELIVERY_DROPPED_ACCESS_WITHDRAWN, .reason = "access_withdrawn",
                           .topic = message_topic(m)),
                "message_dropped reason=access_withdrawn topic=\"%.*s\"", VIEW_ARG(message_topic(m)));
    return true;
}

/* As in EMQX, the will of a banned client is not published, and a ban of its client ID ends its session. */
static void disconnect(struct connection *c, enum ban_as as)
{
    struct log_context ctx = connection_log(c);

    if (c->state != CONN_CONNECTED) {
        log_refusal(REFUSAL_AT(LOGIN, METRIC_CONNECTIONS_REFUSED_BANNED, .ctx = &ctx, .reason = "banned"),
                    "client_banned as=%s", as_names[as]);
        connection_close(c, RC_BANNED, "banned");
        return;
    }
    log_refusal(REFUSAL_AT(LOGIN, NO_COUNTER, .ctx = &ctx, .reason = "banned"),
                "client_disconnected reason=banned as=%s", as_names[as]);
    leftover_drop_will(c);
    if (as == BAN_CLIENTID)
        broker_kick(c->worker->broker, c->client->client_id);
    connection_close(c, RC_ADMINISTRATIVE_ACTION, as == BAN_CLIENTID ? "kicked" : "banned");
}

/* A worker opens its mailbox before it reads, so nothing that a client sends after the ban is handled. */
static void disconnect_banned(struct worker *w, void *arg)
{
    uint64_t    now_s = store_clock_ms() / 1000;
    struct list left = LIST_INIT(left);

    (void)arg;
    atomic_store(&bans.sweep_due[w->index], false);
    /* Closing one connection can take others off the list, so no pointer into it is kept. */
    list_splice_back(&left, &w->connections);
    while (!list_empty(&left)) {
        struct connection *c = NODE_OWNER(list_pop_front(&left), struct connection, link);
        bool               known = c->client && c->state >= CONN_AUTHENTICATING && c->state <= CONN_CONNECTED;
        enum ban_as        as = known ? operator_ban_of(c->client, now_s) : BAN_KINDS;

        list_push_back(&w->connections, &c->link);
        if (as != BAN_KINDS)
            disconnect(c, as);
    }
}

static void set_worker(unsigned index, struct worker *w)
{
    (void)pthread_rwlock_wrlock(&bans.lock);
    bans.workers[index] = w;
    (void)pthread_rwlock_unlock(&bans.lock);
}

static void on_worker_started(struct worker *w)
{
    set_worker(w->index, w);
}

static void on_worker_stopped(struct worker *w)
{
    set_worker(w->index, NULL);
}

/* ---- listing ---- */

static void show(const struct entry *e, void (*fn)(void *arg, const struct ban *ban), void *arg)
{
    struct ban ban = e->ban;

    if (ban.until_s != BAN_FOR_EVER)
        ban.until_s += (uint64_t)(store_clock_offset_ms() / 1000);
    fn(arg, &ban);
}

void banned_each(void (*fn)(void *arg, const struct ban *ban), void *arg)
{
    uint64_t now_s = store_clock_ms() / 1000;

    (void)pthread_rwlock_rdlock(&bans.lock);
    for (size_t i = 0; i < bans.exact.bucket_count; i++) {
        for (struct table_item *item = bans.exact.buckets[i]; item; item = item->next) {
            const struct entry *e = CONTAINER_OF(item, struct entry, item);

            if (in_force(e, now_s))
                show(e, fn, arg);
        }
    }
    LIST_FOREACH(n, &bans.patterns) {
        const struct entry *e = NODE_OWNER(n, struct entry, link);

        if (in_force(e, now_s))
            show(e, fn, arg);
    }
    (void)pthread_rwlock_unlock(&bans.lock);
}

/* ---- for operators ---- */

static json_t *time_text(uint64_t s)
{
    return json_string(s == BAN_FOR_EVER ? "infinity" : rfc3339_format(s * 1000000, 0, "+00:00").text);
}

json_t *banned_json(const struct ban *ban)
{
    return json_pack("{s:s, s:o, s:o, s:o, s:o, s:o}", "as", as_names[ban->as], "who", json_text(ban->who), "by",
                     json_text(ban->by), "reason", json_text(ban->reason), "at", time_text(ban->at_s), "until",
                     time_text(ban->until_s));
}

/* ---- what is over ---- */

static unsigned forget(struct worker *w, const struct entry *e, uint64_t now_s)
{
    struct buffer row;

    if (in_force(e, now_s))
        return 0;
    buffer_init(&row);
    tables_delete(w->broker->state->tables, TABLES_BANNED, row_key(&(struct key){ e->ban.as, e->ban.who }, &row),
                  &w->mailbox, on_stored, NULL);
    buffer_fini(&row);
    return 1;
}

/* A few at a time; the rest has its turn the next time. */
static void forget_expired(struct worker *w, uint64_t now_s)
{
    unsigned n = 0;

    (void)pthread_rwlock_rdlock(&bans.lock);
    for (size_t i = 0; i < bans.exact.bucket_count && n < SWEEP_MAX; i++)
        for (struct table_item *item = bans.exact.buckets[i]; item; item = item->next)
            n += forget(w, CONTAINER_OF(item, struct entry, item), now_s);
    LIST_FOREACH(node, &bans.patterns) {
        if (n < SWEEP_MAX)
            n += forget(w, NODE_OWNER(node, struct entry, link), now_s);
    }
    (void)pthread_rwlock_unlock(&bans.lock);
}

static void on_tick(struct worker *w)
{
    if (w->index == 0 && w->now_s % SWEEP_S == 0 && atomic_load(&bans.count) > 0)
        forget_expired(w, store_clock_ms() / 1000);
}

/* ---- life ---- */

static void on_store_ready(struct broker *b)
{
    tables_watch(b->state->tables, TABLES_BANNED, on_row, NULL);
    banned_file_load(b, atomic_load(&bans.count) > 0);
}

void banned_start(struct broker *b)
{
    (void)b;
    hook_add_store_ready(on_store_ready);
    hook_add_client_arriving(on_arriving);
    hook_add_client_renamed(on_arriving);
    hook_add_sender_has_access(on_sender);
    hook_add_worker_started(on_worker_started);
    hook_add_worker_stopped(on_worker_stopped);
    hook_add_worker_tick(on_tick);
}

static void drop(struct table_item *item)
{
    entry_free(CONTAINER_OF(item, struct entry, item));
}

void banned_stop(struct broker *b)
{
    (void)b;
    table_drain(&bans.exact, drop);
    LIST_FOREACH(n, &bans.patterns) {
        list_remove(n);
        entry_free(NODE_OWNER(n, struct entry, link));
    }
    atomic_store(&bans.count, 0);
}
