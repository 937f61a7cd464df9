/* api_topic_explorer.c - the topics that are being published to, merged from all workers and nodes. */
#include <stdlib.h>

#include "broker/admin/api/api.h"
#include "broker/admin/queries/ask.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/routing/base64_json.h"
#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/feature/monitoring/topic_explorer.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/topic.h"

enum { PREVIEW_BYTES = 120 };

struct explorer_question {
    struct question       question; /* first */
    char                 *filter, *detail;
    unsigned              worker_count;
    struct topic_snapshot snapshots[]; /* one for each worker */
};

struct merged_topics {
    json_t *by_topic;
    json_t *recent; /* messages of the topic `detail` */
    bool    is_partial;
};

static void look_on_worker(struct worker *w, struct question *question)
{
    struct explorer_question *q = (struct explorer_question *)question;

    topic_explorer_look(w, view_of(q->filter), view_of(q->detail), &q->snapshots[w->index]);
}

static void free_question(struct question *question)
{
    struct explorer_question *q = (struct explorer_question *)question;

    for (unsigned i = 0; i < q->worker_count; i++)
        topic_snapshot_fini(&q->snapshots[i]);
    free(q->filter);
    free(q->detail);
    free(q);
}

static json_int_t age_ms_of(const struct message *m)
{
    uint64_t now_ms = clock_monotonic_ms();

    return (json_int_t)(now_ms - min_u64(now_ms, m->received_ms));
}

/* Only the topic `detail` gets all of its recorded payload. */
static json_t *topic_row(const struct explored_topic *topic, struct view detail)
{
    const struct message *m = topic->last;
    struct view           payload = message_payload(m);

    if (!detail.p || !view_eq(detail, message_topic(m)))
        payload.len = min_size(payload.len, PREVIEW_BYTES);
    return json_pack("{s:o, s:I, s:i, s:b, s:o, s:I, s:o, s:I}", "topic", json_text(message_topic(m)), "count",
                     (json_int_t)topic->count, "qos", (int)m->qos, "retain", (m->flags & MESSAGE_RETAIN) != 0,
                     "payload", base64_json(payload), "payload_bytes", (json_int_t)topic->payload_bytes, "clientid",
                     json_text(view_of(topic->client_id)), "age_ms", age_ms_of(m));
}

/* Counts add up, and the newest message stays. */
static void merge_row(struct merged_topics *merged, json_t *row)
{
    const char *topic = json_string_value(json_object_get(row, "topic"));
    json_t     *known = topic ? json_object_get(merged->by_topic, topic) : NULL;
    json_int_t  count = json_integer_at(row, "count") + json_integer_at(known, "count");
    json_t     *newest = known && json_integer_at(known, "age_ms") <= json_integer_at(row, "age_ms") ? known : row;

    if (!topic || (!known && json_object_size(merged->by_topic) >= TOPIC_EXPLORER_TOPICS)) {
        merged->is_partial = true;
        return;
    }
    (void)json_array_extend(merged->recent, json_object_get(row, "recent"));
    (void)json_object_set_new(newest, "count", json_integer(count));
    (void)json_object_set(merged->by_topic, topic, newest);
}

static void merge_workers(struct merged_topics *merged, const struct explorer_question *q, struct view detail)
{
    for (unsigned i = 0; i < q->worker_count; i++) {
        merged->is_partial |= q->snapshots[i].is_partial;
        for (size_t k = 0; k < q->snapshots[i].count; k++) {
            json_t *row = topic_row(&q->snapshots[i].topics[k], detail);

            merge_row(merged, row);
            json_decref(row);
        }
        for (size_t k = 0; k < q->snapshots[i].recent_count; k++) {
            const struct message *m = q->snapshots[i].recent[k];

            (void)json_array_append_new(merged->recent, json_pack("{s:o, s:I}", "payload", base64_json(message_payload(m)), "age_ms", age_ms_of(m)));
        }
    }
}

static void merge_other_nodes(struct merged_topics *merged, struct call *c)
{
    json_t *answers = elsewhere_documents(c, NULL, NULL);

    for (size_t i = 0; i < json_array_size(answers); i++) {
        const json_t *document = json_object_get(json_array_get(answers, i), "document");
        const json_t *rows = json_object_get(document, "data");

        merged->is_partial |= json_is_true(json_object_get(document, "partial"));
        for (size_t k = 0; k < json_array_size(rows); k++)
            merge_row(merged, json_array_get(rows, k));
    }
    json_decref(answers);
}

static void reply_topics(struct call *c, const struct explorer_question *q)
{
    struct merged_topics merged = { .by_topic = json_object(), .recent = json_array() };
    json_t              *rows = json_array();

    merge_workers(&merged, q, call_query(c, "detail"));
    merge_other_nodes(&merged, c);
    (void)json_object_set_new(json_object_get(merged.by_topic, q->detail), "recent", merged.recent);
    for (void *at = json_object_iter(merged.by_topic); at; at = json_object_iter_next(merged.by_topic, at))
        (void)json_array_append(rows, json_object_iter_value(at));
    json_decref(merged.by_topic);
    reply_json(c, 200, json_pack("{s:o, s:b}", "data", rows, "partial", (int)merged.is_partial));
}

void api_topic_explorer(struct call *c)
{
    struct view               filter = call_query(c, "topic").p ? call_query(c, "topic") : VIEW("#");
    struct explorer_question *q;

    if (filter.len > TOPIC_EXPLORER_TOPIC_BYTES || !topic_filter_valid(filter)) {
        reply_error(c, 400, "BAD_REQUEST", "topic must be a topic filter of at most %d bytes",
                    TOPIC_EXPLORER_TOPIC_BYTES);
        return;
    }
    q = mem_zalloc(sizeof(*q) + c->broker->worker_count * sizeof(q->snapshots[0]));
    q->filter = mem_strndup(filter);
    q->detail = mem_strdup(call_query(c, "detail").p ? call_query(c, "detail").p : "");
    q->worker_count = c->broker->worker_count;
    question_init(&q->question, look_on_worker, free_question);
    if (question_ask(&q->question, c->broker, ASK_ALL))
        reply_topics(c, q);
    else
        api_no_answer(c);
    question_unref(&q->question);
}
