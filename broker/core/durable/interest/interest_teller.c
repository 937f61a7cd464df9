/* interest_teller.c - see interest_teller.h. */
#include "broker/core/durable/interest/interest_teller.h"

#include <stdlib.h>

#include "broker/core/durable/interest/interest_outbox.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"

enum {
    SLICE_FILTERS = 2000,
    SLICE_BYTES = 128 * KIB,
    CHANGES_MAX = 2 * MIB,     /* of a shard in one turn; whoever should hear of more begins anew */
    MESSAGE_BYTES = 1 * MIB,   /* then it goes, and the rest follows */
};

/* A node that mirrors a shard. */
struct follower {
    uint64_t  site;
    uint64_t  stream;
    uint64_t  number;      /* of the last part */
    uint64_t *fids;        /* there at the start; NULL: all are told */
    size_t    fid_count;
    size_t    fid_next;
    bool      wants_next;
    bool      wants_part;
};

struct told_shard {
    struct buffer    changes;      /* items of this turn */
    struct follower *followers;
    unsigned         count;
};

struct interest_teller {
    const struct interest_teller_ops *ops;
    void                             *context;
    uint16_t                          shard_count;
    struct told_shard                *shards;
    struct interest_outbox            out;
    bool                              busy;    /* there is something to send */
};

/* ---- followers ---- */

static struct follower *find(struct told_shard *s, uint64_t site)
{
    for (unsigned i = 0; i < s->count; i++) {
        if (s->followers[i].site == site)
            return &s->followers[i];
    }
    return NULL;
}

static void forget(struct told_shard *s, struct follower *f)
{
    free(f->fids);
    *f = s->followers[--s->count];
}

static void forget_all(struct told_shard *s)
{
    while (s->count > 0)
        forget(s, s->followers);
    buffer_clear(&s->changes);
}

static void forget_site(struct interest_teller *t, uint64_t site)
{
    for (unsigned i = 0; i < t->shard_count; i++) {
        struct follower *f = find(&t->shards[i], site);

        if (f)
            forget(&t->shards[i], f);
    }
}

/* ---- questions ---- */

static void begin(struct interest_teller *t, uint64_t from, const struct interest_question *q)
{
    struct told_shard *s = &t->shards[q->shard];
    struct follower   *f = find(s, from);
    size_t             count = 0;
    uint64_t          *fids;

    if (f)
        forget(s, f);
    fids = t->ops->all(t->context, q->shard, &count);
    if (!fids)
        return;
    s->followers = mem_realloc(s->followers, (s->count + 1) * sizeof(*s->followers));
    s->followers[s->count++] =
        (struct follower){ .site = from, .stream = q->stream, .fids = fids, .fid_count = count, .wants_next = true };
}

static void hear(struct interest_teller *t, uint64_t from, const struct interest_question *q)
{
    struct follower *f;

    if (q->word == INTEREST_FROM_START)
        begin(t, from, q);
    f = find(&t->shards[q->shard], from);
    if (!f || f->stream != q->stream) {
        interest_put_part(interest_outbox_to(&t->out, from),
                          &(struct interest_part){ .shard = q->shard, .stream = q->stream, .word = TOLD_UNKNOWN });
        return;
    }
    f->wants_next |= q->word == INTEREST_NEXT;
    f->wants_part = true;
}

void interest_teller_hear(struct interest_teller *t, uint64_t from, struct view message)
{
    struct cursor            c = cursor_of(message);
    struct interest_question q;

    while (interest_next_question(&c, &q)) {
        if (q.shard < t->shard_count)
            hear(t, from, &q);
    }
    if (cursor_failed(&c))
        log_limited(LOG_ERROR, NULL, "interest_question_malformed from=%016llx bytes=%zu", (unsigned long long)from,
                    message.len);
    t->busy = true;
}

/* ---- changes ---- */

void interest_teller_tell(struct interest_teller *t, uint16_t shard, enum interest_item item,
                          const struct told_filter *f)
{
    struct told_shard *s = &t->shards[shard];

    if (LIKELY(s->count == 0))
        return;
    interest_put_item(&s->changes, item, f);
    t->busy = true;
    if (buffer_len(&s->changes) > CHANGES_MAX)
        forget_all(s);
}

void interest_teller_replaced(struct interest_teller *t, uint16_t shard)
{
    forget_all(&t->shards[shard]);
}

/* ---- the end of a turn ---- */

static void put_slice(struct interest_teller *t, uint16_t shard, struct follower *f, struct buffer *items)
{
    for (unsigned i = 0; i < SLICE_FILTERS && f->fid_next < f->fid_count && buffer_len(items) < SLICE_BYTES; i++) {
        struct told_filter filter;

        if (t->ops->look(t->context, shard, f->fids[f->fid_next++], &filter))
            interest_put_item(items, ITEM_ADDED, &filter);
    }
    f->wants_next = false;
    if (f->fid_next < f->fid_count)
        return;
    free(f->fids);
    f->fids = NULL;
}

/* A slice is as the filters are now; behind it the changes of this turn lead to the same end. */
static void put_part(struct interest_teller *t, uint16_t shard, struct follower *f)
{
    struct told_shard   *s = &t->shards[shard];
    bool                 some = f->wants_next && f->fids;
    struct interest_part part = { .shard = shard, .stream = f->stream, .number = ++f->number };
    struct buffer        items;

    buffer_init(&items);
    if (some)
        put_slice(t, shard, f, &items);
    buffer_append_view(&items, buffer_view(&s->changes));
    part.word = !f->fids ? TOLD_ALL : some ? TOLD_SOME : TOLD_CHANGES;
    part.index = t->ops->applied(t->context, shard);
    part.items = buffer_view(&items);
    interest_put_part(interest_outbox_to(&t->out, f->site), &part);
    buffer_fini(&items);
    f->wants_part = false;
}

/* Who does not get it is forgotten: in the next part a number would be missing. */
static void send(struct interest_teller *t, struct outgoing *to)
{
    if (buffer_len(&to->bytes) > 0 && !t->ops->send(t->context, to->site, buffer_view(&to->bytes)))
        forget_site(t, to->site);
    buffer_clear(&to->bytes);
    buffer_release_if_empty(&to->bytes);
}

static void send_full(struct interest_teller *t)
{
    for (unsigned i = 0; i < t->out.count; i++) {
        if (buffer_len(&t->out.all[i].bytes) > MESSAGE_BYTES)
            send(t, &t->out.all[i]);
    }
}

void interest_teller_turn_end(struct interest_teller *t)
{
    if (LIKELY(!t->busy))
        return;
    t->busy = false;
    for (uint16_t i = 0; i < t->shard_count; i++) {
        struct told_shard *s = &t->shards[i];

        for (unsigned k = 0; k < s->count; k++) {
            if (s->followers[k].wants_part || buffer_len(&s->changes) > 0)
                put_part(t, i, &s->followers[k]);
        }
        buffer_clear(&s->changes);
        buffer_release_if_empty(&s->changes);
        send_full(t);
    }
    for (unsigned i = 0; i < t->out.count; i++)
        send(t, &t->out.all[i]);
}

/* ---- life ---- */

struct interest_teller *interest_teller_new(uint16_t shards, const struct interest_teller_ops *ops, void *context)
{
    struct interest_teller *t = mem_zalloc(sizeof(*t));

    t->ops = ops;
    t->context = context;
    t->shard_count = shards;
    t->shards = mem_zalloc(shards * sizeof(*t->shards));
    for (unsigned i = 0; i < shards; i++)
        buffer_init(&t->shards[i].changes);
    return t;
}

void interest_teller_free(struct interest_teller *t)
{
    if (!t)
        return;
    for (unsigned i = 0; i < t->shard_count; i++) {
        forget_all(&t->shards[i]);
        free(t->shards[i].followers);
        buffer_fini(&t->shards[i].changes);
    }
    interest_outbox_fini(&t->out);
    free(t->shards);
    free(t);
}
