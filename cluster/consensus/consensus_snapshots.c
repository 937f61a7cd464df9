/* consensus_snapshots.c - groups whose log begins too late for another node, or that are such a node's. */
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/random.h"
#include "cluster/consensus/consensus_parts.h"
#include "cluster/consensus/courier.h"
#include "cluster/consensus/snapshots.h"
#include "cluster/raft/wire.h"
#include "storage/state/spool.h"

enum { SAVE_RETRY_MS = 5000 };    /* a save that does not fit has written much before it fails */

/* ---- who leads ---- */

static void open_saved(struct letter *l, void *owner)
{
    struct state_task *task = CONTAINER_OF(l, struct state_task, letter);
    struct consensus  *c = owner;
    struct member     *m = &c->members[task->group];
    struct buffer      descriptor;

    if (m->saving && task->status != ST_OK)
        m->save_retry_ms = clock_monotonic_ms() + SAVE_RETRY_MS;
    m->saving = false;
    if (task->saved) {
        m->saved_blocks = spool_blocks(task->saved);
        snapshots_offer(c->config.snapshots, task->group, task->id, task->saved);
        task->saved = NULL;    /* now the snapshots' */
    }
    buffer_init(&descriptor);
    snapshots_describe(&descriptor, task->id, m->saved_blocks);
    group_saved(m->group, task->status, task->index, buffer_view(&descriptor));
    buffer_fini(&descriptor);
}

/* libraft sends it again whenever it is in doubt: the same rows, as long as no newer ones are needed. */
static bool is_offered_still(const struct consensus *c, uint16_t group)
{
    const struct member *m = &c->members[group];

    return m->saved_blocks && m->save.status == ST_OK && group_snapshot_index(m->group) <= m->saved_reach &&
           snapshots_is_wanted(c->config.snapshots, group);
}

void op_save(void *context, uint16_t group)
{
    struct consensus *c = context;
    struct member    *m = &c->members[group];

    group_hold_log(m->group, true);
    if (is_offered_still(c, group) || clock_monotonic_ms() < m->save_retry_ms) {
        m->save.letter.open = open_saved;
        mailbox_post(&c->mailbox, &m->save.letter);
        return;
    }
    m->saving = true;
    m->saved_blocks = 0;
    m->saved_reach = group_applied_index(m->group);
    m->save.id = random_u64() | 1;
    post_task(c, &m->save, STATE_SAVE, group, open_saved);
}

/* ---- who is behind ---- */

static void open_copied(struct letter *l, void *owner)
{
    struct state_task *task = CONTAINER_OF(l, struct state_task, letter);
    struct consensus  *c = owner;

    c->members[task->group].copying = false;
    snapshots_copied(c->config.snapshots, task->group, task->id, task->saved);
    task->saved = NULL;    /* now the snapshots' */
}

struct copy_wanted {
    struct letter letter;
    uint16_t      group;
};

static void open_copy_wanted(struct letter *l, void *owner)
{
    struct copy_wanted *w = CONTAINER_OF(l, struct copy_wanted, letter);
    struct consensus   *c = owner;
    struct member      *m = &c->members[w->group];

    if (c->stopping || m->copying) {
        free(w);    /* nobody waits, or one that comes is as good */
        return;
    }
    if (!receiving_group(c, w->group) || group_applied_index(m->group) == 0) {
        snapshots_copied(c->config.snapshots, w->group, 0, NULL);
    } else {
        m->copying = true;
        m->copy.id = random_u64() | 1;
        post_task(c, &m->copy, STATE_SAVE, w->group, open_copied);
    }
    free(w);
}

void consensus_copy(void *context, uint16_t group)
{
    struct consensus   *c = context;
    struct copy_wanted *w = mem_alloc(sizeof(*w));

    *w = (struct copy_wanted){ .letter.open = open_copy_wanted, .group = group };
    mailbox_post(&c->mailbox, &w->letter);
}

void snapshot_offered(struct consensus *c, uint64_t from, uint16_t group, struct view frame)
{
    struct wire_frame f;
    bool              good;

    if (!group_takes_snapshot(c->members[group].group))
        return;    /* it is sent again */
    good = wire_decode(frame, &f) == ST_OK;
    if (good) {
        snapshots_set_replica(c->config.snapshots, group, group_applied_index(c->members[group].group) > 0);
        good = snapshots_fetch(c->config.snapshots, from, group, f.rows, frame);
        wire_message_free(&f.message);
    }
    if (!good)
        log_limited(LOG_WARN, NULL, "raft_frame_refused group=%u from=%016llx bytes=%zu reason=\"no snapshot\"", group,
                    (unsigned long long)from, frame.len);
}

struct fetched_frame {
    struct letter letter;
    uint16_t      group;
    uint64_t      from;
    size_t        len;
    char          bytes[];
};

static void open_fetched(struct letter *l, void *owner)
{
    struct fetched_frame *f = CONTAINER_OF(l, struct fetched_frame, letter);
    struct consensus     *c = owner;
    struct member        *m = &c->members[f->group];

    if (c->courier && !atomic_load_explicit(&c->ended, memory_order_relaxed)) {
        m->fetched = m->group != NULL;    /* snapshots_tick() forgets them, if this comes to nothing */
        m->fetched_times++;
        group_set_add(&c->awake, f->group);
        if (!m->group)    /* given up meanwhile */
            snapshots_forget(c->config.snapshots, f->group, m->fetched_times);
        else if (receiving_group(c, f->group) && group_takes_snapshot(m->group))
            group_receive(m->group, f->from, (struct view){ f->bytes, f->len });
    }
    free(f);
}

void consensus_fetched(void *context, uint64_t from, uint16_t group, struct view frame)
{
    struct consensus     *c = context;
    struct fetched_frame *f = mem_alloc(sizeof(*f) + frame.len);

    *f = (struct fetched_frame){ .letter.open = open_fetched, .group = group, .from = from, .len = frame.len };
    memcpy(f->bytes, frame.p, frame.len);
    mailbox_post(&c->mailbox, &f->letter);
}

static void open_restored(struct letter *l, void *owner)
{
    struct state_task *task = CONTAINER_OF(l, struct state_task, letter);
    struct consensus  *c = owner;

    c->members[task->group].fetched = false;
    if (task->status == ST_OK)
        c->members[task->group].applied = task->index;
    snapshots_restored(c->config.snapshots, task->group, task->index);
    group_restored(c->members[task->group].group, task->status);
}

void op_restore(void *context, uint16_t group, uint64_t index, struct view rows)
{
    struct consensus  *c = context;
    struct state_task *task = &c->members[group].restore;

    (void)rows;    /* the descriptor: they lie in a file */
    task->index = index;
    c->members[group].handed = index;
    post_task(c, task, STATE_RESTORE, group, open_restored);
    courier_handed(c->courier, group, index);
}

void snapshots_tick(struct consensus *c)
{
    EACH_GROUP(c, i) {
        struct member *m = &c->members[i];

        group_hold_log(m->group, m->saving || snapshots_is_wanted(c->config.snapshots, i));
        if (m->fetched && group_takes_snapshot(m->group)) {    /* raft did not want it any more, or has it by now */
            m->fetched = false;
            snapshots_forget(c->config.snapshots, i, m->fetched_times);
        }
    }
}
