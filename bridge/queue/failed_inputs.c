/* failed_inputs.c - see failed_inputs.h. */
#include "bridge/queue/failed_inputs.h"

#include "bridge/queue/handover.h"
#include "bridge/queue/sink_loss.h"
#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"

constexpr uint64_t SLACK_PARTS = 8;     /* trimming keeps one of so many parts of the limit free, for the next second */
constexpr uint64_t TRIM_BYTES = 1 * MIB; /* of one command, so that the state thread is not busy for long */

/* Of all rules on this node. */
static struct {
    atomic_ullong held_bytes, limit_bytes;
} account = { .limit_bytes = UINT64_MAX };

/* The one command that drops old letters. Thread: worker 0. */
static struct {
    struct sink    *sink; /* NULL: none is under way */
    struct proposal proposal;
    struct answer   answer;
    struct buffer   commands;
} trim;

static struct sink *sink_by_rule(const char *rule_id, struct sink *(*find)(struct view id))
{
    struct buffer name = { 0 };
    struct sink  *s;

    buffer_printf(&name, QUEUE_OF_FAILED_INPUTS "%s", rule_id);
    s = find(buffer_view(&name));
    buffer_fini(&name);
    return s;
}

struct sink *failed_inputs_of(const char *rule_id)
{
    return sink_by_rule(rule_id, sink_find);
}

/* A rule with many letters stops earlier, which leaves room for one that fails rarely. */
static bool has_room(const struct sink *s, uint64_t bytes)
{
    uint64_t margin = atomic_load(&s->queue->failed_bytes) / (2 * SLACK_PARTS);

    return !sinks_disk_is_full() &&
           atomic_load(&account.held_bytes) + bytes + margin <= atomic_load(&account.limit_bytes);
}

void failed_inputs_put(struct worker *w, const char *rule_id, const struct queue_failure *letter, bool replaces)
{
    struct sink *s = sink_by_rule(rule_id, sink_of);
    uint64_t     bytes = letter->reason.len + letter->record.len;

    assert(s->queue);
    if (letter->record.len == 0 || letter->record.len > DEAD_LETTER_MOVE_MAX) {
        sink_report_loss(s, SINK_LOSS_TOO_LARGE, 1);
    } else if (!replaces && !has_room(s, bytes)) {
        sink_report_loss(s, SINK_LOSS_NEWEST, 1);
    } else {
        sink_count(&account.held_bytes, bytes);
        sink_gather_aside(w, s, letter);
    }
}

/* ---- the limit ---- */

struct holdings {
    uint64_t     bytes, largest_bytes;
    struct sink *largest;
};

static void add_holding(void *holdings, struct sink *s)
{
    struct holdings *h = holdings;
    uint64_t         bytes = queue_is_of_failed_inputs(view_of(s->id)) ? atomic_load(&s->queue->failed_bytes) : 0;

    h->bytes += bytes;
    if (bytes > h->largest_bytes) {
        h->largest_bytes = bytes;
        h->largest = s;
    }
}

static void on_trimmed(UNUSED struct letter *l, void *owner)
{
    struct worker *w = owner;
    uint64_t       count = trim.proposal.status == ST_OK ? trim.answer.value : 0;

    sink_report_loss(trim.sink, SINK_LOSS_OLDEST, count);
    buffer_fini(&trim.commands);
    trim.sink = nullptr;
    if (count > 0 && !w->ending)
        failed_inputs_tick(w);
}

static void propose_trim(struct worker *w, struct sink *s, uint64_t bytes)
{
    struct buffer command = { 0 };

    queue_put_purge_oldest(&command, s->queue, bytes);
    buffer_init(&trim.commands);
    put_le_view(&trim.commands, buffer_view(&command), COMMAND_HEAD);
    buffer_fini(&command);
    trim.sink = s;
    trim.proposal = (struct proposal){ .group = s->queue->group,
                                       .count = 1,
                                       .commands = buffer_view(&trim.commands),
                                       .answers = &trim.answer,
                                       .reply_to = &w->mailbox,
                                       .answered = on_trimmed };
    cluster_propose(sinks_cluster(), &trim.proposal);
}

void failed_inputs_tick(struct worker *w)
{
    struct holdings held = { .bytes = 0 };
    uint64_t        limit, wanted;

    assert(w->index == 0);
    sinks_each(add_holding, &held);
    limit = disk_reserve_discardable_limit(&w->broker->state->disk->reserve, DISCARDABLE_RULE_INPUTS, held.bytes);
    wanted = limit - limit / SLACK_PARTS;
    atomic_store(&account.held_bytes, held.bytes);
    atomic_store(&account.limit_bytes, limit);
    if (held.bytes > wanted && !trim.sink)
        propose_trim(w, held.largest, min_u64(held.bytes - wanted, TRIM_BYTES));
}
