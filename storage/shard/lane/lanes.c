/* lanes.c - appending to lanes, reading them, and CMD_LANES. */
#include "storage/shard/lane/lanes.h"

#include "broker/lib/base/little_endian.h"
#include "storage/shard/lane/lane_rows.h"
#include "storage/shard/producers.h"

enum {
    TARGET_LANE = 3,
    TARGET_TRACKS = 1 << 2,
    TARGET_UNLESS = 1 << 3,
    TARGET_TIMELINE = 1 << 4,
    TARGET_LAYOUT = 1 << 5,
    QUESTION_HISTORY = 0x80,      /* in place of a lane */
    PROGRESS_BYTES = offsetof(struct lanes_progress, has_notes),
    TOPIC_WRITES_MAX = 100000,    /* an empty lane forgets its topics after so many, as a range deletion is costly */
};

/* ---- appending ---- */

void lane_target_put(struct buffer *b, const struct lane_target *t)
{
    put_le(b, t->peer, 8);
    put_le(b,
           t->lane | (t->tracks_topics ? TARGET_TRACKS : 0) | (t->unless_since[t->lane] ? TARGET_UNLESS : 0) |
               (t->timeline ? TARGET_TIMELINE : 0) | (t->layout ? TARGET_LAYOUT : 0),
           1);
    for (unsigned lane = 0; lane < LANES && t->unless_since[t->lane]; lane++) {
        if (t->layout || lane == t->lane)
            put_le(b, t->unless_since[lane], 6);
    }
    if (t->timeline)
        put_le(b, t->timeline, 6);
    if (t->layout)
        put_le(b, t->layout, 6);
}

bool lane_target_next(struct cursor *c, struct lane_target *out)
{
    unsigned flags;

    if (cursor_left(c) == 0)
        return false;
    *out = (struct lane_target){ .peer = read_le(c, 8) };
    flags = read_u8(c);
    out->lane = (enum lane)(flags & TARGET_LANE);
    out->tracks_topics = flags & TARGET_TRACKS;
    for (unsigned lane = 0; lane < LANES && flags & TARGET_UNLESS; lane++) {
        if (flags & TARGET_LAYOUT || lane == out->lane)
            out->unless_since[lane] = read_le(c, 6);
    }
    out->timeline = flags & TARGET_TIMELINE ? read_le(c, 6) : 0;
    out->layout = flags & TARGET_LAYOUT ? read_le(c, 6) : 0;
    return !cursor_failed(c) && out->lane < LANES;
}

uint64_t lane_targets_hash(struct view targets)
{
    struct lane_target t;
    uint64_t           hash = 0;

    for (struct cursor c = cursor_of(targets); lane_target_next(&c, &t);)
        hash += stable_hash((struct view){ (const char *)&t.peer, sizeof(t.peer) });
    return hash;
}

/* A run of nothing but gaps takes in the same kind of run before it, so that a full lane does not grow by its gap records. */
static void merge_gap_run(const struct lane_id *id, struct lane_backlog *backlog, struct lane_open_run *open)
{
    struct rows_iter  *it = lane_runs(id, open->first - 1);
    struct lane_run    last;
    struct lane_record r;

    if (lane_run_next(it, &last) && last.messages == 0) {
        struct cursor c = cursor_of(last.records);

        if (lane_record_next(&c, &r) && cursor_left(&c) == 0 && lane_gap_extend(&r.gap, &open->writer.open_gap)) {
            open->writer.open_gap = r.gap;
            open->writer.span = r.gap.count;
            open->first = last.first;
            lane_run_delete(id, backlog, &last);
        }
    }
    rows_iter_close(it);
}

static void write_open_run(struct shard *s, struct lane_open_run *open)
{
    struct lane_id       id = { s, open->peer, open->lane };
    struct lanes_state   state = lanes_load(s, open->peer);
    struct lane_backlog *backlog = &state.out[open->lane];

    if (open->writer.span > 0 && buffer_len(&open->writer.records) == 0 && backlog->head < backlog->next)
        merge_gap_run(&id, backlog, open);
    backlog->next = open->first + open->writer.span;
    backlog->topic_writes += open->topic_writes;
    backlog->bytes += open->parts_bytes;
    if (backlog->oldest_ms == 0)
        backlog->oldest_ms = open->writer.oldest_ms;
    if (backlog->unswept_ms == 0)
        backlog->unswept_ms = open->writer.oldest_ms;
    lane_run_write(&id, backlog, open->first, &open->writer);
    lanes_save(s, open->peer, &state);
    open->first = backlog->next;
    open->topic_writes = open->parts_bytes = 0;
    if (s->events.lane_appended)
        s->events.lane_appended(s->owner, s, open->peer);
}

void lanes_appends_finish(struct shard *s, struct lane_appends *appends)
{
    for (unsigned i = 0; i < appends->count; i++)
        write_open_run(s, &appends->runs[i]);
    appends->count = 0;
}

static struct lane_open_run *open_run(const struct lane_id *id, struct lane_appends *appends, uint64_t timeline,
                                      const struct lane_record *r)
{
    struct lanes_state state;

    for (unsigned i = 0; i < appends->count; i++) {
        if (appends->runs[i].peer == id->peer && appends->runs[i].lane == id->lane)
            return &appends->runs[i];
    }
    if (appends->count == LANE_OPEN_RUNS)
        lanes_appends_finish(id->shard, appends);
    state = lanes_load(id->shard, id->peer);
    if (timeline && lane_timeline_begin(id, &state, timeline, r->gap.count ? r->gap.from_ms : r->time_ms))
        lanes_save(id->shard, id->peer, &state);
    appends->runs[appends->count] = (struct lane_open_run){
        .peer = id->peer, .lane = id->lane, .first = state.out[id->lane].next, .layout = state.extension.layout
    };
    return &appends->runs[appends->count++];
}

static uint64_t layout_in_force(struct shard *s, const struct lane_appends *appends, uint64_t peer)
{
    for (unsigned i = 0; i < appends->count; i++) {
        if (appends->runs[i].peer == peer)
            return appends->runs[i].layout;
    }
    return lanes_load(s, peer).extension.layout;
}

static enum lane choose_lane(struct shard *s, const struct lane_appends *appends, const struct lane_target *t,
                             const struct lane_record *r)
{
    if (!t->layout || r->gap.count || LIKELY(t->layout == layout_in_force(s, appends, t->peer)))
        return t->lane;
    return lane_layout_find(lanes_layout_read(s, t->peer), r->topic, t->lane);
}

static bool has_newer_retained(struct shard *s, const struct lane_target *t, const struct lane_record *r)
{
    for (unsigned lane = 0; lane < LANES; lane++) {
        if (t->unless_since[lane] &&
            lane_topic_newest(&(struct lane_id){ s, t->peer, (enum lane)lane }, r) >= t->unless_since[lane])
            return true;
    }
    return false;
}

void lanes_append_record(struct shard *s, struct lane_appends *appends, const struct lane_target *t,
                         const struct lane_record *r)
{
    struct lane_id        id = { s, t->peer, choose_lane(s, appends, t, r) };
    struct lane_open_run *open = open_run(&id, appends, t->timeline, r);

    if (UNLIKELY(r->parts_bytes) && !lane_parts_hold(s, r)) {    /* the parts have waited too long for their record */
        struct lane_gap gap = lane_gap_of(r, GAP_TOO_LARGE);

        lane_writer_add_gap(&open->writer, &gap);
        return;
    }
    if (!r->gap.count && (r->retain || t->tracks_topics)) {
        lane_topic_note(&id, r, open->first + open->writer.span);
        open->topic_writes++;
    }
    open->parts_bytes += r->parts_bytes;
    lane_writer_add(&open->writer, r);
    if (buffer_len(&open->writer.records) >= LANE_RUN_BYTES)
        write_open_run(s, open);
}

void lanes_append(struct shard *s, struct lane_appends *appends, const struct pub_item *item)
{
    struct cursor      targets = cursor_of(item->lanes), c = cursor_of(item->lane_record);
    struct lane_target t;
    struct lane_record r;
    bool               holds_parts;

    if (!lane_record_next(&c, &r))
        return;
    holds_parts = UNLIKELY(r.parts_bytes) && lane_parts_hold(s, &r);    /* so that they go if no lane takes them */
    while (lane_target_next(&targets, &t)) {
        if (item->stream && !pub_is_result(item) && producers_is_replay(s, item->stream + t.peer, item->position))
            continue;
        if (r.gap.count || !has_newer_retained(s, &t, &r))
            lanes_append_record(s, appends, &t, &r);
    }
    if (holds_parts)
        lane_parts_release(s, &r);
}

/* ---- reading ---- */

void lanes_question_put(struct buffer *b, uint64_t peer, enum lane lane, uint64_t from, uint32_t max_bytes)
{
    put_le(b, peer, 8);
    put_le(b, lane, 1);
    put_le(b, from, 8);
    put_le(b, max_bytes, 4);
}

void lanes_history_question_put(struct buffer *b, uint64_t peer)
{
    put_le(b, peer, 8);
    put_le(b, QUESTION_HISTORY, 1);
    put_le(b, 0, 8);
    put_le(b, 0, 4);
}

/* Gaps are merged across `end`. */
static void put_record_before(struct buffer *answer, struct lane_record *r, uint64_t seq, uint64_t end)
{
    if (seq + lane_record_span(r) <= end) {
        buffer_append_view(answer, r->encoded);
        return;
    }
    r->gap.bytes = r->gap.bytes / r->gap.count * (end - seq);
    r->gap.count = end - seq;
    lane_record_put(answer, r);
}

/* Sequence numbers without a run were in a damaged block, which has been set aside. */
static void put_lost(struct buffer *answer, bool is_first, uint64_t from, struct lane_gap gap)
{
    gap.reason = GAP_LOST;
    if (is_first)
        put_le(answer, from, 8);
    lane_record_put(answer, &(struct lane_record){ .gap = gap });
}

/* `end` is at most the lane's next number. */
static void read_records(const struct lane_id *id, uint64_t from, uint64_t end, size_t max_bytes, struct buffer *answer)
{
    struct rows_iter  *it = lane_runs(id, from);
    size_t             start = buffer_len(answer);
    struct lane_run    run = { .first = 0 };
    struct lane_record r;
    uint64_t           seq = from, time_ms = 0;
    bool               is_full = false;

    while (!is_full) {
        bool          has_run = lane_run_next(it, &run);
        struct cursor c = cursor_of(has_run ? run.records : VIEW(""));

        if (!has_run || run.first > seq) {
            put_lost(answer, buffer_len(answer) == start, seq,
                     (struct lane_gap){ .count = (has_run ? min_u64(run.first, end) : end) - seq,
                                        .from_ms = time_ms,
                                        .to_ms = has_run && run.oldest_ms ? run.oldest_ms : id->shard->time_ms });
            break;
        }
        for (seq = run.first; !is_full && lane_record_next(&c, &r); seq += lane_record_span(&r)) {
            time_ms = r.gap.count ? r.gap.to_ms : r.time_ms;
            if (seq + lane_record_span(&r) <= from)
                continue;
            if (buffer_len(answer) == start)
                put_le(answer, seq, 8);
            put_record_before(answer, &r, seq, end);
            is_full = buffer_len(answer) - start >= max_bytes || seq + lane_record_span(&r) >= end || r.parts_bytes;
        }
    }
    rows_iter_close(it);
}

/* [timeline8] first8 records */
static void answer_reading(const struct lane_id *id, const struct lanes_state *state, uint64_t from, size_t max_bytes,
                           struct buffer *answer)
{
    uint64_t end = UINT64_MAX, fence = state->extension.fence[id->lane];

    if (state->extension.is_used)
        put_le(answer, lane_timeline_at(id, from, &end), 8);
    end = min_u64(end, state->out[id->lane].next);
    read_records(id, from, from < fence ? min_u64(end, fence) : end, max_bytes, answer);
}

struct lane_reading lane_reading_get(struct cursor *c, const struct lanes_state *state)
{
    struct lane_reading reading = { .timeline = state->extension.is_used ? read_le(c, 8) : 0 };

    reading.first = read_le(c, 8);
    reading.records = read_bytes(c, cursor_left(c));
    return reading;
}

void lanes_answer(struct shard *s, struct view question, struct buffer *answer)
{
    struct cursor      c = cursor_of(question);
    uint64_t           peer = read_le(&c, 8);
    unsigned           lane = read_u8(&c);
    uint64_t           from = read_le(&c, 8);
    size_t             max_bytes = (size_t)min_u64(read_le(&c, 4), MIB);
    struct lanes_state state;

    if (cursor_failed(&c) || (lane >= LANES && lane != QUESTION_HISTORY))
        return;
    state = lanes_load(s, peer);
    lanes_state_put(answer, &state);
    if (lane == QUESTION_HISTORY) {
        lanes_history_put(s, peer, answer);
        return;
    }
    from = max_u64(from, state.out[lane].head);
    if (max_bytes > 0 && from < state.out[lane].next)
        answer_reading(&(struct lane_id){ s, peer, (enum lane)lane }, &state, from, max_bytes, answer);
}

/* ---- CMD_LANES: kind1 operation1 peer8, then owner8 limits [timeline6 lists1], progress [notes receipts], or timeline6 layouts ---- */

void lanes_begin_command(struct buffer *b, enum lanes_operation operation, uint64_t peer)
{
    put_le(b, CMD_LANES, 1);
    put_le(b, operation, 1);
    put_le(b, peer, 8);
}

static void put_limits(struct buffer *b, uint64_t owner, const struct lane_limits limits[LANES])
{
    put_le(b, owner, 8);
    for (unsigned lane = 0; lane < LANES; lane++) {
        put_le(b, limits[lane].max_bytes, 8);
        put_le(b, limits[lane].max_age_ms, 8);
        put_le(b, limits[lane].overflow, 1);
    }
}

void lanes_extended_put(struct buffer *b, uint64_t peer, uint64_t owner, const struct lane_limits limits[LANES],
                        uint64_t timeline, bool lists_drops)
{
    lanes_begin_command(b, OP_EXTENDED, peer);
    put_limits(b, owner, limits);
    put_le(b, timeline, 6);
    put_le(b, lists_drops, 1);
}

void lanes_commit_put(struct buffer *b, uint64_t peer, const struct lanes_progress *progress)
{
    lanes_begin_command(b, OP_COMMIT, peer);
    buffer_append(b, progress, PROGRESS_BYTES);
    if (!progress->has_notes)
        return;
    buffer_append(b, &progress->notes, sizeof(progress->notes));
    if (progress->receipts.len > 0)
        buffer_append_view(b, progress->receipts);
}

void lanes_layout_put(struct buffer *b, uint64_t peer, uint64_t timeline, struct view wanted, struct view earlier)
{
    lanes_begin_command(b, OP_LAYOUT, peer);
    put_le(b, timeline, 6);
    put_le_view(b, wanted, 4);
    put_le_view(b, earlier.len ? earlier : VIEW(""), 4);
}

static enum status apply_layout(struct shard *s, uint64_t peer, struct lanes_state *state, struct cursor *body)
{
    uint64_t    timeline = read_le(body, 6);
    struct view wanted = read_le_view(body, 4), earlier = read_le_view(body, 4);

    if (cursor_failed(body) || timeline == 0 || wanted.len == 0)
        return ST_INVALID;
    lanes_extend(s, peer, state, timeline);
    lanes_change_layout(s, peer, state, wanted, earlier);
    return ST_OK;
}

struct drops {
    uint64_t      for_size, for_age;
    struct buffer listed;
};

static enum status apply_open_or_limit(struct shard *s, uint64_t peer, struct lanes_state *state, struct cursor *body,
                                       bool is_extended, struct drops *drops)
{
    uint64_t           owner = read_le(body, 8);
    struct lane_limits limits[LANES];
    uint64_t           timeline;
    bool               lists_drops;

    for (unsigned lane = 0; lane < LANES; lane++) {
        limits[lane].max_bytes = read_le(body, 8);
        limits[lane].max_age_ms = read_le(body, 8);
        limits[lane].overflow = (enum lane_overflow)read_u8(body);
    }
    timeline = is_extended ? read_le(body, 6) : 0;
    lists_drops = is_extended && read_u8(body);
    if (cursor_failed(body))
        return ST_INVALID;
    if (timeline)
        lanes_extend(s, peer, state, timeline);
    if (owner)
        state->owner = owner;
    if (state->incarnation == 0)
        state->incarnation = owner;
    for (unsigned lane = 0; lane < LANES; lane++) {
        struct lane_backlog *backlog = &state->out[lane];
        uint64_t             before = backlog->messages;
        uint64_t            *count = lane_exceeds(backlog, &limits[lane], 0) ? &drops->for_size : &drops->for_age;

        lane_apply_limits(&(struct lane_id){ s, peer, (enum lane)lane }, backlog, &limits[lane], s->time_ms,
                          lists_drops ? &drops->listed : NULL);
        *count += before - backlog->messages;
    }
    return ST_OK;
}

/* Releasing a blob reads and writes rows, so the run's records are copied if they have one. */
static void delete_acked_run(const struct lane_id *id, struct lane_backlog *backlog, const struct lane_run *run)
{
    struct buffer      in_parts = { 0 };
    struct lane_record r;

    for (struct cursor c = cursor_of(run->records); lane_record_next(&c, &r);) {
        if (UNLIKELY(r.parts_bytes))
            buffer_append_view(&in_parts, r.encoded);
    }
    lane_run_delete(id, backlog, run);
    for (struct cursor c = cursor_of(buffer_view(&in_parts)); lane_record_next(&c, &r);) {
        lane_parts_release(id->shard, &r);
        backlog->bytes -= r.parts_bytes;
    }
    buffer_fini(&in_parts);
}

/* False: there was nothing to trim. */
static bool trim(const struct lane_id *id, struct lane_backlog *backlog, uint64_t acked)
{
    struct rows_iter *it;
    struct lane_run   run;

    if (acked < backlog->head || acked >= backlog->next)
        return false;
    it = lane_runs(id, backlog->head);
    while (lane_run_next(it, &run) && run.last <= acked)
        delete_acked_run(id, backlog, &run);
    rows_iter_close(it);
    backlog->head = acked + 1;
    if (backlog->head == backlog->next) /* lost runs were never subtracted */
        backlog->messages = backlog->bytes = 0;
    lane_find_oldest(id, backlog);
    return true;
}

static bool read_progress(struct cursor *body, struct lanes_progress *progress)
{
    *progress = (struct lanes_progress){ .owner = 0 };
    if (!cursor_need(body, PROGRESS_BYTES))
        return false;
    memcpy(progress, read_bytes(body, PROGRESS_BYTES).p, PROGRESS_BYTES);
    progress->in.incarnation_changes &= INT64_MAX;
    progress->has_notes = cursor_left(body) > 0;
    if (progress->has_notes && cursor_need(body, sizeof(progress->notes)))
        memcpy(&progress->notes, read_bytes(body, sizeof(progress->notes)).p, sizeof(progress->notes));
    progress->receipts = read_bytes(body, cursor_left(body));
    return !cursor_failed(body);
}

static enum status apply_commit(struct shard *s, uint64_t peer, struct lanes_state *state, struct cursor *body)
{
    struct lanes_progress progress;

    if (!read_progress(body, &progress))
        return ST_INVALID;
    if (progress.owner != state->owner)
        return ST_EXISTS;
    state->incarnation = progress.incarnation;
    state->in = progress.in;
    if (progress.has_notes && state->extension.is_used) {
        state->extension.notes = progress.notes;
        lanes_add_receipts(s, peer, progress.receipts);
    }
    for (unsigned lane = 0; lane < LANES; lane++) {
        struct lane_id       id = { s, peer, (enum lane)lane };
        struct lane_backlog *backlog = &state->out[lane];

        if (trim(&id, backlog, progress.acked[lane]) && state->extension.is_used)
            state->extension.trimmed_ms = s->time_ms;
        if (backlog->head == backlog->next && backlog->topic_writes > TOPIC_WRITES_MAX && state->in.synced) {
            lane_topics_forget(&id);
            backlog->topic_writes = 0;
        }
    }
    return ST_OK;
}

void lanes_apply(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    unsigned           operation = read_u8(body);
    uint64_t           peer = read_le(body, 8);
    struct lanes_state state = lanes_load(s, peer);
    struct drops       drops = { .for_size = 0 };

    (void)at;
    if (operation == OP_OPEN || operation == OP_LIMIT || operation == OP_EXTENDED)
        out->status = apply_open_or_limit(s, peer, &state, body, operation == OP_EXTENDED, &drops);
    else if (operation == OP_LAYOUT)
        out->status = apply_layout(s, peer, &state, body);
    else if (operation == OP_IMPORT_STATE)
        out->status = lanes_apply_import_state(s, peer, &state, body);
    else if (operation == OP_IMPORT_RECORDS)
        out->status = lanes_apply_import_records(s, peer, &state, body, &out->value);
    else
        out->status = operation == OP_COMMIT ? apply_commit(s, peer, &state, body) : ST_UNSUPPORTED;
    if (out->status == ST_OK)
        lanes_save(s, peer, &state);
    if (out->status == ST_OK && out->more)
        lanes_state_put(out->more, &state);
    if (out->status == ST_OK && out->more && operation == OP_LAYOUT) {
        buffer_append_view(out->more, lanes_layout_read(s, peer));
    } else if (out->status == ST_OK && out->more && operation != OP_COMMIT) {
        put_le(out->more, drops.for_size, 8);
        put_le(out->more, drops.for_age, 8);
        buffer_append_view(out->more, buffer_view(&drops.listed));
    }
    buffer_fini(&drops.listed);
}
