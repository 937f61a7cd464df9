/* parts_stream.c - see parts_stream.h. */
#include "broker/core/receipts/parts_stream.h"

#include <stdio.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/stream/collection_append.h"
#include "broker/core/durable/stream/collection_survey.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "cluster/tables/tables.h"

#define PIN_KEY    "p"
#define ACTION_KEY "a%s"
#define PIN_ALARM  "device_records_unreceived"
#define KEY        "coalesce(json_value(message.payload, \"key\"), json_value(message.payload, \"id\"))"

constexpr uint64_t SPARED_MS = 60'000; /* a younger record may still pin the stream, and is never dropped */

constexpr size_t TEXT_MAX = 600;

static atomic_bool           is_wanted;
static atomic_bool           is_pin_renewed;  /* a record has needed the pin while its alarm was not active */
static atomic_ullong         ready_id;        /* of the stream whose index is known to exist */
static _Atomic(const char *) dropping_action; /* it has dropped queued records, and the pin is not yet committed */

/* The first worker's. */
static struct {
    bool is_busy;       /* with a commit or a survey */
    bool is_over_limit; /* at the last survey */
    bool has_raised;    /* the alarm, so its absence means that an operator has cleared it */
    char removed_pin[TEXT_MAX]; /* its cause, until the tick after its removal */
} upkeep;

static bool is_supported(const struct worker *w)
{
    return w->broker->durable && node_state_all_know(w->broker->state, LINK_FEATURE_0_9);
}

static struct collection *find_stream(const struct broker *b)
{
    return collection_find(b, COLLECTION_STREAM, VIEW(PARTS_STREAM));
}

static bool is_ready(const struct collection *stream)
{
    return stream && stream->rules.id == atomic_load(&ready_id);
}

bool parts_stream_is_starting(const struct worker *w)
{
    struct collection *stream = find_stream(w->broker);
    bool               is_starting = is_supported(w) && !is_ready(stream);

    collection_unref(stream);
    return is_starting;
}

static bool has_row(const struct broker *b, struct view key)
{
    struct buffer value = { 0 };
    bool          exists = tables_get(b->state->tables, TABLES_COLLECTIONS, key, &value);

    buffer_fini(&value);
    return exists;
}

bool parts_stream_is_pinned(const struct broker *b)
{
    return has_row(b, VIEW(PIN_KEY));
}

uint64_t parts_stream_time_ms(const struct message *m)
{
    json_t  *record = json_text_read(message_payload(m), JSON_TEXT_KEEP_NUMBERS, nullptr);
    uint64_t ms = json_unsigned_at(record, "ts");

    json_decref(record);
    return ms < UINT64_C(1) << 46 ? ms : 0;
}

/* ---- rows that a record waits for ---- */

struct row_commit {
    struct row_commit *next;
    struct hold *waiter;
    char         key[];
};

/* A link's backlog needs one commit for each row. If that fails, the record that waits for it comes again. */
static thread_local struct row_commit *row_commits;

static void on_row_committed(void *commit, enum status st, UNUSED void *worker)
{
    struct row_commit *c = commit, **at = &row_commits;

    while (*at != c)
        at = &(*at)->next;
    *at = c->next;
    hold_leave(c->waiter, st == ST_OK);
    free(c);
}

/* Leaves `waiter` when the row exists. */
static void ensure_row(struct worker *w, struct hold *waiter, const char *key, const char *value)
{
    struct row_commit *c = row_commits;

    while (c && strcmp(c->key, key) != 0)
        c = c->next;
    if (c || has_row(w->broker, view_of(key))) {
        hold_leave(waiter, true);
    } else if (!stream_worker_of(w)) {
        hold_leave(waiter, false);
    } else {
        c = mem_alloc(sizeof(*c) + strlen(key) + 1);
        *c = (struct row_commit){ .next = row_commits, .waiter = waiter };
        memcpy(c->key, key, strlen(key) + 1);
        row_commits = c;
        tables_put(w->broker->state->tables, TABLES_COLLECTIONS, view_of(key), view_of(value), &w->mailbox,
                   on_row_committed, c);
    }
}

static void find_pin_alarm(const struct alarm *a, void *is_found)
{
    *(bool *)is_found |= strcmp(a->name, PIN_ALARM) == 0;
}

static bool pin_alarm_is_active(void)
{
    bool is_found = false;

    alarms_each(true, find_pin_alarm, &is_found);
    return is_found;
}

/* The pin outlives a cleared alarm until the next tick, which must not release a record that has come meanwhile. */
static void ensure_pin(struct worker *w, struct hold *waiter, const char *cause)
{
    if (!atomic_load(&is_pin_renewed) && !pin_alarm_is_active())
        atomic_store(&is_pin_renewed, true);
    ensure_row(w, waiter, PIN_KEY, cause);
}

void parts_stream_note_action(struct worker *w, const char *action, bool is_taken)
{
    struct collection *stream = hold_is_watched(w) ? find_stream(w->broker) : nullptr;
    char               text[TEXT_MAX];

    if (stream && is_taken) {
        (void)snprintf(text, sizeof(text), ACTION_KEY, action);
        ensure_row(w, hold_join(w), text, "");
    } else if (stream && stream->is_discardable) {
        (void)snprintf(text, sizeof(text), "The action %s has dropped the record of a part", action);
        ensure_pin(w, hold_join(w), text);
    }
    collection_unref(stream);
}

void parts_stream_note_drop(const struct broker *b, const char *action)
{
    char key[TEXT_MAX];

    (void)snprintf(key, sizeof(key), ACTION_KEY, action);
    if (has_row(b, view_of(key)))
        atomic_store(&dropping_action, action);
}

/* ---- storing a record ---- */

struct part {
    struct worker  *worker;
    struct hold    *sender;  /* waits for it */
    struct message *message; /* null: it was refused */
    bool            needs_receiver, has_receiver;
};

static void on_part_stored(void *part, bool is_stored)
{
    struct part *p = part;
    char         text[TEXT_MAX];

    if (is_stored && p->needs_receiver && !p->has_receiver) {
        (void)snprintf(text, sizeof(text),
                       "No action, link, durable session or other stream has taken a record on %.*s",
                       VIEW_ARG(message_topic(p->message)));
        ensure_pin(p->worker, p->sender, text);
    } else {
        hold_leave(p->sender, is_stored);
    }
    message_unref(p->message);
    free(p);
}

/* If a link repeats the record, the shard deduplicates this copy apart from the published one. */
static void append_copy(struct worker *w, const struct collection *stream, const struct message *m, uint64_t position)
{
    auto published = w->replay;

    w->replay.stream += published.stream ? stream->rules.id : 0;
    w->replay.position = position;
    collection_append_to(w, stream, m, hold_join_as_ack(w));
    w->replay.stream = published.stream;
    w->replay.position = published.position;
}

/* The record gets a hold of its own, because that of a link stands for many messages. */
static struct publish_outcome publish_and_keep(struct worker *w, struct publish_request *r,
                                               const struct collection *stream, bool is_awaited)
{
    struct part           *p = mem_alloc(sizeof(*p));
    struct message_parts   as_recorded = r->parts;
    uint64_t               position = w->replay.position;
    struct publish_outcome outcome;
    struct hold           *own;

    assert(w->holding);
    *p = (struct part){ .worker = w, .sender = hold_join(w) };
    (void)hold_close(w);
    hold_open(w);
    hold_watch_receivers(w, &p->has_receiver);
    outcome = publish_request(w, r);
    if (outcome.reason < RC_UNSPECIFIED_ERROR) {
        p->needs_receiver = stream->is_discardable && (is_awaited || outcome.reason == RC_NO_MATCHING_SUBSCRIBERS);
        p->message = message_new(&as_recorded);
        append_copy(w, stream, p->message, position);
    }
    own = hold_close(w);
    hold_resume(w, p->sender);
    if (p->message)
        hold_note_receiver(w);
    hold_then(own, on_part_stored, p);
    return outcome;
}

struct publish_outcome parts_stream_publish(struct worker *w, struct publish_request *r, bool is_awaited)
{
    struct publish_outcome outcome = { .reason = RC_QUOTA_EXCEEDED, .disk_full = true, .cause = DROPPED_DISK_RESERVE };
    struct collection     *stream;

    if (LIKELY(!r->is_part) || !is_supported(w))
        return publish_request(w, r);
    stream = find_stream(w->broker);
    if (!is_ready(stream))
        parts_stream_prepare(w->broker);
    if (is_ready(stream) && stream_worker_of(w) && !publish_disk_is_full(w))
        outcome = publish_and_keep(w, r, stream, is_awaited);
    else if (!is_awaited)
        outcome = publish_request(w, r);
    else if (r->origin != ORIGIN_LINK)
        drop_request(w, r, outcome.cause);
    collection_unref(stream);
    return outcome;
}

/* ---- upkeep ---- */

/* After a failure the next tick tries again. */
static void on_committed(UNUSED void *arg, enum status st, void *worker)
{
    upkeep.is_busy = false;
    if (st == ST_OK)
        parts_stream_tick(worker);
}

static void commit(struct worker *w, struct tables_request *r)
{
    upkeep.is_busy = true;
    tables_commit(w->broker->state->tables, r, &w->mailbox, on_committed, nullptr);
}

static void create_stream(struct worker *w)
{
    struct buffer      why = { 0 };
    json_t            *fields = json_pack("{s:s, s:s, s:s, s:b}", "name", PARTS_STREAM, "topic_filter", PARTS_FILTER, "key_expression", KEY, "discardable", true);
    struct collection *stream = collection_from_json(COLLECTION_STREAM, fields, &why);

    assert(stream);
    commit(w, collection_put_request(stream, true));
    collection_unref(stream);
    json_decref(fields);
    buffer_fini(&why);
}

/* Records count with their average size. */
static void discard_oldest(struct worker *w, const struct surveyed_place *place, uint64_t excess_bytes)
{
    const struct collection_figures *f = &place->figures;
    uint64_t                         count = excess_bytes / (f->bytes / max_u64(f->count, 1) + 1) + 1;
    struct durable_request          *r;

    if (place->start <= f->floor + 1)
        return;
    r = durable_request_new(place->shard, nullptr);
    trim_begin(durable_command(r));
    trim_add(&r->commands, &(struct trim_item){ f->fid, min_u64(f->floor + count, place->start - 1), TRIM_RETENTION });
    durable_propose(w, r);
}

static void on_surveyed(UNUSED void *arg, struct worker *w, const struct survey *s)
{
    uint64_t held_bytes = 0, limit_bytes;

    assert(s->count == 1);
    upkeep.is_busy = false;
    if (!s->is_whole || !stream_worker_of(w) || atomic_load(&s->collection->is_outdated))
        return;
    atomic_store(&ready_id, s->collection->rules.id);
    if (s->collection->is_discardable && !atomic_load(&dropping_action) && !parts_stream_is_pinned(w->broker) &&
        durable_has(w->broker->durable, s->places->shard))
        held_bytes = s->places->figures.bytes;
    limit_bytes = disk_reserve_discardable_limit(&w->broker->state->disk->reserve, DISCARDABLE_PARTS, held_bytes);
    if (upkeep.is_over_limit && held_bytes > limit_bytes)
        discard_oldest(w, s->places, held_bytes - limit_bytes);
    upkeep.is_over_limit = held_bytes > limit_bytes;
}

/* Finding the spared records reads the disk, so it waits until the stream is over its limit. */
static void survey_stream(struct worker *w, struct collection *stream)
{
    uint64_t now_ms = clock_unix_ms();
    bool     seeks = upkeep.is_over_limit && now_ms > SPARED_MS;

    upkeep.is_busy = true;
    collection_survey(w, stream,
                      (struct survey_wish){ .from_us = seeks ? (now_ms - SPARED_MS) * 1000 : STREAM_EARLIEST,
                                            .ensures = !is_ready(stream) },
                      on_surveyed, nullptr);
}

static void commit_pin(struct worker *w, const char *cause)
{
    struct tables_request *pin = tables_request_new();

    tables_request_put(pin, TABLES_COLLECTIONS, TABLES_ALWAYS, VIEW(PIN_KEY), view_of(cause));
    commit(w, pin);
}

static void pin_for_dropping_action(struct worker *w, const struct collection *stream)
{
    char text[TEXT_MAX];

    if (!stream->is_discardable || parts_stream_is_pinned(w->broker)) {
        atomic_store(&dropping_action, nullptr);
        return;
    }
    (void)snprintf(text, sizeof(text), "The action %s, which has taken records of parts, has dropped from its queue",
                   atomic_load(&dropping_action));
    commit_pin(w, text);
}

/* Keeps a pin that a record has relied on since the alarm was cleared, or puts it back. */
static void renew_pin(struct worker *w)
{
    if (atomic_exchange(&is_pin_renewed, false) && !pin_alarm_is_active()) {
        upkeep.has_raised = false;
        if (*upkeep.removed_pin)
            commit_pin(w, upkeep.removed_pin);
    }
    *upkeep.removed_pin = '\0';
}

/* The leader of the tables has the alarm. A written retention ends it. */
static void follow_pin(struct worker *w, const struct collection *stream)
{
    struct tables *tables = w->broker->state->tables;
    struct buffer  cause = { 0 };

    if (!tables_are_led_here(tables) || !tables_get(tables, TABLES_COLLECTIONS, VIEW(PIN_KEY), &cause)) {
        (void)alarm_deactivate(PIN_ALARM);
    } else if (!stream->is_discardable || (upkeep.has_raised && !pin_alarm_is_active())) {
        struct tables_request *unpin = tables_request_new();

        (void)snprintf(upkeep.removed_pin, sizeof(upkeep.removed_pin), "%.*s", VIEW_ARG(buffer_view(&cause)));
        tables_request_delete(unpin, TABLES_COLLECTIONS, TABLES_ALWAYS, VIEW(PIN_KEY));
        commit(w, unpin);
    } else if (!upkeep.has_raised) {
        (void)alarm_activate(PIN_ALARM, nullptr,
                             "%.*s. The stream " PARTS_STREAM " discards nothing until this alarm is cleared",
                             VIEW_ARG(buffer_view(&cause)));
    }
    upkeep.has_raised = pin_alarm_is_active();
    buffer_fini(&cause);
}

void parts_stream_tick(struct worker *w)
{
    struct collection *stream;

    if (upkeep.is_busy || !stream_worker_of(w))
        return;
    stream = find_stream(w->broker);
    if (stream && atomic_load(&dropping_action))
        pin_for_dropping_action(w, stream);
    if (stream && !upkeep.is_busy)
        renew_pin(w);
    if (stream && !upkeep.is_busy)
        follow_pin(w, stream);
    if (stream && !upkeep.is_busy)
        survey_stream(w, stream);
    else if (!stream && atomic_load(&is_wanted) && is_supported(w))
        create_stream(w);
    collection_unref(stream);
}

static void tick_now(struct worker *w, UNUSED void *arg)
{
    parts_stream_tick(w);
}

void parts_stream_prepare(struct broker *b)
{
    if (!atomic_exchange(&is_wanted, true))
        worker_call(b->workers[0], tick_now, nullptr);
}
