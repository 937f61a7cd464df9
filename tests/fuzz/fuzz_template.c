/* fuzz_template.c - a text with ${names}, as actions have them: without any it is itself, and every name is asked for. */
#include <stdint.h>

#include "broker/lib/expr/template.h"
#include "tests/fuzz/check.h"

static bool put_name(void *arg, struct view name, struct buffer *out)
{
    unsigned *asked = arg;

    (*asked)++;
    CHECK(name.len > 0);
    buffer_append_view(out, name);
    return true;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct view           text = { (const char *)data, size };
    struct text_template *t = template_new(text);
    unsigned              asked = 0;
    struct buffer         out;

    buffer_init(&out);
    CHECK(template_render(t, put_name, &asked, TEMPLATE_EMPTY, &out));
    CHECK(asked == template_name_count(t));
    CHECK(buffer_len(&out) <= size);
    if (view_find(text, '$') == size)
        CHECK(view_eq(buffer_view(&out), text));
    buffer_fini(&out);
    template_free(t);
    return 0;
}
