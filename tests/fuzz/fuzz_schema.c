/*
 * fuzz_schema.c - a schema, and data that may fit it.
 *
 * First byte: 0 JSON Schema, 1 Protobuf, 2 Avro; then the schema up to a NUL, then the data. What was read can be written, and
 * reads back as the same.
 */
#include <stdint.h>

#include "bridge/sql/schema/schema.h"
#include "tests/fuzz/check.h"

static void add_json(struct eval *e, const struct value *v, struct buffer *out)
{
    text_begin(e);
    if (text_add_json(e, v))    /* else a bound was reached */
        buffer_append_view(out, buffer_view(&e->text));
}

static void there_and_back(const struct schema *s, struct view data)
{
    struct buffer first, second;
    struct value  v, again;
    struct eval   e;
    char          why[300];

    buffer_init(&first);
    buffer_init(&second);
    eval_begin(&e, why, sizeof(why));
    if (schema_decode(s, &e, VIEW(""), data, &v)) {
        add_json(&e, &v, &first);
        if (schema_encode(s, &e, VIEW(""), &v, &again) && schema_decode(s, &e, VIEW(""), again.string, &v))
            add_json(&e, &v, &second);
        else
            CHECK(e.status != ST_OK);
        if (e.status == ST_OK)
            CHECK(view_eq(buffer_view(&first), buffer_view(&second)));
    }
    eval_end(&e);
    buffer_fini(&first);
    buffer_fini(&second);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const char *const types[] = { "json", "protobuf", "avro" };
    struct view              all = { (const char *)data, size }, source;
    struct schema           *s;
    char                     why[300];

    if (size == 0 || data[0] >= ARRAY_LEN(types))
        return 0;
    all = view_skip(all, 1);
    source = (struct view){ all.p, view_find(all, '\0') };
    s = schema_new(VIEW("fuzz"), types[data[0]], source, why, sizeof(why));
    if (s && source.len < all.len)
        there_and_back(s, view_skip(all, source.len + 1));
    schema_free(s);
    return 0;
}
