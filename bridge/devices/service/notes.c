/* notes.c - see notes.h. */
#include "bridge/devices/service/notes.h"

#include <stdlib.h>

#include "bridge/devices/service/ownership.h"
#include "broker/core/broker.h"
#include "broker/lib/base/mem.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

constexpr char LAYOUT = 1;

struct loading {
    json_t *notes;
    size_t  prefix_len;
};

/* One request to the table. */
struct storing {
    uint32_t device_id;
    json_t  *notes;
};

static struct view row_key(const struct live_device *d, const char *key, struct buffer *storage)
{
    buffer_clear(storage);
    buffer_printf(storage, "device_note%c%s%c%s", '\0', d->settings->name, '\0', key);
    return buffer_view(storage);
}

static bool load_row(void *loading, struct view key, struct view value)
{
    const struct loading *l = loading;

    key = view_skip(key, l->prefix_len);
    if (value.len > 1 && value.p[0] == LAYOUT)
        (void)json_object_setn_new_nocheck(l->notes, key.p, key.len, json_stringn_nocheck(value.p + 1, value.len - 1));
    return true;
}

void notes_write(const struct live_device *d, struct buffer *out)
{
    struct buffer  storage = { 0 };
    struct view    prefix = row_key(d, "", &storage);
    struct loading l = { json_object(), prefix.len };

    tables_each(service.broker->state->tables, TABLES_FEATURES, prefix, nullptr, load_row, &l);
    (void)json_object_update(l.notes, d->model->changed_notes);
    wire_put_notes(out, l.notes);
    json_decref(l.notes);
    buffer_fini(&storage);
}

/* A note that has changed again meanwhile stays in the model. */
static void on_stored(void *storing, enum status st, UNUSED void *worker)
{
    struct storing     *s = storing;
    struct live_device *d = service.is_stopped ? nullptr : service_find_by_id(s->device_id);
    const char         *key;
    json_t             *text;

    json_object_foreach(s->notes, key, text) {
        if (d && st == ST_OK && json_equal(text, json_object_get(d->model->changed_notes, key)))
            (void)json_object_del(d->model->changed_notes, key);
    }
    if (d)
        d->model->is_storing_notes = false;
    if (d && st == ST_OK)
        notes_store(d);
    json_decref(s->notes);
    free(s);
}

/* False: the request is full. */
static bool add_row(struct tables_request *r, struct view key, const json_t *text)
{
    struct buffer value = { 0 };

    if (!tables_request_has_room(r, key.len, 1 + json_string_length(text)))
        return false;
    if (json_is_null(text)) {
        tables_request_delete(r, TABLES_FEATURES, TABLES_ALWAYS, key);
        return true;
    }
    buffer_printf(&value, "%c%s", LAYOUT, json_string_value(text));
    tables_request_put(r, TABLES_FEATURES, TABLES_ALWAYS, key, buffer_view(&value));
    buffer_fini(&value);
    return true;
}

void notes_store(struct live_device *d)
{
    struct buffer          storage = { 0 };
    struct tables_request *r;
    struct storing        *s;
    const char            *key;
    json_t                *text;

    if (json_object_size(d->model->changed_notes) == 0 || d->model->is_storing_notes || !ownership_is_held(d))
        return;
    r = tables_request_new();
    s = mem_alloc(sizeof(*s));
    *s = (struct storing){ d->id, json_object() };
    json_object_foreach(d->model->changed_notes, key, text) {
        if (!add_row(r, row_key(d, key, &storage), text))
            break;
        (void)json_object_set_nocheck(s->notes, key, text);
    }
    d->model->is_storing_notes = true;
    tables_commit(service.broker->state->tables, r, &service_worker()->mailbox, on_stored, s);
    buffer_fini(&storage);
}
