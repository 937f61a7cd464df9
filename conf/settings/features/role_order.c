/* role_order.c - see role_order.h. */
#include "conf/settings/features/role_order.h"

#include "conf/settings/hocon/edit.h"
#include "conf/settings/layers.h"

static struct conf_value *roles_of(const struct conf_value *tree)
{
    struct conf_value *roles = conf_member(conf_member(tree, "authorization"), "roles");

    return conf_is_object(roles) ? roles : nullptr;
}

static struct conf_value *list_of(const struct conf_value *tree)
{
    struct conf_value *names = conf_member(conf_member(tree, "authorization"), CONF_ROLE_ORDER);

    if (!names || names->type != CONF_V_ARRAY)
        return nullptr;
    for (uint32_t i = 0; i < names->count; i++) {
        if (!conf_value_is_scalar(names->items[i]))
            return nullptr;
    }
    return names;
}

static struct conf_value *with_member(struct conf_arena *a, struct conf_value *tree, const char *key,
                                      struct conf_value *v)
{
    return conf_with(a, tree, "authorization", conf_with(a, conf_member(tree, "authorization"), key, v));
}

static void append_name(struct conf_arena *a, struct conf_value *names, const char *name)
{
    conf_value_append(a, names, conf_value_string(a, conf_arena_text(a, view_of(name)), "", 0));
}

/* Appends the names of those `roles` that `known` lacks. Both may be NULL. */
static void append_new_names(struct conf_arena *a, struct conf_value *names, const struct conf_value *roles,
                             const struct conf_value *known)
{
    for (uint32_t i = 0; roles && i < roles->count; i++) {
        if (!conf_member(known, roles->keys[i]))
            append_name(a, names, roles->keys[i]);
    }
}

static struct conf_value *names_of(struct conf_arena *a, const struct conf_value *roles)
{
    struct conf_value *names = conf_value_new(a, CONF_V_ARRAY, "", 0);

    append_new_names(a, names, roles, nullptr);
    return names;
}

/* names->count if it is not there. */
static uint32_t position_of(const struct conf_value *names, const char *name)
{
    uint32_t i = 0;

    while (i < names->count && strcmp(names->items[i]->text, name) != 0)
        i++;
    return i;
}

static void copy_role(struct conf_arena *a, struct conf_value *to, const struct conf_value *from, const char *name)
{
    if (conf_member(from, name) && !conf_member(to, name))
        conf_value_put(a, to, view_of(name), conf_member(from, name));
}

struct conf_value *role_order_of(struct conf_arena *a, const struct conf_value *tree)
{
    if (list_of(tree))
        return list_of(tree);
    return roles_of(tree) ? names_of(a, roles_of(tree)) : nullptr;
}

struct conf_value *role_order_put(struct conf_arena *a, struct conf_value *tree, struct conf_value *names)
{
    return names || list_of(tree) ? with_member(a, tree, CONF_ROLE_ORDER, names) : tree;
}

/* ---- loading ---- */

/* `roles` in the order of `names`, except that those of `fixed` keep their order among themselves. */
static struct conf_value *arrange(struct conf_arena *a, struct conf_value *roles, const struct conf_value *names,
                                  const struct conf_value *fixed)
{
    struct conf_value *out;
    uint32_t           from = 0;

    if (!roles || !names)
        return roles;
    out = conf_value_new(a, CONF_V_OBJECT, roles->file, roles->line);
    for (uint32_t next_fixed = 0;; next_fixed++) {
        for (; from < names->count && !conf_member(fixed, names->items[from]->text); from++)
            copy_role(a, out, roles, names->items[from]->text);
        if (!fixed || next_fixed == fixed->count)
            break;
        copy_role(a, out, roles, fixed->keys[next_fixed]);
        from = position_of(names, fixed->keys[next_fixed]) + 1;
    }
    for (uint32_t i = 0; i < roles->count; i++)
        copy_role(a, out, roles, roles->keys[i]);
    return out;
}

/* An object that several files add to has the name of the first. */
struct conf_value *role_order_apply(struct conf_arena *a, struct conf_value *tree, const struct conf_value *files,
                                    const char *cluster_file)
{
    struct conf_value *roles = roles_of(tree), *names = list_of(tree), *fixed;

    if (!names || !roles || !cluster_file)
        return role_order_put(a, tree, nullptr);
    fixed = conf_value_new(a, CONF_V_OBJECT, "", 0);
    for (uint32_t i = 0; i < roles->count; i++) {
        const struct conf_value *written = conf_member(roles_of(files), roles->keys[i]);

        if (!written || strcmp(written->file, cluster_file) != 0)
            copy_role(a, fixed, roles, roles->keys[i]);
    }
    return with_member(a, role_order_put(a, tree, nullptr), "roles", arrange(a, roles, names, fixed));
}

/* ---- changing ---- */

/* The roles that are not in cluster.hocon. Either may be NULL. */
struct file_roles {
    struct conf_value *base, *all;
};

static struct conf_value *with_file_roles(struct conf_arena *a, struct file_roles files, struct conf_value *stored)
{
    return conf_value_merge(a, conf_value_merge(a, files.base, stored), files.all);
}

/* The roles in the order that loading gives them with this cluster.hocon. */
static struct conf_value *as_loaded(struct conf_arena *a, struct file_roles files, const struct conf_value *tree)
{
    struct conf_value *fixed = conf_value_new(a, CONF_V_OBJECT, "", 0);

    for (uint32_t i = 0; files.all && i < files.all->count; i++) {
        if (conf_member(files.base, files.all->keys[i]) || !conf_member(roles_of(tree), files.all->keys[i]))
            copy_role(a, fixed, files.all, files.all->keys[i]);
    }
    return arrange(a, with_file_roles(a, files, roles_of(tree)), list_of(tree), fixed);
}

/* The roles of `unmoved`, which may be NULL, stay where they are. */
static void follow_given_order(struct conf_value *names, const struct conf_value *given,
                               const struct conf_value *unmoved)
{
    uint32_t next = names->count;

    for (uint32_t i = given->count; i-- > 0;) {
        uint32_t at = position_of(names, given->items[i]->text);

        if (at == names->count)
            continue;
        for (; at > next && !conf_member(unmoved, given->items[i]->text); at--) {
            struct conf_value *moved = names->items[at];

            names->items[at] = names->items[at - 1];
            names->items[at - 1] = moved;
        }
        next = at;
    }
}

/* An export does not name the roles of the main file if they follow its own. */
static struct conf_value *complete_imported_order(struct conf_arena *a, struct file_roles files,
                                                  const struct conf_value *given)
{
    struct conf_value *names = conf_value_new(a, CONF_V_ARRAY, "", 0);

    for (uint32_t i = 0; i < given->count; i++)
        conf_value_append(a, names, given->items[i]);
    for (uint32_t i = 0; files.all && i < files.all->count; i++) {
        if (!conf_member(files.base, files.all->keys[i]) && position_of(given, files.all->keys[i]) == given->count)
            append_name(a, names, files.all->keys[i]);
    }
    return names;
}

static struct conf_value *wanted_order(struct conf_arena *a, const struct role_order_change *change,
                                       struct file_roles files, const struct conf_value *after)
{
    struct conf_value *present = as_loaded(a, files, change->stored), *all = with_file_roles(a, files, roles_of(after));
    struct conf_value *names = conf_value_new(a, CONF_V_ARRAY, "", 0);

    for (uint32_t i = 0; present && i < present->count; i++) {
        if (conf_member(all, present->keys[i]))
            append_name(a, names, present->keys[i]);
    }
    append_new_names(a, names, all, present);
    if (change->given && change->is_import)
        follow_given_order(names, complete_imported_order(a, files, change->given),
                           change->keeps_places ? present : nullptr);
    else if (change->given)
        follow_given_order(names, change->given, nullptr);
    return names;
}

static bool loads_in_order(struct conf_arena *a, struct file_roles files, const struct conf_value *tree,
                           const struct conf_value *names)
{
    return conf_value_is_same(names_of(a, as_loaded(a, files, tree)), names);
}

static bool store_order(struct conf_arena *a, const struct role_order_change *change, struct file_roles files,
                        struct conf_value **after)
{
    struct conf_value *names = wanted_order(a, change, files, *after);

    *after = role_order_put(a, *after, nullptr);
    if (roles_of(*after))
        *after = with_member(a, *after, "roles", arrange(a, roles_of(*after), names, nullptr));
    if (change->may_store_list && roles_of(*after) && !loads_in_order(a, files, *after, names))
        *after = role_order_put(a, *after, names);
    return loads_in_order(a, files, *after, names);
}

bool role_order_keep(struct conf_arena *a, const struct role_order_change *change, struct conf_value **after)
{
    struct conf_report report; /* the trial of the change reports what is wrong with the files */
    struct hocon       base, all;
    struct file_roles  files;
    bool               is_exact;

    if (!change->given && conf_value_is_same(roles_of(change->stored), roles_of(*after)) &&
        conf_value_is_same(list_of(change->stored), list_of(*after)))
        return true;
    conf_report_init(&report);
    hocon_init(&base, &report);
    hocon_init(&all, &report);
    files.base = roles_of(conf_layers_read(&base, change->source, nullptr, LAYER_BASE));
    files.all = roles_of(conf_layers_read(&all, change->source, nullptr, LAYER_ALL));
    is_exact = store_order(a, change, files, after);
    hocon_fini(&all);
    hocon_fini(&base);
    conf_report_fini(&report);
    return is_exact;
}
