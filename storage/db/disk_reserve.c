/* disk_reserve.c - watches the free space of a volume. */
#include "storage/db/disk_reserve.h"

#include <errno.h>
#include <inttypes.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "broker/lib/base/log.h"
#include "broker/lib/base/shutdown.h"
#include "storage/db/reserve_size.h"

enum {
    EVERY_MS = 1000,
    EVERY_MIN_MS = 20,
    SHORT_LASTS_MS = 15000, /* so that all of a deleted backlog goes, not just its first shards */
    FASTEST_BYTES_PER_MS = 512 * KIB,    /* the write rate that the polling interval allows for */
    DEFAULT_PERCENT = 5,
    DEFAULT_MARGIN_PERCENT = 20,
    HEADROOM_MAX = 256 * MIB,
    HEADROOM_SHARES = 8,    /* one queue may use one of them */
    AWAIT_MS = 30000,
    AWAIT_STEP_MS = 100,
    NEAR_HEADROOMS = 3,     /* with more room than that, nothing is stopped or dropped */
    LAST_BYTES = 4 * MIB,    /* for votes, small entries and RocksDB's own files */
    SMALL_COPY_BYTES = 4 * MIB, /* the tables and nearly empty shards: a node cannot start without them */
};

bool disk_space_of(const char *path, struct disk_space *out)
{
    struct statvfs v;

    if (statvfs(path, &v) != 0)
        return false;
    *out = (struct disk_space){ (uint64_t)v.f_blocks * v.f_frsize, (uint64_t)v.f_bavail * v.f_frsize };
    return true;
}

static bool ask_statvfs(void *arg, const char *path, struct disk_space *out)
{
    (void)arg;
    return disk_space_of(path, out);
}

void disk_reserve_init(struct disk_reserve *r, const struct disk_reserve_options *o)
{
    *r = (struct disk_reserve){ ._options = *o, ._scratch_lock = PTHREAD_MUTEX_INITIALIZER };
    atomic_init(&r->_low, false);
    atomic_init(&r->_half_used, false);
    atomic_init(&r->_backlog_room, UINT64_MAX);
    atomic_init(&r->_entry_room, UINT64_MAX);
    for (unsigned kind = 0; kind < DISCARDABLE_KINDS; kind++)
        atomic_init(&r->_discardable_max[kind], UINT64_MAX);
    if (!r->_options.ask)
        r->_options.ask = ask_statvfs;
    disk_reserve_set(r, o->reserve_bytes ? o->reserve_bytes : RESERVE_DEFAULT_BYTES,
                     o->reserve_percent ? o->reserve_percent : DEFAULT_PERCENT);
    if (r->_options.margin_percent == 0)
        r->_options.margin_percent = DEFAULT_MARGIN_PERCENT;
}

void disk_reserve_set(struct disk_reserve *r, uint64_t bytes, unsigned percent)
{
    atomic_store_explicit(&r->_bytes, bytes, memory_order_relaxed);
    atomic_store_explicit(&r->_percent, percent, memory_order_relaxed);
}

/* The backlogs that it was early for have ended. On an idle node, only a short period gives their space back. */
void disk_reserve_free_early(struct disk_reserve *r, bool is_early)
{
    struct disk_account account = disk_reserve_account(r);

    if (atomic_exchange(&r->_frees_early, is_early) && !is_early && account.held_bytes > account.room_bytes / 2)
        atomic_store(&r->_is_due_to_free, true);
}

static uint64_t reserve_of(const struct disk_reserve *r, struct disk_space space)
{
    return reserve_size(atomic_load_explicit(&r->_bytes, memory_order_relaxed),
                        atomic_load_explicit(&r->_percent, memory_order_relaxed), space.total_bytes);
}

/* What checkpoints and compactions need, however large a reserve the operator has asked for. */
static uint64_t critical_bytes(const struct disk_reserve *r, struct disk_space space)
{
    return min_u64(reserve_of(r, space), reserve_size(RESERVE_DEFAULT_BYTES, 0, space.total_bytes)) / 2;
}

static uint64_t less(uint64_t bytes, uint64_t by)
{
    return bytes - min_u64(bytes, by);
}

static void say(const struct disk_reserve *r, bool low, struct disk_space space, uint64_t reserve)
{
    if (low)
        log_error(NULL,
                  "disk_reserve_reached path=%s free_bytes=%" PRIu64 " reserve_bytes=%" PRIu64
                  " effect=\"durable publishes are refused until there is space\"",
                  r->_options.path, space.free_bytes, reserve);
    else
        log_info(NULL, "disk_reserve_recovered path=%s free_bytes=%" PRIu64 " reserve_bytes=%" PRIu64, r->_options.path,
                 space.free_bytes, reserve);
}

static uint64_t headroom_of(uint64_t reserve)
{
    return min_u64(reserve / 2, HEADROOM_MAX);
}

/* A stopped backlog goes on when there is a share of room, so that the answer does not flap. */
static void check_headroom(struct disk_reserve *r, uint64_t free_bytes, uint64_t reserve)
{
    uint64_t headroom = headroom_of(reserve), share = headroom / HEADROOM_SHARES;
    uint64_t above = free_bytes - min_u64(free_bytes, reserve), room = above - min_u64(above, headroom);

    if (disk_reserve_stops_backlog(r, UINT64_MAX) && room < share)
        room = 0;
    atomic_store(&r->_room, above);
    atomic_store(&r->_headroom, headroom);
    atomic_store_explicit(&r->_backlog_room, room, memory_order_relaxed);
    atomic_store_explicit(&r->_backlog_max, room == 0 ? share : 0, memory_order_relaxed);
}

/* ---- who gives way ---- */

static uint64_t bytes_on_volume(const struct disk_holding *h)
{
    return max_u64(atomic_load(&h->bytes), atomic_load(&h->peak_bytes));
}

static uint64_t discardable_bytes(const struct disk_reserve *r)
{
    uint64_t bytes = 0;

    for (unsigned kind = 0; kind < DISCARDABLE_KINDS; kind++)
        bytes += bytes_on_volume(&r->_discardable[kind]);
    return bytes;
}

static struct disk_facts facts_of(const struct disk_reserve *r, struct disk_space space, uint64_t free_bytes)
{
    struct disk_facts facts = { .total = space.total_bytes,
                                .free = free_bytes,
                                .reserve = reserve_of(r, space),
                                .headroom = headroom_of(reserve_of(r, space)),
                                .awaited = atomic_load(&r->_awaited),
                                .frees_early = atomic_load(&r->_frees_early) };

    for (unsigned kind = 0; kind < DISCARDABLE_KINDS; kind++)
        facts.discardable[kind] = bytes_on_volume(&r->_discardable[kind]);
    for (unsigned kind = 0; kind < ELASTIC_KINDS; kind++)
        facts.queue_excess += bytes_on_volume(&r->_excess[kind]);
    return facts;
}

static void decide_who_gives_way(struct disk_reserve *r, const struct disk_facts *facts)
{
    r->_answer = give_way_decide(facts);
    for (unsigned kind = 0; kind < DISCARDABLE_KINDS; kind++)
        atomic_store(&r->_discardable_max[kind], r->_answer.discardable_max_bytes[kind]);
    atomic_store(&r->_shortfall, r->_answer.drop_bytes);
}

/* True: one of them has shrunk lately. */
static bool follow_peaks(struct disk_holding *holdings, size_t count, uint64_t now_ms)
{
    bool has_shrunk = false;

    for (struct disk_holding *h = holdings; h < holdings + count; h++) {
        uint64_t bytes = atomic_load(&h->bytes);

        if (bytes >= atomic_load(&h->peak_bytes) || now_ms >= h->peak_until_ms) {
            atomic_store(&h->peak_bytes, bytes);
            h->peak_until_ms = now_ms + SHORT_LASTS_MS;
        }
        has_shrunk |= bytes < atomic_load(&h->peak_bytes);
    }
    return has_shrunk;
}

uint64_t disk_reserve_discardable_limit(struct disk_reserve *r, enum discardable kind, uint64_t held_bytes)
{
    atomic_store(&r->_discardable[kind].bytes, held_bytes);
    return atomic_load(&r->_discardable_max[kind]);
}

void disk_reserve_note_excess(struct disk_reserve *r, enum elastic_queues kind, uint64_t bytes)
{
    atomic_store(&r->_excess[kind].bytes, bytes);
}

/* ---- checks ---- */

/* It is below the critical level, so that a node reaches that and withdraws. One that the others need goes on as long as it can. */
static uint64_t entry_floor(const struct disk_reserve *r, uint64_t critical)
{
    return atomic_load(&r->_may_withdraw) ? critical / 2 : min_u64(critical / 4, LAST_BYTES);
}

void disk_reserve_set_scratch(struct disk_reserve *r, disk_scratch_fn *measure, void *arg)
{
    (void)pthread_mutex_lock(&r->_scratch_lock);
    r->_scratch = measure;
    r->_scratch_arg = arg;
    (void)pthread_mutex_unlock(&r->_scratch_lock);
}

/* A compaction may end before its scratch space is measured, so `space` is asked for again, and takes the larger value. */
static uint64_t measure_scratch(struct disk_reserve *r, struct disk_space *space, uint64_t reserve)
{
    const struct disk_reserve_options *o = &r->_options;
    struct disk_space                  later;
    uint64_t                           scratch = 0;

    if (space->free_bytes >= reserve + NEAR_HEADROOMS * headroom_of(reserve))
        return 0;
    (void)pthread_mutex_lock(&r->_scratch_lock);
    if (r->_scratch) {
        scratch = r->_scratch(r->_scratch_arg);
        if (o->ask(o->arg, o->path, &later))
            space->free_bytes = max_u64(space->free_bytes, later.free_bytes);
    }
    (void)pthread_mutex_unlock(&r->_scratch_lock);
    return scratch;
}

void disk_reserve_check(struct disk_reserve *r)
{
    const struct disk_reserve_options *o = &r->_options;
    struct disk_space                  space;
    struct disk_facts                  facts;
    uint64_t                           reserve, critical, scratch, credit, unpromised;
    bool                               was_low = disk_reserve_is_low(r);
    bool                               low;

    r->_interval_ms = EVERY_MS;
    if (!o->ask(o->arg, o->path, &space)) {
        log_limited(LOG_ERROR, NULL, "disk_space_unknown path=%s reason=\"%s\"", o->path, strerror(errno));
        return;
    }
    reserve = reserve_of(r, space);
    critical = critical_bytes(r, space);
    scratch = measure_scratch(r, &space, reserve);
    credit = min_u64(scratch, reserve / (atomic_load(&r->_may_withdraw) ? 4 : 2));
    unpromised = less(space.free_bytes + credit, atomic_load(&r->_promised));
    low = unpromised < (was_low ? reserve + reserve / 100 * o->margin_percent : reserve);
    atomic_store(&r->_free, space.free_bytes);
    atomic_store(&r->_entry_room, less(space.free_bytes, entry_floor(r, critical)));
    atomic_store(&r->_critical, less(space.free_bytes, low ? atomic_load(&r->_owed) : 0) <
                                    critical + (atomic_load(&r->_critical) ? critical / 8 : 0));
    atomic_store_explicit(&r->_half_used, space.free_bytes < reserve / 2, memory_order_relaxed);
    /* Small queues stop at half of the headroom, which a compaction must not bring about either. */
    facts = facts_of(r, space, unpromised + (low ? 0 : min_u64(scratch - credit, headroom_of(reserve) / 2)));
    check_headroom(r, facts.free + (low ? 0 : discardable_bytes(r)), reserve);
    decide_who_gives_way(r, &facts);
    if (!atomic_load(&r->_critical))
        r->_interval_ms =
            max_u64(EVERY_MIN_MS, min_u64(EVERY_MS, (low ? space.free_bytes - critical : unpromised - reserve) /
                                                        FASTEST_BYTES_PER_MS));
    if (low == was_low)
        return;
    atomic_store_explicit(&r->_low, low, memory_order_relaxed);
    say(r, low, space, reserve);
    if (o->changed)
        o->changed(o->arg, low, space);
}

/* Publishers read this cache line. */
static void store_if_changed(atomic_bool *flag, bool value)
{
    if (atomic_load(flag) != value)
        atomic_store(flag, value);
}

uint64_t disk_reserve_poll(struct disk_reserve *r, uint64_t now_ms)
{
    bool has_discarded, has_cut_queues;

    if (r->_asked && now_ms < r->_next_ms)
        return r->_next_ms;
    r->_asked = true;
    has_discarded = follow_peaks(r->_discardable, DISCARDABLE_KINDS, now_ms);
    has_cut_queues = follow_peaks(r->_excess, ELASTIC_KINDS, now_ms);
    disk_reserve_check(r);
    if (r->_answer.limits_queues || disk_reserve_is_low(r) || atomic_load(&r->_peer_is_low))
        r->_limits_queues_until_ms = now_ms + SHORT_LASTS_MS;
    store_if_changed(&r->_limits_queues, now_ms < r->_limits_queues_until_ms);
    store_if_changed(&r->_awaits_deleted, (has_discarded && r->_answer.presses_discardable) ||
                                              (has_cut_queues && disk_reserve_limits_queues(r)));
    if (atomic_exchange(&r->_is_due_to_free, false) || disk_reserve_is_low(r) ||
        disk_reserve_stops_backlog(r, UINT64_MAX) || r->_answer.is_short ||
        atomic_load(&r->_owed) > atomic_load(&r->_room))
        r->_short_until_ms = now_ms + SHORT_LASTS_MS;
    atomic_store(&r->_was_short, now_ms < r->_short_until_ms);
    r->_next_ms = now_ms + r->_interval_ms;
    return r->_next_ms;
}

static enum disk_level level_of(const struct disk_reserve *r)
{
    if (atomic_load(&r->_critical))
        return DISK_CRITICAL;
    if (disk_reserve_is_low(r))
        return DISK_AT_RESERVE;
    return disk_reserve_stops_backlog(r, UINT64_MAX) ? DISK_AT_HEADROOM : DISK_FINE;
}

struct disk_account disk_reserve_account(const struct disk_reserve *r)
{
    uint64_t headroom = atomic_load(&r->_headroom);

    return (struct disk_account){ .free_bytes = atomic_load(&r->_free),
                                  .room_bytes = atomic_load(&r->_room),
                                  .shortfall_bytes = atomic_load(&r->_shortfall),
                                  .small_bytes = headroom / HEADROOM_SHARES,
                                  .near_bytes = headroom * NEAR_HEADROOMS,
                                  .lendable_bytes = headroom - give_way_early_bytes(headroom),
                                  .held_bytes = atomic_load(&r->_held),
                                  .level = level_of(r) };
}

void disk_reserve_set_held(struct disk_reserve *r, uint64_t bytes)
{
    atomic_store(&r->_held, less(bytes, discardable_bytes(r)));
}

void disk_reserve_follow_cluster(struct disk_reserve *r, struct disk_cluster_view view)
{
    store_if_changed(&r->_peer_is_critical, view.peer_is_critical);
    store_if_changed(&r->_peer_is_low, view.peer_is_low);
    store_if_changed(&r->_is_catching_up, view.is_catching_up);
    store_if_changed(&r->_may_withdraw, view.may_withdraw);
}

/* The account misses what checkpoints and compactions have written since the last check, which can be a second ago. */
static bool is_free_now(const struct disk_reserve *r, uint64_t bytes)
{
    struct disk_space space;

    return !r->_options.ask(r->_options.arg, r->_options.path, &space) ||
           space.free_bytes >= entry_floor(r, critical_bytes(r, space)) + bytes;
}

bool disk_reserve_has_free(const struct disk_reserve *r, uint64_t bytes)
{
    return !r || is_free_now(r, atomic_load(&r->_log_debt) + atomic_load(&r->_promised) + bytes);
}

bool disk_reserve_admit_entries(struct disk_reserve *r, uint64_t bytes)
{
    unsigned long long room;

    if (!r)
        return true;
    if (atomic_load(&r->_critical) &&
        atomic_load(&r->_may_withdraw)) /* it withdraws at the next tick of its health checks */
        return false;
    if (disk_reserve_is_short(r) && !disk_reserve_has_free(r, atomic_load(&r->_owed) + 2 * bytes))
        return false;
    room = atomic_load(&r->_entry_room);
    do {
        if (room < atomic_load(&r->_owed) + 2 * bytes)
            return false;
    } while (!atomic_compare_exchange_weak(&r->_entry_room, &room, room - bytes));
    atomic_fetch_add(&r->_owed, bytes);
    return true;
}

void disk_reserve_set_owed(struct disk_reserve *r, uint64_t bytes)
{
    if (r)
        atomic_store(&r->_owed, bytes);
}

void disk_reserve_set_log_debt(struct disk_reserve *r, uint64_t bytes)
{
    atomic_store(&r->_log_debt, bytes);
}

bool disk_reserve_is_short(const struct disk_reserve *r)
{
    return r && (disk_reserve_is_low(r) || atomic_load(&r->_was_short) || atomic_load(&r->_peer_is_low));
}

bool disk_reserve_wants_space_back(const struct disk_reserve *r)
{
    return disk_reserve_is_short(r) || (r && atomic_load(&r->_awaits_deleted));
}

/* ---- copies ---- */

struct disk_reserve *disk_reserve_for(struct disk_reserve *r, const char *path)
{
    struct stat own, other;

    return r && stat(r->_options.path, &own) == 0 && stat(path, &other) == 0 && own.st_dev == other.st_dev ? r : NULL;
}

static uint64_t bytes_to_keep_free(const struct disk_reserve *r, struct disk_space space, enum disk_copy kind,
                                   uint64_t bytes)
{
    if (kind == DISK_COPY_ADDS && bytes > SMALL_COPY_BYTES)
        return reserve_of(r, space);
    if (atomic_load(&r->_is_catching_up))
        return max_u64(critical_bytes(r, space) / 4, atomic_load(&r->_owed) + atomic_load(&r->_log_debt));
    return critical_bytes(r, space) / 4 * 5;
}

/* `freed_bytes` count as free. */
static bool fits_optional_copy(const struct disk_reserve *r, struct disk_space space, uint64_t freed_bytes,
                               uint64_t bytes)
{
    struct disk_facts facts = facts_of(r, space, less(space.free_bytes + freed_bytes, atomic_load(&r->_promised)));

    return give_way_decide(&facts).optional_bytes >= bytes;
}

bool disk_reserve_fits(struct disk_reserve *r, enum disk_copy kind, uint64_t bytes)
{
    struct disk_space space;

    if (!r || !r->_options.ask(r->_options.arg, r->_options.path, &space))
        return true;
    if (kind == DISK_COPY_OPTIONAL)
        return fits_optional_copy(r, space, 0, bytes);
    if (less(space.free_bytes, atomic_load(&r->_promised) + bytes_to_keep_free(r, space, kind, bytes)) >= bytes)
        return true;
    atomic_store(&r->_refused_copy, max_u64(bytes, 1));
    return false;
}

static bool fits_after_discarding(const struct disk_reserve *r, uint64_t bytes)
{
    struct disk_space space;

    return r->_options.ask(r->_options.arg, r->_options.path, &space) &&
           fits_optional_copy(r, space, discardable_bytes(r), bytes);
}

bool disk_reserve_await_room(struct disk_reserve *r, uint64_t bytes)
{
    for (unsigned waited_ms = 0; !disk_reserve_fits(r, DISK_COPY_OPTIONAL, bytes); waited_ms += AWAIT_STEP_MS) {
        if (waited_ms >= AWAIT_MS || shutdown_is_asked() || !fits_after_discarding(r, bytes))
            return false;
        atomic_fetch_add(&r->_awaited, bytes);
        (void)usleep(AWAIT_STEP_MS * 1000);
        atomic_fetch_sub(&r->_awaited, bytes);
    }
    return true;
}

bool disk_reserve_claim(struct disk_reserve *r, enum disk_copy kind, uint64_t bytes)
{
    bool fits = disk_reserve_fits(r, kind, bytes);

    if (r && fits)
        atomic_fetch_add(&r->_promised, bytes);
    return fits;
}

void disk_reserve_release(struct disk_reserve *r, uint64_t bytes)
{
    if (r)
        atomic_fetch_sub(&r->_promised, bytes);
}

uint64_t disk_reserve_take_refused_copy(struct disk_reserve *r)
{
    return atomic_exchange(&r->_refused_copy, 0);
}
