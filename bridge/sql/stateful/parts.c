/*
 * parts.c - aggregates over a run of parts that grows at its end and shrinks at its start.
 *
 * A long run keeps summaries, so that a result takes a constant number of merges (the two-stacks method, in blocks):
 *
 *   | < BLOCK parts | block | block | block |  parts that came later  | the newest |
 *                   └──────── suffix 2 ─────┘└───────── back ─────────┘
 *                           └─── suffix 1 ──┘
 *
 * The suffixes are built again when the start of the run has passed them all. The newest part is left out, because it still changes.
 * Sets of values cannot be merged so cheaply, so count(DISTINCT) counts instead how many of the summarised parts have each value.
 * collect() reads the parts themselves.
 */
#include <stdlib.h>

#include "bridge/sql/record.h"
#include "bridge/sql/stateful/engine_parts.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"

enum { BLOCK = 16, SUMMARISED_FROM = 128 };    /* no hopping window has so many parts */

struct value_tally {
    struct table_item item;
    int64_t           id;
    uint32_t          parts;
};

struct part_summaries {
    uint32_t     front;      /* the first parts, from which the suffixes are made */
    uint32_t     covered;    /* ... and with those of `back` */
    uint32_t     suffix_count;
    struct table *tallies;   /* for each aggregate; only those of count(DISTINCT) have items */
    struct part *back;
    struct part *suffixes[];    /* number k has the last k + 1 blocks of the front */
};

/* ---- one part ---- */

static size_t part_size(size_t width)
{
    return sizeof(struct part) + width * sizeof(struct accumulator);
}

size_t parts_bytes_of_one(size_t width)
{
    return ALLOCATION_BYTES + part_size(width);
}

/* Returns the bytes that it had. */
static size_t part_free(struct part *part, size_t width)
{
    size_t bytes = parts_bytes_of_one(width);

    for (size_t i = 0; i < width; i++) {
        bytes += part->all[i].extra_len;
        accumulator_fini(&part->all[i]);
    }
    free(part);
    return bytes;
}

static void part_merge(struct part *to, const struct aggregate_call *calls, const struct part *later_part)
{
    to->lacks |= later_part->lacks;
    for (size_t i = 0; calls; calls = calls->next, i++)
        accumulator_merge(&to->all[i], calls->kind, &later_part->all[i]);
}

static void add_number_or_text(struct engine *g, struct accumulator *to, enum aggregate kind, const struct value *v,
                               int64_t time_ms)
{
    bool is_text = v->type == VALUE_STRING;

    if (aggregate_takes_text(kind) && (is_text ? to->count > 0 || g->status.is_for_0_3 : to->extra && to->count == 0))
        g->out->failure(g->out->arg, "min() or max() got both numbers and text, and leaves the text out");
    if (!is_text)
        accumulator_add(to, kind, real_of(v), time_ms);
    else if (!g->status.is_for_0_3)
        accumulator_add_text(to, kind, v->string);
}

void part_add(struct engine *g, struct accumulator *to, const struct aggregate_call *call, const struct value *v,
              int64_t time_ms)
{
    static const struct value null = { .type = VALUE_NULL };
    enum aggregate            kind = call->kind;

    if (value_is_none(v) && kind != AGGREGATE_COLLECT)
        return;
    g->status.bytes -= to->extra_len;
    buffer_clear(&g->scratch);
    if (kind == AGGREGATE_COUNT_DISTINCT)
        accumulator_add_distinct(to, v->number);
    else if (kind != AGGREGATE_COLLECT && !aggregate_keeps_value(kind))
        add_number_or_text(g, to, kind, v, time_ms);
    else if (!record_put(&g->scratch, VIEW(""), value_is_none(v) ? &null : v))
        engine_lose_row(g, time_ms);
    else if (kind == AGGREGATE_COLLECT)
        accumulator_collect(to, buffer_view(&g->scratch), time_ms, (size_t)call->parameter);
    else
        accumulator_add_value(to, kind, buffer_view(&g->scratch), time_ms);
    g->status.bytes += to->extra_len;
}

/* ---- distinct values ---- */

static uint64_t hash_of_id(int64_t id)
{
    return hash_view((struct view){ (const char *)&id, sizeof(id) });
}

static bool has_id(const struct table_item *item, const void *id)
{
    return CONTAINER_OF(item, const struct value_tally, item)->id == *(const int64_t *)id;
}

static struct value_tally *find_tally(const struct table *tallies, int64_t id)
{
    struct table_item *item = table_find(tallies, hash_of_id(id), has_id, &id);

    return item ? CONTAINER_OF(item, struct value_tally, item) : NULL;
}

static void free_tally(struct table_item *item)
{
    free(CONTAINER_OF(item, struct value_tally, item));
}

static void tally_values(struct table *tallies, const struct accumulator *values)
{
    const int64_t *ids = values->extra;

    for (size_t i = 0; i < values->count; i++) {
        struct value_tally *tally = find_tally(tallies, ids[i]);

        if (!tally) {
            tally = mem_zalloc(sizeof(*tally));
            tally->id = ids[i];
            table_add(tallies, &tally->item, hash_of_id(ids[i]));
        }
        tally->parts++;
    }
}

static void untally_values(struct table *tallies, const struct accumulator *values)
{
    const int64_t *ids = values->extra;

    for (size_t i = 0; tallies->count > 0 && i < values->count; i++) {
        struct value_tally *tally = find_tally(tallies, ids[i]);

        if (--tally->parts == 0) {
            table_remove(tallies, &tally->item);
            free(tally);
        }
    }
}

static void tally_parts(const struct parts *p, const struct aggregate_call *calls, uint32_t from, uint32_t end)
{
    for (size_t i = 0; calls; calls = calls->next, i++) {
        for (uint32_t k = from; k < end && calls->kind == AGGREGATE_COUNT_DISTINCT; k++)
            tally_values(&p->summaries->tallies[i], &p->items[k]->all[i]);
    }
}

/* ---- summaries ---- */

static void drop_summaries(struct parts *p)
{
    if (!p->summaries)
        return;
    for (uint32_t k = 0; k < p->summaries->suffix_count; k++)
        (void)part_free(p->summaries->suffixes[k], p->width);
    (void)part_free(p->summaries->back, p->width);
    for (uint32_t i = 0; i < p->width; i++)
        table_drain(&p->summaries->tallies[i], free_tally);
    free(p->summaries->tallies);
    free(p->summaries);
    p->summaries = NULL;
}

static void merge_parts(struct part *to, const struct aggregate_call *calls, const struct parts *p, uint32_t from,
                        uint32_t end)
{
    for (uint32_t i = from; i < end; i++)
        part_merge(to, calls, p->items[i]);
}

static void build_summaries(struct parts *p, const struct aggregate_call *calls, uint32_t count)
{
    struct part_summaries *s = mem_alloc(sizeof(*s) + count / BLOCK * sizeof(struct part *));

    drop_summaries(p);
    *s = (struct part_summaries){ count, count, count / BLOCK, mem_zalloc((p->width + 1) * sizeof(struct table)), mem_zalloc(part_size(p->width)) };
    for (uint32_t k = 0; k < s->suffix_count; k++) {
        s->suffixes[k] = mem_zalloc(part_size(p->width));
        merge_parts(s->suffixes[k], calls, p, count - (k + 1) * BLOCK, count - k * BLOCK);
        if (k > 0)
            part_merge(s->suffixes[k], calls, s->suffixes[k - 1]);
    }
    p->summaries = s;
    tally_parts(p, calls, 0, count);
}

static void merge_summarised(struct part *to, const struct aggregate_call *calls, struct parts *p, uint32_t count)
{
    struct part_summaries *s;

    if (!p->summaries || p->summaries->covered > count)
        build_summaries(p, calls, count);
    s = p->summaries;
    merge_parts(s->back, calls, p, s->covered, count);
    tally_parts(p, calls, s->covered, count);
    s->covered = count;
    merge_parts(to, calls, p, 0, s->front % BLOCK);
    if (s->front >= BLOCK)
        part_merge(to, calls, s->suffixes[s->front / BLOCK - 1]);
    part_merge(to, calls, s->back);
}

/* ---- the run ---- */

uint32_t parts_position(const struct parts *p, int64_t number)
{
    uint32_t low = 0, high = p->count;

    if (high == 0 || p->items[high - 1]->number < number)
        return high;
    if (p->items[0]->number >= number)
        return 0;
    while (low < high) {
        uint32_t middle = (low + high) / 2;

        if (p->items[middle]->number < number)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

bool parts_have(const struct parts *p, int64_t number)
{
    uint32_t at = parts_position(p, number);

    return at < p->count && p->items[at]->number == number;
}

static void make_room(struct parts *p)
{
    struct part **items;

    if (p->skipped + p->count < p->room)
        return;
    p->room = max_u32(2, 2 * p->count);
    items = mem_alloc(p->room * sizeof(struct part *));
    if (p->items) {
        memcpy(items, p->items, p->count * sizeof(struct part *));
        free(p->items - p->skipped);
    }
    p->items = items;
    p->skipped = 0;
}

struct part *parts_open(struct engine *g, struct parts *p, int64_t number)
{
    uint32_t at = parts_position(p, number);

    if (p->summaries && at < p->summaries->covered)
        drop_summaries(p);
    if (at < p->count && p->items[at]->number == number)
        return p->items[at];
    make_room(p);
    memmove(&p->items[at + 1], &p->items[at], (p->count++ - at) * sizeof(struct part *));
    p->items[at] = mem_zalloc(part_size(p->width));
    p->items[at]->number = number;
    g->status.bytes += parts_bytes_of_one(p->width);
    return p->items[at];
}

void parts_drop_first(struct engine *g, struct parts *p, uint32_t count)
{
    if (count == 0)
        return;
    if (p->summaries && count <= p->summaries->front) {
        p->summaries->front -= count;
        p->summaries->covered -= count;
    } else {
        drop_summaries(p);
    }
    for (uint32_t k = 0; k < count; k++) {
        for (uint32_t i = 0; p->summaries && i < p->width; i++)
            untally_values(&p->summaries->tallies[i], &p->items[k]->all[i]);
        g->status.bytes -= part_free(p->items[k], p->width);
    }
    p->items += count;
    p->skipped += count;
    p->count -= count;
}

void parts_fini(struct engine *g, struct parts *p)
{
    drop_summaries(p);
    parts_drop_first(g, p, p->count);
    if (p->items)
        free(p->items - p->skipped);
}

/* ---- results ---- */

/* Values that lie in the accumulator are copied. */
static bool result_of(struct eval *e, const struct aggregate_call *a, const struct accumulator *all, struct value *out)
{
    bool         is_record = aggregate_keeps_value(a->kind) && all->count > 0;
    struct value copy;
    struct view  unused;

    if (accumulator_has_overflowed(all, a->kind))
        return eval_fail(e, "a sum or a difference is too large to keep all its digits");
    *out = is_record ? value_string((struct view){ all->extra, all->extra_len }) : accumulator_result(all, a->kind, a->parameter);
    if (out->type != VALUE_STRING)
        return true;
    text_begin(e);
    if (!text_add(e, out->string) || !text_keep(e, &copy))
        return false;
    *out = copy;
    return !is_record || record_get(e, copy.string, &unused, out);
}

static int order_of_ids(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;

    return (x > y) - (x < y);
}

/* The summaries cover all parts before `newest`. */
static uint64_t count_tallied(const struct table *tallies, const struct accumulator *newest)
{
    const int64_t *ids = newest->extra;
    uint64_t       distinct = tallies->count;

    for (size_t i = 0; i < newest->count; i++)
        distinct += !find_tally(tallies, ids[i]);
    return distinct;
}

static uint64_t count_distinct(const struct parts *p, uint32_t count, size_t aggregate)
{
    size_t   total = 0;
    uint64_t distinct = 0;
    int64_t *ids;

    for (uint32_t k = 0; k < count; k++)
        total += (size_t)p->items[k]->all[aggregate].count;
    ids = mem_alloc((total + 1) * sizeof(*ids));
    total = 0;
    for (uint32_t k = 0; k < count; k++) {
        const struct accumulator *a = &p->items[k]->all[aggregate];

        if (a->count > 0)
            memcpy(ids + total, a->extra, (size_t)a->count * sizeof(*ids));
        total += (size_t)a->count;
    }
    qsort(ids, total, sizeof(*ids), order_of_ids);
    for (size_t i = 0; i < total; i++)
        distinct += i == 0 || ids[i] != ids[i - 1];
    free(ids);
    return distinct;
}

/* Appends the values of one part to `list`, which has room for them. */
static bool append_collected(struct eval *e, struct accumulator *a, struct value *list)
{
    struct view rest = { eval_alloc(e, a->extra_len + 1), a->extra_len }, unused;
    int64_t     time_ms;

    if (!rest.p)
        return false;
    accumulator_sort_collected(a);
    if (a->count > 0)    /* the texts of the result lie in this copy */
        memcpy((char *)(uintptr_t)rest.p, a->extra, a->extra_len);
    for (size_t i = (size_t)a->count; i > 0; i--) {
        if (!record_get(e, collected_take_last(&rest, &time_ms), &unused, &list->items[list->count + i - 1]))
            return false;
    }
    list->count += (size_t)a->count;
    return true;
}

/* The parts follow each other in time, so their values are joined until a bound is reached. */
static bool join_collected(const struct parts *p, uint32_t count, size_t aggregate, size_t max_count, struct eval *e,
                           struct value *out, unsigned *lacks)
{
    size_t   values = 0, bytes = 0;
    uint32_t used = 0;
    bool     is_cut = false;

    for (; used < count && !is_cut; used++) {
        const struct accumulator *a = &p->items[used]->all[aggregate];

        bytes += a->extra_len;
        if (bytes > COLLECT_MAX_BYTES)
            break;
        values += (size_t)a->count;
        is_cut = accumulator_is_cut(a) || values > max_count;
    }
    if (is_cut || used < count)
        *lacks |= LACK_COLLECT_FULL;
    if (!new_list(e, values, out))
        return false;
    out->count = 0;
    for (uint32_t k = 0; k < used; k++) {
        if (!append_collected(e, &p->items[k]->all[aggregate], out))
            return false;
    }
    out->count = min_size(out->count, max_count);
    return true;
}

bool parts_compute(struct parts *p, const struct aggregate_call *calls, uint32_t count, struct eval *e,
                   struct value *results, unsigned *lacks)
{
    struct part *all = mem_zalloc(part_size(p->width));
    uint32_t     summarised = count >= SUMMARISED_FROM ? count - 1 : 0;
    bool         ok = true;

    if (summarised > 0)
        merge_summarised(all, calls, p, summarised);
    merge_parts(all, calls, p, summarised, count);
    for (size_t i = 0; calls && ok; calls = calls->next, i++) {
        if (calls->kind == AGGREGATE_COUNT_DISTINCT)
            all->all[i].count = summarised > 0 ? count_tallied(&p->summaries->tallies[i], &p->items[summarised]->all[i])
                                               : count_distinct(p, count, i);
        if (calls->kind == AGGREGATE_COLLECT)
            ok = join_collected(p, count, i, (size_t)calls->parameter, e, &results[i], lacks);
        else
            ok = result_of(e, calls, &all->all[i], &results[i]);
    }
    *lacks |= all->lacks;
    (void)part_free(all, p->width);
    return ok;
}

/* ---- saved: count4 { number8 lacks accumulators } ---- */

void parts_save(const struct parts *p, const int *order, size_t width, struct buffer *out)
{
    struct accumulator empty = { 0 };

    put_le(out, p->count, 4);
    for (uint32_t k = 0; k < p->count; k++) {
        struct part *part = p->items[k];

        put_signed(out, part->number);
        put_lacks(out, part->lacks);
        for (size_t i = 0; i < width; i++)
            accumulator_save(!order ? &part->all[i] : order[i] >= 0 ? &part->all[order[i]] : &empty, out);
    }
}

static bool load_part(struct engine *g, struct parts *p, const struct aggregate_call *calls, struct cursor *c)
{
    int64_t      number = read_signed(c);
    struct part *part;
    bool         ok = true;

    if (parts_have(p, number))
        return false;
    part = parts_open(g, p, number);
    part->lacks = read_lacks(c);
    for (size_t i = 0; calls && ok; calls = calls->next, i++) {
        ok = accumulator_load(&part->all[i], calls->kind, c);
        g->status.bytes += part->all[i].extra_len;
    }
    return ok && !cursor_failed(c);
}

bool parts_load(struct engine *g, struct parts *p, const struct aggregate_call *calls, struct cursor *c)
{
    for (uint64_t left = read_le(c, 4); left > 0; left--) {
        if (!load_part(g, p, calls, c))
            return false;
    }
    return true;
}
