/*
 * history.c - the functions with OVER. Each call has a partition for each key, which holds its latest values, oldest first:
 *
 *   { time6 len4 value }     a record (record.h); for the anomaly functions, a double
 *
 * An aggregate has parts instead, one for each millisecond with a value.
 */
#include <stdlib.h>

#include "bridge/sql/record.h"
#include "bridge/sql/stateful/anomaly.h"
#include "bridge/sql/stateful/engine_parts.h"
#include "broker/lib/base/mem.h"

enum { ITEM_HEAD = 10 };

struct partition {
    struct keyed        keyed;    /* the number of the call, then its keys */
    struct engine_timer timer;
    char               *items;
    size_t              len;
    uint32_t            count;
    struct parts        parts;
    int64_t             expires_ms;    /* the timer follows when it fires */
};

struct item {
    int64_t     time_ms;
    struct view value;
};

/* One call for one row. */
struct history_pass {
    struct engine             *g;
    struct eval               *e;
    const struct history_call *call;
    struct partition          *partition;    /* NULL: it has no value yet */
    int64_t                    time_ms;
    struct result_basis       *basis;
};

/* ---- partitions ---- */

static struct cursor items_of(const struct partition *p)
{
    return cursor_of((struct view){ p->items ? p->items : "", p->len });
}

static struct item read_item(struct cursor *c)
{
    struct item item = { .time_ms = read_time(c) };

    item.value = read_le_view(c, 4);
    return item;
}

static struct item oldest_item(const struct partition *p)
{
    struct cursor c = items_of(p);

    return read_item(&c);
}

/* Drops the items before `since_ms`, and those beyond the newest `count`. */
static void trim_partition(struct engine *g, struct partition *p, int64_t since_ms, uint32_t count)
{
    struct cursor c = items_of(p);
    size_t        len = p->len;

    while (p->count > 0 && (read_item(&c).time_ms < since_ms || p->count > count)) {
        len = cursor_left(&c);
        p->count--;
    }
    if (len < p->len)
        memmove(p->items, p->items + p->len - len, len);
    g->status.bytes -= p->len - len;
    p->len = len;
}

static void append_items(struct engine *g, struct partition *p, struct view items, uint32_t count)
{
    p->items = mem_realloc(p->items, max_size(p->len + items.len, 1));
    memcpy(p->items + p->len, items.p, items.len);
    p->len += items.len;
    p->count += count;
    g->status.bytes += items.len;
}

static struct partition *partition_new(struct engine *g, struct view key, int64_t due_ms)
{
    struct partition *p = keyed_new(g, &g->partitions, sizeof(*p), key);

    p->parts.width = 1;
    timer_add(g, &p->timer, TIMER_PARTITION, due_ms);
    return p;
}

static void remove_partition(struct engine *g, struct engine_timer *t)
{
    struct partition *p = CONTAINER_OF(t, struct partition, timer);

    g->status.bytes -= p->len;
    free(p->items);
    parts_fini(g, &p->parts);
    timer_remove(g, t);
    keyed_free(g, &g->partitions, sizeof(*p), &p->keyed);
}

static void fire_partition(struct engine *g, struct engine_timer *t)
{
    const struct partition *p = CONTAINER_OF(t, struct partition, timer);

    if (p->expires_ms > t->due_ms)
        timer_move(g, t, p->expires_ms);
    else
        remove_partition(g, t);
}

/* NULL: the statement has no such call. */
static const struct history_call *call_of(const struct plan *plan, struct view key)
{
    const struct history_call *call = key.len > 0 ? plan->history : NULL;

    for (unsigned i = 0; call && i < (uint8_t)key.p[0]; i++)
        call = call->next;
    return call;
}

static void save_as_call(const struct engine *g, const struct partition *p, size_t number, struct buffer *out)
{
    put_le(out, p->keyed.key.len, 4);
    put_le(out, number, 1);
    buffer_append_view(out, view_skip(p->keyed.key, 1));
    put_signed(out, p->expires_ms);
    put_le(out, p->count, 4);
    put_le_view(out, (struct view){ p->items ? p->items : "", p->len }, 4);
    if (call_of(g->plan, p->keyed.key)->kind == HISTORY_AGGREGATE)
        parts_save(&p->parts, NULL, 1, out);
}

/* The next statement may have the same call several times, and each of them gets a copy. */
static void save_partition(const struct engine *g, const struct engine_timer *t, struct buffer *out)
{
    const struct partition *p = CONTAINER_OF(t, const struct partition, timer);
    uint8_t                 own = (uint8_t)p->keyed.key.p[0];

    if (!g->map)
        save_as_call(g, p, own, out);
    for (size_t i = 0; g->map && i < g->map->plan->history_count; i++) {
        if (g->map->history[i] != own)
            continue;
        if (buffer_len(out) > 0)
            snapshot_begin_timer(t, out);
        save_as_call(g, p, i, out);
    }
}

static bool load_partition(struct engine *g, struct cursor *c, int64_t due_ms)
{
    struct partition          *p = partition_new(g, read_le_view(c, 4), due_ms);
    const struct history_call *call = call_of(g->plan, p->keyed.key);
    uint32_t                   count;

    p->expires_ms = read_signed(c);
    count = (uint32_t)read_le(c, 4);
    append_items(g, p, read_le_view(c, 4), count);
    return call && count <= p->len / ITEM_HEAD &&
           (call->kind != HISTORY_AGGREGATE || parts_load(g, &p->parts, &call->aggregate, c));
}

const struct timer_ops partition_ops = { fire_partition, save_partition, load_partition, remove_partition };

/* ---- adding a value ---- */

static void begin_item(const struct history_pass *h)
{
    buffer_clear(&h->g->scratch);
    put_le(&h->g->scratch, (uint64_t)h->time_ms, 6);
    put_le(&h->g->scratch, 0, 4);
}

/* An item that only replaces another needs no room. */
static void end_item(struct history_pass *h)
{
    struct engine *g = h->g;
    size_t         len = buffer_len(&g->scratch), freed = 0;
    int64_t        expires_ms = h->time_ms + h->call->limit_ms + 1;
    size_t         bytes = len + (h->partition ? 0 : keyed_bytes(sizeof(struct partition), buffer_view(&g->key)));

    (void)le_put((uint8_t *)g->scratch.data + g->scratch.start + 6, len - ITEM_HEAD, 4);
    if (h->partition && h->partition->count == h->call->depth)
        freed = ITEM_HEAD + oldest_item(h->partition).value.len;
    if (bytes > freed && !engine_has_room(g, bytes - freed, h->time_ms))
        return;
    if (!h->partition)
        h->partition = partition_new(g, buffer_view(&g->key), expires_ms);
    trim_partition(g, h->partition, 0, h->call->depth - 1);
    append_items(g, h->partition, buffer_view(&g->scratch), 1);
    h->partition->expires_ms = expires_ms;
}

static bool add_value(struct history_pass *h, const struct value *v)
{
    begin_item(h);
    if (!record_put(&h->g->scratch, VIEW(""), value_is_none(v) ? &(struct value){ .type = VALUE_NULL } : v))
        return eval_fail(h->e, "a value nested too deeply");
    end_item(h);
    return true;
}

static void add_number(struct history_pass *h, double x)
{
    begin_item(h);
    buffer_append(&h->g->scratch, &x, sizeof(x));
    end_item(h);
}

/* ---- the functions ---- */

/* The result depends on the input from then on. */
static void reach_back(const struct history_pass *h, int64_t from_ms)
{
    h->basis->from_ms = earlier(h->basis->from_ms, from_ms);
    h->basis->lacks |= gaps_find(h->g, from_ms, h->time_ms);
}

static bool is_filled(const struct history_pass *h)
{
    return h->partition && h->partition->count == h->call->depth;
}

/* A copy, because the partition changes before the result is used. */
static bool read_oldest(const struct history_pass *h, struct value *out)
{
    struct value copy;
    struct view  unused;

    text_begin(h->e);
    return text_add(h->e, oldest_item(h->partition).value) && text_keep(h->e, &copy) &&
           (record_get(h->e, copy.string, &unused, out) || eval_fail(h->e, "an earlier value cannot be read"));
}

static bool evaluate_lag(struct history_pass *h, bool counts, const struct value *v, struct value *out)
{
    if (is_filled(h) ? !read_oldest(h, out) : h->call->otherwise && !node_eval(h->e, h->call->otherwise, out))
        return false;
    return !counts || add_value(h, v);
}

static bool evaluate_last(struct history_pass *h, const struct value *v, struct value *out)
{
    if (value_is_none(v))
        return !is_filled(h) || read_oldest(h, out);
    *out = *v;
    return add_value(h, v);
}

/* The earlier readings, with room for one more. NULL: the evaluation has failed. */
static double *read_numbers(const struct history_pass *h, size_t *count)
{
    struct cursor c = h->partition ? items_of(h->partition) : cursor_of(VIEW(""));
    double       *numbers;

    *count = h->partition ? h->partition->count : 0;
    numbers = eval_alloc(h->e, (*count + 1) * sizeof(*numbers));
    for (size_t i = 0; numbers && i < *count; i++) {
        struct cursor value = cursor_of(read_item(&c).value);
        uint64_t      bits = read_le(&value, 8);

        memcpy(&numbers[i], &bits, sizeof(bits));
    }
    return numbers;
}

/* A change stays in the history for many readings, and is flagged at the first of them. */
static struct anomaly score_reading(const struct history_call *call, double *numbers, size_t count, double x,
                                    bool *is_flagged)
{
    size_t         skipped = count == call->depth;
    double         level = 1 - call->confidence / 100;
    struct anomaly anomaly;

    if (call->kind == HISTORY_SPIKE) {
        anomaly = anomaly_of_spike(numbers, count, x, call->finds_spikes, call->finds_dips);
        *is_flagged = anomaly.score < level;
        return anomaly;
    }
    numbers[count] = x;
    anomaly = anomaly_of_change(numbers + skipped, count + 1 - skipped);
    *is_flagged = anomaly.score < level && anomaly_of_change(numbers, count).score >= level;
    return anomaly;
}

static bool evaluate_anomaly(struct history_pass *h, const struct value *v, struct value *out)
{
    struct anomaly anomaly;
    struct value   x;
    size_t         count;
    double        *numbers;
    bool           is_flagged;

    if (!value_to_measure(h->e, v, &x))
        return eval_fail(h->e, "an anomaly score of something that is no number");
    if (value_is_none(&x))
        return true;
    numbers = read_numbers(h, &count);
    if (!numbers || !new_map(h->e, 3, out))
        return false;
    anomaly = score_reading(h->call, numbers, count, real_of(&x), &is_flagged);
    out->count = 3;
    out->members[0] = (struct member){ VIEW("IsAnomaly"), value_int(is_flagged) };
    out->members[1] = (struct member){ VIEW("Score"), value_float(anomaly.score) };
    out->members[2] = (struct member){ VIEW("Deviation"), value_float(anomaly.deviation) };
    add_number(h, real_of(&x));
    return true;
}

static void add_to_aggregate(struct history_pass *h, const struct value *v)
{
    struct engine *g = h->g;
    int64_t        expires_ms = h->time_ms + h->call->limit_ms + 1;
    size_t         bytes = h->partition ? 0 : keyed_bytes(sizeof(struct partition), buffer_view(&g->key));

    if (!engine_has_room(g, bytes + parts_bytes_of_one(1), h->time_ms))
        return;
    if (!h->partition)
        h->partition = partition_new(g, buffer_view(&g->key), expires_ms);
    h->partition->expires_ms = expires_ms;
    part_add(g, parts_open(g, &h->partition->parts, h->time_ms)->all, &h->call->aggregate, v, h->time_ms);
}

static bool evaluate_aggregate(struct history_pass *h, bool counts, struct value *out)
{
    struct value v = { .type = VALUE_NULL };
    struct parts none = { .width = 1 }, *parts;

    if (counts && !aggregate_argument(h->e, &h->call->aggregate, &v))
        return false;
    if (h->partition)
        parts_drop_first(h->g, &h->partition->parts,
                         parts_position(&h->partition->parts, h->time_ms - h->call->limit_ms));
    if (!value_is_none(&v) || (counts && h->call->aggregate.kind == AGGREGATE_COLLECT))
        add_to_aggregate(h, &v);
    reach_back(h, h->time_ms - h->call->limit_ms);
    parts = h->partition ? &h->partition->parts : &none;
    return parts_compute(parts, &h->call->aggregate, parts->count, h->e, out, &h->basis->lacks);
}

static bool find_partition(struct history_pass *h, size_t number)
{
    struct engine *g = h->g;

    buffer_clear(&g->key);
    put_le(&g->key, number, 1);
    if (!result_put_key(h->e, h->call->keys, h->call->key_count, &g->key))
        return false;
    h->partition = (struct partition *)keyed_find(&g->partitions, buffer_view(&g->key));
    if (!h->partition)
        return true;
    timer_adopt(g, &h->partition->timer);
    trim_partition(g, h->partition, h->time_ms - h->call->limit_ms, h->call->depth);
    return true;
}

static bool evaluate_call(struct history_pass *h, size_t number, struct value *out)
{
    const struct history_call *call = h->call;
    struct value               v = { .type = VALUE_NULL };
    bool                       counts = true;

    *out = v;
    if (!find_partition(h, number) || (call->when && !node_test(h->e, call->when, &counts)))
        return false;
    if (call->kind == HISTORY_AGGREGATE)
        return evaluate_aggregate(h, counts, out);
    if (counts && !node_eval(h->e, call->argument, &v))
        return false;
    reach_back(h, is_filled(h) ? oldest_item(h->partition).time_ms : h->time_ms - call->limit_ms);
    if (call->kind == HISTORY_LAG)
        return evaluate_lag(h, counts, &v, out);
    return call->kind == HISTORY_LAST ? evaluate_last(h, &v, out) : evaluate_anomaly(h, &v, out);
}

bool history_evaluate(struct engine *g, struct row *row, struct result_basis *basis)
{
    struct eval *e = &g->row_eval;
    struct value results;
    struct run   run;
    size_t       i = 0;
    bool         ok;

    result_begin_run(g, e, &run, row);
    ok = new_list(e, g->plan->history_count, &results);
    for (const struct history_call *call = g->plan->history; call && ok; call = call->next, i++)
        ok = evaluate_call(&(struct history_pass){ g, e, call, NULL, row->time_ms, basis }, i, &results.items[i]);
    e->context = NULL;
    row->history = results.items;
    if (!ok)
        engine_lose_row(g, row->time_ms);
    return ok;
}
