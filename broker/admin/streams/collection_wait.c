/* collection_wait.c - see collection_wait.h. */
#include "broker/admin/streams/collection_wait.h"

#include <semaphore.h>
#include <stdlib.h>
#include <time.h>

#include "bridge/bridge.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/stream/collection_append.h"
#include "broker/core/durable/stream/collection_slots.h"
#include "broker/core/durable/stream/stream_reader.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/timed_wait.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

enum { PATIENCE_S = 15, PAGE_COUNT = 512, PAGE_BYTES = 4 * MIB };

/* A request to the worker. It owns all that the worker touches, because its caller may give up. */
struct collection_scan {
    atomic_uint           refs;
    sem_t                 answered;
    enum status           status;
    struct broker        *broker;
    struct survey         survey; /* owned */
    struct survey_wish    wish;
    struct buffer         text;
    const char           *refusal;
    json_t *actions; /* of a replay; or NULL */
    struct stream_reader *reader;
    struct message      **messages;
    uint64_t             *ordinals; /* of a page's messages */
    size_t                count;
    size_t                bytes;
    unsigned              waiting;
    bool                  keeps_times;
    bool                  wants_page;
};

static struct collection_scan *request_new(struct broker *b, struct collection *c)
{
    struct collection_scan *r = mem_zalloc(sizeof(*r));

    atomic_init(&r->refs, 1);
    (void)sem_init(&r->answered, 0, 0);
    r->broker = b;
    r->survey.collection = c ? collection_ref(c) : NULL;
    return r;
}

static void drop_messages(struct collection_scan *r)
{
    while (r->count > 0)
        message_unref(r->messages[--r->count]);
    r->bytes = 0;
}

static void request_unref(struct collection_scan *r)
{
    if (atomic_fetch_sub_explicit(&r->refs, 1, memory_order_acq_rel) > 1)
        return;
    drop_messages(r);
    collection_unref(r->survey.collection);
    (void)sem_destroy(&r->answered);
    buffer_fini(&r->text);
    json_decref(r->actions);
    free(r->survey.places);
    free(r->messages);
    free(r->ordinals);
    free(r);
}

static void answer(struct collection_scan *r, enum status st)
{
    r->status = st;
    (void)sem_post(&r->answered);
    request_unref(r);
}

/* fn calls answer() once, now or later. */
static enum status run(struct collection_scan *r, void (*fn)(struct worker *w, void *request))
{
    struct timespec until = clock_deadline(CLOCK_MONOTONIC, PATIENCE_S * UINT64_C(1000));

    atomic_fetch_add_explicit(&r->refs, 1, memory_order_relaxed);
    worker_call(r->broker->workers[0], fn, r);
    return wait_for_semaphore(&r->answered, &until) ? r->status : ST_AGAIN;
}

static enum status run_once(struct collection_scan *r, void (*fn)(struct worker *w, void *request))
{
    enum status st = run(r, fn);

    request_unref(r);
    return st;
}

static void copy_places(struct survey *to, const struct survey *from)
{
    to->count = from->count;
    to->is_whole = from->is_whole;
    to->places = mem_alloc((from->count + 1) * sizeof(*to->places));
    memcpy(to->places, from->places, from->count * sizeof(*to->places));
}

/* ---- surveys ---- */

static void on_surveyed(void *request, struct worker *w, const struct survey *s)
{
    struct collection_scan *r = request;

    (void)w;
    copy_places(&r->survey, s);
    answer(r, s->is_whole ? ST_OK : ST_NOT_FOUND);
}

static void begin_survey(struct worker *w, void *request)
{
    struct collection_scan *r = request;

    collection_survey(w, r->survey.collection, r->wish, on_surveyed, r);
}

enum status collection_survey_wait(struct broker *b, struct collection *c, struct survey_wish wish, struct survey *out)
{
    struct collection_scan *r = request_new(b, c);
    enum status             st;

    r->wish = wish;
    st = run(r, begin_survey);
    *out = (struct survey){ .collection = c };
    if (st != ST_AGAIN)
        copy_places(out, &r->survey);
    request_unref(r);
    return st;
}

enum status collection_put_wait(struct broker *b, struct collection *c, bool is_new)
{
    struct survey s;
    enum status   st = tables_commit_wait(b->state->tables, collection_put_request(c, is_new));

    if (st != ST_OK)
        return st;
    st = collection_survey_wait(b, c, (struct survey_wish){ .from_us = STREAM_LATEST, .ensures = true }, &s);
    free(s.places);
    return st == ST_OK ? ST_OK : ST_AGAIN;
}

/* ---- one command for each shard ---- */

struct command {
    struct durable_request  request;
    struct collection_scan *of;
};

static void on_applied(struct durable_request *request, struct worker *w)
{
    struct command         *k = CONTAINER_OF(request, struct command, request);
    struct collection_scan *r = k->of;

    (void)w;
    r->survey.is_whole &= durable_applied(request);
    durable_request_fini(request);
    free(k);
    if (--r->waiting == 0)
        answer(r, r->survey.is_whole ? ST_OK : ST_AGAIN);
}

/* With places it raises their floors; without, it removes the collection's indexes. */
static void propose_to_shards(struct worker *w, void *request)
{
    struct collection_scan *r = request;
    uint16_t                first;
    unsigned                count = collection_shards(w->broker->durable, r->survey.collection->filter, &first);

    if (!stream_worker_of(w)) {
        answer(r, ST_CLOSED);
        return;
    }
    r->waiting = count;
    r->survey.is_whole = true;
    for (unsigned i = 0; i < count; i++) {
        struct command *k = mem_zalloc(sizeof(*k));

        k->of = r;
        durable_request_init(&k->request, (uint16_t)(first + i), on_applied);
        if (r->survey.places) {
            const struct collection_figures *f = &r->survey.places[i].figures;

            floors_begin(durable_command(&k->request));
            floors_add(&k->request.commands, &(struct floor_item){ f->fid, CLIENT_SHARD_GROUP, f->head });
        } else {
            uncollect_put(durable_command(&k->request), r->survey.collection->rules.id);
        }
        durable_propose(w, &k->request);
    }
}

enum status collection_delete_wait(struct broker *b, struct collection *c)
{
    enum status st = tables_commit_wait(b->state->tables, collection_delete_request_with_slot(b, c));

    if (st == ST_OK && b->durable)
        (void)run_once(request_new(b, c), propose_to_shards); /* else the upkeep completes it */
    return st;
}

enum status collection_release_wait(struct broker *b, const struct survey *s)
{
    struct collection_scan *r = request_new(b, s->collection);

    copy_places(&r->survey, s);
    return run_once(r, propose_to_shards);
}

/* ---- scans ---- */

static void fill_page(void *request)
{
    struct collection_scan *r = request;
    struct stream_item      item;

    if (!r->wants_page)
        return;
    while (r->count < PAGE_COUNT && r->bytes < PAGE_BYTES && stream_reader_peek(r->reader, &item)) {
        r->ordinals[r->count] = item.n;
        r->messages[r->count++] = message_ref(item.message);
        r->bytes += message_size(item.message);
        stream_reader_pop(r->reader);
    }
    if (r->count == 0 && !stream_reader_is_caught_up(r->reader) && !stream_reader_is_gone(r->reader))
        return;
    r->wants_page = false;
    answer(r, ST_OK);
}

static void begin_page(struct worker *w, void *request)
{
    struct collection_scan *r = request;

    if (!stream_worker_of(w)) {
        answer(r, ST_CLOSED);
        return;
    }
    if (!r->reader) {
        struct stream_position *positions = stream_positions_of(&r->survey, true);

        r->reader = stream_reader_resume(w, r->survey.collection, positions, r->survey.count, fill_page, r);
        free(positions);
    }
    r->wants_page = true;
    fill_page(r);
}

struct collection_scan *collection_scan_open(struct broker *b, const struct survey *s)
{
    struct collection_scan *r = request_new(b, s->collection);

    copy_places(&r->survey, s);
    r->messages = mem_alloc(PAGE_COUNT * sizeof(struct message *));
    r->ordinals = mem_alloc(PAGE_COUNT * sizeof(*r->ordinals));
    return r;
}

enum status collection_scan_next(struct collection_scan *scan, struct message *const **page, size_t *count)
{
    enum status st;

    drop_messages(scan);
    st = run(scan, begin_page);
    *page = scan->messages;
    *count = st == ST_OK ? scan->count : 0;
    return st;
}

uint64_t collection_scan_ordinal(const struct collection_scan *scan, size_t index)
{
    assert(index < scan->count);
    return scan->ordinals[index];
}

static void end_scan(struct worker *w, void *request)
{
    struct collection_scan *r = request;

    (void)w;
    stream_reader_close(r->reader);
    if (r->wants_page)
        atomic_fetch_sub_explicit(&r->refs, 1, memory_order_relaxed); /* that of the page nobody waits for */
    request_unref(r);
}

void collection_scan_close(struct collection_scan *scan)
{
    worker_call(scan->broker->workers[0], end_scan, scan);
}

/* ---- appending ---- */

static void on_stored(void *request, bool stored)
{
    answer(request, stored ? ST_OK : ST_IO);
}

static void append_all(struct worker *w, void *request)
{
    struct collection_scan *r = request;

    if (!stream_worker_of(w) || publish_disk_is_full(w)) {
        answer(r, stream_worker_of(w) ? ST_LIMIT : ST_CLOSED);
        return;
    }
    hold_open(w);
    for (size_t i = 0; i < r->count; i++) {
        const struct message *m = r->messages[i];

        if (r->keeps_times)
            collection_append_only(w, buffer_view(&r->text), m, (struct view){ message_sender_bytes(m).p, m->sender_len }, hold_join_as_ack(w));
        else
            collection_move(w, buffer_view(&r->text), m, hold_join_as_ack(w));
    }
    hold_then(hold_close(w), on_stored, r);
}

static enum status append_batch(struct broker *b, struct view text, struct message *const *messages, size_t count,
                                bool keeps_times)
{
    struct collection_scan *r = request_new(b, NULL);

    r->messages = mem_alloc(count * sizeof(struct message *));
    for (; r->count < count; r->count++)
        r->messages[r->count] = message_ref(messages[r->count]);
    r->keeps_times = keeps_times;
    buffer_append_view(&r->text, text);
    return run_once(r, append_all);
}

/* A message that is stored in parts ends a batch, because later ones would overtake it. */
enum status collection_append_wait(struct broker *b, struct view text, struct message *const *messages, size_t count,
                                   bool keeps_times)
{
    enum status st = ST_OK;

    for (size_t first = 0, end = 1; end <= count && st == ST_OK; end++) {
        if (end < count && !log_channel_splits(messages[end - 1]))
            continue;
        st = append_batch(b, text, messages + first, end - first, keeps_times);
        first = end;
    }
    return st;
}

/* ---- rules ---- */

static void look_at_rule(struct worker *w, void *request)
{
    struct collection_scan *r = request;

    (void)w;
    r->refusal = bridge_rule_replay_refusal(buffer_view(&r->text).p, r->actions);
    answer(r, ST_OK);
}

const char *collection_replay_refusal_wait(struct broker *b, const char *rule_id, const json_t *actions)
{
    struct collection_scan *r = request_new(b, NULL);
    const char             *refusal;

    buffer_append(&r->text, rule_id, strlen(rule_id) + 1);
    r->actions = json_deep_copy(actions);
    refusal = run(r, look_at_rule) == ST_OK ? r->refusal : "the node is too busy";
    request_unref(r);
    return refusal;
}
