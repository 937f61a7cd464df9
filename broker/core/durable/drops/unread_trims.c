/* unread_trims.c - see unread_trims.h. */
#include "broker/core/durable/drops/unread_trims.h"

#include <stdio.h>

#include "broker/core/durable/drops/group_backlog.h"
#include "broker/core/durable/drops/harmless_trims.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/durable_limits.h"
#include "broker/loss/message_loss.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/backlog_scan.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/limits.h"
#include "storage/shard/shard.h"

enum { WATCHED_MAX = 256, WAIT_TICKS = 30 };

static struct trim {
    uint64_t         fid;
    uint64_t         after, to; /* the ordinals that wait to be judged */
    uint64_t         later_to;  /* of the trims since */
    enum trim_reason why;
    unsigned         ticks;
    uint16_t         shard;
} watched[WATCHED_MAX];
static unsigned watched_count;

static void watch_trim(struct trim trim)
{
    for (struct trim *t = watched; t < watched + watched_count; t++) {
        if (t->fid == trim.fid && t->shard == trim.shard) {
            t->later_to = trim.to;
            t->why = trim.why;
            return;
        }
    }
    if (watched_count < WATCHED_MAX)
        watched[watched_count++] = trim;
}

void unread_trims_note(const struct durable *d, struct shard *s, uint64_t fid, uint64_t from, uint64_t to,
                       enum trim_reason why)
{
    struct filter_name name;
    uint64_t           floor, head;
    uint8_t            wants;

    if (!atomic_load_explicit(&d->running, memory_order_acquire) || !shard_find_filter(s, fid, &wants, &name) ||
        !shard_bounds(s, fid, &floor, &head))
        return;
    to = min_u64(to, head);
    if (name.kind == KIND_SHARED)
        group_backlog_report_trim(d, s, fid, from, to, why);
    else if (cluster_leads(d->cluster, shard_group(s)) && wants & (WANTS_QOS12 | WANTS_LEFT) &&
             !harmless_trims_cover(shard_group(s), fid, from, to))
        watch_trim(
            (struct trim){ .fid = fid, .after = floor, .to = to, .later_to = to, .why = why, .shard = shard_group(s) });
}

/* In a cluster, the cursor of a reader that has left stays in the topic shard for a minute or more. */
static bool has_reader_behind(const struct durable *d, const struct trim *t)
{
    uint16_t c;

    for (unsigned i = 0; backlog_reader_shard(d->shards[t->shard], t->fid, i, &c); i++) {
        if (c >= d->placement.shards || !durable_has(d, c) ||
            client_has_reader_below(shard_client(d->shards[c]), t->shard, t->fid, t->to))
            return true;
    }
    return false;
}

static void announce_if_unread(struct shard *s, const struct trim *t)
{
    uint64_t           passed = max_u64(limits_lowest_cursor(s, t->fid), t->after);
    struct filter_name name;
    uint8_t            wants;
    char               receiver[128];

    if (passed >= t->to || !shard_find_filter(s, t->fid, &wants, &name))
        return;
    (void)snprintf(receiver, sizeof(receiver), "a subscriber of %.*s", (int)min_size(name.text.len, 100), name.text.p);
    message_loss_warn(view_of(receiver), session_drop_name(durable_drop_of_trim(t->why)), t->to - passed);
}

void unread_trims_tick(const struct durable *d)
{
    for (unsigned i = watched_count; i-- > 0;) {
        struct trim *t = &watched[i];

        if (++t->ticks < WAIT_TICKS)
            continue;
        if (durable_has(d, t->shard) && has_reader_behind(d, t))
            announce_if_unread(d->shards[t->shard], t);
        t->after = t->to;
        t->to = t->later_to;
        t->ticks = 0;
        if (t->to <= t->after)
            *t = watched[--watched_count];
    }
}
