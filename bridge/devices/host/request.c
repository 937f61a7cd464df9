/* request.c - the requests of driver.h, from their frame to their answer. */
#include <stdlib.h>
#include <sys/eventfd.h>

#include "bridge/devices/host/host_parts.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"

struct own_request {
    struct request    shown;
    struct node       link; /* of the device's requests */
    uint32_t          device, id;
    uint64_t          deadline_us;
    json_t           *values; /* of the writes */
    struct tag       *tags;
    uint32_t         *old_indexes, *indexes;
    struct conf_arena arena;
    struct buffer     output;
};

static struct own_request *own(const struct request *r)
{
    return CONTAINER_OF((uintptr_t)r, struct own_request, shown);
}

static void read_writes(struct own_request *o, struct view text)
{
    struct cursor     c = cursor_of(text);
    struct tag_write *writes = conf_arena_alloc(&o->arena, o->shown.write_count * sizeof(*writes));

    o->values = json_array();
    for (struct tag_write *w = writes; w < writes + o->shown.write_count; w++) {
        json_t     *value = json_text_read(read_le_view(&c, 4), JSON_DECODE_ANY | JSON_TEXT_KEEP_NUMBERS, nullptr);
        struct view rounding = read_le_view(&c, 1);

        (void)json_array_append_new(o->values, value);
        *w = (struct tag_write){ .tag = (uint32_t)read_le(&c, 4), .value = value };
        if (rounding.len > 0)
            w->rounding = memcpy(conf_arena_alloc(&o->arena, rounding.len), rounding.p, rounding.len);
    }
    o->shown.writes = writes;
    o->shown.failed_write = NO_WRITE;
}

void request_receive(struct device *d, struct cursor *body)
{
    struct own_request *o = mem_zalloc(sizeof(*o));
    struct request     *r = &o->shown;
    struct view         text;

    conf_arena_init(&o->arena);
    o->device = d->id;
    o->id = (uint32_t)read_le(body, 4);
    r->kind = (enum request_kind)read_u8(body);
    o->deadline_us = read_le(body, 8);
    r->write_count = (uint32_t)read_le(body, 4);
    text = read_le_view(body, 4);
    r->tags = o->tags = wire_read_tags(body, &o->arena, &r->tag_count);
    if (r->kind == REQUEST_CHANGE)
        r->old_indexes = o->old_indexes = memcpy(mem_alloc(text.len + 1), text.p, text.len);
    else if (r->kind == REQUEST_READ && text.len > 0)
        r->indexes = o->indexes = memcpy(mem_alloc(text.len), text.p, text.len);
    else if (r->kind == REQUEST_WRITE)
        read_writes(o, text);
    else
        r->address = r->fingerprint = conf_arena_text(&o->arena, text);
    (void)pthread_mutex_lock(&host_lock);
    list_push_back(&d->requests, &o->link);
    (void)pthread_mutex_unlock(&host_lock);
}

static struct request *pop_request(struct device *d)
{
    struct node *n;

    (void)pthread_mutex_lock(&host_lock);
    n = list_pop_front(&d->requests);
    (void)pthread_mutex_unlock(&host_lock);
    return n ? &NODE_OWNER(n, struct own_request, link)->shown : NULL;
}

struct request *device_next_request(struct device *d)
{
    struct request *r;
    eventfd_t       ignored;

    atomic_store(&d->idle_s, 0);
    if (device_is_stopping(d))
        return NULL;
    if (d->wake_fd >= 0)
        (void)eventfd_read(d->wake_fd, &ignored);
    while ((r = pop_request(d)) != NULL && request_has_expired(r))
        request_finish(r, COMMAND_EXPIRED, "the device was busy until the request had expired");
    if (r && d->wake_fd >= 0) /* there may be more */
        (void)eventfd_write(d->wake_fd, 1);
    return r;
}

void requests_refuse(struct device *d)
{
    for (struct request *r = pop_request(d); r; r = pop_request(d))
        request_finish(r, COMMAND_OFFLINE, "the device was stopped");
}

bool request_has_expired(const struct request *r)
{
    return clock_steady_us() >= own(r)->deadline_us || host_lease_has_ended();
}

uint32_t request_batch_limit(const struct request *r)
{
    assert(r->written < r->write_count);
    return r->written == 0 ? 1 : max_u32(r->write_count - 1 - r->written, 1);
}

void *request_remap(const struct request *r, const void *old, size_t element_size)
{
    char *elements = mem_zalloc((r->tag_count + 1) * element_size);

    assert(r->kind == REQUEST_CHANGE);
    for (uint32_t i = 0; i < r->tag_count; i++) {
        if (r->old_indexes[i] != DEVICE_NEW_TAG)
            memcpy(elements + i * element_size, (const char *)old + r->old_indexes[i] * element_size, element_size);
    }
    return elements;
}

/* The device and the request exchange their tags, so that the request takes the old ones with it. */
void request_finish_change(struct device *d, struct request *r)
{
    struct own_request *o = own(r);
    struct tag         *old_tags = d->settings->tags;
    struct conf_arena   old_arena = d->tag_arena;

    assert(r->kind == REQUEST_CHANGE);
    d->settings->tags = o->tags;
    d->settings->tag_count = r->tag_count;
    d->tag_arena = o->arena;
    o->tags = old_tags;
    o->arena = old_arena;
    device_put_item(d, ITEM_TAGS_CHANGED);
    (void)device_commit(d);
    request_finish(r, COMMAND_OK, NULL);
}

void request_add_reading(struct request *r, uint32_t index, const struct reading *reading)
{
    wire_put_reading(&own(r)->output, index, reading);
}

static void put_member(struct buffer *out, const char *name, const char *text)
{
    if (!text || !*text)
        return;
    buffer_printf(out, "\"%s\":", name);
    json_put_string(out, view_of(text));
    buffer_append(out, ",", 1);
}

void request_add_node(struct request *r, const struct browse_node *node)
{
    struct buffer *out = &own(r)->output;

    buffer_append_view(out, buffer_len(out) ? VIEW(",{") : VIEW("[{"));
    put_member(out, "name", node->name && *node->name ? node->name : node->address);
    put_member(out, "address", node->address);
    put_member(out, "type", node->type);
    put_member(out, "data_type", node->data_type);
    put_member(out, "unit", node->unit);
    put_member(out, "description", node->description);
    put_member(out, "sub_device", node->sub_device);
    buffer_printf(out, "\"kind\":\"%s\",\"has_children\":%s,\"writable\":%s}",
                  node->is_method     ? "method"
                  : node->is_variable ? "variable"
                                      : "folder",
                  node->has_children ? "true" : "false", node->is_writable ? "true" : "false");
}

void request_set_output(struct request *r, struct view json)
{
    buffer_clear(&own(r)->output);
    buffer_append_view(&own(r)->output, json);
}

void request_finish(struct request *r, enum command_result result, const char *detail)
{
    struct own_request *o = own(r);
    struct buffer       frame = { 0 };

    if (r->kind == REQUEST_BROWSE)
        buffer_append_view(&o->output, buffer_len(&o->output) ? VIEW("]") : VIEW("[]"));
    (void)wire_begin(&frame, WIRE_ANSWER, o->device);
    put_le(&frame, o->id, 4);
    put_le(&frame, result, 1);
    put_le_view(&frame, view_of(detail ? detail : ""), 4);
    if (r->kind == REQUEST_WRITE) {
        put_le(&o->output, r->written, 4);
        put_le(&o->output, r->failed_write, 4);
    }
    put_le_view(&frame, buffer_view(&o->output), 4);
    wire_end(&frame, 0);
    host_send(buffer_view(&frame));
    buffer_fini(&frame);
    buffer_fini(&o->output);
    json_decref(o->values);
    conf_arena_fini(&o->arena);
    free(o->tags);
    free(o->old_indexes);
    free(o->indexes);
    free(o);
}
