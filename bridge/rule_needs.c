/* rule_needs.c - see rule_needs.h. */
#include "bridge/rule_needs.h"

#include "bridge/sql/lookup.h"
#include "bridge/sql/schema/schema.h"
#include "bridge/sql/sql.h"
#include "broker/lib/base/qsbr.h"

static void note_missing(void *why, enum sql_need need, struct view name, struct view)
{
    struct lookup_summary unused;

    if (buffer_len(why) > 0)
        return;
    if (need == SQL_NEEDS_TABLE && !lookup_describe(name, &unused))
        buffer_printf(why, "there is no lookup table %.*s", VIEW_ARG(name));
    else if (need == SQL_NEEDS_SCHEMA && !schema_find(name))
        buffer_printf(why, "there is no schema %.*s", VIEW_ARG(name));
}

bool rule_lacks_input(const char *statement, struct buffer *why)
{
    struct sql *sql;
    char        unused[8];

    buffer_clear(why);
    if (sql_parse(view_of(statement), unused, sizeof(unused), &sql) != ST_OK)
        return false;
    qsbr_register();
    sql_each_need(sql, note_missing, why);
    qsbr_unregister();
    sql_free(sql);
    return buffer_len(why) > 0;
}
