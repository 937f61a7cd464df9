/* owner_rows.c - see owner_rows.h. */
#include "bridge/devices/service/owner_rows.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"

struct owner_key owner_key_of_candidate(const char *unit, uint64_t session)
{
    struct owner_key key;

    (void)snprintf(key.text, sizeof(key.text), "%c/%.100s/%016" PRIx64, ROW_CANDIDATE, unit, session);
    return key;
}

struct owner_key owner_key_of_lease(uint64_t session, uint64_t number)
{
    struct owner_key key;

    (void)snprintf(key.text, sizeof(key.text), "%c/%016" PRIx64 "/%016" PRIx64, ROW_LEASE, session, number);
    return key;
}

struct owner_key owner_key_of_owner(struct view name)
{
    struct owner_key key;

    (void)snprintf(key.text, sizeof(key.text), "%c/%.*s", ROW_OWNER, VIEW_ARG(name));
    return key;
}

struct view owner_row_unit(const struct owner_row *row)
{
    const char *unit = row->key.text + strlen("C/");

    assert(row->key.text[0] == ROW_CANDIDATE);
    return (struct view){ unit, strcspn(unit, "/") };
}

static bool copy_row(void *copy, struct view key, struct view value)
{
    struct owner_rows *rows = copy;
    struct cursor      c = cursor_of(value);
    struct owner_row   row = { .session = read_le(&c, 8) };

    row.number = read_le(&c, 8);
    memcpy(row.key.text, key.p, min_size(key.len, sizeof(row.key.text) - 1));
    if (rows->count == rows->capacity) {
        rows->capacity = 2 * rows->capacity + 16;
        rows->items = mem_realloc(rows->items, rows->capacity * sizeof(row));
    }
    rows->items[rows->count++] = row;
    return true;
}

void owner_rows_read(struct owner_rows *rows, struct tables *t)
{
    rows->count = 0;
    tables_each(t, TABLES_DEVICE_OWNERS, VIEW(""), NULL, copy_row, rows);
}

static int compare_key(const void *key, const void *row)
{
    return strcmp(key, ((const struct owner_row *)row)->key.text);
}

struct owner_row *owner_rows_find(const struct owner_rows *rows, struct owner_key key)
{
    return rows->count ? bsearch(key.text, rows->items, rows->count, sizeof(*rows->items), compare_key) : NULL;
}

void owner_row_put(struct tables_request *r, enum tables_if condition, const struct owner_row *row, const char *node)
{
    struct buffer value = { 0 };

    put_le(&value, row->session, 8);
    put_le(&value, row->number, 8);
    buffer_append_view(&value, view_of(node));
    tables_request_put(r, TABLES_DEVICE_OWNERS, condition, view_of(row->key.text), buffer_view(&value));
    buffer_fini(&value);
}
