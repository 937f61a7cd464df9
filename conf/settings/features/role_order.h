#pragma once
/*
 * role_order.h - the order in which roles decide, which no change alters unless it gives a position.
 *
 * It is the order of the keys of authorization.roles: those of base.hocon, of cluster.hocon, then of the main file. Where a stored
 * role belongs elsewhere, cluster.hocon also has authorization.role_order, a list of all names. Each stored role then follows the
 * nearest name before it that still exists. The other roles always keep the order that their files give them.
 *
 * The list is no setting: loading applies it and takes it out of the tree. In a request it gives positions.
 *
 * Ownership  no tree is modified; results lie in the arena and share values with the arguments.
 * Threads    any.
 */
#include "conf/settings/hocon/tree.h"

struct conf_source;

#define CONF_ROLE_ORDER "role_order"

/* `tree` with its roles in order. `files` is the part of it that was read from files; `cluster_file` may be NULL. */
struct conf_value *role_order_apply(struct conf_arena *a, struct conf_value *tree, const struct conf_value *files,
                                    const char *cluster_file);

/* The names of the roles of a tree: its list, or else its keys. NULL if it has neither. */
struct conf_value *role_order_of(struct conf_arena *a, const struct conf_value *tree);
/* `tree` with this list; NULL removes it. */
struct conf_value *role_order_put(struct conf_arena *a, struct conf_value *tree, struct conf_value *names);

struct role_order_change {
    const struct conf_source *source;
    const struct conf_value  *stored;        /* cluster.hocon before the change */
    struct conf_value        *given;         /* names that are to be in this order; or NULL */
    bool                      is_import;     /* `given` is that of an export */
    bool                      keeps_places;  /* `given` places only new roles */
    bool                      may_store_list; /* every node can read it */
};

/* Changes *after, the next cluster.hocon, so that the roles keep their order and new ones go last. A role of `given` moves only if
 * it would be behind the next one there, and then directly before that. False: the order cannot be stored exactly. */
bool role_order_keep(struct conf_arena *a, const struct role_order_change *change, struct conf_value **after);
