/* import_session.c - see import_session.h. */
#include "broker/admin/import/import_session.h"

#include <stdlib.h>

#include "broker/admin/queries/ask.h"
#include "broker/core/broker.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/session_restore.h"
#include "broker/core/worker.h"
#include "broker/lib/base/awaited.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/topic.h"

enum { SUBSCRIPTION_ID_MAX = 268435455, BATCH_SUBSCRIPTIONS = 256 };

struct restored_subscription {
    struct restoration *batch;
    json_t             *fields;  /* a copy, because a worker may read it after the importer has given up */
    const char         *refusal; /* NULL: it is restored */
    bool                has_failed;
};

/* Some subscriptions of one session. */
struct restoration {
    struct question question; /* first */
    struct awaited  stored;
    char           *client_id;
    bool            is_found;
    unsigned        unanswered; /* the worker's */
    size_t          count;
    struct restored_subscription items[BATCH_SUBSCRIPTIONS];
};

static bool is_at_most(const json_t *o, const char *field, json_int_t max)
{
    const json_t *value = json_object_get(o, field);

    return !value || (json_is_integer(value) && json_integer_value(value) >= 0 && json_integer_value(value) <= max);
}

bool import_subscription_is_valid(const json_t *subscription)
{
    return json_view_at(subscription, "topic").len > 0 && is_at_most(subscription, "qos", 2) &&
           is_at_most(subscription, "nl", 1) && is_at_most(subscription, "rap", 1) &&
           is_at_most(subscription, "rh", 2) && is_at_most(subscription, "id", SUBSCRIPTION_ID_MAX);
}

/* ---- on the session's worker ---- */

static void count_answer(struct restoration *batch)
{
    assert(batch->unanswered > 0);
    if (--batch->unanswered > 0)
        return;
    (void)!awaited_answer(&batch->stored);
    question_unref(&batch->question);
}

static void on_stored(void *arg, UNUSED struct worker *w, bool ok)
{
    struct restored_subscription *item = arg;

    item->has_failed = !ok;
    count_answer(item->batch);
}

static void restore_on_worker(struct worker *w, struct question *question)
{
    struct restoration *batch = (struct restoration *)question;
    struct session     *s = registry_session_on(w->broker->registry, view_of(batch->client_id), w);

    if (!s || !s->connection || !connection_restores_session(s->connection))
        return;
    question_ref(question);
    batch->is_found = true;
    batch->unanswered = 1;
    for (size_t i = 0; i < batch->count; i++) {
        struct restored_subscription *item = &batch->items[i];
        struct sub_options            options = { .qos = (uint8_t)json_integer_at(item->fields, "qos"),
                                                  .no_local = json_integer_at(item->fields, "nl") != 0,
                                                  .retain_as_published = json_integer_at(item->fields, "rap") != 0,
                                                  .retain_handling = (uint8_t)json_integer_at(item->fields, "rh"),
                                                  .origin = (uint8_t)min_u64((uint64_t)json_integer_at(item->fields, "origin"),
                                                                             FILTER_ORIGIN_REWRITE),
                                                  .id = (uint32_t)json_integer_at(item->fields, "id") };

        batch->unanswered++;
        item->refusal = session_restore_subscription(s, json_view_at(item->fields, "topic"), options, on_stored, item);
        if (item->refusal)
            batch->unanswered--;
    }
    count_answer(batch);
}

/* ---- on the importing thread ---- */

static void free_restoration(struct question *question)
{
    struct restoration *batch = (struct restoration *)question;

    for (size_t i = 0; i < batch->count; i++)
        json_decref(batch->items[i].fields);
    free(batch->client_id);
    free(batch);
}

static enum status report_refusals(struct import_plan *p, const struct restoration *batch)
{
    for (size_t i = 0; i < batch->count; i++) {
        const struct restored_subscription *item = &batch->items[i];
        const char                         *topic = json_text_at(item->fields, "topic");

        if (item->has_failed)
            return ST_AGAIN;
        if (!item->refusal)
            continue;
        log_warn(NULL, "subscription_not_imported clientid=\"%s\" topic=\"%s\" reason=\"%s\"", batch->client_id, topic,
                 item->refusal);
        import_plan_leave_out(p, arena_printf(&p->arena, "subscription of %s to %s", batch->client_id, topic),
                              item->refusal);
    }
    return ST_OK;
}

static enum status restore_batch(struct import_plan *p, struct view client_id, const json_t *subscriptions,
                                 size_t first)
{
    struct restoration *batch = mem_zalloc(sizeof(*batch));
    enum status         st = ST_AGAIN;

    question_init(&batch->question, restore_on_worker, free_restoration);
    awaited_init(&batch->stored, "imported subscriptions");
    batch->client_id = mem_strndup(client_id);
    batch->count = min_size(json_array_size(subscriptions) - first, BATCH_SUBSCRIPTIONS);
    for (size_t i = 0; i < batch->count; i++) {
        batch->items[i].batch = batch;
        batch->items[i].fields = json_deep_copy(json_array_get(subscriptions, first + i));
    }
    if (question_ask(&batch->question, p->broker, ASK_ALL) && batch->is_found &&
        (awaited_in_time(&batch->stored) || !awaited_leave(&batch->stored)))
        st = report_refusals(p, batch);
    question_unref(&batch->question);
    return st;
}

enum status import_client_new(const struct import_plan *p, struct inside_client **out)
{
    if (p->conf->node.private_fd_tables)
        return ST_UNSUPPORTED;
    *out = inside_client_new(p->broker, RESTORE_LISTENER);
    return *out ? ST_OK : ST_IO;
}

enum status import_session_begin(struct import_plan *p, struct inside_client *client,
                                 const struct inside_session *session, const json_t *subscriptions)
{
    struct import_candidate c = { .digest = import_digest(DIGEST_SESSION, session->client_id, VIEW("")),
                                  .published_ms = p->history.exported_ms,
                                  .may_vanish = !p->broker->durable };
    enum status             st = inside_client_check_new(client, session->client_id);

    assert(session->expiry_s > 0);
    if (st != ST_OK && st != ST_EXISTS)
        return st;
    c.present_digest = st == ST_EXISTS ? c.digest : 0;
    if (!import_plan_takes(p, IMPORT_SESSIONS, session->client_id, &c))
        return ST_EXISTS;
    if (p->request->dry_run)
        return ST_OK;
    st = inside_client_make(client, session);
    if (st != ST_OK)
        return st;
    for (size_t i = 0; st == ST_OK && i < json_array_size(subscriptions); i += BATCH_SUBSCRIPTIONS)
        st = restore_batch(p, session->client_id, subscriptions, i);
    if (st != ST_OK)
        import_session_end(p, client, session->client_id, false);
    return st;
}

void import_session_end(struct import_plan *p, struct inside_client *client, struct view client_id, bool is_complete)
{
    inside_client_leave(client);
    if (!is_complete && !p->request->dry_run)
        broker_kick(p->broker, client_id);
}
