/* fuzz_erlang_binary.c - any bytes as a Mnesia backup, and as one term. What is decoded lies within the input and the bounds. */
#include "broker/admin/migrate/erlang_binary.h"
#include "tests/fuzz/check.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static size_t count_nodes(const struct eterm *t, struct view input, unsigned depth)
{
    struct view text = eterm_text(t);
    size_t      nodes = t->count;

    CHECK(depth <= ETERM_DEPTH_MAX);
    CHECK(text.len == 0 || (text.p >= input.p && text.p + text.len <= input.p + input.len));
    CHECK(t->kind != ETERM_MAP || t->count % 2 == 0);
    CHECK(eterm_at(t, t->count)->kind == ETERM_OPAQUE);
    for (uint32_t i = 0; i < t->count; i++)
        nodes += count_nodes(eterm_at(t, i), input, t->items[i].kind == ETERM_INTEGER ? depth : depth + 1);
    return nodes;
}

static void check_term(const struct eterm *t, struct view input)
{
    struct buffer bytes;

    CHECK(count_nodes(t, input, 0) <= input.len);
    buffer_init(&bytes);
    CHECK(!eterm_append_iodata(t, &bytes) || buffer_len(&bytes) <= input.len);
    buffer_fini(&bytes);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct view  input = { (const char *)data, size }, log = input;
    struct arena arena;
    struct eterm t;

    arena_init(&arena);
    if (eterm_decode(input, &arena, &t))
        check_term(&t, input);
    if (disk_log_open(&log)) {
        while (log.len > 0 && disk_log_next(&log, &arena, &t)) {
            check_term(&t, input);
            arena_reset(&arena);
        }
    }
    arena_fini(&arena);
    return 0;
}
