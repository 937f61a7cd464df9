/* cursor_stragglers.c - see cursor_stragglers.h. */
#include "broker/core/durable/session/cursor_stragglers.h"

#include "broker/core/durable/durable_parts.h"
#include "broker/core/session/session.h"
#include "broker/core/worker.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/mqtt/message.h"

#define STRAGGLER_MARK (UINT64_C(1) << 31) /* in the number of an inline row */

enum { OVERTAKEN_BY = LOOK_AHEAD / 4, STRAGGLER_AGE_S = 5, COMMAND_OVERHEAD_MAX = 512 };

static bool fits_row(const struct durable_session *ds, const struct message *m)
{
    return !m || message_size(m) + session_client_id(ds->session).len + COMMAND_OVERHEAD_MAX <= PROPOSAL_MAX;
}

bool slot_is_straggler(const struct durable_session *ds, const struct inflight_slot *slot)
{
    return ds->worker->now_s >= slot->sent_s + STRAGGLER_AGE_S && fits_row(ds, slot->message);
}

/* False for a client that has a large window and acknowledges in order. */
static bool is_overtaken(const struct durable_cursor *c)
{
    int done = 0;

    for (size_t i = 0; c->done && i < CURSOR_BITMAP_MAX; i++)
        done += __builtin_popcount(c->done[i]);
    return done >= OVERTAKEN_BY;
}

/* NULL: the oldest open message is no straggler, or cannot be copied. Age counts where few messages can overtake it: in
 * a stream, whose ordinals have gaps, and among many open ones. */
static struct origin *oldest_straggler(const struct durable_cursor *c)
{
    const struct durable_session *ds = c->sub->owner;
    struct origin *o = c->done || c->sub->is_stream ? origins_find_ordinal(&ds->origins, c, c->base + 1) : NULL;
    const struct inflight_slot *slot = o ? inflight_find(&ds->session->inflight, o->packet_id) : NULL;

    if (!slot || slot->state == INFLIGHT_QOS2_PREPARED)
        return NULL;
    return slot_is_straggler(ds, slot) || (is_overtaken(c) && fits_row(ds, slot->message)) ? o : NULL;
}

/* A session's commands are applied in order, so no later progress of the cursor can be stored without this row. */
static void move_into_row(struct durable_cursor *c, struct origin *o)
{
    struct session_request *r = durable_progress_begin(c->sub->owner);
    struct progress_item    item = { .kind = PROGRESS_WINDOW_PUT };
    struct buffer           message = { 0 };
    UNUSED bool             has_row = durable_straggler_row(c->sub->owner, o, &item.window, &message);

    assert(has_row);
    item.window.n |= STRAGGLER_MARK;
    *o = (struct origin){ .packet_id = o->packet_id, .noted = true, .n = item.window.n };
    cursor_mark(c, c->base + 1);
    durable_put_cursor(&r->request.commands, c);
    progress_add(&r->request.commands, &item);
    session_request_send(r);
    buffer_fini(&message);
}

bool cursor_pass_stragglers(struct durable_cursor *c, uint64_t n)
{
    const struct durable_session *ds = c->sub->owner;
    uint64_t                      base = c->base;
    struct origin                *o;

    if (LIKELY(n <= base + LOOK_AHEAD))
        return false;
    if (!ds->session || !ds->session->connection || !ds->attached || ds->worker->stopping || disk_has_failed())
        return false;
    while (n > c->base + LOOK_AHEAD && (o = oldest_straggler(c)) != NULL)
        move_into_row(c, o);
    return c->base != base;
}

bool window_row_is_straggler(const struct window_row *row)
{
    return row->is_inline && row->cursor.fid == 0 && row->n & STRAGGLER_MARK;
}

bool cursors_await_straggler(const struct session *s)
{
    const struct cursor_schedule *schedule = &s->durable->schedule;

    LIST_FOREACH(n, &schedule->waiting[CURSOR_STALLED]) {
        const struct durable_cursor *c = NODE_OWNER(n, struct durable_cursor, scheduled);

        if (c->next > c->base + LOOK_AHEAD && origins_name(&s->durable->origins, c, c->base + 1))
            return true;
    }
    return !list_empty(&schedule->waiting[CURSOR_FOR_BIG_ACK]);
}
