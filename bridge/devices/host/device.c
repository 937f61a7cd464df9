/* device.c - what a driver reports about its device (driver.h). */
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/stat.h>

#include "bridge/devices/host/host_parts.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"

enum { DETAIL_MAX = 400, WAIT_SLICE_MS = 10000 };

const struct device_settings *device_settings(const struct device *d)
{
    return d->settings;
}

bool device_is_stopping(const struct device *d)
{
    return atomic_load(&d->is_stopping);
}

bool device_wait(struct device *d, int fd, uint64_t until_ms)
{
    struct pollfd fds[] = { { .fd = fd, .events = POLLIN }, { .fd = d->wake_fd, .events = POLLIN } };
    uint64_t      left_ms;
    eventfd_t     ignored;

    do {
        uint64_t now_ms = clock_monotonic_ms();

        atomic_store(&d->idle_s, 0);
        left_ms = device_is_stopping(d) || until_ms < now_ms ? 0 : until_ms - now_ms;
    } while (poll(fds, ARRAY_LEN(fds), (int)min_u64(left_ms, WAIT_SLICE_MS)) <= 0 && left_ms > 0);
    if (fds[1].revents && !device_is_stopping(d))
        (void)eventfd_read(d->wake_fd, &ignored);
    return fds[0].revents != 0;
}

const char *device_folder(const struct device *d)
{
    char *parent = mem_strndup((struct view){ d->folder, (size_t)(strrchr(d->folder, '/') - d->folder) });

    (void)mkdir(parent, 0700); /* if it fails, so does the next */
    free(parent);
    return mkdir(d->folder, 0700) == 0 || errno == EEXIST ? d->folder : NULL;
}

/* ---- cycles ---- */

/* The frame's head is written first, and its length at the commit. */
static struct buffer *open_cycle(struct device *d)
{
    if (buffer_len(&d->cycle) == 0) {
        (void)wire_begin(&d->cycle, WIRE_CYCLE, d->id);
        put_le(&d->cycle, d->cycle_count + 1, 8);
    }
    return &d->cycle;
}

void device_put_item(struct device *d, enum wire_item kind)
{
    wire_put_item(open_cycle(d), kind, DEVICE_ALL_TAGS);
}

void device_reading(struct device *d, uint32_t tag, const struct reading *r)
{
    assert(tag < d->settings->tag_count);
    wire_put_reading(open_cycle(d), tag, r);
}

void device_samples(struct device *d, uint32_t tag, const struct samples *s)
{
    assert(tag < d->settings->tag_count);
    wire_put_samples(open_cycle(d), tag, s);
}

void device_alarm(struct device *d, struct view json)
{
    device_put_item(d, ITEM_ALARM);
    put_le_view(&d->cycle, json, 4);
}

void device_gap(struct device *d, uint32_t tag)
{
    wire_put_item(open_cycle(d), ITEM_GAP, tag);
}

void device_missed_period(struct device *d, uint32_t tag)
{
    wire_put_item(open_cycle(d), ITEM_MISSED, tag);
}

void device_revised_period(struct device *d, uint32_t tag, uint32_t period_ms)
{
    wire_put_item(open_cycle(d), ITEM_PERIOD, tag);
    put_le(&d->cycle, period_ms, 4);
}

void device_tag_type(struct device *d, uint32_t tag, enum tag_type type)
{
    wire_put_item(open_cycle(d), ITEM_TYPE, tag);
    put_le(&d->cycle, type, 1);
}

static uint64_t commit_cycle(struct device *d, bool reports_outage)
{
    if (buffer_len(&d->cycle) == 0)
        return d->cycle_count; /* nothing new has to be confirmed */
    wire_end(&d->cycle, 0);
    host_await_room(d);
    host_send_cycle(d, reports_outage);
    buffer_clear(&d->cycle);
    if (d->cycle.capacity > MIB || d->settings->driver->open)
        buffer_release_if_empty(&d->cycle);
    return ++d->cycle_count;
}

uint64_t device_commit(struct device *d)
{
    return commit_cycle(d, false);
}

uint64_t device_confirmed(const struct device *d)
{
    return atomic_load(&d->confirmed);
}

bool device_is_congested(UNUSED const struct device *d)
{
    return host_is_congested();
}

/* ---- state ---- */

void device_online(struct device *d)
{
    struct buffer frame = { 0 };

    if (d->reported == REPORTED_ONLINE)
        return;
    wire_end(&frame, wire_begin(&frame, WIRE_ONLINE, d->id));
    host_send(buffer_view(&frame));
    buffer_fini(&frame);
    d->reported = REPORTED_ONLINE;
    device_put_item(d, ITEM_ONLINE);
    (void)device_commit(d);
}

static void report_offline(struct device *d, enum device_report state, const char *reason, const char *detail)
{
    struct view text = view_of(detail ? detail : "");
    uint64_t    cause = hash_bytes_seeded(text.p, text.len, hash_view(view_of(reason)));

    if (d->reported >= state && d->reported_cause == cause)
        return;
    d->reported = state;
    d->reported_cause = cause;
    text.len = min_size(text.len, DETAIL_MAX);
    device_put_item(d, ITEM_OFFLINE);
    put_le(&d->cycle, state == REPORTED_OFFLINE, 1);
    put_le_view(&d->cycle, view_of(reason), 4);
    put_le_view(&d->cycle, text, 4);
    (void)commit_cycle(d, true);
}

void device_offline(struct device *d, const char *reason, const char *detail)
{
    report_offline(d, REPORTED_OFFLINE, reason, detail);
}

void device_interrupted(struct device *d, const char *reason, const char *detail)
{
    report_offline(d, REPORTED_INTERRUPTED, reason, detail);
}

void device_resumed(struct device *d)
{
    device_put_item(d, ITEM_RESUMED);
    (void)device_commit(d);
}

void device_mode(struct device *d, enum device_mode mode)
{
    static const char *const names[DEVICE_MODES] = { NULL, "run", "stop", "startup", "hold", "defect" };

    if (d->mode == mode)
        return;
    d->mode = mode;
    device_put_item(d, ITEM_MODE);
    put_le(&d->cycle, mode, 1);
    device_fact(d, "mode", names[mode] ? json_string(names[mode]) : NULL);
    (void)device_commit(d);
}

/* ---- facts ---- */

void device_fact(struct device *d, const char *name, json_t *value)
{
    const json_t *known = json_object_get(d->facts, name);
    char         *text;

    if (known ? json_equal(known, value) : !value) {
        json_decref(value);
        return;
    }
    text = value ? json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY) : NULL;
    device_put_item(d, ITEM_FACT);
    put_le_view(&d->cycle, view_of(name), 4);
    put_le_view(&d->cycle, view_of(text ? text : ""), 4);
    free(text);
    d->facts = d->facts ? d->facts : json_object();
    if (value)
        (void)json_object_set_new(d->facts, name, value);
    else
        (void)json_object_del(d->facts, name);
    (void)device_commit(d);
}

/* Jitter is no news. */
void device_clock_offset(struct device *d, int64_t offset_ms)
{
    const json_t *known = json_object_get(d->facts, FACT_CLOCK_OFFSET);

    if (!known || offset_ms > json_integer_value(known) + 100 || offset_ms < json_integer_value(known) - 100)
        device_fact(d, FACT_CLOCK_OFFSET, json_integer(offset_ms));
}

void device_certificate_end(struct device *d, const char *which, int64_t unix_ms)
{
    char name[64];

    (void)snprintf(name, sizeof(name), FACT_CERTIFICATE_END "%s", which);
    device_fact(d, name, json_integer(unix_ms));
}

/* ---- notes ---- */

const char *device_note(const struct device *d, const char *key)
{
    return json_string_value(json_object_get(d->notes, key));
}

void device_set_note(struct device *d, const char *key, const char *text)
{
    const char *known = device_note(d, key);

    assert(*key && (!text || *text));
    if (known && text ? strcmp(known, text) == 0 : known == text)
        return;
    device_put_item(d, ITEM_NOTE);
    put_le_view(&d->cycle, view_of(key), 4);
    put_le_view(&d->cycle, view_of(text ? text : ""), 4);
    if (text)
        (void)json_object_set_new_nocheck(d->notes, key, json_string_nocheck(text));
    else
        (void)json_object_del(d->notes, key);
}

bool device_has_notes(const struct device *d)
{
    return json_object_size(d->notes) > 0;
}

void device_clear_notes(struct device *d)
{
    while (device_has_notes(d))
        device_set_note(d, json_object_iter_key(json_object_iter(d->notes)), nullptr);
}
