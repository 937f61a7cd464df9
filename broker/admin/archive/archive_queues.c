/* archive_queues.c - see archive_queues.h. */
#include "broker/admin/archive/archive_queues.h"

#include "broker/admin/routing/base64_json.h"
#include "broker/admin/routing/route.h"
#include "broker/lib/expr/json_text.h"

enum { ACTION_ID_MAX = 512 };

#define TIME_MAX_MS ((json_int_t)1 << 47)

json_t *archive_record_line(const struct queue_item *item)
{
    const struct queue_failure *f = &item->failure;
    json_t *fields = json_pack("{s:o, s:o}", "action", json_text(item->action), "record", base64_json(f->record));

    if (item->is_dead_letter)
        (void)json_object_set_new(fields, "failed",
                                  json_pack("{s:o, s:I, s:I, s:I}", "reason", base64_json(f->reason), "attempts",
                                            (json_int_t)f->attempts, "first_at", (json_int_t)f->first_ms, "last_at",
                                            (json_int_t)f->last_ms));
    return json_pack("{s:o}", "action_record", fields);
}

static bool is_in_range(const json_t *o, const char *name, json_int_t max)
{
    return json_integer_at(o, name) >= 0 && json_integer_at(o, name) <= max;
}

bool archive_record_is_valid(const json_t *fields)
{
    const json_t *failed = json_object_get(fields, "failed");
    size_t        id_len = json_view_at(fields, "action").len;

    return id_len > 0 && id_len <= ACTION_ID_MAX && json_view_at(fields, "record").len > 0 &&
           json_view_at(failed, "reason").len <= UINT16_MAX / 3 * 4 && is_in_range(failed, "attempts", UINT32_MAX) &&
           is_in_range(failed, "first_at", TIME_MAX_MS) && is_in_range(failed, "last_at", TIME_MAX_MS);
}

enum status archive_record_import(struct queue_import *import, uint64_t line_number, const json_t *fields)
{
    const json_t     *failed = json_object_get(fields, "failed");
    struct queue_item item = { .action = json_view_at(fields, "action"),
                               .is_dead_letter = failed != NULL,
                               .failure = { .attempts = (uint32_t)json_integer_at(failed, "attempts"),
                                            .first_ms = (uint64_t)json_integer_at(failed, "first_at"),
                                            .last_ms = (uint64_t)json_integer_at(failed, "last_at") } };
    struct buffer     record, reason;
    enum status       st = ST_CORRUPT;

    buffer_init(&record);
    buffer_init(&reason);
    if (base64_read(json_view_at(fields, "record"), &record) && base64_read(json_view_at(failed, "reason"), &reason)) {
        item.failure.record = buffer_view(&record);
        item.failure.reason = buffer_view(&reason);
        st = queue_import_add(import, line_number, &item);
    }
    buffer_fini(&record);
    buffer_fini(&reason);
    return st;
}
