#pragma once
/*
 * row_model.h - rows as a plain sorted array: dull, and obviously right.
 *
 * And random keys and values for it, the same in every run.
 */
#include "storage/state/row_map.h"    /* key_compare */
#include "tests/unit/storage/fixture.h"

enum { MODEL_ROWS = 4096, MODEL_KEY = 24, MODEL_VALUE = 64 };

struct model_row {
    char   key[MODEL_KEY];
    size_t key_len;
    char   value[MODEL_VALUE];
    size_t value_len;
};

static struct {
    struct model_row rows[MODEL_ROWS];
    size_t           count;
    uint64_t         random;
} model;

static void model_init(void)
{
    model.count = 0;
    model.random = 1;
}

UNUSED static unsigned model_random(unsigned below)
{
    model.random = model.random * 6364136223846793005u + 1442695040888963407u;
    return (unsigned)(model.random >> 33) % below;
}

UNUSED static struct view model_key(size_t i)
{
    return (struct view){ model.rows[i].key, model.rows[i].key_len };
}

UNUSED static struct view model_value(size_t i)
{
    return (struct view){ model.rows[i].value, model.rows[i].value_len };
}

static size_t model_lower_bound(struct view key)
{
    size_t i = 0;

    while (i < model.count && key_compare(model_key(i), key) < 0)
        i++;
    return i;
}

UNUSED static void model_put(struct view key, struct view value)
{
    size_t            i = model_lower_bound(key);
    struct model_row *row = &model.rows[i];

    if (i == model.count || !view_eq(model_key(i), key)) {
        assert_true(model.count < MODEL_ROWS);
        memmove(row + 1, row, (model.count - i) * sizeof(*row));
        model.count++;
    }
    memcpy(row->key, key.p, key.len);
    row->key_len = key.len;
    memcpy(row->value, value.p, value.len);
    row->value_len = value.len;
}

UNUSED static void model_remove(size_t i)
{
    model.count--;
    memmove(&model.rows[i], &model.rows[i + 1], (model.count - i) * sizeof(model.rows[0]));
}

UNUSED static void model_delete(struct view key)
{
    size_t i = model_lower_bound(key);

    if (i < model.count && view_eq(model_key(i), key))
        model_remove(i);
}

UNUSED static void model_delete_prefix(struct view prefix)
{
    size_t i = model_lower_bound(prefix);

    while (i < model.count && view_starts_with(model_key(i), prefix))
        model_remove(i);
}

/* Few letters and lengths around the eight bytes a node keeps, so that keys meet, and are prefixes of one another. */
UNUSED static struct view model_random_key(void)
{
    static char key[MODEL_KEY];
    size_t      len = model_random(5) ? 1 + model_random(5) : 6 + model_random(6);

    for (size_t i = 0; i < len; i++)
        key[i] = i > 2 && len > 6 && i < 7 ? 'x' : "\0ab\xff"[model_random(4)];
    return (struct view){ key, len };
}

UNUSED static struct view model_random_value(void)
{
    static char value[MODEL_VALUE];
    size_t      len = model_random(MODEL_VALUE + 1);

    memset(value, 'A' + (int)model_random(26), len);
    return (struct view){ value, len };
}
