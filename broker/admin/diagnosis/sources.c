/* sources.c - the stages up to the arrival of a message: its device, login, access rule, policy and federation links. */
#include <unistd.h>

#include "broker/admin/archive/import_time.h"
#include "broker/admin/diagnosis/diagnosis.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/mqtt/topic.h"

/* ---- devices ---- */

/* Says nothing of a device that is not named and does not publish the topic. `site` is "" for this broker's own. */
static void judge_device(struct diagnosis *d, const json_t *device, const char *page, const char *site)
{
    const char *name = json_text_at(device, "name"), *prefix = json_text_at(device, "topic");
    const char *why = json_text_at(device, *json_text_at(device, "detail") ? "detail" : "reason");
    const char *who = DIAGNOSIS_TEXT(d, "The device %s%s%s", name, *site ? " at " : "", site);
    bool has_topic = *prefix && strncmp(d->topic, prefix, strlen(prefix)) == 0 && strchr("/", d->topic[strlen(prefix)]);
    uint64_t    seen_ms = 0;
    json_t     *tags;

    if (!has_topic && strcmp(name, d->device) != 0 && strcmp(name, d->name) != 0)
        return;
    tags = *site ? NULL : json_object_get(diagnosis_get(d, "/devices/%s", DIAGNOSIS_ESCAPED(d, name)), "tags");
    for (size_t i = 0; i < json_array_size(tags); i++)
        seen_ms = max_u64(seen_ms, (uint64_t)json_integer_at(json_array_get(tags, i), "received"));
    d->is_source_device |= has_topic && strcmp(name, d->name) == 0;
    d->has_named_device |= strcmp(name, d->device) == 0;
    if (diagnosis_has(device, "state", "unknown"))
        diagnosis_say(d, UNKNOWN, page, seen_ms, "%s has an unknown state: no node reports it now.", who);
    else if (!diagnosis_has(device, "state", "online"))
        diagnosis_say(d, STOPS, page, seen_ms, "%s is %s%s%s", who, json_text_at(device, "state"), *why ? ": " : ".",
                      why);
    else if (json_integer_at(device, "bad_tags") > 0)
        diagnosis_say(d, DOUBTFUL, page, seen_ms, "%s has bad tags: %lld.", who, json_integer_at(device, "bad_tags"));
    else if (*d->topic && strcmp(name, d->device) == 0 && !has_topic)
        diagnosis_say(d, UNKNOWN, page, seen_ms, "Nothing shows that the device %s publishes this topic.", name);
    else
        diagnosis_say(d, PASSES, page, seen_ms, "%s is online.", who);
}

/* A site does not report the topics of its devices, so they are found only by name. */
void diagnose_devices(struct diagnosis *d)
{
    json_t *devices = diagnosis_get(d, "/devices"), *device, *site;
    size_t  i, k;

    json_array_foreach(devices, i, device)
        judge_device(d, device, "devices", "");
    json_array_foreach(*d->device || (*d->name && !d->client) ? d->peers : NULL, i, site) {
        const char *name = json_text_at(site, "name");
        bool        has_devices = json_integer_at(json_object_get(site, "health"), "device_count") > 0;

        if (!has_devices || (*d->topic && !diagnosis_carries(site, "inbound", d->topic)))
            continue;
        devices = diagnosis_get(d, "/%s/devices", json_text_at(site, "page"));
        json_array_foreach(devices, k, device)
            judge_device(d, device, diagnosis_page(d, "sites/site/", name), name);
    }
    if (*d->device && !d->has_named_device)
        diagnosis_say(d, DOUBTFUL, "devices", 0, "No device here, or at a managed site, has the name %s.", d->device);
}

/* ---- refusals ---- */

/* A suspension stays in the table of refusals after access has returned, so the client's subscriptions decide. Without a
 * named client, the stage of the subscribers shows the current suspensions. */
static bool is_superseded_suspension(struct diagnosis *d, const json_t *row)
{
    json_t *subs, *sub;
    size_t  i;

    if (!diagnosis_has(row, "event", "subscription_suspended"))
        return false;
    if (!d->client || !diagnosis_has(row, "clientid", d->client_id))
        return !*d->name;
    subs = diagnosis_get(d, "/clients/%s/subscriptions", DIAGNOSIS_ESCAPED(d, d->client_id));
    json_array_foreach(subs, i, sub) {
        struct topic_filter f;

        if (topic_filter_parse(view_of(json_text_at(sub, "topic")), &f) &&
            view_eq(f.filter, view_of(json_text_at(row, "topic"))))
            return !json_is_true(json_object_get(sub, "suspended"));
    }
    return false;
}

/* The messages do not stop at a refusal while others of the topic arrive. */
static bool say_refusals(struct diagnosis *d, const char *stage, enum finding worst, const char *page, const char *what)
{
    size_t  steps = json_array_size(d->steps[d->stage]), i;
    json_t *row;

    json_array_foreach(d->refusals, i, row) {
        const char *client = *d->name ? "" : json_text_at(row, "clientid");
        bool        others_arrive = *client && d->message.seen_ms && strcmp(client, d->message.publisher) != 0;

        if (strcmp(json_text_at(row, "stage"), stage) == 0 && !is_superseded_suspension(d, row))
            diagnosis_say_refusal(d, worst == STOPS && others_arrive ? DOUBTFUL : worst, page,
                                  *client ? DIAGNOSIS_TEXT(d, "%s (clientid=%s)", what, client) : what, row);
    }
    return json_array_size(d->steps[d->stage]) > steps;
}

static bool is_connected(const struct diagnosis *d)
{
    return json_is_true(json_object_get(d->client, "connected"));
}

void diagnose_login(struct diagnosis *d)
{
    const json_t *latest = json_array_get(d->refusals, 0), *nameless = diagnosis_refusals(d, "login", "clientid", "");
    const char   *page = diagnosis_page(d, "clients/", d->client_id);

    if (is_connected(d)) {
        diagnosis_say(d, PASSES, page, 0, "%s is connected, and has published %lld messages.", d->client_id,
                      json_integer_at(d->client, "recv_msg"));
    } else if (diagnosis_has(latest, "stage", "login")) {
        (void)say_refusals(d, "login", STOPS, "refusals", "The client was refused");
    } else if (d->client) {
        diagnosis_say(d, d->is_subscriber || latest ? UNKNOWN : STOPS, page,
                      diagnosis_time_ms(d->client, "disconnected_at"), "%s has a session, but is not connected.",
                      d->client_id);
    } else if (*d->name) {
        diagnosis_say(d, UNKNOWN, "refusals", 0, "%s is not connected to this broker now.", d->client_id);
        for (size_t i = 0; i < json_array_size(nameless); i++)
            diagnosis_say_refusal(d, UNKNOWN, "refusals", "A nameless client was refused", json_array_get(nameless, i));
    }
}

static bool may_explain(struct diagnosis *d)
{
    return is_connected(d) && d->call->who.role == ROLE_ADMINISTRATOR &&
           scopes_allow_route(d->call->who.scopes, "/authorization/explain", true);
}

/* Returns whether the rules allow the publish. They are asked only for a caller that may do so. */
static bool explain_publish(struct diagnosis *d)
{
    json_t *answer, *lines = diagnosis_keep(d, json_array());

    if (!*d->topic || !may_explain(d) ||
        diagnosis_request(d, "POST", "/authorization/explain", json_pack("{s:s, s:s, s:s}", "action", "publish", "topic", d->topic, "clientid", d->client_id), &answer) != 200)
        return false;
    for (const char *at = json_text_at(answer, "reason"); *(at += strspn(at, "\n")); at += strcspn(at, "\n"))
        (void)json_array_append_new(lines, json_stringn(at, strcspn(at, "\n")));
    diagnosis_say(d, diagnosis_has(answer, "result", "allow") ? PASSES : STOPS, "access", 0, "%s",
                  diagnosis_listed(d, lines, NULL));
    return diagnosis_has(answer, "result", "allow");
}

/* A refusal records neither the QoS nor the retain flag, so the rules have to allow each combination. */
static bool allows_denied_topics_now(struct diagnosis *d)
{
    size_t  i;
    json_t *row, *answer;

    if (!may_explain(d))
        return false;
    json_array_foreach(d->refusals, i, row) {
        for (int n = 0; diagnosis_has(row, "stage", "access") && n < 3 * 2; n++) {
            if (!diagnosis_has(row, "clientid", d->client_id) ||
                diagnosis_request(d, "POST", "/authorization/explain",
                                  json_pack("{s:s, s:s, s:s, s:i, s:b}", "action", "publish", "topic", json_text_at(row, "topic"),
                                            "clientid", d->client_id, "qos", n / 2, "retain", n % 2),
                                  &answer) != 200 ||
                !diagnosis_has(answer, "result", "allow"))
                return false;
        }
    }
    return true;
}

/* The named client may be the topic's reader, which needs no right to publish. */
void diagnose_access(struct diagnosis *d)
{
    bool is_reader = d->is_subscriber ||
                     say_refusals(d, "subscribe", *d->name ? STOPS : DOUBTFUL, "access", "A subscription was refused");
    bool is_remedied = !is_reader && explain_publish(d) &&
                       d->message.seen_ms > diagnosis_time_ms(json_array_get(d->refusals, 0), "time");

    if (!is_remedied && allows_denied_topics_now(d))
        (void)say_refusals(d, "access", PASSES, "access", "The rules now allow the topic of a publish that was denied");
    else
        (void)say_refusals(d, "access", is_remedied ? NOT_INVOLVED : STOPS, "access", "A publish was denied");
    if (json_array_size(d->steps[AT_ACCESS]) == 0 && (*d->name || *d->topic))
        diagnosis_say(d, PASSES, NULL, 0, "The table of refusals has no denied publish.");
}

void diagnose_policy(struct diagnosis *d)
{
    if (!say_refusals(d, "policy", STOPS, "refusals", "A message was refused or dropped") && (*d->name || *d->topic))
        diagnosis_say(d, PASSES, NULL, 0, "The table of refusals has no message that a check or limit has stopped.");
    (void)say_refusals(d, "retain", NOT_INVOLVED, "refusals", "A message was delivered, but not retained");
}

/* Messages that flow between other clients prove nothing about the named one. */
void diagnose_session(struct diagnosis *d)
{
    const json_t *filters;

    (void)say_refusals(d, "delivery", *d->name && !is_connected(d) ? STOPS : DOUBTFUL, "refusals",
                       "Messages were lost");
    (void)say_refusals(d, "session", DOUBTFUL, "refusals", "The session is disturbed");
    if (!*d->name || !d->message.seen_ms || d->is_source_device || d->is_subscriber ||
        strcmp(d->message.publisher, d->client_id) == 0)
        return;
    filters = diagnosis_get(d, "/clients/%s/subscriptions", DIAGNOSIS_ESCAPED(d, d->client_id));
    if (json_array_size(filters) > 0 && json_integer_at(d->client, "recv_msg") == 0)
        diagnosis_say(d, DOUBTFUL, "subscriptions", 0, "No filter of %s matches this topic. It subscribes to %s.",
                      d->client_id, diagnosis_listed(d, filters, "topic"));
    else
        diagnosis_say(d, UNKNOWN, "subscriptions", 0,
                      "%s does not subscribe to this topic here, and the latest message came from \"%s\".",
                      d->client_id, d->message.publisher);
}

/* ---- messages ---- */

struct traced_message diagnosis_message_of(struct diagnosis *d, const json_t *row)
{
    struct traced_message m = { .topic = *d->topic ? d->topic : json_text_at(row, "topic"),
                                .publisher = json_text_at(row, "clientid"),
                                .seen_ms = (uint64_t)json_integer_at(row, "seen_ms") };
    struct buffer         bytes = { 0 };

    m.latest_ms = m.seen_ms + (uint64_t)json_integer_at(row, "request_ms") + 1000; /* some ages are whole seconds */
    if (row && base64_read(json_view_at(row, "payload"), &bytes) &&
        buffer_len(&bytes) >= (size_t)json_integer_at(row, "payload_bytes"))
        m.payload =
            diagnosis_keep(d, json_stringn(buffer_len(&bytes) > 0 ? buffer_view(&bytes).p : "", buffer_len(&bytes)));
    buffer_fini(&bytes);
    return m;
}

/* The broker keeps nothing for each topic. The first request starts a watch, which ends soon after the last. */
static json_t *watch_for_messages(struct diagnosis *d, uint64_t wait_ms)
{
    const char *filter = DIAGNOSIS_ESCAPED(d, *d->topic ? d->topic : "#");
    json_t     *found = diagnosis_keep(d, json_array()), *row;
    size_t      i;

    for (uint64_t waited_ms = 0;; waited_ms += DIAGNOSIS_POLL_MS) {
        json_int_t asked_ms = (json_int_t)clock_unix_ms();
        json_t    *answer = diagnosis_get(d, "/topic_explorer?topic=%s&detail=%s", filter, filter);

        json_array_foreach(json_object_get(answer, "data"), i, row) {
            (void)json_object_set_new(row, "seen_ms", json_integer(asked_ms - json_integer_at(row, "age_ms")));
            (void)json_object_set_new(row, "request_ms", json_integer((json_int_t)clock_unix_ms() - asked_ms));
            if (*d->topic || diagnosis_has(row, "clientid", d->client_id))
                (void)json_array_append(found, row);
        }
        if (!answer || json_array_size(found) > 0 || waited_ms >= wait_ms)
            return found;
        (void)json_object_clear(answer); /* it may have thousands of rows */
        (void)usleep(DIAGNOSIS_POLL_MS * 1000);
    }
}

void diagnosis_find_message(struct diagnosis *d)
{
    json_t *retained, *live;

    if (!*d->topic) {
        if (is_connected(d) && json_integer_at(d->client, "recv_msg") > 0)
            d->client_topics = watch_for_messages(d, d->wait_ms);
        return;
    }
    retained = diagnosis_get(d, "/mqtt/retainer/message/%s", DIAGNOSIS_ESCAPED(d, d->topic));
    d->retained_ms = diagnosis_time_ms(retained, "publish_at");
    if (d->retained_ms <= import_time_unix_ms(d->call->broker) || !diagnosis_is_recent(d->retained_ms))
        retained = NULL;
    (void)json_object_set_new(retained, "seen_ms", json_integer((json_int_t)d->retained_ms));
    (void)json_object_set(retained, "clientid", json_object_get(retained, "from_clientid"));
    live = json_array_get(watch_for_messages(d, retained ? 0 : d->wait_ms), 0);
    d->message = diagnosis_message_of(d, live ? live : retained);
}

/* A driver publishes a bad reading when its device stops answering. The device may be at a site that does not report it. */
void diagnose_messages(struct diagnosis *d)
{
    const struct traced_message *m = &d->message;
    json_t *reading = m->payload ? diagnosis_keep(d, json_text_read(json_string_view(m->payload), 0, NULL)) : NULL;

    if (json_array_size(d->client_topics) > 0)
        diagnosis_say(d, PASSES, "explorer", 0, "It publishes to %s.", diagnosis_listed(d, d->client_topics, "topic"));
    else if (*d->topic && !m->seen_ms)
        diagnosis_say(d, UNKNOWN, "explorer", d->retained_ms,
                      "No message on this topic was routed while the broker watched it for %u s.",
                      (unsigned)(d->wait_ms / 1000));
    else if (diagnosis_has(reading, "quality", "bad"))
        diagnosis_say(d, DOUBTFUL, "explorer", m->seen_ms, "The latest reading has bad quality: check its device.");
    else if (*d->topic)
        diagnosis_say(d, PASSES, "explorer", m->seen_ms, "Messages on this topic reach the broker.");
}

/* ---- federation ---- */

static const json_t *filters_of(const json_t *peer, const char *list, const char *direction)
{
    return json_object_get(json_object_get(peer, list), direction);
}

bool diagnosis_carries(const json_t *peer, const char *direction, const char *topic)
{
    direction = json_text_at(peer, direction);
    return diagnosis_covers(filters_of(peer, "filters", direction), topic) &&
           (diagnosis_has(peer, "kind", "link") || diagnosis_covers(filters_of(peer, "grants", direction), topic));
}

/* A site that is not managed reports no refusals. */
static void judge_carrier(struct diagnosis *d, const json_t *peer, const char *who, const char *page)
{
    json_t *refusals =
        json_array_size(json_object_get(peer, "functions")) ? diagnosis_get(d, "/%s/refusals", page) : NULL;
    bool      sends_topic = !*d->topic || diagnosis_carries(peer, "inbound", d->topic);
    long long gaps = sends_topic ? json_integer_at(json_object_get(peer, json_text_at(peer, "inbound")), "gaps") : 0;
    json_t   *row;
    size_t    i;

    if (!diagnosis_has(peer, "state", "connected"))
        diagnosis_say(d, DOUBTFUL, page, (uint64_t)json_integer_at(peer, "last_seen_ms"),
                      "%s is %s (%s); messages that cross it wait.", who, json_text_at(peer, "state"),
                      *json_text_at(peer, "reason") ? json_text_at(peer, "reason") : "no answer");
    else if (*d->topic || gaps > 0)
        diagnosis_say(d, gaps > 0 ? DOUBTFUL : PASSES, page, 0, "%s is connected. Gaps: %lld.", who, gaps);
    json_array_foreach(refusals, i, row) {
        if (diagnosis_concerns(d, row) && !diagnosis_has(row, "stage", "retain") && !is_connected(d))
            diagnosis_say_refusal(d, DOUBTFUL, page, DIAGNOSIS_TEXT(d, "%s reports", who), row);
    }
}

/* Why a topic that no link carries does not cross this one. */
static void judge_mismatch(struct diagnosis *d, const json_t *peer, const char *who, const char *page)
{
    const json_t *sent = filters_of(peer, "filters", "up"), *granted = filters_of(peer, "grants", "up");
    bool          is_link = diagnosis_has(peer, "kind", "link");

    if (diagnosis_covers(sent, d->topic))
        diagnosis_say(d, STOPS, page, 0, "%s is outside the grant of %s (%s).", d->topic, json_text_at(peer, "name"),
                      diagnosis_listed(d, granted, NULL));
    else if (is_link || (diagnosis_covers(granted, d->topic) && json_integer_at(peer, "connects") > 0))
        diagnosis_say(d, is_link && json_array_size(d->receivers) > 0 ? NOT_INVOLVED : STOPS, page, 0,
                      "%s does not carry this topic; its up is %s, and its down is %s.", who,
                      diagnosis_listed(d, sent, NULL), diagnosis_listed(d, filters_of(peer, "filters", "down"), NULL));
}

void diagnose_links(struct diagnosis *d)
{
    json_t *carriers = diagnosis_keep(d, json_array()), *peer;
    size_t  i;

    json_array_foreach(d->peers, i, peer) {
        if (!*d->topic || diagnosis_carries(peer, "inbound", d->topic) || diagnosis_carries(peer, "outbound", d->topic))
            (void)json_array_append(carriers, peer);
    }
    json_array_foreach(json_array_size(carriers) > 0 ? carriers : d->peers, i, peer) {
        const char *name = json_text_at(peer, "name"), *page = json_text_at(peer, "page");
        const char *who = DIAGNOSIS_TEXT(d, "%s %s", diagnosis_has(peer, "kind", "site") ? "Site" : "Link", name);

        if (json_array_size(carriers) > 0)
            judge_carrier(d, peer, who, page);
        else
            judge_mismatch(d, peer, who, page);
    }
    (void)say_refusals(d, "link", DOUBTFUL, "refusals", "A message was outside its grant");
    if (!*d->topic && json_array_size(d->steps[AT_LINKS]) == 0)
        diagnosis_say(d, i > 0 ? PASSES : NOT_INVOLVED, "federation", 0, "Connected sites and links: %zu.", i);
}
