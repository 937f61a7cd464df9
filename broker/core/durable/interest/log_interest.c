/* log_interest.c - filters the log keeps messages for. */
#include "broker/core/durable/interest/log_interest.h"

#include "broker/core/routing/filter_entry.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "storage/shard/command.h"

enum { ACKNOWLEDGES = 1, LEFT = 2, READER = 4 };

/* The shard stands in the member's spare bytes. */
struct log_interest {
    struct topic_member member;
    atomic_uint         readers;    /* READER for each; + ACKNOWLEDGES: some want QoS 1 and 2; + LEFT: all have unsubscribed */
    atomic_uint         here;
};

struct group_interest {
    struct log_interest interest;
    uint64_t            name;
};

/* Of all filters whose only reader is away. Each of them lies in one shard, so it need not say in which. */
static struct log_interest quiet[] = {
    [0] = { { ._slot = TOPIC_SLOT_COMMON, .spare = { GLOBAL_LOG_INTEREST } }, .readers = READER },
    [ACKNOWLEDGES] = { { ._slot = TOPIC_SLOT_COMMON, .spare = { GLOBAL_LOG_INTEREST } }, .readers = READER + ACKNOWLEDGES },
};

static const struct log_interest *interest_of(const struct topic_member *m)
{
    return CONTAINER_OF(m, const struct log_interest, member);
}

static bool is_quiet(const struct topic_member *m)
{
    return m->_slot == TOPIC_SLOT_COMMON;
}

static uint16_t shard_of(const struct topic_member *m)
{
    return (uint16_t)(m->spare[1] | m->spare[2] << 8);
}

static void set_kind(struct log_interest *x, enum global_member kind, uint16_t shard)
{
    x->member.spare[0] = (uint8_t)kind;
    x->member.spare[1] = (uint8_t)shard;
    x->member.spare[2] = (uint8_t)(shard >> 8);
}

static struct log_interest *plain_interest(uint16_t shard)
{
    struct log_interest *x = mem_zalloc(sizeof(*x));

    set_kind(x, GLOBAL_LOG_INTEREST, shard);
    return x;
}

static struct log_interest *group_interest(uint16_t shard, uint64_t name)
{
    struct group_interest *x = mem_zalloc(sizeof(*x));

    x->name = name;
    set_kind(&x->interest, GLOBAL_GROUP_INTEREST, shard);
    return &x->interest;
}

struct log_interest *log_interest_new(struct topic_index *index, uint16_t shard, uint8_t wants, uint64_t group,
                                      struct view filter)
{
    struct log_interest *x = group ? group_interest(shard, group) : plain_interest(shard);

    log_interest_change(x, wants);
    (void)topic_index_add(index, filter, TOPIC_SLOT_GLOBAL, &x->member);
    return x;
}

struct log_interest *log_interest_new_collection(struct topic_index *index, uint16_t shard, uint64_t name,
                                                 struct view filter)
{
    struct log_interest *x = group_interest(shard, name);

    set_kind(x, GLOBAL_COLLECTION, shard);
    log_interest_change(x, WANTS_QOS12);
    (void)topic_index_add(index, filter, TOPIC_SLOT_GLOBAL, &x->member);
    return x;
}

uint64_t log_interest_group_name(const struct log_interest *x)
{
    return x->member.spare[0] == GLOBAL_GROUP_INTEREST || x->member.spare[0] == GLOBAL_COLLECTION
               ? CONTAINER_OF(x, const struct group_interest, interest)->name
               : 0;
}

bool log_interest_is_group(const struct topic_member *m, uint64_t name, uint16_t shard)
{
    return log_interest_group_name(interest_of(m)) == name && shard_of(m) == shard;
}

bool log_interest_names(struct view groups, uint64_t name)
{
    return pub_groups_have(groups, name);
}

/* ---- looked for by its filter ---- */

struct search {
    uint16_t             shard;
    uint64_t             group;
    unsigned             come;    /* its clients that are here from now on */
    struct log_interest *found;
    uint32_t             readers;
};

static bool is_meant(const struct topic_member *m, const struct search *s)
{
    if (m->spare[0] == GLOBAL_LOG_INTEREST)
        return s->group == 0 && (is_quiet(m) || shard_of(m) == s->shard);
    return s->group != 0 && log_interest_is_group(m, s->group, s->shard);
}

/* What it has in common with others is not to be changed: it gets its own. */
static struct log_interest *own_copy(const struct topic_member *m, uint16_t shard)
{
    struct log_interest *x = plain_interest(shard);

    atomic_init(&x->readers, atomic_load_explicit(&interest_of(m)->readers, memory_order_relaxed));
    return x;
}

static struct topic_member *find_own(struct topic_member *m, bool alone, void *arg)
{
    struct search *s = arg;

    (void)alone;
    if (!is_meant(m, s))
        return NULL;
    s->found = is_quiet(m) ? own_copy(m, s->shard) : CONTAINER_OF(m, struct log_interest, member);
    atomic_fetch_add_explicit(&s->found->here, s->come, memory_order_relaxed);
    return is_quiet(m) ? &s->found->member : NULL;
}

struct log_interest *log_interest_find(struct topic_index *index, uint16_t shard, uint64_t group, struct view filter)
{
    struct search s = { .shard = shard, .group = group };

    topic_index_exchange(index, filter, find_own, &s);
    return s.found;
}

static struct topic_member *count_readers(struct topic_member *m, bool alone, void *arg)
{
    struct search *s = arg;

    (void)alone;
    if (is_meant(m, s))
        s->readers = log_interest_readers(interest_of(m));
    return NULL;
}

uint32_t log_interest_readers_of(struct topic_index *index, uint16_t shard, uint64_t group, struct view filter)
{
    struct search s = { .shard = shard, .group = group };

    topic_index_exchange(index, filter, count_readers, &s);
    return s.readers;
}

void log_interest_here(struct topic_index *index, uint16_t shard, struct view filter)
{
    topic_index_exchange(index, filter, find_own, &(struct search){ .shard = shard, .come = 1 });
}

void log_interest_change(struct log_interest *x, uint8_t wants)
{
    unsigned flags = wants & WANTS_QOS12 ? ACKNOWLEDGES : wants == WANTS_LEFT ? LEFT : 0;

    atomic_store_explicit(&x->readers, log_interest_readers(x) * READER | flags, memory_order_relaxed);
}

/* A reader may have come before its filter was here, where this replica was behind in one group and not in the other; it is
 * not counted then, and must not count when it goes. */
void log_interest_read(struct log_interest *x, int by)
{
    unsigned  now = atomic_load_explicit(&x->readers, memory_order_relaxed);
    long long readers = (long long)(now / READER) + by;

    atomic_store_explicit(&x->readers, (readers > 0 ? (unsigned)readers * READER : 0) | (now % READER),
                          memory_order_relaxed);
}

uint32_t log_interest_readers(const struct log_interest *x)
{
    return atomic_load_explicit(&x->readers, memory_order_relaxed) / READER;
}

void log_interest_free(struct topic_index *index, struct log_interest *x)
{
    (void)topic_index_remove(index, &x->member);
    free_later(x);
}

struct settling {
    bool                 wide;
    struct log_interest *left;    /* its filter has a quiet one now */
};

static struct topic_member *settle(struct topic_member *m, bool alone, void *arg)
{
    struct settling     *s = arg;
    struct log_interest *x = CONTAINER_OF(m, struct log_interest, member);
    unsigned             readers;

    if (!alone)
        return NULL;
    if (s->wide || is_quiet(m) || m->spare[0] != GLOBAL_LOG_INTEREST)
        return m;
    readers = atomic_load_explicit(&x->readers, memory_order_relaxed);
    if (readers / READER != 1 || readers & LEFT || atomic_load_explicit(&x->here, memory_order_relaxed) > 0)
        return m;
    s->left = x;
    return &quiet[readers & ACKNOWLEDGES].member;
}

void log_interest_settle(struct topic_index *index, struct view filter, bool wide)
{
    struct settling s = { .wide = wide };

    topic_index_exchange(index, filter, settle, &s);
    free_later(s.left);
}

void log_interest_shrink(struct topic_index *index, const struct log_interest *x)
{
    log_interest_settle(index, filter_entry_filter(x->member.entry), true);
}

/* One that had come to the filter as it was before it was replaced may not have been counted yet. */
void log_interest_gone(struct log_interest *x)
{
    if (atomic_load_explicit(&x->here, memory_order_relaxed) > 0)    /* others only add */
        atomic_fetch_sub_explicit(&x->here, 1, memory_order_relaxed);
}

bool log_interest_has_group(struct topic_index *index, struct view filter, uint64_t name)
{
    struct filter_entry        *e = topic_index_find(index, filter);
    uint32_t                    count = 0;
    struct topic_member *const *members = e ? filter_entry_members(e, TOPIC_SLOT_GLOBAL, &count) : NULL;

    for (uint32_t i = 0; i < count; i++) {
        if (log_interest_group_name(interest_of(members[i])) == name)
            return true;
    }
    return false;
}

bool log_interest_acknowledges(const struct topic_member *m)
{
    return atomic_load_explicit(&interest_of(m)->readers, memory_order_relaxed) & ACKNOWLEDGES;
}

bool log_interest_is_left(const struct topic_member *m)
{
    return m->spare[0] == GLOBAL_LOG_INTEREST &&
           atomic_load_explicit(&interest_of(m)->readers, memory_order_relaxed) & LEFT;
}

uint32_t log_interest_away(const struct topic_member *m)
{
    uint32_t readers = atomic_load_explicit(&interest_of(m)->readers, memory_order_relaxed) / READER;
    uint32_t here = atomic_load_explicit(&interest_of(m)->here, memory_order_relaxed);

    return readers > here && !log_interest_is_left(m) ? readers - here : 0;    /* each is counted on its own thread */
}
