/* placement.c - see placement.h. */
#include "bridge/devices/service/placement.h"

struct placement {
    struct owner_rows   *rows;
    struct lease_holder *nodes;
    size_t               node_count;
    struct lease_holder  unknown; /* for a row whose lease is just being written or deleted */
};

struct unit {
    struct owner_row *first, *end; /* its candidates */
    struct owner_row *owner;       /* one of them; NULL: it has none, or one that is giving it up */
};

static struct lease_holder *node_of(struct placement *p, const struct owner_row *row)
{
    for (size_t i = 0; i < p->node_count; i++) {
        if (p->nodes[i].session == row->session)
            return &p->nodes[i];
    }
    return &p->unknown;
}

/* Begin with u->end at the first row. False: there are no more units. */
static bool next_unit(const struct placement *p, struct unit *u)
{
    const struct owner_row *last = p->rows->items + p->rows->count, *owner;

    *u = (struct unit){ u->end, u->end, NULL };
    if (u->first == last || u->first->key.text[0] != ROW_CANDIDATE)
        return false;
    owner = owner_rows_find(p->rows, owner_key_of_owner(owner_row_unit(u->first)));
    for (; u->end < last && u->end->key.text[0] == ROW_CANDIDATE &&
           view_eq(owner_row_unit(u->end), owner_row_unit(u->first));
         u->end++) {
        if (owner && owner->session == u->end->session)
            u->owner = u->end;
    }
    return true;
}

/* A node that fails with a device which another one reads may have lost the plant's network. */
static void count_unit(struct placement *p, const struct unit *u)
{
    if (!u->owner)
        return;
    node_of(p, u->owner)->_units++;
    for (const struct owner_row *c = u->first; c < u->end && u->owner->number == RANK_READY; c++) {
        if (c->number == RANK_LOST || c->number == RANK_NEVER_READ)
            node_of(p, c)->is_steady = false;
    }
}

static bool is_better(struct placement *p, const struct unit *u, const struct owner_row *c,
                      const struct owner_row *best)
{
    const struct lease_holder *node = node_of(p, c);

    if (c->number != best->number)
        return c->number < best->number;
    if (u->owner && (c->number != RANK_READY || !node->is_steady))
        return false;
    return node->_units + (best == u->owner) < node_of(p, best)->_units;
}

static void choose_owner(struct placement *p, const struct unit *u)
{
    struct owner_row *best = u->owner ? u->owner : u->first;

    for (struct owner_row *c = u->first; c < u->end; c++) {
        if (c != u->owner && is_better(p, u, c, best))
            best = c;
    }
    best->is_chosen = true;
    node_of(p, best)->_units++;
    if (u->owner)
        node_of(p, u->owner)->_units--;
}

void placement_choose(struct owner_rows *rows, struct lease_holder *nodes, size_t node_count)
{
    struct placement p = { .rows = rows, .nodes = nodes, .node_count = node_count };
    struct unit      u;

    if (rows->count == 0)
        return;
    for (size_t i = 0; i < node_count; i++)
        nodes[i]._units = 0;
    for (u.end = rows->items; next_unit(&p, &u);)
        count_unit(&p, &u);
    for (u.end = rows->items; next_unit(&p, &u);) {
        if (!u.owner)
            choose_owner(&p, &u);
    }
    for (u.end = rows->items; next_unit(&p, &u);) {
        if (u.owner)
            choose_owner(&p, &u);
    }
}
