/* intake.c - records that another node hands over go to the queues of this one: handover.h. */
#include <stdlib.h>

#include "bridge/queue/handover.h"
#include "bridge/queue/local_records.h"
#include "bridge/queue/queue_export.h"
#include "bridge/queue/sink.h"
#include "broker/core/broker.h"
#include "broker/core/peers/node_ask.h"
#include "broker/core/peers/node_departure.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"

/* A question on its way to a worker. */
struct intake {
    struct letter  letter;
    struct broker *broker;
    uint64_t       from, number;
    size_t         len;
    char           bytes[];
};

static node_serve_fn *servers[INTAKE_QUESTIONS];

static void answer(struct intake *i, enum intake_answer a)
{
    const char byte = (char)a;

    if (!i->broker->stopped)    /* else the links have ended */
        node_answer(i->broker->record_asks, i->from, i->number, (struct view){ &byte, 1 });
    free(i);
}

static void on_held(void *arg, bool stored)
{
    answer(arg, stored ? INTAKE_TAKEN : INTAKE_NOBODY);
}

static void take_records(struct worker *w, struct sink *s, struct cursor *c)
{
    while (cursor_left(c) > 0)
        sink_take(w, s, read_le_view(c, 4));
}

static void take_aside(struct worker *w, struct sink *s, struct cursor *c)
{
    struct queue_failure f = { .first_ms = read_le(c, 6) };

    f.last_ms = read_le(c, 6);
    f.attempts = (uint32_t)read_le(c, 4);
    f.reason = read_le_view(c, 2);
    f.record = (struct view){ (const char *)c->p, cursor_left(c) };
    sink_take_aside(w, s, &f);
}

/* Who drops what is oldest has always room for more. */
static bool is_full(struct sink *s)
{
    return sink_is_blocked(s) || (atomic_load(&s->full) && atomic_load(&s->overflow) != SINK_DROP_OLDEST);
}

static void open_on_worker(struct letter *l, void *owner)
{
    struct intake       *i = CONTAINER_OF(l, struct intake, letter);
    struct worker       *w = owner;
    struct cursor        c = cursor_of((struct view){ i->bytes, i->len });
    enum intake_question what = (enum intake_question)read_u8(&c);
    struct sink         *s = sink_of(read_le_view(&c, 2));
    struct hold         *h;

    if (is_full(s)) {
        answer(i, INTAKE_FULL);
        return;
    }
    hold_open(w);
    if (what == INTAKE_RECORDS)
        take_records(w, s, &c);
    else
        take_aside(w, s, &c);
    h = hold_close(w);
    if (h)
        hold_then(h, on_held, i);
    else
        on_held(i, true);
}

/* All of a queue go the same way, so they keep their order. */
static void on_question(void *context, uint64_t from, uint64_t number, struct view bytes)
{
    struct broker       *b = context;
    struct cursor        c = cursor_of(bytes);
    enum intake_question what = (enum intake_question)read_u8(&c);
    struct view          queue = read_le_view(&c, 2);
    struct intake       *i;

    if (what == INTAKE_READ) {
        queue_export_serve(b, from, number, view_skip(bytes, 1));
        return;
    }
    if (what == INTAKE_COUNT) {
        local_records_serve(b, from, number);
        return;
    }
    if (what < INTAKE_QUESTIONS && servers[what]) {
        servers[what](b, from, number, view_skip(bytes, 1));
        return;
    }
    i = mem_alloc(sizeof(*i) + bytes.len);
    *i = (struct intake){ .letter.open = open_on_worker, .broker = b, .from = from, .number = number, .len = bytes.len };
    memcpy(i->bytes, bytes.p, bytes.len);
    if (what == INTAKE_HELLO) {
        answer(i, INTAKE_TAKEN);
    } else if ((what == INTAKE_RECORDS || what == INTAKE_ASIDE) && queue.len > 0) {
        mailbox_post(&b->workers[hash_view(queue) % b->worker_count]->mailbox, &i->letter);
    } else {
        log_limited(LOG_WARN, NULL, "handover_not_understood site=%016llx what=%u", (unsigned long long)from, what);
        answer(i, INTAKE_NOBODY);
    }
}

void intake_set_server(enum intake_question what, node_serve_fn *serve)
{
    servers[what] = serve;
}

void intake_start(struct broker *b)
{
    node_asks_serve(b->record_asks, on_question, b);
    departure_set_records_check(local_records_allow_stop);
}

void intake_stop(struct broker *b)
{
    node_asks_serve(b->record_asks, NULL, NULL);
}
