/* replay.c - the rows of replays, and the one that runs. */
#include "broker/admin/streams/replay.h"

#include <inttypes.h>
#include <stdlib.h>

#include "bridge/bridge.h"
#include "broker/admin/routing/route.h"
#include "broker/admin/streams/collection_wait.h"
#include "broker/admin/streams/repair.h"
#include "broker/admin/streams/repair_stream.h"
#include "broker/core/broker.h"
#include "broker/core/durable/stream/stream_reader.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/hook.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/random.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

enum { ROW_LAYOUT = 1, KEPT_MAX = 50, BATCH_COUNT = 512, BATCH_BYTES = 2 * MIB, BATCH_MS = 10 };

/* ---- rows ---- */

static void set_number(json_t *row, const char *name, uint64_t n)
{
    (void)json_object_set_new(row, name, json_integer((json_int_t)n));
}

static void add_to(json_t *row, const char *name, uint64_t more)
{
    set_number(row, name, json_unsigned_at(row, name) + more);
}

static bool is_running(const json_t *row)
{
    return strcmp(json_text_at(row, "status"), "running") == 0;
}

/* A repair gets them when it begins. */
static bool has_positions(const json_t *row)
{
    return json_object_get(row, "positions") != NULL;
}

static bool add_row(void *rows, struct view key, struct view value)
{
    json_t *row = value.len > 1 && value.p[0] == ROW_LAYOUT ? json_loadb(value.p + 1, value.len - 1, 0, NULL) : NULL;

    (void)key;
    if (row)
        (void)json_array_append_new(rows, row);
    return true;
}

static json_t *read_rows(const struct broker *b)
{
    json_t *rows = json_array();

    tables_each(b->state->tables, TABLES_COLLECTIONS, VIEW("r"), NULL, add_row, rows);
    return rows;
}

/* row NULL: it is deleted. */
static struct tables_request *row_request(const char *id, const json_t *row, enum tables_if condition)
{
    struct tables_request *r = tables_request_new();
    struct buffer          key = { 0 }, value = { 0 };
    char                  *text = row ? json_dumps(row, JSON_COMPACT) : NULL;

    buffer_printf(&key, "r%s", id);
    buffer_printf(&value, "%c%s", ROW_LAYOUT, text ? text : "");
    if (row)
        tables_request_put(r, TABLES_COLLECTIONS, condition, buffer_view(&key), buffer_view(&value));
    else
        tables_request_delete(r, TABLES_COLLECTIONS, condition, buffer_view(&key));
    free(text);
    buffer_fini(&key);
    buffer_fini(&value);
    return r;
}

static json_t *position_json(struct stream_position p)
{
    return json_pack("[i, I, I, I]", p.shard, (json_int_t)p.fid, (json_int_t)p.done, (json_int_t)p.last);
}

static struct stream_position position_of(const json_t *a)
{
    return (struct stream_position){ .shard = (uint16_t)json_integer_value(json_array_get(a, 0)),
                                     .fid = (uint64_t)json_integer_value(json_array_get(a, 1)),
                                     .done = (uint64_t)json_integer_value(json_array_get(a, 2)),
                                     .last = (uint64_t)json_integer_value(json_array_get(a, 3)) };
}

/* Positions become a percentage. */
static void prepare_for_people(json_t *row)
{
    static const char *const hidden[] = { "positions", "starts",  "span", "stream_id", "from_ms",  "until_ms",
                                          "done_ms",   "site_id", "feed", "reach_ms",  "has_ended" };
    uint64_t left = 0, span = json_unsigned_at(row, "span");
    size_t   i;
    json_t  *position;

    if (!has_positions(row))
        left = span = 1;
    json_array_foreach(json_object_get(row, "positions"), i, position)
        left += position_of(position).last - position_of(position).done;
    (void)json_object_set_new(row, "percent", json_integer(span ? (json_int_t)((span - left) * 100 / span) : 100));
    for (i = 0; i < ARRAY_LEN(hidden); i++)
        (void)json_object_del(row, hidden[i]);
}

json_t *replays_list(struct broker *b)
{
    json_t *rows = read_rows(b), *row;
    size_t  i;

    json_array_foreach(rows, i, row)
        prepare_for_people(row);
    return rows;
}

enum status replay_delete(struct broker *b, const char *id)
{
    return tables_commit_wait(b->state->tables, row_request(id, NULL, TABLES_IF_PRESENT));
}

/* The oldest that has ended makes room. */
static enum status make_room(struct broker *b)
{
    json_t     *rows = read_rows(b), *row;
    enum status st = json_array_size(rows) < KEPT_MAX ? ST_OK : ST_LIMIT;
    size_t      i;

    json_array_foreach(rows, i, row) {
        if (st == ST_LIMIT && !is_running(row))
            st = replay_delete(b, json_text_at(row, "id"));
    }
    json_decref(rows);
    return st;
}

/* `end` NULL: it reads to the end of what `first` has found. */
static void set_positions(json_t *row, const struct survey *first, const struct survey *end)
{
    json_t  *positions = json_array();
    uint64_t span = 0, count = 0;

    for (unsigned i = 0; i < first->count; i++) {
        const struct surveyed_place *p = &first->places[i];
        uint64_t                     last = max_u64(p->start, end ? end->places[i].start : p->figures.head + 1) - 1;

        (void)json_array_append_new(positions, position_json((struct stream_position){ p->figures.fid, p->start - 1, last, p->shard }));
        span += last + 1 - p->start;
        count += min_u64(last + 1 - p->start, (end ? end : first)->places[i].figures.count);
    }
    set_number(row, "total", count * max_size(json_array_size(json_object_get(row, "rules")), 1));
    set_number(row, "span", span);
    (void)json_object_set_new(row, "starts", json_deep_copy(positions));
    (void)json_object_set_new(row, "positions", positions);
}

static json_t *new_row(const struct collection *stream, const char *rule_id, uint64_t from_us, uint64_t until_us)
{
    uint64_t now_ms = clock_unix_ms(), until_ms = until_us == STREAM_LATEST ? now_ms : until_us / 1000;
    json_t  *row;
    char     id[24];

    (void)snprintf(id, sizeof(id), "%011" PRIx64 "%03x", now_ms, (unsigned)(random_u64() & 0xfff));
    row = json_pack("{s:s, s:s, s:s, s:s, s:o, s:i, s:i, s:i, s:i, s:I}", "id", id, "stream", stream->name.p, "rule", rule_id, "status",
                    "running", "started_at", json_time(now_ms), "total", 0, "read", 0, "matched", 0, "missed", 0,
                    "stream_id", (json_int_t)stream->rules.id);
    (void)json_object_set_new(row, "from", from_us == STREAM_EARLIEST ? json_string("earliest") : json_time(from_us / 1000));
    (void)json_object_set_new(row, "until", json_time(until_ms));
    set_number(row, "from_ms", from_us / 1000);
    set_number(row, "until_ms", min_u64(now_ms, until_ms));
    return row;
}

/* Takes over the row. */
static enum status store_new_row(struct broker *b, json_t *row, json_t **out)
{
    enum status st = make_room(b);

    if (st == ST_OK)
        st = tables_commit_wait(b->state->tables, row_request(json_text_at(row, "id"), row, TABLES_IF_ABSENT));
    if (st != ST_OK) {
        json_decref(row);
        return st;
    }
    prepare_for_people(row);
    *out = row;
    return ST_OK;
}

enum status replay_create(struct broker *b, struct collection *stream, const char *rule_id, json_t *actions,
                          struct replay_span span, json_t **out)
{
    struct survey first = { 0 }, end = { 0 };
    enum status   st = collection_survey_wait(b, stream, (struct survey_wish){ .from_us = span.from_us, .ensures = true }, &first);

    if (st == ST_OK)
        st = collection_survey_wait(b, stream, (struct survey_wish){ .from_us = span.is_by_published ? STREAM_LATEST : span.until_us }, &end);
    if (st == ST_OK) {
        json_t *row = new_row(stream, rule_id, span.from_us, span.until_us);

        set_positions(row, &first, &end);
        if (span.is_by_published)
            (void)json_object_set_new(row, "by_published", json_true());
        if (actions)
            (void)json_object_set_new(row, "actions", json_deep_copy(actions));
        if (stream->rules.flags & COLLECTION_LAST_VALUE)
            (void)json_object_set_new(row, "warning",
                                      json_string("a last-value stream has only the newest message of each key"));
        st = store_new_row(b, row, out);
    }
    free(first.places);
    free(end.places);
    return st;
}

enum status replay_create_repair(struct broker *b, struct collection *stream, json_t *repair, uint64_t from_us,
                                 uint64_t until_us, json_t **out)
{
    json_t *row =
        new_row(stream, json_string_value(json_array_get(json_object_get(repair, "rules"), 0)), from_us, until_us);

    (void)json_object_update(row, repair);
    if (json_unsigned_at(row, "site_id") == SOURCE_DIRECT && until_us == STREAM_LATEST)
        add_to(row, "until_ms", DIRECT_LEASE_MS);    /* after a change of rules, the period begins up to so much later */
    (void)json_object_set_new(row, "waits_for", json_string("the site's messages up to the end of the span"));
    return store_new_row(b, row, out);
}

/* ---- running; on the first worker ---- */

static struct {
    struct worker        *worker;
    json_t               *row;    /* as far as it is on disk; NULL: none runs */
    json_t               *batch;  /* the row once the batch under way is; NULL: none is */
    struct stream_reader *reader; /* NULL: it has ended or was given up */
    struct bridge_replay *rule;   /* likewise */
    struct stream_timer   pause;
    unsigned              saving; /* writes of the row, and steps of a repair, that are under way */
    bool                  reads_earlier; /* the reader ends at the row's positions */
} replay;

static void on_saved(void *arg, enum status st, void *owner)
{
    (void)arg, (void)st, (void)owner; /* a row that stays behind only repeats work */
    replay.saving--;
}

static void save(void)
{
    struct worker *w = replay.worker;

    replay.saving++;
    tables_commit(w->broker->state->tables, row_request(json_text_at(replay.row, "id"), replay.row, TABLES_IF_PRESENT),
                  &w->mailbox, on_saved, NULL);
}

static void give_up(void)
{
    stream_timer_stop(&replay.pause);
    stream_reader_close(replay.reader);
    replay.reader = NULL;
    bridge_replay_free(replay.rule);
    replay.rule = NULL;
    json_decref(replay.row);
    replay.row = NULL;
}

/* failure NULL: it is complete. */
static void finish(const char *failure)
{
    json_t *row = replay.row;

    (void)json_object_set_new(row, "status", json_string(failure ? "failed" : "done"));
    (void)json_object_set_new(row, "finished_at", json_time(clock_unix_ms()));
    (void)json_object_del(row, "waits_for");
    if (failure) {
        (void)json_object_set_new(row, "reason", json_string(failure));
        log_warn(NULL, "replay_failed id=%s stream=\"%s\" rule=\"%s\" reason=\"%s\"", json_text_at(row, "id"),
                 json_text_at(row, "stream"), json_text_at(row, "rule"), failure);
    } else {
        log_info(NULL, "replay_done id=%s stream=\"%s\" rule=\"%s\" read=%" PRIu64, json_text_at(row, "id"),
                 json_text_at(row, "stream"), json_text_at(row, "rule"), json_unsigned_at(row, "read"));
    }
    save();
    give_up();
}

static void run_batch(void *arg);

static void on_pause_over(struct stream_timer *t, struct worker *w)
{
    (void)t;
    if (stream_worker_of(w))
        run_batch(NULL);
}

/* The next batch follows from a timer, so that clients are served in between. */
static void on_batch_stored(void *arg, bool stored)
{
    json_t *batch = replay.batch;

    (void)arg;
    replay.batch = NULL;
    if (!replay.row || !stored || !stream_worker_of(replay.worker)) { /* a tick begins again from the row */
        json_decref(batch);
        give_up();
        return;
    }
    json_decref(replay.row);
    replay.row = batch;
    stream_timer_start(&replay.pause, replay.worker, json_object_get(batch, "waits_for") ? 100 : 0, on_pause_over);
}

static void note_missed(json_t *row)
{
    enum trim_reason why;
    uint64_t         missed = stream_reader_take_missed(replay.reader, &why);

    if (missed == 0)
        return;
    add_to(row, "missed", missed);
    bridge_replay_note_gap(replay.rule);
}

static void note_positions(json_t *row)
{
    json_t *positions = json_object_get(row, "positions");

    for (size_t i = 0; i < json_array_size(positions); i++)
        (void)json_array_set_new(positions, i, position_json(stream_reader_position(replay.reader, (unsigned)i)));
    note_missed(row);
    set_number(row, "done_ms", (uint64_t)bridge_replay_done_ms(replay.rule));
}

static enum bridge_replayed replay_item(const struct stream_item *item, const struct repair_scope *scope)
{
    enum bridge_replayed outcome;

    if (!repair_scope_has(scope, item->message)) {
        if (bridge_replay_needs_earlier(replay.rule))
            bridge_replay_note_earlier(replay.rule, item->message);
        return REPLAY_NOT_SELECTED;
    }
    current_source = scope->source;
    outcome = bridge_replay_message(replay.rule, item->message, (int64_t)(item->ts_us / 1000));
    current_source = (struct record_source){ .id = 0 };
    return outcome;
}

static void feed_rule(json_t *row)
{
    struct stream_item   item;
    uint64_t             read = 0, matched = 0, bytes = 0, until_ms = clock_monotonic_ms() + BATCH_MS;
    enum bridge_replayed outcome = REPLAY_TAKEN;
    struct repair_scope  scope = repair_scope_of(row);

    (void)json_object_del(row, "waits_for");
    if (stream_reader_is_caught_up(replay.reader)) {
        note_missed(row);
        outcome = bridge_replay_end(replay.rule);
    }
    while (read < BATCH_COUNT && bytes < BATCH_BYTES && (read == 0 || clock_monotonic_ms() < until_ms) &&
           stream_reader_peek(replay.reader, &item)) {
        note_missed(row);
        outcome = replay_item(&item, &scope);
        if (outcome == REPLAY_NO_ROOM || outcome == REPLAY_BUSY)
            break;
        if (scope.source.is_repair &&
            view_eq(message_topic(item.message), VIEW("$lost"))) /* stands for a damaged one */
            add_to(row, "missed", 1);
        read++;
        matched += outcome == REPLAY_TAKEN;
        bytes += message_size(item.message);
        stream_reader_pop(replay.reader);
    }
    if (outcome == REPLAY_NO_ROOM)
        (void)json_object_set_new(row, "waits_for", json_string("room in the queues of the rule's actions"));
    metric_add(METRIC_STREAMS_REPLAYED, (long long)matched);
    add_to(row, "read", read);
    add_to(row, "matched", matched);
    note_positions(row);
}

static void open_reader(struct worker *w, const json_t *row)
{
    const json_t           *list = json_object_get(row, "positions");
    struct collection      *c = collection_find(w->broker, COLLECTION_STREAM, view_of(json_text_at(row, "stream")));
    struct stream_position *positions = mem_zalloc((json_array_size(list) + 1) * sizeof(*positions));

    for (size_t i = 0; i < json_array_size(list); i++) {
        positions[i] = position_of(json_array_get(list, i));
        if (replay.reads_earlier) {
            positions[i].last = positions[i].done;
            positions[i].done = 0;
        }
    }
    if (c && c->rules.id == json_unsigned_at(row, "stream_id"))
        replay.reader = stream_reader_resume(w, c, positions, (unsigned)json_array_size(list), run_batch, NULL);
    else
        finish("the stream has been deleted");
    collection_unref(c);
    free(positions);
}

/* The reader holds a bounded number of messages, so clients are served in between. */
static void read_earlier(void)
{
    struct stream_item item;

    for (; stream_reader_peek(replay.reader, &item); stream_reader_pop(replay.reader))
        bridge_replay_note_earlier(replay.rule, item.message);
    if (!stream_reader_is_caught_up(replay.reader) && !stream_reader_is_gone(replay.reader))
        return;
    stream_reader_close(replay.reader);
    replay.reader = NULL;
    replay.reads_earlier = false;
    open_reader(replay.worker, replay.row);
}

static void close_hold(void (*stored)(void *arg, bool is_stored))
{
    struct hold *hold = hold_close(replay.worker);

    if (hold)
        hold_then(hold, stored, NULL);
    else
        stored(NULL, true);
}

/* ---- the steps of a repair; after each, a tick begins again from the row ---- */

static void on_step_stored(UNUSED void *arg, bool stored)
{
    replay.saving--;
    if (replay.row && stored && stream_worker_of(replay.worker))
        save();
    give_up();
}

static void on_surveyed(UNUSED void *arg, struct worker *w, const struct survey *s)
{
    if (!replay.row || !s->is_whole || !stream_worker_of(w) || repair_failure(replay.row)) {
        on_step_stored(NULL, false);
        return;
    }
    set_positions(replay.row, s, NULL);
    hold_open(w);
    repair_begin(w, replay.row, s);
    close_hold(on_step_stored);
}

static void begin_repair(struct worker *w, json_t *row)
{
    struct collection *stream = repair_stream_find(w->broker);
    const char        *failure = stream ? repair_failure(row) : "the stream has been deleted";

    if (failure) {
        finish(failure);
    } else {
        replay.saving++;
        collection_survey(w, stream, (struct survey_wish){ .from_us = json_unsigned_at(row, "from_ms") * 1000, .ensures = true }, on_surveyed, NULL);
    }
    collection_unref(stream);
}

static void end_repair_pass(json_t *row)
{
    stream_reader_close(replay.reader);
    replay.reader = NULL;
    replay.saving++;
    hold_open(replay.worker);
    if (repair_take_next_rule(row))
        (void)json_object_set_new(row, "positions", json_deep_copy(json_object_get(row, "starts")));
    else
        repair_end(replay.worker, row);
    close_hold(on_step_stored);
}

/* ---- batches ---- */

static void run_batch(void *arg)
{
    struct stream_item item;
    const char        *failure;

    (void)arg;
    if (!replay.reader || replay.batch)
        return;
    if (replay.reads_earlier) {
        read_earlier();
        return;
    }
    failure =
        stream_reader_is_gone(replay.reader) ? "the stream has been deleted" : bridge_replay_follow_rule(replay.rule);
    if (!failure && replay_is_repair(replay.row))
        failure = repair_failure(replay.row);
    if (failure || (stream_reader_is_caught_up(replay.reader) && bridge_replay_is_complete(replay.rule))) {
        note_positions(replay.row);
        if (failure || !replay_is_repair(replay.row))
            finish(failure);
        else
            end_repair_pass(replay.row);
        return;
    }
    if (!stream_reader_peek(replay.reader, &item) && !stream_reader_is_caught_up(replay.reader))
        return;
    replay.batch = json_deep_copy(replay.row);
    hold_open(replay.worker);
    feed_rule(replay.batch);
    close_hold(on_batch_stored);
}

static void begin(struct worker *w, json_t *row)
{
    struct replay_times times = { (int64_t)json_unsigned_at(row, "from_ms"), (int64_t)json_unsigned_at(row, "until_ms"),
                                  (int64_t)json_unsigned_at(row, "done_ms") };
    const char         *refusal;

    replay.worker = w;
    replay.row = json_incref(row);
    if (!has_positions(row)) {
        begin_repair(w, row);
        return;
    }
    if (json_object_get(row, "has_ended")) {
        finish(NULL);
        return;
    }
    replay.rule = bridge_replay_new(w, &(struct replay_choice){ json_text_at(row, "id"), json_text_at(row, "rule"), json_object_get(row, "actions") }, times, &refusal);
    if (!replay.rule) {
        finish(refusal);
        return;
    }
    if (bridge_replay_has_state(replay.rule)) {
        (void)json_object_set_new(row, "positions", json_deep_copy(json_object_get(row, "starts")));
        set_number(row, "read", 0);
        set_number(row, "matched", 0);
        set_number(row, "missed", 0);
    }
    replay.reads_earlier = bridge_replay_needs_earlier(replay.rule);
    open_reader(w, row);
}

static void on_tick(struct worker *w)
{
    json_t *rows, *row, *due = NULL;
    size_t  i;

    if (w->index == 0)
        repair_stream_tick(w);
    if (w->index != 0 || collections_version(w->broker) == 0 || !stream_worker_of(w) || replay.saving > 0)
        return;
    rows = tables_are_led_here(w->broker->state->tables) ? read_rows(w->broker) : NULL;
    json_array_foreach(rows, i, row) {
        if (is_running(row) && (has_positions(row) || repair_can_begin(row)) &&
            (replay.row ? strcmp(json_text_at(row, "id"), json_text_at(replay.row, "id")) == 0 : !due))
            due = row;
    }
    if (!due) { /* it was deleted, or another node leads */
        give_up();
    } else if (replay.row) {
        if (!json_equal(due, replay.row))
            save();
        run_batch(NULL);
    } else if (!replay.batch) {
        begin(w, due);
    }
    json_decref(rows);
}

static void on_worker_stopped(struct worker *w)
{
    if (w->index == 0)
        give_up();
}

void replays_start(void)
{
    hook_add_worker_tick(on_tick);
    hook_add_worker_stopped(on_worker_stopped);
}
