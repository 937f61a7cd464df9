/* sent_reports.c - see sent_reports.h. */
#include "bridge/edge_node/sent_reports.h"

#include "bridge/edge_node/edge_node.h"
#include "bridge/edge_node/reporter.h"
#include "bridge/queue/sink.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/lib/base/cursor.h"
#include "broker/lib/base/little_endian.h"

constexpr unsigned MEMORY_PARTS = 16;
constexpr uint64_t MAX_BYTES = 10 * MIB;
constexpr size_t   REPORTS_PER_CALL = 1000; /* so that the worker's clients do not wait */

void sent_reports_fini(struct sent_reports *s)
{
    buffer_fini(&s->_reports);
}

/* Forgets the oldest until the rest is no older and no larger than that. */
static void forget_oldest(struct sent_reports *s, uint64_t sent_ms, size_t max_bytes)
{
    while (buffer_len(&s->_reports) > 0) {
        struct cursor c = cursor_of(buffer_view(&s->_reports));

        if (read_le(&c, 8) >= sent_ms && buffer_len(&s->_reports) <= max_bytes)
            return;
        (void)read_le_view(&c, 4);
        buffer_consume(&s->_reports, buffer_len(&s->_reports) - cursor_left(&c));
    }
}

void sent_reports_add(struct sent_reports *s, struct view report, uint64_t now_ms)
{
    put_le(&s->_reports, now_ms, 8);
    put_le_view(&s->_reports, report, 4);
    forget_oldest(s, 0, memory_share(MEMORY_PARTS, MAX_BYTES));
}

void sent_reports_forget_before(struct sent_reports *s, uint64_t sent_ms)
{
    forget_oldest(s, sent_ms, SIZE_MAX);
}

/* A full queue counts and reports what it drops. */
static void requeue_some(struct worker *w, void *reports)
{
    struct cursor *c = reports;

    for (size_t i = 0; i < REPORTS_PER_CALL && cursor_left(c) > 0; i++) {
        struct value record;

        (void)read_le(c, 8);
        record = value_string(read_le_view(c, 4));
        (void)sink_put(w, sink_of(VIEW(EDGE_ACTION)), VIEW(""), &record);
    }
}

void sent_reports_requeue(struct sent_reports *s)
{
    for (struct cursor c = cursor_of(buffer_view(&s->_reports)); cursor_left(&c) > 0;)
        reporter_call_and_wait(requeue_some, &c);
    sent_reports_fini(s);
}
