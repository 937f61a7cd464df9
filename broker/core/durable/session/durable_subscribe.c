/*
 * durable_subscribe.c - SUBSCRIBE and UNSUBSCRIBE of a durable session (sessions.md §7.4, §7.5).
 *
 *   IADD in each shard of each filter ‖ ─► known on every node ─► SUBC ‖ ─► SUBACK
 *     └─► the log's interest (log_interest.h)
 *   UNSUB ‖ ─► UNSUBACK, IDEL where nobody is left; draining.h if messages may wait
 *
 * From the first step on the subscription ignores copies marked as stored: those
 * come through the cursor, from the ordinal IADD answered.
 */
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_limits.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/group/group_member.h"
#include "broker/core/durable/group/log_group.h"
#include "broker/core/durable/interest/durable_audit.h"
#include "broker/core/durable/session/draining.h"
#include "broker/core/durable/session/stored_suspension.h"
#include "broker/core/durable/stored.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/session/session.h"
#include "broker/core/session/suspension.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"

enum {
    SUBC_ROWS = 500,       /* in one command (I16), */
    SUBC_BYTES = 512 * KIB,    /* and of filters: an entry of the log has room for them */
    UNREAD_MS = 30000,     /* from IADD to SUBC; the audit always removes what nobody reads for twice as long */
};

struct job_item {
    struct view          text;           /* as it is stored: with $share/group/; owned */
    struct view          filter;         /* what is matched; points into text */
    struct view          conditions;     /* on User Properties; the same */
    struct buffer        skips;          /* of the subscription that it replaces, as its last SUBC has them */
    uint8_t              options;
    uint32_t             subscription_id;
    uint8_t              wants;          /* enum filter_wants */
    bool                 is_shared;      /* the group reads; this session has no cursors there */
    bool                 is_cancelled;   /* it was unsubscribed while the job ran */
    bool                 is_proposed;    /* it is part of the SUBC that is under way */
    unsigned             place_count;    /* 0: the log keeps nothing for it */
    struct sub_place    *places;         /* of a group twice as many: those of its own rows follow */
    uint64_t             added_ms;       /* monotonic; before its first IADD was proposed; 0: it needs none */
    uint64_t             first_added_ns; /* the same, and it stays when the IADD is repeated */
    uint64_t             indexed_ms;     /* monotonic; its last IADD was answered, so its cursors have what is stored later */
    uint64_t             read_fids;      /* fids_of() its places when its last SUBC was applied; 0: none was */
};

struct subscribe_job {
    struct node             link;        /* durable_session.subscribe_jobs */
    struct durable_session *ds;
    struct job_item        *items;
    unsigned                count;
    unsigned                committed;   /* items in SUBC commands that were proposed */
    unsigned                waiting;     /* requests not answered */
    bool                    failed;
    bool                    adds_interest; /* false: it must not delay the deletion of an index */
    durable_subscribed_fn  *done;
    void                   *arg;
};

static void job_free(struct subscribe_job *job)
{
    for (unsigned i = 0; i < job->count; i++) {
        free(job->items[i].places);
        buffer_fini(&job->items[i].skips);
        free((char *)(uintptr_t)job->items[i].text.p);
    }
    free(job->items);
    free(job);
}

/* What did not get to the disk is not subscribed to: the client is told so. */
static void take_back(struct subscribe_job *job)
{
    struct session *s = job->ds->session;

    for (unsigned i = 0; i < job->count; i++) {
        struct topic_filter f;

        if (job->items[i].is_cancelled || durable_sub_find(job->ds, job->items[i].text))
            continue;
        if (!topic_filter_parse(job->items[i].text, &f) || session_unsubscribe(s, &f) != ST_OK)
            continue;
        log_warn(NULL, "subscription_not_stored clientid=\"%.*s\" filter=\"%.*s\"", VIEW_ARG(session_client_id(s)),
                 VIEW_ARG(job->items[i].text));
    }
}

bool durable_is_subscribing(struct durable_session *ds, struct view text)
{
    LIST_FOREACH(n, &ds->subscribe_jobs) {
        const struct subscribe_job *job = NODE_OWNER(n, struct subscribe_job, link);

        for (unsigned i = 0; i < job->count; i++) {
            if (view_eq(job->items[i].text, text))
                return true;
        }
    }
    return false;
}

/* A SUBC clears the flag of a subscription that was denied while it was being stored. */
static void store_suspensions(const struct subscribe_job *job, struct session *s)
{
    struct topic_filter f;

    for (unsigned i = 0; s && s->has_suspension && i < job->count; i++) {
        if (topic_filter_parse(job->items[i].text, &f) && suspension_state(s, &f) != SUBSCRIPTION_ACTIVE)
            durable_store_suspension(s, &f);
    }
}

static atomic_uint *subscribing(const struct durable_session *ds)
{
    return &ds->worker->broker->durable->subscribing[ds->shard];
}

static void job_end(struct subscribe_job *job, bool ok)
{
    struct durable_session *ds = job->ds;

    atomic_fetch_sub_explicit(subscribing(ds), job->adds_interest, memory_order_release);
    list_remove(&job->link);
    for (unsigned i = 0; i < job->count && ds->session; i++)
        draining_resume(durable_sub_find(ds, job->items[i].text));
    store_suspensions(job, ds->session);
    if (!ok && ds->session)
        take_back(job);
    else if (!job->done && ds->session && ds->session->connection)    /* on its behalf: announced before this */
        durable_resume_retained(ds->session);
    if (job->done)
        job->done(job->arg, ds->worker, ok && ds->session);
    job_free(job);
    durable_pending_done(ds);
}

/* ---- SUBC: the subscriptions themselves ---- */

/* Between its two commands a filter has no reader. After too long the audit (durable_audit.c) may have removed it: a
 * subscription would read what is no more. */
static bool took_too_long(const struct subscribe_job *job, unsigned first, unsigned count)
{
    uint64_t now_ms = clock_monotonic_ms();

    for (unsigned i = first; i < first + count; i++) {
        if (job->items[i].added_ms && now_ms - job->items[i].added_ms > UNREAD_MS)
            return true;
    }
    return false;
}

static uint64_t fids_of(const struct job_item *it)
{
    uint64_t sum = 1;

    for (unsigned k = 0; k < it->place_count; k++)
        sum += it->places[k].fid;
    return sum;
}

/* After a SUBC. A filter that an IADD has found unchanged behind an earlier SUBC has had a reader ever since, however slow the disk
 * is. Filter IDs only rise. */
static bool needs_confirming(struct subscribe_job *job, unsigned first, unsigned count)
{
    uint64_t now_ms = clock_monotonic_ms();
    bool     needs = false;

    for (struct job_item *it = job->items + first; it < job->items + first + count; it++) {
        needs |=
            !it->is_cancelled && it->added_ms && now_ms - it->added_ms > UNCONFIRMED_MS && it->read_fids != fids_of(it);
        it->read_fids = fids_of(it);
    }
    return needs;
}

static bool reads_places(const struct durable_sub *sub, const struct job_item *it)
{
    return sub->is_stream && sub->cursor_count == it->place_count && sub->cursors[0].fid == it->places[0].fid;
}

/* Cursors as the shard answered; those there already keep their place. */
static void make_cursors(struct durable_session *ds, struct job_item *it, uint8_t collision, struct cursor *bases)
{
    struct durable_sub *sub = durable_sub_find(ds, it->text);
    bool                is_new = !sub;

    /* It had QoS 0, so the log kept nothing for it; or its stream has been created again. */
    if (sub && it->place_count > 0 &&
        (sub->cursor_count == 0 || (it->wants & WANTS_STREAM && !reads_places(sub, it)))) {
        durable_sub_free(sub);
        is_new = true;
    }
    if (is_new)
        sub = durable_sub_new(ds, it->text, it->is_shared ? 0 : it->place_count);
    sub->name.collision = collision;
    sub->wants = it->wants;
    buffer_fini(&sub->skips);
    sub->skips = it->skips;
    buffer_init(&it->skips);
    sub->group_place_count = it->is_shared ? (uint16_t)it->place_count : 0;
    if (sub->group_place_count > 0) {
        assert(!sub->group_places);
        sub->group_places = mem_alloc(it->place_count * sizeof(*it->places));
        memcpy(sub->group_places, it->places, it->place_count * sizeof(*it->places));
    }
    sub->is_stream = it->wants & WANTS_STREAM;
    sub->sub = it->is_shared ? NULL : session_find_subscription(ds->session, it->filter);
    durable_owe_retained(sub, it->wants);
    if (it->indexed_ms)    /* the retained copy of a later message would overtake older ones in the cursor */
        sub->retained_since_ms = it->indexed_ms;
    sub->subscribed_ns = it->first_added_ns;
    for (unsigned k = 0; k < it->place_count; k++) {
        uint64_t base = read_le(bases, 8);

        if (!is_new && sub->retained && sub->sub && k < sub->cursor_count && sub->cursors[k].fid == it->places[k].fid) {
            sub->cursors[k].backlog_until = it->places[k].start;
            cursor_reschedule(&sub->cursors[k]);
        }
        if (!is_new || it->is_shared)
            continue;
        cursor_init(&sub->cursors[k], sub, (uint16_t)k, it->places[k].t, it->places[k].fid, base);
        if (ds->attached && sub->sub && !sub->is_import &&
            subscription_options(sub->sub).state == SUBSCRIPTION_ACTIVE &&
            !sub->is_stream) /* unsubscribed meanwhile; or for who comes next */
            cursor_feed(&sub->cursors[k]);
    }
}

struct subc_request {
    struct durable_request request;
    struct subscribe_job  *job;
    unsigned               first;
    unsigned               count;
};

static void propose_subc(struct subscribe_job *job);
static void add_interest(struct subscribe_job *job, struct job_item *it);

/* Their filters once more, to which SUBC is then proposed, perhaps again: it replaces what it finds. */
static void add_again(struct subscribe_job *job, unsigned first, unsigned count)
{
    job->committed = first;
    job->waiting = 1;    /* until all is proposed */
    for (unsigned i = first; i < first + count; i++) {
        struct job_item *it = &job->items[i];

        if (it->added_ms == 0)
            continue;
        free(it->places);
        add_interest(job, it);
    }
    if (--job->waiting == 0)
        propose_subc(job);
}

static void subc_done(struct durable_request *request, struct worker *w)
{
    struct subc_request  *r = CONTAINER_OF(request, struct subc_request, request);
    struct subscribe_job *job = r->job;
    struct cursor         more = cursor_of(buffer_view(&request->more));

    if (request->proposal.status != ST_OK || request->answer.status != ST_OK)
        job->failed = true;
    if (!job->failed && job->ds->session && needs_confirming(job, r->first, r->count)) {
        unsigned first = r->first, count = r->count;

        durable_request_fini(request);
        free(r);
        add_again(job, first, count);
        return;
    }
    for (unsigned i = 0; i < r->count && !job->failed && job->ds->session; i++) {
        struct job_item *it = &job->items[r->first + i];
        uint8_t          collision;

        if (!it->is_proposed)
            continue;
        (void)read_le(&more, 8);
        collision = (uint8_t)read_le(&more, 1);
        (void)read_le(&more, 1);
        if (it->is_cancelled)    /* its UNSUB follows in the log */
            (void)read_bytes(&more, it->place_count * sizeof(uint64_t));
        else
            make_cursors(job->ds, it, collision, &more);
    }
    if (!job->failed && job->ds->session)    /* interest that a replaced subscription gave up */
        durable_free_interest(w, request->proposal.group, (struct view){ (const char *)more.p, cursor_left(&more) });
    durable_request_fini(request);
    free(r);
    propose_subc(job);
}

/* Every filter is in place: groups that were not are in the log from now on. */
static void open_groups(struct subscribe_job *job)
{
    struct session *s = job->ds->session;

    for (unsigned i = 0; i < job->count && s; i++) {
        const struct job_item *it = &job->items[i];
        struct topic_filter    f;
        struct shared_group   *g;

        if (!it->is_shared || it->place_count == 0 || !topic_filter_parse(it->text, &f))
            continue;
        g = shared_group_of(s, &f);
        if (g)    /* else unsubscribed meanwhile */
            log_group_open(s->worker, g, it->places + it->place_count, it->place_count);
    }
}

static void filters_added(struct subscribe_job *job)
{
    if (!job->failed)
        open_groups(job);
    propose_subc(job);
}

/* How many subscriptions the next command has: of each U, V, and an X for every shard of its filter. At least one. */
static unsigned count_next(const struct subscribe_job *job)
{
    unsigned n = 0, rows = 1;    /* the session's */
    size_t   bytes = 0;

    for (unsigned i = job->committed; i < job->count; i++, n++) {
        const struct job_item *it = &job->items[i];

        rows += 2 + it->place_count;
        bytes += it->text.len + it->conditions.len;
        if (n > 0 && (rows > SUBC_ROWS || bytes > SUBC_BYTES))
            break;
    }
    return n;
}

static void propose_subc(struct subscribe_job *job)
{
    struct durable_session *ds = job->ds;
    struct subc_request    *r;
    struct session_ref      ref;
    unsigned                count;

    if (job->failed || !ds->session || job->committed == job->count) {
        job_end(job, !job->failed);
        return;
    }
    count = count_next(job);
    if (took_too_long(job, job->committed, count)) {
        add_again(job, job->committed, count);
        return;
    }
    r = mem_zalloc(sizeof(*r));
    durable_request_init(&r->request, ds->shard, subc_done);
    r->job = job;
    r->first = job->committed;
    r->count = count;
    ref = durable_ref(ds);
    subc_begin(durable_command(&r->request), &ref);
    for (unsigned i = 0; i < r->count; i++) {
        struct job_item *it = &job->items[r->first + i];

        it->is_proposed = !it->is_cancelled;
        if (!it->is_proposed)
            continue;
        buffer_clear(&it->skips);
        draining_close_ranges(durable_sub_find(ds, it->text), it->places, it->place_count, &it->skips);
        subc_add(&r->request.commands, &(struct subc_item){ .options = it->options,
                                                            .wants = it->wants,
                                                            .subscription_id = it->subscription_id,
                                                            .filter = it->text,
                                                            .conditions = it->conditions,
                                                            .skips = buffer_view(&it->skips),
                                                            .place_count = (uint16_t)it->place_count,
                                                            .places = it->places });
    }
    job->committed += r->count;
    durable_propose(ds->worker, &r->request);
}

/* ---- IADD: the filters in their shards ---- */

struct iadd_request {
    struct durable_request request;
    struct subscribe_job  *job;
    struct job_item       *item;
    unsigned               place;
};

/* A filter is in its shard, and every node knows: nobody acknowledges a message for it any more that the log does not have. Or
 * the group's own row is, which its progress moves (storage/shard/groups.h). */
static void iadd_over(struct durable_request *request, struct worker *w)
{
    struct iadd_request  *r = CONTAINER_OF(request, struct iadd_request, request);
    struct subscribe_job *job = r->job;

    (void)w;
    job->failed |= request->proposal.status != ST_OK || request->answer.status != ST_OK;
    durable_request_fini(request);
    free(r);
    if (--job->waiting == 0)
        filters_added(job);
}

static void iadd_done(struct durable_request *request, struct worker *w)
{
    struct iadd_request *r = CONTAINER_OF(request, struct iadd_request, request);
    struct cursor        more = cursor_of(buffer_view(&request->more));

    if (request->proposal.status == ST_OK && request->answer.status == ST_OK) {
        struct sub_place *p = &r->item->places[r->place];

        p->t = request->proposal.group;
        p->fid = request->answer.value;
        p->token = read_le(&more, 8);
        p->start = read_le(&more, 8);
        r->item->indexed_ms = clock_monotonic_ms();
        if (r->place < r->item->place_count && durable_wait_known(w, request, iadd_over))
            return;
    }
    iadd_over(request, w);
}

static void propose_iadd(struct subscribe_job *job, struct job_item *it, unsigned place, uint16_t shard,
                         const struct iadd *a)
{
    struct iadd_request *r = mem_zalloc(sizeof(*r));

    durable_request_init(&r->request, shard, iadd_done);
    r->job = job;
    r->item = it;
    r->place = place;
    iadd_put(durable_command(&r->request), a);
    job->waiting++;
    durable_propose(job->ds->worker, &r->request);
}

static void add_interest(struct subscribe_job *job, struct job_item *it)
{
    struct durable *d = job->ds->worker->broker->durable;
    uint16_t        shard = 0;
    bool            narrow = placement_filter(&d->placement, it->filter, &shard);

    it->place_count = narrow ? 1 : d->placement.shards;
    it->places = mem_zalloc((it->is_shared ? 2u : 1u) * it->place_count * sizeof(*it->places));
    it->added_ms = clock_monotonic_ms();
    if (!it->first_added_ns)
        it->first_added_ns = clock_monotonic_ns();
    for (unsigned k = 0; k < it->place_count; k++) {
        uint16_t    t = narrow ? shard : (uint16_t)k;
        struct iadd a = { .kind = it->is_shared ? KIND_SHARED : KIND_PLAIN,
                          .wants = it->wants & WANTS_QOS12,
                          .wide = !narrow,
                          .client_shard = job->ds->shard,
                          .max_len = durable_max_queue_len(job->ds->session->zone),
                          .filter = it->is_shared ? it->text : it->filter };

        if (it->is_shared) {    /* first: from the members' on, publishers leave the group's messages to the log */
            struct iadd own = a;

            own.client_shard = CLIENT_SHARD_GROUP;
            own.wants = 0;
            propose_iadd(job, it, it->place_count + k, t, &own);
        }
        propose_iadd(job, it, k, t, &a);
    }
}

/* ---- a job ---- */

/* The whole text under which it is stored; the filter lies at its end, and what is no part of its name behind it. */
static void set_text(struct job_item *it, const struct topic_filter *f)
{
    struct buffer b;

    buffer_init(&b);
    topic_filter_print(&b, f);
    it->text.len = buffer_len(&b);
    buffer_append_view(&b, f->conditions);
    it->text.p = mem_strndup(buffer_view(&b));
    it->filter = (struct view){ it->text.p + it->text.len - f->filter.len, f->filter.len };
    it->conditions = (struct view){ it->text.p + it->text.len, f->conditions.len };
    buffer_fini(&b);
}

/* Others look at it while its client is away: a topic that is taken stays so; and a group has a dispatcher as long as it has
 * members, where that is not a desk (group_desk.h). */
static bool is_looked_at(const struct durable_session *ds, bool in_group, const struct sub_options *o)
{
    return o->exclusive || (in_group && !ds->worker->broker->durable->membership);
}

static void take_stream_places(const struct worker *w, struct job_item *it, const struct durable_wish *wish)
{
    it->wants |= WANTS_STREAM | (node_state_all_know(w->broker->state, LINK_FEATURE_0_9) ? WANTS_UNREAD : 0);
    it->place_count = wish->stream_count;
    it->places = mem_alloc(it->place_count * sizeof(*it->places));
    memcpy(it->places, wish->stream, it->place_count * sizeof(*it->places));
}

void durable_subscribe(struct session *s, const struct durable_wish *wishes, unsigned count,
                       durable_subscribed_fn *done, void *arg)
{
    struct durable_session *ds = s->durable;
    struct subscribe_job   *job;

    if (!ds || count == 0) {
        if (done)
            done(arg, s->worker, true);
        return;
    }
    log_channels_release_delayed(s->worker); /* or the subscription would get messages from before it */
    job = mem_zalloc(sizeof(*job));
    job->ds = ds;
    job->count = count;
    job->items = mem_zalloc(count * sizeof(*job->items));
    job->done = done;
    job->arg = arg;
    job->waiting = 1;    /* until all is proposed */
    job->adds_interest = count > 1 || wishes[0].options->state != SUBSCRIPTION_EXPIRED;
    atomic_fetch_add_explicit(subscribing(ds), job->adds_interest, memory_order_relaxed);    /* proposing makes it seen */
    ds->pending++;
    node_init(&job->link);
    list_push_back(&ds->subscribe_jobs, &job->link);
    for (unsigned i = 0; i < count; i++) {
        const struct topic_filter *f = wishes[i].filter;
        struct job_item           *it = &job->items[i];

        set_text(it, f);
        draining_pause(durable_sub_find(ds, it->text));
        it->options = sub_options_pack(wishes[i].options);
        it->subscription_id = stored_subscription_id(wishes[i].options);
        if (is_looked_at(ds, topic_filter_is_shared(f) && !shared_names_queue(f), wishes[i].options)) {
            ds->in_memory = true;
            it->wants = WANTS_PRESENCE;
        }
        if (!topic_filter_is_shared(f) && wishes[i].retained && wishes[i].options->qos > 0)
            it->wants |= WANTS_RETAINED;
        if (it->conditions.len)
            it->wants |= WANTS_CONDITIONS;
        it->wants |= wishes[i].options->qos > 0 ? WANTS_QOS12 : 0;    /* QoS 0 is kept while nobody is here to take it */
        it->is_shared = topic_filter_is_shared(f);
        if (wishes[i].stream) {
            take_stream_places(s->worker, it, &wishes[i]);
            continue;
        }
        if (wishes[i].options->state == SUBSCRIPTION_EXPIRED) {
            it->wants |= stored_suspension_flags(s, f);
            continue;
        }
        if (shared_names_queue(f)) /* it stays without members */
            continue;
        if (it->is_shared && !(it->wants & WANTS_QOS12))    /* a group's QoS 0 comes from memory */
            continue;
        if (!it->is_shared)
            session_set_log_fed(s, f->filter);
        add_interest(job, it);
    }
    if (--job->waiting == 0)
        filters_added(job);
}

/* ---- UNSUBSCRIBE ---- */

struct unsub_request {
    struct durable_request  request;
    struct durable_session *ds;
    durable_subscribed_fn  *done;
    void                   *arg;
};

static void unsub_done(struct durable_request *request, struct worker *w)
{
    struct unsub_request   *r = CONTAINER_OF(request, struct unsub_request, request);
    struct durable_session *ds = r->ds;
    bool                    ok = request->proposal.status == ST_OK && request->answer.status == ST_OK;

    if (ok && w->broker->durable->membership)
        durable_audit_readers_gone(w, request->proposal.group, buffer_view(&request->more));
    else if (ok)
        durable_free_interest(w, request->proposal.group, buffer_view(&request->more));
    if (r->done)
        r->done(r->arg, w, ok && ds->session);
    durable_request_fini(request);
    free(r);
    durable_pending_done(ds);
}

/* No row has room for it, and its filter lets go of it. If we die before it is acknowledged, QoS 1 is not sent again, and
 * QoS 2 is released: whoever has the message completes it. */
static bool released_row(const struct durable_session *ds, const struct origin *at, struct window_row *row)
{
    const struct inflight_slot *slot = inflight_find(&ds->session->inflight, at->packet_id);

    *row = (struct window_row){ .packet_id = at->packet_id, .kind = WINDOW_QOS2_RELEASED, .qos = 2, .n = at->n };
    return slot && slot->state != INFLIGHT_QOS1_SENT;
}

/* Sends under way complete [MQTT-3.10.4-3], also after a restart: their messages stand in their W rows from now on. */
static void put_inline_windows(struct session *s, const struct durable_sub *sub)
{
    struct durable_session *ds = s->durable;
    struct session_request *r = NULL;

    for (uint32_t i = 0; i < ds->origins.capacity; i++) {
        struct origin       *at = &ds->origins.slots[i];
        struct progress_item item = { .kind = PROGRESS_WINDOW_PUT };
        struct buffer        room;
        uint64_t             ordinal = at->n;
        bool                 has_row;

        if (at->packet_id == 0 || !at->cursor || at->cursor->sub != sub)
            continue;
        buffer_init(&room);
        has_row = durable_inline_row(ds, at, &item.window, &room) || released_row(ds, at, &item.window);
        if (!has_row) /* it is too large, so its earlier row goes, with the parts of a copy */
            item = (struct progress_item){ .kind = PROGRESS_WINDOW_DELETE,
                                           .window = cursor_window_row(at->cursor, at->packet_id, 0, 0, ordinal) };
        if (has_row || at->parts_sent > 0) {
            r = r ? durable_progress_next(r) : durable_progress_begin(ds);
            progress_add(&r->request.commands, &item);
            at->noted = has_row;
        }
        buffer_fini(&room);
    }
    if (r)
        session_request_send(r);
}

/* A subscription on the client's behalf does not pause the client, and an administrator or a review may end one at any time.
 * True: some job had it, and its SUBC may have been proposed. */
static bool cancel_in_jobs(struct durable_session *ds, struct view text)
{
    bool found = false;

    LIST_FOREACH(n, &ds->subscribe_jobs) {
        struct subscribe_job *job = NODE_OWNER(n, struct subscribe_job, link);

        for (unsigned i = 0; i < job->count; i++) {
            if (view_eq(job->items[i].text, text))
                found = job->items[i].is_cancelled = true;
        }
    }
    return found;
}

void durable_unsubscribe(struct session *s, const struct topic_filter *filter, durable_subscribed_fn *done, void *arg)
{
    struct durable_session *ds = s->durable;
    struct job_item         it = { 0 };
    struct durable_sub     *sub = NULL;
    struct unsub_request   *r;
    struct session_ref      ref;
    bool                    was_being_stored = false;

    if (ds) {
        set_text(&it, filter);
        sub = durable_sub_find(ds, it.text);
        was_being_stored = cancel_in_jobs(ds, it.text);
    }
    if (!sub && !was_being_stored) {
        free((char *)(uintptr_t)it.text.p);
        if (done)
            done(arg, s->worker, true);
        return;
    }
    if (sub)
        put_inline_windows(s, sub);
    if (topic_filter_is_shared(filter))
        group_member_unsubscribes(s, it.text);
    r = mem_zalloc(sizeof(*r));
    durable_request_init(&r->request, ds->shard, unsub_done);
    r->ds = ds;
    r->done = done;
    r->arg = arg;
    ref = durable_ref(ds);
    unsub_begin(durable_command(&r->request), &ref, it.text);
    if (sub)
        durable_sub_free(sub);
    free((char *)(uintptr_t)it.text.p);
    ds->pending++;
    durable_propose(ds->worker, &r->request);
}
