/*
 * durable_audit.c - filters that nobody reads (sessions.md §4).
 *
 * SUBSCRIBE is two commands of two groups: a crash between them leaves a filter
 * in its topic shard, N, without the subscription that X would tell of. It would
 * keep messages for nobody. Each second some filters are compared; what has been
 * without a reader for a minute goes, and likewise on a lone node a shared group
 * without members; with several nodes its desk sees to that (group_leave.h). A
 * removal names the add it means, so it never meets a subscription that is just
 * being made. While the volume is short of space, all shards are compared each second, and a filter goes after five.
 *
 * A row N whose readers have all unsubscribed is marked with ILEAVE after five seconds, and a wrong mark is taken back.
 *
 * On the same way round, filters whose clients have gone take less room again;
 * and a topic shard that missed how far all have read is told once more: a crash
 * between FLOORTICK and FLOORS would make it keep messages that everybody has.
 *
 * Where a client shard is on another node, that one is asked: a list of filters, answered with nine bytes for each.
 */
#include "broker/core/durable/interest/durable_audit.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/interest/interest_far.h"
#include "broker/core/durable/interest/log_interest.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/shutdown.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/placement.h"
#include "storage/shard/shard.h"

enum {
    FILTERS_AT_ONCE = 500,
    FLOORS_AT_ONCE = 500,      /* I16 */
    SETTLED_AT_ONCE = 5000,    /* no look at a row */
    ORPHAN_MS = 60000,
    HURRIED_ORPHAN_MS = UNCONFIRMED_MS + 500,
    HURRIED_LOOKS_MAX = 64,    /* in one second */
    ORPHANS_MAX = 1000,     /* known at a time */
    QUESTION_MAX = 500,     /* filters asked of another node at once */
};

struct orphan {
    uint64_t fid;
    uint64_t token;
    uint64_t since_ms;      /* monotonic */
    uint16_t t;
    uint16_t client_shard;
    bool     due;
    bool     has_left;      /* as its row says */
    bool     may_go;        /* it has had no reader, rather than a wrong `has_left` */
};

/* Filters that a client shard elsewhere wants, of topic shard audit.t. */
struct audit_question {
    struct far_question    question;
    struct audit          *audit;
    struct audit_question *next;
    struct wanted_filter  *filters;
    unsigned               count;
};

struct audit {
    struct letter   letter;
    struct durable *durable;
    struct worker  *worker;
    bool            under_way;      /* worker's */
    uint64_t        now_ms;         /* of the current look */
    bool            is_hurried;
    unsigned        looks_left;     /* in this second */
    uint16_t        t;
    size_t          at;             /* shard_some_wants() */
    uint16_t        settled_t;      /* the same for those that settle */
    size_t          settled_at;
    uint16_t        floors_t;       /* whose floors these are: */
    unsigned        floors_count;
    struct buffer   floors;         /* a FLOORS with them */
    struct audit_question *questions;    /* of this look, and how many are not answered */
    unsigned        waiting;
    bool            is_through;     /* ... its shard: the next one follows */
    unsigned        count;
    struct orphan   orphans[ORPHANS_MAX];
};

struct audit *durable_audit_new(struct durable *d)
{
    struct audit *a = mem_zalloc(sizeof(*a));

    a->durable = d;
    buffer_init(&a->floors);
    return a;
}

void durable_audit_free(struct audit *a)
{
    if (a)
        buffer_fini(&a->floors);
    free(a);
}

/* ---- on the state thread ---- */

static struct orphan *find(struct audit *a, uint64_t fid, uint16_t client_shard)
{
    for (unsigned i = 0; i < a->count; i++) {
        if (a->orphans[i].fid == fid && a->orphans[i].t == a->t && a->orphans[i].client_shard == client_shard)
            return &a->orphans[i];
    }
    return NULL;
}

static void tell_again(struct audit *a, const struct wanted_filter *w, uint64_t floor)
{
    if (a->floors_count == FLOORS_AT_ONCE)
        return;
    if (a->floors_count++ == 0)
        floors_begin(&a->floors);
    floors_add(&a->floors, &(struct floor_item){ w->fid, w->client_shard, floor });
}

/* reported: the floor that the client shard has told of. */
static void judge(struct audit *a, const struct wanted_filter *w, enum readers_state readers, uint64_t reported)
{
    struct orphan *o = find(a, w->fid, w->client_shard);
    bool           is_of_clients = w->client_shard < a->durable->placement.shards;
    bool           is_hurried = is_of_clients && (a->is_hurried || readers != READERS_NONE);
    struct orphan  found = { .fid = w->fid, .token = w->token, .since_ms = a->now_ms, .t = a->t, .client_shard = w->client_shard };

    if (reported > w->floor)
        tell_again(a, w, reported);
    if (readers == (is_of_clients && w->has_left ? READERS_LEFT : READERS_SUBSCRIBED)) {
        if (o)
            *o = a->orphans[--a->count];
    } else if (o && o->token == w->token) {
        o->due = a->now_ms - o->since_ms >= (is_hurried ? HURRIED_ORPHAN_MS : ORPHAN_MS);
        o->has_left = w->has_left;
        o->may_go = readers == READERS_NONE;
    } else if (o) { /* added again: somebody is subscribing */
        *o = found;
    } else if (a->count < ORPHANS_MAX) {
        a->orphans[a->count++] = found;
    }
}

static void readers_told(struct far_question *question, struct worker *w);

static struct audit_question *question_to(struct audit *a, uint16_t client_shard)
{
    struct audit_question *q = a->questions;

    while (q && q->question.shard != client_shard)
        q = q->next;
    if (q)
        return q;
    q = mem_zalloc(sizeof(*q));
    q->audit = a;
    q->filters = mem_alloc(QUESTION_MAX * sizeof(*q->filters));
    session_ask_begin(&q->question, client_shard, ASK_READERS, readers_told);
    q->next = a->questions;
    a->questions = q;
    return q;
}

/* What has no room any more has its turn in the next round. */
static void ask_elsewhere(struct audit *a, const struct wanted_filter *w)
{
    struct audit_question *q = question_to(a, w->client_shard);

    if (q->count == QUESTION_MAX)
        return;
    q->filters[q->count++] = *w;
    put_le(&q->question.bytes, a->t, 2);
    put_le(&q->question.bytes, w->fid, 8);
}

/* Of a shared group: the crash took its last member between UNSUBSCRIBE and its own end. */
static bool has_members(struct shard *s, uint64_t fid)
{
    struct group_state state;
    struct filter_name name;
    uint8_t            wants;

    return !shard_group_state(s, fid, &state) || !state.is_empty || !shard_find_filter(s, fid, &wants, &name) ||
           shared_has_group(stable_hash(name.text));
}

static void compare(void *arg, const struct wanted_filter *w)
{
    struct audit   *a = arg;
    struct durable *d = a->durable;
    struct index_readers readers;

    if (w->client_shard >= d->placement.shards) {    /* a group or a queue wants it for itself */
        if (!d->membership)    /* ... whose members may be on other nodes: group_leave.h */
            judge(a, w, has_members(d->shards[a->t], w->fid) ? READERS_SUBSCRIBED : READERS_NONE, 0);
        return;
    }
    if (!durable_has(d, w->client_shard)) {
        ask_elsewhere(a, w);
        return;
    }
    readers = client_readers(shard_client(d->shards[w->client_shard]), a->t, w->fid);
    judge(a, w, readers.state, readers.reported);
}

/* On the state thread of a node that has the client shard. */
void session_answer_readers(struct far_asked *a, struct cursor *c)
{
    struct client_shard *cs = shard_client(a->durable->shards[a->shard]);

    while (cursor_left(c) > 0) {
        uint16_t t = (uint16_t)read_le(c, 2);
        uint64_t fid = read_le(c, 8);
        struct index_readers readers = client_readers(cs, t, fid);

        put_le(&a->answer, readers.state, 1);
        put_le(&a->answer, readers.reported, 8);
    }
}

static void settle(void *arg, void *interest)
{
    const struct audit *a = arg;

    if (interest)
        log_interest_shrink(a->durable->broker->index, interest);
}

static void settle_wanted(void *arg, const struct wanted_filter *w)
{
    const struct audit *a = arg;

    durable_settle_interest(a->durable, a->settled_t, w->fid);
}

static void settle_some(struct audit *a)
{
    const struct durable *d = a->durable;
    uint16_t              t = a->settled_t;

    if (durable_has(d, t) ? !shard_some_wants(d->shards[t], &a->settled_at, SETTLED_AT_ONCE, settle_wanted, a)
                          : !interest_far_some(d->interest, t, &a->settled_at, SETTLED_AT_ONCE, settle, a))
        a->settled_t = (uint16_t)((t + 1u) % d->placement.shards);
}

static void open_remove(struct letter *l, void *owner);

/* The shard that was looked at, or its next part, has its turn in a second. */
static void end_look(struct audit *a)
{
    if (a->is_through)
        a->t = (uint16_t)((a->t + 1u) % a->durable->placement.shards);
    if (a->looks_left == 0)
        settle_some(a);
    a->letter.open = open_remove;
    mailbox_post(&a->worker->mailbox, &a->letter);
}

static void readers_told(struct far_question *question, struct worker *w)
{
    struct audit_question *q = CONTAINER_OF(question, struct audit_question, question);
    struct audit          *a = q->audit;
    struct cursor          c = cursor_of(far_answered(question));

    (void)w;
    for (unsigned i = 0; i < q->count && cursor_left(&c) > 0; i++) {
        enum readers_state state = read_u8(&c);

        judge(a, &q->filters[i], state, read_le(&c, 8));
    }
    buffer_fini(&question->bytes);
    free(q->filters);
    free(q);
    if (--a->waiting == 0)
        end_look(a);
}

static void compare_some(struct audit *a)
{
    a->floors_t = a->t;
    a->is_through = !cluster_leads(a->durable->cluster, a->t) ||    /* its leader does */
                    !shard_some_wants(a->durable->shards[a->t], &a->at, FILTERS_AT_ONCE, compare, a);
}

static void open_compare(struct letter *l, void *owner)
{
    struct audit          *a = CONTAINER_OF(l, struct audit, letter);
    struct audit_question *q, *next;

    (void)owner;
    a->now_ms = clock_monotonic_ms();
    compare_some(a);
    for (q = a->questions; q; q = q->next)
        a->waiting++;
    if (a->waiting == 0)
        end_look(a);
    for (q = a->questions, a->questions = NULL; q; q = next) {
        next = q->next;
        far_ask_from_state(a->durable, &q->question);
    }
}

/* ---- on the worker ---- */

static void propose_floors(struct audit *a, struct worker *w)
{
    struct durable_request *r;

    if (a->floors_count == 0)
        return;
    r = durable_request_new(a->floors_t, NULL);
    buffer_append_view(durable_command(r), buffer_view(&a->floors));
    durable_propose(w, r);
    buffer_clear(&a->floors);
    a->floors_count = 0;
}

/*
 * An orphan on its way out. Who said that nobody reads it may be a replica that has been behind for all that time: so an entry is
 * proposed to the client shard, and who has applied it is asked once more.
 */
struct farewell {
    struct stream_timer    timer;
    struct durable_request request; /* the CLOCK, and later the ILEAVE */
    struct far_question    question;
    struct orphan          orphan;
    void (*done)(void *arg); /* may be NULL */
    void *arg;
};

static void remove_filter(struct worker *w, const struct orphan *o)
{
    struct durable_request *r = durable_request_new(o->t, NULL);

    log_info(NULL, "filter_without_reader_removed shard=%u fid=%llu", o->t, (unsigned long long)o->fid);
    idel_put(durable_command(r), &(struct idel){ .fid = o->fid, .client_shard = o->client_shard, .token = o->token });
    durable_propose(w, r);
}

static struct farewell *farewell_new(const struct orphan *o)
{
    struct farewell *f = mem_zalloc(sizeof(*f));

    f->orphan = *o;
    return f;
}

static void end_farewell(struct farewell *f)
{
    if (f->done)
        f->done(f->arg);
    free(f);
}

static void ileave_applied(struct durable_request *request, UNUSED struct worker *w)
{
    durable_request_fini(request);
    end_farewell(CONTAINER_OF(request, struct farewell, request));
}

static void farewell_told(struct far_question *q, struct worker *w)
{
    struct farewell     *f = CONTAINER_OF(q, struct farewell, question);
    const struct orphan *o = &f->orphan;
    struct cursor        c = cursor_of(far_answered(q));
    enum readers_state   readers = read_u8(&c);
    bool                 is_known = !cursor_failed(&c) && w->durable, has_left = readers != READERS_SUBSCRIBED;

    buffer_fini(&q->bytes);
    if (is_known && o->may_go && readers == READERS_NONE) {
        remove_filter(w, o);
    } else if (is_known && has_left != o->has_left) {
        durable_request_init(&f->request, o->t, ileave_applied);
        ileave_put(durable_command(&f->request), &(struct idel){ o->fid, o->client_shard, o->token }, has_left);
        durable_propose(w, &f->request);
        return;
    }
    end_farewell(f);
}

static void ask_once_more(struct worker *w, struct farewell *f)
{
    session_ask_begin(&f->question, f->orphan.client_shard, ASK_READERS, farewell_told);
    put_le(&f->question.bytes, f->orphan.t, 2);
    put_le(&f->question.bytes, f->orphan.fid, 8);
    far_ask(w, &f->question);
}

static void clock_applied(struct durable_request *request, struct worker *w)
{
    struct farewell *f = CONTAINER_OF(request, struct farewell, request);
    bool             is_new = request->proposal.status == ST_OK;

    durable_request_fini(request);
    if (is_new)
        ask_once_more(w, f);
    else /* it is found again */
        end_farewell(f);
}

static void take_leave(struct worker *w, struct farewell *f)
{
    durable_request_init(&f->request, f->orphan.client_shard, clock_applied);
    clock_put(durable_command(&f->request));
    durable_propose(w, &f->request);
}

static void on_subscribers_settled(struct stream_timer *timer, struct worker *w)
{
    struct farewell *f = CONTAINER_OF(timer, struct farewell, timer);

    if (stream_worker_of(w))
        take_leave(w, f);
    else
        end_farewell(f);
}

/* A SUBSCRIBE with an older token must have its SUBC applied before the readers are counted, or else repeat its IADD. */
bool durable_audit_unsubscribed(struct worker *w, uint16_t client_shard, const struct sub_place *place,
                                void (*done)(void *arg), void *arg)
{
    const struct durable *d = w->broker->durable;
    struct farewell      *f;

    if (place->token == 0 || !stream_worker_of(w))
        return false;
    f = farewell_new(&(struct orphan){ .fid = place->fid, .token = place->token, .t = place->t, .client_shard = client_shard });
    if (d->membership || atomic_load_explicit(&d->subscribing[client_shard], memory_order_acquire) > 0) {
        stream_timer_start(&f->timer, w, HURRIED_ORPHAN_MS, on_subscribers_settled);
        return false;
    }
    f->done = done;
    f->arg = arg;
    ask_once_more(w, f);
    return true;
}

void durable_audit_readers_gone(struct worker *w, uint16_t client_shard, struct view freed)
{
    struct cursor         c = cursor_of(freed);
    struct freed_interest x;

    while (stream_worker_of(w) && freed_next(&c, &x)) {
        struct orphan o = { .fid = x.fid, .token = x.token, .t = x.t, .client_shard = client_shard, .may_go = true };

        stream_timer_start(&farewell_new(&o)->timer, w, HURRIED_ORPHAN_MS, on_subscribers_settled);
    }
}

static void remove_orphans(struct audit *a, struct worker *w)
{
    for (unsigned i = 0; i < a->count; i++) {
        struct orphan o = a->orphans[i];

        if (!o.due)
            continue;
        if (o.client_shard < a->durable->placement.shards)
            take_leave(w, farewell_new(&o));
        else
            remove_filter(w, &o);
        a->orphans[i--] = a->orphans[--a->count];
    }
}

static void begin_look(struct audit *a)
{
    a->looks_left--;
    a->letter.open = open_compare;
    durable_post_state(a->durable, &a->letter);
}

static void open_remove(struct letter *l, void *owner)
{
    struct audit *a = CONTAINER_OF(l, struct audit, letter);

    remove_orphans(a, owner);
    propose_floors(a, owner);
    a->under_way = a->looks_left > 0 && !shutdown_is_asked();
    if (a->under_way)
        begin_look(a);
}

void durable_audit_tick(struct audit *a, struct worker *w)
{
    if (a->under_way)
        return;
    a->worker = w;
    a->under_way = true;
    a->is_hurried = disk_reserve_is_short(&a->durable->disk->reserve);
    a->looks_left = a->is_hurried ? HURRIED_LOOKS_MAX : 1;
    begin_look(a);
}
