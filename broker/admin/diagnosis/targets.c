/* targets.c - the stages of a topic in this broker: whether it has messages, and its subscribers. */
#include <unistd.h>

#include "broker/admin/archive/import_time.h"
#include "broker/admin/diagnosis/diagnosis.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/clock.h"

enum { WAIT_S = 3, LOOK_EVERY_MS = 250, HEALTHY_SUBSCRIBERS_SHOWN = 10 };

/* ---- messages ---- */

/* `row` has the payload in Base64, and its size if that may be only a part of it. */
static void note_payload(struct diagnosis *d, const json_t *row)
{
    struct buffer bytes = { 0 };
    bool          is_whole = base64_read(json_view_at(row, "payload"), &bytes) &&
                    buffer_len(&bytes) >= (size_t)diagnosis_number(row, "payload_bytes");

    d->payload =
        is_whole ? json_stringn(buffer_len(&bytes) > 0 ? buffer_view(&bytes).p : "", buffer_len(&bytes)) : NULL;
    (void)json_array_append_new(d->answers, d->payload);
    buffer_fini(&bytes);
}

/* The broker keeps nothing for each topic. The first request starts a watch, which ends soon after the last. */
static uint64_t watch_for_message(struct diagnosis *d, uint64_t wait_s)
{
    const char *topic = diagnosis_escaped(d, d->topic);

    for (uint64_t waited_ms = 0;; waited_ms += LOOK_EVERY_MS) {
        json_t *answer = diagnosis_get(d, "/topic_explorer?topic=%s&detail=%s", topic, topic);
        json_t *row = json_array_get(json_object_get(answer, "data"), 0);

        if (row) {
            d->publisher = json_text_at(row, "clientid");
            note_payload(d, row);
            return clock_unix_ms() - (uint64_t)diagnosis_number(row, "age_ms");
        }
        if (!answer || waited_ms >= wait_s * 1000)
            return 0;
        (void)usleep(LOOK_EVERY_MS * 1000);
    }
}

void diagnosis_find_message(struct diagnosis *d)
{
    json_t *retained = diagnosis_get(d, "/mqtt/retainer/message/%s", diagnosis_escaped(d, d->topic));
    bool    is_fresh;

    d->retained_ms = diagnosis_time_ms(retained, "publish_at");
    is_fresh = d->retained_ms > import_time_unix_ms(d->call->broker) && diagnosis_is_recent(d, d->retained_ms);
    d->publisher = json_text_at(retained, "from_clientid");
    if (is_fresh)
        note_payload(d, retained);
    d->seen_ms = max_u64(watch_for_message(d, is_fresh ? 0 : call_query_number(d->call, "wait", WAIT_S)),
                         is_fresh ? d->retained_ms : 0);
}

/* A driver publishes such a reading when its device stops answering. The device may be at a site that does not report it. */
static bool is_bad_reading(const json_t *payload)
{
    json_t *reading = payload ? json_text_read(json_string_view(payload), 0, NULL) : NULL;
    bool    is_bad = strcmp(json_text_at(reading, "quality"), "bad") == 0;

    json_decref(reading);
    return is_bad;
}

void diagnose_messages(struct diagnosis *d)
{
    if (!d->seen_ms)
        diagnosis_say(d, UNKNOWN, "explorer", d->retained_ms,
                      "No message on this topic came while the broker watched it for %u s. It is published rarely, "
                      "or not at all.",
                      (unsigned)call_query_number(d->call, "wait", WAIT_S));
    else if (is_bad_reading(d->payload))
        diagnosis_say(d, DOUBTFUL, "explorer", d->seen_ms,
                      "The latest message is a reading of bad quality. Repeat the diagnosis on the broker that reads "
                      "its device.");
    else
        diagnosis_say(d, PASSES, "explorer", d->seen_ms, "Messages on this topic reach the broker.");
}

/* ---- subscribers ---- */

static void judge_subscriber(struct diagnosis *d, const char *client_id)
{
    const json_t *client = diagnosis_get(d, "/clients/%s", diagnosis_escaped(d, client_id));
    const char   *page = diagnosis_page(d, "clients/", client_id);

    if (!json_is_true(json_object_get(client, "connected")))
        diagnosis_say(d, DOUBTFUL, page, 0, "The subscriber %s is offline. Messages in its session: %lld.", client_id,
                      diagnosis_number(client, "mqueue_len"));
    else if (diagnosis_number(client, "send_msg.dropped") > 0)
        diagnosis_say(d, DOUBTFUL, page, 0,
                      "The subscriber %s is connected, but has missed %lld messages of its topics.", client_id,
                      diagnosis_number(client, "send_msg.dropped"));
    else if (json_array_size(d->steps) < HEALTHY_SUBSCRIBERS_SHOWN)
        diagnosis_say(d, d->seen_ms ? PASSES : UNKNOWN, page, 0, "The subscriber %s is connected.", client_id);
}

static void judge_collections(struct diagnosis *d, const json_t *collections, const char *kind, const char *pages)
{
    for (size_t i = 0; i < json_array_size(collections); i++) {
        const char   *name = json_text_at(json_array_get(collections, i), "name"), *page = diagnosis_page(d, pages, name);
        const json_t *stats = diagnosis_get(d, "/%s/%s/metrics", kind, diagnosis_escaped(d, name));
        long long     dead = diagnosis_number(stats, "dead_letters");

        if (dead > 0)
            diagnosis_say(d, DOUBTFUL, page, 0, "The %s %s keeps this topic, and has %lld dead letters.", kind, name,
                          dead);
        else
            diagnosis_say(d, d->seen_ms ? PASSES : UNKNOWN, page, 0,
                          "The %s %s keeps this topic, and holds %lld messages.", kind, name,
                          diagnosis_number(stats, "messages"));
    }
}

static bool leaves_by_link(const struct diagnosis *d)
{
    for (size_t i = 0; i < json_array_size(d->peers); i++) {
        const json_t *peer = json_array_get(d->peers, i);

        if (diagnosis_carries(peer, json_object_get(peer, "grants") ? "down" : "up", d->topic))
            return true;
    }
    return false;
}

void diagnose_subscribers(struct diagnosis *d)
{
    for (size_t i = 0; i < json_array_size(d->subscriptions); i++)
        judge_subscriber(d, json_text_at(json_array_get(d->subscriptions, i), "clientid"));
    judge_collections(d, d->streams, "stream", "streams/");
    judge_collections(d, d->queues, "queue", "queues/");
    if (json_array_size(d->steps) > 0)
        return;
    if (json_array_size(d->rules) > 0 || leaves_by_link(d))
        diagnosis_say(d, NOT_INVOLVED, NULL, 0, "No client subscribes to this topic.");
    else if (json_object_size(d->missing) > 0)
        diagnosis_say(d, UNKNOWN, NULL, 0, "No subscriber or rule is known, but some facts could not be read.");
    else
        diagnosis_say(d, STOPS, NULL, 0, "No client subscribes to this topic, and no rule selects it.");
}
