/*
 * resend.c - keeps recent results, and gives one again with a mark when a reading that belongs to it comes late.
 *
 * The copy has the figures and the identity of the original, so it is a duplicate that every target has to allow for. What is kept
 * is the input of SELECT and HAVING, also of a result that HAVING has refused: the numbers of results must not depend on those clauses.
 */
#include <stdlib.h>

#include "bridge/sql/record.h"
#include "bridge/sql/stateful/engine_parts.h"
#include "broker/lib/base/mem.h"

enum {
    KEPT_MS = 10 * 60 * 1000,    /* or the length of a window */
    MEMORY_SHARE = 4,            /* of max_bytes, on top of the state */
    ROW_LISTS = 5,
};

struct kept_result {
    struct node         in_engine, in_lane;    /* both oldest first */
    struct lane        *lane;
    struct result_basis basis;
    int64_t             time_ms, given_ms;
    size_t              len;
    char                row[];    /* a record with the lists of a struct row */
};

/* ---- the row as a record ---- */

static void count_values(const struct plan *plan, size_t counts[ROW_LISTS])
{
    counts[0] = plan->sides[SIDE_LEFT].input_count;
    counts[1] = plan->sides[SIDE_RIGHT].input_count;
    counts[2] = plan->history_count;
    counts[3] = plan->group ? plan->group->key_count : 0;
    counts[4] = plan->aggregate_count;
}

static bool put_row(const struct plan *plan, const struct row *row, struct buffer *out)
{
    const struct value *items[ROW_LISTS] = { row->inputs[SIDE_LEFT], row->inputs[SIDE_RIGHT], row->history, row->keys, row->aggregates };
    struct value        lists[ROW_LISTS];
    size_t              counts[ROW_LISTS];

    count_values(plan, counts);
    for (size_t i = 0; i < ROW_LISTS; i++)
        lists[i] = (struct value){ .type = items[i] ? VALUE_LIST : VALUE_NULL, .items = (struct value *)(uintptr_t)items[i], .count = counts[i] };
    return record_put(out, VIEW(""), &(struct value){ .type = VALUE_LIST, .items = lists, .count = ROW_LISTS });
}

/* Into g->partner_eval, because the late row lies in g->row_eval. */
static bool read_row(struct engine *g, const struct kept_result *k, struct row *out)
{
    const struct value *items[ROW_LISTS];
    size_t              counts[ROW_LISTS];
    struct value        lists;
    struct view         unused;

    eval_again(&g->partner_eval);
    if (!record_get(&g->partner_eval, (struct view){ k->row, k->len }, &unused, &lists) || lists.type != VALUE_LIST ||
        lists.count != ROW_LISTS)
        return false;
    count_values(g->plan, counts);
    for (size_t i = 0; i < ROW_LISTS; i++) {
        items[i] = lists.items[i].type == VALUE_LIST ? lists.items[i].items : NULL;
        if (items[i] && lists.items[i].count != counts[i])
            return false;
    }
    *out = (struct row){ { items[0], items[1] }, items[2], items[3], items[4], k->time_ms };
    return true;
}

/* ---- keeping ---- */

static size_t kept_bytes(size_t len)
{
    return ALLOCATION_BYTES + sizeof(struct kept_result) + len;
}

static struct kept_result *kept_new(struct engine *g, struct lane *l, struct view row)
{
    struct kept_result *k = mem_alloc(sizeof(*k) + row.len);

    *k = (struct kept_result){ .lane = l, .len = row.len };
    memcpy(k->row, row.p, row.len);
    list_push_back(&g->kept, &k->in_engine);
    list_push_back(&l->kept, &k->in_lane);
    g->kept_bytes += kept_bytes(row.len);
    return k;
}

static void kept_free(struct engine *g, struct kept_result *k)
{
    list_remove(&k->in_engine);
    list_remove(&k->in_lane);
    g->kept_bytes -= kept_bytes(k->len);
    free(k);
}

void resend_clear(struct engine *g, struct lane *l)
{
    LIST_FOREACH(n, &l->kept)
        kept_free(g, NODE_OWNER(n, struct kept_result, in_lane));
}

static void forget_oldest(struct engine *g)
{
    int64_t since_ms = g->logged_ms - later(KEPT_MS, g->plan->group ? g->plan->group->length_ms : 0);

    LIST_FOREACH(n, &g->kept) {
        struct kept_result *k = NODE_OWNER(n, struct kept_result, in_engine);

        if (k->given_ms >= since_ms && g->kept_bytes <= g->status.max_bytes / MEMORY_SHARE)
            return;
        kept_free(g, k);
    }
}

void resend_keep(struct engine *g, const struct row *row, const struct result_basis *basis)
{
    struct kept_result *k;

    if (g->lane == &g->shared || g->keeps_time_order || !g->plan->sides[SIDE_LEFT].time ||
        basis->from_ms > basis->to_ms)
        return;
    buffer_clear(&g->scratch);
    if (!put_row(g->plan, row, &g->scratch))
        return;
    k = kept_new(g, g->lane, buffer_view(&g->scratch));
    k->basis = *basis;
    k->time_ms = row->time_ms;
    k->given_ms = g->logged_ms;
    forget_oldest(g);
}

/* ---- a late reading ---- */

static void resend(struct engine *g, struct kept_result *k, unsigned lack)
{
    struct row row;

    k->basis.lacks |= lack;
    if (read_row(g, k, &row))
        result_resend(g, &row, &k->basis);
    else
        g->out->failure(g->out->arg, "a stored result cannot be read");
}

static struct kept_result *kept_of(struct node *in_lane)
{
    return NODE_OWNER(in_lane, struct kept_result, in_lane);
}

/* A lane gives its results in the order of time. */
bool resend_marked(struct engine *g, int64_t time_ms, unsigned lack)
{
    struct node *end = &g->lane->kept.head, *first = end;
    bool         is_covered = false;

    if (g->lane == &g->shared || end->next == end || time_ms < kept_of(end->next)->basis.from_ms)
        return false;
    while (first->prev != end && kept_of(first->prev)->time_ms >= time_ms)
        first = first->prev;
    for (struct node *n = first; n != end; n = n->next) {
        struct kept_result *k = kept_of(n);

        if (time_ms < k->basis.from_ms || time_ms > k->basis.to_ms)
            continue;
        is_covered = true;
        if (!(k->basis.lacks & lack))
            resend(g, k, lack);
    }
    return is_covered;
}

/* ---- saved, to the end: { len4 lane_key len4 row from8 to8 start8 identity_time8 identity8 lacks depth1 time8 given8 } ---- */

void resend_save(const struct engine *g, struct buffer *out)
{
    LIST_FOREACH(n, (struct list *)(uintptr_t)&g->kept) {
        const struct kept_result *k = NODE_OWNER(n, struct kept_result, in_engine);

        put_le_view(out, k->lane->keyed.key, 4);
        put_le_view(out, (struct view){ k->row, k->len }, 4);
        put_signed(out, k->basis.from_ms);
        put_signed(out, k->basis.to_ms);
        put_signed(out, k->basis.start_ms);
        put_le(out, k->basis.identity.time_ms, 8);
        put_le(out, k->basis.identity.n, 8);
        put_lacks(out, k->basis.lacks);
        put_le(out, k->basis.depth, 1);
        put_signed(out, k->time_ms);
        put_signed(out, k->given_ms);
    }
}

bool resend_load(struct engine *g, struct cursor *c)
{
    while (cursor_left(c) > 0) {
        struct lane        *l = (struct lane *)keyed_find(&g->lanes, read_le_view(c, 4));
        struct view         row = read_le_view(c, 4);
        struct kept_result *k;

        if (!l || cursor_failed(c))
            return false;
        k = kept_new(g, l, row);
        k->basis.from_ms = read_signed(c);
        k->basis.to_ms = read_signed(c);
        k->basis.start_ms = read_signed(c);
        k->basis.identity.time_ms = read_le(c, 8);
        k->basis.identity.n = read_le(c, 8);
        k->basis.lacks = read_lacks(c);
        k->basis.depth = read_u8(c);
        k->time_ms = read_signed(c);
        k->given_ms = read_signed(c);
    }
    return !cursor_failed(c);
}
