/*
 * queue_export.c - see queue_export.h. A queue is read in pages on the state thread of the node that has it:
 *
 *   request   page1 shard2 from8 len2 name
 *   answer    1, then for PAGE_NAMES         { len2 name, waiting8 } ...
 *                         PAGE_RECORDS       head8 next8, runs as in struct queue_read
 *                         PAGE_DEAD_LETTERS  { n8 first6 last6 attempts4 len2 reason len4 record } ...
 *
 * An empty answer means that the node cannot serve the request now.
 */
#include "bridge/queue/queue_export.h"

#include <poll.h>
#include <semaphore.h>
#include <stdlib.h>

#include "bridge/queue/handover.h"
#include "bridge/queue/replication.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/peers/node_ask.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/shutdown.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "cluster/membership/membership.h"

enum {
    LOCAL_QUEUES = UINT16_MAX,    /* in place of a shard */
    PAGE_BYTES = 256 * 1024,
    ANSWER_MS = 10000,
    LEADER_TRIES = 3,
    LEADER_PAUSE_MS = 1000,
};

enum page { PAGE_NAMES = 1, PAGE_RECORDS, PAGE_DEAD_LETTERS };

/* ---- the node that has the queue ---- */

struct page_request {
    struct letter  letter;
    struct broker *broker;
    enum page      page;
    uint16_t       shard;
    uint64_t       from;
    struct view    name;             /* owned */
    struct buffer  answer;
    uint64_t       asker, number;    /* of another node's question */
    sem_t          done;             /* of this node's own */
};

static void put_name(void *answer, struct queue *q)
{
    uint64_t waiting = atomic_load(&q->waiting);

    if (waiting + atomic_load(&q->failed) == 0 || queue_is_of_rule(view_of(q->name)) ||
        queue_is_of_failed_inputs(view_of(q->name)))
        return;
    put_le_view(answer, view_of(q->name), 2);
    put_le(answer, waiting, 8);
}

static void put_records(struct page_request *r, struct queues *all)
{
    struct queue_read read = { .queues = all, .queue = queues_get(all, r->name), .from = r->from, .max_bytes = PAGE_BYTES };

    buffer_init(&read.runs);
    queue_read_now(&read);
    put_le(&r->answer, read.head, 8);
    put_le(&r->answer, read.next, 8);
    buffer_append_view(&r->answer, buffer_view(&read.runs));
    buffer_fini(&read.runs);
}

static bool put_dead_letter(void *answer, uint64_t n, const struct queue_failure *f)
{
    put_le(answer, n, 8);
    put_le(answer, f->first_ms, 6);
    put_le(answer, f->last_ms, 6);
    put_le(answer, f->attempts, 4);
    put_le_view(answer, f->reason, 2);
    put_le_view(answer, f->record, 4);
    return buffer_len(answer) < PAGE_BYTES;
}

static void read_page(struct page_request *r)
{
    struct queues *all =
        r->shard == LOCAL_QUEUES ? r->broker->state->queues : durable_queues(r->broker->durable, r->shard);

    if (!all)
        return;
    put_le(&r->answer, 1, 1);
    if (r->page == PAGE_NAMES)
        queues_each(all, put_name, &r->answer);
    else if (r->page == PAGE_RECORDS)
        put_records(r, all);
    else
        queue_each_failure(all, queues_get(all, r->name), r->from, put_dead_letter, &r->answer);
}

static void open_own_request(struct letter *l, void *owner)
{
    struct page_request *r = CONTAINER_OF(l, struct page_request, letter);

    (void)owner;
    read_page(r);
    (void)sem_post(&r->done);
}

static void open_remote_request(struct letter *l, void *owner)
{
    struct page_request *r = CONTAINER_OF(l, struct page_request, letter);

    (void)owner;
    if (!r->broker->stopped) {    /* else the links have ended */
        read_page(r);
        node_answer(r->broker->record_asks, r->asker, r->number, buffer_view(&r->answer));
    }
    buffer_fini(&r->answer);
    free((char *)(uintptr_t)r->name.p);
    free(r);
}

/* The leader's state thread has applied all that was acknowledged before it opens the request. */
static bool can_serve(const struct broker *b, uint16_t shard)
{
    return shard == LOCAL_QUEUES ||
           (b->durable && shard < b->durable->placement.shards && cluster_leads(b->state->cluster, shard));
}

void queue_export_serve(struct broker *b, uint64_t from, uint64_t number, struct view request)
{
    struct cursor        c = cursor_of(request);
    uint8_t              page = read_u8(&c);
    uint16_t             shard = (uint16_t)read_le(&c, 2);
    uint64_t             position = read_le(&c, 8);
    struct view          name = read_le_view(&c, 2);
    struct page_request *r;

    if (cursor_failed(&c) || page < PAGE_NAMES || page > PAGE_DEAD_LETTERS || !can_serve(b, shard)) {
        node_answer(b->record_asks, from, number, VIEW(""));
        return;
    }
    r = mem_alloc(sizeof(*r));
    *r = (struct page_request){ .letter.open = open_remote_request,
                                .broker = b,
                                .page = (enum page)page,
                                .shard = shard,
                                .from = position,
                                .name = { mem_strndup(name), name.len },
                                .asker = from,
                                .number = number };
    buffer_init(&r->answer);
    cluster_post_state(b->state->cluster, &r->letter);
}

/* ---- the exporting node: pages ---- */

struct exporter {
    struct broker   *broker;
    queue_export_fn *fn;
    void            *arg;
    uint16_t         shard;
    uint64_t         site;    /* with LOCAL_QUEUES; 0: this node */
};

static void read_here(struct page_request *r)
{
    r->letter.open = open_own_request;
    (void)sem_init(&r->done, 0, 0);
    cluster_post_state(r->broker->state->cluster, &r->letter);
    while (sem_wait(&r->done) != 0) {}
    (void)sem_destroy(&r->done);
}

static void read_elsewhere(struct page_request *r, uint64_t site)
{
    struct node_question question = { .site = site };
    struct buffer        bytes;

    buffer_init(&bytes);
    put_le(&bytes, INTAKE_READ, 1);
    put_le(&bytes, r->page, 1);
    put_le(&bytes, r->shard, 2);
    put_le(&bytes, r->from, 8);
    put_le_view(&bytes, r->name, 2);
    question.bytes = buffer_view(&bytes);
    node_ask(r->broker->record_asks, &question, 1, ANSWER_MS);
    buffer_append_view(&r->answer, buffer_view(&question.answer));
    buffer_fini(&question.answer);
    buffer_fini(&bytes);
}

/* Without a leader, the export has what this node's replica knows. */
static void read_shard(struct page_request *r)
{
    const struct node_state *state = r->broker->state;
    uint64_t                 leader = cluster_leader(state->cluster, r->shard);

    if (!state->partial || leader == 0 || cluster_leads(state->cluster, r->shard))
        read_here(r);
    else
        read_elsewhere(r, leader);
}

/* *out is the caller's in any case. False: there was no answer. */
static bool fetch_page(const struct exporter *e, enum page page, struct view name, uint64_t from, struct buffer *out)
{
    struct page_request r = { .broker = e->broker, .page = page, .shard = e->shard, .from = from, .name = name };
    bool                answered;

    buffer_init(&r.answer);
    if (e->shard == LOCAL_QUEUES && e->site)
        read_elsewhere(&r, e->site);
    else if (e->shard == LOCAL_QUEUES)
        read_here(&r);
    else
        read_shard(&r);
    for (unsigned tries = 1;
         e->shard != LOCAL_QUEUES && buffer_len(&r.answer) == 0 && tries < LEADER_TRIES && !shutdown_is_asked();
         tries++) {
        (void)poll(NULL, 0, LEADER_PAUSE_MS);
        read_shard(&r);
    }
    answered = buffer_len(&r.answer) > 0;
    if (answered)
        buffer_consume(&r.answer, 1);
    *out = r.answer;
    return answered;
}

/* ---- the exporting node: queues ---- */

/* `count` ends the export of a queue that keeps growing. Records that waited when it was counted are among the first so many. */
static bool export_records(const struct exporter *e, struct view name, uint64_t count)
{
    bool ok = true, more = true;

    for (uint64_t from = 0; ok && more && count > 0;) {
        struct buffer       page, room = { 0 };
        struct queue_cursor records;
        uint64_t            head;

        ok = fetch_page(e, PAGE_RECORDS, name, from, &page);
        records = (struct queue_cursor){ .runs = cursor_of(buffer_view(&page)) };
        head = read_le(&records.runs, 8);
        from = read_le(&records.runs, 8);
        more = cursor_left(&records.runs) > 0;
        while (ok && count > 0 && queue_next(&records)) {
            if (records.n < head)
                continue;
            ok = e->fn(e->arg, &(struct queue_item){ .action = name, .failure.record = queue_record_join(&records.record, &room) });
            count--;
        }
        buffer_fini(&room);
        buffer_fini(&page);
    }
    return ok;
}

static bool export_dead_letters(const struct exporter *e, struct view name)
{
    bool ok = true, more = true;

    for (uint64_t from = 0; ok && more;) {
        struct buffer page;

        ok = fetch_page(e, PAGE_DEAD_LETTERS, name, from, &page);
        more = buffer_len(&page) > 0;
        for (struct cursor c = cursor_of(buffer_view(&page)); ok && cursor_left(&c) > 0;) {
            struct queue_item item = { .action = name, .is_dead_letter = true };

            from = read_le(&c, 8) + 1;
            item.failure.first_ms = read_le(&c, 6);
            item.failure.last_ms = read_le(&c, 6);
            item.failure.attempts = (uint32_t)read_le(&c, 4);
            item.failure.reason = read_le_view(&c, 2);
            item.failure.record = read_le_view(&c, 4);
            ok = !cursor_failed(&c) && e->fn(e->arg, &item);
        }
        buffer_fini(&page);
    }
    return ok;
}

/* ST_NOT_FOUND: there was no answer, and nothing was exported. ST_AGAIN: the export ended in the middle. */
static enum status export_queues(const struct exporter *e)
{
    struct buffer names;
    enum status   st = fetch_page(e, PAGE_NAMES, VIEW(""), 0, &names) ? ST_OK : ST_NOT_FOUND;

    for (struct cursor c = cursor_of(buffer_view(&names)); st == ST_OK && cursor_left(&c) > 0;) {
        struct view name = read_le_view(&c, 2);
        uint64_t    waiting = read_le(&c, 8);

        if (cursor_failed(&c) || !export_records(e, name, waiting) || !export_dead_letters(e, name))
            st = ST_AGAIN;
    }
    buffer_fini(&names);
    return st;
}

/* ---- the exporting node: the cluster ---- */

struct other_nodes {
    struct buffer sites;    /* 8 bytes for each that can be asked */
    unsigned long stopped;
};

static void note_node(void *arg, const struct member_node *n)
{
    struct other_nodes *others = arg;

    if (n->is_self)
        return;
    if (!n->up)
        others->stopped++;
    else
        put_le(&others->sites, n->site, 8);
}

static void note_if_local(void *found, struct sink *s)
{
    *(bool *)found |= atomic_load(&s->is_known) && !sink_wants_replication(s);
}

static bool export_other_nodes(struct exporter *e, unsigned long *missed_nodes)
{
    struct other_nodes others = { .stopped = 0 };
    bool               has_local_actions = false;
    enum status        st = ST_OK;

    buffer_init(&others.sites);
    membership_each(e->broker->state->membership, note_node, &others);
    sinks_each(note_if_local, &has_local_actions);
    *missed_nodes = has_local_actions ? others.stopped : 0;
    for (struct cursor c = cursor_of(buffer_view(&others.sites)); st != ST_AGAIN && cursor_left(&c) > 0;) {
        e->site = read_le(&c, 8);
        st = shutdown_is_asked() ? ST_AGAIN : export_queues(e);
        *missed_nodes += st == ST_NOT_FOUND;
    }
    buffer_fini(&others.sites);
    return st != ST_AGAIN;
}

/* Local queues come first: after an upgrade they hold the older records. */
bool queue_export(struct broker *b, queue_export_fn *fn, void *arg, unsigned long *missed_nodes)
{
    struct exporter e = { .broker = b, .fn = fn, .arg = arg, .shard = LOCAL_QUEUES };
    bool            ok = export_queues(&e) == ST_OK;

    *missed_nodes = 0;
    if (ok && b->record_asks)
        ok = export_other_nodes(&e, missed_nodes);
    for (e.shard = 0; ok && b->durable && e.shard < b->durable->placement.shards; e.shard++)
        ok = export_queues(&e) == ST_OK;
    return ok;
}
