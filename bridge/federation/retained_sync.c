/* retained_sync.c - the scan of existing retained messages, and the memory that echoes need. */
#include "bridge/federation/retained_sync.h"

#include <stdlib.h>

#include "bridge/federation/capture.h"
#include "broker/core/broker.h"
#include "broker/core/durable/feed/retained_reader.h"
#include "broker/core/hold.h"
#include "broker/core/hook.h"
#include "broker/core/node_state.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"
#include "storage/shard/placement.h"

enum { SCAN_ROWS = 500 };

/* ---- the scan ---- */

static void on_portion(struct worker *w, void *arg);

static void scan_next_rule(struct fed_session *s)
{
    struct cursor   rules = cursor_of(buffer_view(&s->scan.rules));
    struct fed_rule rule;

    retained_read_free(s->scan.read);
    s->scan.read = NULL;
    if (!fed_rule_next(&rules, &rule) || fed.conf->retainer.backend.storage_type != CONF_RETAINER_DISC) {
        s->link.progress.in.synced = s->scan.token;
        fed_link_save(&s->link);
        return;
    }
    s->scan.read = retained_read_new(fed.broker->durable, rule.filter, SCAN_ROWS);
    buffer_consume(&s->scan.rules, buffer_len(&s->scan.rules) - cursor_left(&rules));
    retained_read_ask(s->scan.read, s->worker, on_portion, s);
}

static void on_portion_stored(void *arg, bool is_stored)
{
    struct fed_session *s = arg;

    fed_session_touch(s);
    s->pending--;
    if (!s->scan.read || !is_stored || retained_read_was_cut(s->scan.read))
        return;
    if (retained_read_has_ended(s->scan.read))
        scan_next_rule(s);
    else
        retained_read_ask(s->scan.read, s->worker, on_portion, s);
}

static void on_portion(struct worker *w, void *arg)
{
    struct fed_session *s = arg;
    struct message     *m;
    struct hold        *h;

    hold_open(w);
    while ((m = retained_read_take(s->scan.read)) != NULL) {
        struct fed_route route;
        uint32_t         left_s;

        if (message_remaining(m, w->now_ms, &left_s) && fed_route_to(s->peer, message_topic(m), &route))
            fed_capture_retained(w, &route, m, s->scan.since[route.lane]);
        message_unref(m);
    }
    h = hold_close(w);
    s->pending++;
    if (h)
        hold_then(h, on_portion_stored, s);
    else
        on_portion_stored(s, true);
}

void fed_retained_scan_start(struct fed_session *s)
{
    struct lanes_inbound *in = &s->link.progress.in;

    fed_lock();
    buffer_append_view(&s->scan.rules, buffer_view(&s->peer->contract.outbound));
    fed_unlock();
    s->scan.token = (in->incarnation ^ stable_hash(buffer_view(&s->scan.rules))) | 1;
    if (in->synced == s->scan.token)
        return;
    in->synced = 0;
    fed_link_save(&s->link);
    for (unsigned lane = 0; lane < LANES; lane++)
        s->scan.since[lane] = s->link.stored.out[lane].head;
    scan_next_rule(s);
}

void fed_retained_scan_stop(struct fed_session *s)
{
    retained_read_free(s->scan.read);
    s->scan.read = NULL;
    buffer_fini(&s->scan.rules);
}

/* ---- echoes ---- */

/* The topics that cross a link both ways, and that were last changed on this side. Under fed.lock. */
static struct table changed_here;

struct changed_topic {
    struct table_item item;
    uint64_t          key;
};

static uint64_t key_of(const struct fed_peer *p, struct view topic)
{
    return p->id ^ hash_view(topic);
}

static bool has_key(const struct table_item *item, const void *key)
{
    return CONTAINER_OF(item, const struct changed_topic, item)->key == *(const uint64_t *)key;
}

static void free_changed(struct table_item *item)
{
    free(CONTAINER_OF(item, struct changed_topic, item));
}

void fed_retained_sent(const struct fed_peer *p, struct view topic)
{
    uint64_t key = key_of(p, topic);

    if (p->role != FED_LINK || !fed_rules_match(buffer_view(&p->may_send), topic))
        return;
    fed_lock();
    if (!table_find(&changed_here, key, has_key, &key)) {
        struct changed_topic *t = mem_zalloc(sizeof(*t));

        t->key = key;
        table_add(&changed_here, &t->item, key);
    }
    fed_unlock();
}

void fed_retained_received(const struct fed_peer *p, struct view topic)
{
    uint64_t           key = key_of(p, topic);
    struct table_item *item;

    if (p->role != FED_LINK)
        return;
    fed_lock();
    item = table_find(&changed_here, key, has_key, &key);
    if (item) {
        table_remove(&changed_here, item);
        free_changed(item);
    }
    fed_unlock();
}

bool fed_retained_wants_echo(const struct fed_peer *p, struct view topic)
{
    uint64_t key = key_of(p, topic);
    bool     wants;

    fed_lock();
    wants = p->role == FED_LINK && !table_find(&changed_here, key, has_key, &key);
    fed_unlock();
    return wants;
}

bool fed_retained_is_current(const struct lane_record *r)
{
    struct message *m = NULL;
    bool            is_current;

    if (!fed.conf->retainer.backend.ram_copies || fed.broker->state->partial)
        return false;
    hook_retained_sought(r->topic, &m);
    is_current =
        m ? view_eq(message_payload(m), r->payload) && view_eq(message_props(m), r->props) : r->payload.len == 0;
    message_unref(m);
    return is_current;
}

void fed_retained_stop(void)
{
    table_drain(&changed_here, free_changed);
}
