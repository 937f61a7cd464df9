/* copy_out.c - see copy_out.h. */
#include "broker/core/durable/copy_out.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/backlog_holder.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/worker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/base/shutdown.h"
#include "broker/lib/mqtt/message.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "cluster/link/links.h"
#include "storage/shard/owed.h"

#define OPEN_ALARM "message_unacknowledged"

constexpr uint64_t SETTLE_MS = 3000;
constexpr uint64_t OPEN_ALARM_MS = 600'000;
constexpr unsigned COMMANDS_MAX = 4; /* under way: the state thread reads their messages */

struct watch {
    struct table_item item;
    struct node       link;
    uint64_t          fid;
    uint16_t          shard;
    uint64_t          seen, seen_ms;   /* owed.last, and when it was noted; all times are monotonic */
    uint64_t          settled;         /* the `seen` before that */
    uint64_t          floor, floor_ms; /* and since when later messages have overtaken it */
};

/* The state thread has it, except from the end of a look until the last answer. */
static struct copy_round {
    struct letter           letter;
    struct worker          *worker;
    struct table            by_index;
    struct list             watches; /* in the order in which they may copy */
    size_t                 *places;  /* [shards], for owed_some_candidates() */
    struct durable_request *requests[COMMANDS_MAX];
    unsigned                request_count;
    bool                    is_under_way; /* the worker's */
    bool                    has_copied;   /* the next look follows at once */
    uint64_t                named_fid, named_floor; /* by the alarm; 0: it is not raised */
} copying = { .watches = LIST_INIT(copying.watches) };

/* ---- on the state thread ---- */

static bool is_same_index(const struct table_item *item, const void *key)
{
    const struct watch *a = CONTAINER_OF(item, const struct watch, item), *b = key;

    return a->fid == b->fid && a->shard == b->shard;
}

static void add_watch(void *, uint16_t shard, uint64_t fid)
{
    struct watch key = { .fid = fid, .shard = shard }, *added;

    if (table_find(&copying.by_index, filter_key_hash(shard, fid), is_same_index, &key))
        return;
    added = mem_alloc(sizeof(*added));
    *added = key;
    node_init(&added->link);
    table_add(&copying.by_index, &added->item, filter_key_hash(shard, fid));
    list_push_back(&copying.watches, &added->link);
}

static struct client_shard *clients_here(void *durable, uint16_t c)
{
    const struct durable *d = durable;

    return c < d->placement.shards && durable_has(d, c) ? shard_client(d->shards[c]) : nullptr;
}

static void note_progress(struct watch *x, const struct owed *owed, uint64_t now_ms)
{
    if (x->seen_ms == 0 || now_ms - x->seen_ms >= SETTLE_MS) {
        x->settled = x->seen;
        x->seen = owed->last;
        x->seen_ms = now_ms;
    }
    if (x->floor_ms == 0 || x->floor != owed->floor || !owed->is_overtaken) {
        x->floor = owed->floor;
        x->floor_ms = now_ms;
    }
}

static void on_copied(struct durable_request *r, struct worker *w);

static bool prepare_copyout(struct shard *s, const struct watch *x, const struct owed *owed)
{
    struct buffer command = { 0 };

    if (!owed_put_copyout(s, x->fid, owed, x->settled, &command))
        return false;
    copying.requests[copying.request_count] = durable_request_new(x->shard, on_copied);
    buffer_append_view(durable_command(copying.requests[copying.request_count++]), buffer_view(&command));
    buffer_fini(&command);
    return true;
}

static bool copy_topic(void *topic, uint64_t, struct message *m, uint64_t)
{
    buffer_append_view(topic, message_topic(m));
    return false;
}

/* `x` has been open longest, or is NULL. */
static void update_alarm(const struct durable *d, const struct watch *x)
{
    struct buffer      topic = { 0 }, receiver = { 0 }, message = { 0 };
    struct filter_name name;
    uint8_t            wants;

    if (!x && copying.named_fid)
        (void)alarm_deactivate(OPEN_ALARM);
    if (x && (x->fid != copying.named_fid || x->floor != copying.named_floor) &&
        shard_find_filter(d->shards[x->shard], x->fid, &wants, &name)) {
        (void)shard_read(d->shards[x->shard], x->fid, x->floor + 1, 1, copy_topic, &topic);
        backlog_holder_print(&receiver, name.text);
        buffer_printf(
            &message,
            "A message on %.*s has been unacknowledged in %.*s for over ten minutes, while later ones were completed%c",
            VIEW_ARG(buffer_view(&topic)), VIEW_ARG(buffer_view(&receiver)), '\0');
        alarm_update(OPEN_ALARM,
                     json_pack("{s:o?, s:o?}", "receiver", json_stringn(buffer_view(&receiver).p, buffer_len(&receiver)), "topic",
                               json_stringn(buffer_view(&topic).p, buffer_len(&topic))),
                     buffer_view(&message).p);
    }
    copying.named_fid = x ? x->fid : 0;
    copying.named_floor = x ? x->floor : 0;
    buffer_fini(&message);
    buffer_fini(&receiver);
    buffer_fini(&topic);
}

static void look_at_watches(struct durable *d)
{
    uint64_t            now_ms = clock_monotonic_ms();
    bool                may_copy = node_state_all_know(d->broker->state, LINK_FEATURE_0_9);
    const struct watch *longest = nullptr;
    struct list         served;

    list_init(&served);
    LIST_FOREACH(it, &copying.watches) {
        struct watch *x = NODE_OWNER(it, struct watch, link);
        struct shard *s =
            durable_has(d, x->shard) && cluster_leads(d->cluster, x->shard) ? d->shards[x->shard] : nullptr;
        struct owed   owed = s ? owed_in_index(s, x->fid, clients_here, d) : (struct owed){ 0 };

        if (owed.last == 0 && !owed.is_overtaken) {
            table_remove(&copying.by_index, &x->item);
            list_remove(&x->link);
            free(x);
            continue;
        }
        note_progress(x, &owed, now_ms);
        if (now_ms - x->floor_ms >= OPEN_ALARM_MS && (!longest || x->floor_ms < longest->floor_ms))
            longest = x;
        if (may_copy && owed.is_worth_copying && copying.request_count < COMMANDS_MAX && prepare_copyout(s, x, &owed)) {
            list_remove(&x->link);
            list_push_back(&served, &x->link);
        }
    }
    list_splice_back(&copying.watches, &served);
    update_alarm(d, longest);
}

static void propose_copies(struct letter *l, void *worker);

static void open_look(struct letter *l, void *)
{
    struct durable *d = copying.worker->broker->durable;

    for (uint16_t t = 0; t < d->placement.shards; t++) {
        if (durable_has(d, t) && cluster_leads(d->cluster, t))
            owed_some_candidates(d->shards[t], &copying.places[t], add_watch, nullptr);
    }
    look_at_watches(d);
    l->open = propose_copies;
    mailbox_post(&copying.worker->mailbox, l);
}

/* ---- on the worker ---- */

static void on_copied(struct durable_request *r, struct worker *w)
{
    copying.has_copied |= durable_applied(r) && r->answer.value > 0;
    if (--copying.request_count > 0)
        return;
    copying.is_under_way = false;
    if (copying.has_copied && w->durable && !shutdown_is_asked())
        copy_out_tick(w);
}

static void propose_copies(struct letter *, void *worker)
{
    copying.is_under_way = copying.request_count > 0;
    for (unsigned i = 0, count = copying.request_count; i < count; i++)
        durable_propose(worker, copying.requests[i]);
}

void copy_out_tick(struct worker *w)
{
    if (copying.is_under_way || disk_has_failed()) /* a read that fails would end the process */
        return;
    if (!copying.places)
        copying.places = mem_zalloc(w->broker->durable->placement.shards * sizeof(*copying.places));
    copying.worker = w;
    copying.is_under_way = true;
    copying.has_copied = false;
    copying.letter.open = open_look;
    durable_post_state(w->broker->durable, &copying.letter);
}
