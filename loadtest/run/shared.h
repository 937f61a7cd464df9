#pragma once
/*
 * shared.h - the memory that the parent and its worker processes have in common.
 *
 * One mapping, made before the fork. The parent moves `phase` forward; each
 * worker writes its own counters and histograms, which the parent adds up.
 * Everything is relaxed: figures may be a moment old, the phase orders nothing.
 */
#include "broker/lib/base/base.h"
#include "loadtest/report/failures.h"
#include "loadtest/report/histogram.h"

enum phase {
    PHASE_WAIT,
    PHASE_CONNECT,
    PHASE_SUBSCRIBE,
    PHASE_RUN,      /* publishers send until stop_ns or their limit */
    PHASE_DRAIN,    /* nothing new is sent; what is under way arrives */
    PHASE_STORM,    /* --final-storm */
    PHASE_END,      /* DISCONNECT and leave */
};

/* COUNTER(name): one figure of a worker. */
#define COUNTERS(COUNTER)                                                                                              \
    COUNTER(connected)          /* CONNACK with success */                                                             \
    COUNTER(connect_failed)                                                                                            \
    COUNTER(disconnected)       /* connections lost before PHASE_END */                                                \
    COUNTER(subscribed)         /* filters granted */                                                                  \
    COUNTER(subscribe_failed)                                                                                          \
    COUNTER(subscribers_ready)  /* subscribers with all their SUBACKs */                                               \
    COUNTER(sent)               /* PUBLISH */                                                                          \
    COUNTER(acked)              /* PUBACK or PUBCOMP; QoS 0: handed to the kernel counts at once */                    \
    COUNTER(refused)            /* acknowledged with a reason code of 0x80 or more */                                  \
    COUNTER(received)           /* PUBLISH, duplicates included */                                                     \
    COUNTER(duplicates)                                                                                                \
    COUNTER(reordered)                                                                                                 \
    COUNTER(stale)              /* too late to know whether it is a duplicate */                                       \
    COUNTER(misrouted)          /* reached a subscriber it was not for */                                              \
    COUNTER(untracked)          /* without our numbers in the payload */                                               \
    COUNTER(gaps)               /* numbers missing below the highest seen; written at the end */                       \
    COUNTER(dropped)            /* connections that a storm ended */                                                   \
    COUNTER(reconnected)                                                                                               \
    COUNTER(retried)            /* --failover: attempts to reconnect that failed */                                    \
    COUNTER(sessions_lost)      /* --failover: persistent clients that found no session */                             \
    COUNTER(probes)             /* --failover: the last message of each publisher */                                   \
    COUNTER(stormed)            /* workers whose connections the final storm has ended */                              \
    COUNTER(resubscribing)      /* subscribers among those connections */                                              \
    COUNTER(closed)             /* clients that have been shut down in PHASE_END */                                    \
    COUNTER(slow_received)      /* by slow consumers; not part of `received` */                                        \
    COUNTER(slow_disconnected)  /* slow consumers that the broker sent away */                                         \
    COUNTER(pings)                                                                                                     \
    COUNTER(pongs)                                                                                                     \
    COUNTER(bytes_sent)                                                                                                \
    COUNTER(bytes_received)                                                                                            \
    COUNTER(protocol_errors)

struct counters {
#define COUNTER(name) _Atomic uint64_t name;
    COUNTERS(COUNTER)
#undef COUNTER
};

/* Only the owning worker writes, so this is a plain add that readers may watch. */
static inline void counter_add(_Atomic uint64_t *c, uint64_t n)
{
    atomic_store_explicit(c, atomic_load_explicit(c, memory_order_relaxed) + n, memory_order_relaxed);
}

struct worker_stats {
    struct counters  counters;
    _Atomic uint64_t finished;     /* the worker has written its last figure */
    _Atomic uint64_t first_ns;     /* when the first PUBLISH was received, and the last; 0: none */
    _Atomic uint64_t last_ns;
    struct histogram latency;      /* scheduled (open loop) or sent (closed loop) until received */
    struct histogram ack;          /* the same until acknowledged; QoS 1 and 2 */
    struct histogram connect;      /* connect() until CONNACK */
    struct histogram late;         /* how far the generator itself was behind its schedule */
    struct histogram reconnect;    /* start of a storm until CONNACK */
    struct histogram stayed;       /* --failover: latency after the failure, between clients of the other nodes */
    struct failures  failures;
};

struct publisher_stats {
    _Atomic uint64_t delivered;    /* over all subscribers and processes */
};

struct shared {
    _Atomic uint32_t        phase;
    _Atomic uint64_t        start_ns;      /* of PHASE_RUN; monotonic */
    _Atomic uint64_t        measure_ns;    /* what is scheduled before is warm-up */
    _Atomic uint64_t        stop_ns;
    _Atomic uint64_t        failure_ns;    /* --failover: when the first connection was lost; 0: none was */
    struct worker_stats    *workers;
    struct publisher_stats *publishers;
};

/* NULL when the system has no memory for it. Never unmapped: the process ends. */
struct shared *shared_map(uint32_t workers, uint32_t publishers);
/* All workers' counters together. */
void shared_sum(const struct shared *s, uint32_t workers, struct counters *out);

static inline enum phase shared_phase(const struct shared *s)
{
    return (enum phase)atomic_load_explicit(&s->phase, memory_order_relaxed);
}
