/* unread_retention.c - see unread_retention.h. */
#include "broker/core/durable/stream/unread_retention.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/stream/collection_survey.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/store/durable_store.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/client/client_shard.h"

constexpr uint64_t PERIOD_MS = 60'000;
constexpr uint64_t SHORT_DISK_PERIOD_MS = 3000;
constexpr uint64_t RETURN_MS = 3'600'000; /* after a start, for readers without a durable session */

struct old_part {
    uint64_t fid;
    uint64_t floor, last_old;
    uint64_t last_read; /* by all durable readers that have answered; at most last_old */
    uint16_t shard;
};

/* One stream's indexes that have old messages, in the shards that this node leads. */
struct old_stream {
    unsigned        waiting;
    bool            has_failed;
    unsigned        count;
    struct old_part parts[];
};

struct readers_question {
    struct far_question question;
    struct old_stream  *stream;
};

static unsigned streams_under_way;

static bool is_disk_short(const struct worker *w)
{
    return disk_reserve_is_short(&w->broker->durable->disk->reserve);
}

static void propose_trim(struct worker *w, const struct old_part *part)
{
    bool                    drops_unread = part->last_read < part->last_old && is_disk_short(w);
    struct durable_request *r;

    if (part->last_read <= part->floor && !drops_unread)
        return;
    r = durable_request_new(part->shard, nullptr);
    trim_begin(durable_command(r));
    trim_add(&r->commands, &(struct trim_item){ part->fid, part->last_read, TRIM_RETENTION });
    if (drops_unread)
        trim_add(&r->commands, &(struct trim_item){ part->fid, part->last_old, TRIM_QUOTA });
    durable_propose(w, r);
}

static void release_stream(struct worker *w, struct old_stream *stream)
{
    if (--stream->waiting > 0)
        return;
    for (unsigned i = 0; i < stream->count && !stream->has_failed && stream_worker_of(w); i++)
        propose_trim(w, &stream->parts[i]);
    streams_under_way--;
    free(stream);
}

static void on_readers(struct far_question *question, struct worker *w)
{
    struct readers_question *q = CONTAINER_OF(question, struct readers_question, question);
    struct cursor            answer = cursor_of(far_answered(question));

    for (struct old_part *part = q->stream->parts; part < q->stream->parts + q->stream->count; part++) {
        bool     has_readers = read_u8(&answer) != READERS_NONE;
        uint64_t lowest = read_le(&answer, 8);

        part->last_read = has_readers ? min_u64(part->last_read, lowest) : part->last_read;
    }
    q->stream->has_failed |= cursor_failed(&answer);
    release_stream(w, q->stream);
    buffer_fini(&question->bytes);
    free(q);
}

static void ask_readers(struct worker *w, struct old_stream *stream, uint16_t client_shard)
{
    struct readers_question *q = mem_zalloc(sizeof(*q));

    q->stream = stream;
    stream->waiting++;
    session_ask_begin(&q->question, client_shard, ASK_READERS, on_readers);
    for (unsigned i = 0; i < stream->count; i++) {
        put_le(&q->question.bytes, stream->parts[i].shard, 2);
        put_le(&q->question.bytes, stream->parts[i].fid, 8);
    }
    far_ask(w, &q->question);
}

/* The stream may have got a written retention during the survey. */
static void on_surveyed(void *, struct worker *w, const struct survey *s)
{
    const struct durable *d = w->broker->durable;
    struct old_stream    *stream = mem_zalloc(sizeof(*stream) + s->count * sizeof(stream->parts[0]));
    bool                  is_current = stream_worker_of(w) && !atomic_load(&s->collection->is_outdated);

    stream->waiting = 1;
    for (const struct surveyed_place *p = s->places; is_current && p < s->places + s->count; p++) {
        if (p->figures.fid && p->start > p->figures.floor + 1 && cluster_leads(d->cluster, p->shard))
            stream->parts[stream->count++] = (struct old_part){ p->figures.fid, p->figures.floor, p->start - 1, p->start - 1, p->shard };
    }
    for (uint16_t c = 0; stream->count > 0 && c < d->placement.shards; c++)
        ask_readers(w, stream, c);
    release_stream(w, stream);
}

void unread_retention_tick(struct worker *w)
{
    static uint64_t        looked_ms;
    bool                   is_short = is_disk_short(w);
    uint64_t               now_ms = clock_monotonic_ms(), unix_ms = clock_unix_ms();
    struct collection_list all;

    if (streams_under_way > 0 || now_ms - looked_ms < (is_short ? SHORT_DISK_PERIOD_MS : PERIOD_MS) ||
        (!is_short && now_ms - w->broker->started_ms < RETURN_MS) || disk_has_failed())
        return;
    looked_ms = now_ms;
    all = collections_list(w->broker);
    for (size_t i = 0; i < all.count; i++) {
        const struct collection_rules *rules = &all.items[i]->rules;

        if (!(rules->flags & COLLECTION_KEEPS_UNREAD) || unix_ms <= rules->retention_ms)
            continue;
        streams_under_way++;
        collection_survey(w, all.items[i], (struct survey_wish){ .from_us = (unix_ms - rules->retention_ms) * 1000 }, on_surveyed, nullptr);
    }
    collection_list_fini(&all);
}
