/* durable_list.c - asks the state thread what rows there are; and for shards without a replica here, that of a node that has one. */
#include "broker/core/durable/session/durable_list.h"

#include <pthread.h>
#include <stdlib.h>
#include <time.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/session/stored_suspension.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/timed_wait.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/shard.h"

enum {
    ROWS_AT_ONCE = 1000,        /* then others have their turn */
    FILTERS_AT_ONCE = 4000,
    TOLD_BYTES = 1024 * 1024,   /* ... and so much of them goes to another node */
};

/* Where a list stands, as bytes: session_list.next. The client id follows. */
struct standing {
    uint16_t shard;
    uint16_t collision;      /* with hash: the subscription of that client to go on with */
    uint32_t is_inside;
    uint64_t hash;
};

/* A search reads a shard's filters in their stored order first, which is far cheaper than a lookup for each session. */
struct shard_search {
    enum { SEARCH_NONE, SEARCH_SCANS, SEARCH_HAS_SIDS } stage;
    struct filter_mark at;
    struct buffer      sids;    /* uint64_t, ascending: the sessions that match */
};

/* The asker and the state thread have a reference each: whoever is last frees it. */
struct asking {
    struct letter        letter;
    struct far_question  question;      /* for shards that are not here */
    struct far_asked    *asked;         /* another node asks, for one shard; else NULL */
    struct durable      *durable;
    char                *client_id;     /* NULL: all */
    size_t               client_id_len;
    unsigned             max;
    uint64_t             skip;
    bool                 subscriptions;
    uint64_t             site;          /* of the node that wants to know */
    struct standing      standing;
    uint16_t             end;           /* shard to stop before */
    size_t               bytes;         /* listed */
    bool                 ends_by_bytes;
    struct filter_search search;        /* its text is owned */
    struct shard_search  found;
    struct client_shard *cs;
    struct session_mark  at;
    struct session_list *list;
    struct listed_session **last;       /* of the list */
    struct listed_subscription **subs_end;    /* of the session listed last */
    pthread_mutex_t      lock;
    pthread_cond_t       answered;
    unsigned             refs GUARDED_BY(lock);
    bool                 done GUARDED_BY(lock);
};

void session_list_free(struct session_list *l)
{
    while (l && l->first) {
        struct listed_session *s = l->first;

        l->first = s->next;
        while (s->subs) {
            struct listed_subscription *sub = s->subs;

            s->subs = sub->next;
            free(sub);
        }
        free(s);
    }
    if (l)
        buffer_fini(&l->next);
    free(l);
}

static void asking_unref(struct asking *a)
{
    bool last;

    (void)pthread_mutex_lock(&a->lock);
    last = --a->refs == 0;
    (void)pthread_mutex_unlock(&a->lock);
    if (!last)
        return;
    session_list_free(a->list);
    buffer_fini(&a->at.client_id);
    (void)pthread_cond_destroy(&a->answered);
    (void)pthread_mutex_destroy(&a->lock);
    free(a->client_id);
    free((char *)(uintptr_t)a->search.text.p);
    buffer_fini(&a->found.sids);
    free(a);
}

/* ---- on the state thread ---- */

/* The list is full, and goes on here another time: `inside` this client's subscriptions, or with the client. */
static void stop_at(struct asking *a, struct view client_id, const struct subscription_mark *inside)
{
    struct standing here = { .shard = a->standing.shard };

    if (inside) {
        here.is_inside = 1;
        here.hash = inside->hash;
        here.collision = (uint16_t)inside->collision;
    }
    a->list->more = true;
    buffer_append(&a->list->next, &here, sizeof(here));
    buffer_append_view(&a->list->next, client_id);
}

/* Nobody has asked for the subscription of an import. */
static bool is_listed_row(const struct subscription_row *row)
{
    return !durable_is_import(row->filter) && sub_options_are_listed(stored_subscription_options(row));
}

static void pass_subscription(void *arg, struct subscription_row *row)
{
    struct asking *a = arg;

    if (!is_listed_row(row))
        return;
    a->skip--;
    a->list->skipped++;
}

static void add_subscription(struct asking *a, uint8_t options, bool is_suspended, struct view filter)
{
    struct listed_subscription *sub = mem_zalloc(sizeof(*sub) + filter.len);

    sub->options = options;
    sub->is_suspended = is_suspended;
    sub->filter_len = filter.len;
    memcpy(sub->filter, filter.p, filter.len);
    *a->subs_end = sub;
    a->subs_end = &sub->next;
    a->bytes += filter.len;
    a->list->count++;
}

static bool has_room(const struct asking *a)
{
    return a->list->count < a->max && (a->bytes < TOLD_BYTES || !a->ends_by_bytes);
}

static bool list_subscription(void *arg, struct subscription_row *row)
{
    struct asking *a = arg;

    if (is_listed_row(row))
        add_subscription(a, row->options, row->wants & WANTS_SUSPENDED, row->filter);
    return has_room(a);
}

/* True: there are more. */
static bool list_some_subscriptions(struct asking *a, uint64_t sid, struct subscription_mark *from)
{
    if (!has_room(a))
        return client_some_subscriptions(a->cs, sid, from, 0, pass_subscription, a);
    return client_subscriptions_from(a->cs, sid, from, list_subscription, a);
}

/* Some of this client's were listed before; it may have ended since. */
static bool begins_inside(const struct asking *a, struct view client_id)
{
    return a->standing.is_inside && view_eq(client_id, buffer_view(&a->at.client_id));
}

/* Those of the session that was listed last. */
static void list_subscriptions(struct asking *a, struct view client_id, const struct session_row *row)
{
    struct subscription_mark from = { 0 };
    bool                     more = true;

    if (begins_inside(a, client_id))
        from = (struct subscription_mark){ a->standing.hash, a->standing.collision };
    a->standing.is_inside = 0;
    while (more && a->skip > 0)
        more = client_some_subscriptions(a->cs, row->sid, &from, (unsigned)min_u64(a->skip, UINT32_MAX - 1u),
                                         pass_subscription, a);
    if (more && list_some_subscriptions(a, row->sid, &from))
        stop_at(a, client_id, &from);
}

static bool is_passed_over(struct asking *a, struct view client_id, const struct session_row *row)
{
    uint64_t rows = a->subscriptions ? row->subscriptions : 1;

    if (begins_inside(a, client_id) || (a->subscriptions ? rows > a->skip : a->skip == 0))
        return false;
    a->skip -= rows;
    a->list->skipped += rows;
    return true;
}

static struct listed_session *add_session(struct asking *a, struct view client_id, struct view username,
                                          struct view attributes, struct view counters)
{
    struct listed_session *s = mem_zalloc(sizeof(*s) + client_id.len + username.len + attributes.len + counters.len);
    char                  *behind = s->text + client_id.len + username.len;

    s->client_id_len = client_id.len;
    s->username_len = username.len;
    memcpy(s->text, client_id.p, client_id.len);
    if (username.len)
        memcpy(s->text + client_id.len, username.p, username.len);
    if (attributes.len)
        memcpy(behind, attributes.p, attributes.len);
    if (counters.len)
        memcpy(behind + attributes.len, counters.p, counters.len);
    s->attributes = (struct view){ behind, attributes.len };
    s->counters = (struct view){ behind + attributes.len, counters.len };
    *a->last = s;
    a->last = &s->next;
    a->bytes += client_id.len + username.len + attributes.len;
    a->subs_end = &s->subs;
    return s;
}

static void note_filter(void *arg, uint64_t sid, struct view filter)
{
    struct asking *a = arg;

    if (a->search.matches(a->search.text, filter))
        buffer_append(&a->found.sids, &sid, sizeof(sid));
}

static int compare_sids(const void *left, const void *right)
{
    uint64_t a = *(const uint64_t *)left, b = *(const uint64_t *)right;

    return (a > b) - (a < b);
}

static bool is_left_out(const struct asking *a, uint64_t sid)
{
    struct view sids = buffer_view(&a->found.sids);

    return a->found.stage == SEARCH_HAS_SIDS &&
           !bsearch(&sid, sids.p, sids.len / sizeof(sid), sizeof(sid), compare_sids);
}

/* Not in the middle of a shard, or each page of a long list would scan it again. */
static void begin_search(struct asking *a)
{
    bool scans = a->search.matches && !a->client_id && buffer_len(&a->at.client_id) == 0;

    buffer_fini(&a->found.sids);
    a->found = (struct shard_search){ .stage = scans ? SEARCH_SCANS : SEARCH_NONE };
}

static void list_session(void *arg, struct view client_id, const struct session_row *row)
{
    struct asking            *a = arg;
    struct session_attributes more = session_attributes_get(row->attributes);
    struct listed_session    *s;

    if (a->list->more || !session_row_is_away(row) || is_left_out(a, row->sid) ||
        registry_knows(a->durable->broker->registry, client_id))
        return;
    if (!has_room(a) && a->skip == 0) {
        stop_at(a, client_id, NULL);
        return;
    }
    if (is_passed_over(a, client_id, row))
        return;
    s = add_session(a, client_id, more.username, row->attributes, row->counters);
    s->sid = row->sid;
    s->epoch = row->epoch;
    s->rests_here = row->state == SESSION_ROW_DETACHED && row->owner_site == a->site && !row->in_memory;
    s->created_ms = row->created_ms;
    s->detached_ms = row->detached_ms;
    s->expiry_s = row->expiry_s;
    s->subscriptions = row->subscriptions;
    s->clean_start = more.clean_start;
    s->version = row->version;
    if (a->subscriptions)
        list_subscriptions(a, client_id, row);
    else
        a->list->count++;
}

static void list_one(struct asking *a)
{
    struct view        id = { a->client_id, a->client_id_len };
    struct session_row row;
    struct buffer      room;

    buffer_init(&room);
    if (client_session(a->cs, id, &room, &row))
        list_session(a, id, &row);
    buffer_fini(&room);
}

static void tell_asker(struct asking *a);

static void answer(struct asking *a)
{
    if (a->asked) {
        tell_asker(a);
        asking_unref(a);
        return;
    }
    (void)pthread_mutex_lock(&a->lock);
    a->done = true;
    (void)pthread_cond_signal(&a->answered);
    (void)pthread_mutex_unlock(&a->lock);
    asking_unref(a);
}

static void next_shard(struct asking *a)
{
    buffer_clear(&a->at.client_id);
    a->standing = (struct standing){ .shard = (uint16_t)(a->standing.shard + 1) };
    begin_search(a);
}

static void go_on(struct asking *a)
{
    if (a->standing.shard >= a->end || a->list->more)
        answer(a);
    else
        durable_post_state(a->durable, &a->letter);
}

static void ask_elsewhere(struct asking *a);

static void open_asking(struct letter *l, void *owner)
{
    struct asking *a = CONTAINER_OF(l, struct asking, letter);

    (void)owner;
    if (a->standing.shard >= a->end) {
        answer(a);
        return;
    }
    if (!durable_has(a->durable, a->standing.shard) && a->asked) {    /* given up between two slices */
        far_refuse(a->asked);
        asking_unref(a);
        return;
    }
    if (!durable_has(a->durable, a->standing.shard)) {
        ask_elsewhere(a);
        return;
    }
    a->cs = shard_client(a->durable->shards[a->standing.shard]);
    if (a->client_id) {
        list_one(a);
        next_shard(a);
    } else if (a->found.stage == SEARCH_SCANS) {
        if (!client_some_filters(a->cs, &a->found.at, FILTERS_AT_ONCE, note_filter, a))
            a->found.stage = SEARCH_HAS_SIDS;
    } else if ((a->found.stage == SEARCH_HAS_SIDS && buffer_len(&a->found.sids) == 0) ||
               !client_some_sessions(a->cs, &a->at, ROWS_AT_ONCE, list_session, a)) {
        next_shard(a);
    }
    go_on(a);
}

/* ---- whoever asks, and where he stands ---- */

static void stand_at(struct asking *a, struct view from)
{
    buffer_clear(&a->at.client_id);
    if (from.len < sizeof(a->standing))
        return;
    memcpy(&a->standing, from.p, sizeof(a->standing));
    buffer_append_view(&a->at.client_id, view_skip(from, sizeof(a->standing)));
}

static struct asking *asking_new(struct durable *d, const struct session_wish *wish)
{
    struct asking *a = mem_zalloc(sizeof(*a));

    a->letter.open = open_asking;
    a->durable = d;
    a->site = d->site;
    a->end = d->placement.shards;
    a->max = wish->max;
    a->ends_by_bytes = wish->ends_by_bytes;
    a->skip = wish->skip;
    a->subscriptions = wish->subscriptions;
    stand_at(a, wish->from);
    if (wish->client_id.p) {
        a->client_id = mem_strndup(wish->client_id);
        a->client_id_len = wish->client_id.len;
        a->standing.shard = placement_client(&d->placement, wish->client_id);
        a->end = (uint16_t)(a->standing.shard + 1);
    }
    if (wish->search.matches)
        a->search = (struct filter_search){ wish->search.matches, { mem_strndup(wish->search.text), wish->search.text.len } };
    begin_search(a);
    a->list = mem_zalloc(sizeof(*a->list));
    a->last = &a->list->first;
    (void)pthread_mutex_init(&a->lock, NULL);
    (void)pthread_cond_init(&a->answered, NULL);
    a->refs = 1;
    return a;
}

/* ---- the same on another node, for one shard ---- */

enum { WISH_SUBSCRIPTIONS = 1, WISH_DETAILS = 2 };    /* the second is always set */

/* skip8 max4 wishes1 site8 one1 len2 client id | place */
static void put_wish(struct buffer *b, const struct asking *a)
{
    put_le(b, a->skip, 8);
    put_le(b, a->max - a->list->count, 4);
    put_le(b, (a->subscriptions ? WISH_SUBSCRIPTIONS : 0u) | WISH_DETAILS, 1);
    put_le(b, a->site, 8);
    put_le(b, a->client_id != NULL, 1);
    put_le_view(b, (struct view){ a->client_id, a->client_id_len }, 2);
    buffer_append(b, &a->standing, sizeof(a->standing));
    buffer_append_view(b, buffer_view(&a->at.client_id));
}

static struct session_wish read_wish(struct cursor *c, uint64_t *site)
{
    struct session_wish wish = { .skip = read_le(c, 8), .ends_by_bytes = true };
    struct view         client_id;
    bool                one;
    uint64_t            wishes;

    wish.max = (unsigned)read_le(c, 4);
    wishes = read_le(c, 1);
    wish.subscriptions = (wishes & WISH_SUBSCRIPTIONS) != 0;
    *site = read_le(c, 8);
    one = read_le(c, 1) != 0;
    client_id = read_le_view(c, 2);
    wish.client_id = one ? client_id : VIEW_NONE;
    wish.from = read_bytes(c, cursor_left(c));
    return wish;
}

static void put_session(struct buffer *b, const struct listed_session *s)
{
    uint32_t subs = 0;

    for (const struct listed_subscription *sub = s->subs; sub; sub = sub->next)
        subs++;
    put_le(b, s->created_ms, 8);
    put_le(b, s->detached_ms, 8);
    put_le(b, s->expiry_s, 4);
    put_le(b, s->subscriptions, 4);
    put_le(b, s->clean_start, 1);
    put_le(b, s->version, 1);
    put_le_view(b, (struct view){ s->text, s->client_id_len }, 2);
    put_le_view(b, (struct view){ s->text + s->client_id_len, s->username_len }, 2);
    put_le(b, s->sid, 8);
    put_le(b, s->epoch, 4);
    put_le(b, s->rests_here, 1);
    put_le_view(b, s->attributes, 2);
    put_le_view(b, s->counters, 1);
    put_le(b, subs, 4);
    for (const struct listed_subscription *sub = s->subs; sub; sub = sub->next) {
        put_le(b, sub->options, 1);
        put_le_view(b, (struct view){ sub->filter, sub->filter_len }, 2);
    }
}

/* Adds it, unless its client is here by now. */
static void take_session(struct asking *a, struct cursor *c)
{
    struct listed_session  told = { .created_ms = read_le(c, 8) };
    struct listed_session *s;
    struct view            client_id, username;
    uint32_t               subs;
    bool                   known;

    told.detached_ms = read_le(c, 8);
    told.expiry_s = (uint32_t)read_le(c, 4);
    told.subscriptions = (uint32_t)read_le(c, 4);
    told.clean_start = read_le(c, 1) != 0;
    told.version = (uint8_t)read_le(c, 1);
    client_id = read_le_view(c, 2);
    username = read_le_view(c, 2);
    told.sid = read_le(c, 8);
    told.epoch = (uint32_t)read_le(c, 4);
    told.rests_here = read_le(c, 1) != 0;
    told.attributes = read_le_view(c, 2);
    told.counters = read_le_view(c, 1);
    subs = (uint32_t)read_le(c, 4);
    known = cursor_failed(c) || registry_knows(a->durable->broker->registry, client_id);
    if (!known) {
        s = add_session(a, client_id, username, told.attributes, told.counters);
        s->sid = told.sid;
        s->epoch = told.epoch;
        s->rests_here = told.rests_here;
        s->created_ms = told.created_ms;
        s->detached_ms = told.detached_ms;
        s->expiry_s = told.expiry_s;
        s->subscriptions = told.subscriptions;
        s->clean_start = told.clean_start;
        s->version = told.version;
        a->list->count += !a->subscriptions;
    }
    while (subs-- > 0 && !cursor_failed(c)) {
        uint8_t     options = (uint8_t)read_le(c, 1);
        struct view filter = read_le_view(c, 2);

        if (!known && !cursor_failed(c))
            add_subscription(a, options, false, filter);
    }
}

/* skipped8 more1 len4 place | sessions */
static void tell_asker(struct asking *a)
{
    struct buffer *b = &a->asked->answer;

    put_le(b, a->list->skipped, 8);
    put_le(b, a->list->more, 1);
    put_le_view(b, buffer_view(&a->list->next), 4);
    for (const struct listed_session *s = a->list->first; s; s = s->next)
        put_session(b, s);
    far_answer(a->asked);
}

/* On the state thread, as open_asking(). */
static void list_told(struct far_question *q, struct worker *w)
{
    struct asking *a = CONTAINER_OF(q, struct asking, question);
    struct cursor  c = cursor_of(far_answered(q));
    uint64_t       skipped = read_le(&c, 8);
    bool           more = read_le(&c, 1) != 0;
    struct view    next = read_le_view(&c, 4);

    (void)w;
    a->skip -= min_u64(skipped, a->skip);
    a->list->skipped += skipped;
    while (cursor_left(&c))
        take_session(a, &c);
    if (!more) {
        next_shard(a);
    } else if (has_room(a)) {    /* it was too long for one answer */
        stand_at(a, next);
    } else {
        a->list->more = true;
        buffer_append_view(&a->list->next, next);
    }
    buffer_fini(&q->bytes);
    go_on(a);
}

static void ask_elsewhere(struct asking *a)
{
    session_ask_begin(&a->question, a->standing.shard, ASK_LIST, list_told);
    put_wish(&a->question.bytes, a);
    far_ask_from_state(a->durable, &a->question);
}

void session_answer_list(struct far_asked *asked, struct cursor *c)
{
    uint64_t            site;
    struct session_wish wish = read_wish(c, &site);
    struct asking      *a = asking_new(asked->durable, &wish);

    a->asked = asked;
    a->site = site;
    a->standing.shard = asked->shard;
    a->end = (uint16_t)(asked->shard + 1);
    open_asking(&a->letter, NULL);
}

/* ---- the asker ---- */

struct session_list *durable_list(struct durable *d, const struct session_wish *wish, unsigned wait_s)
{
    struct asking       *a = asking_new(d, wish);
    struct session_list *list = NULL;
    struct timespec      until;

    a->refs = 2;
    durable_post_state(d, &a->letter);

    until = clock_deadline(CLOCK_MONOTONIC, wait_s * UINT64_C(1000));
    (void)pthread_mutex_lock(&a->lock);
    while (!a->done && wait_for_condition(&a->answered, &a->lock, &until)) {}
    if (a->done) {
        list = a->list;
        a->list = NULL;    /* now the caller's */
    }
    (void)pthread_mutex_unlock(&a->lock);
    asking_unref(a);
    return list;
}
