/* rule_index.c - see rule_index.h. Branches are numbered; 0 is the root. */
#include "bridge/rules/rule_index.h"

#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/topic.h"

struct place {
    struct rule  *rule;
    struct place *next;
};

struct branch {
    struct view   level;
    uint32_t      parent;
    struct place *here;     /* filters that end here */
    struct place *below;    /* ... that end with # behind it */
    bool          has_children, has_plus;    /* else nobody looks for them: slots are far apart in memory */
};

struct rule_index {
    struct branch *branches;
    uint32_t       count;
    uint32_t      *slots;       /* branch + 1, or 0; open addressing */
    uint32_t       capacity;    /* a power of two, more than twice the branches */
};

static uint64_t branch_hash(uint32_t parent, struct view level)
{
    return hash_mix(hash_view(level), 0x9e3779b97f4a7c15u + parent);
}

static uint32_t *slot_of(const struct rule_index *x, uint32_t parent, struct view level)
{
    uint32_t i = (uint32_t)branch_hash(parent, level) & (x->capacity - 1);

    while (x->slots[i]) {
        const struct branch *b = &x->branches[x->slots[i] - 1];

        if (b->parent == parent && view_eq(b->level, level))
            break;
        i = (i + 1) & (x->capacity - 1);
    }
    return &x->slots[i];
}

static void grow(struct rule_index *x)
{
    x->capacity *= 2;
    free(x->slots);
    x->slots = mem_zalloc(x->capacity * sizeof(*x->slots));
    x->branches = mem_realloc(x->branches, x->capacity / 2 * sizeof(*x->branches));
    for (uint32_t i = 1; i < x->count; i++)
        *slot_of(x, x->branches[i].parent, x->branches[i].level) = i + 1;
}

struct rule_index *rule_index_new(void)
{
    struct rule_index *x = mem_zalloc(sizeof(*x));

    x->capacity = 8;
    grow(x);
    x->branches[x->count++] = (struct branch){ 0 };
    return x;
}

void rule_index_free(struct rule_index *x)
{
    if (!x)
        return;
    for (uint32_t i = 0; i < x->count; i++) {
        struct place *lists[] = { x->branches[i].here, x->branches[i].below };

        for (size_t k = 0; k < ARRAY_LEN(lists); k++) {
            while (lists[k]) {
                struct place *next = lists[k]->next;

                free(lists[k]);
                lists[k] = next;
            }
        }
    }
    free(x->branches);
    free(x->slots);
    free(x);
}

void rule_index_add(struct rule_index *x, struct view filter, struct rule *r)
{
    struct place  *p = mem_alloc(sizeof(*p));
    struct place **list = NULL;
    struct view    level;
    uint32_t       at = 0;

    while (!list && topic_next_level(&filter, &level)) {
        uint32_t *slot;

        if (view_eq(level, VIEW("#"))) {
            list = &x->branches[at].below;
            break;
        }
        slot = slot_of(x, at, level);
        if (!*slot) {
            if (x->count == x->capacity / 2) {
                grow(x);
                slot = slot_of(x, at, level);
            }
            x->branches[x->count] = (struct branch){ .level = level, .parent = at };
            x->branches[at].has_children = true;
            x->branches[at].has_plus |= view_eq(level, VIEW("+"));
            *slot = ++x->count;
        }
        at = *slot - 1;
    }
    list = list ? list : &x->branches[at].here;
    *p = (struct place){ r, *list };
    *list = p;
}

struct search {
    const struct rule_index *index;
    rule_found_fn           *found;
    void                    *arg;
};

static void report(const struct search *s, const struct place *list)
{
    for (; list; list = list->next)
        s->found(s->arg, list->rule);
}

/* `first`: a topic that begins with $ is not for wildcards there [MQTT-4.7.2-1]. */
static void search(const struct search *s, uint32_t at, struct view rest, bool first)
{
    const struct branch *b = &s->index->branches[at];
    struct view          level;
    bool                 hidden = first && rest.len && rest.p && rest.p[0] == '$';
    uint32_t             next;

    if (!hidden)
        report(s, b->below);
    if (!topic_next_level(&rest, &level)) {
        report(s, b->here);
        return;
    }
    next = b->has_children ? *slot_of(s->index, at, level) : 0;
    if (next)
        search(s, next - 1, rest, false);
    next = b->has_plus && !hidden ? *slot_of(s->index, at, VIEW("+")) : 0;
    if (next)
        search(s, next - 1, rest, false);
}

void rule_index_match(const struct rule_index *x, struct view topic, rule_found_fn *found, void *arg)
{
    struct search s = { x, found, arg };

    search(&s, 0, topic, true);
}
