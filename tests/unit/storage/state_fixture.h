#pragma once
/*
 * state_fixture.h - a state store that is opened, crashed and opened again, and a cipher that can be looked through.
 */
#include "storage/state/rows.h"
#include "storage/state/state_store.h"
#include "tests/unit/storage/fixture.h"

enum { GROUP = 7 };

/* Not a cipher: XOR, and the length of the key before it, to see that the right key was given. */
static void toy_seal(void *arg, struct view key, struct view plain, struct buffer *out)
{
    char *p = buffer_reserve(out, plain.len + 1);

    (void)arg;
    *p++ = (char)key.len;
    for (size_t i = 0; i < plain.len; i++)
        *p++ = (char)(plain.p[i] ^ 0x5A);
    buffer_commit(out, plain.len + 1);
}

static enum status toy_open(void *arg, struct view key, struct view sealed, struct buffer *out)
{
    char *p;

    (void)arg;
    if (sealed.len == 0 || sealed.p[0] != (char)key.len)
        return ST_CORRUPT;
    p = buffer_reserve(out, sealed.len);
    for (size_t i = 1; i < sealed.len; i++)
        *p++ = (char)(sealed.p[i] ^ 0x5A);
    buffer_commit(out, sealed.len - 1);
    return ST_OK;
}

UNUSED static const struct value_cipher toy_cipher = { toy_seal, toy_open, NULL };

/* On RocksDB below this test's folder. */
UNUSED static struct state_store *open_store(struct value_cipher cipher, bool stepwise)
{
    struct state_store_options o = { .db = { .path = in_folder("state"), .edge = true, .cipher = cipher },
                                     .stepwise = stepwise };
    struct state_store        *s = NULL;

    assert_int_equal(state_store_open(&o, &s), ST_OK);
    return s;
}

/* A checkpoint of rows alone, and whether it is done. */
struct test_checkpoint {
    struct checkpoint job;
    bool              done;
};

static void count_done(struct checkpoint *c)
{
    rows_drop_frozen(c->rows);
    CONTAINER_OF(c, struct test_checkpoint, job)->done = true;
}

/* Freezes and asks for it. */
UNUSED static void ask_checkpoint(struct state_store *s, struct rows *rows, uint64_t index, struct test_checkpoint *c)
{
    *c = (struct test_checkpoint){ .job = { .rows = rows, .image = { .index = index }, .done = count_done } };
    rows_freeze(rows);
    state_store_checkpoint(s, &c->job);
}

UNUSED static void step_to_the_end(struct state_store *s)
{
    while (state_store_step(s))
        ;
}

UNUSED static uint64_t image_index(struct state_store *s)
{
    struct state_image image = { 0 };

    assert_int_equal(state_store_image(s, GROUP, &image), ST_OK);
    return image.index;
}
