/* index.c - PUB: once per number, once per filter, in order. */
#include "storage/shard/index.h"

#include <stdlib.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/bodies.h"
#include "storage/shard/collection/annex.h"
#include "storage/shard/collection/last_values.h"
#include "storage/shard/copies.h"
#include "storage/shard/delayed.h"
#include "storage/shard/lane/lanes.h"
#include "storage/shard/producers.h"
#include "storage/shard/qos0.h"
#include "storage/shard/receipts.h"
#include "storage/shard/retained.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_store.h"

enum {
    TAIL_ROOM_MIN = 4,
    ENTRY_MESSAGES_MAX = 65536,
    DROPPED_MAX = 8,    /* times the limit: messages that were dropped and lie behind one that stays */
};

/* ---- tails ---- */

static size_t tail_memory(const struct tail *tail)
{
    return sizeof(*tail) + tail->room * sizeof(tail->ring[0]);
}

static struct tail *tail_grown(struct index *ix, struct tail *old)
{
    uint32_t     room = old ? old->room * 2 : TAIL_ROOM_MIN;
    struct tail *tail = mem_alloc(sizeof(*tail) + room * sizeof(tail->ring[0]));

    *tail = (struct tail){ .room = room };
    ix->tail_bytes += tail_memory(tail);
    if (!old)
        return tail;
    for (uint32_t i = 0; i < old->count; i++)
        tail->ring[i] = tail_get(old, i);
    tail->count = old->count;
    tail->bytes = old->bytes;
    tail->shares = old->shares;
    ix->tail_bytes -= tail_memory(old);
    free(old);
    return tail;
}

static void tail_push(struct index *ix, struct filter *f, struct stored *m)
{
    struct tail *tail = f->tail;

    if (!tail || tail->count == tail->room)
        tail = f->tail = tail_grown(ix, tail);
    tail->ring[(tail->first + tail->count++) & (tail->room - 1)] = stored_ref(m);
    tail->bytes += m->size;
    ix->stored_bytes += m->size;
}

static void tail_pop(struct index *ix, struct tail *tail)
{
    struct stored *m = tail_get(tail, 0);

    tail->first++;
    tail->count--;
    tail->bytes -= m->size;
    ix->stored_bytes -= m->size;
    ix->tail_bytes -= stored_unref(m);
}

/* Without accounts: of the frozen, and at the end. */
static void tail_free(struct tail *tail)
{
    for (uint32_t i = 0; i < tail->count; i++)
        (void)stored_unref(tail_get(tail, i));
    free(tail);
}

/* Ordinal of the oldest one in the tail; head + 1 when it is empty. */
static uint64_t tail_first_n(const struct filter *f)
{
    return f->head + 1 - (f->tail ? f->tail->count : 0);
}

static void tail_drop_below(struct index *ix, struct filter *f, uint64_t floor)
{
    uint64_t n = tail_first_n(f);

    if (!f->tail)
        return;
    for (; f->tail->count > 0 && n <= floor; n++)
        tail_pop(ix, f->tail);
    if (f->tail->count == 0) {
        ix->tail_bytes -= tail_memory(f->tail);
        free(f->tail);
        f->tail = NULL;
    }
}

void index_reclaim(struct shard *s, struct filter *f)
{
    uint64_t floor = filter_dense_floor(&s->filters, f);

    tail_drop_below(&s->index, f, floor);
    if (f->run_last && floor >= f->run_last)
        runs_reclaim(s, f);
    blobs_unlink(s, f);
    if (f->is_collection)
        collection_reclaim(s, f);
}

void index_drop_filter(struct shard *s, struct filter *f)
{
    f->floor = f->head;
    tail_drop_below(&s->index, f, f->floor);
    if (f->run_last)
        runs_reclaim(s, f);
    blobs_unlink(s, f);
}

/* ---- appending ---- */

uint64_t index_next_seq(struct shard *s, const struct apply_context *at)
{
    if (s->entry_index != at->index) {
        s->entry_index = at->index;
        s->entry_messages = 0;
    }
    assert(s->entry_messages < ENTRY_MESSAGES_MAX);    /* an entry of 1 MiB has no room for more */
    return at->index << 16 | s->entry_messages++;
}

static void tell_dropping(struct shard *s, const struct filter *f, uint64_t from, uint64_t to)
{
    if (s->events.dropping && from > 0 && from <= to)
        s->events.dropping(s->owner, s, f->fid, from, to, TRIM_QUEUE_FULL);
}

static bool drop_oldest_qos0(struct shard *s, struct filter *f)
{
    uint64_t n = qos0_oldest(&s->filters, f);

    tell_dropping(s, f, n, n);
    return qos0_drop_oldest(&s->filters, f);
}

/* The oldest of QoS 0, then the oldest (§10). A message that nobody takes does not keep any number of dropped ones on disk. */
static uint64_t drop_to_length(struct shard *s, struct filter *f, uint32_t max_len)
{
    struct filters *fs = &s->filters;
    uint64_t        gaps = qos0_dropped(fs, f, 0);
    uint64_t        left = f->head - f->floor - gaps;
    uint64_t        dropped = 0, oldest = 0, floor;

    for (; left > max_len && drop_oldest_qos0(s, f); left--)
        dropped++;
    if (left > max_len)
        oldest = left - max_len;
    else if (gaps + dropped > (uint64_t)max_len * DROPPED_MAX)
        oldest = 1;
    floor = qos0_floor_behind(fs, f, oldest);
    tell_dropping(s, f, f->floor + 1, floor);
    return dropped + filter_raise_floor(s, f, floor);
}

/* §5.1: PUB itself keeps the length, when all who want the filter have a limit. */
static void keep_length(struct shard *s, struct filter *f, const struct stored *newest)
{
    uint32_t max_len = filter_max_len(f);
    uint64_t dropped;

    if (!max_len)
        return;
    if (newest->flags & STORED_YIELDS && f->kind == KIND_PLAIN)
        qos0_mark_head(&s->filters, f);
    if (f->head - f->floor <= max_len)
        return;
    dropped = drop_to_length(s, f, max_len);
    if (dropped == 0)
        return;
    f->trimmed_by = TRIM_QUEUE_FULL;
    if (s->events.dropped)
        s->events.dropped(s->owner, s, TRIM_QUEUE_FULL, dropped);
}

static void append(struct shard *s, struct filter *f, struct stored *m, bool shares)
{
    if (f->head == f->floor)
        f->oldest_s = (uint32_t)(m->time_ms / 1000);
    f->head++;
    f->kept_bytes += stored_weight(m);
    s->filters.kept_bytes += stored_weight(m);
    if (UNLIKELY(filter_is_last_value(f))) {
        last_values_append(s, f, m);
    } else {
        tail_push(&s->index, f, m);
        f->tail->shares |= shares;
    }
    filters_touch(&s->filters, f);
    if (UNLIKELY(m->flags & STORED_BLOB))
        blobs_link(s, f, m);
    if (f->watchers && s->events.appended)
        s->events.appended(s->owner, s, f->fid, f->head, m->message, m->deadline_ms);
    if (f->is_collection)
        collection_appended(s, f);
    else
        keep_length(s, f, m);
}

static bool has_expired(const struct stored_message *m, uint64_t time_ms)
{
    return m->deadline_ms && m->deadline_ms <= time_ms;
}

/* A group that was not in the log when its origin routed the message got it from memory, although it is here now. */
static bool is_served(const struct filter *f, struct view served)
{
    return (f->kind == KIND_SHARED || f->is_collection) && pub_groups_have(served, stable_hash(filter_text(f)));
}

/* §4: QoS 0 where somebody keeps it. A group's comes from memory. */
static bool takes(struct filter *f, const struct stored_message *m, struct view served)
{
    if (f->is_collection)
        return !(collection_index_of(f)->rules.flags & (COLLECTION_DEAD_LETTERS | COLLECTION_PARTS));
    if (UNLIKELY(filter_is_left(f)) || (served.len && is_served(f, served)))
        return false;
    if (m->flags & STORED_QOS && m->flags & STORED_SERVED)
        return f->kind != KIND_PLAIN;
    if (m->flags & STORED_QOS)
        return LIKELY(!(m->flags & STORED_ONLY_RETAINED)) || f->kind != KIND_PLAIN || (filter_wants(f) & WANTS_QOS12);
    return (filter_wants(f) & WANTS_QOS0) || (m->flags & STORED_KEPT && f->kind != KIND_SHARED);
}

struct recipients {
    struct view groups;
    bool        only_groups; /* `groups` names the only filters that get it, instead of those that have it already */
    bool        is_due;      /* it was delayed */
};

static bool names_parts_stream(bool only_groups, struct view groups)
{
    return UNLIKELY(only_groups) && pub_groups_have(groups, stable_hash(VIEW(PARTS_TEXT)));
}

/* A dead letter that returns to its queue does not replace a newer value. */
static bool is_recipient(struct shard *s, struct filter *f, const struct stored_message *m, const struct recipients *r)
{
    if (LIKELY(!r->only_groups))
        return takes(f, m, r->groups);
    return is_served(f, r->groups) && !(filter_is_last_value(f) && last_values_has_newer(s, f, m));
}

/* With a time stamp if a stream or a queue takes it. */
static struct stored *stored_for(struct shard *s, const struct apply_context *at, struct stored_message m, uint64_t seq,
                                 struct filter *const *found, size_t count, const struct recipients *r)
{
    uint64_t last_us = 0;
    bool     is_collected = false;

    for (size_t i = 0; s->filters.collection_count > 0 && i < count; i++) {
        if (found[i]->is_collection && is_recipient(s, found[i], &m, r)) {
            last_us = max_u64(last_us, collection_index_of(found[i])->last_us);
            is_collected = true;
        }
    }
    if (is_collected)
        collection_stamp(s, at, &m, last_us, r->is_due);
    return stored_new(&m, seq);
}

static enum pub_result index_for(struct shard *s, const struct apply_context *at, const struct stored_message *m,
                                 const struct recipients *r)
{
    struct filter *const *found = NULL;
    uint64_t              seq = index_next_seq(s, at);
    bool                  is_retained = !r->only_groups && retained_wants(m);
    size_t                count, indexed = 0;
    struct stored        *one;

    /* [MQTT-3.3.2-5]. A message that the default expiry has ended goes on to its readers, which count the loss. */
    if (has_expired(m, at->time_ms) && !m->has_default_expiry)
        return PUB_NOBODY;
    count = match_topic(&s->filters.match,
                        names_parts_stream(r->only_groups, r->groups) ? VIEW(PARTS_FILTER) : m->topic, &found);
    if (count == 0 && !is_retained)
        return PUB_NOBODY;

    one = stored_for(s, at, *m, seq, found, count, r);
    s->index.tail_bytes += stored_memory(one);
    for (size_t i = 0; i < count; i++) {
        if (is_recipient(s, found[i], m, r)) {
            append(s, found[i], one, count > 1);
            indexed++;
        }
    }
    if (is_retained)
        retained_set(s, m, one);
    s->index.tail_bytes -= stored_unref(one);
    return indexed || (is_retained && stored_has_payload(m)) ? PUB_STORED : PUB_NOBODY;
}

enum pub_result index_message(struct shard *s, const struct apply_context *at, const struct stored_message *m,
                              struct view served)
{
    return index_for(s, at, m, &(struct recipients){ .groups = served, .is_due = true });
}

/* ---- PAD: kind1 fid8 n8 ---- */

void pad_put(struct buffer *b, uint64_t fid, uint64_t n)
{
    put_le(b, CMD_PAD, 1);
    put_le(b, fid, 8);
    put_le(b, n, 8);
}

void index_pad(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    const struct stored_message filler = { .flags = 1, .deadline_ms = 1, .time_ms = at->time_ms, .topic = VIEW("$lost") };
    struct filter              *f = filters_find(&s->filters, read_le(body, 8));
    uint64_t                    n = read_le(body, 8);

    if (cursor_failed(body) || cursor_left(body) > 0 || at->position > 0) { /* one an entry: index_next_seq() */
        out->status = ST_INVALID;
        return;
    }
    for (; f && f->kind == KIND_PLAIN && f->head < n && out->value < PAD_MAX; out->value++) {
        struct stored *one = stored_new(&filler, index_next_seq(s, at));

        s->index.tail_bytes += stored_memory(one);
        append(s, f, one, false);
        s->index.tail_bytes -= stored_unref(one);
    }
}

/* ---- PUB ---- */

static enum pub_result take_item(struct shard *s, const struct apply_context *at, const struct pub_item *item)
{
    enum pub_result receipt = PUB_NOBODY;

    if (UNLIKELY(item->stream) && !pub_is_result(item) && producers_is_replay(s, item->stream, item->position))
        return PUB_DUPLICATE;
    if (item->flags & PUB_RECEIPT)
        receipt = receipts_take(s, at, item);
    else if (item->fence && !receipts_pass_fence(s, at, item))
        return PUB_FENCED;
    if (receipt != PUB_NOBODY || (item->flags & PUB_RECEIPT_ONLY))
        return receipt;
    if (item->flags & PUB_DUE)
        return delayed_put(s, at, item);
    return index_for(s, at, &item->message, &(struct recipients){ .groups = item->groups, .only_groups = item->flags & PUB_ONLY_GROUPS });
}

/* What nobody came to name, since nobody wants the message or it was there before, goes at once. */
static enum pub_result apply_item(struct shard *s, const struct apply_context *at, const struct pub_item *item)
{
    enum pub_result result;

    if (LIKELY(!(item->message.flags & STORED_BLOB)))
        return take_item(s, at, item);
    if (!blobs_hold(s, &item->message))
        return PUB_FENCED;
    result = take_item(s, at, item);
    blobs_let_go(s, &item->message);
    return result;
}

/* For who publishes on a node without the shard: there nobody knows whether the topic has one. */
static uint8_t apply_replacing(struct shard *s, const struct apply_context *at, struct pub_item *item)
{
    bool refused = item->flags & PUB_REPLACES && retained_wants(&item->message) && stored_has_payload(&item->message) &&
                   !retained_has(s, item->message.topic);

    if (refused)
        item->message.flags |= STORED_UNRETAINED;
    return (uint8_t)(apply_item(s, at, item) | (refused ? PUB_UNRETAINED : 0));
}

/* One from a former owner of the session is fenced: the next owner appends the message when the client sends it again. */
static uint8_t apply_to_lanes(struct shard *s, const struct apply_context *at, const struct pub_item *item,
                              struct lane_appends *appends)
{
    enum pub_result receipt = PUB_NOBODY;

    if (item->flags & PUB_RECEIPT)
        receipt = item->flags & PUB_RECEIPT_ONLY ? receipts_check(s, item) : receipts_take(s, at, item);
    else if (item->fence && !receipts_pass_fence(s, at, item))
        return PUB_FENCED;
    if (receipt != PUB_NOBODY)
        return (uint8_t)receipt;
    lanes_append(s, appends, item);
    return PUB_STORED;
}

/* Only the rows of former members keep the filter. */
static bool has_ended(struct filter *group)
{
    const struct want *own = filter_find_want(group, CLIENT_SHARD_GROUP);

    return own && own->wants == WANTS_LEFT;
}

/* Which shared groups have it: its origin may not know them yet, and leaves them to the log. */
static void tell_groups(struct shard *s, const struct pub_item *item, unsigned number, struct buffer *out)
{
    struct filter *const *found = NULL;
    size_t                count = 0;

    if (s->filters.shared_count > 0 && !(item->flags & PUB_RECEIPT_ONLY) &&
        !names_parts_stream(item->flags & PUB_ONLY_GROUPS, item->groups))
        count = match_topic(&s->filters.match, item->message.topic, &found);
    for (size_t i = 0; i < count; i++) {
        if (found[i]->kind != KIND_SHARED || has_ended(found[i]) || !takes(found[i], &item->message, item->groups))
            continue;
        put_le(out, number, 4);
        put_le(out, stable_hash(filter_text(found[i])), 8);
    }
}

/* Returns the item's result. For a repeated batch, the ID also reveals a duplicate. */
static uint8_t tell_message_id(struct shard *s, const struct pub_item *item, unsigned number, uint8_t result,
                               struct buffer *out)
{
    struct message_id id = receipts_message_id(s, item);

    if (id.time_ms == item->id.time_ms && id.nonce == item->id.nonce)
        return result;
    pub_id_put(out, number, id);
    return id.time_ms && result == PUB_STORED ? PUB_DUPLICATE : result;
}

static bool all_items_good(struct cursor body)
{
    struct pub_item item;

    while (pub_next(&body, &item)) {}
    return !cursor_failed(&body);
}

void index_pub(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct producer who;
    struct pub_item item;
    struct buffer   groups;
    uint64_t        number;
    uint64_t        arrival = s->arrival;
    unsigned        count = 0;
    struct lane_appends appends;

    if (!pub_get(body, &who, &number) || !all_items_good(*body)) {
        out->status = ST_INVALID;
        return;
    }
    out->value = producers_take(s, at, &who, number);    /* H5 */
    if (out->value == PUB_GAP || (out->value == PUB_ALREADY && !out->more))
        return;
    buffer_init(&groups);
    appends.count = 0;
    for (; pub_next(body, &item); count++) {
        uint8_t result = PUB_STORED;

        if (out->value == PUB_APPLIED && item.message.arrival)
            item.message.arrival = producers_take_arrival(s, at, item.message.arrival);
        if (out->value == PUB_APPLIED)
            result = item.lanes.len ? apply_to_lanes(s, at, &item, &appends) : apply_replacing(s, at, &item);
        else if (item.fence && receipts_is_fenced(s, &item))    /* it may have been fenced the first time, too */
            result = PUB_FENCED;
        if (!out->more)
            continue;
        if (item.id.time_ms && (out->value == PUB_ALREADY || (result & ~PUB_UNRETAINED) == PUB_DUPLICATE))
            result = tell_message_id(s, &item, count, result, &groups);
        put_le(out->more, result, 1);
        if (item.flags & PUB_ASKS_GROUPS && (result & ~PUB_UNRETAINED) == PUB_STORED)
            tell_groups(s, &item, count, &groups);
    }
    s->published += count;
    if (s->arrival != arrival)
        producers_save_arrival(s);
    lanes_appends_finish(s, &appends);
    if (out->more)
        buffer_append_view(out->more, buffer_view(&groups));
    if (out->more && s->arrival > 0)
        pub_arrival_put(out->more, s->arrival);
    buffer_fini(&groups);
}

uint64_t shard_published_count(const struct shard *s)
{
    return s->published;
}

/* ---- checkpoint ---- */

static int by_fid(const void *a, const void *b)
{
    const struct frozen_tail *x = a;
    const struct frozen_tail *y = b;

    return (x->fid > y->fid) - (x->fid < y->fid);
}

bool index_has_tails(const struct shard *s)
{
    for (size_t i = 0; i < s->filters.touched_count; i++) {
        const struct filter *f = filters_find(&s->filters, s->filters.touched[i]);

        if (f && f->tail)
            return true;
    }
    return false;
}

/* Streams and queues are searched by their stamps, which never fall. */
static uint64_t newest_ms_of(const struct filter *f)
{
    const struct stored *newest = tail_get(f->tail, f->tail->count - 1);

    return f->is_collection ? annex_of_message(newest->message).ts_us / 1000 : newest->time_ms;
}

/* The rows of a touched filter, and its tail if it has one. */
static void freeze_filter(struct shard *s, struct filter *f, void *generation)
{
    struct index *ix = &s->index;

    filter_write_rows(s, f);
    if (!f->tail)
        return;
    ix->frozen[ix->frozen_count++] = (struct frozen_tail){ f->fid, tail_first_n(f), f->tail, f->is_collection };
    runs_add(s, f, *(uint32_t *)generation,
             &(struct run){ .n_first = tail_first_n(f),
                            .n_last = f->head,
                            .bytes = f->tail->bytes,
                            .newest_ms = newest_ms_of(f),
                            .shares = f->tail->shares });
    f->tail = NULL;
}

/* A tail in memory belongs to a touched filter: what was appended since the last freeze. */
void index_freeze(struct shard *s, uint32_t generation)
{
    struct index *ix = &s->index;

    assert(!ix->frozen);
    ix->frozen = mem_alloc((s->filters.touched_count + 1) * sizeof(*ix->frozen));
    ix->frozen_count = 0;
    filters_take_touched(s, freeze_filter, &generation);
    qsort(ix->frozen, ix->frozen_count, sizeof(*ix->frozen), by_fid);
    ix->tail_bytes = 0;
    ix->stored_bytes = 0;
}

void index_drop_frozen(struct shard *s)
{
    struct index *ix = &s->index;

    for (size_t i = 0; i < ix->frozen_count; i++)
        tail_free(ix->frozen[i].tail);
    free(ix->frozen);
    ix->frozen = NULL;
    ix->frozen_count = 0;
}

void index_put_back(struct shard *s, struct filter *f, uint64_t n, struct stored *m)
{
    uint64_t head = f->head;

    if (m->refs == 1)    /* the caller's: no filter has it yet */
        s->index.tail_bytes += stored_memory(m);
    f->head = n;
    tail_push(&s->index, f, m);
    f->tail->shares = true;    /* perhaps; whoever writes them looks */
    f->head = head;
    filters_touch(&s->filters, f);
}

void index_fini(struct shard *s)
{
    struct filters *fs = &s->filters;

    index_drop_frozen(s);
    for (size_t i = 0; i < fs->touched_count; i++) {
        struct filter *f = filters_find(fs, fs->touched[i]);

        if (f && f->tail) {
            tail_free(f->tail);
            f->tail = NULL;
        }
    }
    runs_fini(&s->index.runs);
}

/* ---- reading ---- */

/* One reading under way. */
struct reader {
    uint64_t       next;
    size_t         bytes;
    size_t         max_bytes;
    bool           stopped;
    bool           gapless;    /* what is missing is not passed over */
    index_read_fn *fn;
    void          *arg;
};

/* False: that was enough. The reader comes back to where it was stopped without a message having been taken. */
static bool reader_take(void *arg, uint64_t n, struct stored *m)
{
    struct reader *r = arg;

    r->stopped = (r->gapless && n != r->next) || !r->fn(r->arg, n, m);
    if (r->stopped)
        return false;
    r->next = n + 1;
    r->bytes += m->size;
    r->stopped = r->bytes >= r->max_bytes;
    return !r->stopped;
}

static void read_tail(struct reader *r, const struct tail *tail, uint64_t n_first)
{
    if (!tail || r->next < n_first)
        return;
    for (uint64_t i = r->next - n_first; i < tail->count && !r->stopped; i++)
        (void)reader_take(r, n_first + i, tail_get(tail, (uint32_t)i));
}

static const struct frozen_tail *find_frozen(const struct index *ix, uint64_t fid)
{
    struct frozen_tail key = { .fid = fid };

    return ix->frozen_count ? bsearch(&key, ix->frozen, ix->frozen_count, sizeof(key), by_fid) : NULL;
}

uint64_t index_first_in_memory(const struct shard *s, const struct filter *f)
{
    const struct frozen_tail *frozen = find_frozen(&s->index, f->fid);

    return frozen ? frozen->n_first : tail_first_n(f);
}

bool index_find(struct shard *s, struct filter *f, uint64_t from, struct shard_reading *out)
{
    uint64_t in_memory = index_first_in_memory(s, f);

    from = max_u64(from, f->floor + 1);
    if (from >= in_memory || from <= filter_dense_floor(&s->filters, f))
        return false;
    *out = (struct shard_reading){ .db = state_store_db(s->store), .fid = f->fid, .t = s->t };
    out->count = (uint16_t)runs_find(s, f, from, in_memory - 1, out->spans, ARRAY_LEN(out->spans));
    return out->count > 0;
}

/* A generation goes file by file while it is read: what is missing may have moved, or a limit took it. The shard knows. */
uint64_t index_read_found(const struct shard_reading *found, size_t max_bytes, index_read_fn *fn, void *arg)
{
    struct reader r = { .next = found->spans[0].from, .max_bytes = max_bytes, .gapless = true, .fn = fn, .arg = arg };

    for (unsigned i = 0; i < found->count && !r.stopped; i++) {
        const struct body_span *span = &found->spans[i];

        if (!bodies_read(found->db, found->t, found->fid, span, false, reader_take, &r) || r.next <= span->to)
            break;
    }
    return r.next;
}

uint64_t index_read(struct shard *s, struct filter *f, uint64_t from, size_t max_bytes, index_read_fn *fn, void *arg)
{
    struct reader             r = { .next = max_u64(from, f->floor + 1), .max_bytes = max_bytes, .fn = fn, .arg = arg };
    const struct frozen_tail *frozen = find_frozen(&s->index, f->fid);
    uint64_t                  in_memory = index_first_in_memory(s, f), dense_floor = filter_dense_floor(&s->filters, f);

    if (r.next <= dense_floor) {
        (void)last_values_read(s, f, r.next, SIZE_MAX, reader_take, &r);
        if (r.stopped)
            return r.next;
        r.next = dense_floor + 1;
    }
    if (r.next < in_memory && runs_read(s, f, r.next, in_memory - 1, reader_take, &r))
        r.next = in_memory;    /* also when the last of them are damaged */
    if (frozen)
        read_tail(&r, frozen->tail, frozen->n_first);
    if (!r.stopped)
        read_tail(&r, f->tail, tail_first_n(f));
    return r.next;
}
