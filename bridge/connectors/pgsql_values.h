#pragma once
/*
 * pgsql_values.h - a rule's values in the text form that PostgreSQL reads for a parameter's type.
 *
 * Threads    any, each with its own batch.
 */
#include "bridge/delivery/connector.h"

/* What matters of a parameter's type. For an array, the other fields describe its elements. */
struct pgsql_type {
    bool is_array;
    bool is_bytea;
    bool is_json;
};

/* *out lies in the batch's arena and ends with a NUL; NULL is SQL's NULL. False: the item was refused. */
MUST_USE bool pgsql_encode(struct batch *d, struct delivery_item *item, struct pgsql_type type, const struct value *v,
                           const char **out);
