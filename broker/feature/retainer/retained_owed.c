/* retained_owed.c - see retained_owed.h. */
#include "broker/feature/retainer/retained_owed.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/stored.h"
#include "broker/core/hook.h"
#include "broker/core/peers/retained_fence.h"
#include "broker/core/worker.h"
#include "broker/feature/retainer/retained_cache.h"
#include "broker/feature/retainer/retained_job.h"
#include "broker/feature/retainer/retained_pending.h"
#include "broker/feature/retainer/retained_scheduler.h"
#include "broker/feature/retainer/retained_search.h"
#include "broker/feature/retainer/retained_topics.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"

#define CLOCK_SLACK_MS 20u      /* what comes from disk knows the time of day it was received, in milliseconds */
#define RECENT_SLOTS   256u
#define RECENT_MS      3000u    /* as long as a fence waits */

/* A retained change that this worker has delivered live. The store may not have it yet. */
struct recent_change {
    uint64_t topic_hash, payload_hash, received_ms;
};

static struct recent_change *recent[TOPIC_WORKERS_MAX]; /* RECENT_SLOTS, direct-mapped by topic; NULL until the first */

/* A message from the log can come late, and its time is that of another node's clock. It is only as new as both suggest.
 * Two calls can differ by a millisecond. */
static uint64_t published_ms(const struct message *m)
{
    return m->has_store_time ? min_u64(m->received_ms, instant_of(message_stored_ms(m))) : m->received_ms;
}

/* The session has got another state of this topic since the job began, or is about to get this one and maybe older ones.
 * Another node may publish before it knows of the subscription, so only a single node can rely on the latter. */
static bool is_overtaken(const struct worker *w, const struct job *j, const struct message *m)
{
    const struct live_state *live = asked_live_state(&j->asked, m->topic_hash);

    if (j->fence &&
        ((live && live->published_ms >= j->began_ms) || (!m->has_store_time && m->received_ms > j->began_ms)))
        return true; /* the wait must not double what the session gets live */
    if (live && live->published_ms > j->began_ms)
        return live->payload_hash != hash_view(message_payload(m));
    return !w->broker->nodes && published_ms(m) > j->began_ms + (retained_cache_was_incomplete() ? CLOCK_SLACK_MS : 0);
}

/* Enough to tell two states apart, and cheap for every delivery. */
static uint64_t payload_digest(const struct message *m)
{
    return hash_view((struct view){ message_payload(m).p, min_size(m->payload_len, 256) }) + m->payload_len;
}

bool retained_is_known_outdated(const struct job *j, const struct message *m)
{
    const struct worker *w = j->session->worker;
    const struct recent_change *change = recent[w->index];

    if (j->phase != PHASE_EARLY || !change)
        return false;
    change += m->topic_hash % RECENT_SLOTS;
    return change->topic_hash == m->topic_hash && change->received_ms + RECENT_MS > w->now_ms &&
           change->received_ms >= published_ms(m) && change->payload_hash != payload_digest(m);
}

/* The first search has sent it; or it is a late change, and the session has got a newer message. */
static bool is_redundant(const struct job *j, const struct message *m)
{
    enum sent_state sent = is_before_fence(j) ? SENT_NOTHING : retained_sent_compare(&j->sent, m);
    bool            is_late_change = sent == SENT_OTHER || j->phase == PHASE_CORRECTING;

    return sent == SENT_SAME || (is_late_change && asked_live_state(&j->asked, m->topic_hash));
}

/* A newer message without RETAIN could not wait any longer. A subscription with Retain As Published copies the store, as a
 * bridge does, and needs the retained message all the same. */
static bool is_superseded(const struct job *j, const struct message *m)
{
    const struct live_state *live;

    if (!j->holder.has_given_up || j->options.retain_as_published)
        return false;
    live = asked_live_state(&j->asked, m->topic_hash);
    if (!live || live->unretained_ms < max_u64(published_ms(m), j->subscribed_ms))
        return false;
    log_limited(LOG_WARN, NULL, "retained_superseded clientid=\"%.*s\" topic=\"%.*s\"",
                VIEW_ARG(session_client_id(j->session)), VIEW_ARG(message_topic(m)));
    return true;
}

static bool is_only_retained(const struct message *m)
{
    return (m->flags & (MESSAGE_RETAINED | MESSAGE_STORED)) == MESSAGE_RETAINED;
}

/* The subscription's cursor has it, behind the earlier messages of its topic. A node that did not know the filter yet has put
 * its message into the log only to be retained. */
static bool comes_through_cursor(const struct job *j, const struct message *m)
{
    uint64_t rounding_ms = m->has_store_time ? 1 : 0;
    uint64_t slack_ms = retained_cache_was_incomplete() ? CLOCK_SLACK_MS : rounding_ms;
    uint64_t at_ms;

    if (!j->is_ordered || m->qos == 0 || is_only_retained(m))
        return false;
    at_ms = published_ms(m);
    return at_ms > j->walk.since_ms && at_ms - j->walk.since_ms > slack_ms;
}

struct message *retained_owed_now(const struct job *j, const struct retained_search *search, struct message *found)
{
    const struct worker *w = j->session->worker;
    struct message      *m;

    retained_hold_release_topic(j->session, found);
    m = retained_search_current(search, found, w->now_ms);
    if (m && !is_overtaken(w, j, m) && !is_redundant(j, m) && !is_superseded(j, m) && !comes_through_cursor(j, m) &&
        !message_expiry_is_unknown(m, w->now_ms))
        return m;
    message_unref(m);
    return NULL;
}

bool retained_owes_deletion(const struct job *j, const struct message *deletion)
{
    bool may_come_live;

    retained_hold_release_topic(j->session, deletion);
    may_come_live = j->has_slept || asked_has_forgotten(&j->asked) ||
                    asked_live_state(&j->asked, deletion->topic_hash) ||
                    retained_pending_is_deletion(message_topic(deletion));
    return !may_come_live && !j->session->worker->conf->retainer.stop_publish_clear_msg;
}

/* The leader can answer this node's publisher before this node has applied the message. */
static bool awaits_own_replica(const struct worker *w, const struct message *m)
{
    return w->broker->nodes && !m->has_store_time &&
           retained_fence_replica_lags(w, placement_topic(&w->broker->durable->placement, message_topic(m)));
}

uint64_t retained_settled_ns(const struct job *j, const struct message *m)
{
    const struct broker *b = j->session->worker->broker;

    if (m->flags & MESSAGE_SYS || is_only_retained(m))
        return 0; /* no cursor has it */
    if (!b->durable->retains)
        return m->received_ms * 1000000;
    if (awaits_own_replica(j->session->worker, m))
        return UINT64_MAX;
    if (m->has_store_time && retained_topics_are_elsewhere(retainer_topics()))
        return j->read_ns;
    return retained_pending_settled_ns(m->topic_hash);
}

/* ---- what sessions get live ---- */

static void note_recent_change(const struct worker *w, const struct message *m)
{
    if (!recent[w->index])
        recent[w->index] = mem_zalloc(RECENT_SLOTS * sizeof(struct recent_change));
    recent[w->index][m->topic_hash % RECENT_SLOTS] = (struct recent_change){ m->topic_hash, payload_digest(m), m->received_ms };
}

static bool has_retained_message(const struct message *m)
{
    return m->flags & MESSAGE_RETAIN ||
           (!retained_topics_are_elsewhere(retainer_topics()) && retainer_may_match(message_topic(m)));
}

static void on_state_delivered(struct session *s, const struct message *m)
{
    if (UNLIKELY(m->flags & MESSAGE_RETAINED) && s->worker->broker->nodes && !s->worker->stopping)
        note_recent_change(s->worker, m);
    if (s->awaits_retained)
        asked_note_live(retained_scheduler_askers(s->worker), s, m, published_ms(m), has_retained_message(m));
}

static void on_stopped(struct worker *w)
{
    free(recent[w->index]);
    recent[w->index] = NULL;
}

void retained_owed_start(void)
{
    hook_add_session_state_delivered(on_state_delivered);
    hook_add_worker_stopped(on_stopped);
}
