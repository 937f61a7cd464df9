#pragma once
/*
 * trace.h - what happened in a run: the last events are kept, all are hashed,
 * and with --trace each is printed. Equal seeds give equal bytes.
 *
 * A violated invariant ends the process here, with the seed, the step, the
 * invariant and the last events.
 */
#include "broker/lib/base/base.h"
#include "tests/sim/timeline.h"

#define TRACE_KEPT  256u
#define TRACE_NO_ID UINT64_MAX

enum trace_kind {
#define TRACE(name, text, first, second, third) TRACE_##name,
#include "tests/sim/trace.def"
#undef TRACE
    TRACE_KINDS
};

struct trace_event {
    uint64_t at_us;
    uint64_t values[3];
    uint16_t kind;
    uint8_t  node;
    uint16_t group;
};

struct trace {
    const struct timeline *timeline;
    uint64_t               seed;
    uint64_t               count;
    uint64_t               hash;
    bool                   print;       /* each event at once, to stdout */
    bool                   quiet;       /* no report of a violation: it was asked for */
    bool                   brief;       /* a report without the last events */
    struct trace_event     kept[TRACE_KEPT];
};

/* How a process that found a violation ends. */
#define EXIT_VIOLATION 3

void trace_init(struct trace *t, const struct timeline *timeline, uint64_t seed, bool print);
void trace_note(struct trace *t, enum trace_kind kind, unsigned node, unsigned group, uint64_t a, uint64_t b,
                uint64_t c);
/* The invariant's name, and what is wrong. */
void trace_fail(struct trace *t, const char *invariant, const char *fmt, ...) PRINTF_LIKE(3, 4)
    __attribute__((noreturn));
