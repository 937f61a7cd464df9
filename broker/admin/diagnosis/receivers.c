/* receivers.c - the final receivers of a topic: what each has got, what waits for it, and what it has lost. */
#include <unistd.h>

#include "broker/admin/diagnosis/diagnosis.h"
#include "broker/admin/streams/repair_stream.h"
#include "broker/core/durable/stream/collection.h"
#include "broker/lib/base/clock.h"

enum { SUBSCRIBERS_MAX = 100, TOPICS_MAX = 16, STUCK_MS = 10000, DELIVERY_WAIT_MS = 3000 };

/* The figures are of all its topics. Times are since 1970; 0: unknown. */
struct receiver {
    const char  *kind, *name, *page;
    long long    delivered, waiting, lost;
    uint64_t     delivered_ms, waiting_since_ms;
    const char  *fault, *loss; /* completes "The KIND NAME ...", and why it has lost messages; NULL: none */
    const char  *group;        /* the shared subscription whose backlog `waiting` is; or NULL */
    bool         fault_stops;
    bool         may_be_older; /* waiting_since_ms is that of a part of its backlog */
    bool         is_unproven;  /* its figures do not cover the message, so its deliveries are of others */
    bool         is_optional;  /* it is not owed every message, as a member of a group */
    bool         aggregates;   /* its records wait on purpose */
};

static enum finding judge_receiver(const struct receiver *r, const struct traced_message *m)
{
    uint64_t stuck_ms = clock_unix_ms() - STUCK_MS;
    bool     has_delivered = !r->is_unproven && r->delivered > 0 && r->delivered_ms + DIAGNOSIS_SLACK_MS >= m->seen_ms;
    bool     only_newer_wait = !r->may_be_older && r->waiting_since_ms > m->latest_ms;

    if (r->fault)
        return r->fault_stops ? STOPS : DOUBTFUL;
    if (r->waiting > 0 && !r->aggregates && r->waiting_since_ms && r->waiting_since_ms < stuck_ms)
        return r->delivered_ms > stuck_ms ? DOUBTFUL : STOPS;
    if (r->loss)
        return DOUBTFUL;
    if (m->is_filtered || (r->is_optional && !has_delivered && r->waiting == 0))
        return NOT_INVOLVED;
    return m->seen_ms && has_delivered && (r->waiting == 0 || only_newer_wait) ? PASSES : UNKNOWN;
}

static void add_receiver(struct diagnosis *d, enum stage_id stage, const struct traced_message *m,
                         const struct receiver *r)
{
    enum finding finding = judge_receiver(r, m);
    json_t      *since = r->waiting > 0 && r->waiting_since_ms ? json_time(r->waiting_since_ms) : NULL;
    json_t      *row = json_pack("{s:s, s:s, s:s, s:O*, s:I, s:I, s:o*, s:b, s:I, s:s*, s:s*}", "kind", r->kind, "name", r->name,
                            "topic", m->topic, "via", m->via, "delivered", r->delivered, "waiting", r->waiting,
                            "waiting_since", since, "may_be_older", r->may_be_older, "lost", r->lost, "loss", r->loss,
                            "fault", r->fault);
    const char  *since_words = r->may_be_older ? ", at least since " : ", since ";

    d->has_delivery |= finding == PASSES;
    d->awaits_delivery |= finding == UNKNOWN && m->seen_ms && !r->aggregates;
    d->stage = stage;
    diagnosis_say(d, finding, r->page, r->delivered_ms,
                  "The %s %s%s%s%s. On all its topics: delivered %lld; waiting %lld%s%s%s; lost %lld%s.", r->kind,
                  r->name, m->via ? DIAGNOSIS_TEXT(d, " (through %s)", diagnosis_listed(d, m->via, NULL)) : "",
                  r->fault ? " " : "", r->fault ? r->fault : "", r->delivered, r->waiting,
                  r->group ? DIAGNOSIS_TEXT(d, " for its group %s", r->group) : "", since ? since_words : "",
                  json_text_at(row, "waiting_since"), r->lost, r->loss ? DIAGNOSIS_TEXT(d, " (%s)", r->loss) : "");
    (void)json_object_update(row, json_array_get(d->steps[stage], json_array_size(d->steps[stage]) - 1));
    (void)json_array_append_new(d->receivers, row);
}

static uint64_t time_of_age(const json_t *object, const char *key, uint64_t now_ms)
{
    return json_object_get(object, key) ? now_ms - (uint64_t)json_integer_at(object, key) : 0;
}

/* The reasons of recent refusals whose `key` is `value`; NULL: there are none. */
static const char *recent_reasons(struct diagnosis *d, const char *stage, const char *key, const char *value)
{
    json_t *rows = diagnosis_refusals(d, stage, key, value);

    return json_array_size(rows) > 0 ? diagnosis_listed(d, rows, "reason") : NULL;
}

/* A group's messages wait for the group. A session knows only the age of its next message, and an offline one none.
 * All readers of a filter share its stored backlog, so one of another length may be another reader's. */
static void add_stored_backlog(struct diagnosis *d, const char *filter, struct receiver *r)
{
    uint64_t  asked_ms = clock_unix_ms(), since_ms = asked_ms;
    json_t   *shards = diagnosis_get(d, "/monitor/backlogs?topic=%s", DIAGNOSIS_ESCAPED(d, filter)), *row;
    long long messages = 0;
    size_t    i;

    json_array_foreach(shards, i, row) {
        messages += json_integer_at(row, "messages");
        since_ms = min_u64(since_ms, asked_ms - (uint64_t)json_integer_at(row, "age_s") * 1000);
    }
    if (view_starts_with(view_of(filter), VIEW("$share/")) && messages > r->waiting) {
        r->waiting = messages;
        r->group = filter;
        r->may_be_older = true;
    }
    if (messages > 0 && (r->waiting_since_ms ? r->may_be_older && messages == r->waiting : messages <= r->waiting)) {
        r->may_be_older = messages < r->waiting;
        r->waiting_since_ms = since_ms;
    }
}

/* A session that began after the message has got it only as a retained message. */
static bool has_missed(const struct diagnosis *d, const struct traced_message *m, const json_t *client,
                       const json_t *sub)
{
    bool is_retained = !m->via && d->retained_ms + DIAGNOSIS_SLACK_MS >= m->seen_ms;
    bool takes_retained = json_integer_at(sub, "rh") != 2 && *json_text_at(sub, "topic") != '$';

    return diagnosis_time_ms(client, "created_at") > m->latest_ms && !(is_retained && takes_retained);
}

/* A publisher does not know which offline sessions miss a message that it does not store, so their own counters lack it. */
static bool may_miss_uncounted(struct diagnosis *d, const json_t *client)
{
    bool is_offline_on_disk =
        json_is_true(json_object_get(client, "durable")) && !json_is_true(json_object_get(client, "connected"));

    return is_offline_on_disk &&
           (!d->call->conf->mqtt.mqueue_store_qos0 || recent_reasons(d, "delivery", "reason", "qos0_msg"));
}

static void follow_client(struct diagnosis *d, const struct traced_message *m, const char *id, const json_t *subs)
{
    uint64_t        asked_ms = clock_unix_ms();
    const json_t   *client = diagnosis_get(d, "/clients/%s", DIAGNOSIS_ESCAPED(d, id));
    const char     *misuse = recent_reasons(d, "session", "clientid", id);
    const json_t   *sub = *m->topic ? json_array_get(subs, 0) : NULL;
    bool            skips_own = json_integer_at(sub, "nl") && strcmp(id, m->publisher) == 0;
    long long       sent = json_integer_at(client, "send_msg"), inflight = json_integer_at(client, "inflight_cnt");
    long long       queued = json_integer_at(client, "mqueue_len") + json_integer_at(client, "mailbox_len");
    struct receiver r = { "subscriber",
                          id,
                          diagnosis_page(d, "clients/", id),
                          .delivered = sent > inflight ? sent - inflight : 0,
                          .waiting = queued + inflight,
                          .lost = json_integer_at(client, "send_msg.dropped"),
                          .delivered_ms = time_of_age(client, "last_sent_age_ms", clock_unix_ms()),
                          .waiting_since_ms = time_of_age(client, "backlog_age_ms", asked_ms),
                          .loss = recent_reasons(d, "delivery", "clientid", id),
                          .may_be_older = queued > 0,
                          .is_unproven = skips_own || has_missed(d, m, client, sub),
                          .is_optional = skips_own || *json_text_at(sub, "topic") == '$' };

    if (misuse)
        r.fault = DIAGNOSIS_TEXT(d, "has a disturbed session: %s", misuse);
    else if (client && !json_is_true(json_object_get(client, "connected")))
        r.fault = DIAGNOSIS_TEXT(d, "is offline since %s", json_text_at(client, "disconnected_at"));
    for (size_t i = 0; i < json_array_size(subs); i++) {
        if (!json_is_true(json_object_get(json_array_get(subs, i), "suspended")))
            continue;
        r.fault = DIAGNOSIS_TEXT(d, "has a suspended subscription: the access rules deny %s",
                                 json_text_at(json_array_get(subs, i), "topic"));
        r.fault_stops = !r.is_optional;
    }
    if (!r.loss && may_miss_uncounted(d, client))
        r.loss = "and an unknown number of QoS 0 messages that were not stored";
    for (size_t i = 0; (r.fault || r.waiting > 0) && i < json_array_size(subs); i++)
        add_stored_backlog(d, json_text_at(json_array_get(subs, i), "topic"), &r);
    d->is_subscriber |= *d->topic && strcmp(id, d->client_id) == 0;
    add_receiver(d, AT_SUBSCRIBERS, m, &r);
}

static void follow_subscriptions(struct diagnosis *d, const struct traced_message *m, const char *by, const char *topic)
{
    json_t *answer =
        diagnosis_get(d, "/subscriptions?%s=%s&limit=%d", by, DIAGNOSIS_ESCAPED(d, topic), SUBSCRIBERS_MAX);
    json_t *rows = diagnosis_rows(d, answer, "further subscribers"), *row;
    size_t  i;

    json_array_foreach(rows, i, row)
        follow_client(d, m, json_text_at(row, "clientid"), diagnosis_keep(d, json_pack("[O]", row)));
}

/* A stream has received what it stores. A queue's messages wait until a consumer has acknowledged them. */
static void follow_collection(struct diagnosis *d, const struct traced_message *m, enum collection_kind kind,
                              const json_t *one)
{
    const char     *word = collection_kind_name(kind), *name = json_text_at(one, "name");
    const json_t   *stats = diagnosis_get(d, "/%s/%s/metrics", word, DIAGNOSIS_ESCAPED(d, name));
    struct receiver r = { word, name, diagnosis_page(d, DIAGNOSIS_TEXT(d, "%ss/", word), name),
                          .delivered = json_integer_at(stats, "stored") };

    if (kind == COLLECTION_STREAM) {
        r.delivered_ms = diagnosis_time_ms(stats, "newest_at");
        follow_subscriptions(d, m, "topic", DIAGNOSIS_TEXT(d, "$stream/%s", name));
        follow_subscriptions(d, m, "topic",
                             DIAGNOSIS_TEXT(d, "$stream/%s/%s", name, json_text_at(one, "topic_filter")));
        if (strcmp(name, REPAIR_STREAM) == 0) /* the broker's own copy is no delivery */
            return;
    } else {
        r.waiting = json_integer_at(stats, "messages");
        r.waiting_since_ms = diagnosis_time_ms(stats, "oldest_at");
        r.lost = json_integer_at(stats, "dead_letters") + json_integer_at(stats, "dropped");
        if (r.lost > 0)
            r.loss = DIAGNOSIS_TEXT(d, "%lld by its limits, the rest dead letters", json_integer_at(stats, "dropped"));
        r.delivered -= r.waiting + r.lost;
        r.delivered_ms = r.delivered > 0 ? diagnosis_time_ms(stats, "last_done_at") : 0;
    }
    add_receiver(d, AT_SUBSCRIBERS, m, &r);
}

static void follow_collections(struct diagnosis *d, const struct traced_message *m, enum collection_kind kind)
{
    const char *route = DIAGNOSIS_TEXT(d, "/%ss", collection_kind_name(kind));
    json_t     *all = NULL, *one;
    size_t      i;

    if (collections_count(d->call->broker, kind) > 0) /* else the route may answer that the feature is off */
        all = diagnosis_rows(d, diagnosis_get(d, "%s?limit=10000", route), route);
    json_array_foreach(all, i, one) {
        if (diagnosis_covers(diagnosis_keep(d, json_pack("[s]", json_text_at(one, "topic_filter"))), m->topic))
            follow_collection(d, m, kind, one);
    }
}

/* A link does not send a message back, so one that carries the topic both ways may not be owed it. Its figures are a
 * snapshot, which has the message for certain only if it has a later delivery. */
static void follow_peer(struct diagnosis *d, const struct traced_message *m, const json_t *peer)
{
    struct receiver r = { json_text_at(peer, "kind"), json_text_at(peer, "name"), json_text_at(peer, "page"),
                          .is_optional = diagnosis_carries(peer, "inbound", m->topic) };
    json_t         *lane = json_object_get(diagnosis_get(d, "/%s", r.page), json_text_at(peer, "outbound")), *count;
    const char     *reason;

    r.delivered = json_integer_at(lane, "messages");
    r.delivered_ms = (uint64_t)json_integer_at(lane, "last_delivery_ms");
    r.is_unproven = r.delivered_ms < m->seen_ms;
    r.waiting = json_integer_at(lane, "backlog_messages");
    r.waiting_since_ms = (uint64_t)json_integer_at(lane, "oldest_ms");
    r.loss = recent_reasons(d, "delivery", "clientid", r.name);
    r.fault = diagnosis_has(peer, "state", "connected") ? NULL : "is not connected";
    json_object_foreach(json_object_get(lane, "dropped"), reason, count)
        r.lost += strcmp(reason, "superseded") == 0 ? 0 : json_integer_value(count);
    add_receiver(d, AT_SUBSCRIBERS, m, &r);
}

/* Why it cannot send at all; or NULL. */
static const char *action_outage(struct diagnosis *d, const json_t *action)
{
    const char *where = diagnosis_has(action, "status", "inconsistent") ? " on every node" : "";

    if (!action)
        return json_object_size(d->missing) > 0 ? NULL : "was not found";
    if (!json_is_true(json_object_get(action, "enable")))
        return "is disabled";
    if (diagnosis_has(action, "status", "connected"))
        return NULL;
    return DIAGNOSIS_TEXT(d, "is not connected%s (%s)", where, json_text_at(action, "status_reason"));
}

void diagnosis_follow_action(struct diagnosis *d, const struct traced_message *m, const char *id)
{
    const json_t   *action = diagnosis_get(d, "/actions/%s", DIAGNOSIS_ESCAPED(d, id));
    uint64_t        asked_ms = clock_unix_ms();
    const json_t   *answer = diagnosis_get(d, "/actions/%s/metrics", DIAGNOSIS_ESCAPED(d, id));
    const json_t   *sums = json_object_get(answer, "metrics");
    struct receiver r = { "action",
                          id,
                          diagnosis_page(d, "connectors/actions/", id),
                          .delivered = json_integer_at(sums, "success"),
                          .waiting = json_integer_at(sums, "queuing"),
                          .lost = json_integer_at(sums, "failed_records") + json_integer_at(sums, "dropped"),
                          .waiting_since_ms = asked_ms,
                          .aggregates = diagnosis_has(json_object_get(action, "parameters"), "mode", "aggregated") };
    json_t         *drops = diagnosis_refusals(d, "action", "clientid", id), *node, *drop;
    size_t          i;

    json_array_foreach(json_object_get(answer, "node_metrics"), i, node) {
        r.delivered_ms = max_u64(r.delivered_ms, time_of_age(node, "last_success_age_ms", clock_unix_ms()));
        r.waiting_since_ms = min_u64(r.waiting_since_ms, time_of_age(node, "backlog_age_ms", asked_ms));
    }
    if (r.lost > 0)
        r.loss = DIAGNOSIS_TEXT(d, "%lld by a full queue, %lld expired, %lld in `ctl actions dead-letters %s`",
                                json_integer_at(sums, "dropped.queue_full"), json_integer_at(sums, "dropped.expired"),
                                json_integer_at(sums, "failed_records"), id);
    r.fault = action_outage(d, action);
    r.fault_stops = r.fault != NULL;
    if (!r.fault && *json_text_at(action, "status_reason"))
        r.fault = DIAGNOSIS_TEXT(d, "is connected, but %s", json_text_at(action, "status_reason"));
    add_receiver(d, AT_ACTIONS, m, &r);
    json_array_foreach(drops, i, drop)
        diagnosis_say_refusal(d, DOUBTFUL, r.page, DIAGNOSIS_TEXT(d, "The action %s has lost records", id), drop);
}

void diagnosis_follow_topic(struct diagnosis *d, const struct traced_message *m)
{
    const char *refused = m->via ? recent_reasons(d, "policy", "topic", m->topic) : NULL;
    json_t     *earlier = json_object_get(d->followed, m->topic), *peer;
    size_t      known = json_array_size(d->receivers), i;
    bool        has_rules;

    if (json_is_true(earlier) || (earlier && m->is_filtered))
        return;
    if (json_object_size(d->followed) == TOPICS_MAX) {
        (void)json_object_set_new(d->missing, "further topics", json_true());
        return;
    }
    (void)json_object_set_new_nocheck(d->followed, m->topic, json_boolean(!m->is_filtered));
    follow_subscriptions(d, m, "match_topic", m->topic);
    follow_collections(d, m, COLLECTION_STREAM);
    follow_collections(d, m, COLLECTION_QUEUE);
    json_array_foreach(d->peers, i, peer) {
        if (diagnosis_carries(peer, "outbound", m->topic))
            follow_peer(d, m, peer);
    }
    has_rules = diagnosis_follow_rules(d, m) > 0;
    d->stage = m->via ? AT_RULES : AT_SUBSCRIBERS;
    if (refused)
        diagnosis_say(d, STOPS, "refusals", 0, "Results for %s are dropped: %s.", m->topic, refused);
    if (!has_rules && json_array_size(d->receivers) == known && json_object_size(d->missing) == 0)
        diagnosis_say(d, m->via ? NOT_INVOLVED : STOPS, NULL, 0, "No client subscribes to %s, and no rule selects it.",
                      m->topic);
}

static void walk_receivers(struct diagnosis *d)
{
    d->has_delivery = d->awaits_delivery = false;
    d->receivers = diagnosis_keep(d, json_array());
    d->followed = diagnosis_keep(d, json_object());
    memset(d->worst, 0, sizeof(d->worst));
    for (size_t i = 0; i < ARRAY_LEN(d->steps); i++)
        d->steps[i] = diagnosis_keep(d, json_array());
    if (*d->topic)
        diagnosis_follow_topic(d, &d->message);
    else if (json_integer_at(d->client, "subscriptions_cnt") > 0)
        follow_client(d, &(struct traced_message){ .topic = "" }, d->client_id, diagnosis_get(d, "/clients/%s/subscriptions", DIAGNOSIS_ESCAPED(d, d->client_id)));
    for (size_t i = 0; i < json_array_size(d->client_topics); i++) {
        struct traced_message m = diagnosis_message_of(d, json_array_get(d->client_topics, i));

        diagnosis_follow_topic(d, &m);
    }
}

void diagnosis_find_receivers(struct diagnosis *d)
{
    uint64_t until_ms = clock_monotonic_ms() + min_u64(d->wait_ms, DELIVERY_WAIT_MS);

    if (*d->topic || d->client_topics)
        d->rules = diagnosis_rows(d, diagnosis_get(d, "/rules?limit=10000"), "further rules");
    for (size_t kept = json_array_size(d->answers);; (void)usleep(DIAGNOSIS_POLL_MS * 1000)) {
        walk_receivers(d);
        if (!d->awaits_delivery || clock_monotonic_ms() >= until_ms)
            return;
        while (json_array_size(d->answers) > kept)
            (void)json_array_remove(d->answers, json_array_size(d->answers) - 1);
    }
}
