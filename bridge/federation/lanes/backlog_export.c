/* backlog_export.c - reads the queues of all peers; see backlog_archive.h. */
#include "bridge/federation/lanes/backlog_archive.h"
#include "bridge/federation/peer.h"
#include "broker/core/broker.h"
#include "broker/core/durable/feed/big_message.h"
#include "broker/core/durable/shard_far_wait.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/os/store_clock.h"

enum { PIECE_BYTES = 32 * KIB }; /* with one more record of LANE_RECORD_MAX, a piece still fits into a Raft entry */

struct backlog_reader {
    struct durable       *durable;
    struct fed_peer      *peer;
    fed_backlog_piece_fn *fn;
    void                 *arg;
    struct buffer         answer, records, payload;
};

void fed_backlog_convert_times(struct lane_record *r, uint64_t (*convert)(uint64_t ms))
{
    uint64_t *times[] = { &r->gap.from_ms, &r->gap.to_ms, &r->deadline_ms, r->visited.len ? NULL : &r->time_ms };

    for (size_t i = 0; i < ARRAY_LEN(times); i++) {
        if (times[i] && *times[i])
            *times[i] = convert(*times[i]);
    }
}

/* The cursor is empty if no node has answered. */
static struct cursor ask_shard(const struct backlog_reader *reader, enum far_kind kind, struct buffer *bytes)
{
    (void)far_ask_and_wait(reader->durable, fed_peer_shard(reader->peer), kind, bytes);
    return cursor_of(buffer_view(bytes));
}

/* ST_NOT_FOUND: the message has left its queue meanwhile. */
static enum status read_payload(struct backlog_reader *reader, const struct lane_record *r)
{
    struct buffer bytes = { 0 };
    unsigned      found = BIG_PART;

    for (uint32_t index = 0; found == BIG_PART && buffer_len(&reader->payload) < r->parts_bytes; index++) {
        struct cursor c;

        buffer_clear(&bytes);
        put_le(&bytes, r->blob, 8);
        put_le(&bytes, index, 4);
        c = ask_shard(reader, FAR_BIG_PART, &bytes);
        found = cursor_left(&c) > 0 ? read_u8(&c) : BIG_PART_UNREADABLE;
        if (found == BIG_PART)
            buffer_append_view(&reader->payload, read_bytes(&c, cursor_left(&c)));
    }
    buffer_fini(&bytes);
    return found == BIG_PART ? ST_OK : found == BIG_PART_GONE ? ST_NOT_FOUND : ST_AGAIN;
}

/* Copies the records from *next on, and advances it. Those that were delivered during the export become a gap, which keeps the
 * numbers of the rest. The peer has them, so the link skips that gap. */
static bool copy_records(struct backlog_reader *reader, const struct lane_reading *reading, uint64_t *next)
{
    uint64_t           covered = *next - min_u64(reading->first, *next); /* by a gap that begins before *next */
    struct lane_record r;

    if (reading->first > *next) {
        lane_record_put(&reader->records, &(struct lane_record){ .gap = { .reason = GAP_LOST, .count = reading->first - *next } });
        *next = reading->first;
    }
    for (struct cursor c = cursor_of(reading->records); lane_record_next(&c, &r); covered = 0) {
        enum status st = r.parts_bytes ? read_payload(reader, &r) : ST_OK;

        if (st == ST_NOT_FOUND) {
            r = (struct lane_record){ .gap = lane_gap_of(&r, GAP_LOST) };
            buffer_clear(&reader->payload);
        } else if (st != ST_OK) {
            return false;
        }
        r.gap.count -= covered;
        r.blob = 0;
        fed_backlog_convert_times(&r, store_clock_to_unix_ms);
        lane_record_put(&reader->records, &r);
        *next += lane_record_span(&r);
    }
    return buffer_len(&reader->records) > 0;
}

static bool export_lane(struct backlog_reader *reader, enum lane lane, const struct lane_backlog *backlog)
{
    struct fed_backlog_piece piece = { .target = { .peer = reader->peer->id, .lane = lane } };

    piece.target.tracks_topics = fed_policy(reader->peer)->limits[lane].overflow == LANE_LATEST_PER_TOPIC;
    for (uint64_t next = backlog->head; next < backlog->next;) {
        struct lanes_state  state;
        struct lane_reading reading;
        struct cursor       c;

        buffer_clear(&reader->answer);
        buffer_clear(&reader->records);
        buffer_clear(&reader->payload);
        lanes_question_put(&reader->answer, reader->peer->id, lane, next, PIECE_BYTES);
        c = ask_shard(reader, FAR_LANES, &reader->answer);
        if (!lanes_state_get(&c, &state))
            return false;
        if (state.out[lane].head >= backlog->next)
            return true;
        reading = lane_reading_get(&c, &state);
        piece.first = next;
        piece.target.timeline = reading.timeline;
        if (!copy_records(reader, &reading, &next))
            return false;
        piece.records = buffer_view(&reader->records);
        piece.payload = buffer_view(&reader->payload);
        if (!reader->fn(reader->arg, &piece))
            return false;
    }
    return true;
}

static bool export_peer(struct backlog_reader *reader)
{
    struct fed_backlog_piece piece = { .target.peer = reader->peer->id };
    struct lanes_state       state;
    struct cursor            c;
    bool                     goes_on;

    buffer_clear(&reader->answer);
    lanes_history_question_put(&reader->answer, reader->peer->id);
    c = ask_shard(reader, FAR_LANES, &reader->answer);
    piece.state = buffer_view(&reader->answer);
    goes_on = lanes_state_get(&c, &state) && reader->fn(reader->arg, &piece);
    for (unsigned lane = 0; lane < LANES && goes_on; lane++)
        goes_on = export_lane(reader, (enum lane)lane, &state.out[lane]);
    return goes_on;
}

bool fed_backlog_export(struct broker *b, fed_backlog_piece_fn *fn, void *arg)
{
    struct backlog_reader reader = { .durable = b->durable, .fn = fn, .arg = arg };
    bool                  goes_on = true;

    FED_EACH_PEER(p)
    {
        reader.peer = p;
        goes_on = goes_on && export_peer(&reader);
    }
    buffer_fini(&reader.answer);
    buffer_fini(&reader.records);
    buffer_fini(&reader.payload);
    return goes_on;
}
