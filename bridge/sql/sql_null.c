/* sql_null.c - the exceptions to the rule that a function of an unknown value is unknown. */
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/text_file.h"

/* These test for null, choose another value, or store null as data. */
static const char *const null_takers[] = {
    "coalesce", "coalesce_ne", "is_null",      "is_not_null", "is_null_var", "is_not_null_var", "is_str",
    "is_bool",  "is_int",      "is_float",     "is_num",      "is_map",      "is_array",        "is_empty_val",
    "map_get",  "map_put",     "mget",         "mput",        "json_encode", "term_encode",     "kv_store_get",
    "jq",       "nullif",      "kv_store_put", "proc_dict_put", "proc_dict_get",
};

enum null_rule function_null_rule(const struct function *f)
{
    for (size_t i = 0; i < ARRAY_LEN(null_takers); i++) {
        if (strcmp(f->name, null_takers[i]) == 0)
            return NULL_IS_TAKEN;
    }
    return strcmp(f->name, "concat") == 0 ? NULL_IN_LIST_TOO : NULL_GIVES_NULL;
}

bool path_is_null(const struct step *path)
{
    return !path->next && text_is_word(path->key, "null");
}
