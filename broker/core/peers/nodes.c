/* nodes.c - messages on their way to other nodes, and from them. */
#include <stdlib.h>

#include "auth/client_info.h"
#include "broker/core/broker.h"
#include "broker/core/durable/group/group_word.h"
#include "broker/core/durable/stored.h"
#include "broker/core/hook.h"
#include "broker/core/limits/burst_room.h"
#include "broker/core/peers/forward_throttle.h"
#include "broker/core/peers/nodes_parts.h"
#include "broker/core/peers/retained_fence.h"
#include "broker/core/peers/session_query.h"
#include "broker/core/routing/overlap_budget.h"
#include "broker/core/routing/publish.h"
#include "broker/core/routing/router.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/takeover.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/arrival_clock.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/mqtt/message.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/log_pressure.h"

/*
 * LINK_PUBLISH: lane1, then messages, little-endian
 *   SENT_AT time8                         first in a box: when the box left, in UTC
 *   what1 [group8] [publisher8] qos1 flags1 expiry4 tlen2 topic plen4 properties len4 payload [slen2 sender]
 *                                         PLAIN_BY has only the publisher
 *   CONNECTED_STAMP stamp8 len2 client_id owner8
 *   CONNECTED_US                          the same with the sender's UTC in microseconds. It is only read: a node of 0.8.0
 *                                         sends it until it sees level 17, which this node may have seen first
 *   ASK_RETAINED         RETAINED_END         RETAINED qos1 ... as above
 *   OF_GROUP len2 word   GIVEN len2 word qos1 ... as above
 *   PAUSE ms2                             alone in its box: forward_throttle.h
 *   LOG_PRESSURE ms2                      likewise: log_pressure.h
 */
enum what { PLAIN, FOR_GROUP, ASK_RETAINED = 3, RETAINED, RETAINED_END, OF_GROUP, GIVEN, FOR_GROUP_BY, SENT_AT = 10, PLAIN_BY, PAUSE, LOG_PRESSURE, CONNECTED_US, CONNECTED_STAMP };
enum {
    BOX_BYTES = 256 * 1024,
    SENT_AT_OFFSET = 1,
    PAUSE_BOX_BYTES = 4,
    BEHIND_BYTES = 16 * 1024 * 1024,
    CARRIED_FLAGS = MESSAGE_RETAIN | MESSAGE_EXPIRES | MESSAGE_SYS | MESSAGE_WILL | MESSAGE_STORED | MESSAGE_RETAINED,
    HAS_SENDER = 1 << 7,    /* beside those */
    IS_DELAYED = 1 << 4,    /* likewise: burst_room_is_delayed() */
};

/* ---- going ---- */

struct nodes_worker *nodes_worker_of(struct worker *w)
{
    struct nodes_worker **own = &w->broker->nodes->workers[w->index];

    if (UNLIKELY(!*own)) {
        *own = mem_zalloc(sizeof(**own));
        list_init(&(*own)->queries);
        list_init(&(*own)->parcels);
        for (unsigned i = 0; i < NODES_MAX; i++) {
            buffer_init(&(*own)->boxes[i]);
            buffer_init(&(*own)->words[i]);
        }
    }
    return *own;
}

typedef bool links_send_fn(struct links *l, uint64_t site, enum link_lane lane, enum link_kind kind,
                           struct view message);

/* Counted when it could not go. */
static void post_box(struct nodes *n, unsigned i, struct buffer *box, links_send_fn *send)
{
    uint64_t       site = atomic_load_explicit(&n->remotes[i].site, memory_order_relaxed);
    enum link_lane lane = buffer_len(box) > LINK_MESSAGE_MAX ? LANE_BULK : LANE_FORWARD;

    (void)send(n->links, site, lane, LINK_PUBLISH, buffer_view(box));
    buffer_clear(box);
    buffer_release_if_empty(box);
}

static void send_box(struct nodes *n, struct nodes_worker *own, unsigned i)
{
    uint8_t *head = (uint8_t *)own->boxes[i].data + own->boxes[i].start;

    if (buffer_len(&own->boxes[i]) > SENT_AT_OFFSET && head[SENT_AT_OFFSET] == SENT_AT)
        (void)le_put(head + SENT_AT_OFFSET + 1, clock_unix_ms(), 8);
    own->filled &= ~(UINT64_C(1) << i);
    post_box(n, i, &own->boxes[i], links_send);
}

/* A word that got lost while the link is up would leave a message with a member that does not have it. Of what is given, no more
 * is on its way than members have room for, and nothing is while nodes_are_behind(). */
static void send_words(struct nodes *n, struct nodes_worker *own, unsigned i)
{
    own->worded &= ~(UINT64_C(1) << i);
    post_box(n, i, &own->words[i], links_send_owed);
}

static void put_parts(struct buffer *b, const struct message *m, uint32_t left_s)
{
    struct view sender = sender_told(m);

    put_le(b, m->qos, 1);
    put_le(b, (m->flags & CARRIED_FLAGS) | (sender.len ? HAS_SENDER : 0) | (burst_room_is_delayed(m) ? IS_DELAYED : 0),
           1);
    put_le(b, left_s, 4);
    put_le_view(b, message_topic(m), 2);
    put_le_view(b, message_props(m), 4);
    put_le_view(b, message_payload(m), 4);
    if (sender.len)
        put_le_view(b, sender, 2);
}

/* False: it has expired. */
static bool put_message(const struct worker *w, struct buffer *b, const struct message *m, enum what what,
                        uint64_t group)
{
    uint32_t left_s = 0;

    if (!message_remaining(m, w->now_ms, &left_s))
        return false;
    put_le(b, what, 1);
    if (what == FOR_GROUP || what == FOR_GROUP_BY)
        put_le(b, group, 8);
    if (what == FOR_GROUP_BY || what == PLAIN_BY)
        put_le(b, m->publisher, 8);
    put_parts(b, m, left_s);
    return true;
}

static struct buffer *begun(const struct worker *w, struct buffer *box)
{
    if (buffer_len(box) == 0)
        put_le(box, w->index, 1);
    return box;
}

static struct buffer *box_for(struct worker *w, struct nodes_worker *own, unsigned i)
{
    struct buffer *box = &own->boxes[i];

    if (buffer_len(box) == 0) {
        put_le(begun(w, box), SENT_AT, 1);
        put_le(box, 0, 8);    /* send_box() fills it in */
    }
    return begun(w, box);
}

static void put_into_boxes(struct worker *w, struct message *m, uint64_t to, enum what what, uint64_t group)
{
    struct nodes        *n = w->broker->nodes;
    struct nodes_worker *own = nodes_worker_of(w);

    for (; to; to &= to - 1) {
        unsigned       i = (unsigned)__builtin_ctzll(to);
        struct buffer *box = box_for(w, own, i);
        uint64_t       until_ms = atomic_load_explicit(&n->remotes[i].paused_until_ms, memory_order_relaxed);

        if (!put_message(w, box, m, what, group))
            continue;
        if (UNLIKELY(until_ms > w->now_ms))
            forward_throttle_mark(m->publisher, until_ms, SLOWED_BY_NODE);
        own->filled |= UINT64_C(1) << i;
        metric_inc(METRIC_MESSAGES_FORWARD);
        if (buffer_len(box) >= BOX_BYTES)
            send_box(n, own, i);
    }
}

bool nodes_want(struct worker *w, const struct message *m)
{
    return routes_wanting(w->broker->nodes, nodes_worker_of(w), m) != 0;
}

/* A delayed message leaves the log at its shard's leader, so its publisher's own node needs the name for No Local [MQTT-3.8.3-3]. */
static bool names_publisher(const struct message *m)
{
    return UNLIKELY(burst_room_is_delayed(m)) && m->publisher != 0;
}

unsigned nodes_publish(struct worker *w, struct message *m)
{
    struct nodes *n = w->broker->nodes;
    uint64_t      wanting = routes_wanting(n, nodes_worker_of(w), m);
    uint64_t      to = wanting;

    if (m->flags & MESSAGE_RETAIN && !publish_is_retained_by_log(w, m) && w->conf->retainer.enable)
        to = atomic_load_explicit(&n->up, memory_order_acquire);    /* every node keeps it in memory */
    if (to)
        put_into_boxes(w, m, to, names_publisher(m) ? PLAIN_BY : PLAIN, 0);
    return (unsigned)__builtin_popcountll(wanting);
}

void nodes_send_to_group(struct worker *w, struct message *m, unsigned node, uint64_t name)
{
    put_into_boxes(w, m, UINT64_C(1) << node, FOR_GROUP_BY, name);
}

void nodes_resend_to_group(struct worker *w, struct message *m, unsigned node, uint64_t name)
{
    put_into_boxes(w, m, UINT64_C(1) << node, FOR_GROUP, name);
}

/* ---- groups in the log ---- */

/* NODES_MAX: not there. */
static unsigned number_up(const struct nodes *n, uint64_t site)
{
    for (unsigned i = 0; i < NODES_MAX; i++) {
        if (atomic_load_explicit(&n->remotes[i].site, memory_order_relaxed) == site)
            return atomic_load_explicit(&n->remotes[i].connection, memory_order_acquire) ? i : NODES_MAX;
    }
    return NODES_MAX;
}

uint64_t nodes_connection(const struct worker *w, uint64_t site)
{
    const struct nodes *n = w->broker->nodes;
    unsigned            i = number_up(n, site);

    return i == NODES_MAX ? 0 : atomic_load_explicit(&n->remotes[i].connection, memory_order_acquire);
}

void nodes_with_group(struct worker *w, struct view filter, uint64_t name, node_with_group_fn *fn, void *arg)
{
    struct nodes        *n = w->broker->nodes;
    struct filter_entry *e = topic_index_find(w->broker->index, filter);
    uint32_t             count = 0;
    struct topic_member *const *members = e ? filter_entry_members(e, TOPIC_SLOT_GLOBAL, &count) : NULL;
    const struct remote_group  *g = router_remote_group(members, count, name);

    for (uint64_t left = g ? atomic_load_explicit(&g->nodes, memory_order_relaxed) : 0; left; left &= left - 1) {
        const struct remote *r = &n->remotes[__builtin_ctzll(left)];
        uint64_t             connection = atomic_load_explicit(&r->connection, memory_order_acquire);

        if (connection)
            fn(arg, atomic_load_explicit(&r->site, memory_order_relaxed), connection);
    }
}

void nodes_tell_of_group(struct worker *w, uint64_t site, struct view word, const struct message *m)
{
    struct nodes        *n = w->broker->nodes;
    struct nodes_worker *own = nodes_worker_of(w);
    unsigned             i = number_up(n, site);
    struct buffer       *box;
    uint32_t             left_s = 0;

    if (i == NODES_MAX || (m && !message_remaining(m, w->now_ms, &left_s)))
        return;
    if (m && message_size(m) >= BOX_BYTES && buffer_len(&own->words[i]))
        send_words(n, own, i);    /* words do not wait with what may be bulk */
    box = begun(w, &own->words[i]);
    put_le(box, m ? GIVEN : OF_GROUP, 1);
    put_le_view(box, word, 2);
    if (m)
        put_parts(box, m, left_s);
    own->worded |= UINT64_C(1) << i;
    if (buffer_len(box) >= BOX_BYTES)
        send_words(n, own, i);
}

/* ---- two connections of one client ID ---- */

uint64_t nodes_stamp_connection(const struct worker *w)
{
    uint64_t stamp;

    if (!w->broker->nodes)
        return 0;
    stamp = arrival_clock_next(0);
    arrival_clock_observe(stamp);
    return stamp;
}

void nodes_client_connected(struct worker *w, const struct client_info *client, uint64_t stamp, uint64_t owner)
{
    struct nodes        *n = w->broker->nodes;
    struct nodes_worker *own = n ? nodes_worker_of(w) : NULL;

    for (uint64_t to = n ? atomic_load_explicit(&n->up, memory_order_acquire) : 0; to; to &= to - 1) {
        unsigned       i = (unsigned)__builtin_ctzll(to);
        struct buffer *box = box_for(w, own, i);

        put_le(box, CONNECTED_STAMP, 1);
        put_le(box, stamp, 8);
        put_le_view(box, client->client_id, 2);
        put_le(box, owner, 8);
        own->filled |= UINT64_C(1) << i;
    }
}

/* ---- retained messages for a node that begins ---- */

bool nodes_is_up(const struct worker *w, unsigned node)
{
    return atomic_load_explicit(&w->broker->nodes->up, memory_order_acquire) >> node & 1;
}

int nodes_next_up(const struct worker *w, int after)
{
    for (int i = after + 1; i < NODES_MAX; i++) {
        if (nodes_is_up(w, (unsigned)i))
            return i;
    }
    return -1;
}

static void put_word(struct worker *w, unsigned node, enum what what)
{
    struct nodes_worker *own = nodes_worker_of(w);

    put_le(box_for(w, own, node), what, 1);
    own->filled |= UINT64_C(1) << node;
}

void nodes_ask_retained(struct worker *w, unsigned node)
{
    put_word(w, node, ASK_RETAINED);
}

void nodes_tell_retained(struct worker *w, unsigned node, struct message *m)
{
    if (m)
        put_into_boxes(w, m, UINT64_C(1) << node, RETAINED, 0);
    else
        put_word(w, node, RETAINED_END);
}

static void read_parcels(struct worker *w);

void nodes_turn_end(struct worker *w)
{
    struct nodes        *n = w->broker->nodes;
    struct nodes_worker *own = n ? n->workers[w->index] : NULL;

    if (!n)
        return;
    if (UNLIKELY(w->stopping)) {
        read_parcels(w);
        session_queries_tick(w);
    }
    routes_flush(n);
    while (own && own->worded)
        send_words(n, own, (unsigned)__builtin_ctzll(own->worded));
    while (own && own->filled)
        send_box(n, own, (unsigned)__builtin_ctzll(own->filled));
}

void nodes_tick(struct worker *w)
{
    if (!w->broker->nodes)
        return;
    session_queries_tick(w);
    if (w->index != 0)
        return;
    (void)retained_fence_poll(w); /* a round that nobody waits for any more must end too */
}

bool nodes_are_behind(const struct worker *w)
{
    const struct nodes *n = w->broker->nodes;

    return n && atomic_load_explicit(&n->serving, memory_order_relaxed) && links_waiting(n->links) > BEHIND_BYTES;
}

/* ---- coming ---- */

struct parcel {
    struct letter letter;
    uint64_t      from;
    uint64_t      sent_ms;    /* UTC on this node's clock; 0: the sender does not say */
    struct node   link;       /* nodes_worker.parcels */
    uint64_t      opened_ms;
    unsigned      pause_ms;   /* before its next record */
    size_t        offset;     /* of that record */
    size_t        len;
    char          bytes[];
};

static uint64_t stamp_of_peer_time(const struct nodes *n, uint64_t site, uint64_t unix_us)
{
    uint64_t age_us = clock_unix_us() + (uint64_t)links_clock_us(n->links, site) - unix_us;

    return arrival_clock_next(0) - age_us * 1000;
}

/* Both nodes compare the same two stamps, so exactly one connection stays. Of equal stamps, the higher node ID wins. */
static bool read_connected(struct worker *w, uint64_t from, struct cursor *c, enum what what)
{
    const struct nodes *n = w->broker->nodes;
    uint64_t            stamp = read_le(c, 8);
    struct view         client_id = read_le_view(c, 2);
    uint64_t            owner = read_le(c, 8);

    if (cursor_failed(c))
        return false;
    if (what == CONNECTED_US)
        stamp = stamp_of_peer_time(n, from, stamp);
    else
        arrival_clock_observe(stamp);
    if (registry_knows(w->broker->registry, client_id))
        takeover_by_newer(w->broker, client_id, stamp + (from > n->site), owner);
    return true;
}

unsigned nodes_number_of(const struct nodes *n, uint64_t site)
{
    unsigned i = 0;

    while (i < NODES_MAX - 1 && atomic_load_explicit(&n->remotes[i].site, memory_order_relaxed) != site)
        i++;
    return i;
}

static bool read_sent_at(struct worker *w, struct parcel *p, struct cursor *c)
{
    uint64_t theirs_ms = read_le(c, 8);

    p->sent_ms =
        min_u64(theirs_ms - (uint64_t)(links_clock_us(w->broker->nodes->links, p->from) / 1000), clock_unix_ms());
    return !cursor_failed(c);
}

static bool read_message(struct worker *w, struct parcel *parcel, struct cursor *c, enum what what)
{
    uint64_t             from = parcel->from;
    bool                 for_group = what == FOR_GROUP || what == FOR_GROUP_BY;
    uint64_t             group = for_group ? read_le(c, 8) : 0;
    uint64_t             publisher = what == FOR_GROUP_BY || what == PLAIN_BY ? read_le(c, 8) : 0;
    struct view          word = what == GIVEN ? read_le_view(c, 2) : VIEW_NONE;
    struct message_parts p = { .qos = (uint8_t)read_le(c, 1), .publisher = publisher };
    struct message      *m;
    uint8_t              flags = (uint8_t)read_le(c, 1);
    bool                 good = true;

    p.flags = flags & CARRIED_FLAGS;
    p.expiry_s = (uint32_t)read_le(c, 4);
    p.topic = read_le_view(c, 2);
    p.props = read_le_view(c, 4);
    p.payload = read_le_view(c, 4);
    p.sender = flags & HAS_SENDER ? read_le_view(c, 2) : VIEW_NONE;
    p.now_ms = w->now_ms;
    p.published_unix_ms = what == PLAIN ? parcel->sent_ms : 0;    /* for qos0_cutoff_drops_forwarded() */
    if (UNLIKELY(flags & IS_DELAYED) && what != GIVEN && what != RETAINED)
        p.stored_ms = store_clock_ms();
    if (cursor_failed(c) || p.qos > 2 || p.topic.len == 0)
        return false;
    m = message_new(&p);
    m->is_forwarded = true;
    if (for_group) {
        if (!router_deliver_to_group(w, m, group, what == FOR_GROUP_BY))
            delivery_report_drop(w, m, METRIC_DELIVERY_DROPPED_NO_MEMBER, 1);
    } else if (what == RETAINED) {
        hook_retained_told(w, nodes_number_of(w->broker->nodes, from), m);
    } else if (what == GIVEN) {
        good = group_heard(w, from, word, m);
    } else {
        if (p.flags & MESSAGE_RETAIN && !publish_is_retained_by_log(w, m))
            hook_retained_restored(message_topic(m), m->payload_len ? m : NULL);
        if (UNLIKELY(router_deliver(w, m) >= OVERLAP_MIN_FILTERS) && !w->stopping)
            parcel->pause_ms = overlap_budget_pause_ms(w->now_ms);
    }
    message_unref(m);
    return good;
}

static bool read_record(struct worker *w, struct parcel *p, struct cursor *c)
{
    uint64_t  from = p->from;
    enum what what = (enum what)read_le(c, 1);

    switch (what) {
    case PLAIN:
    case PLAIN_BY:
    case FOR_GROUP:
    case FOR_GROUP_BY:
    case RETAINED:
    case GIVEN:
        return read_message(w, p, c, what);
    case SENT_AT:
        return read_sent_at(w, p, c);
    case CONNECTED_STAMP:
    case CONNECTED_US:
        return read_connected(w, from, c, what);
    case OF_GROUP:
        return group_heard(w, from, read_le_view(c, 2), NULL);
    case ASK_RETAINED:
        hook_retained_asked(w, nodes_number_of(w->broker->nodes, from));
        return true;
    case RETAINED_END:
        hook_retained_told(w, nodes_number_of(w->broker->nodes, from), NULL);
        return true;
    case PAUSE: /* take_pause() */
    case LOG_PRESSURE:
        break;
    }
    return false;
}

/* Goes on until the end, or until a message calls for a pause. False: it must pause. */
static bool read_parcel(struct worker *w, struct parcel *p)
{
    struct cursor c = cursor_of(view_skip((struct view){ p->bytes, p->len }, p->offset));
    bool          good = true;

    p->pause_ms = 0;
    while (good && cursor_left(&c) > 0 && p->pause_ms == 0)
        good = read_record(w, p, &c);
    if (!good)
        log_limited(LOG_ERROR, NULL, "cluster_messages_malformed bytes=%zu", p->len);
    p->offset = p->len - cursor_left(&c);
    return p->pause_ms == 0;
}

static void on_pause_ended(evutil_socket_t fd, short events, void *worker);

static void read_parcels(struct worker *w)
{
    struct list *parcels = &nodes_worker_of(w)->parcels;

    while (!list_empty(parcels)) {
        struct parcel *p = NODE_OWNER(list_first(parcels), struct parcel, link);

        if (UNLIKELY(!read_parcel(w, p))) {
            struct timeval pause = { .tv_sec = p->pause_ms / 1000, .tv_usec = (suseconds_t)(p->pause_ms % 1000) * 1000 };

            forward_throttle_note_wait(w->now_ms - p->opened_ms + p->pause_ms);
            (void)event_base_once(w->base, -1, EV_TIMEOUT, on_pause_ended, w, &pause);
            return;
        }
        (void)list_pop_front(parcels);
        atomic_fetch_sub_explicit(&w->broker->nodes->waiting_bytes, p->len, memory_order_relaxed);
        free(p);
    }
}

static void on_pause_ended(evutil_socket_t fd, short events, void *worker)
{
    (void)fd;
    (void)events;
    worker_awake(worker);
    read_parcels(worker);
}

static void open_parcel(struct letter *l, void *owner)
{
    struct parcel *p = CONTAINER_OF(l, struct parcel, letter);
    struct worker *w = owner;
    struct list   *parcels = &nodes_worker_of(w)->parcels;
    bool           is_paused = !list_empty(parcels);

    p->opened_ms = w->now_ms;
    node_init(&p->link);
    list_push_back(parcels, &p->link);
    if (LIKELY(!is_paused))
        read_parcels(w);
}

static void send_pause(struct nodes *n, uint64_t to, enum what what, uint16_t ms)
{
    uint8_t box[PAUSE_BOX_BYTES] = { 0, (uint8_t)what };

    if (LIKELY(ms == 0))
        return;
    (void)le_put(box + 2, ms, 2);
    (void)links_send(n->links, to, LANE_CONSENSUS, LINK_PUBLISH, (struct view){ (const char *)box, sizeof(box) });
}

static void ask_for_pause_if_busy(struct nodes *n, uint64_t from, size_t bytes)
{
    size_t waiting = atomic_fetch_add_explicit(&n->waiting_bytes, bytes, memory_order_relaxed);

    send_pause(n, from, PAUSE, forward_throttle_pause_ms(n->broker, bytes, waiting));
}

static void report_log_pressure(void *nodes, uint16_t ms)
{
    struct nodes *n = nodes;

    for (uint64_t to = atomic_load(&n->serving) ? atomic_load(&n->up) : 0; to; to &= to - 1)
        send_pause(n, atomic_load(&n->remotes[__builtin_ctzll(to)].site), LOG_PRESSURE, ms);
}

/* A pause does not wait for a worker. False: the box has other records. */
static bool take_pause(struct nodes *n, uint64_t from, struct view box)
{
    struct cursor c = cursor_of(view_skip(box, 1));
    enum what     what = (enum what)read_le(&c, 1);

    if (box.len != PAUSE_BOX_BYTES || (what != PAUSE && what != LOG_PRESSURE))
        return false;
    if (what == LOG_PRESSURE)
        log_pressure_note_report((uint16_t)read_le(&c, 2), clock_monotonic_ms());
    else
        atomic_store_explicit(&n->remotes[nodes_number_of(n, from)].paused_until_ms,
                              clock_monotonic_ms() + read_le(&c, 2), memory_order_relaxed);
    return true;
}

/* Those of one worker there go to one worker here: they stay in order. */
static void on_publish(void *context, uint64_t from, struct view message)
{
    struct nodes  *n = context;
    struct parcel *p;

    if (message.len == 0 || !atomic_load_explicit(&n->serving, memory_order_acquire) || take_pause(n, from, message))
        return;
    ask_for_pause_if_busy(n, from, message.len);
    p = mem_alloc(sizeof(*p) + message.len);
    *p = (struct parcel){ .letter.open = open_parcel, .from = from, .offset = 1, .len = message.len };
    memcpy(p->bytes, message.p, message.len);
    mailbox_post(&n->broker->workers[(uint8_t)message.p[0] % n->broker->worker_count]->mailbox, &p->letter);
}

/* ---- life ---- */

struct nodes *nodes_new(struct broker *b, struct links *links)
{
    struct nodes *n = mem_zalloc(sizeof(*n));

    n->broker = b;
    n->links = links;
    n->site = b->state ? b->state->disk->node.site : 0;
    n->workers = mem_zalloc(b->worker_count * sizeof(struct nodes_worker *));
    routes_init(n);
    session_queries_init(n);
    links_on(links, LINK_PUBLISH, on_publish, n);
    return n;
}

void nodes_serve(struct nodes *n)
{
    log_pressure_set_reporter(report_log_pressure, n);
    atomic_store_explicit(&n->serving, true, memory_order_release);
}

void nodes_rest(struct nodes *n)
{
    if (n)
        atomic_store_explicit(&n->serving, false, memory_order_release);
}

void nodes_free(struct nodes *n)
{
    if (!n)
        return;
    for (unsigned i = 0; i < n->broker->worker_count; i++) {
        for (unsigned k = 0; n->workers[i] && k < NODES_MAX; k++) {
            buffer_fini(&n->workers[i]->boxes[k]);
            buffer_fini(&n->workers[i]->words[k]);
        }
        while (n->workers[i] && !list_empty(&n->workers[i]->parcels))
            free(NODE_OWNER(list_pop_front(&n->workers[i]->parcels), struct parcel, link));
        free(n->workers[i]);
    }
    free(n->workers);
    routes_fini(n);
    free(n);
}
