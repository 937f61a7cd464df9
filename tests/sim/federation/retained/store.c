/* store.c - the disk of a simulated broker: retained messages, lanes and table rows; and the publish path that writes them. */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/federation/lanes/store.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/feed/retained_ended.h"
#include "broker/core/durable/feed/retained_reader.h"
#include "broker/core/protocol/ack_queue.h"
#include "broker/core/receipts/parts_stream.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/topic.h"
#include "cluster/tables/tables.h"
#include "storage/shard/command.h"
#include "tests/sim/federation/retained/network.h"

static bool is_replay;    /* the shard has the message that is being published */

void disk_format(struct disk *d)
{
    *d = (struct disk){ .row_count = 0 };
    for (struct stored_lanes *lanes = d->lanes; lanes < d->lanes + BROKERS; lanes++) {
        for (unsigned lane = 0; lane < LANES; lane++)
            lanes->state.out[lane].head = lanes->state.out[lane].next = 1;
    }
}

void disk_fini(struct disk *d)
{
    for (struct stored_lanes *lanes = d->lanes; lanes < d->lanes + BROKERS; lanes++) {
        for (unsigned lane = 0; lane < LANES; lane++)
            free(lanes->records[lane]);
    }
}

void disk_copy(struct disk *to, const struct disk *from)
{
    disk_fini(to);
    *to = *from;
    for (struct stored_lanes *lanes = to->lanes; lanes < to->lanes + BROKERS; lanes++) {
        for (unsigned lane = 0; lane < LANES; lane++) {
            size_t bytes = (size_t)lanes->state.out[lane].next * sizeof(struct stored_record);

            if (lanes->records[lane])
                lanes->records[lane] = memcpy(mem_alloc(bytes), lanes->records[lane], bytes);
        }
    }
}

unsigned topic_index(struct view topic)
{
    unsigned i = 0;

    while (i < TOPICS && !view_eq_str(topic, topic_names[i]))
        i++;
    return i;
}

/* ---- retained messages ---- */

static struct message *load_message(unsigned topic)
{
    const struct retained_row *stored = &net.running->disk.retained[topic];
    char                         text[16];
    struct view                  digits = { text, (size_t)snprintf(text, sizeof(text), "%u", stored->number) };

    if (stored->number == 0)
        return NULL;
    return message_new(&(struct message_parts){ .topic = view_of(topic_names[topic]),
                                                .payload = digits,
                                                .qos = 1,
                                                .flags = MESSAGE_RETAIN,
                                                .publisher = net.broken == BROKEN_PUBLISHERS ? 0 : stored->publisher,
                                                .now_ms = net.now_ms,
                                                .stored_ms = stored->stored_ms });
}

static void find_in_memory(struct view topic, struct message **found)
{
    if (!net.running->reads_disk && topic_index(topic) < TOPICS)
        *found = load_message(topic_index(topic));
}

static void may_be_on_disk(UNUSED struct view topic, bool *may_be)
{
    *may_be = net.running->reads_disk;
}

void store_register_hooks(void)
{
    hook_add_retained_sought(find_in_memory);
    hook_add_retained_may_be_on_disk(may_be_on_disk);
}

struct retained_read {
    char            filter[32];
    unsigned        next_topic;
    struct message *portion[TOPICS];
    unsigned        count, taken;
    bool            is_away, is_freed, is_cut;
    void (*done)(struct worker *w, void *arg);
    void *arg;
};

struct retained_read *retained_read_new(UNUSED struct durable *d, struct view filter, UNUSED unsigned rows)
{
    struct retained_read *r = mem_zalloc(sizeof(*r));

    (void)snprintf(r->filter, sizeof(r->filter), "%.*s", VIEW_ARG(filter));
    return r;
}

struct message *retained_read_take(struct retained_read *r)
{
    return r->taken < r->count ? r->portion[r->taken++] : NULL;
}

void retained_read_free(struct retained_read *r)
{
    if (r && r->is_away)
        r->is_freed = true;
    if (!r || r->is_away)
        return;
    while (r->taken < r->count)
        message_unref(retained_read_take(r));
    free(r);
}

static void answer_read(struct worker *w, void *read)
{
    struct retained_read *r = read;

    r->is_away = false;
    r->is_cut = net.running->is_dying;
    if (r->is_freed)
        retained_read_free(r);
    else
        r->done(w, r->arg);
}

/* The portion may be out of date by the time of the answer. */
void retained_read_ask(struct retained_read *r, UNUSED struct worker *w, void (*done)(struct worker *w, void *arg),
                       void *arg)
{
    r->count = r->taken = 0;
    for (uint64_t rows = dice_between(&net.dice, 2, 2 * TOPICS); rows > 0 && r->next_topic < TOPICS;
         rows--, r->next_topic++) {
        if (topic_matches(view_of(r->filter), view_of(topic_names[r->next_topic])) &&
            (r->portion[r->count] = load_message(r->next_topic)) != NULL)
            r->count++;
    }
    r->is_away = true;
    r->done = done;
    r->arg = arg;
    process_post(answer_read, r);
}

bool retained_read_is_away(const struct retained_read *r) { return r->is_away; }
bool retained_read_has_ended(const struct retained_read *r) { return r->next_topic == TOPICS; }
bool retained_read_was_cut(const struct retained_read *r) { return r->is_cut; }

struct deletion {
    void (*done)(void *arg, bool is_applied);
    void *arg;
};

static void answer_deletion(UNUSED struct worker *w, void *arg)
{
    struct deletion *d = arg;

    d->done(d->arg, !net.running->is_dying);
    free(d);
}

void retained_delete_if_unchanged(UNUSED struct worker *w, struct view topic, uint64_t stored_ms,
                                  void (*done)(void *arg, bool is_applied), void *arg)
{
    struct retained_row *stored = &net.running->disk.retained[topic_index(topic)];
    struct deletion       *d = mem_alloc(sizeof(*d));

    network_trace("removes %.*s if it is unchanged", VIEW_ARG(topic));
    if (stored->stored_ms == stored_ms && !net.running->is_dying)
        stored->number = 0;
    *d = (struct deletion){ done, arg };
    process_post(answer_deletion, d);
}

/* ---- publishing ---- */

static bool passes_mark(const struct worker *w)
{
    struct disk *d = &net.running->disk;
    unsigned     i = 0;

    while (i + 1 < STREAMS_MAX && d->streams[i] && d->streams[i] != w->replay.stream)
        i++;
    d->streams[i] = w->replay.stream;
    if (w->replay.position <= d->marks[i])
        return false;
    d->marks[i] = w->replay.position;
    return true;
}

static unsigned number_of(const struct message_parts *parts)
{
    struct view client_id = { parts->sender.p, view_find(parts->sender, '\0') };
    struct view digits = parts->payload.len > 0 ? parts->payload : client_id;
    unsigned    number = 0;

    for (size_t i = 0; i < digits.len; i++)
        number = 10 * number + (unsigned)(digits.p[i] - '0');
    return number;
}

struct publish_outcome publish_request(struct worker *w, struct publish_request *r)
{
    unsigned        topic = topic_index(r->parts.topic), number = number_of(&r->parts);
    bool            is_deletion = r->parts.payload.len == 0, is_retained = r->parts.flags & MESSAGE_RETAIN;
    struct message *m;

    r->parts.flags |= is_retained && !is_deletion ? MESSAGE_RETAINED : 0;
    m = message_new(&r->parts);
    is_replay = w->replay.stream && !passes_mark(w);
    net.tally->replays += is_replay;
    network_trace("%s %.*s %s%u from %s%s", is_replay ? "replays" : "publishes", VIEW_ARG(r->parts.topic),
                  is_deletion ? "deletion " : "", number, r->link ? r->link : "a client",
                  r->without_rules ? " (sync)" : "");
    if (!is_replay && is_retained)
        net.running->disk.retained[topic] = (struct retained_row){ is_deletion ? 0 : number, m->publisher, message_stored_ms(m) };
    if (!is_replay)
        subscribers_get(r->parts.topic, number, is_deletion, r->without_rules);
    (void)hook_message_published(w, r, m);
    is_replay = false;
    message_unref(m);
    return (struct publish_outcome){ .reason = RC_SUCCESS };
}

/* The simulation sends no records of parts. */
struct publish_outcome parts_stream_publish(struct worker *w, struct publish_request *r, UNUSED bool is_awaited)
{
    return publish_request(w, r);
}

struct publish_outcome publish_imported(UNUSED struct worker *w, struct publish_request *r)
{
    subscribers_get(r->parts.topic, number_of(&r->parts), r->parts.payload.len == 0, true);
    return (struct publish_outcome){ .reason = RC_SUCCESS };
}

unsigned publish_parts(UNUSED struct worker *w, const struct message_parts *parts)
{
    if (memmem(parts->topic.p, parts->topic.len, "/gap", 4))
        subscribers_get_gap(parts->payload);
    return 0;
}

/* ---- lanes ---- */

static struct stored_lanes *lanes_of(uint64_t peer_id)
{
    return &net.running->disk.lanes[broker_name_of(peer_id)];
}

static bool has_newer_retained(const struct stored_lanes *lanes, const struct lane_target *t, unsigned topic)
{
    for (unsigned lane = 0; lane < LANES; lane++) {
        for (uint64_t seq = t->unless_since[lane]; seq > 0 && seq < lanes->state.out[lane].next; seq++) {
            if (lanes->records[lane][seq].retained_topic == topic)
                return true;
        }
    }
    return false;
}

static void append_record(const struct lane_target *t, struct view bytes)
{
    struct stored_lanes  *lanes = lanes_of(t->peer);
    uint64_t             *next = &lanes->state.out[t->lane].next;
    struct cursor         c = cursor_of(bytes);
    struct lane_record    r;
    struct stored_record *stored;

    if (!lane_record_next(&c, &r) || bytes.len > RECORD_BYTES || *next == RECORDS_MAX) {
        network_fail("a lane grows without end");
        return;
    }
    if (has_newer_retained(lanes, t, topic_index(r.topic)))
        return;
    network_trace("  queues %.*s '%.*s' for broker %d%s", VIEW_ARG(r.topic), VIEW_ARG(r.payload),
                  broker_name_of(t->peer), r.is_sync ? " (sync)" : "");
    lanes->records[t->lane] = mem_realloc(lanes->records[t->lane], (size_t)(*next + 1) * sizeof(*stored));
    stored = &lanes->records[t->lane][(*next)++];
    *stored = (struct stored_record){ t->timeline, clock_unix_ms(), topic_index(r.topic), (unsigned)bytes.len, "" };
    memcpy(stored->bytes, bytes.p, bytes.len);
    fed_sessions_wake(t->peer);
}

static void answer_append(UNUSED struct worker *w, void *ack)
{
    ((struct pending_ack *)ack)->told(ack, !net.running->is_dying);
}

void log_channel_add_to_lanes(UNUSED struct log_channel *ch, const struct pub_item *item, struct pending_ack *ack)
{
    struct lane_target t;

    for (struct cursor c = cursor_of(item->lanes); !is_replay && !net.running->is_dying && lane_target_next(&c, &t);)
        append_record(&t, item->lane_record);
    if (ack)
        process_post(answer_append, ack);
}

struct lanes_request {
    struct stored_lanes  *lanes;
    fed_state_fn         *state_done;
    fed_records_fn       *records_done;
    fed_history_fn       *history_done;
    void                 *arg;
    struct lanes_progress progress;
    struct buffer         receipts;
    enum lane             lane;
    uint64_t              from;
    uint32_t              max_bytes;
};

static void post_request(void (*run)(struct worker *w, void *request), struct lanes_request request)
{
    process_post(run, memcpy(mem_alloc(sizeof(request)), &request, sizeof(request)));
}

static const struct lanes_state *answer_of(const struct lanes_request *r)
{
    return net.running->is_dying ? NULL : &r->lanes->state;
}

static void open_lanes(UNUSED struct worker *w, void *request)
{
    struct lanes_request *r = request;
    struct lanes_state   *state = &r->lanes->state;

    state->owner = dice_u64(&net.dice) | 1;
    state->incarnation = state->incarnation ? state->incarnation : state->owner;
    state->extension.is_used = true;
    r->state_done(r->arg, answer_of(r));
    free(r);
}

void fed_store_open(UNUSED struct worker *w, struct fed_peer *p, fed_state_fn *done, void *arg)
{
    post_request(open_lanes, (struct lanes_request){ .lanes = lanes_of(p->id), .state_done = done, .arg = arg });
}

static void commit_progress(UNUSED struct worker *w, void *request)
{
    struct lanes_request *r = request;
    struct stored_lanes  *lanes = r->lanes;
    struct view           receipts = buffer_view(&r->receipts);

    if (lanes->receipts_len + receipts.len > sizeof(lanes->receipts)) {
        network_fail("more receipts than timelines");
    } else if (!net.running->is_dying) {
        lanes->state.incarnation = r->progress.incarnation;
        lanes->state.in = r->progress.in;
        lanes->state.extension.notes = r->progress.notes;
        if (receipts.len > 0)
            memcpy(lanes->receipts + lanes->receipts_len, receipts.p, receipts.len);
        lanes->receipts_len += receipts.len;
        for (unsigned lane = 0; lane < LANES; lane++)
            lanes->state.out[lane].head = max_u64(lanes->state.out[lane].head, r->progress.acked[lane] + 1);
    }
    r->state_done(r->arg, answer_of(r));
    buffer_fini(&r->receipts);
    free(r);
}

void fed_store_commit(UNUSED struct worker *w, struct fed_peer *p, const struct lanes_progress *progress,
                      fed_state_fn *done, void *arg)
{
    struct lanes_request r = { .lanes = lanes_of(p->id), .state_done = done, .arg = arg, .progress = *progress };

    buffer_append_view(&r.receipts, progress->receipts);
    post_request(commit_progress, r);
}

static void read_records(UNUSED struct worker *w, void *request)
{
    struct lanes_request       *r = request;
    const struct lane_backlog  *out = &r->lanes->state.out[r->lane];
    const struct stored_record *records = r->lanes->records[r->lane];
    struct lane_reading         reading = { .first = max_u64(r->from, out->head) };
    struct buffer               bytes = { 0 };

    for (uint64_t seq = reading.first; seq < out->next && buffer_len(&bytes) < r->max_bytes &&
                                       records[seq].timeline == records[reading.first].timeline;
         seq++) {
        reading.timeline = records[seq].timeline;
        buffer_append(&bytes, records[seq].bytes, records[seq].len);
    }
    reading.records = buffer_view(&bytes);
    r->records_done(r->arg, answer_of(r), &reading);
    buffer_fini(&bytes);
    free(r);
}

void fed_store_read(UNUSED struct worker *w, struct fed_peer *p, enum lane lane, uint64_t from, uint32_t max_bytes,
                    fed_records_fn *done, void *arg)
{
    post_request(read_records, (struct lanes_request){ .lanes = lanes_of(p->id), .records_done = done, .arg = arg, .lane = lane, .from = from, .max_bytes = max_bytes });
}

static void read_history(UNUSED struct worker *w, void *request)
{
    struct lanes_request *r = request;
    struct buffer         timelines[LANES] = { { 0 } };
    struct lanes_history  history = { .receipts = { r->lanes->receipts, r->lanes->receipts_len } };

    for (unsigned lane = 0; lane < LANES; lane++) {
        const struct stored_record *records = r->lanes->records[lane];

        for (uint64_t seq = 1; seq < r->lanes->state.out[lane].next; seq++) {
            if (seq == 1 || records[seq].timeline != records[seq - 1].timeline)
                lane_timeline_put(&timelines[lane], &(struct lane_timeline){ records[seq].timeline, seq, records[seq].appended_ms });
        }
        history.timelines[lane] = buffer_view(&timelines[lane]);
    }
    r->history_done(r->arg, answer_of(r), &history);
    for (unsigned lane = 0; lane < LANES; lane++)
        buffer_fini(&timelines[lane]);
    free(r);
}

void fed_store_read_history(UNUSED struct worker *w, struct fed_peer *p, fed_history_fn *done, void *arg)
{
    post_request(read_history, (struct lanes_request){ .lanes = lanes_of(p->id), .history_done = done, .arg = arg });
}

uint64_t fed_store_timeline(void)
{
    return net.running->timeline;
}

/* ---- table rows; a row without a value does not exist ---- */

struct tables_request {
    struct buffer   rows;
    tables_done_fn *done;
    void           *arg;
};

static struct stored_row *find_row(struct view key)
{
    struct disk       *d = &net.running->disk;
    struct stored_row *row = d->rows;

    while (row < d->rows + d->row_count && !view_eq((struct view){ row->key, row->key_len }, key))
        row++;
    if (row == d->rows + ROWS_MAX)
        abort();
    return row;
}

bool tables_get(UNUSED struct tables *t, UNUSED enum tables_id table, struct view key, struct buffer *value)
{
    const struct stored_row *row = find_row(key);

    buffer_clear(value);
    if (row->value_len > 0)
        buffer_append(value, row->value, row->value_len);
    return row->value_len > 0;
}

/* There are fewer rows than a page has, so their order does not matter. */
void tables_each(UNUSED struct tables *t, UNUSED enum tables_id table, struct view prefix,
                 UNUSED const struct view *after, tables_row_fn *fn, void *arg)
{
    const struct disk *d = &net.running->disk;

    for (const struct stored_row *row = d->rows; row < d->rows + d->row_count; row++) {
        struct view key = { row->key, row->key_len };

        if (row->value_len > 0 && view_starts_with(key, prefix) && !fn(arg, key, (struct view){ row->value, row->value_len }))
            return;
    }
}

struct tables_request *tables_request_new(void)
{
    return mem_zalloc(sizeof(struct tables_request));
}

void tables_request_put(struct tables_request *r, UNUSED enum tables_id table, UNUSED enum tables_if condition,
                        struct view key, struct view value)
{
    put_le_view(&r->rows, key, 1);
    put_le_view(&r->rows, value, 1);
}

void tables_request_delete(struct tables_request *r, enum tables_id table, enum tables_if condition, struct view key)
{
    tables_request_put(r, table, condition, key, VIEW(""));
}

/* Restores and failovers rely on tombstones, and the manual says that a crash can lose those of the last moment. */
static void write_rows(struct worker *w, void *request)
{
    struct tables_request *r = request;
    bool                   is_lost = net.running->is_dying && net.model == MODEL_OUTAGES;

    for (struct cursor c = cursor_of(buffer_view(&r->rows)); !is_lost && cursor_left(&c) > 0;) {
        struct view        key = read_le_view(&c, 1), value = read_le_view(&c, 1);
        struct stored_row *row = find_row(key);

        if (key.len > sizeof(row->key) || value.len > sizeof(row->value))
            abort();
        net.running->disk.row_count += row->key_len == 0;
        memcpy(row->key, key.p, row->key_len = key.len);
        memcpy(row->value, value.p, row->value_len = value.len);
    }
    if (r->done)
        r->done(r->arg, is_lost ? ST_CLOSED : ST_OK, w);
    buffer_fini(&r->rows);
    free(r);
}

void tables_commit(UNUSED struct tables *t, struct tables_request *r, UNUSED struct mailbox *reply_to,
                   tables_done_fn *done, void *arg)
{
    r->done = done;
    r->arg = arg;
    process_post(write_rows, r);
}

void fed_row_put(UNUSED struct worker *w, struct view key, struct view value)
{
    struct tables_request *r = tables_request_new();

    tables_request_put(r, TABLES_FEDERATION, TABLES_ALWAYS, key, value);
    process_post(write_rows, r);
}
