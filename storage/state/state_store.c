/* state_store.c - the applied state of all groups: one database, one checkpoint thread. */
#include "storage/state/state_store.h"

#include <poll.h>
#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/priority.h"
#include "storage/db/db.h"
#include "storage/db/disk_reserve.h"
#include "storage/state/loaded_bytes.h"
#include "storage/state/removal.h"
#include "storage/state/rows.h"

struct state_store {
    struct state_db *db;
    uint32_t         newest_generation;    /* given out */
    uint32_t         newest_asked;         /* of a checkpoint that was asked for */
    bool             stepwise;
    bool             yields;
    atomic_uint      unwritten;            /* checkpoints that the thread has not finished */
    struct loaded_bytes loaded;

    struct list      waiting;              /* stepwise: jobs, oldest first */

    struct mailbox   jobs;                 /* of the checkpoint thread */
    struct letter    stop;
    bool             stopping;             /* checkpoint thread */
    uint64_t         reclaimed_ms;         /* likewise; monotonic */
    pthread_t        thread;
    void (*before_checkpoint)(void *arg);
    void *arg;
};

/* ---- the job -------------------------------------------------------------------------------------------------------- */

static void open_done(struct letter *l, void *owner)
{
    struct checkpoint *c = CONTAINER_OF(l, struct checkpoint, _letter);

    (void)owner;
    c->done(c);
}

static void finish(struct checkpoint *c)
{
    if (!c->reply) {
        c->done(c);
        return;
    }
    c->_letter.open = open_done;
    mailbox_post(c->reply, &c->_letter);    /* now the state thread's */
}

/* ---- the thread ----------------------------------------------------------------------------------------------------- */

static void open_job(struct letter *l, void *owner)
{
    struct checkpoint  *c = CONTAINER_OF(l, struct checkpoint, _letter);
    struct state_store *s = owner;

    if (s->before_checkpoint)
        s->before_checkpoint(s->arg);
    if (disk_has_failed()) /* it may hold entries that the log has not stored */
        disk_failure_park_thread();
    while (checkpoint_advance(c))
        ;
    finish(c);
    atomic_fetch_sub(&s->unwritten, 1);
}

static void open_stop(struct letter *l, void *owner)
{
    struct state_store *s = owner;

    (void)l;
    s->stopping = true;
}

static void reclaim_rows(struct state_store *s)
{
    s->db->ops->reclaim(s->db);
    s->reclaimed_ms = clock_monotonic_ms();
}

static bool is_reclaim_due(const struct state_store *s)
{
    enum { EVERY_MS = 60000 };

    return !s->stopping &&
           (disk_reserve_wants_space_back(s->db->reserve) || clock_monotonic_ms() - s->reclaimed_ms >= EVERY_MS);
}

/* Checkpoints free what was made among smaller things that stay: filters, sessions. When none has come for a while, what
 * lies between these is given back, and so is what the database holds of the newest. */
static void *checkpoint_thread(void *arg)
{
    enum { QUIET_MS = 15000 };
    struct state_store *s = arg;
    bool                has_freed = false;

    if (s->yields)
        thread_give_way();
    while (!s->stopping) {
        struct pollfd ready = { .fd = s->jobs.event_fd, .events = POLLIN };

        if (mailbox_may_sleep(&s->jobs)) {
            if (poll(&ready, 1, has_freed ? QUIET_MS : -1) == 0) {
                reclaim_rows(s);
                s->db->ops->rest(s->db);
                mem_give_back();
                has_freed = false;
            }
            mailbox_clear_event(&s->jobs);
            mailbox_woken(&s->jobs);
        }
        if (mailbox_drain(&s->jobs, s) == 0)
            continue;
        has_freed = true;
        if (is_reclaim_due(s))
            reclaim_rows(s);
    }
    return NULL;
}

static enum status start_thread(struct state_store *s)
{
    s->stop.open = open_stop;
    if (thread_start(&s->thread, "checkpoint", checkpoint_thread, s))
        return ST_OK;
    return ST_IO;
}

static void stop_thread(struct state_store *s)
{
    mailbox_post(&s->jobs, &s->stop);
    (void)pthread_join(s->thread, NULL);
}

/* ---- open and close ------------------------------------------------------------------------------------------------- */

/* What a crash between files and batch left behind. */
static enum status recover(struct state_store *s)
{
    enum status st = state_generation_get(s->db, &s->newest_generation);

    s->newest_asked = s->newest_generation;
    return st == ST_OK ? body_drop_orphans(s->db, s->newest_generation) : st;
}

static void store_free(struct state_store *s)
{
    if (s->db)
        s->db->ops->close(s->db);
    mailbox_fini(&s->jobs);
    free(s);
}

static enum status store_start(struct state_store *s)
{
    enum status st = recover(s);

    return st == ST_OK && !s->stepwise ? start_thread(s) : st;
}

static struct state_store *store_new(bool stepwise)
{
    struct state_store *s = mem_zalloc(sizeof(*s));

    s->stepwise = stepwise;
    list_init(&s->waiting);
    if (!mailbox_init(&s->jobs))
        state_db_fatal("make a mailbox", ST_IO);
    return s;
}

enum status state_store_open(const struct state_store_options *o, struct state_store **out)
{
    struct state_store *s = store_new(o->stepwise);
    enum status         st = state_db_open(&o->db, &s->db);

    s->before_checkpoint = o->before_checkpoint;
    s->arg = o->arg;
    s->yields = o->yields;
    if (s->yields)
        db_compactions_yield();
    if (st == ST_OK)
        st = store_start(s);
    if (st != ST_OK) {
        store_free(s);
        return st;
    }
    *out = s;
    return ST_OK;
}

struct state_store *state_store_open_memory(void)
{
    struct state_store *s = store_new(true);

    s->db = state_db_open_memory((struct value_cipher){ 0 });
    return s;
}

void state_store_close(struct state_store *s)
{
    if (!s)
        return;
    if (!s->stepwise)
        stop_thread(s);
    store_free(s);
}

struct state_db *state_store_db(struct state_store *s)
{
    return s->db;
}

enum status state_store_image(struct state_store *s, uint16_t group, struct state_image *out)
{
    return state_image_get(s->db, group, out);
}

/* ---- checkpoints ---------------------------------------------------------------------------------------------------- */

uint32_t state_store_newest_generation(const struct state_store *s)
{
    return s->newest_generation;
}

uint32_t state_store_next_generation(struct state_store *s)
{
    return ++s->newest_generation;
}

void state_store_checkpoint(struct state_store *s, struct checkpoint *c)
{
    assert(rows_is_frozen(c->rows) && c->done);
    if (c->generation > 0) {    /* what is above the recorded one is an orphan, so they are recorded in their order */
        assert(c->generation > s->newest_asked && c->generation <= s->newest_generation);
        s->newest_asked = c->generation;
    }
    c->_db = s->db;
    c->_step = CHECKPOINT_BODIES;
    if (s->stepwise) {
        list_push_back(&s->waiting, &c->_link);
        return;
    }
    c->_letter.open = open_job;
    atomic_fetch_add(&s->unwritten, 1);
    mailbox_post(&s->jobs, &c->_letter);
}

/* It polls, because a failed disk parks the checkpoint thread without a signal. */
bool state_store_await_checkpoints(struct state_store *s)
{
    assert(!s->stepwise);
    while (atomic_load(&s->unwritten) > 0) {
        if (disk_has_failed())
            return false;
        (void)poll(NULL, 0, 1);
    }
    return true;
}

struct loaded_bytes *state_store_loaded_bytes(struct state_store *s)
{
    return &s->loaded;
}

static void open_removal(struct letter *l, void *owner)
{
    struct removal           *r = CONTAINER_OF(l, struct removal, _letter);
    const struct state_store *s = owner;

    if (r->begin)
        r->begin(r);
    removal_run(r, s->db);
    r->done(r);    /* now its owner's */
}

void state_store_remove(struct state_store *s, struct removal *r)
{
    assert(!s->stepwise);
    r->_letter.open = open_removal;
    mailbox_post(&s->jobs, &r->_letter);
}

bool state_store_step(struct state_store *s)
{
    struct node       *first = list_first(&s->waiting);
    struct checkpoint *c;

    assert(s->stepwise);
    if (!first)
        return false;
    c = NODE_OWNER(first, struct checkpoint, _link);
    if (!checkpoint_advance(c)) {
        list_remove(&c->_link);
        finish(c);
    }
    return true;
}

void state_store_crash(struct state_store *s)
{
    assert(s->stepwise);
    list_init(&s->waiting);
    if (recover(s) != ST_OK)
        state_db_fatal("recover", ST_CORRUPT);
}
