/* api_devices_import.c - converts the tag lists of other programs, and reads or stores an uploaded tags_file. */
#include <stdlib.h>

#include "bridge/devices/import/tag_import.h"
#include "bridge/devices/model/tags_file.h"
#include "broker/admin/api/api.h"
#include "broker/admin/settings/settings.h"
#include "broker/core/broker.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "conf/settings/changes/stored_files.h"
#include "conf/settings/conf.h"

static void import_files(struct call *c, const struct tag_import_file *files, size_t count)
{
    struct tag_import_options options = { .driver = call_string(c, "driver", NULL),
                                          .db_number = (unsigned)json_integer_value(json_object_get(c->body, "db")),
                                          .unit_id = (unsigned)json_integer_value(json_object_get(c->body, "unit")) };
    struct tag_import_result  result;

    if (tag_import(files, count, &options, &result) == ST_OK)
        reply_json(c, 200, tag_import_json(&result));
    else
        reply_error(c, 400, "BAD_REQUEST", "%s", result.error);
    tag_import_result_fini(&result);
}

void api_devices_import(struct call *c)
{
    const json_t           *sent = json_object_get(c->body, "files");
    size_t                  count = json_array_size(sent), decoded = 0;
    struct tag_import_file *files = mem_zalloc((count + 1) * sizeof(*files));
    struct buffer          *contents = mem_zalloc((count + 1) * sizeof(*contents));

    for (; decoded < count; decoded++) {
        const json_t *file = json_array_get(sent, decoded);

        files[decoded].name = json_string_value(json_object_get(file, "name"));
        if (!base64_read_wrapped(json_string_view(json_object_get(file, "content")), &contents[decoded]))
            break;
        files[decoded].bytes = buffer_view(&contents[decoded]);
    }
    if (count == 0)
        reply_error(c, 400, "BAD_REQUEST", "files is empty");
    else if (decoded < count)
        reply_error(c, 400, "BAD_REQUEST", "the content of %s is not Base64", files[decoded].name);
    else
        import_files(c, files, count);
    for (size_t i = 0; i < count; i++)
        buffer_fini(&contents[i]);
    free(contents);
    free(files);
}

static void add_tag(void *tags, const char *name, const struct conf_value *settings)
{
    json_t *tag = settings_json(settings, false);

    (void)json_object_set_new(tag, "name", json_text(view_of(name)));
    (void)json_array_append_new(tags, tag);
}

static json_t *problems_of(const struct conf_report *report, enum conf_severity severity)
{
    json_t *texts = json_array();

    for (size_t i = 0; i < report->count; i++) {
        const struct conf_issue *issue = &report->items[i];

        if (issue->severity == severity)
            (void)json_array_append_new(texts, issue->line ? json_sprintf("line %u: %s", issue->line, issue->message)
                                                           : json_text(view_of(issue->message)));
    }
    return texts;
}

/* Returns { tags, warnings } for the body's `content`, whose bytes are appended. NULL after an answer. */
static json_t *read_upload(struct call *c, struct buffer *bytes)
{
    json_t            *tags, *errors, *upload = NULL;
    struct conf_report report;
    bool               is_usable;

    if (!base64_read_wrapped(json_view_at(c->body, "content"), bytes)) {
        reply_error(c, 400, "BAD_REQUEST", "content is not Base64");
        return NULL;
    }
    tags = json_array();
    conf_report_init(&report);
    is_usable = tags_file_read_upload(&report, buffer_view(bytes), add_tag, tags);
    errors = problems_of(&report, CONF_ERROR);
    if (is_usable)
        upload = json_pack("{s:O, s:o}", "tags", tags, "warnings", problems_of(&report, CONF_WARNING));
    else
        reply_error(c, 400, "BAD_REQUEST", "%.*s", VIEW_ARG(json_string_view(json_array_get(errors, 0))));
    conf_report_fini(&report);
    json_decref(errors);
    json_decref(tags);
    return upload;
}

void api_devices_read_tags(struct call *c)
{
    struct buffer bytes = { 0 };
    json_t       *upload = read_upload(c, &bytes);

    if (upload)
        reply_json(c, 200, upload);
    buffer_fini(&bytes);
}

/* A stored tag gives way to the row of its name. False after an answer. */
static bool set_tags_file(struct call *c, const char *value, const json_t *tags)
{
    const struct view place[] = { VIEW("devices"), c->path[0] };
    json_t           *device = settings_kept(c, place, ARRAY_LEN(place));

    device = device ? device : json_object();
    for (size_t i = 0; i < json_array_size(tags); i++)
        (void)json_object_del(json_object_get(device, "tags"), json_text_at(json_array_get(tags, i), "name"));
    (void)json_object_set_new(device, "tags_file", json_string(value));
    return settings_set(c, place, ARRAY_LEN(place), device);
}

static void store_upload(struct call *c, struct view bytes, json_t *upload)
{
    const json_t *tags = json_object_get(upload, "tags");
    struct buffer value = {};
    enum status   st = bytes.len > STORED_FILE_MAX
                           ? ST_LIMIT
                           : stored_files_add(file_join(c->broker->data_dir, "configs").text,
                                              call_string(c, "name", "tags.csv"), bytes, nullptr, &value);

    if (st != ST_OK)
        reply_status(c, st, "content");
    else if (set_tags_file(c, buffer_view(&value).p, tags))
        reply_json(c, 200, json_pack("{s:I, s:O}", "tags", (json_int_t)json_array_size(tags), "warnings", json_object_get(upload, "warnings")));
    buffer_fini(&value);
}

static void put_tags_file(struct call *c)
{
    struct buffer bytes = {};
    json_t       *upload = nullptr;

    if (!conf_value_get(c->conf->devices, c->path[0]))
        reply_error(c, 404, "NOT_FOUND", "There is no device %s", c->path[0].p);
    else if (c->broker->state->membership && !node_state_all_know(c->broker->state, LINK_FEATURE_0_9))
        reply_error(c, 400, "BAD_REQUEST",
                    "an upload needs feature level %d: upgrade all nodes, and run `ctl cluster raise-level`",
                    LINK_FEATURE_0_9);
    else if ((upload = read_upload(c, &bytes)))
        store_upload(c, buffer_view(&bytes), upload);
    json_decref(upload);
    buffer_fini(&bytes);
}

void api_device_put_tags_file(struct call *c)
{
    settings_change(c, put_tags_file);
}
