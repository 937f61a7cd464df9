/* sql_statement.c - see sql_statement.h. */
#include "broker/lib/client/sql_statement.h"

/* Stands for a value while the statement is put together; no text of a configuration has it. */
#define MARK '\x01'

static bool mark(void *arg, struct view name, struct buffer *out)
{
    (void)arg;
    (void)name;
    buffer_append(out, &(char){ MARK }, 1);
    return true;
}

void sql_statement_render(const struct text_template *t, bool numbered, struct buffer *out)
{
    struct buffer marked;
    struct view   v;
    unsigned      count = 0;

    buffer_init(&marked);
    if (!template_render(t, mark, NULL, TEMPLATE_KEEP, &marked))
        assert(false && "a mark is always found");
    v = buffer_view(&marked);
    for (size_t i = 0; i < v.len; i++) {
        bool quoted = i + 2 < v.len && (v.p[i] == '\'' || v.p[i] == '"') && v.p[i + 1] == MARK && v.p[i + 2] == v.p[i];

        if (!quoted && v.p[i] != MARK)
            buffer_append(out, &v.p[i], 1);
        else if (numbered)
            buffer_printf(out, "$%u", ++count);
        else
            buffer_append(out, "?", 1);
        i += quoted ? 2 : 0;
    }
    buffer_fini(&marked);
}
