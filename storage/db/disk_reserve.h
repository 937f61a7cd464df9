#pragma once
/*
 * disk_reserve.h - the account of the store's volume: what is free, what is promised, and who may use the rest.
 *
 *        free  ≥ reserve + margin          free < reserve
 *   low ─────────────────────────► fine ─────────────────► low
 *
 * The reserve is what RocksDB needs to go on flushing and compacting, and the
 * operator to log in: the larger of a part of the volume and a number of bytes (reserve_size.h).
 * The margin keeps the answer from flapping. A volume that cannot be asked is
 * as it was before, with a log line.
 *
 * A compaction holds its input and its output for a moment. This *scratch* space is what the reserve is for, so up to half of the
 * reserve of it counts as free. Otherwise a compaction that is larger than the headroom would have publishers refused.
 * A node that may withdraw counts up to a quarter, so that it still refuses publishers before it becomes critical.
 *
 * Backlogs of links and actions stop earlier, at a headroom above the reserve: half of it, and at most 256 MiB. The headroom
 * stays for sessions, retained messages and the queues whose receivers keep up. give_way.h says who yields before that.
 *
 * A copy of a shard claims its space before it begins, and what it has claimed counts as used. A copy that only replaces rows may
 * use the upper part of the reserve. Below half of it the volume is *critical*. The node then withdraws from its cluster
 * (cluster/link/node_health.h); if the others need it, they all refuse durable work, because this one would have to store it too.
 *
 * Ownership  embedded; disk_reserve_init() copies nothing: the path and what
 *            the hooks point to outlive it.
 * Threads    disk_reserve_poll, _check: one thread, storage's. The rest: any.
 *            `changed` runs on the thread that checks.
 */
#include <pthread.h>

#include "broker/lib/base/base.h"
#include "broker/lib/base/os/disk_failure.h"
#include "storage/db/give_way.h"

struct disk_space {
    uint64_t total_bytes;
    uint64_t free_bytes;      /* to an ordinary user */
};

struct disk_reserve_options {
    const char *path;               /* any path on the volume */
    uint64_t    reserve_bytes;      /* 0: 1 GiB; disk_reserve_set() can say none */
    unsigned    reserve_percent;    /* of the volume; 0: 5 */
    unsigned    margin_percent;     /* of the reserve; 0: 20 */
    void (*changed)(void *arg, bool low, struct disk_space space);    /* NULL: nobody to tell */
    bool (*ask)(void *arg, const char *path, struct disk_space *out);    /* NULL: disk_space_of(). False: could not */
    void *arg;
};

typedef uint64_t disk_scratch_fn(void *arg);

/* The queues that outgrow their default limits while there is room. */
enum elastic_queues : uint8_t { ELASTIC_SITES, ELASTIC_EDGE_NODE, ELASTIC_KINDS };

/* Data that can give way. What has been deleted stays on the volume for some seconds, and is counted for so long. */
struct disk_holding {
    atomic_ullong bytes;
    atomic_ullong peak_bytes;
    uint64_t      peak_until_ms;
};

struct disk_reserve {
    struct disk_reserve_options _options;
    pthread_mutex_t             _scratch_lock;    /* guards the next two, and is held during a call */
    disk_scratch_fn            *_scratch;
    void                       *_scratch_arg;
    atomic_ullong               _bytes;
    atomic_uint                 _percent;
    atomic_bool                 _low;
    atomic_bool                 _half_used;
    atomic_ullong               _backlog_room;
    atomic_ullong               _backlog_max;    /* 0: no limit, as the headroom is free */
    atomic_bool                 _critical;
    atomic_bool                 _peer_is_critical;
    atomic_bool                 _peer_is_low;
    atomic_bool                 _is_catching_up;
    atomic_bool                 _may_withdraw;
    atomic_ullong               _owed;
    atomic_ullong               _log_debt;
    atomic_ullong               _entry_room;     /* free at the last check, above a floor, less the entries admitted since */
    atomic_ullong               _free;
    atomic_ullong               _room;
    atomic_ullong               _shortfall;
    atomic_ullong               _headroom;
    atomic_ullong               _promised;
    atomic_ullong               _held;
    atomic_ullong               _refused_copy;
    atomic_bool                 _was_short;
    atomic_bool                 _frees_early;
    atomic_bool                 _is_due_to_free; /* the next poll begins a short period, whatever the room */
    struct disk_holding         _discardable[DISCARDABLE_KINDS];
    struct disk_holding         _excess[ELASTIC_KINDS];
    atomic_ullong               _discardable_max[DISCARDABLE_KINDS];
    atomic_ullong               _awaited;
    atomic_bool                 _limits_queues;
    atomic_bool                 _awaits_deleted; /* data has given way, and its space is needed */
    struct give_way             _answer;         /* of the last check */
    uint64_t                    _limits_queues_until_ms;
    uint64_t                    _short_until_ms;
    bool                        _asked;
    uint64_t                    _next_ms;
    uint64_t                    _interval_ms;
};

/* False: the volume cannot be asked. */
MUST_USE bool disk_space_of(const char *path, struct disk_space *out);

/* Nothing is asked yet, and nothing is low. */
void disk_reserve_init(struct disk_reserve *r, const struct disk_reserve_options *o);
/* Another reserve from the next question on; both 0: it is never low. */
void disk_reserve_set(struct disk_reserve *r, uint64_t bytes, unsigned percent);
/* True: the volume counts as short up to 32 MiB before the headroom, so that room is made before links and actions stop. */
void disk_reserve_free_early(struct disk_reserve *r, bool is_early);
/* `measure` returns the bytes of scratch space, and is called only near the reserve. After NULL is set, no call is running. */
void disk_reserve_set_scratch(struct disk_reserve *r, disk_scratch_fn *measure, void *arg);
/* Asks now. */
void disk_reserve_check(struct disk_reserve *r);
/* Checks once a second, and more often when the free space could reach the reserve sooner. Returns when to call it
 * again. */
uint64_t disk_reserve_poll(struct disk_reserve *r, uint64_t now_ms);

/* The numbers are on the wire. */
enum disk_level { DISK_FINE, DISK_AT_HEADROOM, DISK_AT_RESERVE, DISK_CRITICAL };

/* As of the last check, in bytes. */
struct disk_account {
    uint64_t free_bytes;
    uint64_t room_bytes;      /* above the reserve, and not promised; discardable data counts as room */
    uint64_t shortfall_bytes; /* give_way.drop_bytes */
    uint64_t small_bytes;     /* a backlog below this size may use the headroom */
    uint64_t near_bytes;      /* with more room than this, nothing is stopped or dropped */
    uint64_t lendable_bytes;  /* of the headroom, for offline sessions if no link or action needs it */
    uint64_t held_bytes;      /* by the applied state, without discardable data: disk_reserve_set_held() */
    enum disk_level level;
};
struct disk_account disk_reserve_account(const struct disk_reserve *r);
void                disk_reserve_set_held(struct disk_reserve *r, uint64_t bytes);

/* What the health checks of a cluster have found. */
struct disk_cluster_view {
    bool peer_is_critical; /* a core that takes part */
    bool peer_is_low;      /* any core: it frees its space only when the others have */
    bool is_catching_up;   /* this node is at its reserve, and may fetch a state that is smaller than its own */
    bool may_withdraw;     /* this node would withdraw if it were critical */
};
void disk_reserve_follow_cluster(struct disk_reserve *r, struct disk_cluster_view view);
/* Whether this node may write log entries of this size, which then count as written and as owed. A burst can fill a volume between
 * two checks, so a node takes only what fits along with its checkpoints. NULL: always. */
MUST_USE bool disk_reserve_admit_entries(struct disk_reserve *r, uint64_t bytes);
/* What checkpoints have yet to write. Below the reserve it counts towards the critical level. NULL does nothing. */
void disk_reserve_set_owed(struct disk_reserve *r, uint64_t bytes);
/* Asks the volume whether so much is free besides the debt of the log. NULL: always. */
MUST_USE bool disk_reserve_has_free(const struct disk_reserve *r, uint64_t bytes);
/* What the flushes and compactions of the log have yet to write. Entries leave room for it. */
void disk_reserve_set_log_debt(struct disk_reserve *r, uint64_t bytes);

enum disk_copy {
    DISK_COPY_ADDS,     /* it stays: it must fit above the reserve */
    DISK_COPY_REPLACES, /* it is temporary, or takes the place of as much */
    DISK_COPY_OPTIONAL, /* a transferred file, a backup or an export: step 2 of give_way.h */
};

/* The account of `r` if the existing file or folder is on its volume, and else NULL. */
struct disk_reserve *disk_reserve_for(struct disk_reserve *r, const char *path);
/* These three ask the volume, and take NULL for one without limits. */
MUST_USE bool disk_reserve_fits(struct disk_reserve *r, enum disk_copy kind, uint64_t bytes);
/* If the bytes fit, they are promised until they are released: when they have been written, or never will be. */
MUST_USE bool disk_reserve_claim(struct disk_reserve *r, enum disk_copy kind, uint64_t bytes);
void          disk_reserve_release(struct disk_reserve *r, uint64_t bytes);
/* Whether an optional copy fits. If only discardable data is in its way, it waits up to half a minute for that to go. */
MUST_USE bool disk_reserve_await_room(struct disk_reserve *r, uint64_t bytes);
/* The size of the last copy of a shard that did not fit since the previous call; 0: there was none. */
uint64_t disk_reserve_take_refused_copy(struct disk_reserve *r);

/* The headroom is reached, or was some seconds ago, or a peer is at its reserve: whatever nobody needs is to be freed now. NULL: never. */
bool disk_reserve_is_short(const struct disk_reserve *r);
/* The volume is short, or needs the space of data that has given way: checkpoints and compactions are to hurry. NULL: never. */
bool disk_reserve_wants_space_back(const struct disk_reserve *r);

/* Notes that all data of this kind now takes `held_bytes` of the volume, and returns how much it may take; UINT64_MAX before the
 * first check. The holder calls it once a second, and removes its oldest data down to the limit. */
uint64_t disk_reserve_discardable_limit(struct disk_reserve *r, enum discardable kind, uint64_t held_bytes);
/* Once a second: what the queues of this kind hold beyond their default limits. */
void disk_reserve_note_excess(struct disk_reserve *r, enum elastic_queues kind, uint64_t bytes);

/* Elastic queues are to keep to their default limits now. */
static inline bool disk_reserve_limits_queues(const struct disk_reserve *r)
{
    return atomic_load_explicit(&r->_limits_queues, memory_order_relaxed);
}

static inline bool disk_reserve_is_low(const struct disk_reserve *r)
{
    return atomic_load_explicit(&r->_low, memory_order_relaxed);
}

/* Durable work is refused: this volume is at its reserve, or that of a core which the cluster needs is critical. */
static inline bool disk_reserve_refuses(const struct disk_reserve *r)
{
    return disk_reserve_is_low(r) || atomic_load_explicit(&r->_peer_is_critical, memory_order_relaxed);
}

/* Less than half of the reserve is left: writes that nobody can be asked to repeat must be dropped. */
static inline bool disk_reserve_is_half_used(const struct disk_reserve *r)
{
    return atomic_load_explicit(&r->_half_used, memory_order_relaxed) || disk_has_failed();
}

/* Free bytes above the headroom; UINT64_MAX while they are unknown. */
static inline uint64_t disk_reserve_backlog_room(const struct disk_reserve *r)
{
    return atomic_load_explicit(&r->_backlog_room, memory_order_relaxed);
}

/* The headroom is reached, and a queue with so many bytes is too large to use it. */
static inline bool disk_reserve_stops_backlog(const struct disk_reserve *r, uint64_t backlog_bytes)
{
    uint64_t max = atomic_load_explicit(&r->_backlog_max, memory_order_relaxed);

    return max != 0 && backlog_bytes >= max;
}
