/* sql_action.c - see sql_action.h. */
#include "bridge/connectors/sql_action.h"

#include <ctype.h>

#include "broker/lib/client/sql_statement.h"

static size_t end_of(struct view sql, size_t from, struct view closing)
{
    const char *hit = memmem(sql.p + from, sql.len - from, closing.p, closing.len);

    return hit ? (size_t)(hit - sql.p) + closing.len : sql.len;
}

static size_t end_of_quotes(struct view sql, size_t at, bool has_escapes)
{
    size_t i = at + 1;

    while (i < sql.len && sql.p[i] != sql.p[at])
        i += has_escapes && sql.p[i] == '\\' ? 2 : 1;
    return min_size(i + 1, sql.len);
}

/* The position behind the comment or quoted text that begins at `at`; at + 1 if none begins there. */
static size_t next_token(struct view sql, size_t at, enum sql_dialect dialect)
{
    struct view rest = view_skip(sql, at);
    bool        mysql = dialect == DIALECT_MYSQL;

    if (rest.p[0] == '\'' || rest.p[0] == '"')
        return end_of_quotes(sql, at, mysql || (at > 0 && (sql.p[at - 1] | 0x20) == 'e' && rest.p[0] == '\''));
    if (mysql && rest.p[0] == '`')
        return end_of_quotes(sql, at, false);
    if (mysql ? view_starts_with(rest, VIEW("-- ")) || rest.p[0] == '#' : view_starts_with(rest, VIEW("--")))
        return end_of(sql, at, VIEW("\n"));
    if (view_starts_with(rest, VIEW("/*")))
        return end_of(sql, at + 2, VIEW("*/"));
    if (!mysql && view_starts_with(rest, VIEW("$$")))
        return end_of(sql, at + 2, VIEW("$$"));
    return at + 1;
}

static size_t count_parameters(struct view sql, enum sql_dialect dialect)
{
    size_t count = 0;

    for (size_t at = 0; at < sql.len; at = next_token(sql, at, dialect))
        count += sql.p[at] == '$' && at + 1 < sql.len && isdigit((unsigned char)sql.p[at + 1]);
    return count;
}

bool sql_action_validate(const char *sql, enum sql_dialect dialect, size_t most, struct buffer *why)
{
    struct text_template *t = template_new(view_of(sql));
    size_t                placeholders = template_name_count(t);
    struct buffer         statement;
    bool                  all_bound;

    buffer_init(&statement);
    sql_statement_render(t, true, &statement);
    all_bound = count_parameters(buffer_view(&statement), dialect) >= placeholders;
    buffer_fini(&statement);
    template_free(t);
    if (placeholders > most)
        buffer_printf(why, "sql has more than %zu placeholders", most);
    else if (!all_bound)
        buffer_printf(why,
                      "sql has a placeholder inside a quoted text or a comment; a placeholder must be a whole value, "
                      "so join texts in the rule or with concat()");
    return placeholders <= most && all_bound;
}
