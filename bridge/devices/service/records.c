/* records.c - see records.h. */
#include "bridge/devices/service/records.h"

#include <stdlib.h>

#include "bridge/devices/service/ownership.h"
#include "bridge/devices/service/process.h"
#include "bridge/devices/service/record_id.h"
#include "bridge/devices/service/record_values.h"
#include "broker/core/receipts/hold.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/hex.h"
#include "broker/lib/expr/json_text.h"

enum { RECHECK_MS = 100, RETRY_MS = 1000, SLOW_STORE_MS = 1000, ALARM_AFTER_MS = 3000 };

enum record_step { STEP_IDLE, STEP_SAVING, STEP_CHECKING, STEP_READING, STEP_STORING, STEP_ACKNOWLEDGING, STEP_CLOSING };

struct handshake {
    struct signal trigger, acknowledge;
};

struct record {
    struct record                *next;
    struct live_device           *device; /* NULL: it is stopped, and is freed with the last reply */
    const struct record_settings *settings;
    struct event                 *wake; /* runs the next step, outside the callbacks of the model and the driver */
    enum record_step              step;
    unsigned                      awaited; /* replies to this step */
    uint64_t                      step_ms; /* when it began */
    struct buffer                 answer, trigger_json;
    char                          failure[300]; /* of this step; empty: none */

    struct handshake polled;   /* as the model has it */
    struct handshake expected; /* as it was last read afresh, or written */
    bool             has_news; /* `polled` has changed since the last check began */
    bool             has_gap;  /* without `acknowledge`: a part may have been missed */

    struct record_id id;
    bool             is_stored;       /* the message with this ID and these values */
    bool             is_acknowledged; /* the PLC has confirmed a write for this ID */
    bool             has_receiver, is_marked; /* of the message that is being stored */

    char     problem[300];     /* the last failure, until a handshake succeeds */
    uint64_t waiting_since_ms; /* 0: nothing waits */
};

/* ---- the handshake ---- */

static bool resets_trigger(const struct record *r)
{
    return r->settings->acknowledge && r->settings->acknowledge_index == r->settings->trigger_index;
}

static bool is_rising(const struct record *r, struct signal trigger)
{
    return r->settings->edge == EDGE_RISING || resets_trigger(r) ||
           (r->settings->edge == EDGE_AUTO && trigger.is_boolean);
}

static bool signals_agree(const struct record *r, struct signal a, struct signal b)
{
    return is_rising(r, r->expected.trigger) ? a.is_high == b.is_high : a.hash == b.hash;
}

static bool is_as_expected(const struct record *r)
{
    return signals_agree(r, r->polled.trigger, r->expected.trigger) &&
           signals_agree(r, r->polled.acknowledge, r->expected.acknowledge);
}

/* For struct record_id. */
static uint64_t trigger_hash(const struct record *r)
{
    return is_rising(r, r->expected.trigger) ? 1 : r->expected.trigger.hash;
}

static bool has_waiting_part(const struct record *r)
{
    const struct handshake *h = &r->expected;

    if (!is_rising(r, h->trigger))
        return h->trigger.hash != h->acknowledge.hash;
    return h->trigger.is_high && (resets_trigger(r) || !h->acknowledge.is_high);
}

static void begin_next_id(struct record *r, uint64_t trigger)
{
    record_id_advance(&r->id, trigger);
    r->is_stored = r->is_acknowledged = false;
}

/* Unless the acknowledgement is known to stay set, a repeat and the next part look alike. Only their values tell them apart. */
static void identify_part(struct record *r, uint64_t values)
{
    bool may_be_next = is_rising(r, r->expected.trigger) && r->id.cleared_by != CLEARED_BY_BROKER;

    if (!r->settings->acknowledge || r->id.trigger != trigger_hash(r) || (may_be_next && r->id.values != values))
        begin_next_id(r, trigger_hash(r));
    r->is_stored &= r->id.values == values;
    r->id.is_unsaved |= r->id.values != values;
    r->id.values = values;
}

/* ---- steps and their replies ---- */

static void wake_after(struct record *r, uint32_t delay_ms)
{
    if (delay_ms == 0)
        event_active(r->wake, EV_TIMEOUT, 0);
    else
        (void)event_add(r->wake, &(struct timeval){ delay_ms / 1000, delay_ms % 1000 * 1000L });
}

static void begin_step(struct record *r, enum record_step step)
{
    bool is_routine_poll = step == STEP_CHECKING && !*r->problem && is_as_expected(r);

    r->step = step;
    r->step_ms = clock_monotonic_ms();
    if (!r->waiting_since_ms && !is_routine_poll)
        r->waiting_since_ms = r->step_ms;
}

/* A poll can miss a pulse, so a record reads sooner while the polled values are others. A subscription adds the server's publishing
 * interval to the period, so there the record polls its handshake itself. */
static void rest(struct record *r)
{
    uint32_t period_ms = r->settings->read_order[1].period_ms;

    r->step = STEP_IDLE;
    if (r->has_news && (!r->settings->acknowledge || !is_as_expected(r)))
        wake_after(r, 0);
    else if (r->settings->acknowledge && *r->problem)
        wake_after(r, RETRY_MS);
    else if (r->settings->acknowledge && !is_as_expected(r))
        wake_after(r, min_u32(RECHECK_MS, period_ms));
    else if (r->settings->acknowledge && r->device->settings->driver->subscribes)
        wake_after(r, period_ms - (uint32_t)(clock_monotonic_ms() % period_ms));
}

static void succeed(struct record *r)
{
    r->problem[0] = '\0';
    r->waiting_since_ms = 0;
    rest(r);
}

static void fail(struct record *r, const char *why)
{
    if (strcmp(r->problem, why) != 0 && r->device->model->state == DEVICE_ONLINE)
        log_limited(LOG_WARN, NULL, "device_record_failed device=%s record=%s reason=\"%s\"", r->device->settings->name,
                    r->settings->name, why);
    (void)snprintf(r->problem, sizeof(r->problem), "%s", why);
    r->has_gap = true;
    rest(r);
}

static void free_record(struct record *r)
{
    buffer_fini(&r->answer);
    buffer_fini(&r->trigger_json);
    free(r);
}

/* `failure` NULL: it has succeeded. */
static void take_reply(struct record *r, const char *failure, const char *detail)
{
    assert(r->awaited > 0);
    if (failure)
        (void)snprintf(r->failure, sizeof(r->failure), "%s%s", failure, detail);
    if (--r->awaited == 0 && r->device)
        wake_after(r, 0);
    else if (r->awaited == 0)
        free_record(r);
}

static void on_answer(void *record, enum command_result result, const char *detail, struct view output)
{
    struct record *r = record;
    const char    *what =
        r->step == STEP_ACKNOWLEDGING ? "the acknowledgement was not written: " : "the read has failed: ";

    r->is_stored &= result != COMMAND_UNKNOWN; /* the next part may look the same */
    buffer_clear(&r->answer);
    buffer_append_view(&r->answer, output);
    take_reply(r, result == COMMAND_OK ? NULL : what, *detail ? detail : command_result_name(result));
}

static void on_id_saved(void *record, enum status st, UNUSED void *worker)
{
    ((struct record *)record)->id.is_unsaved = st != ST_OK;
    take_reply(record, st == ST_OK ? NULL : "its ID could not be stored", "");
}

static void on_message_stored(void *record, bool stored)
{
    struct record *r = record;

    r->is_stored = stored && r->has_receiver;
    metric_add(METRIC_DEVICES_RECORDS, r->is_stored);
    metric_add(METRIC_DEVICES_RECORDS_MARKED, r->is_stored && r->is_marked);
    take_reply(r, stored ? NULL : "its message could not be stored", "");
}

static void ask_device(struct record *r, enum record_step step, struct process_request request)
{
    begin_step(r, step);
    request.valid_ms = r->device->settings->timeout_ms;
    r->awaited++;
    process_ask(r->device, &request, on_answer, r);
}

/* `first` is a position of read_order. */
static void read_tags(struct record *r, enum record_step step, size_t first, size_t count)
{
    struct view indexes = { (const char *)(r->settings->read_indexes + first), count * sizeof(uint32_t) };

    ask_device(r, step,
               (struct process_request){ .kind = REQUEST_READ, .text = indexes, .tags = r->settings->read_order + first, .tag_count = (uint32_t)count });
}

/* The values are read only after the trigger has been seen, because a device may answer the tags of one request in any order. */
static void read_values(struct record *r)
{
    read_tags(r, STEP_READING, RECORD_HANDSHAKE_TAGS, r->settings->tags.count + 1);
}

static void save_id(struct record *r)
{
    r->awaited++;
    record_id_save(&r->id, r->device->settings->name, r->settings->name, on_id_saved, r);
}

/* Echoes the trigger, or resets it. */
static void write_acknowledgement(struct record *r)
{
    const struct tag *t = &r->settings->read_order[0];
    bool              is_high = r->expected.trigger.is_high && !resets_trigger(r);
    struct buffer     raw = { 0 };
    json_t           *value;

    assert(t->writable);
    if (is_rising(r, r->expected.trigger))
        value = r->expected.acknowledge.is_boolean ? json_boolean(is_high) : json_integer(is_high);
    else
        value = json_text_read(buffer_view(&r->trigger_json), JSON_DECODE_ANY | JSON_TEXT_KEEP_NUMBERS, NULL);
    r->expected.acknowledge.hash = r->expected.trigger.hash;
    r->expected.acknowledge.is_high = false; /* until the PLC has confirmed it */
    if (!ownership_is_held(r->device))
        fail(r, "this node no longer owns the device");
    else if (!value || scaled_to_raw(t, value, &raw) != COMMAND_OK)
        fail(r, "the acknowledgement is no number between its tag's min and max");
    else
        ask_device(r, STEP_ACKNOWLEDGING,
                   (struct process_request){ .kind = REQUEST_WRITE, .tag = r->settings->acknowledge_index, .text = buffer_view(&raw) });
    json_decref(value);
    buffer_fini(&raw);
}

static void publish_record(struct record *r, struct view values)
{
    const struct device_settings *s = r->device->settings;
    struct buffer                 topic = { 0 }, json = { 0 };
    struct device_message         m = { .qos = s->qos == 2 ? 2 : 1 };

    buffer_printf(&topic, "%s/records/%s", s->topic, r->settings->name);
    buffer_append_view(&json, VIEW("{\"id\":\""));
    hex_append(&json, r->id.bytes, sizeof(r->id.bytes));
    buffer_printf(&json, "\",\"trigger\":%.*s%.*s,\"ts\":%llu%s}", VIEW_ARG(buffer_view(&r->trigger_json)),
                  VIEW_ARG(values), (unsigned long long)clock_unix_ms(),
                  r->has_gap && !r->settings->acknowledge ? ",\"gap\":true" : "");
    m.topic = buffer_view(&topic);
    m.payload = buffer_view(&json);
    r->has_gap = false;
    r->awaited++;
    hold_open(service_worker());
    hold_watch_receivers(service_worker(), &r->has_receiver);
    if (!service_publish(&m, VIEW_NONE))
        (void)snprintf(r->failure, sizeof(r->failure), "the broker has refused its message; `ctl refusals` tells why");
    hold_then(hold_close(service_worker()), on_message_stored, r);
    buffer_fini(&topic);
    buffer_fini(&json);
}

/* ---- what follows each step ---- */

static void after_rest(struct record *r)
{
    r->has_news = false;
    if (r->device->model->state != DEVICE_ONLINE || r->device->role != ROLE_OWNER || !ownership_is_held(r->device)) {
        fail(r, "the device is not being read");
    } else if (!r->settings->acknowledge) {
        read_values(r);
    } else if (r->id.is_unsaved) {
        begin_step(r, STEP_SAVING);
        save_id(r);
    } else {
        read_tags(r, STEP_CHECKING, 0, RECORD_HANDSHAKE_TAGS);
    }
}

/* A part is closed on disk before its acknowledgement is taken back, so the next one cannot get its ID. */
static void after_check(struct record *r)
{
    struct handshake *h = &r->expected;
    bool              was_acknowledged = h->acknowledge.is_high;
    uint64_t          idle_hash;

    h->acknowledge = signal_of_answer(buffer_view(&r->answer), r->settings->read_order, 0, NULL);
    h->trigger = signal_of_answer(buffer_view(&r->answer), r->settings->read_order, 1, NULL);
    if (!h->trigger.hash || !h->acknowledge.hash) {
        fail(r, "its trigger or its acknowledgement has no good, single value");
        return;
    }
    if (was_acknowledged && !h->acknowledge.is_high)
        r->id.cleared_by = CLEARED_BY_PLC;
    idle_hash = is_rising(r, h->trigger) ? 0 : h->trigger.hash;
    if (has_waiting_part(r)) {
        read_values(r);
    } else if (r->id.trigger != idle_hash) {
        begin_next_id(r, idle_hash);
        after_rest(r);
    } else if (!h->trigger.is_high && !resets_trigger(r) && !signals_agree(r, h->trigger, h->acknowledge)) {
        write_acknowledgement(r);
    } else {
        succeed(r);
    }
}

static void after_read(struct record *r)
{
    const struct tag *tags = r->settings->read_order + RECORD_HANDSHAKE_TAGS;
    uint32_t          count = (uint32_t)r->settings->tags.count;
    struct buffer     values = { 0 };
    struct signal     trigger;

    buffer_clear(&r->trigger_json);
    trigger = signal_of_answer(buffer_view(&r->answer), tags, count, &r->trigger_json);
    if (r->settings->acknowledge && (!trigger.hash || !signals_agree(r, trigger, r->expected.trigger))) {
        fail(r, "the trigger did not hold its value while the tags were read");
        return;
    }
    if (!ownership_is_held(r->device)) {
        fail(r, "this node no longer owns the device");
        return;
    }
    r->is_marked = record_write_values(buffer_view(&r->answer), tags, count, &values) != QUALITY_GOOD;
    identify_part(r, hash_bytes_seeded(values.data, buffer_len(&values), 0));
    begin_step(r, STEP_STORING);
    if (r->settings->acknowledge && r->id.is_unsaved)
        save_id(r);
    if (!r->is_stored)
        publish_record(r, buffer_view(&values));
    if (r->awaited == 0)
        wake_after(r, 0);
    buffer_fini(&values);
}

/* During a long wait the PLC may have given up this part. The acknowledgement would then release the next one. */
static void after_store(struct record *r)
{
    if (!r->settings->acknowledge)
        succeed(r);
    else if (!r->is_stored)
        fail(r, "no regular stream or queue, durable session or link stores its topic, and no action has taken it "
                "from a rule; check the rule's WHERE, its failures and its actions");
    else if (r->has_news && clock_monotonic_ms() - r->step_ms > SLOW_STORE_MS)
        after_rest(r);
    else
        write_acknowledgement(r);
}

static void after_acknowledgement(struct record *r)
{
    bool was_rewritten = r->is_acknowledged;

    r->expected.trigger.is_high &= !resets_trigger(r);
    r->expected.acknowledge.is_high = r->expected.trigger.is_high;
    r->is_acknowledged = r->is_stored;
    if (r->id.trigger == 0 && r->id.cleared_by == CLEARED_BY_NOBODY)
        r->id.cleared_by = CLEARED_BY_BROKER;
    if (was_rewritten) {
        fail(r, "the tag of its acknowledgement does not keep the trigger's value");
    } else if (is_rising(r, r->expected.trigger) && r->id.trigger != 0) {
        begin_next_id(r, 0);
        begin_step(r, STEP_CLOSING);
        save_id(r);
    } else {
        succeed(r);
    }
}

static void on_wake(UNUSED evutil_socket_t fd, UNUSED short what, void *record)
{
    struct record *r = record;

    worker_awake(service_worker());
    (void)event_del(r->wake);
    assert(r->awaited == 0);
    if (*r->failure) {
        fail(r, r->failure);
        r->failure[0] = '\0';
        return;
    }
    switch (r->step) {
    case STEP_IDLE:
    case STEP_SAVING: after_rest(r); break;
    case STEP_CHECKING: after_check(r); break;
    case STEP_READING: after_read(r); break;
    case STEP_STORING: after_store(r); break;
    case STEP_ACKNOWLEDGING: after_acknowledgement(r); break;
    case STEP_CLOSING: succeed(r); break;
    }
}

/* ---- the interface ---- */

/* The first value is no edge, because its part may be long gone. */
static void note_unacknowledged_trigger(struct record *r, struct signal now, bool has_gap)
{
    struct signal before = r->polled.trigger;
    bool          is_edge = is_rising(r, now) ? now.is_high && !before.is_high : now.hash != before.hash;

    is_edge &= before.hash && now.hash;
    r->has_gap |= has_gap || !now.hash || (is_edge && r->has_news);
    r->has_news |= is_edge;
    if (now.hash)
        r->polled.trigger = now;
}

void records_note_reading(const struct model *m, uint32_t tag, bool has_gap)
{
    const struct live_device *d = service_find_by_id(m->id);
    struct signal             now = signal_of_reading(model_last_reading(m, tag));

    for (struct record *r = d ? d->records : NULL; r; r = r->next) {
        struct handshake before = r->polled;

        if (!r->settings->acknowledge && tag == r->settings->trigger_index) {
            note_unacknowledged_trigger(r, now, has_gap);
        } else if (tag == r->settings->trigger_index || tag == r->settings->acknowledge_index) {
            r->polled.trigger = tag == r->settings->trigger_index ? now : before.trigger;
            r->polled.acknowledge = tag == r->settings->acknowledge_index ? now : before.acknowledge;
            r->has_news |= has_gap || r->polled.trigger.hash != before.trigger.hash ||
                           r->polled.acknowledge.hash != before.acknowledge.hash;
        }
        if (r->step == STEP_IDLE && r->has_news && (!r->settings->acknowledge || *r->problem || !is_as_expected(r)))
            wake_after(r, 0);
    }
}

void records_start(struct live_device *d)
{
    assert(!d->records);
    for (uint32_t i = d->settings->record_count; i-- > 0;) {
        const struct record_settings *s = &d->settings->records[i];
        struct record                *r = mem_zalloc(sizeof(*r));

        r->next = d->records;
        r->device = d;
        r->settings = s;
        r->wake = evtimer_new(service_worker()->base, on_wake, r);
        r->id = s->acknowledge ? record_id_load(d->settings->name, s->name) : record_id_random();
        r->polled.trigger = signal_of_reading(model_last_reading(d->model, s->trigger_index));
        r->polled.acknowledge = signal_of_reading(model_last_reading(d->model, s->acknowledge_index));
        r->has_gap = true;
        d->records = r;
        if (s->acknowledge)
            wake_after(r, 0);
    }
}

void records_stop(struct live_device *d)
{
    while (d->records) {
        struct record *r = d->records;

        d->records = r->next;
        event_free(r->wake);
        r->device = NULL;
        if (r->awaited == 0)
            free_record(r);
    }
}

/* A device that is offline has its own alarm. */
bool records_describe_problem(const struct live_device *d, uint64_t now_ms, char *text, size_t size)
{
    for (const struct record *r = d->records; r && d->model->state == DEVICE_ONLINE; r = r->next) {
        if (!r->waiting_since_ms || now_ms < r->waiting_since_ms + ALARM_AFTER_MS)
            continue;
        (void)snprintf(text, size, "cannot complete the record on %s/records/%s: %s", d->settings->topic,
                       r->settings->name, *r->problem ? r->problem : "the disk or the device is slow");
        return true;
    }
    return false;
}
