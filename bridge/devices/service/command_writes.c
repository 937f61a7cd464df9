/* command_writes.c - see command_writes.h. */
#include "bridge/devices/service/command_writes.h"

#include "broker/lib/expr/json_text.h"

constexpr size_t WRITES_MAX = 1000;
constexpr size_t SHOWN_NAME_MAX = 512; /* longer than any tag's */

static bool has_list(const json_t *command)
{
    return json_object_get(command, "writes") != nullptr;
}

static size_t count_writes(const json_t *command)
{
    return has_list(command) ? json_array_size(json_object_get(command, "writes")) : 1;
}

/* Null beyond the end of a list. */
static json_t *write_at(json_t *command, size_t position)
{
    return has_list(command) ? json_array_get(json_object_get(command, "writes"), position) : command;
}

void command_writes_resolve(json_t *command, struct live_device *d)
{
    for (size_t i = 0; d && service.observer.command_value && i < count_writes(command); i++) {
        json_t  *write = write_at(command, i), *value;
        uint32_t tag;

        if (live_device_find_tag(d, json_view_at(write, "tag"), &tag) &&
            (value = service.observer.command_value(d->model, tag, write)))
            (void)json_object_set_new(write, "value", value);
    }
}

static void put_progress(json_t *command, uint32_t written, uint32_t failed_write, struct buffer *output)
{
    const json_t *name = json_object_get(write_at(command, failed_write), "tag");

    if (!has_list(command))
        return;
    buffer_printf(output, "{\"written\":%u", written);
    if (json_is_text(name) && json_string_length(name) <= SHOWN_NAME_MAX) {
        buffer_append_view(output, VIEW(",\"tag\":"));
        json_put_string(output, json_string_view(name));
    }
    buffer_append_view(output, VIEW("}"));
}

static enum command_result check_write(const json_t *write, struct live_device *d, struct buffer *text,
                                       const char **detail)
{
    const json_t       *value = json_object_get(write, "value");
    enum command_result result;
    uint32_t            tag;

    *detail = json_object_get(write, "tag") ? "the device has no such tag" : "a write needs a tag";
    if (!live_device_find_tag(d, json_view_at(write, "tag"), &tag))
        return COMMAND_INVALID;
    *detail = "the tag lacks writable = true";
    if (!d->settings->tags[tag].writable)
        return COMMAND_NOT_WRITABLE;
    result = wire_put_write(text, d->settings, tag, value ? value : json_null());
    *detail = result == COMMAND_OUT_OF_RANGE ? "the value is outside the tag's limits"
              : json_is_string(value)        ? "the value is a text, and the tag needs a number"
                                             : "the value is not a number";
    return result;
}

enum command_result command_writes_check(json_t *command, struct live_device *d, struct process_request *request,
                                         struct buffer *text, const char **detail, struct buffer *output)
{
    size_t count = count_writes(command);

    if (count == 0 || count > WRITES_MAX || (has_list(command) && json_object_get(command, "tag"))) {
        *detail = "a command has either a tag, or writes: a list of 1 to 1,000 objects with tag and value";
        return COMMAND_INVALID;
    }
    for (uint32_t i = 0; i < count; i++) {
        enum command_result result = check_write(write_at(command, i), d, text, detail);

        if (result != COMMAND_OK) {
            put_progress(command, 0, i, output);
            return result;
        }
    }
    request->write_count = (uint32_t)count;
    request->text = buffer_view(text);
    return COMMAND_OK;
}

void command_writes_put_output(json_t *command, struct view answer, struct buffer *output)
{
    struct cursor c = cursor_of(answer);
    struct view   of_method = read_bytes(&c, answer.len - min_size(answer.len, 8));
    uint32_t      written = (uint32_t)read_le(&c, 4), failed_write = (uint32_t)read_le(&c, 4);

    if (cursor_failed(&c)) /* the driver has not answered */
        return;
    put_progress(command, written, failed_write, output);
    if (!has_list(command))
        buffer_append_view(output, of_method);
}

void command_writes_put_members(struct buffer *json, bool is_list, enum command_result result, struct view output)
{
    if (view_starts_with(output, VIEW("{")))
        buffer_printf(json, ",%.*s", (int)output.len - 2, output.p + 1);
    else if (output.len > 0)
        buffer_printf(json, ",\"value\":%.*s", VIEW_ARG(output));
    else if (is_list) /* `ok`: the id was first used without a list */
        buffer_printf(json, ",\"written\":%s", result == COMMAND_UNKNOWN || result == COMMAND_OK ? "null" : "0");
}
