#pragma once
/*
 * member_list.h - the members of a group, however many there are.
 *
 * Ownership  of whoever embeds it; zeroed is empty. What was read is good until the next member_list_read().
 * Threads    one.
 */
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "cluster/raft/group.h"

struct member_list {
    struct group_member *items;
    size_t               count;
    size_t               room;
};

/* As group_members(): writes as many as there is room for, returns how many there are. */
typedef size_t member_list_fn(void *context, uint16_t group, struct group_member *out, size_t room);

static inline void member_list_read(struct member_list *l, member_list_fn *fn, void *context, uint16_t group)
{
    l->count = fn(context, group, l->items, l->room);
    if (l->count <= l->room)
        return;
    l->room = l->count;
    l->items = mem_realloc(l->items, l->room * sizeof(l->items[0]));
    l->count = fn(context, group, l->items, l->room);
}

static inline void member_list_fini(struct member_list *l)
{
    free(l->items);
    *l = (struct member_list){ 0 };
}
