/*
 * refused_publishers.c - one alarm for all clients that are disconnected again and again for a refused PUBLISH.
 *
 * An MQTT 3 library sends such a message again at each connection, so the device's other messages never arrive. A client
 * is reported when three of its connections to this node in a row have ended that way, and until five minutes after the last.
 * It is known by its client ID. If the broker assigns that, it is known by its user name and address.
 *
 * Threads    workers record the ends of connections; the housekeeping thread changes the alarm.
 */
#include <pthread.h>
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/transport/peer.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/expr/json_text.h"

#define REFUSED_ALARM "publishers_refused"
#define REMEDY        ". Allow the topic or raise the limit, or correct the client; `ctl refusals` lists each refusal"

constexpr unsigned CLOSES_IN_A_ROW = 3;
constexpr uint64_t REPORTED_MS = 5 * 60 * 1000;
constexpr uint64_t REMEMBERED_MS = 24 * 3600 * 1000; /* a device may connect only once in hours */
constexpr size_t   PUBLISHERS_MAX = 1024;
constexpr size_t   LISTED_MAX = 20; /* in the alarm's details */
constexpr size_t   NAMED_MAX = 3;   /* in its message */
constexpr size_t   NAME_MAX_BYTES = 128;

struct refused_publisher {
    uint64_t key;
    uint64_t last_ms; /* of its last refusal */
    unsigned closes;  /* in a row */
    bool     is_reported;
    char    *client_id, *username, *topic; /* of that refusal; owned */
    const char *reason;
    char     host[PEER_TEXT_MAX];
};

struct refused_publishers {
    struct refused_publisher *all[PUBLISHERS_MAX]; /* the first refused comes first */
    size_t                    count;
    bool                      has_news; /* for the alarm */
};

static pthread_mutex_t           lock = PTHREAD_MUTEX_INITIALIZER;
static struct refused_publishers publishers GUARDED_BY(lock);
static atomic_bool               has_publishers; /* spares healthy nodes the lock */

/* ---- the table ---- */

static uint64_t key_of(const struct client_info *ci)
{
    if (ci->proved.client_id != PROOF_BROKER)
        return hash_view(ci->client_id);
    return hash_bytes_seeded(&ci->peer_host, sizeof(ci->peer_host), ci->username.len ? hash_view(ci->username) : 1);
}

/* t->count: it is not there. */
static size_t index_of(const struct refused_publishers *t, uint64_t key)
{
    size_t i = 0;

    while (i < t->count && t->all[i]->key != key)
        i++;
    return i;
}

static void free_names(struct refused_publisher *p)
{
    free(p->client_id);
    free(p->username);
    free(p->topic);
}

static void forget_publisher(struct refused_publishers *t, size_t i)
{
    assert(i < t->count);
    t->has_news |= t->all[i]->is_reported;
    free_names(t->all[i]);
    free(t->all[i]);
    for (t->count--; i < t->count; i++)
        t->all[i] = t->all[i + 1];
}

/* Recent rows stay. Otherwise more clients than rows would replace each other, and none would reach its third refusal. */
static bool make_room(struct refused_publishers *t, uint64_t now_ms)
{
    for (size_t i = 0; t->count == PUBLISHERS_MAX && i < t->count; i++) {
        if (t->all[i]->last_ms + REPORTED_MS <= now_ms)
            forget_publisher(t, i);
    }
    return t->count < PUBLISHERS_MAX;
}

static void record_refusal(struct refused_publishers *t, const struct client_info *ci,
                           const struct fatal_publish *refused, uint64_t now_ms)
{
    uint64_t                  key = key_of(ci);
    size_t                    i = index_of(t, key);
    struct refused_publisher *p;

    if (i == t->count) {
        if (!make_room(t, now_ms))
            return;
        i = t->count++;
        t->all[i] = mem_zalloc(sizeof(*p));
    }
    p = t->all[i];
    free_names(p);
    p->key = key;
    p->last_ms = now_ms;
    p->closes = min_u32(p->closes + 1, CLOSES_IN_A_ROW);
    p->is_reported |= p->closes == CLOSES_IN_A_ROW;
    p->client_id = mem_strndup(unicode_cut(ci->client_id, NAME_MAX_BYTES));
    p->username = mem_strndup(unicode_cut(ci->username, NAME_MAX_BYTES));
    p->topic = mem_strndup(view_of(refused->topic));
    p->reason = refused->reason;
    (void)client_info_peer_host(ci, p->host, sizeof(p->host));
    t->has_news |= p->is_reported;
}

/* A client that is reported stays so for its time, or a lost connection in between would make the alarm flap. */
static void record_other_end(struct refused_publishers *t, const struct client_info *ci)
{
    size_t i = index_of(t, key_of(ci));

    if (i < t->count && t->all[i]->is_reported)
        t->all[i]->closes = 0;
    else if (i < t->count)
        forget_publisher(t, i);
}

static void expire_publishers(struct refused_publishers *t, uint64_t now_ms)
{
    for (size_t i = t->count; i-- > 0;) {
        struct refused_publisher *p = t->all[i];

        if (p->is_reported && p->last_ms + REPORTED_MS <= now_ms) {
            p->is_reported = false;
            t->has_news = true;
        }
        if (p->last_ms + REMEMBERED_MS <= now_ms)
            forget_publisher(t, i);
    }
}

/* ---- the alarm ---- */

static void name_publisher(const struct refused_publisher *p, struct buffer *message)
{
    buffer_printf(message, "client %s (", p->client_id);
    if (p->username[0])
        buffer_printf(message, "user %s, ", p->username);
    buffer_printf(message, "from %s) to %s: %s", p->host, p->topic[0] ? p->topic : "an unknown topic", p->reason);
}

/* Writes the message, with its NUL, and returns the details. nullptr: no client is reported. */
static json_t *describe_publishers(const struct refused_publishers *t, struct buffer *message)
{
    json_t *listed = json_array();
    size_t  reported = 0;

    for (size_t i = 0; i < t->count; i++) {
        const struct refused_publisher *p = t->all[i];

        if (!p->is_reported || ++reported > LISTED_MAX)
            continue;
        (void)json_array_append_new(listed, json_pack("{s:o, s:o, s:s, s:s, s:s}", "clientid", json_text(view_of(p->client_id)),
                                                      "username", json_text(view_of(p->username)), "peerhost", p->host,
                                                      "topic", p->topic, "reason", p->reason));
        if (reported > NAMED_MAX)
            continue;
        buffer_printf(message, "%s", reported == 1 ? "Disconnected repeatedly for a refused publish: " : "; ");
        name_publisher(p, message);
    }
    if (reported > NAMED_MAX)
        buffer_printf(message, "; and %s%zu more", t->count == PUBLISHERS_MAX ? "at least " : "", reported - NAMED_MAX);
    buffer_append(message, REMEDY, sizeof(REMEDY));
    if (reported > 0)
        return json_pack("{s:o, s:I}", "clients", listed, "count", (json_int_t)reported);
    json_decref(listed);
    return nullptr;
}

static void on_node_tick(UNUSED struct broker *b)
{
    struct buffer message = {};
    json_t       *details = nullptr;
    bool          has_news;

    (void)pthread_mutex_lock(&lock);
    expire_publishers(&publishers, clock_monotonic_ms());
    has_news = publishers.has_news;
    publishers.has_news = false;
    if (has_news)
        details = describe_publishers(&publishers, &message);
    atomic_store_explicit(&has_publishers, publishers.count > 0, memory_order_relaxed);
    (void)pthread_mutex_unlock(&lock);
    if (details)
        alarm_update(REFUSED_ALARM, details, buffer_view(&message).p);
    else if (has_news)
        (void)alarm_deactivate(REFUSED_ALARM);
    buffer_fini(&message);
}

static void on_disconnected(struct connection *c, UNUSED struct session *s, UNUSED const char *reason)
{
    const struct fatal_publish *refused = c->extra ? c->extra->fatal_publish : nullptr;

    if (!refused && !atomic_load_explicit(&has_publishers, memory_order_relaxed))
        return;
    (void)pthread_mutex_lock(&lock);
    if (refused)
        record_refusal(&publishers, c->client, refused, clock_monotonic_ms());
    else
        record_other_end(&publishers, c->client);
    atomic_store_explicit(&has_publishers, publishers.count > 0, memory_order_relaxed);
    (void)pthread_mutex_unlock(&lock);
}

void refused_publishers_start(UNUSED struct broker *b)
{
    hook_add_client_disconnected(on_disconnected);
    hook_add_node_tick(on_node_tick);
}

void refused_publishers_stop(UNUSED struct broker *b)
{
    (void)pthread_mutex_lock(&lock);
    while (publishers.count > 0)
        forget_publisher(&publishers, publishers.count - 1);
    (void)pthread_mutex_unlock(&lock);
}
