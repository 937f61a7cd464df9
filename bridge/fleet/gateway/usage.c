/* usage.c - see usage.h. */
#include "bridge/fleet/gateway/usage.h"

#include <pthread.h>
#include <stdlib.h>

#include "bridge/fleet/gateway/kept_password.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/transport/listener.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/pack.h"
#include "broker/lib/base/table.h"

enum {
    TOPICS_MAX = 2048, /* of each origin, so that the tags of a large PLC cannot displace the commands */
    ABSENT_LOGINS_MAX = 256,
    TEXT_MAX = 256, /* a longer topic or client ID is not kept */
    STEP_MS = 250,
    RECENT_SLOTS = 512,
    WATCHED = ORIGIN_DEVICE + 1, /* the list of topics after those of the origins */
};

struct login_entry {
    struct table_item        item;
    struct node              link; /* on usage.connected or usage.absent */
    const struct connection *connection; /* only compared */
    struct fleet_login_use   login;
    char                     password[];
};

struct use_entry {
    struct table_item item;
    struct node       link; /* on one of usage.topics */
    bool              is_watched;
    struct fleet_use  use;
    char              text[];
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct {
    struct table logins, uses;
    struct list  connected, absent, topics[WATCHED + 1]; /* the least recently used first */
    size_t       absent_count, topic_counts[WATCHED];
    bool         is_started;
} usage; /* under lock */

static atomic_bool is_recording, is_watching;
static _Atomic uint64_t forgotten_ms;    /* written under lock */
static atomic_uint recent[RECENT_SLOTS]; /* spares a busy topic the lock for the rest of a step */

/* The PUBLISH that this worker has just authorized. The later hooks see its topic only after rewriting. */
static _Thread_local struct {
    const struct client_info *client; /* only compared; NULL: there is none */
    size_t                    len;
    char                      topic[TEXT_MAX];
} current;

/* ---- logins ---- */

static bool is_login_of(const struct table_item *item, const void *client_id)
{
    return view_eq(CONTAINER_OF(item, struct login_entry, item)->login.client->client_id,
                   *(const struct view *)client_id);
}

static struct login_entry *find_login(struct view client_id)
{
    struct table_item *item = table_find(&usage.logins, hash_view(client_id), is_login_of, &client_id);

    return item ? CONTAINER_OF(item, struct login_entry, item) : NULL;
}

static void free_login(struct table_item *item)
{
    struct login_entry *e = CONTAINER_OF(item, struct login_entry, item);

    list_remove(&e->link);
    usage.absent_count -= !e->login.is_connected;
    client_info_free(e->login.client);
    free(e);
}

static void forget_login(struct login_entry *e)
{
    table_remove(&usage.logins, &e->item);
    free_login(&e->item);
}

static struct login_entry *login_entry_new(const struct connection *c, const struct connect *packet)
{
    bool                is_known = packet->password.len <= KEPT_PASSWORD_MAX && !props_has(&packet->props, PROP_AUTH_METHOD);
    struct view         password = is_known && packet->has_password ? packet->password : VIEW("");
    struct login_entry *e = mem_zalloc(sizeof(*e) + KEPT_PASSWORD_OVERHEAD + password.len);
    struct view         kept = { e->password, KEPT_PASSWORD_OVERHEAD + password.len };
    uint64_t            now_ms = clock_monotonic_ms();

    kept.len = is_known && kept_password_encrypt(password, e->password) ? kept.len : 0;
    e->connection = c;
    e->login = (struct fleet_login_use){ client_info_copy(c->client), kept, true, 1, now_ms, now_ms, now_ms };
    return e;
}

static void on_connected(struct connection *c)
{
    struct login_entry *e, *previous;

    if (!atomic_load(&is_recording) || !connect_packet(c) || c->client->is_site || listener_is_inside(c->listener))
        return;
    e = login_entry_new(c, connect_packet(c));
    (void)pthread_mutex_lock(&lock);
    previous = find_login(c->client->client_id);
    if (previous) {
        e->login.count += previous->login.count;
        e->login.first_ms = previous->login.first_ms;
        forget_login(previous);
    }
    table_add(&usage.logins, &e->item, hash_view(c->client->client_id));
    list_push_back(&usage.connected, &e->link);
    (void)pthread_mutex_unlock(&lock);
}

static void on_disconnected(struct connection *c, UNUSED struct session *s, UNUSED const char *reason)
{
    struct login_entry *e;

    current.client = NULL;
    (void)pthread_mutex_lock(&lock);
    e = find_login(c->client->client_id);
    if (e && e->connection == c) {
        e->connection = NULL;
        e->login.is_connected = false;
        e->login.last_ms = c->worker->now_ms;
        list_remove(&e->link);
        list_push_back(&usage.absent, &e->link);
        usage.absent_count++;
    }
    if (usage.absent_count > ABSENT_LOGINS_MAX) {
        e = NODE_OWNER(usage.absent.head.next, struct login_entry, link);
        atomic_store(&forgotten_ms, max_u64(atomic_load(&forgotten_ms), e->login.last_ms));
        forget_login(e);
    }
    (void)pthread_mutex_unlock(&lock);
}

/* ---- the table of uses ---- */

static uint64_t hash_of_key(const struct fleet_use_key *key)
{
    return hash_bytes_seeded(key->name.p, key->name.len, hash_view(key->client_id) + key->kind);
}

static bool is_use_of(const struct table_item *item, const void *wanted)
{
    const struct fleet_use_key *a = &CONTAINER_OF(item, struct use_entry, item)->use.key, *b = wanted;

    return a->kind == b->kind && view_eq(a->client_id, b->client_id) && view_eq(a->name, b->name);
}

static struct use_entry *find_use(const struct fleet_use_key *key)
{
    struct table_item *item = table_find(&usage.uses, hash_of_key(key), is_use_of, key);

    return item ? CONTAINER_OF(item, struct use_entry, item) : NULL;
}

static void unlist_use(struct use_entry *e)
{
    list_remove(&e->link);
    usage.topic_counts[e->use.origin] -= !e->is_watched;
}

static void free_use(struct table_item *item)
{
    struct use_entry *e = CONTAINER_OF(item, struct use_entry, item);

    unlist_use(e);
    free(e->use.routed);
    free(e->use.rule);
    free(e);
}

static void forget_use(struct use_entry *e)
{
    table_remove(&usage.uses, &e->item);
    free_use(&e->item);
}

static void list_use(struct use_entry *e)
{
    struct list *topics = &usage.topics[e->use.origin];

    list_push_back(e->is_watched ? &usage.topics[WATCHED] : topics, &e->link);
    usage.topic_counts[e->use.origin] += !e->is_watched;
    if (usage.topic_counts[e->use.origin] > TOPICS_MAX) {
        struct use_entry *oldest = NODE_OWNER(topics->head.next, struct use_entry, link);

        assert(oldest != e);
        atomic_store(&forgotten_ms, max_u64(atomic_load(&forgotten_ms), oldest->use.last_ms));
        forget_use(oldest);
    }
}

/* Finds or adds the entry. It is on no list until list_use(). */
static struct use_entry *take_use(const struct fleet_use_key *key)
{
    struct use_entry *e = find_use(key);
    char             *at;

    if (e) {
        unlist_use(e);
        return e;
    }
    e = mem_zalloc(sizeof(*e) + key->client_id.len + key->name.len);
    at = e->text;
    node_init(&e->link);
    e->use.key.kind = key->kind;
    e->use.key.client_id = pack_view(&at, key->client_id);
    e->use.key.name = pack_view(&at, key->name);
    table_add(&usage.uses, &e->item, hash_of_key(key));
    return e;
}

static void set_text(char **slot, struct view text)
{
    if (*slot && view_eq_str(text, *slot))
        return;
    free(*slot);
    *slot = text.len > 0 ? mem_strndup(text) : NULL;
}

/* ---- refusals ---- */

static void note_refusal(struct fleet_use_key key, const char *reason)
{
    struct use_entry *e;

    (void)pthread_mutex_lock(&lock);
    e = find_use(&key);
    if (e && e->is_watched)
        e->use.refusal = reason;
    else if (e)
        e->use.is_erratic = true;
    (void)pthread_mutex_unlock(&lock);
}

/* The others are about load, or about a server that is away. */
static void on_connect_answered(struct connection *c, enum mqtt_reason reason)
{
    bool is_decision = reason == RC_NOT_AUTHORIZED || reason == RC_BAD_USERNAME_OR_PASSWORD ||
                       reason == RC_BAD_AUTHENTICATION_METHOD || reason == RC_CLIENT_IDENTIFIER_NOT_VALID;

    if (is_decision && c->client && atomic_load(&is_watching))
        note_refusal((struct fleet_use_key){ FLEET_USE_LOGIN, c->client->client_id, client_info_shown_name(c->client) }, reason_name((uint8_t)reason));
}

static void on_authorized(struct connection *c, const char *action, struct view topic, bool is_allowed)
{
    if (strcmp(action, "publish") == 0) {
        current.client = topic.len <= TEXT_MAX ? c->client : NULL;
        current.len = min_size(topic.len, TEXT_MAX);
        memcpy(current.topic, topic.p, current.len);
    } else if (!is_allowed && atomic_load(&is_watching)) {
        note_refusal((struct fleet_use_key){ FLEET_USE_SUBSCRIBE, c->client->client_id, topic }, "not_authorized");
    }
}

/* Uses up `current`. */
static struct fleet_use_key key_of_message(const struct client_info *client, const struct message *m)
{
    struct fleet_use_key key = { FLEET_USE_PUBLISH, client ? client->client_id : VIEW(""), message_topic(m) };
    struct view          mountpoint = client ? client_info_mountpoint(client) : VIEW("");

    if (client && client == current.client) {
        key.name = (struct view){ current.topic, current.len };
        current.client = NULL;
    } else if (mountpoint.len > 0 && view_starts_with(key.name, mountpoint)) {
        key.name = view_skip(key.name, mountpoint.len);
    }
    return key;
}

static void on_dropped(UNUSED struct worker *w, const struct client_info *client, struct message *m, const char *reason)
{
    static const enum drop_reason decisions[] = {
        DROPPED_NOT_AUTHORIZED, DROPPED_QOS_NOT_SUPPORTED, DROPPED_RETAIN_NOT_SUPPORTED, DROPPED_TOPIC_TOO_LONG,
        DROPPED_TOO_MANY_LEVELS, DROPPED_TOO_LARGE,         DROPPED_RESERVED_TOPIC,       DROPPED_TOPIC_POLICY,
        DROPPED_RETAIN_POLICY,   DROPPED_QOS_POLICY,        DROPPED_VALIDATION,           DROPPED_TRANSFORMATION,
        DROPPED_EXHOOK,
    };
    struct fleet_use_key key;

    if (strcmp(reason, drop_reason_name(DROPPED_NO_SUBSCRIBERS)) == 0 || drop_is_not_retained(reason))
        return;
    key = key_of_message(client, m);
    for (size_t i = 0; i < ARRAY_LEN(decisions); i++) {
        if (strcmp(reason, drop_reason_name(decisions[i])) == 0)
            note_refusal(key, drop_reason_name(decisions[i]));
    }
}

/* ---- messages ---- */

/* A device says so in the last reading of a tag. */
static bool is_of_removed_tag(const struct publish_request *r)
{
    struct view mark = VIEW("\"reason\":\"removed\"");

    return r->origin == ORIGIN_DEVICE && r->parts.payload.len > 0 &&
           memmem(r->parts.payload.p, r->parts.payload.len, mark.p, mark.len);
}

static void note_message(struct use_entry *e, const struct publish_request *r, const struct message *m, uint64_t now_ms)
{
    struct fleet_use *use = &e->use;
    bool              is_elsewhere = use->routed && !view_eq_str(message_topic(m), use->routed);

    if (is_elsewhere && e->is_watched) {
        use->refusal = "topic_changed";
        return;
    }
    use->is_erratic |= is_elsewhere;
    set_text(&use->routed, message_topic(m));
    set_text(&use->rule, r->origin == ORIGIN_RULE ? r->parts.sender : VIEW(""));
    use->origin = (enum publish_origin)r->origin;
    use->qos = r->session ? r->client_qos : r->parts.qos;
    use->retain = (r->parts.flags & MESSAGE_RETAIN) != 0;
    use->payload_bytes = max_u32(use->payload_bytes, m->payload_len);
    if (use->count == 0)
        use->first_ms = now_ms;
    use->count += use->count == 0 || now_ms / STEP_MS != use->last_ms / STEP_MS;
    use->last_ms = now_ms;
}

static bool is_noted_in_this_step(uint64_t hash, uint64_t now_ms)
{
    atomic_uint *slot = &recent[hash % RECENT_SLOTS];
    unsigned     stamp = (unsigned)((hash >> 32) + now_ms / STEP_MS);

    if (atomic_load_explicit(slot, memory_order_relaxed) == stamp)
        return true;
    atomic_store_explicit(slot, stamp, memory_order_relaxed);
    return false;
}

static void on_routed(struct worker *w, const struct publish_request *r, struct message *m)
{
    bool                 is_on_trial = atomic_load_explicit(&is_watching, memory_order_relaxed);
    struct fleet_use_key key;
    struct use_entry    *e;

    if (!r || !atomic_load_explicit(&is_recording, memory_order_relaxed) ||
        r->parts.flags & (MESSAGE_SYS | MESSAGE_WILL))
        return;
    if (r->is_retry || r->screening) /* other packets have come since it was authorized */
        current.client = NULL;
    key = key_of_message(r->session ? r->client : NULL, m);
    if (is_on_trial && is_of_removed_tag(r))
        note_refusal(key, "tag_removed");
    if (m->topic_len > TEXT_MAX || key.client_id.len > TEXT_MAX ||
        (!is_on_trial && is_noted_in_this_step(hash_of_key(&key), w->now_ms)))
        return;
    assert(r->origin < WATCHED);
    (void)pthread_mutex_lock(&lock);
    e = take_use(&key);
    note_message(e, r, m, w->now_ms);
    list_use(e);
    (void)pthread_mutex_unlock(&lock);
}

/* ---- life ---- */

static void start_once(void)
{
    if (usage.is_started)
        return;
    (void)pthread_mutex_lock(&lock);
    usage.is_started = true;
    list_init(&usage.connected);
    list_init(&usage.absent);
    for (size_t i = 0; i <= WATCHED; i++)
        list_init(&usage.topics[i]);
    (void)pthread_mutex_unlock(&lock);
    hook_add_client_disconnected(on_disconnected);
    hook_add_client_connected(on_connected);
    hook_add_connect_answered(on_connect_answered);
    hook_add_client_authorized(on_authorized);
    hook_add_message_dropped(on_dropped);
    hook_add_message_routed(on_routed);
}

void fleet_usage_record(bool is_on)
{
    if (is_on == atomic_load(&is_recording))
        return;
    start_once();
    atomic_store(&is_recording, is_on);
    hook_watch_connect_answered(is_on);
    hook_watch_client_authorized(is_on);
    hook_watch_message_dropped(is_on);
    hook_watch_message_routed(is_on);
}

void fleet_usage_free(void)
{
    atomic_store(&is_recording, false);
    (void)pthread_mutex_lock(&lock);
    table_drain(&usage.logins, free_login);
    table_drain(&usage.uses, free_use);
    (void)pthread_mutex_unlock(&lock);
}

/* ---- for a trial ---- */

void fleet_usage_each_login(void (*fn)(void *arg, const struct fleet_login_use *login), void *arg)
{
    struct list *lists[] = { &usage.connected, &usage.absent };

    (void)pthread_mutex_lock(&lock);
    for (size_t i = 0; usage.is_started && i < ARRAY_LEN(lists); i++) {
        LIST_FOREACH(n, lists[i]) {
            fn(arg, &NODE_OWNER(n, struct login_entry, link)->login);
        }
    }
    (void)pthread_mutex_unlock(&lock);
}

void fleet_usage_each_topic(void (*fn)(void *arg, const struct fleet_use *use), void *arg)
{
    (void)pthread_mutex_lock(&lock);
    for (size_t i = 0; usage.is_started && i <= WATCHED; i++) {
        LIST_FOREACH(n, &usage.topics[i]) {
            const struct fleet_use *use = &NODE_OWNER(n, struct use_entry, link)->use;

            if (use->count > 0)
                fn(arg, use);
        }
    }
    (void)pthread_mutex_unlock(&lock);
}

uint64_t fleet_usage_forgotten_ms(void)
{
    return atomic_load(&forgotten_ms);
}

void fleet_usage_watch(struct fleet_use_key key, const char *routed)
{
    struct use_entry *e;

    (void)pthread_mutex_lock(&lock);
    assert(usage.is_started);
    e = take_use(&key);
    e->is_watched = true;
    if (*routed)
        set_text(&e->use.routed, view_of(routed));
    list_use(e);
    atomic_store(&is_watching, true);
    (void)pthread_mutex_unlock(&lock);
}

void fleet_usage_unwatch(void)
{
    if (!atomic_exchange(&is_watching, false))
        return;
    (void)pthread_mutex_lock(&lock);
    LIST_FOREACH(n, &usage.topics[WATCHED]) {
        struct use_entry *e = NODE_OWNER(n, struct use_entry, link);

        if (e->use.count == 0) {
            forget_use(e);
            continue;
        }
        unlist_use(e);
        e->is_watched = false;
        e->use.refusal = NULL;
        list_use(e);
    }
    (void)pthread_mutex_unlock(&lock);
}

struct fleet_use fleet_usage_get(struct fleet_use_key key)
{
    struct fleet_use        use = { .count = 0 };
    const struct use_entry *e;

    (void)pthread_mutex_lock(&lock);
    e = find_use(&key);
    if (e)
        use = (struct fleet_use){ .count = e->use.count, .last_ms = e->use.last_ms, .refusal = e->use.refusal };
    (void)pthread_mutex_unlock(&lock);
    return use;
}
