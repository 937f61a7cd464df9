#pragma once
/*
 * sink.h - an action of the configuration, as rules and workers see it: somewhere to put records.
 *
 *   worker                                   replication.h: which queue      sender.c
 *   sink_put ─► outbox ── end of the turn ─► on disk ── queue of the sink ─► server
 *                  └── holds (broker/core/receipts/hold.h) ◄──┘  then the publisher is told
 *
 * A sink is there as soon as a rule or the configuration names it, and stays: a
 * rule that is being replaced may still hold it. Without settings it is out of service.
 *
 * Threads    as the functions say. Fields: any, but for those of main.
 */
#include "bridge/queue/sender_fitness.h"
#include "bridge/sql/sql.h"
#include "broker/lib/base/pace.h"
#include "broker/lib/base/status.h"
#include "storage/queue/queues.h"

struct broker;
struct conf;
struct cluster;
struct hold;
struct shared_members;
struct worker;

enum sink_overflow { SINK_BACKPRESSURE, SINK_DROP_OLDEST, SINK_DROP_NEW, SINK_ISOLATE, SINK_AUTO };

/* What it does with one more record. */
enum sink_room {
    SINK_HAS_ROOM,
    SINK_TAKES_NOTHING, /* it is out of service, or its policy drops the record */
    SINK_IS_ISOLATED,   /* full: the publisher is refused unless the message has other receivers */
    SINK_REFUSES,       /* full: the publisher is refused */
};

/* EMQX's names: dots are underscores here. Ours: publishes that the full queue held back, records that another node got,
 * records that were sent at QoS 0 and may have been lost with their connection, and lines that disk_log has deleted. */
/* clang-format off */
#define SINK_COUNTERS(C)                                                                                            \
    C(matched) C(received) C(success) C(failed) C(dropped) C(dropped_queue_full) C(dropped_expired)                 \
    C(dropped_other) C(dropped_resource_not_found) C(dropped_resource_stopped) C(retried) C(retried_success)        \
    C(retried_failed) C(late_reply) C(held_back) C(handed_over) C(aggregated_upload_success)                        \
    C(aggregated_upload_failure) C(unconfirmed) C(rotated_away)
/* clang-format on */

/* Defaults of resource_opts.stall_alarm_after and age_alarm_after, also for a queue without an action. */
enum { SINK_STALL_ALARM_MS = 60 * 1000, SINK_AGE_ALARM_MS = 10 * 60 * 1000 };

/* What data_path_alarms.c saw last. Thread: worker 0. */
struct sink_watch {
    uint64_t left, dropped;                  /* records so far */
    uint64_t moved_ms, dropping_until_ms;    /* monotonic */
    bool     was_orphaned;
    unsigned alarms;                         /* a bit for each active one */
};

/* Records, or their bytes, that this node has taken for a sink and that may not be in its queue yet. */
struct sink_incoming {
    atomic_ullong amount;
    atomic_ullong ceiling; /* of the queue with them. It keeps those that have just arrived from counting twice. */
};

struct sink {
    struct sink   *next;
    const char    *id;            /* "http:plant" */
    bool           is_rule_input; /* no action: the input queue of a rule with state (QUEUE_OF_RULE) */
    struct queue  *queue;         /* the local one; NULL until the store is open */
    /* replication.h */
    struct queue   address;       /* of the replicated queue */
    struct queue *_Atomic replica;
    atomic_bool    may_replicate; /* the settings allow it */
    atomic_bool    replicates;    /* new records go to the replicated queue */
    atomic_ullong  local_in_flight, unconfirmed_bytes;    /* proposed to the local and to the replicated queue */
    atomic_ullong  paused_until_ms;                       /* monotonic */
    atomic_bool    has_own_records;                       /* the local queue may hold some: own_records.h */
    atomic_ullong  own_reserve_bytes;                     /* of those that it took while the disk was full */
    bool           warned_unreplicated;                   /* worker 0's */
    atomic_bool    in_service;    /* it has settings, and they are not disabled */
    atomic_bool    is_known;      /* it has settings */
    atomic_bool    stores_points; /* connector_type.stores_points */
    atomic_uint    overflow;      /* enum sink_overflow */
    atomic_ullong  max_records, max_bytes;    /* UINT64_MAX: no limit */
    atomic_ullong  short_disk_bytes;          /* its limit from step 3 of storage/db/give_way.h on; 0: none */
    struct sink_incoming incoming_records, incoming_bytes;
    atomic_ullong  stall_alarm_ms, age_alarm_ms;
    struct sink_watch watch;
    atomic_bool    full;
    atomic_bool    lacks_space;   /* it is full because of its limits or a disk, not just for want of a leader */
    atomic_ullong  ring_bytes;    /* with drop_oldest: disk_share_ring_bytes() */
    atomic_uint    inflight;      /* records being sent */
    atomic_bool    sending;       /* a sender reads the local queue: handover.h */
#define COUNTER(name) atomic_ullong name;
    SINK_COUNTERS(COUNTER)
#undef COUNTER
    struct pace    pace;          /* of `matched` */
    atomic_ullong  delivered_ms;  /* monotonic, of the latest `success`; 0: none */
    atomic_bool    is_unreachable; /* this node has tried to reach the target, and has failed */
    struct sender_fitness fitness; /* of sinks_sample() */
};

static inline void sink_count(atomic_ullong *counter, uint64_t n)
{
    (void)atomic_fetch_add_explicit(counter, n, memory_order_relaxed);
}

static inline bool sink_stores_points(const struct sink *s)
{
    return atomic_load_explicit(&s->stores_points, memory_order_relaxed);
}

/* Made when there is none of that name. Thread: any. */
struct sink *sink_of(struct view id);
struct sink *sink_find(struct view id);    /* NULL: no action has had that name */
/* The volume of the store has no room for more than it must keep. */
bool sinks_disk_is_full(void);
/* Whether this node reaches the target of that action. Thread: any. */
void sink_note_target(struct view id, bool is_reachable);
/* The disk that holds the local queue has no room for it. */
bool sink_local_queue_lacks_disk(struct sink *s);
/* No record can be stored, whatever the limits of the sink are. */
bool sink_is_blocked(struct sink *s);
/* The size at which the queue is full: max_buffer_bytes, or less for drop_oldest on a short disk. UINT64_MAX: none. */
uint64_t sink_byte_limit(const struct sink *s);
/* The size up to which the queue is sure to have room on the disk. UINT64_MAX: the disk has plenty. */
uint64_t sink_assured_bytes(const struct sink *s);
/* Counts and logs a drop if so little can be stored that records which nobody can be asked to repeat must go. */
bool sink_drops_events(struct sink *s);
/* Once a second, by one thread: rates, and who is full. */
void sinks_sample(void);
/* The store is open. Thread: main, before the workers run. */
void sinks_attach(struct broker *b);
/* Decides what SINK_AUTO means. Before sinks_attach() it does nothing. Thread: main. */
void sinks_follow_conf(const struct conf *conf);
struct broker  *sinks_broker(void);
struct cluster *sinks_cluster(void);
struct queues  *sinks_queues(void);    /* the local ones */
/* The shard that has the replicated queue of an action of this ID. Only while the store is open. */
uint16_t sinks_shard_of(const char *id);
/* Those of actions; those of rules. Thread: any. */
void sinks_each(void (*fn)(void *arg, struct sink *s), void *arg);
void sinks_each_rule_input(void (*fn)(void *arg, struct sink *s), void *arg);
/* Nobody names any. Thread: main, at the end. */
void sinks_free(void);

/* ---- workers ---- */

enum sink_outcome { SINK_TAKEN, SINK_OUT_OF_SERVICE, SINK_FULL, SINK_TOO_LARGE };
/* Whoever waits for the message also waits for this to be on disk. */
enum sink_outcome sink_put(struct worker *w, struct sink *s, struct view key, const struct value *selected);
/* The same for what this rule made of a message, which may be one of QoS 2 that comes again (exactly_once.h). `shared` may be NULL. */
enum sink_outcome sink_put_of_rule(struct worker *w, struct sink *s, const char *rule_id, struct view key,
                                   const struct value *selected, struct shared_members *shared);
/* A record of a worker, as in struct queue_record. */
struct new_record {
    struct view            own;
    struct shared_members *shared; /* NULL: `own` is the whole record */
    size_t                 after;
};
/* For exactly_once.c: a record that has waited. `mark` may be NULL. Takes over `hold`, which was joined, or is NULL. */
void sink_take_waited(struct worker *w, struct sink *s, struct new_record record, const struct queue_mark *mark,
                      struct hold *hold);
/* A record of another node's queue, or one that lies aside there: whoever waits, waits for it. */
void sink_take(struct worker *w, struct sink *s, struct view record);
void sink_take_aside(struct worker *w, struct sink *s, const struct queue_failure *f);
/* A dead letter for the local queue, which is written together with the other records of this iteration. */
void sink_gather_aside(struct worker *w, struct sink *s, const struct queue_failure *f);
/* Some sink that holds publishers back has no room. Costs one look. */
bool sinks_hold_back(void);
enum sink_room sink_room(struct sink *s);
bool sink_holds_back(struct sink *s);    /* counts it */
/* In place of sink_put(): counts a record that the full queue does not get. Returns SINK_FULL. */
enum sink_outcome sink_skip(struct sink *s);

/*
 * The records that this worker puts from now on are made of message `sequence` (below 2^44) of `producer`, whose messages come
 * in ascending order. If the message comes again, also on another node, the queues ignore the records that they have already.
 * Producer 0 ends this.
 */
void outbox_set_origin(uint64_t producer, uint64_t sequence);
/* Proposes what was put; the second only if it does not wait to share a sync. */
void outbox_flush(struct worker *w);
void outbox_end_turn(struct worker *w);
/* Once a second: what found no leader goes again. */
void outbox_tick(struct worker *w);
void outbox_stop(struct worker *w);

/* Counts a record against the limits before it is in the queue. False: the sink has no limit, and nothing was counted. */
MUST_USE bool sink_add_incoming(struct sink *s, size_t bytes);
/* Counted records are in the queue, or never will be. */
void sink_remove_incoming(struct sink *s, size_t records, size_t bytes);
/* Looks whether it is full; what its sender and workers call when that may have changed. */
void sink_weigh(struct sink *s);
