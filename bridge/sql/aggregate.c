/* aggregate.c - see aggregate.h. */
#include "bridge/sql/aggregate.h"

#include <math.h>
#include <stdlib.h>
#include <strings.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"

/* ---- percentiles: numbers in order, and of how many each is the mean ---- */

struct centroid {
    double mean, weight;
};

/* It has room for the next power of two of its centroids, so that a few numbers take little memory. */
struct digest {
    double          total;
    uint64_t        count;
    struct centroid all[];
};

static size_t digest_bytes(uint64_t count)
{
    size_t room = 1;

    while (room < count)
        room *= 2;
    return sizeof(struct digest) + room * sizeof(struct centroid);
}

/* Merges neighbours: few at the ends, many in the middle. The smaller `parts`, the fewer remain. */
static void compress(struct digest *d, double parts)
{
    double   before = 0;    /* weight of those that are done */
    uint32_t to = 0;

    for (uint32_t i = 1; i < d->count; i++) {
        struct centroid *last = &d->all[to], next = d->all[i];
        double           weight = last->weight + next.weight, q = (before + weight / 2) / d->total;

        if (weight <= 4 * d->total * q * (1 - q) / parts) {
            last->mean += (next.mean - last->mean) * next.weight / weight;
            last->weight = weight;
            continue;
        }
        before += last->weight;
        d->all[++to] = next;
    }
    d->count = to + 1;
}

static struct digest *digest_with_room(struct accumulator *a)
{
    struct digest *d = a->extra;
    size_t         bytes;

    for (double parts = DIGEST_SIZE; d && d->count == DIGEST_SIZE; parts /= 2)
        compress(d, parts);
    bytes = digest_bytes(d ? d->count + 1 : 1);
    if (bytes > a->extra_len) {
        a->extra = mem_realloc(a->extra, bytes);
        memset((char *)a->extra + a->extra_len, 0, bytes - a->extra_len);
        a->extra_len = (uint32_t)bytes;
    }
    return a->extra;
}

static void digest_add(struct accumulator *a, double mean, double weight)
{
    struct digest *d = digest_with_room(a);
    uint32_t       low = 0, high;

    for (high = (uint32_t)d->count; low < high;) {
        uint32_t middle = (low + high) / 2;

        if (d->all[middle].mean < mean)
            low = middle + 1;
        else
            high = middle;
    }
    memmove(&d->all[low + 1], &d->all[low], (size_t)(d->count - low) * sizeof(d->all[0]));
    d->all[low] = (struct centroid){ mean, weight };
    d->count++;
    d->total += weight;
}

/* Between the two that stand around it. A centroid stands in the middle of what it was made of. */
static double digest_at(const struct digest *d, double percent)
{
    double rank = percent / 100 * (d->total - 1), before = 0, place = 0, last_place = 0;

    for (uint32_t i = 0; i < d->count; i++) {
        place = before + (d->all[i].weight - 1) / 2;
        if (place >= rank)
            return i == 0 || place == last_place ? d->all[i].mean
                                                 : d->all[i - 1].mean + (d->all[i].mean - d->all[i - 1].mean) *
                                                                            (rank - last_place) / (place - last_place);
        last_place = place;
        before += d->all[i].weight;
    }
    return d->all[d->count - 1].mean;
}

/* ---- collect(): `count` times { record time8 len4 }, by time. `sum` counts those left out, the first of them at `last_ms` ---- */

enum { TRAILER_BYTES = 12, GROWTH_BYTES = 4096 };

struct view collected_take_last(struct view *rest, int64_t *time_ms)
{
    uint32_t len;

    assert(rest->len >= TRAILER_BYTES);
    rest->len -= TRAILER_BYTES;
    memcpy(time_ms, rest->p + rest->len, sizeof(*time_ms));
    memcpy(&len, rest->p + rest->len + sizeof(*time_ms), sizeof(len));
    len = (uint32_t)min_size(len, rest->len);    /* of a damaged state */
    rest->len -= len;
    return (struct view){ rest->p + rest->len, len };
}

static void put_collected(char *to, struct view record, int64_t time_ms)
{
    uint32_t len = (uint32_t)record.len;

    memcpy(to, record.p, len);
    memcpy(to + len, &time_ms, sizeof(time_ms));
    memcpy(to + len + sizeof(time_ms), &len, sizeof(len));
}

static int64_t time_of_value(const char *bytes, uint32_t end)
{
    int64_t time_ms;

    memcpy(&time_ms, bytes + end - TRAILER_BYTES, sizeof(time_ms));
    return time_ms;
}

static void *resize_in_steps(void *p, size_t len)
{
    return mem_realloc(p, len < GROWTH_BYTES ? len + 1 : len | (GROWTH_BYTES - 1));
}

/*
 * `extra` from the first value that comes out of order until the values are read or saved. The latest one is still dropped as
 * soon as a bound is passed, because `extra_len` counts against the rule's memory limit, and so must not depend on when a
 * node has saved its state.
 */
struct collected_heap {
    char    *bytes;     /* values in the order of arrival, dropped ones included */
    uint32_t len;
    uint32_t ends[];    /* where the `count` kept values end in `bytes`: a binary heap, the latest first */
};

static bool is_later_value(const struct collected_heap *h, uint32_t end, uint32_t other_end)
{
    int64_t time_ms = time_of_value(h->bytes, end), other_ms = time_of_value(h->bytes, other_end);

    return time_ms != other_ms ? time_ms > other_ms : end > other_end;
}

/* A descending array is a heap. */
static void convert_to_heap(struct accumulator *a)
{
    struct collected_heap *h = mem_alloc(sizeof(*h) + (size_t)a->count * sizeof(h->ends[0]));
    struct view            rest = { a->extra, a->extra_len };
    int64_t                unused;

    h->bytes = a->extra;
    h->len = a->extra_len;
    for (size_t i = 0; i < a->count; i++) {
        h->ends[i] = (uint32_t)rest.len;
        (void)collected_take_last(&rest, &unused);
    }
    a->extra = h;
    a->is_heap = true;
}

static void push_value(struct accumulator *a, struct view record, int64_t time_ms)
{
    size_t                 at = (size_t)a->count;
    struct collected_heap *h = a->extra = resize_in_steps(a->extra, sizeof(*h) + (at + 1) * sizeof(h->ends[0]));
    uint32_t               end = h->len + (uint32_t)record.len + TRAILER_BYTES;

    h->bytes = resize_in_steps(h->bytes, end);
    put_collected(h->bytes + h->len, record, time_ms);
    for (; at > 0 && is_later_value(h, end, h->ends[(at - 1) / 2]); at = (at - 1) / 2)
        h->ends[at] = h->ends[(at - 1) / 2];
    h->ends[at] = h->len = end;
}

/* Removes the latest value, and returns its record. `left` values remain. */
static struct view pop_value(struct collected_heap *h, size_t left, int64_t *time_ms)
{
    struct view record = collected_take_last(&(struct view){ h->bytes, h->ends[0] }, time_ms);
    size_t      at = 0;

    for (size_t child = 1; child < left; at = child, child = 2 * at + 1) {
        child += child + 1 < left && is_later_value(h, h->ends[child + 1], h->ends[child]);
        if (is_later_value(h, h->ends[left], h->ends[child]))
            break;
        h->ends[at] = h->ends[child];
    }
    h->ends[at] = h->ends[left];
    return record;
}

void accumulator_sort_collected(struct accumulator *a)
{
    struct collected_heap *h = a->extra;
    size_t                 at = a->extra_len;

    if (!a->is_heap)
        return;
    a->extra = mem_alloc(at + 1);
    a->is_heap = false;
    for (size_t left = (size_t)a->count; left > 0; left--) {
        int64_t     time_ms;
        struct view record = pop_value(h, left - 1, &time_ms);

        at -= record.len + TRAILER_BYTES;
        put_collected((char *)a->extra + at, record, time_ms);
    }
    free(h->bytes);
    free(h);
}

static void drop_latest_value(struct accumulator *a)
{
    struct view record = a->is_heap ? pop_value(a->extra, (size_t)a->count - 1, &a->last_ms)
                                    : collected_take_last(&(struct view){ a->extra, a->extra_len }, &a->last_ms);

    a->extra_len -= (uint32_t)record.len + TRAILER_BYTES;
    a->count--;
    a->sum++;
}

void accumulator_collect(struct accumulator *a, struct view record, int64_t time_ms, size_t max_count)
{
    uint32_t len = a->extra_len + (uint32_t)record.len + TRAILER_BYTES;

    if (accumulator_is_cut(a) && time_ms >= a->last_ms) {
        a->sum++;
        return;
    }
    if (!a->is_heap && a->count > 0 && time_ms < time_of_value(a->extra, a->extra_len))
        convert_to_heap(a);
    if (a->is_heap) {
        push_value(a, record, time_ms);
    } else {
        a->extra = resize_in_steps(a->extra, len);
        put_collected((char *)a->extra + a->extra_len, record, time_ms);
    }
    a->extra_len = len;
    for (a->count++; a->count > max_count || a->extra_len > COLLECT_MAX_BYTES;)
        drop_latest_value(a);
    if (a->is_heap && ((struct collected_heap *)a->extra)->len > a->extra_len + a->extra_len / 2)
        accumulator_sort_collected(a);    /* frees the dropped values */
    else if (!a->is_heap && a->extra_len < len)
        a->extra = resize_in_steps(a->extra, a->extra_len);
}

static bool collected_is_whole(const struct accumulator *a)
{
    struct view rest = { a->extra, a->extra_len };
    uint64_t    count = 0;
    int64_t     unused;

    for (; rest.len >= TRAILER_BYTES; count++)
        (void)collected_take_last(&rest, &unused);
    return rest.len == 0 && count == a->count;
}

/* ---- accumulators ---- */

/* A double holds every integer below 2^53. */
static bool is_exact(double whole)
{
    return fabs(whole) < 0x1p53;
}

enum aggregate aggregate_find(struct view name)
{
    static const char *const names[] = {
        [AGGREGATE_COUNT] = "count",
        [AGGREGATE_SUM] = "sum",
        [AGGREGATE_AVG] = "avg",
        [AGGREGATE_MIN] = "min",
        [AGGREGATE_MAX] = "max",
        [AGGREGATE_STDDEV] = "stddev",
        [AGGREGATE_PERCENTILE] = "percentile",
        [AGGREGATE_CHANGE] = "change",
        [AGGREGATE_RATE] = "rate",
        [AGGREGATE_FIRST_VALUE] = "first_value",
        [AGGREGATE_LAST_VALUE] = "last_value",
        [AGGREGATE_INCREASE] = "increase",
        [AGGREGATE_TIME_IN_STATE] = "time_in_state",
        [AGGREGATE_COUNT_DISTINCT] = "count",
        [AGGREGATE_COLLECT] = "collect",
    };
    int i = 0;

    if (name.len == 5 && strncasecmp("stdev", name.p, name.len) == 0)    /* as Stream Analytics spells it */
        return AGGREGATE_STDDEV;
    while (i < AGGREGATES && !(strlen(names[i]) == name.len && strncasecmp(names[i], name.p, name.len) == 0))
        i++;
    return (enum aggregate)i;
}

void accumulator_fini(struct accumulator *a)
{
    if (a->is_heap)
        free(((struct collected_heap *)a->extra)->bytes);
    free(a->extra);
    a->is_heap = false;
    a->extra = NULL;
    a->extra_len = 0;
}

static void set_extra(struct accumulator *a, struct view bytes)
{
    if (bytes.len != a->extra_len)
        a->extra = mem_realloc(a->extra, bytes.len);
    a->extra_len = (uint32_t)bytes.len;
    memcpy(a->extra, bytes.p, bytes.len);
}

void accumulator_add_value(struct accumulator *a, enum aggregate kind, struct view record, int64_t time_ms)
{
    if (a->count == 0 || (kind == AGGREGATE_FIRST_VALUE ? time_ms < a->last_ms : time_ms >= a->last_ms)) {
        set_extra(a, record);
        a->last_ms = time_ms;
    }
    a->count = 1;
}

void accumulator_add_text(struct accumulator *a, enum aggregate kind, struct view text)
{
    int order = a->extra ? memcmp(text.p, a->extra, min_size(text.len, a->extra_len)) : 0;

    if (order == 0)
        order = (text.len > a->extra_len) - (text.len < a->extra_len);
    if (!a->extra || (kind == AGGREGATE_MIN ? order < 0 : order > 0))
        set_extra(a, text);
}

void accumulator_add_distinct(struct accumulator *a, int64_t id)
{
    int64_t *ids = a->extra;
    size_t   low = 0, high = (size_t)a->count;

    while (low < high) {
        size_t middle = (low + high) / 2;

        if (ids[middle] == id)
            return;
        if (ids[middle] < id)
            low = middle + 1;
        else
            high = middle;
    }
    a->extra_len += sizeof(id);
    ids = a->extra = mem_realloc(a->extra, a->extra_len);
    memmove(&ids[low + 1], &ids[low], (size_t)(a->count++ - low) * sizeof(id));
    ids[low] = id;
}

void accumulator_add(struct accumulator *a, enum aggregate kind, double x, int64_t time_ms)
{
    struct accumulator one = { .count = 1,
                               .sum = x,
                               .mean = x,
                               .min = x,
                               .max = x,
                               .first = x,
                               .last = x,
                               .first_ms = time_ms,
                               .last_ms = time_ms,
                               .fractions = x != floor(x) || !is_exact(x) };

    accumulator_merge(a, kind, &one);
    if (kind == AGGREGATE_PERCENTILE)
        digest_add(a, x, 1);
}

/* Mean and squares as Chan has them: no two large sums are subtracted. */
void accumulator_merge(struct accumulator *a, enum aggregate kind, const struct accumulator *other)
{
    double n = (double)a->count, m = (double)other->count, apart = other->mean - a->mean;
    const struct digest *digest = kind == AGGREGATE_PERCENTILE ? other->extra : NULL;

    if (aggregate_takes_text(kind) && other->extra)
        accumulator_add_text(a, kind, (struct view){ other->extra, other->extra_len });
    if (other->count == 0 || kind == AGGREGATE_COUNT_DISTINCT ||
        kind == AGGREGATE_COLLECT) /* stateful/parts.c unites those */
        return;
    if (aggregate_keeps_value(kind)) {
        accumulator_add_value(a, kind, (struct view){ other->extra, other->extra_len }, other->last_ms);
        return;
    }
    a->squares += other->squares + (a->count ? apart * apart * n * m / (n + m) : 0);
    a->mean = a->count ? a->mean + apart * m / (n + m) : other->mean;
    a->min = a->count && a->min < other->min ? a->min : other->min;
    a->max = a->count && a->max > other->max ? a->max : other->max;
    if (a->count == 0 || other->first_ms < a->first_ms) {
        a->first = other->first;
        a->first_ms = other->first_ms;
    }
    if (a->count == 0 || other->last_ms >= a->last_ms) {
        a->last = other->last;
        a->last_ms = other->last_ms;
    }
    a->fractions |= other->fractions;
    a->sum += other->sum;
    if (!a->fractions && !is_exact(a->sum)) /* later numbers must not hide that */
        a->sum = NAN;
    a->count += other->count;
    for (uint32_t i = 0; digest && i < digest->count; i++)
        digest_add(a, digest->all[i].mean, digest->all[i].weight);
}

static struct value real(double x)
{
    return isfinite(x) ? value_float(x) : (struct value){ .type = VALUE_NULL };
}

/* Whole where all that was counted was. */
static struct value number(const struct accumulator *a, double x)
{
    if (!a->fractions && is_exact(x))
        return value_int((int64_t)x);
    return real(x);
}

bool accumulator_has_overflowed(const struct accumulator *a, enum aggregate kind)
{
    if (kind == AGGREGATE_CHANGE)
        return !a->fractions && !is_exact(a->last - a->first);
    return (kind == AGGREGATE_SUM || kind == AGGREGATE_INCREASE) && !isfinite(a->sum);
}

struct value accumulator_result(const struct accumulator *a, enum aggregate kind, double percent)
{
    static const struct value null = { .type = VALUE_NULL };

    if (kind == AGGREGATE_COUNT || kind == AGGREGATE_COUNT_DISTINCT)
        return value_int((int64_t)a->count);
    if (aggregate_carries_value(kind))
        return number(a, a->sum);
    if (a->count == 0)
        return a->extra ? value_string((struct view){ a->extra, a->extra_len }) : null;
    switch (kind) {
    case AGGREGATE_SUM:        return number(a, a->sum);
    case AGGREGATE_MIN:        return number(a, a->min);
    case AGGREGATE_MAX:        return number(a, a->max);
    case AGGREGATE_AVG:        return real(a->mean);
    case AGGREGATE_STDDEV:     return a->count > 1 ? real(sqrt(a->squares / (double)(a->count - 1))) : null;
    case AGGREGATE_PERCENTILE: return real(digest_at(a->extra, percent));
    case AGGREGATE_CHANGE:     return number(a, a->last - a->first);
    default:                   break;
    }
    if (a->last_ms == a->first_ms)
        return null;
    return real((a->last - a->first) * 1000 / (double)(a->last_ms - a->first_ms));
}

/* ---- stored: the fields before `fractions` as they lie in memory, fractions1, len4 extra ---- */

enum { STORED_BYTES = 80 };
_Static_assert(offsetof(struct accumulator, fractions) == STORED_BYTES, "the stored form of an accumulator is fixed");

void accumulator_save(struct accumulator *a, struct buffer *out)
{
    accumulator_sort_collected(a);
    buffer_append(out, a, STORED_BYTES);
    put_le(out, a->fractions, 1);
    put_le_view(out, (struct view){ a->extra ? a->extra : "", a->extra_len }, 4);
}

bool accumulator_load(struct accumulator *a, enum aggregate kind, struct cursor *c)
{
    struct view          fields = read_bytes(c, STORED_BYTES), extra;
    const struct digest *d;

    a->fractions = read_u8(c) != 0;
    extra = read_le_view(c, 4);
    if (cursor_failed(c))
        return false;
    memcpy(a, fields.p, STORED_BYTES);
    if (extra.len > 0)
        set_extra(a, extra);
    if (kind == AGGREGATE_COUNT_DISTINCT)
        return extra.len % sizeof(int64_t) == 0 && extra.len / sizeof(int64_t) == a->count;
    if (kind == AGGREGATE_COLLECT)
        return collected_is_whole(a);
    if (aggregate_keeps_value(kind))
        return (extra.len > 0) == (a->count > 0);
    if (kind != AGGREGATE_PERCENTILE)
        return extra.len == 0 || aggregate_takes_text(kind);
    d = a->extra;
    if (extra.len < sizeof(*d))
        return extra.len == 0 && a->count == 0;
    return d->count >= 1 && d->count <= DIGEST_SIZE && digest_bytes(d->count) <= extra.len;
}
