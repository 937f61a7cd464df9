/* tables.c - requests to the tables, readers and watchers. */
#include "cluster/tables/tables.h"

#include <poll.h>
#include <semaphore.h>
#include <stdlib.h>
#include <time.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/disk_failure.h"
#include "cluster/consensus/cluster.h"
#include "cluster/tables/tables_parts.h"

enum {
    ROW_HEAD = 9,              /* condition, what, table, two lengths */
    BARRIER_TRIES = 5,
    LEADER_MS = 10000,         /* what waiting requests together give a group to find a leader */
    LEADER_STEP_MS = 50,
    SERIES_GAP_MS = 1000,      /* a refusal this long after the last one begins a new wait */
};

_Static_assert(TABLES_REQUEST_MAX + COMMAND_HEAD + 1 <= PROPOSAL_MAX, "a request is one command of one entry");

/* ---- reading ---- */

bool tables_get(struct tables *t, enum tables_id table, struct view key, struct buffer *value)
{
    const struct row *r;

    buffer_clear(value);
    (void)pthread_rwlock_rdlock(&t->lock);
    r = tables_find(t, (uint8_t)table, key);
    if (r)
        buffer_append_view(value, row_value(r));
    (void)pthread_rwlock_unlock(&t->lock);
    return r != NULL;
}

size_t tables_count(struct tables *t, enum tables_id table)
{
    size_t n;

    (void)pthread_rwlock_rdlock(&t->lock);
    n = t->maps[table].count;
    (void)pthread_rwlock_unlock(&t->lock);
    return n;
}

uint64_t tables_index(const struct tables *t)
{
    return atomic_load_explicit(&t->index, memory_order_acquire);
}

bool tables_are_led_here(const struct tables *t)
{
    return cluster_leads(t->cluster, t->machine.group);
}

void tables_each(struct tables *t, enum tables_id table, struct view prefix, const struct view *after,
                 tables_row_fn *fn, void *arg)
{
    struct row_cursor c;
    const struct row *r;

    (void)pthread_rwlock_rdlock(&t->lock);
    c = row_map_seek(&t->maps[table].rows, after && key_compare(*after, prefix) > 0 ? *after : prefix);
    for (; (r = row_cursor_row(&c)) != NULL && view_starts_with(row_key(r), prefix); row_cursor_next(&c)) {
        if (r->deleted || (after && view_eq(row_key(r), *after)))
            continue;
        if (!fn(arg, row_key(r), row_value(r)))
            break;
    }
    (void)pthread_rwlock_unlock(&t->lock);
}

/* ---- watching ---- */

struct watch_letter {
    struct letter          letter;
    struct tables         *tables;
    struct tables_watcher *watcher;
    enum tables_id         table;
    sem_t                  told;
};

/* On the state thread: rows change here alone, so no lock is needed to read them. */
static void open_watch(struct letter *l, void *owner)
{
    struct watch_letter    *x = CONTAINER_OF(l, struct watch_letter, letter);
    struct tables_watcher **end = &x->tables->watchers[x->table];
    struct row_cursor       c = row_map_seek(&x->tables->maps[x->table].rows, VIEW(""));
    const struct row       *r;
    (void)owner;

    for (; (r = row_cursor_row(&c)) != NULL; row_cursor_next(&c)) {
        struct view value = row_value(r);

        if (!r->deleted)
            x->watcher->changed(x->watcher->arg, row_key(r), &value);
    }
    while (*end)
        end = &(*end)->next;
    *end = x->watcher;
    (void)sem_post(&x->told);
}

void tables_watch(struct tables *t, enum tables_id table, tables_changed_fn *changed, void *arg)
{
    struct watch_letter x = { .letter.open = open_watch, .tables = t, .table = table };

    x.watcher = mem_zalloc(sizeof(*x.watcher));
    x.watcher->changed = changed;
    x.watcher->arg = arg;
    (void)sem_init(&x.told, 0, 0);
    cluster_post_state(t->cluster, &x.letter);
    while (sem_wait(&x.told) != 0) {}
    (void)sem_destroy(&x.told);
}

/* ---- requests ---- */

struct tables_request {
    struct proposal proposal;
    struct answer   answer;
    struct buffer   command;
    bool            too_large;
    bool            persists;
    bool            must_be_stored; /* it has rows that are more than the state of a running process */
    tables_done_fn *done;
    void           *arg;
};

struct tables_request *tables_request_new(void)
{
    struct tables_request *r = mem_zalloc(sizeof(*r));

    buffer_init(&r->command);
    put_le(&r->command, 0, COMMAND_HEAD);    /* its length, known at the end */
    put_le(&r->command, TABLES_CHANGE, 1);
    return r;
}

void tables_request_persist(struct tables_request *r)
{
    r->persists = true;
}

void tables_request_free(struct tables_request *r)
{
    buffer_fini(&r->command);
    free(r);
}

bool tables_request_has_room(const struct tables_request *r, size_t key_len, size_t value_len)
{
    return buffer_len(&r->command) + ROW_HEAD + key_len + value_len <= TABLES_REQUEST_MAX;
}

/* False: the row is left out, and the whole request will be refused. */
static bool fits(struct tables_request *r, enum tables_id table, struct view key, size_t value_len)
{
    if (key.len <= TABLES_KEY_MAX && value_len <= TABLES_VALUE_MAX && tables_request_has_room(r, key.len, value_len))
        return true;
    if (!r->too_large)
        log_warn(NULL,
                 "table_row_too_large table=%u key_bytes=%zu key_limit=%u value_bytes=%zu value_limit=%u "
                 "request_bytes=%zu request_limit=%u",
                 table, key.len, TABLES_KEY_MAX, value_len, TABLES_VALUE_MAX, buffer_len(&r->command),
                 TABLES_REQUEST_MAX);
    r->too_large = true;
    return false;
}

static void put_row_head(struct tables_request *r, enum tables_if condition, enum tables_what what,
                         enum tables_id table, struct view key)
{
    r->must_be_stored |= table != TABLES_LOGINS && table != TABLES_EXCLUSIVE;
    put_le(&r->command, condition, 1);
    put_le(&r->command, what, 1);
    put_le(&r->command, table, 1);
    put_le_view(&r->command, key, 2);
}

void tables_request_put(struct tables_request *r, enum tables_id table, enum tables_if condition, struct view key,
                        struct view value)
{
    if (!fits(r, table, key, value.len))
        return;
    put_row_head(r, condition, TABLES_PUT, table, key);
    put_le_view(&r->command, value, 4);
}

void tables_request_delete(struct tables_request *r, enum tables_id table, enum tables_if condition, struct view key)
{
    if (fits(r, table, key, 0))
        put_row_head(r, condition, TABLES_DELETE, table, key);
}

static enum status outcome(const struct tables_request *r)
{
    return r->proposal.status == ST_OK ? r->answer.status : r->proposal.status;
}

static void open_answered(struct letter *l, void *owner)
{
    struct tables_request *r = CONTAINER_OF(proposal_of(l), struct tables_request, proposal);

    r->done(r->arg, outcome(r), owner);
    tables_request_free(r);
}

static void propose(struct tables *t, struct tables_request *r, struct mailbox *reply_to,
                    void (*answered)(struct letter *l, void *owner))
{
    size_t len = buffer_len(&r->command) - COMMAND_HEAD;

    (void)le_put((uint8_t *)r->command.data + r->command.start, len, COMMAND_HEAD);
    r->answer = (struct answer){ .status = ST_OK };
    r->proposal = (struct proposal){ .group = t->machine.group,
                                     .count = 1,
                                     .commands = buffer_view(&r->command),
                                     .answers = &r->answer,
                                     .again = r->persists,
                                     .reply_to = reply_to,
                                     .answered = answered };
    if (!r->too_large && tables_fit_in_memory(t, view_skip(r->proposal.commands, COMMAND_HEAD + 1))) {
        cluster_propose(t->cluster, &r->proposal);
        return;
    }
    r->proposal.status = ST_LIMIT;
    r->proposal.letter.open = answered;
    mailbox_post(reply_to, &r->proposal.letter);
}

void tables_commit(struct tables *t, struct tables_request *r, struct mailbox *reply_to, tables_done_fn *done,
                   void *arg)
{
    r->done = done;
    r->arg = arg;
    propose(t, r, reply_to, open_answered);
}

/* ---- waiting ---- */

/* Kept until the tables are closed: who answered may still be about to wake it. */
struct tables_waiter {
    struct tables_waiter *next;
    struct mailbox        mailbox;
};

static struct tables_waiter *take_waiter(struct tables *t)
{
    struct tables_waiter *w;

    (void)pthread_mutex_lock(&t->waiters_lock);
    w = t->waiters;
    if (w)
        t->waiters = w->next;
    (void)pthread_mutex_unlock(&t->waiters_lock);
    if (w)
        return w;
    w = mem_zalloc(sizeof(*w));
    if (mailbox_init(&w->mailbox))
        return w;
    free(w);
    return NULL;
}

static void give_waiter_back(struct tables *t, struct tables_waiter *w)
{
    (void)pthread_mutex_lock(&t->waiters_lock);
    w->next = t->waiters;
    t->waiters = w;
    (void)pthread_mutex_unlock(&t->waiters_lock);
}

void tables_free_waiters(struct tables *t)
{
    while (t->waiters) {
        struct tables_waiter *w = t->waiters;

        t->waiters = w->next;
        mailbox_fini(&w->mailbox);
        free(w);
    }
}

static void open_waited(struct letter *l, void *owner)
{
    (void)l;
    *(bool *)owner = true;
}

static void wait_for_answer(struct mailbox *m)
{
    bool answered = false;

    while (!answered) {
        struct pollfd fd = { .fd = m->event_fd, .events = POLLIN };

        if (mailbox_may_sleep(m)) {
            (void)poll(&fd, 1, -1);
            mailbox_woken(m);
            mailbox_clear_event(m);
        }
        (void)mailbox_drain(m, &answered);
    }
}

/*
 * Requests share one wait for a leader. Callers queue for a few threads, so with a wait of its own for each request the
 * queue would only grow, and would hold up reads.
 */
static bool should_try_again(struct tables *t, enum status st)
{
    uint64_t now_ms;
    bool     has_time;

    (void)pthread_mutex_lock(&t->waiters_lock);
    now_ms = clock_monotonic_ms();
    if (t->refused_ms == 0 || now_ms > t->refused_ms + SERIES_GAP_MS)
        t->leaderless_since_ms = now_ms;
    t->refused_ms = st == ST_AGAIN ? now_ms : 0;
    has_time = now_ms - t->leaderless_since_ms < LEADER_MS;
    (void)pthread_mutex_unlock(&t->waiters_lock);
    return st == ST_AGAIN && has_time;
}

enum status tables_commit_wait(struct tables *t, struct tables_request *r)
{
    uint64_t              until_ms = clock_monotonic_ms() + LEADER_MS;
    struct tables_waiter *w = take_waiter(t);
    enum status           st = ST_IO;

    while (w && !(r->must_be_stored && disk_has_failed())) {
        propose(t, r, &w->mailbox, open_waited);
        wait_for_answer(&w->mailbox);
        st = outcome(r);
        if (!should_try_again(t, st) || clock_monotonic_ms() >= until_ms)
            break;
        (void)nanosleep(&(struct timespec){ 0, LEADER_STEP_MS * 1000000L }, NULL);
    }
    if (r->must_be_stored && disk_has_failed())
        st = ST_IO;
    if (w)
        give_waiter_back(t, w);
    tables_request_free(r);
    return st;
}

/* ---- one row ---- */

static struct tables_request *one_put(enum tables_id table, struct view key, struct view value)
{
    struct tables_request *r = tables_request_new();

    tables_request_put(r, table, TABLES_ALWAYS, key, value);
    return r;
}

static struct tables_request *one_delete(enum tables_id table, struct view key)
{
    struct tables_request *r = tables_request_new();

    tables_request_delete(r, table, TABLES_ALWAYS, key);
    return r;
}

void tables_put(struct tables *t, enum tables_id table, struct view key, struct view value, struct mailbox *reply_to,
                tables_done_fn *done, void *arg)
{
    tables_commit(t, one_put(table, key, value), reply_to, done, arg);
}

void tables_delete(struct tables *t, enum tables_id table, struct view key, struct mailbox *reply_to,
                   tables_done_fn *done, void *arg)
{
    tables_commit(t, one_delete(table, key), reply_to, done, arg);
}

enum status tables_put_wait(struct tables *t, enum tables_id table, struct view key, struct view value)
{
    return tables_commit_wait(t, one_put(table, key, value));
}

enum status tables_delete_wait(struct tables *t, enum tables_id table, struct view key)
{
    return tables_commit_wait(t, one_delete(table, key));
}

/* Deleting a row that never exists changes nothing, so it can be repeated after an election. */
enum status tables_barrier_wait(struct tables *t)
{
    enum status st = ST_IN_DOUBT;

    for (unsigned tries = 0; tries < BARRIER_TRIES && st == ST_IN_DOUBT; tries++)
        st = tables_delete_wait(t, TABLES_CONFIG, VIEW("settled"));
    return st;
}

struct deletion {
    struct tables_request *request;
    enum tables_id         table;
    size_t                 count;
};

static bool add_to_deletion(void *arg, struct view key, struct view value)
{
    struct deletion *d = arg;

    (void)value;
    if (!tables_request_has_room(d->request, key.len, 0))
        return false;
    tables_request_delete(d->request, d->table, TABLES_ALWAYS, key);
    d->count++;
    return true;
}

enum status tables_delete_all_wait(struct tables *t, enum tables_id table, struct view prefix)
{
    enum status st = ST_OK;

    while (st == ST_OK) {
        struct deletion d = { .request = tables_request_new(), .table = table };

        tables_each(t, d.table, prefix, NULL, add_to_deletion, &d);
        if (d.count == 0) {
            tables_request_free(d.request);
            break;
        }
        st = tables_commit_wait(t, d.request);
    }
    return st;
}
