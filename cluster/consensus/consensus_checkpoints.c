/* consensus_checkpoints.c - decides when a group makes a checkpoint: for memory, for disk space, by age and before a stop. */
#include "broker/lib/base/clock.h"
#include "broker/lib/base/os/disk_failure.h"
#include "cluster/consensus/catch_up_budget.h"
#include "cluster/consensus/consensus_parts.h"
#include "cluster/consensus/log_pressure.h"
#include "storage/db/disk_reserve.h"

enum {
    CHECKPOINT_WORTH = 4096,     /* bytes: less than that is replayed faster than a checkpoint is made */
    REST_MS = 1000,              /* a group without entries for so long gives its memory back, */
    REST_WORTH = 128 * KIB,      /* if it is that much, and a start has nothing to apply */
    SHORT_OF_SPACE_MS = 2000,    /* between the checkpoints of a group */
    CATCH_UP_REVIEW_MS = 60000,  /* likewise, while it keeps entries for a member */
    TABLES_SAVED_MS = 10000,     /* likewise, for the tables of a single broker */
    QUEUED_MEMORY =
        2 * MIB, /* a backlog above it is going to disk anyway, and a checkpoint holds several copies of it */
    LAST_IMAGES_MS = 3000,       /* of an orderly stop; what is not written by then is in the log */
};

void checkpoints_share_catch_up_budget(struct consensus *c)
{
    size_t budget = min_size(catch_up_budget_bytes(), c->config.trailing_bytes ? c->config.trailing_bytes : SIZE_MAX);
    size_t kept = 0;

    EACH_GROUP(c, i)
        kept += group_catch_up_bytes(c->members[i].group);
    EACH_GROUP(c, i) {
        struct group *g = c->members[i].group;

        group_set_catch_up_limit(g, budget - min_size(budget, kept - group_catch_up_bytes(g)));
    }
}

static void want_checkpoint(struct consensus *c, struct member *m)
{
    checkpoints_share_catch_up_budget(c);
    m->checkpoint_wanted = true;
    group_checkpoint(m->group);
    group_run(m->group);
}

bool consensus_claim_room(const struct consensus *c, size_t bytes)
{
    return bytes < (size_t)4 * KIB || disk_reserve_admit_entries(c->config.reserve, bytes);
}

/* ---- memory ---- */

void checkpoints_count_bytes(struct consensus *c, struct member *m)
{
    size_t log = m->group ? group_log_bytes(m->group) : 0, held = m->group ? member_held_bytes(m) : 0;

    c->log_bytes += log - m->counted_log;
    c->held_bytes += held - m->counted_held;
    m->counted_log = log;
    m->counted_held = held;
}

/* The largest of those not asked yet, when they hold more than is allowed all together. A small command may change many
 * rows: what a start has to apply is bounded by both. */
static void keep_within_memory(struct consensus *c)
{
    struct member *largest = NULL;
    size_t         log = 0;
    size_t         total = 0;

    for (uint16_t i = c->config.groups - c->config.own_groups; i < c->config.groups; i++) {
        struct member *m = &c->members[i];

        if (m->group && !m->checkpoint_wanted && m->memory > QUEUED_MEMORY)
            want_checkpoint(c, m);
    }
    if (c->log_bytes <= c->config.log_memory && c->held_bytes <= 2 * c->config.log_memory)
        return;
    EACH_GROUP(c, i) {
        struct member *m = &c->members[i];

        if (m->checkpoint_wanted)
            continue;
        log += group_log_bytes(m->group);
        total += member_held_bytes(m);
        if (!largest || member_held_bytes(m) > member_held_bytes(largest))
            largest = m;
    }
    if (largest && (log > c->config.log_memory || total > 2 * c->config.log_memory))
        want_checkpoint(c, largest);
}

/* Checkpoints are written one at a time. When they lag, the groups' own limits together would exceed the node's memory, so each
 * group then gets an equal share. A group that writes little does not reach its share, and does not wait. */
static void share_log_memory(struct consensus *c)
{
    size_t total = 0, share = c->log_total_max / c->config.groups / 4;
    bool   is_short, leads = false;

    if (!c->shares_log_memory && !log_pressure_applies(c->log_bytes, c->log_total_max)) {
        log_pressure_set(0, c->log_total_max, false);
        return;
    }
    EACH_GROUP(c, i) {
        const struct group *g = c->members[i].group;
        bool awaits_leader = c->members[i].checkpoint_wanted && !group_is_checkpointing(g) && !group_is_leader(g);

        if (awaits_leader) /* a follower's checkpoint begins with the next entry, so a pause would not help */
            continue;
        total += group_log_bytes(g);
        leads |= group_log_bytes(g) > share && group_is_leader(g) && !is_own_group(c, (uint16_t)i);
    }
    log_pressure_set(disk_has_failed() ? 0 : total, c->log_total_max, leads);
    is_short = total > c->log_total_max && share < c->config.log_ahead;
    if (!is_short && !c->shares_log_memory)
        return;
    c->shares_log_memory = is_short;
    EACH_GROUP(c, i) {
        struct member *m = &c->members[i];

        group_set_log_ahead(m->group, is_short ? share : c->config.log_ahead);
        if (is_short && !m->checkpoint_wanted && group_log_bytes(m->group) > 2 * share)
            want_checkpoint(c, m);
    }
}

void checkpoints_bound_memory(struct consensus *c)
{
    keep_within_memory(c);
    share_log_memory(c);
}

/* ---- time ---- */

static bool is_old(const struct consensus *c, const struct member *m, uint64_t now_ms)
{
    return group_log_bytes(m->group) >= CHECKPOINT_WORTH &&
           now_ms - m->checkpoint_ms >= c->config.checkpoint_age_s * UINT64_C(1000);
}

static bool rests(const struct member *m, uint64_t now_ms)
{
    return now_ms - m->entry_ms >= FAILURE_TIMEOUT_MS(REST_MS) && member_held_bytes(m) >= REST_WORTH &&
           group_log_bytes(m->group) >= CHECKPOINT_WORTH;
}

/* Only a checkpoint deletes files, and the smallest entry may have ended a whole backlog. */
static bool may_free_space(const struct consensus *c, const struct member *m, uint64_t now_ms)
{
    return group_log_bytes(m->group) > 0 && now_ms - m->checkpoint_ms >= SHORT_OF_SPACE_MS &&
           disk_reserve_wants_space_back(c->config.reserve);
}

/* A single broker goes on after damage to its log. A ban or a user must therefore not stay in the log alone, however small it is. */
static bool has_unsaved_tables(const struct consensus *c, const struct member *m, uint16_t group, uint64_t now_ms)
{
    return !c->courier && !is_own_group(c, group) &&
           group + c->config.own_groups + c->config.wide_groups >= c->config.groups && group_log_bytes(m->group) > 0 &&
           now_ms - m->checkpoint_ms >= TABLES_SAVED_MS;
}

static bool may_release_entries(const struct member *m, uint64_t now_ms)
{
    return group_catch_up_bytes(m->group) > 0 && group_log_bytes(m->group) > 0 &&
           now_ms - m->checkpoint_ms >= CATCH_UP_REVIEW_MS;
}

void checkpoints_tick(struct consensus *c, uint16_t group, uint64_t now_ms)
{
    struct member *m = &c->members[group];

    if (!m->checkpoint_wanted && (is_old(c, m, now_ms) || rests(m, now_ms) || may_free_space(c, m, now_ms) ||
                                  has_unsaved_tables(c, m, group, now_ms) || may_release_entries(m, now_ms)))
        want_checkpoint(c, m);
}

/* One group after the other, the largest first: what was begun is finished, and a stop must end. */
enum last_checkpoint checkpoints_before_stop(struct consensus *c)
{
    struct member *largest = NULL;

    if (clock_monotonic_ms() - c->stopping_ms >= LAST_IMAGES_MS)
        return LAST_CHECKPOINT_NONE;
    EACH_GROUP(c, i) {
        struct member *m = &c->members[i];

        if (!group_is_leader(m->group))    /* it would wait for an entry of its leader's */
            continue;
        if (m->checkpoint_wanted)
            return LAST_CHECKPOINT_AWAITED;
        if (!m->last_image && group_log_bytes(m->group) >= CHECKPOINT_WORTH &&
            (!largest || group_log_bytes(m->group) > group_log_bytes(largest->group)))
            largest = m;
    }
    if (!largest)
        return LAST_CHECKPOINT_NONE;
    largest->last_image = true;
    want_checkpoint(c, largest);
    return LAST_CHECKPOINT_BEGUN;
}
