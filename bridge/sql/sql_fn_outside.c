/* sql_fn_outside.c - functions of rules that reach beyond the message: what was kept before. */
#include "bridge/sql/record.h"
#include "bridge/sql/sql_parts.h"
#include "bridge/sql/value_store.h"

/* ---- values that stay ---- */

static bool key_argument(struct eval *e, const struct call *c, struct view *key)
{
    struct value kept;

    text_begin(e);
    if (!text_add_json(e, &c->args[0]) || !text_keep(e, &kept))    /* 1 is not '1' */
        return false;
    *key = kept.string;
    return true;
}

static bool read_kept(struct eval *e, enum value_owner owner, struct view key, struct value *out)
{
    struct buffer record;
    struct value  copy;
    struct view   unused;
    bool          ok;

    *out = (struct value){ .type = VALUE_UNDEFINED };
    buffer_init(&record);
    ok = !value_store_get(owner, key, &record);    /* there is none */
    if (!ok) {
        text_begin(e);
        ok = text_add(e, buffer_view(&record)) && text_keep(e, &copy) && record_get(e, copy.string, &unused, out);
    }
    buffer_fini(&record);
    return ok;
}

static bool keep(struct eval *e, enum value_owner owner, struct view key, const struct value *v)
{
    struct buffer record;
    bool          ok;

    buffer_init(&record);
    ok = record_put(&record, VIEW(""), v) || eval_fail(e, "a value nested too deeply");
    if (ok)
        value_store_put(owner, key, buffer_view(&record));
    buffer_fini(&record);
    return ok;
}

FN(kv_store_put)
{
    struct view key;

    *out = c->args[1];
    return key_argument(e, c, &key) && keep(e, STORE_NODE, key, &c->args[1]);
}

FN(kv_store_get)
{
    struct view key;

    if (!key_argument(e, c, &key) || !read_kept(e, STORE_NODE, key, out))
        return false;
    if (out->type == VALUE_UNDEFINED && c->count > 1)
        *out = c->args[1];
    return true;
}

FN(kv_store_del)
{
    struct view key;

    if (!key_argument(e, c, &key))
        return false;
    value_store_delete(STORE_NODE, key);
    *out = c->args[0];
    return true;
}

/* ---- ... as long as the client is here: one map for each ---- */

static bool own_values(struct eval *e, struct view *client_id, struct value *map)
{
    struct value id;

    if (!run_variable(e, VIEW("clientid"), &id))
        return false;
    *client_id = id.type == VALUE_STRING ? id.string : VIEW("");
    return read_kept(e, STORE_CLIENT, *client_id, map);
}

FN(proc_dict_put)
{
    struct view  key, client_id;
    struct value map;

    *out = c->args[1];
    return key_argument(e, c, &key) && own_values(e, &client_id, &map) && map_with(e, &map, key, &c->args[1], &map) &&
           keep(e, STORE_CLIENT, client_id, &map);
}

FN(proc_dict_get)
{
    struct view         key, client_id;
    struct value        map;
    const struct value *found;

    if (!key_argument(e, c, &key) || !own_values(e, &client_id, &map))
        return false;
    found = map_find(&map, key);
    *out = found ? *found : c->count > 1 ? c->args[1] : (struct value){ .type = VALUE_UNDEFINED };
    return true;
}

FN(proc_dict_del)
{
    struct view  key, client_id;
    struct value map;

    *out = c->args[0];
    return key_argument(e, c, &key) && own_values(e, &client_id, &map) && map_without(e, &map, key, &map) &&
           keep(e, STORE_CLIENT, client_id, &map);
}

/* clang-format off: one row a line */
const struct function sql_outside_functions[] = {
    { "kv_store_del",  1, 1, false, 0, fn_kv_store_del },
    { "kv_store_get",  1, 2, false, 0, fn_kv_store_get },
    { "kv_store_put",  2, 2, false, 0, fn_kv_store_put },
    { "proc_dict_del", 1, 1, false, 0, fn_proc_dict_del },
    { "proc_dict_get", 1, 2, false, 0, fn_proc_dict_get },
    { "proc_dict_put", 2, 2, false, 0, fn_proc_dict_put },
    { NULL, 0, 0, false, 0, NULL },
};
/* clang-format on */
