/* plan.c - see plan.h. */
#include "bridge/devices/modbus/plan.h"

#include <stdlib.h>

#include "bridge/devices/driver.h"
#include "broker/lib/base/mem.h"

static uint32_t end_of(struct modbus_range r)
{
    return (uint32_t)r.address + r.count;
}

static uint64_t place_of(const struct planned_tag *t)
{
    return (uint64_t)t->group << 32 | (uint64_t)t->point.range.table << 24 | (uint64_t)t->point.range.address << 8 |
           t->point.range.count;
}

static int compare_tags(const void *left, const void *right)
{
    const struct planned_tag *a = left, *b = right;

    if (place_of(a) != place_of(b))
        return place_of(a) < place_of(b) ? -1 : 1;
    return a->tag < b->tag ? -1 : a->tag > b->tag;
}

static struct block *new_block(const struct plan *p, uint32_t first, const struct block *like)
{
    struct block *b = mem_alloc(sizeof(*b));

    *b = (struct block){ .range = p->tags[first].point.range,
                         .first = first,
                         .count = 1,
                         .period_ms = p->tags[first].period_ms,
                         .due_ms = like->due_ms,
                         .is_silent = like->is_silent };
    return b;
}

static void extend(struct block *b, const struct planned_tag *t)
{
    b->range.count = (uint16_t)(max_u32(end_of(b->range), end_of(t->point.range)) - b->range.address);
    b->count++;
}

static bool can_take(const struct plan *p, const struct block *b, const struct planned_tag *t)
{
    const struct planned_tag *last = &p->tags[b->first + b->count - 1];
    struct modbus_range       r = t->point.range;
    uint32_t max_hole = t->hole == HOLE_AVOIDED ? 0 : p->max_hole * (r.table >= MODBUS_COIL ? 16 : 1);

    if (last->is_failing || t->is_failing)
        return place_of(last) == place_of(t);
    return t->group == last->group && r.table == b->range.table && r.address <= end_of(b->range) + max_hole &&
           end_of(r) - b->range.address <= (r.table >= MODBUS_COIL ? MODBUS_BITS_MAX : MODBUS_REGISTERS_MAX);
}

void plan_merge(struct plan *p)
{
    struct block *last = NULL;
    struct list   old;

    list_init(&old);
    list_splice_back(&old, &p->blocks);
    LIST_FOREACH(n, &old) {
        struct block *b = NODE_OWNER(n, struct block, link);

        for (uint32_t i = b->first; i < b->first + b->count; i++) {
            if (last && can_take(p, last, &p->tags[i])) {
                extend(last, &p->tags[i]);
                continue;
            }
            last = new_block(p, i, b);
            list_push_back(&p->blocks, &last->link);
        }
        free(b);
    }
}

static void add_tags(struct plan *p, const struct tag *tags, uint32_t count, uint32_t max_hole)
{
    *p = (struct plan){ .tags = mem_zalloc((count + 1) * sizeof(*p->tags)), .max_hole = max_hole };
    list_init(&p->blocks);
    for (uint32_t i = 0; i < count; i++) {
        struct planned_tag *t = &p->tags[p->tag_count];
        struct buffer       why = { 0 };
        const char         *key;

        t->tag = i;
        t->group = t->period_ms = tags[i].period_ms;
        p->tag_count += modbus_point_of(&tags[i], &t->point, &key, &why);
        buffer_fini(&why);
    }
}

static void make_blocks(struct plan *p, uint64_t due_ms)
{
    struct block *all;

    qsort(p->tags, p->tag_count, sizeof(*p->tags), compare_tags);
    all = new_block(p, 0, &(struct block){ .due_ms = due_ms });
    all->count = p->tag_count;
    list_push_back(&p->blocks, &all->link);
    plan_merge(p);
}

void plan_init(struct plan *p, const struct device_settings *s, uint64_t now_ms)
{
    add_tags(p, s->tags, s->tag_count, (uint32_t)s->max_hole);
    make_blocks(p, now_ms);
}

static const struct block *find_covering_block(const struct plan *p, struct modbus_range r)
{
    LIST_FOREACH(n, &p->blocks) {
        const struct block *b = NODE_OWNER(n, struct block, link);

        if (b->range.table == r.table && b->range.address <= r.address && end_of(r) <= end_of(b->range))
            return b;
    }
    return nullptr;
}

void plan_init_read(struct plan *p, const struct plan *polls, const struct tag *tags, uint32_t count)
{
    add_tags(p, tags, count, MODBUS_REGISTERS_MAX);
    for (struct planned_tag *t = p->tags; t < p->tags + p->tag_count; t++) {
        const struct block *polled = find_covering_block(polls, t->point.range);

        t->group = polled ? polled->first : polls->tag_count + t->tag;
    }
    make_blocks(p, 0);
}

void plan_fini(struct plan *p)
{
    LIST_FOREACH(n, &p->blocks)
        free(NODE_OWNER(n, struct block, link));
    free(p->tags);
}

/* What a tag brings from the old plan. */
struct known {
    bool is_failing, is_silent, avoids_hole;
};

void plan_change(struct plan *p, const struct device_settings *s, const uint32_t *old_indexes, uint64_t now_ms)
{
    struct known *known = mem_zalloc((p->tag_count + 1) * sizeof(*known));

    LIST_FOREACH(n, &p->blocks) {
        const struct block *b = NODE_OWNER(n, struct block, link);

        for (const struct planned_tag *t = p->tags + b->first; t < p->tags + b->first + b->count; t++)
            known[t->tag] = (struct known){ t->is_failing, b->is_silent, t->hole == HOLE_AVOIDED };
    }
    plan_fini(p);
    plan_init(p, s, now_ms);
    for (struct planned_tag *t = p->tags; t < p->tags + p->tag_count; t++) {
        if (old_indexes[t->tag] == DEVICE_NEW_TAG)
            continue;
        t->is_failing = known[old_indexes[t->tag]].is_failing;
        t->hole = known[old_indexes[t->tag]].avoids_hole ? HOLE_AVOIDED : HOLE_UNTRIED;
    }
    plan_merge(p);
    LIST_FOREACH(n, &p->blocks) {
        struct block *b = NODE_OWNER(n, struct block, link);
        uint32_t      old = old_indexes[p->tags[b->first].tag];

        b->is_silent = old != DEVICE_NEW_TAG && known[old].is_silent;
    }
    free(known);
}

bool plan_can_split(const struct plan *p, const struct block *b)
{
    return place_of(&p->tags[b->first]) != place_of(&p->tags[b->first + b->count - 1]);
}

static void split_at(struct plan *p, struct block *b, uint32_t middle)
{
    uint32_t      end = b->first + b->count;
    struct block *second = new_block(p, middle, b);

    node_insert_before(&second->link, b->link.next);
    b->range = p->tags[b->first].point.range;
    for (b->count = 1; b->first + b->count < middle;)
        extend(b, &p->tags[b->first + b->count]);
    while (second->first + second->count < end)
        extend(second, &p->tags[second->first + second->count]);
}

/* The last tag of `b` up to `limit`, or else the first after it, that follows a hole which was never read. 0: there is none. */
static uint32_t find_doubtful_hole(const struct plan *p, const struct block *b, uint32_t limit)
{
    uint32_t found = 0, end = end_of(p->tags[b->first].point.range);

    for (uint32_t i = b->first + 1; i < b->first + b->count && (!found || i <= limit); i++) {
        if (p->tags[i].point.range.address > end && p->tags[i].hole != HOLE_READ)
            found = i;
        end = max_u32(end, end_of(p->tags[i].point.range));
    }
    return found;
}

static void avoid_hole(struct plan *p, struct block *b, uint32_t tag)
{
    p->tags[tag].hole = HOLE_AVOIDED;
    split_at(p, b, tag);
}

/* Tags with the same range stay together. */
void plan_split(struct plan *p, struct block *b)
{
    uint32_t end = b->first + b->count, middle = b->first + b->count / 2;
    uint32_t after_hole = find_doubtful_hole(p, b, middle);

    if (after_hole) {
        avoid_hole(p, b, after_hole);
        return;
    }
    while (middle < end && place_of(&p->tags[middle]) == place_of(&p->tags[middle - 1]))
        middle++;
    while (middle == end || place_of(&p->tags[middle]) == place_of(&p->tags[middle - 1]))
        middle--;
    split_at(p, b, middle);
}

void plan_note_read(struct plan *p, const struct block *b)
{
    for (uint32_t i = b->first + 1; i < b->first + b->count; i++)
        p->tags[i].hole = HOLE_READ;
}

bool plan_blame_holes(struct plan *p, struct block *b)
{
    uint32_t after_hole = find_doubtful_hole(p, b, UINT32_MAX);

    if (!after_hole)
        return false;
    if (p->tags[after_hole].hole == HOLE_UNTRIED) {
        p->tags[after_hole].hole = HOLE_UNANSWERED;
        return true;
    }
    for (; after_hole; after_hole = find_doubtful_hole(p, b, UINT32_MAX))
        avoid_hole(p, b, after_hole);
    return true;
}
