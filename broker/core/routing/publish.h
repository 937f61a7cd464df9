#pragma once
/*
 * publish.h - the road every message takes, whoever sends it: hooks, one copy,
 * retained store, routing.
 *
 * Threads    a worker.
 */
#include "broker/core/hook.h"
#include "broker/lib/base/metrics.h"

struct message;
struct worker;

#define PUBLISH_ANY_SHARD UINT16_MAX    /* as publish_outcome.shard: several have its receipt */

/* What became of it. */
struct publish_outcome {
    enum mqtt_reason reason;     /* RC_SUCCESS, RC_NO_MATCHING_SUBSCRIBERS, or why it was refused */
    uint16_t         shard;      /* deferred: whose log has it */
    bool             deferred;   /* the acknowledgement follows when it is on disk */
    bool             disk_full;  /* nobody has it: the disk, or a queue that it has to go to, has no room */
    bool             is_pending; /* no result yet: it waits for r->screening (screening.h) */
    enum drop_reason cause;      /* of a refusal */
    const char      *disconnect; /* as in publish_request */
    const struct drop_note *note; /* likewise */
};

static inline void publish_count_received(uint8_t qos)
{
    metric_inc(METRIC_MESSAGES_RECEIVED);
    metric_inc(qos == 0   ? METRIC_MESSAGES_QOS0_RECEIVED
               : qos == 1 ? METRIC_MESSAGES_QOS1_RECEIVED
                          : METRIC_MESSAGES_QOS2_RECEIVED);
}

#define SPARKPLUG_CERTIFICATES "$sparkplug/certificates/"

/* Also behind a mountpoint. With sparkplug.aware, only the broker publishes there. */
static inline bool topic_is_sparkplug_certificate(struct view topic)
{
    return topic.len > 0 && memmem(topic.p, topic.len, SPARKPLUG_CERTIFICATES, strlen(SPARKPLUG_CERTIFICATES)) != NULL;
}

/* True: it has taken the message, which then reaches no subscriber, rule, link or store. The publisher is acknowledged, after
 * r->hold. `r` is NULL for a delayed message. Takes no reference. */
typedef bool publish_interceptor(struct worker *w, struct publish_request *r, struct message *m);
/* There is at most one; NULL removes it. It sees each message as it would be routed. Thread: any. */
void publish_set_interceptor(publish_interceptor *intercept);

/* The entry for every message that comes in (admission.h); the topic is without mountpoint. With r->session, the caller has
 * checked the zone's limits, and counts the message and reports its refusal (drop.h). Without one, all that is done here. */
struct publish_outcome publish_request(struct worker *w, struct publish_request *r);
/* For hooks that refuse a message. Returns false. */
bool publish_refuse(struct publish_request *r, enum drop_reason cause, enum mqtt_reason code);
/* Validations, transformations, screening and the broker's topic policy, for a hook that takes a message over. False: it is
 * refused, or has to wait. */
MUST_USE bool publish_judge(struct worker *w, struct publish_request *r);
/* For message_published: a receiver that is no subscription takes the message. `r` is the hook's, and may be NULL. */
void publish_count_receiver(struct publish_request *r);
/* The topic behind its mountpoint; valid until the worker's arena is reset. */
MUST_USE struct view publish_mounted(struct worker *w, struct view mountpoint, struct view topic);
/* Whether it was published before only the log can tell: QoS 2 that a durable client
 * sends again, and every will that is on disk, since a restart may have published it. */
MUST_USE bool publish_may_be_known(const struct publish_request *r);
/* What is retained of its kind lies in the log, and all nodes have it from there. */
MUST_USE bool publish_is_retained_by_log(const struct worker *w, const struct message *m);
/* For message_arriving: puts a message in the log until due_ms (UTC); its publisher is told that nobody has it yet. With
 * MESSAGE_RETAINED it is retained then.
 * False: it cannot be kept there. Only where w->broker->durable is. */
MUST_USE bool publish_later(struct worker *w, struct publish_request *r, struct message *m, uint64_t due_ms);
/* One that waited in the log, where durable sessions have it already: to everybody else. Takes no reference. */
void publish_fired(struct worker *w, struct message *m);
/* For the broker's own messages and those that were admitted before: the topic is complete. Returns matched filters. */
unsigned publish_parts(struct worker *w, const struct message_parts *parts);
/* For r->imported and an operator's deletion: the topic is complete, and nothing rewrites, validates or delays it. */
struct publish_outcome publish_imported(struct worker *w, struct publish_request *r);
/* The log refuses new messages. */
MUST_USE bool publish_disk_is_full(struct worker *w);
/* How many messages that could not be refused this thread has put into the log while the disk was below its reserve. */
MUST_USE unsigned publish_count_below_reserve(void);
/* For message_parts.sender, in the worker's arena. */
MUST_USE struct view publish_sender(struct worker *w, struct view client_id, struct view username);
/* Sets r->parts.sender to r->client, if there is one. */
void publish_name_sender(struct worker *w, struct publish_request *r);
/* From now on all messages say which client published them (message_sender()); false: not any more. Counted: for those who
 * watch deliveries. Thread: any. */
void publish_name_senders(bool on);
