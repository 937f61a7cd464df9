/*
 * fuzz_sql.c - a statement of a rule over a payload.
 *
 * The first line is the payload, the rest the statement. Whatever comes out is
 * JSON that reads back as the same. A statement with GROUP BY sees a window of
 * this one message.
 */
#include <stdint.h>

#include "bridge/sql/schema/schema.h"
#include "bridge/sql/sql.h"
#include "broker/lib/base/qsbr.h"
#include "conf/conf.h"
#include "tests/fuzz/check.h"

int LLVMFuzzerInitialize(int *argc, char ***argv);

/* Functions look for schemas, which a registered thread may do. */
int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    static const struct conf conf = { 0 };

    (void)argc, (void)argv;
    qsbr_register();
    schemas_load(&conf);
    return 0;
}

static bool column(struct eval *e, void *source, struct view name, struct value *out)
{
    (void)e;
    *out = (struct value){ .type = VALUE_UNDEFINED };
    if (view_eq(name, VIEW("payload")))
        *out = value_string(*(struct view *)source);
    if (view_eq(name, VIEW("topic")))
        *out = value_string(VIEW("a/b/c"));
    return true;
}

static bool all_columns(struct eval *e, void *source, struct value *out)
{
    *out = (struct value){ .type = VALUE_MAP, .members = eval_alloc(e, sizeof(struct member)), .count = 1 };
    out->members[0].key = VIEW("payload");
    return column(e, source, VIEW("payload"), &out->members[0].value);
}

static void keep_json(void *arg, struct eval *e, const struct value *selected)
{
    struct buffer *out = arg;

    text_begin(e);
    buffer_clear(out);
    if (text_add_json(e, selected))    /* else a bound was reached */
        buffer_append_view(out, buffer_view(&e->text));
}

/* The last result as JSON; nothing where there was none. */
static void run(struct view statement, struct view payload, struct buffer *out)
{
    struct sql_input in = { column, all_columns, &payload, { .type = VALUE_UNDEFINED } };
    struct sql      *sql;
    struct eval      e;
    char             why[200];

    if (sql_parse(statement, why, sizeof(why), &sql) != ST_OK)
        return;
    eval_begin(&e, why, sizeof(why));
    (void)sql_run(sql, &e, &in, keep_json, out);
    eval_end(&e);
    sql_free(sql);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct view   all = { (const char *)data, size };
    struct view   payload = { all.p, view_find(all, '\n') };
    struct buffer first, again;

    if (payload.len == size)
        return 0;
    buffer_init(&first);
    buffer_init(&again);
    run(view_skip(all, payload.len + 1), payload, &first);
    if (buffer_len(&first) && buffer_len(&first) < EVAL_BYTES / 100) {
        run(VIEW("SELECT json_decode(payload) AS v FROM t"), buffer_view(&first), &again);
        CHECK(buffer_len(&again) == buffer_len(&first) + 6);    /* {"v":...} */
        CHECK(memcmp(buffer_view(&again).p + 5, buffer_view(&first).p, buffer_len(&first)) == 0);
    }
    buffer_fini(&first);
    buffer_fini(&again);
    return 0;
}
