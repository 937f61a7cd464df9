/* records.c - see records.h. */
#include "bridge/devices/service/records.h"

#include <stdlib.h>

#include "bridge/devices/service/handshake.h"
#include "bridge/devices/service/ownership.h"
#include "bridge/devices/service/process.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/receipts/parts_stream.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/hex.h"
#include "broker/lib/expr/json_text.h"

constexpr uint32_t ALARM_AFTER_MS = 3000;
constexpr uint32_t STREAM_WAIT_MS = 10'000; /* after a start, for the stream of parts */
constexpr uint32_t STREAM_POLL_MS = 10;

struct record {
    struct record                *next;
    struct live_device           *device; /* null: it is stopped, and is freed with the last reply */
    const struct record_settings *settings;
    struct event                 *wake; /* advances the handshake, outside the callbacks of the model and the driver */
    struct handshake              handshake;
    struct handshake_outcome      outcome;      /* of its present state, so far */
    unsigned                      awaited;      /* replies in that state */
    char                          failure[300]; /* for `outcome` */
    char                          problem[300]; /* the last failure, until a handshake succeeds */

    struct buffer answer;       /* to the last request */
    struct buffer readings;     /* the answers to all reads of this part's values */
    uint32_t     *unread;       /* positions among the values: those of the next read */
    uint32_t      unread_count;
    struct buffer values_json, trigger_json, key_json;
    struct buffer polled_json; /* without `acknowledge`: the trigger at its last edge */
    enum quality  quality;     /* of the values */
    bool          has_receiver; /* the stream of parts is one, where it exists */

    uint64_t started_ms;
    bool     awaits_stream; /* the work of HANDSHAKE_STORING has not begun */
};

static const struct tag *value_tags(const struct record *r)
{
    return r->settings->read_order + RECORD_HANDSHAKE_TAGS;
}

static void wake_after(struct record *r, uint32_t delay_ms)
{
    if (delay_ms == 0)
        event_active(r->wake, EV_TIMEOUT, 0);
    else if (delay_ms != HANDSHAKE_NO_TIMER)
        (void)event_add(r->wake, &(struct timeval){ delay_ms / 1000, delay_ms % 1000 * 1000L });
}

static void free_record(struct record *r)
{
    buffer_fini(&r->answer);
    buffer_fini(&r->readings);
    buffer_fini(&r->values_json);
    buffer_fini(&r->trigger_json);
    buffer_fini(&r->key_json);
    buffer_fini(&r->polled_json);
    free(r->unread);
    free(r);
}

/* ---- replies ---- */

static void note_failure(struct record *r, const char *failure, const char *detail)
{
    if (r->outcome.failure)
        return;
    (void)snprintf(r->failure, sizeof(r->failure), "%s%s", failure, detail);
    r->outcome.failure = r->failure;
}

static void end_reply(struct record *r)
{
    assert(r->awaited > 0);
    if (--r->awaited == 0 && r->device)
        wake_after(r, 0);
    else if (r->awaited == 0)
        free_record(r);
}

static void on_answer(void *record, enum command_result result, const char *detail, struct view output)
{
    struct record *r = record;
    bool           is_write = r->handshake.state == HANDSHAKE_ACKNOWLEDGING;

    r->outcome.is_unknown = result == COMMAND_UNKNOWN;
    buffer_clear(&r->answer);
    buffer_append_view(&r->answer, output);
    if (result != COMMAND_OK)
        note_failure(r, is_write ? "the acknowledgement was not written: " : "the read has failed: ",
                     *detail ? detail : command_result_name(result));
    end_reply(r);
}

static void on_id_saved(void *record, enum status st, UNUSED void *worker)
{
    struct record *r = record;

    r->outcome.is_saved = st == ST_OK;
    if (st != ST_OK)
        note_failure(r, "its ID could not be stored", "");
    end_reply(r);
}

static void count_record(const struct record *r)
{
    const struct handshake *h = &r->handshake;

    metric_inc(METRIC_DEVICES_RECORDS);
    metric_add(METRIC_DEVICES_RECORDS_MARKED, r->quality != QUALITY_GOOD || h->marks.doubt);
    metric_add(METRIC_DEVICES_RECORDS_UNCERTAIN, h->marks.doubt != nullptr);
}

static void on_message_stored(void *record, bool stored)
{
    struct record          *r = record;
    const struct handshake *h = &r->handshake;

    r->outcome.is_stored &= stored;
    if (!stored)
        note_failure(r, "its message could not be stored", "");
    if (r->outcome.is_stored && r->has_receiver) {
        count_record(r);
    } else if (r->outcome.is_stored && h->settings.acknowledges) {
        r->outcome.is_stored = false;
        note_failure(r,
                     "no regular stream or queue, durable session or link stores its topic, and no action has taken it "
                     "from a rule; check the rule's WHERE, its failures and its actions",
                     "");
    }
    if (r->outcome.is_stored && !h->is_recorded)
        metric_add(METRIC_DEVICES_RECORDS_MISSED, (long long)h->marks.missed);
    end_reply(r);
}

/* ---- the work of each state ---- */

static void ask_device(struct record *r, struct process_request request)
{
    r->awaited++;
    process_ask(r->device, &request, on_answer, r);
}

/* The device's timeout is for each answer. At worst a tag takes two requests, or a poll comes between any two. */
static void read_tags(struct record *r, const struct tag *tags, const uint32_t *indexes, uint32_t count)
{
    ask_device(r, (struct process_request){ .kind = REQUEST_READ,
                                            .valid_ms = 2 * (uint64_t)count * r->device->settings->timeout_ms,
                                            .text = { (const char *)indexes, count * sizeof(*indexes) },
                                            .tags = tags,
                                            .tag_count = count });
}

static void read_values(struct record *r)
{
    struct tag *tags = mem_alloc(r->settings->tags.count * sizeof(*tags));
    uint32_t   *indexes = mem_alloc(r->settings->tags.count * sizeof(*indexes));

    if (!r->handshake.is_rereading) {
        buffer_clear(&r->readings);
        buffer_clear(&r->trigger_json);
        buffer_append_view(&r->trigger_json, buffer_view(&r->polled_json));
        for (r->unread_count = 0; r->unread_count < r->settings->tags.count; r->unread_count++)
            r->unread[r->unread_count] = r->unread_count;
    }
    for (uint32_t i = 0; i < r->unread_count; i++) {
        tags[i] = value_tags(r)[r->unread[i]];
        indexes[i] = r->settings->read_indexes[RECORD_HANDSHAKE_TAGS + r->unread[i]];
    }
    read_tags(r, tags, indexes, r->unread_count);
    free(tags);
    free(indexes);
}

static void save_id(struct record *r)
{
    r->awaited++;
    record_id_save(&r->handshake.id, r->device->settings->name, r->settings->name, on_id_saved, r);
}

static void write_acknowledgement(struct record *r)
{
    const struct handshake *h = &r->handshake;
    struct buffer           raw = { 0 };
    json_t                 *value;

    assert(r->settings->read_order[0].writable);
    if (handshake_is_rising(h))
        value =
            h->expected.acknowledge.is_boolean ? json_boolean(handshake_level(h)) : json_integer(handshake_level(h));
    else
        value = json_text_read(buffer_view(&r->trigger_json), JSON_DECODE_ANY | JSON_TEXT_KEEP_NUMBERS, nullptr);
    if (!value || wire_put_write(&raw, r->device->settings, r->settings->acknowledge_index, value) != COMMAND_OK)
        note_failure(r, "the acknowledgement is no number between its tag's min and max", "");
    else
        ask_device(r, (struct process_request){ .kind = REQUEST_WRITE,
                                                .valid_ms = r->device->settings->timeout_ms,
                                                .write_count = 1,
                                                .text = buffer_view(&raw) });
    json_decref(value);
    buffer_fini(&raw);
}

static void write_payload(const struct record *r, struct buffer *json)
{
    const struct record_marks *marks = &r->handshake.marks;

    buffer_append_view(json, VIEW("{\"id\":\""));
    hex_append(json, r->handshake.id.bytes, sizeof(r->handshake.id.bytes));
    buffer_printf(json, "\",\"trigger\":%.*s", VIEW_ARG(buffer_view(&r->trigger_json)));
    if (r->settings->key)
        buffer_printf(json, ",\"key\":%.*s", VIEW_ARG(buffer_view(&r->key_json)));
    buffer_append_view(json, buffer_view(&r->values_json));
    record_write_quality(marks->doubt && r->quality == QUALITY_GOOD ? QUALITY_UNCERTAIN : r->quality, json);
    if (marks->doubt)
        buffer_printf(json, ",\"reason\":\"%s\"", marks->doubt);
    buffer_printf(json, ",\"ts\":%llu", (unsigned long long)clock_unix_ms());
    if (marks->missed)
        buffer_printf(json, ",\"missed\":%llu", (unsigned long long)marks->missed);
    buffer_printf(json, "%s}", marks->has_gap ? ",\"gap\":true" : "");
}

static void publish_record(struct record *r)
{
    const struct device_settings *s = r->device->settings;
    struct buffer                 topic = { 0 }, json = { 0 };
    struct device_message         m = { .qos = s->qos == 2 ? 2 : 1, .is_part = true, .is_awaited = r->settings->acknowledge != nullptr };

    buffer_printf(&topic, "%s/records/%s", s->topic, r->settings->name);
    write_payload(r, &json);
    m.topic = buffer_view(&topic);
    m.payload = buffer_view(&json);
    r->awaited++;
    hold_open(service_worker());
    hold_watch_receivers(service_worker(), &r->has_receiver);
    r->outcome.is_stored = service_publish(&m, VIEW_NONE);
    if (!r->outcome.is_stored)
        note_failure(r, "the broker has refused its message; `ctl refusals` tells why", "");
    hold_then(hold_close(service_worker()), on_message_stored, r);
    buffer_fini(&topic);
    buffer_fini(&json);
}

static void store_part(struct record *r)
{
    if (r->handshake.id.is_unsaved)
        save_id(r);
    if (!r->handshake.is_stored)
        publish_record(r);
}

static void begin_work(struct record *r)
{
    const struct record_settings *s = r->settings;
    enum handshake_state          state = r->handshake.state;
    uint32_t                      first_signal = s->acknowledge ? 0 : 1;

    r->outcome = (struct handshake_outcome){ 0 };
    if (state == HANDSHAKE_IDLE || state == HANDSHAKE_PAUSING) {
        wake_after(r, handshake_delay_ms(&r->handshake));
        return;
    }
    r->awaits_stream = state == HANDSHAKE_STORING && clock_monotonic_ms() < r->started_ms + STREAM_WAIT_MS &&
                       parts_stream_is_starting(service_worker());
    if (r->awaits_stream) {
        wake_after(r, STREAM_POLL_MS);
        return;
    }
    r->awaited++; /* a reply may come at once */
    if ((state == HANDSHAKE_STORING || state == HANDSHAKE_ACKNOWLEDGING) && !ownership_is_held(r->device))
        note_failure(r, "this node no longer owns the device", "");
    else if (state == HANDSHAKE_CHECKING || state == HANDSHAKE_CONFIRMING)
        read_tags(r, s->read_order + first_signal, s->read_indexes + first_signal,
                  RECORD_HANDSHAKE_TAGS - first_signal);
    else if (state == HANDSHAKE_READING)
        read_values(r);
    else if (state == HANDSHAKE_STORING)
        store_part(r);
    else if (state == HANDSHAKE_ACKNOWLEDGING)
        write_acknowledgement(r);
    else
        save_id(r);
    end_reply(r);
}

/* ---- the outcome of each state ---- */

/* Without `acknowledge`, a record keeps the trigger of its edge if that has changed since. */
static void take_signals(struct record *r)
{
    const struct record_settings *s = r->settings;
    struct handshake_signals     *signals = &r->outcome.signals;
    struct view                   answer = buffer_view(&r->answer);
    struct buffer                 json = { 0 };

    if (s->acknowledge) {
        signals->acknowledge = signal_of_answer(answer, s->read_order, 0, nullptr);
        signals->trigger = signal_of_answer(answer, s->read_order, 1, &json);
    } else {
        signals->trigger = signal_of_answer(answer, s->read_order + 1, 0, &json);
    }
    if (s->acknowledge || signals->trigger.hash == r->handshake.expected.trigger.hash) {
        buffer_clear(&r->trigger_json);
        buffer_append_view(&r->trigger_json, buffer_view(&json));
    }
    buffer_fini(&json);
}

/* A broken sensor was bad well before the part. A PLC that is busy at the end of a part also spoils the poll that finds the trigger. */
static bool may_recover(const struct record *r, uint32_t position)
{
    uint64_t part_ms = r->handshake.waiting_since_ms;

    return r->handshake.is_rereading ||
           !model_was_bad_since(r->device->model, r->settings->read_indexes[RECORD_HANDSHAKE_TAGS + position],
                                part_ms - min_u64(part_ms, HANDSHAKE_REREAD_MS));
}

static void take_values(struct record *r)
{
    const struct record_settings *s = r->settings;
    bool                         *is_bad = mem_alloc(s->tags.count * sizeof(*is_bad));
    struct buffer                 hashed = { 0 };
    uint32_t                      kept = 0;

    record_add_answer(&r->readings, buffer_view(&r->answer), r->unread, r->unread_count);
    buffer_clear(&r->values_json);
    r->quality =
        record_write_values(buffer_view(&r->readings), value_tags(r), (uint32_t)s->tags.count, is_bad, &r->values_json);
    for (uint32_t i = 0; i < r->unread_count; i++) {
        if (is_bad[r->unread[i]] && may_recover(r, r->unread[i]))
            r->unread[kept++] = r->unread[i];
    }
    r->unread_count = kept;
    r->outcome.may_recover = kept > 0;
    buffer_append_view(&hashed, buffer_view(&r->values_json));
    record_write_quality(r->quality, &hashed);
    r->outcome.values = hash_bytes_seeded(hashed.data, buffer_len(&hashed), 0);
    buffer_clear(&r->key_json);
    if (s->key)
        r->outcome.key = signal_of_answer(buffer_view(&r->readings), value_tags(r), s->key_position, &r->key_json).hash;
    buffer_fini(&hashed);
    free(is_bad);
}

static void complete_outcome(struct record *r)
{
    const struct live_device *d = r->device;
    enum handshake_state      state = r->handshake.state;

    if (state == HANDSHAKE_CHECKING || state == HANDSHAKE_CONFIRMING)
        take_signals(r);
    else if (state == HANDSHAKE_READING)
        take_values(r);
    else if ((state == HANDSHAKE_IDLE || state == HANDSHAKE_SAVING) &&
             (d->model->state != DEVICE_ONLINE || d->role != ROLE_OWNER || !ownership_is_held(d)))
        note_failure(r, "the device is not being read", "");
}

static void on_wake(UNUSED evutil_socket_t fd, UNUSED short what, void *record)
{
    struct record *r = record;
    const char    *failure;

    worker_awake(service_worker());
    (void)event_del(r->wake);
    assert(r->awaited == 0);
    if (r->awaits_stream) {
        begin_work(r);
        return;
    }
    if (!r->outcome.failure)
        complete_outcome(r);
    failure = handshake_advance(&r->handshake, &r->outcome, clock_monotonic_ms());
    if (failure && strcmp(r->problem, failure) != 0 && r->device->model->state == DEVICE_ONLINE)
        log_limited(LOG_WARN, nullptr, "device_record_failed device=%s record=%s reason=\"%s\"",
                    r->device->settings->name, r->settings->name, failure);
    if (failure || !r->handshake.is_failing)
        (void)snprintf(r->problem, sizeof(r->problem), "%s", failure ? failure : "");
    begin_work(r);
}

/* ---- the interface ---- */

static struct handshake_signals polled_signals(const struct record *r)
{
    return (struct handshake_signals){
        signal_of_reading(model_last_reading(r->device->model, r->settings->trigger_index)),
        signal_of_reading(model_last_reading(r->device->model, r->settings->acknowledge_index))
    };
}

void records_note_reading(const struct model *m, uint32_t tag, bool has_gap)
{
    const struct live_device *d = service_find_by_id(m->id);

    for (struct record *r = d ? d->records : nullptr; r; r = r->next) {
        struct handshake_signals polled;

        if (tag != r->settings->trigger_index && tag != r->settings->acknowledge_index)
            continue;
        polled = polled_signals(r);
        if (!r->settings->acknowledge && handshake_is_edge(&r->handshake, polled.trigger)) {
            buffer_clear(&r->polled_json);
            json_put_value(&r->polled_json, &model_last_reading(m, tag)->value);
        }
        if (handshake_note_poll(&r->handshake, polled, tag == r->settings->trigger_index, has_gap,
                                clock_monotonic_ms()))
            wake_after(r, 0);
    }
}

void records_start(struct live_device *d)
{
    assert(!d->records);
    if (d->settings->record_count > 0)
        parts_stream_prepare(service_worker()->broker);
    for (uint32_t i = d->settings->record_count; i-- > 0;) {
        const struct record_settings *s = &d->settings->records[i];
        struct record                *r = mem_zalloc(sizeof(*r));
        struct handshake_settings     settings = { .edge = (enum record_edge)s->edge,
                                                   .period_ms = s->read_order[1].period_ms,
                                                   .acknowledges = s->acknowledge != nullptr,
                                                   .resets_trigger =
                                                       s->acknowledge && s->acknowledge_index == s->trigger_index,
                                                   .has_key = s->key != nullptr,
                                                   .polls_itself = d->settings->driver->subscribes };

        r->next = d->records;
        r->device = d;
        r->settings = s;
        r->started_ms = clock_monotonic_ms();
        r->wake = evtimer_new(service_worker()->base, on_wake, r);
        r->unread = mem_alloc(s->tags.count * sizeof(*r->unread));
        handshake_init(&r->handshake, settings,
                       s->acknowledge ? record_id_load(d->settings->name, s->name) : record_id_random(),
                       polled_signals(r));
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
        r->device = nullptr;
        if (r->awaited == 0)
            free_record(r);
    }
}

/* A device that is offline has its own alarm. */
bool records_describe_problem(const struct live_device *d, uint64_t now_ms, char *text, size_t size)
{
    for (const struct record *r = d->records; r && d->model->state == DEVICE_ONLINE; r = r->next) {
        if (!r->handshake.waiting_since_ms || now_ms < r->handshake.waiting_since_ms + ALARM_AFTER_MS)
            continue;
        (void)snprintf(text, size, "cannot complete the record on %s/records/%s: %s", d->settings->topic,
                       r->settings->name, *r->problem ? r->problem : "the disk or the device is slow");
        return true;
    }
    return false;
}
