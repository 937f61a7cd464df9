/* big_message.c - payloads out of their parts. */
#include "broker/core/durable/feed/big_message.h"

#include <stdlib.h>

#include "broker/core/durable/durable.h"
#include "broker/core/durable/shard_far.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/shard.h"

enum { TURN_BYTES = 4 * MIB };    /* read before others have their turn */
enum { LINGERING_S = 3, LINGERING_MEMORY_PARTS = 8 };

struct big_message {
    struct message *message;      /* ours is one of its references */
    uint64_t        blob;
    uint32_t        part;         /* to be read next */
    uint32_t        size;
    size_t          filled;
    unsigned        age_s;        /* counted by big_messages_tidy() */
    uint16_t        shard;
    bool            wanted;       /* since the last tidying */
    bool            asking;       /* another node for its next part */
    enum status     failed;       /* ... which could not say it; ST_OK: it did not fail */
    struct letter  *waiting;      /* for that */
};

struct big_messages {
    struct durable     *durable;
    struct big_message *all;
    size_t              count;
    size_t              bytes;
    size_t              max_bytes;
    struct buffer       part;
};

struct big_messages *big_messages_new(struct durable *d, size_t max_bytes)
{
    struct big_messages *all = mem_zalloc(sizeof(*all));

    all->durable = d;
    all->max_bytes = max_bytes;
    return all;
}

static void drop(struct big_messages *all, struct big_message *b)
{
    all->bytes -= b->size;
    message_unref(b->message);
    *b = all->all[--all->count];
}

void big_messages_free(struct big_messages *all)
{
    if (!all)
        return;
    while (all->count)
        drop(all, &all->all[0]);
    buffer_fini(&all->part);
    free(all->all);
    free(all);
}

static bool is_only_ours(const struct big_message *b)
{
    return atomic_load_explicit(&b->message->refs, memory_order_acquire) == 1;
}

/* What failed is begun anew by whoever asks next. */
static bool is_over(const struct big_message *b)
{
    return !b->asking && (!b->wanted || b->failed != ST_OK) && is_only_ours(b);
}

void big_messages_tidy(struct big_messages *all)
{
    for (size_t i = all->count; i-- > 0;) {
        all->all[i].age_s++;
        if (is_over(&all->all[i]))
            drop(all, &all->all[i]);
        else
            all->all[i].wanted = false;
    }
    buffer_fini(&all->part);
}

static struct big_message *find(struct big_messages *all, uint16_t shard, uint64_t blob)
{
    for (size_t i = 0; i < all->count; i++)
        if (all->all[i].blob == blob && all->all[i].shard == shard)
            return &all->all[i];
    return NULL;
}

static struct big_message *begin(struct big_messages *all, uint16_t shard, const struct message *stub)
{
    struct blob_ref     ref = blob_ref_of(message_payload(stub));
    struct big_message *b;
    struct view         props = ref.props_len ? (struct view){ NULL, ref.props_len } : message_props(stub);
    struct view         username, client_id = message_sender(stub, &username);

    all->all = mem_realloc(all->all, (all->count + 1) * sizeof(*all->all));
    b = &all->all[all->count++];
    *b = (struct big_message){ .blob = ref.blob, .size = ref.size, .shard = shard };
    b->message = message_new(&(struct message_parts){ .topic = message_topic(stub),
                                                      .payload = { NULL, ref.size - ref.props_len },
                                                      .props = props,
                                                      .sender = { client_id.p, stub->sender_len },
                                                      .qos = stub->qos,
                                                      .flags = (uint8_t)(stub->flags & ~MESSAGE_IN_PARTS),
                                                      .expiry_s = stub->expiry_s,
                                                      .has_default_expiry = stub->has_default_expiry,
                                                      .publisher = stub->publisher,
                                                      .stored_ms = message_stored_ms(stub),
                                                      .arrival = message_arrival(stub),
                                                      .now_ms = stub->received_ms });
    all->bytes += ref.size;
    return b;
}

/* The next part to its place. */
static enum status put_part(struct big_message *b, struct view bytes)
{
    if (bytes.len == 0 || bytes.len > b->size - b->filled)
        return ST_CORRUPT;
    /* In a message the properties follow the payload, as they do in the parts. */
    memcpy(message_room(b->message) + b->filled, bytes.p, bytes.len);
    b->filled += bytes.len;
    b->part++;
    return ST_OK;
}

static enum status fill(struct big_messages *all, const struct shard *s, struct big_message *b)
{
    enum status st = shard_read_part(s, b->blob, b->part, &all->part);

    return st == ST_OK ? put_part(b, buffer_view(&all->part)) : st;
}

static void log_unreadable(const struct big_message *b, enum status st)
{
    if (st != ST_NOT_FOUND)
        log_error(NULL, "big_message_unreadable shard=%u blob=%llu part=%u reason=\"%s\"", b->shard,
                  (unsigned long long)b->blob, b->part, status_text(st));
}

static enum status fill_some(struct big_messages *all, const struct shard *s, struct big_message *b, size_t max_bytes)
{
    size_t      until = b->filled + min_size(max_bytes, b->size - b->filled);
    enum status st = ST_OK;

    while (st == ST_OK && b->filled < until)
        st = fill(all, s, b);
    if (st != ST_OK) {
        log_unreadable(b, st);
        if (!b->asking)
            drop(all, b);
        return st;
    }
    return b->filled == b->size ? ST_OK : ST_AGAIN;
}

/* Those that are whole, and that nobody has any more. */
static void drop_unused(struct big_messages *all)
{
    for (size_t i = all->count; i-- > 0;)
        if (all->all[i].filled == all->all[i].size && !all->all[i].asking && is_only_ours(&all->all[i]))
            drop(all, &all->all[i]);
}

/* What slow or stuck clients hold has an allowance of its own, so that other clients still get their messages. */
static size_t lingering_allowance(const struct big_messages *all)
{
    size_t bytes = 0;

    for (size_t i = 0; i < all->count; i++)
        bytes += all->all[i].age_s >= LINGERING_S ? all->all[i].size : 0;
    return memory_pressure() == MEMORY_PLENTIFUL ? memory_share(LINGERING_MEMORY_PARTS, bytes) : 0;
}

static bool has_room(struct big_messages *all, size_t bytes)
{
    if (all->count == 0 || all->bytes + bytes <= all->max_bytes)
        return true;
    drop_unused(all);
    return all->count == 0 || all->bytes - lingering_allowance(all) + bytes <= all->max_bytes;
}

static enum status get(struct big_messages *all, const struct shard *s, const struct message *stub, size_t max_bytes,
                       struct message **out)
{
    struct blob_ref     ref = blob_ref_of(message_payload(stub));
    struct big_message *b = find(all, shard_group(s), ref.blob);
    enum status         st;

    if (!b && max_bytes != SIZE_MAX && !has_room(all, ref.size))
        return ST_BUSY;
    if (!b)
        b = begin(all, shard_group(s), stub);
    b->wanted = true;
    st = fill_some(all, s, b, max_bytes);
    if (st == ST_OK)
        *out = message_ref(b->message);
    return st;
}

/* ---- of another node's shard: part by part ---- */

struct part_question {
    struct far_question  question;
    struct big_messages *all;
    uint64_t             blob;
    uint32_t             part;
};

static enum status take_answer(struct big_message *b, const struct far_question *q)
{
    struct cursor c = cursor_of(buffer_view(&q->bytes));
    uint8_t       what = read_u8(&c);

    if (q->status != ST_OK || what == BIG_PART_UNREADABLE)
        return ST_IO;
    return what == BIG_PART ? put_part(b, view_skip(buffer_view(&q->bytes), 1)) : ST_NOT_FOUND;
}

static void ask_part(struct big_messages *all, struct big_message *b);

static void part_done(struct far_question *question, struct worker *w)
{
    struct part_question *q = CONTAINER_OF(question, struct part_question, question);
    struct big_message   *b = find(q->all, question->shard, q->blob);
    struct letter        *waiting = b->waiting;

    (void)w;
    b->asking = false;
    b->failed = q->part == b->part ? take_answer(b, question) : ST_OK;    /* else a replica here had it first */
    if (b->failed == ST_OK && b->filled < b->size)
        ask_part(q->all, b);
    else if (b->failed != ST_OK && question->status == ST_OK)    /* else this node stops */
        log_unreadable(b, b->failed);
    if (!b->asking) {
        b->waiting = NULL;
        for (struct letter *next; waiting; waiting = next) {
            next = waiting->next;
            durable_post_state(q->all->durable, waiting);
        }
    }
    buffer_fini(&question->bytes);
    free(q);
}

static void ask_part(struct big_messages *all, struct big_message *b)
{
    struct part_question *q = mem_zalloc(sizeof(*q));

    b->asking = true;
    q->all = all;
    q->blob = b->blob;
    q->part = b->part;
    q->question = (struct far_question){ .shard = b->shard, .kind = FAR_BIG_PART, .done = part_done };
    put_le(&q->question.bytes, b->blob, 8);
    put_le(&q->question.bytes, b->part, 4);
    far_ask_from_state(all->durable, &q->question);
}

enum status big_message_fetch(struct big_messages *all, uint16_t shard, const struct message *stub,
                              struct message **out, struct letter *again)
{
    struct blob_ref     ref = blob_ref_of(message_payload(stub));
    struct big_message *b = find(all, shard, ref.blob);

    if (!b)
        b = begin(all, shard, stub);
    if (!b->asking && b->failed == ST_OK && b->filled < b->size)    /* new, or begun on a replica that was given up */
        ask_part(all, b);
    b->wanted = true;
    if (b->asking) {
        again->next = b->waiting;
        b->waiting = again;
        return ST_AGAIN;
    }
    if (b->failed == ST_OK)
        *out = message_ref(b->message);
    return b->failed;
}

static enum status get_far(struct big_messages *all, uint16_t shard, const struct message *stub, struct message **out,
                           struct letter *again)
{
    struct blob_ref ref = blob_ref_of(message_payload(stub));

    if (!find(all, shard, ref.blob) && !has_room(all, ref.size))
        return ST_BUSY;
    return big_message_fetch(all, shard, stub, out, again);
}

/* ---- for those who want one ---- */

enum status big_message_get(struct big_messages *all, uint16_t shard, const struct message *stub, struct message **out,
                            struct letter *again)
{
    const struct shard *s = all->durable->shards[shard];
    enum status         st;

    if (!s)
        return get_far(all, shard, stub, out, again);
    st = get(all, s, stub, TURN_BYTES, out);
    if (st == ST_AGAIN)
        durable_post_state(all->durable, again);
    return st;
}

struct message *big_message_now(struct big_messages *all, const struct shard *s, const struct message *stub)
{
    struct message *m = NULL;

    if (all->bytes > TURN_BYTES)    /* a series of these calls is faster than big_messages_tidy() */
        drop_unused(all);
    return get(all, s, stub, SIZE_MAX, &m) == ST_OK ? m : NULL;
}
