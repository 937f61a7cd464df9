/* life_bit.c - see life_bit.h. */
#include "bridge/devices/service/life_bit.h"

#include <math.h>

#include "bridge/devices/service/ownership.h"
#include "bridge/devices/service/process.h"
#include "bridge/devices/service/records.h"
#include "broker/core/routing/publish.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/disk_failure.h"

static bool can_store_records(const struct live_device *d, uint64_t now_ms)
{
    return d->settings->record_count == 0 || (!disk_has_failed() && !publish_disk_is_full(service_worker()) &&
                                              !records_describe_problem(d, now_ms, nullptr, 0));
}

/* A device that is offline has its own log event. */
static void note_failure(struct live_device *d, const char *reason)
{
    if (!d->life_bit.has_failed && d->model->state == DEVICE_ONLINE)
        log_limited(LOG_WARN, nullptr, "device_life_bit_failed device=%s reason=\"%s\"", d->settings->name, reason);
    d->life_bit.has_failed = true;
    d->life_bit.state = LIFE_BIT_FROM_READING;
}

/* The device may be gone by now. */
static void on_written(void *id, enum command_result result, const char *detail, UNUSED struct view output)
{
    struct live_device *d = service_find_by_id((uint32_t)(uintptr_t)id);

    if (d && result != COMMAND_OK) {
        note_failure(d, *detail ? detail : command_result_name(result));
    } else if (d) {
        d->life_bit.state = LIFE_BIT_CONFIRMED;
        d->life_bit.has_failed = false;
    }
}

/* Without min and max, a counter stays within what the signed and the unsigned type have in common. */
static double next_count(const struct tag *t, enum tag_type type, double last)
{
    double first = isfinite(t->min) ? ceil(t->min) : 0;
    double end = isfinite(t->max) ? t->max : type == TAG_U8 || type == TAG_I8 ? INT8_MAX : INT16_MAX;
    double next = floor(last) + 1;

    return next >= first && next <= end ? next : first;
}

/* Null: the tag has no reading to go by. */
static json_t *next_value(struct live_device *d, uint32_t tag)
{
    struct life_bit      *l = &d->life_bit;
    const struct reading *r = model_last_reading(d->model, tag);
    double                read;

    if (r && r->value.kind == TAG_VALUE_BOOL) {
        l->value = l->state == LIFE_BIT_CONFIRMED ? l->value == 0 : !r->value.truth;
        return json_boolean(l->value != 0);
    }
    if (!r || !tag_value_number(&r->value, &read))
        return nullptr;
    l->value = next_count(&d->settings->tags[tag], model_tag_type(d->model, tag),
                          l->state == LIFE_BIT_CONFIRMED ? l->value : read);
    return json_integer((json_int_t)fmin(fmax(l->value, -0x1p53), 0x1p53));
}

static void write_next_value(struct live_device *d)
{
    const struct device_settings *s = d->settings;
    json_t                       *value = next_value(d, s->life_bit_index);
    struct buffer                 text = { 0 };

    assert(s->tags[s->life_bit_index].writable);
    if (!value) {
        note_failure(d, "the tag's reading is bad, or neither a boolean nor a number");
    } else if (wire_put_write(&text, s, s->life_bit_index, value) != COMMAND_OK) {
        note_failure(d, "the value is no number between the tag's min and max");
    } else {
        d->life_bit.state = LIFE_BIT_WRITING;
        process_ask(d, &(struct process_request){ .kind = REQUEST_WRITE, .valid_ms = s->timeout_ms, .write_count = 1, .text = buffer_view(&text) },
                    on_written, (void *)(uintptr_t)d->id);
    }
    json_decref(value);
    buffer_fini(&text);
}

static void tick_device(struct live_device *d, uint64_t now_ms)
{
    const struct device_settings *s = d->settings;
    struct life_bit              *l = &d->life_bit;

    if (l->device_id != d->id)
        *l = (struct life_bit){ .device_id = d->id };
    l->due_ms = min_u64(l->due_ms, now_ms + s->life_bit_period_ms); /* a reload may have shortened it */
    if (l->state == LIFE_BIT_WRITING || now_ms < l->due_ms)
        return;
    if (d->model->state != DEVICE_ONLINE || d->role != ROLE_OWNER || !ownership_is_held(d) || !ownership_is_current() ||
        !model_last_reading(d->model, s->life_bit_index) || !can_store_records(d, now_ms)) {
        l->state = LIFE_BIT_FROM_READING;
        return;
    }
    l->due_ms = (now_ms - l->due_ms < s->life_bit_period_ms ? l->due_ms : now_ms) + s->life_bit_period_ms;
    write_next_value(d);
}

void life_bits_tick(void)
{
    for (size_t i = 0; i < service.count && !service.is_closing; i++) {
        if (service.devices[i]->settings->life_bit)
            tick_device(service.devices[i], service_worker()->now_ms);
    }
}
