/* import_retained.c - which retained messages an import publishes. Declared in import_plan.h. */
#include <stdlib.h>
#include <time.h>

#include "broker/admin/import/import_plan.h"
#include "broker/admin/queries/ask.h"
#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/feature/retainer/retained_topics.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

enum { BATCH_MESSAGES = 256, BATCH_BYTES = 1024 * 1024, STORE_TIMEOUT_MS = 30000 };

static uint64_t digest_of(const struct message *m)
{
    return import_digest(import_digest(DIGEST_RETAINED, message_topic(m), message_payload(m)) + m->qos, VIEW(""),
                         message_props(m));
}

/* ---- storing ---- */

struct retained_batch {
    struct question question; /* first */
    atomic_bool     is_refused, is_stored;
    unsigned        count;
    struct message *messages[BATCH_MESSAGES];
    size_t          bytes;
    uint64_t        eras[BATCH_MESSAGES]; /* of each lookup, if it read the disk; else 0 */
    uint64_t        replaced_digests[BATCH_MESSAGES];
    uint64_t        log_batches[BATCH_MESSAGES];
};

static void free_batch(struct question *question)
{
    struct retained_batch *b = (struct retained_batch *)question;

    for (unsigned i = 0; i < b->count; i++)
        message_unref(b->messages[i]);
    free(b);
}

/* A client has published the topic since the import looked at it. */
static bool is_overtaken(const struct message *m, uint64_t replaced_digest, uint64_t era)
{
    struct message *present = retained_get(retainer_store(), message_topic(m));
    bool            is_other = present && digest_of(present) != replaced_digest;

    message_unref(present);
    return is_other || (era && retained_topics_has(retainer_logged_topics(), m->topic_hash) &&
                        !retained_topics_has_old(retainer_logged_topics(), m->topic_hash, era));
}

static void publish_batch(struct worker *w, struct question *question)
{
    struct retained_batch *b = (struct retained_batch *)question;

    for (unsigned i = 0; i < b->count; i++) {
        const struct message  *m = b->messages[i];
        struct view            username;
        struct publish_request r = { .imported = true,
                                     .parts = { .topic = message_topic(m),
                                                .payload = message_payload(m),
                                                .props = message_props(m),
                                                .sender = { message_sender(m, &username).p, m->sender_len },
                                                .qos = m->qos,
                                                .flags = (uint8_t)(MESSAGE_RETAIN | (m->flags & MESSAGE_EXPIRES)),
                                                .now_ms = w->now_ms } };

        if (!message_remaining(m, max_u64(w->now_ms, m->received_ms), &r.parts.expiry_s) ||
            is_overtaken(m, b->replaced_digests[i], b->eras[i]))
            continue;
        if (publish_imported(w, &r).reason >= RC_UNSPECIFIED_ERROR)
            atomic_store(&b->is_refused, true);
        if (w->broker->durable)
            b->log_batches[i] = log_channel_newest(durable_channel(w, message_topic(m)));
    }
}

static void check_batch(struct worker *w, struct question *question)
{
    struct retained_batch *b = (struct retained_batch *)question;

    for (unsigned i = 0; i < b->count; i++)
        if (b->log_batches[i] &&
            !log_channel_is_stored(durable_channel(w, message_topic(b->messages[i])), b->log_batches[i]))
            return;
    atomic_store(&b->is_stored, true);
}

static enum status store_batch(struct retained_batch *b, struct broker *broker)
{
    uint64_t deadline_ms = clock_monotonic_ms() + STORE_TIMEOUT_MS;

    if (!question_ask(&b->question, broker, 0))
        return ST_AGAIN;
    if (atomic_load(&b->is_refused))
        return ST_LIMIT;
    b->question.look = check_batch;
    while (question_ask(&b->question, broker, 0) && clock_monotonic_ms() < deadline_ms) {
        if (atomic_load(&b->is_stored))
            return ST_OK;
        (void)nanosleep(&(struct timespec){ 0, 1000000 }, NULL);
    }
    return ST_IN_DOUBT;
}

enum status import_retained_flush(struct import_plan *p)
{
    struct retained_batch *b = p->retained;
    enum status   st;

    if (!b)
        return ST_OK;
    p->retained = NULL;
    st = store_batch(b, p->broker);
    question_unref(&b->question);
    return st;
}

static enum status add_to_batch(struct import_plan *p, struct message *m, uint64_t present_digest, uint64_t era)
{
    struct retained_batch *b = p->retained;

    if (!b) {
        b = p->retained = mem_zalloc(sizeof(*b));
        question_init(&b->question, publish_batch, free_batch);
    }
    assert(b->count < BATCH_MESSAGES);
    b->eras[b->count] = era;
    b->replaced_digests[b->count] = present_digest;
    b->messages[b->count++] = message_ref(m);
    b->bytes += message_size(m);
    return b->count < BATCH_MESSAGES && b->bytes < BATCH_BYTES ? ST_OK : import_retained_flush(p);
}

/* ---- choosing ---- */

const char *import_retained_obstacle(const struct import_plan *p, const struct message *m)
{
    const struct conf_retainer *conf = &p->conf->retainer;

    if ((m->flags & MESSAGE_EXPIRES) && m->expiry_s == 0)
        return "it has expired";
    if (m->payload_len == 0)
        return "its payload is empty";
    if (!conf->enable)
        return "retainer.enable is false";
    if (conf->max_payload_size && m->payload_len > conf->max_payload_size)
        return "its payload is larger than retainer.max_payload_size";
    if (!conf->allow_never_expire && !(m->flags & MESSAGE_EXPIRES) && !conf->msg_expiry_interval &&
        !conf->msg_expiry_interval_override)
        return "it never expires, and retainer.allow_never_expire is false";
    return NULL;
}

static bool retainer_is_full(const struct import_plan *p)
{
    uint32_t max = p->conf->retainer.backend.max_retained_messages;

    return max && p->retained_before + p->counts[IMPORT_RETAINED_MESSAGES][IMPORT_ADDED] >= max;
}

enum status import_retained(struct import_plan *p, struct message *m, uint64_t published_ms)
{
    struct import_candidate c = { .digest = digest_of(m), .published_ms = published_ms };
    const char             *obstacle = import_retained_obstacle(p, m);
    struct message         *present = NULL;
    uint64_t                era = retainer_topics() ? retained_topics_begin_era(retainer_logged_topics()) : 0;
    enum status             st = retainer_find(message_topic(m), &present);

    if (st != ST_OK && st != ST_NOT_FOUND)
        return st;
    c.may_vanish = !p->broker->durable || !p->broker->durable->retains;
    if (present) {
        c.present_digest = digest_of(present);
        c.present_ms = message_published_unix_ms(present);
        c.present_yields = c.present_ms < (published_ms ? published_ms : p->history.exported_ms);
        message_unref(present);
    } else if (!obstacle && retainer_is_full(p)) {
        obstacle = "retainer.backend.max_retained_messages is reached";
    }
    if (obstacle)
        import_plan_leave_out(p, message_topic(m), obstacle);
    else if (import_plan_takes(p, IMPORT_RETAINED_MESSAGES, message_topic(m), &c) && !p->request->dry_run)
        return add_to_batch(p, m, c.present_digest, era);
    return ST_OK;
}
