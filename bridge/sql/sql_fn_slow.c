/*
 * sql_fn_slow.c - functions of rules that wait for others: programs of jq, schema registries, language models.
 *
 * A rule that calls one of them is not evaluated on a worker (rule_slow.h).
 */
#include "bridge/sql/completion.h"
#include "bridge/sql/jq_integers.h"
#include "bridge/sql/jq_pool.h"
#include "bridge/sql/schema/registry.h"
#include "bridge/sql/schema/schema.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/qsbr.h"

/* ---- jq ---- */

static bool run_program(struct eval *e, struct view program, struct view json, uint64_t ms, struct buffer *results)
{
    char        why[300];
    enum status st;

    qsbr_offline();    /* nobody is kept from freeing meanwhile */
    st = jq_run(program, json, ms, e->allowed - e->spent, results, why, sizeof(why));
    qsbr_online();
    return st == ST_OK || eval_fail(e, "jq: %s", why);
}

/* libjq rounds large integers as it reads them. That is harmless if the program has the same results with texts in their place. */
static bool check_large_integers(struct eval *e, struct view program, struct view json, uint64_t ms,
                                 struct view results)
{
    struct buffer quoted = { 0 }, again = { 0 };
    struct view   large = jq_quote_large_integers(json, &quoted);
    bool          is_unused = large.len == 0 || (run_program(e, program, buffer_view(&quoted), ms, &again) &&
                                                 view_eq(buffer_view(&again), results));

    buffer_fini(&quoted);
    buffer_fini(&again);
    if (is_unused || (e->status != ST_OK && !eval_recover(e)))
        return is_unused;
    return eval_fail(e, "jq: the program uses an integer that jq would round, such as %.*s",
                     (int)min_size(large.len, 30), large.p);
}

/* libjq also rounds what it computes or parses. What remains large after this check is a float. */
static bool check_large_results(struct eval *e, struct view json, struct buffer *results)
{
    struct view   computed = jq_find_computed_large_integer(json, buffer_view(results));
    struct buffer with_floats = { 0 };

    if (computed.len > 0)
        return eval_fail(e, "jq: the result %.*s may be rounded; compute integers from 2^53 on in SQL",
                         VIEW_ARG(computed));
    if (jq_write_large_integers_as_floats(buffer_view(results), &with_floats).len > 0) {
        buffer_fini(results);
        *results = with_floats;
    }
    return true;
}

/* jq(program, json [, milliseconds]): the list of its results. */
FN(jq)
{
    struct buffer results;
    struct view   program;
    struct value  json;
    int64_t       ms = 0;
    bool          ok;

    if (!string_argument(e, c, 0, &program) || (c->count > 2 && !int_argument(e, c, 2, &ms)))
        return false;
    text_begin(e);
    if (!text_add_value(e, &c->args[1]) || !text_keep(e, &json))
        return false;
    buffer_init(&results);
    ms = ms > 0 ? ms : 0;
    ok = run_program(e, program, json.string, (uint64_t)ms, &results) &&
         (!e->is_strict || (check_large_integers(e, program, json.string, (uint64_t)ms, buffer_view(&results)) &&
                            check_large_results(e, json.string, &results)));
    if (ok) {
        text_begin(e);
        ok = text_add(e, buffer_view(&results)) && text_keep(e, &json) && json_read(e, json.string, out) == ST_OK;
    }
    buffer_fini(&results);
    return ok;
}

/* ---- schemas that others keep ---- */

enum { TAG_BYTES = 5 };    /* Confluent's: a zero, and the schema's number in 4 bytes, the highest first */

/* The schema of a number; the number is the argument, or stands before the data. */
static const struct schema *schema_meant(struct eval *e, const struct call *c, struct view *data)
{
    struct view registry;
    int64_t     number = 0;

    if (!string_argument(e, c, 0, &registry) || (c->count > 2 && !int_argument(e, c, 2, &number)))
        return NULL;
    if (c->count <= 2) {
        if (data->len < TAG_BYTES || data->p[0] != 0) {
            (void)eval_fail(e, "the data does not begin with the number of its schema");
            return NULL;
        }
        for (int i = 1; i < TAG_BYTES; i++)
            number = number << 8 | (unsigned char)data->p[i];
        *data = view_skip(*data, TAG_BYTES);
    }
    return registry_schema(e, registry, number);
}

/* avro_decode(registry, data [, number]); schema_decode_tagged(registry, data) */
FN(avro_decode)
{
    const struct schema *s;
    struct view          data;

    if (!string_argument(e, c, 1, &data))
        return false;
    s = schema_meant(e, c, &data);
    return s && schema_decode(s, e, VIEW(""), data, out);
}

/* avro_encode(registry, value, number) */
FN(avro_encode)
{
    struct view          unused = VIEW("");
    const struct schema *s = schema_meant(e, c, &unused);
    struct value         v;

    return s && value_from_json(e, &c->args[1], &v) && schema_encode(s, e, VIEW(""), &v, out);
}

/* schema_encode_and_tag(our schema, registry, value, subject): by our schema, whose number the registry tells, or gives. */
FN(schema_encode_and_tag)
{
    struct view          name, registry, subject;
    const struct schema *s;
    struct value         v;
    int64_t              number;
    char                 tag[TAG_BYTES] = { 0 };

    if (!string_argument(e, c, 0, &name) || !string_argument(e, c, 1, &registry) ||
        !string_argument(e, c, 3, &subject) || !registry_number(e, registry, subject, name, &number))
        return false;
    s = schema_find(name);
    if (!s)
        return eval_fail(e, "there is no schema \"%.*s\"", (int)min_size(name.len, 60), name.p);
    if (!value_from_json(e, &c->args[2], &v) || !schema_encode(s, e, VIEW(""), &v, &v))
        return false;
    for (int i = 1; i < TAG_BYTES; i++)
        tag[i] = (char)(number >> 8 * (TAG_BYTES - 1 - i));
    text_begin(e);
    return text_add(e, (struct view){ tag, TAG_BYTES }) && text_add(e, v.string) && text_keep(e, out);
}

/* ---- language models ---- */

/* ai_completion(profile, [prompt,] data) */
FN(ai_completion)
{
    struct view  profile, prompt = VIEW_NONE;
    struct value data;

    if (!string_argument(e, c, 0, &profile) || (c->count > 2 && !string_argument(e, c, 1, &prompt)))
        return false;
    text_begin(e);
    return text_add_value(e, &c->args[c->count - 1]) && text_keep(e, &data) &&
           completion_ask(e, profile, prompt, data.string, out);
}

/* clang-format off: one row a line */
const struct function sql_slow_functions[] = {
    { "ai_completion",         2, 3, false, 0, fn_ai_completion },
    { "avro_decode",           2, 3, false, 0, fn_avro_decode },
    { "avro_encode",           3, 3, false, 0, fn_avro_encode },
    { "jq",                    2, 3, false, 0, fn_jq },
    { "schema_decode_tagged",  2, 2, false, 0, fn_avro_decode },
    { "schema_encode_and_tag", 4, 4, false, 0, fn_schema_encode_and_tag },
    { NULL, 0, 0, false, 0, NULL },
};
/* clang-format on */
