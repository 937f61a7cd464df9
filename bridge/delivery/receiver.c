/* receiver.c - see receiver.h. */
#include "bridge/delivery/receiver.h"

#include "bridge/delivery/conduit.h"
#include "bridge/queue/sink.h"
#include "bridge/rules/rule.h"
#include "bridge/sql/record.h"
#include "broker/core/broker.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"

#define INFLOW_FULL (4 * MIB)    /* one record may be larger */
#define ROOM_CHECK_MS 250

/* Of one source. */
struct inflow {
    struct letter  letter;      /* there and back */
    struct conduit   *link;
    struct worker *worker;
    struct buffer  records;     /* { len4 record } not settled yet */
    bool           away;
    bool           stored;
    bool           no_room;     /* its records went to a disk that is still below its reserve */
};

void inflow_take(struct inflow *to, const struct member *columns, size_t count)
{
    const struct value map = { .type = VALUE_MAP, .members = (struct member *)(uintptr_t)columns, .count = count };
    size_t             before = buffer_len(&to->records);

    (void)atomic_fetch_add_explicit(&to->link->received, 1, memory_order_relaxed);
    put_le(&to->records, 0, 4);
    if (!record_put(&to->records, VIEW(""), &map)) {
        to->records.end = to->records.start + before;
        return;
    }
    (void)le_put((uint8_t *)to->records.data + to->records.start + before, buffer_len(&to->records) - before - 4, 4);
}

bool inflow_is_full(const struct inflow *to)
{
    return buffer_len(&to->records) >= INFLOW_FULL;
}

/* ---- on the worker ---- */

static void open_back(struct letter *l, void *owner)
{
    (void)owner;
    CONTAINER_OF(l, struct inflow, letter)->away = false;
}

static void on_held(void *arg, bool stored)
{
    struct inflow *f = arg;

    f->stored = stored;
    f->letter.open = open_back;
    mailbox_post(f->link->mailbox, &f->letter);
}

static void run_rules(struct worker *w, struct inflow *f)
{
    struct cursor c = cursor_of(buffer_view(&f->records));

    while (cursor_left(&c) > 0) {
        struct rule_event event = { .type = EVENT_SOURCE,
                                    .node = w->broker->node_name,
                                    .source = view_of(f->link->id),
                                    .record = read_le_view(&c, 4) };

        rules_run(w, &event);
    }
}

static void open_on_worker(struct letter *l, void *owner)
{
    struct inflow *f = CONTAINER_OF(l, struct inflow, letter);
    struct worker *w = owner;
    struct hold   *h;

    hold_open(w);
    if (rules_want(EVENT_SOURCE))
        run_rules(w, f);
    h = hold_close(w);
    f->no_room = (h || f->no_room) && (sinks_disk_is_full() || publish_disk_is_full(w));
    if (h)
        hold_then(h, on_held, f);
    else
        on_held(f, true);
}

/* ---- on the link's thread ---- */

static void pass_to_worker(struct inflow *to)
{
    to->away = true;
    to->letter.open = open_on_worker;
    mailbox_post(&to->worker->mailbox, &to->letter);
    while (to->away)
        conduit_wait(to->link, clock_monotonic_ms() + 1000);
    buffer_clear(&to->records);
}

bool inflow_settle(struct inflow *to)
{
    if (buffer_len(&to->records) == 0)
        return true;
    pass_to_worker(to);
    return to->stored;
}

static bool is_shared(const struct conduit *l)
{
    return l->type->is_shared && l->type->is_shared(l->handle);
}

/* The actions on a shared connection must go on, because they free the disk. */
static bool stand_by(struct conduit *l, struct inflow *f, char *error, size_t error_size)
{
    bool ok = l->type->stand_by(l->handle, clock_monotonic_ms() + ROOM_CHECK_MS, error, error_size);

    if (!atomic_load(&l->stopping))
        pass_to_worker(f);
    return ok;
}

/* A source cannot refuse a message, so it stops reading instead. All that it has read is stored and acknowledged by now. */
static void await_room(struct conduit *l, struct inflow *f, bool was_paused)
{
    if (!f->no_room || !l->handle || was_paused)
        return;
    log_limited(LOG_WARN, NULL, "source_paused source=%s reason=disk_reserve", l->id);
    if (is_shared(l))
        return;    /* it stands by */
    while (f->no_room && !atomic_load(&l->stopping)) {
        conduit_wait(l, clock_monotonic_ms() + ROOM_CHECK_MS);
        if (!atomic_load(&l->stopping))
            pass_to_worker(f);    /* without records, the worker only looks at the disk */
    }
}

uint64_t receiver_run(struct conduit *l)
{
    struct broker *b = l->owner;
    struct inflow  f = { .link = l, .worker = b->workers[hash_view(view_of(l->id)) % b->worker_count] };
    char           error[200];

    buffer_init(&f.records);
    while (!atomic_load(&l->stopping)) {
        bool paused;

        if (!conduit_up(l)) {
            conduit_wait(l, conduit_retry_ms(l));
            continue;
        }
        error[0] = '\0';
        paused = f.no_room && is_shared(l);
        if (paused ? stand_by(l, &f, error, sizeof(error)) : l->type->receive(l->handle, &f, error, sizeof(error)))
            conduit_worked(l);
        else if (!atomic_load(&l->stopping))
            conduit_failed(l, true, 0, error);
        conduit_wait(l, 0);
        buffer_clear(&f.records);    /* what was not settled comes again */
        await_room(l, &f, paused);
    }
    buffer_fini(&f.records);
    return TASK_ENDED;
}
