/* triggers.c - see triggers.h. */
#include "bridge/devices/service/triggers.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/devices/service/intake.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/message_stamp.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

#define ROW_PREFIX VIEW("device_trigger\0")
constexpr uint8_t LAYOUT = 1;

static struct {
    json_t  *digests;  /* topic: the digest of its last value; 0 or absent if no rule has acted on that */
    json_t  *unstored; /* the changes of `digests` since `storing` was 0 */
    unsigned storing;
    json_t  *written; /* topic: {"values", "tolerance", "chain"} of a rule's last command, until a reading shows them */
    const struct intake *gateway_message;
} triggers;

/* The device's message that this thread publishes. */
static thread_local struct {
    const struct device_message *message;
    json_t                      *payload; /* parsed only if needed */
    bool                         is_acted_on;
} current;

static json_t *current_payload(void)
{
    if (!current.payload)
        current.payload = json_text_read(current.message->payload, 0, nullptr);
    return current.payload;
}

static json_t *of_current_topic(const json_t *by_topic)
{
    return json_object_size(by_topic) ? json_object_getn(by_topic, current.message->topic.p, current.message->topic.len)
                                      : nullptr;
}

/* ---- repeats ---- */

/* Never 0, except for a bad reading, which has no value. A repeated record has the same id. */
static json_int_t current_digest(void)
{
    const struct device_message *m = current.message;
    const json_t                *value =
        m->is_part || m->is_reading ? json_object_get(current_payload(), m->is_part ? "id" : "value") : nullptr;
    char         *text = value ? json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY) : nullptr;
    struct view   bytes = text ? view_of(text) : m->payload;
    uint64_t      digest = hash_bytes_seeded(bytes.p, bytes.len, 0);

    free(text);
    return json_is_null(value) ? 0 : (json_int_t)(digest >> 1 | 1);
}

static void set_digest(json_t **digests, struct view topic, json_int_t digest)
{
    *digests = *digests ? *digests : json_object();
    (void)json_object_setn_new_nocheck(*digests, topic.p, topic.len, json_integer(digest));
}

static void on_stored(UNUSED void *arg, UNUSED enum status st, UNUSED void *worker)
{
    if (--triggers.storing == 0)
        (void)json_object_clear(triggers.unstored);
}

static void store_digest(struct view topic, json_int_t digest)
{
    struct tables_request *r = tables_request_new();
    struct buffer          key = { 0 }, value = { 0 };

    set_digest(&triggers.digests, topic, digest);
    set_digest(&triggers.unstored, topic, digest);
    triggers.storing++;
    buffer_append_view(&key, ROW_PREFIX);
    buffer_append_view(&key, topic);
    put_le(&value, LAYOUT, 1);
    put_le(&value, (uint64_t)digest, 8);
    if (digest)
        tables_request_put(r, TABLES_FEATURES, TABLES_ALWAYS, buffer_view(&key), buffer_view(&value));
    else
        tables_request_delete(r, TABLES_FEATURES, TABLES_ALWAYS, buffer_view(&key));
    tables_request_persist(r);
    tables_commit(service.broker->state->tables, r, &service_worker()->mailbox, on_stored, nullptr);
    buffer_fini(&key);
    buffer_fini(&value);
}

static bool load_row(UNUSED void *arg, struct view key, struct view value)
{
    struct cursor c = cursor_of(value);

    if (read_u8(&c) == LAYOUT)
        set_digest(&triggers.digests, view_skip(key, ROW_PREFIX.len), (json_int_t)read_le(&c, 8));
    return true;
}

void triggers_load(void)
{
    json_decref(triggers.digests);
    triggers.digests = json_object();
    tables_each(service.broker->state->tables, TABLES_FEATURES, ROW_PREFIX, nullptr, load_row, nullptr);
    (void)json_object_update(triggers.digests, triggers.unstored);
}

/* ---- values that rules have written ---- */

void triggers_note_writes(struct live_device *d, const json_t *command)
{
    json_t       *marks = json_object(), *write;
    struct buffer topic = { 0 };
    size_t        i;
    uint32_t      index;

    json_array_foreach(json_object_get(command, "writes"), i, write) {
        if (!live_device_find_tag(d, json_view_at(write, "tag"), &index))
            continue;
        const struct tag *t = &d->settings->tags[index];
        double step = t->loop ? (t->loop->high - t->loop->low) / (t->loop->raw_20ma - t->loop->raw_4ma) * t->scale
                      : t->scale != 1 ? t->scale
                                      : 0;

        buffer_clear(&topic);
        buffer_printf(&topic, "%s%s%s%c", t->topic ? t->topic : d->settings->topic, t->topic ? "" : "/",
                      t->topic ? "" : t->name, '\0');
        if (!json_object_get(marks, buffer_view(&topic).p))
            (void)json_object_set_new(marks, buffer_view(&topic).p,
                                      json_pack("{s:[], s:f, s:s}", "values", "tolerance", fabs(step) / 2, "chain", json_text_at(command, "chain")));
        (void)json_array_append(json_object_get(json_object_get(marks, buffer_view(&topic).p), "values"), json_object_get(write, "value"));
    }
    triggers.written = triggers.written ? triggers.written : json_object();
    (void)json_object_update_new(triggers.written, marks);
    buffer_fini(&topic);
}

/* A device rounds to its raw integers, or to a float of 32 bits. */
static bool is_same_value(const json_t *written, const json_t *read, double tolerance)
{
    double a = json_number_value(written), b = json_number_value(read);
    bool   is_same = json_is_array(written) && json_array_size(written) == json_array_size(read);

    if (json_is_number(written) && json_is_number(read))
        return fabs(a - b) <= tolerance + (json_is_real(written) || json_is_real(read) ? fabs(a) * 1e-6 : 0);
    for (size_t i = 0; i < json_array_size(written) && is_same; i++)
        is_same = is_same_value(json_array_get(written, i), json_array_get(read, i), tolerance);
    return is_same || json_equal(written, read);
}

/* The position, from 1, of the last written value that the current reading shows. 0: it shows none. */
static size_t find_written_value(const json_t *mark)
{
    const json_t *values = json_object_get(mark, "values");
    size_t        n = json_array_size(values);

    while (n > 0 && !is_same_value(json_array_get(values, n - 1), json_object_get(current_payload(), "value"),
                                   json_number_value(json_object_get(mark, "tolerance"))))
        n--;
    return n;
}

/* ---- one message ---- */

static bool is_marked_as_repeat(const json_t *payload)
{
    return json_is_true(json_object_get(payload, "repeat"));
}

void triggers_begin_message(const struct device_message *m)
{
    assert(!current.message);
    current.message = m;
}

void triggers_end_message(void)
{
    json_int_t    stored = json_integer_value(of_current_topic(triggers.digests));
    json_int_t    digest = stored || current.is_acted_on ? current_digest() : 0;
    const json_t *mark = of_current_topic(triggers.written);
    size_t        position = find_written_value(mark);

    if (digest && digest != stored)
        store_digest(current.message->topic, current.is_acted_on ? digest : 0);
    if (mark && !is_marked_as_repeat(current_payload()) &&
        (position == 0 || position == json_array_size(json_object_get(mark, "values"))))
        (void)json_object_deln(triggers.written, current.message->topic.p, current.message->topic.len);
    json_decref(current.payload);
    current = (typeof(current)){};
}

void triggers_set_gateway_message(const struct intake *in)
{
    triggers.gateway_message = in;
}

/* The source time counts, because a device or its driver may deliver a backlog. */
static void describe_device_message(struct trigger *t)
{
    const json_t *mark = of_current_topic(triggers.written);
    json_int_t    digest = current_digest();
    uint64_t      source_ms = json_unsigned_at(current_payload(), "ts");

    t->is_from_device = !triggers.gateway_message;
    if (triggers.gateway_message)
        intake_copy_proved_sender(triggers.gateway_message, t->publisher, sizeof(t->publisher));
    t->is_repeat = is_marked_as_repeat(current_payload()) ||
                   (digest && digest == json_integer_value(of_current_topic(triggers.digests)));
    t->time_ms = source_ms ? min_u64(source_ms, t->time_ms) : t->time_ms;
    if (find_written_value(mark) > 0)
        (void)snprintf(t->chain, sizeof(t->chain), "%s", json_text_at(mark, "chain"));
    if (json_object_get(current_payload(), "readings"))
        t->refusal = "a batch mixes new and repeated readings, so it cannot command; set batch = false";
}

struct trigger triggers_describe(const struct publish_request *r, const struct message *m)
{
    struct trigger t = { .time_ms = message_first_unix_ms(m) };
    json_t        *payload;

    if (r && r->origin == ORIGIN_DEVICE && current.message) {
        describe_device_message(&t);
        return t;
    }
    intake_copy_proved_publisher(r, t.publisher, sizeof(t.publisher));
    if (!r || (r->origin != ORIGIN_CLIENT && r->origin != ORIGIN_LINK))
        t.refusal = TRIGGER_HAS_NO_PUBLISHER;
    else if (r->dup || r->again)
        t.refusal = "the client has sent the message again, so it may be old, or may have commanded before";
    payload = json_text_read(message_payload(m), 0, nullptr);
    t.is_repeat = is_marked_as_repeat(payload);
    json_decref(payload);
    return t;
}

void triggers_note_action(void)
{
    current.is_acted_on = current.message != nullptr;
}

void triggers_stop(void)
{
    json_decref(triggers.digests);
    json_decref(triggers.unstored);
    json_decref(triggers.written);
    triggers.digests = triggers.unstored = triggers.written = nullptr;
}
