/* links_send.c - takes messages of any thread to their connections. */
#include <stdlib.h>

#include "broker/lib/base/metrics.h"
#include "cluster/link/links_parts.h"

enum { WRITE_HERE_MAX = 32 * KIB };    /* more is worth a second thread to copy and encrypt it */

/* The messages that this thread holds back. */
static _Thread_local struct cork {
    struct links       *links;    /* NULL: not corked */
    struct letter_chain messages;
    size_t              bytes;
    bool                has_pings;    /* links_add_pings() */
} cork;

void links_gone(struct links *l, const struct link_message *m)
{
    if (m->lane == LANE_FORWARD)
        atomic_fetch_sub_explicit(&l->forwarding, m->len, memory_order_relaxed);
}

/* Lanes have no order between them, so each carries its own notice. */
static void announce_level(struct links *l, struct contact *c, enum link_lane lane)
{
    unsigned level = atomic_load_explicit(&l->level, memory_order_acquire);

    if (level >= LINK_REPLICA_LEVEL && level > c->told_level[lane]) {
        const char notice[] = { WORD_LEVEL, (char)(level >> 8), (char)level };

        c->told_level[lane] = (uint16_t)level;
        link_queue(c->link, link_message_new(lane, LINK_CONTROL, (struct view){ notice, sizeof(notice) }));
    }
}

static void open_message(struct letter *letter, void *owner)
{
    struct link_message *m = CONTAINER_OF(letter, struct link_message, letter);
    struct links        *l = owner;
    struct contact      *c = contact_up(l, m->site);

    if (c && c->number == m->connection) {
        announce_level(l, c, m->lane);
        link_queue(c->link, m);
        return;
    }
    links_gone(l, m);
    free(m);
}

enum { NEWEST = 0 };

static bool has_room(const struct contact *c, enum link_lane lane, size_t len)
{
    return lane == LANE_BULK || c->waiting[lane] + len <= LINK_QUEUE_MAX;
}

/* Counts it in; 0: it may not go. */
static uint64_t reserve(struct links *l, uint64_t site, uint64_t over, enum link_lane lane, bool is_owed, size_t len)
{
    uint64_t        connection = 0;
    struct contact *c;

    (void)pthread_mutex_lock(&l->lock);
    c = contact_up(l, site);
    if (c && (over == NEWEST || c->number == over) && (is_owed || has_room(c, lane, len))) {
        c->waiting[lane] += len;
        connection = c->number;
    }
    (void)pthread_mutex_unlock(&l->lock);
    if (connection && lane == LANE_FORWARD)
        atomic_fetch_add_explicit(&l->forwarding, len, memory_order_relaxed);
    return connection;
}

size_t links_waiting(const struct links *l)
{
    return atomic_load_explicit(&l->forwarding, memory_order_relaxed);
}

static void hold_back(struct link_message *m)
{
    letter_chain_add(&cork.messages, &m->letter);
    cork.bytes += m->len;
}

/* connection 0: it may not go. */
static bool post(struct links *l, uint64_t site, uint64_t connection, enum link_lane lane, enum link_kind kind,
                 struct view message)
{
    struct link_message *m;

    assert(kind != LINK_CONTROL && message.len <= (lane == LANE_BULK ? LINK_BULK_MAX : LINK_MESSAGE_MAX));
    if (!connection) {
        metric_inc(METRIC_CLUSTER_LINKS_DROPPED);
        return false;
    }
    m = link_message_new(lane, kind, message);
    m->site = site;
    m->connection = connection;
    m->letter.open = open_message;
    if (cork.links == l)
        hold_back(m);
    else
        mailbox_post(&l->mailbox, &m->letter);
    return true;
}

bool links_send(struct links *l, uint64_t site, enum link_lane lane, enum link_kind kind, struct view message)
{
    return links_send_over(l, site, NEWEST, lane, kind, message);
}

bool links_send_over(struct links *l, uint64_t site, uint64_t over, enum link_lane lane, enum link_kind kind,
                     struct view message)
{
    return post(l, site, reserve(l, site, over, lane, false, message.len), lane, kind, message);
}

bool links_send_owed(struct links *l, uint64_t site, enum link_lane lane, enum link_kind kind, struct view message)
{
    return post(l, site, reserve(l, site, NEWEST, lane, true, message.len), lane, kind, message);
}

/* ---- corking ---- */

void links_cork(struct links *l)
{
    assert(!cork.links || cork.links == l);
    cork.links = l;
}

void links_add_pings(UNUSED struct links *l)
{
    assert(cork.links == l);
    cork.has_pings = true;
}

/* With `awake` held. */
static void write_messages(struct links *l, struct letter *oldest, bool has_pings)
{
    for (struct letter *next; oldest; oldest = next) {
        next = oldest->next;
        open_message(oldest, l);
    }
    LIST_FOREACH(n, &l->contacts) {
        struct contact *c = NODE_OWNER(n, struct contact, link_in_all);

        if (has_pings && c->number && c->link->lanes[LANE_CONSENSUS].first)
            contact_ping_early(c);
        l->has_unwritten |= !link_try_flush(c->link);
    }
}

/* False if the thread "links" is at work, or has mail that these messages must not overtake. */
static bool try_to_write_here(struct links *l, const struct cork *held)
{
    bool may_write, has_unwritten;

    if (pthread_mutex_trylock(&l->awake) != 0)
        return false;
    may_write = !mailbox_pending(&l->mailbox);
    if (may_write)
        write_messages(l, letters_oldest_first(held->messages.newest), held->has_pings);
    has_unwritten = l->has_unwritten;
    (void)pthread_mutex_unlock(&l->awake);
    if (has_unwritten)
        mailbox_wake(&l->mailbox);
    return may_write;
}

void links_push(struct links *l)
{
    struct cork held = cork;

    assert(!held.links || held.links == l);
    cork = (struct cork){ .links = held.links };
    if (held.messages.newest && (held.bytes > WRITE_HERE_MAX || !try_to_write_here(l, &held)))
        letter_chain_post(&held.messages, &l->mailbox);
}

void links_uncork(struct links *l)
{
    links_push(l);
    cork.links = NULL;
}
