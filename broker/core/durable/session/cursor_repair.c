/* cursor_repair.c - see cursor_repair.h. */
#include "broker/core/durable/session/cursor_repair.h"

#include <semaphore.h>

#include "broker/core/broker.h"
#include "broker/core/durable/drops/stored_cursor.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/store/durable_store.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/client/skip_ranges.h"
#include "storage/shard/receipts.h"
#include "storage/shard/session_doubts.h"
#include "storage/shard/shard.h"

/* The state thread finds the commands, and proposes each batch when the one before it is applied. */
struct repair {
    struct letter         letter;
    struct durable       *durable;
    struct session_doubts doubts;
    bool                  has_doubts;
    bool                  has_failed;
    uint16_t              shard;     /* at hand */
    struct stored_cursors cursors;   /* of the session at hand, */
    bool                  is_usable; /*   and whether it may go on */
    struct buffer         batch;
    struct buffer         commands; /* shard2 len4 command ... */
    struct cursor         left;
    struct proposal       proposal;
    sem_t                 done;
};

static void add_command(struct repair *r, uint16_t shard, struct buffer *command)
{
    put_le(&r->commands, shard, 2);
    put_le_view(&r->commands, buffer_view(command), COMMAND_HEAD);
    buffer_fini(command);
}

static uint64_t last_done(const struct stored_cursor *c)
{
    uint64_t n = c->base + STORED_CURSOR_REACH;

    while (!stored_cursor_is_done(c, n))
        n--;
    return n;
}

/* False: the cursor cannot be repaired. */
static bool pad_up_to(struct repair *r, const struct stored_cursor *c)
{
    uint64_t floor, head, n = last_done(c);

    if (!shard_bounds(r->durable->shards[c->name.t], c->name.fid, &floor, &head))
        return false;
    for (; head < n; head += PAD_MAX) {
        struct buffer command = { 0 };

        pad_put(&command, c->name.fid, n);
        add_command(r, c->name.t, &command);
    }
    return true;
}

/* The streams that a subscription reads may be deleted at any time. */
static void check_subscription(void *repair, struct subscription_row *row)
{
    struct repair *r = repair;
    struct cursor  places = row->places;

    if (row->wants & WANTS_STREAM)
        return;
    for (unsigned i = 0; r->has_doubts && !skip_ranges_are_open(row->skips) && i < row->place_count; i++) {
        uint16_t t;
        uint64_t fid;

        place_get(&places, &t, &fid);
        r->is_usable &= shard_serves_subscription(r->durable->shards[t], fid, r->shard, row->wants);
    }
    stored_cursors_add(&r->cursors, row);
}

/* A new message would get the ordinal of the lost one in flight, and pass for its duplicate. */
static void check_window(void *repair, const struct window_row *w)
{
    struct repair *r = repair;
    uint64_t       floor, head;

    if (!w->is_inline && shard_bounds(r->durable->shards[w->cursor.t], w->cursor.fid, &floor, &head) && w->n > head)
        r->is_usable = false;
}

static void check_session(void *repair, struct view client_id, const struct session_row *row)
{
    struct repair       *r = repair;
    struct client_shard *cs = shard_client(r->durable->shards[r->shard]);
    struct session_ref   session = { client_id, row->sid, row->epoch };
    struct buffer        command = { 0 };

    r->is_usable = !(r->has_doubts && session_doubts_include(&r->doubts, client_id, row));
    client_each_subscription(cs, row->sid, check_subscription, r);
    if (r->has_doubts)
        client_each_window(cs, row->sid, check_window, r);
    for (size_t i = 0; r->is_usable && i < r->cursors.count; i++)
        r->is_usable = pad_up_to(r, &r->cursors.all[i]);
    stored_cursors_fini(&r->cursors);
    if (!r->is_usable) {
        session_doubts_report(&r->doubts, client_id);
        expire_put(&command, &session, EXPIRE_FORCE);
        add_command(r, r->shard, &command);
    } else if (r->has_doubts && row->will.len) { /* the reconnect that cancelled it may be lost */
        wdone_put(&command, &session);
        add_command(r, r->shard, &command);
    }
}

/* If its PUBREL is lost, the next message with that packet identifier would be dropped as a duplicate. */
static void doubt_if_unreleased(void *repair, uint64_t sid, unsigned unreleased)
{
    if (unreleased > 0)
        session_doubts_add_sid(&((struct repair *)repair)->doubts, sid);
}

/* The sid of a lost session is given again, and its row would fence the new owner. */
static void drop_receipts(void *repair, uint64_t sid, UNUSED unsigned unreleased)
{
    struct repair *r = repair;
    struct buffer  command = { 0 };
    uint16_t       client_shard = (uint16_t)(sid >> 48);

    if (client_shard >= r->durable->placement.shards || shard_has_given_sid(r->durable->shards[client_shard], sid))
        return;
    rdrop_put(&command, sid);
    add_command(r, r->shard, &command);
}

/* Takes the next commands of one shard, and returns their number. A PAD must be the first of its entry. */
static uint16_t take_batch(struct repair *r)
{
    enum { BATCH_BYTES = 4 * KIB };
    uint16_t count = 0;

    buffer_clear(&r->batch);
    for (; cursor_left(&r->left) > 0 && buffer_len(&r->batch) < BATCH_BYTES; count++) {
        struct cursor rest = r->left;
        uint16_t      shard = (uint16_t)read_le(&rest, 2);
        struct view   command = read_le_view(&rest, COMMAND_HEAD);

        if (count > 0 && (shard != r->shard || command.p[0] == CMD_PAD))
            break;
        put_le_view(&r->batch, command, COMMAND_HEAD);
        r->shard = shard;
        r->left = rest;
    }
    return count;
}

static void open_answer(struct letter *l, void *owner);

static void propose_next(struct repair *r)
{
    uint16_t count = take_batch(r);

    if (count == 0) {
        (void)sem_post(&r->done);
        return;
    }
    r->proposal = (struct proposal){ .group = r->shard,
                                     .count = count,
                                     .commands = buffer_view(&r->batch),
                                     .again = true,
                                     .reply_to = cluster_state_mailbox(r->durable->cluster),
                                     .answered = open_answer };
    cluster_propose(r->durable->cluster, &r->proposal);
}

static void open_answer(struct letter *l, void *owner)
{
    struct repair *r = CONTAINER_OF(proposal_of(l), struct repair, proposal);

    (void)owner;
    r->has_failed |= r->proposal.status != ST_OK;
    propose_next(r);
}

static void open_check(struct letter *l, void *owner)
{
    struct repair  *r = CONTAINER_OF(l, struct repair, letter);
    struct durable *d = r->durable;

    (void)owner;
    for (r->shard = 0; r->has_doubts && r->shard < d->placement.shards; r->shard++) {
        receipts_each(d->shards[r->shard], doubt_if_unreleased, r);
        receipts_each(d->shards[r->shard], drop_receipts, r);
    }
    for (r->shard = 0; r->shard < d->placement.shards; r->shard++)
        client_each_session(shard_client(d->shards[r->shard]), check_session, r);
    r->left = cursor_of(buffer_view(&r->commands));
    propose_next(r);
}

void cursor_repair_run(struct durable *d)
{
    struct repair r = { .letter.open = open_check, .durable = d };

    r.has_doubts = session_doubts_load(&r.doubts, d->disk->folder) != ST_NOT_FOUND;
    (void)sem_init(&r.done, 0, 0);
    durable_post_state(d, &r.letter);
    while (sem_wait(&r.done) != 0) {}
    (void)sem_destroy(&r.done);
    if (r.has_doubts && !r.has_failed && !disk_has_failed())
        session_doubts_remove(d->disk->folder);
    session_doubts_fini(&r.doubts);
    buffer_fini(&r.batch);
    buffer_fini(&r.commands);
}
