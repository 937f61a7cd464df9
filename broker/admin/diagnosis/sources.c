/* sources.c - the stages before a message is in this broker: its device, login, access rule, policy and federation links. */
#include "broker/admin/diagnosis/diagnosis.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/expr/json_text.h"

enum { FILTERS_SHOWN = 3 };

/* ---- devices ---- */

static bool publishes_topic(const struct diagnosis *d, const json_t *device)
{
    struct view prefix = json_view_at(device, "topic");

    return prefix.len > 0 && view_starts_with(view_of(d->topic), prefix) && strchr("/", d->topic[prefix.len]);
}

static bool names_device(const struct diagnosis *d, const json_t *device)
{
    const char *name = json_text_at(device, "name");

    return strcmp(name, d->device) == 0 || strcmp(name, d->name) == 0 || publishes_topic(d, device);
}

static uint64_t latest_reading_ms(const json_t *device)
{
    const json_t *tags = json_object_get(device, "tags");
    uint64_t      latest_ms = 0;

    for (size_t i = 0; i < json_array_size(tags); i++)
        latest_ms = max_u64(latest_ms, (uint64_t)diagnosis_number(json_array_get(tags, i), "received"));
    return latest_ms;
}

static void note_device(const struct diagnosis *d, const json_t *device, const char *name, enum device_match *match)
{
    if (*match != DEVICE_PUBLISHES_TOPIC && strcmp(json_text_at(device, "name"), name) == 0)
        *match = publishes_topic(d, device) ? DEVICE_PUBLISHES_TOPIC : DEVICE_EXISTS;
}

static void judge_device(struct diagnosis *d, const json_t *device, const char *page, const char *site)
{
    const char *name = json_text_at(device, "name"), *state = json_text_at(device, "state"), *at = *site ? " at " : "";
    const char *why = json_text_at(device, *json_text_at(device, "detail") ? "detail" : "reason");
    uint64_t    seen_ms = latest_reading_ms(device);

    d->has_own_device |= !*site && publishes_topic(d, device);
    note_device(d, device, d->name, &d->name_match);
    note_device(d, device, d->device, &d->device_match);
    if (strcmp(state, "online") != 0)
        diagnosis_say(d, STOPS, page, seen_ms, "The device %s%s%s is %s%s%s", name, at, site, state, *why ? ": " : ".",
                      why);
    else if (diagnosis_number(device, "bad_tags") > 0)
        diagnosis_say(d, DOUBTFUL, page, seen_ms, "The device %s%s%s is online, but %lld of its tags are bad.", name,
                      at, site, diagnosis_number(device, "bad_tags"));
    else
        diagnosis_say(d, PASSES, page, seen_ms, "The device %s%s%s is online.", name, at, site);
}

static void judge_devices_of_site(struct diagnosis *d, const json_t *site)
{
    const json_t *health = json_object_get(site, "health");
    const char   *name = json_text_at(site, "name"), *page = diagnosis_page(d, "sites/site/", name);
    size_t        steps = json_array_size(d->steps), i;
    json_t       *devices = NULL, *device;

    if (diagnosis_number(health, "device_count") == 0 || (*d->topic && !diagnosis_carries(site, "up", d->topic)))
        return;
    if (*d->device || (*d->name && !d->client && diagnosis_number(health, "devices_offline") > 0))
        devices = diagnosis_get(d, "/federation/sites/%s/devices", diagnosis_escaped(d, name));
    json_array_foreach(devices, i, device) {
        if (names_device(d, device))
            judge_device(d, device, page, name);
    }
    if (*d->topic && json_array_size(d->steps) == steps && diagnosis_number(health, "devices_offline") > 0)
        diagnosis_say(d, DOUBTFUL, page, 0, "Site %s sends this topic, and %lld of its devices are offline.", name,
                      diagnosis_number(health, "devices_offline"));
}

void diagnose_devices(struct diagnosis *d)
{
    json_t *devices = diagnosis_get(d, "/devices"), *one;
    size_t  i;

    json_array_foreach(devices, i, one) {
        json_t *with_tags;

        if (!names_device(d, one))
            continue;
        with_tags = diagnosis_get(d, "/devices/%s", diagnosis_escaped(d, json_text_at(one, "name")));
        judge_device(d, with_tags ? with_tags : one, "devices", "");
    }
    json_array_foreach(d->peers, i, one)
        judge_devices_of_site(d, one);
    if (*d->device && d->device_match == NO_DEVICE)
        diagnosis_say(d, DOUBTFUL, "devices", 0, "No device here, or at a site that has reported, has the name %s.%s",
                      d->device,
                      json_array_size(d->peers) > 0
                          ? " Only managed sites report; for another site, repeat the diagnosis on its gateway."
                          : "");
    else if (*d->device && *d->topic && d->device_match == DEVICE_EXISTS)
        diagnosis_say(d, UNKNOWN, "devices", 0, "Nothing shows that the device %s publishes this topic.", d->device);
}

/* ---- refusals ---- */

enum refusal_kind { OF_LOGIN, OF_ACCESS, OF_SUBSCRIPTION, OF_GRANT, OF_POLICY, OF_SESSION };

static enum refusal_kind kind_of(const json_t *refusal)
{
    static const char *const logins[] = { "auth_", "certificate_", "client_", "connect", "federation_site_", "tls_" };
    struct view              event = json_view_at(refusal, "event");
    const char              *reason = json_text_at(refusal, "reason");

    for (size_t i = 0; i < ARRAY_LEN(logins); i++) {
        if (view_starts_with(event, view_of(logins[i])))
            return OF_LOGIN;
    }
    if (view_eq_str(event, "subscribe_refused"))
        return OF_SUBSCRIPTION;
    if (view_eq_str(event, "messages_dropped") || strcmp(reason, "session_ended") == 0)
        return OF_SESSION;
    return strcmp(reason, "not_authorized") == 0  ? OF_ACCESS
           : strcmp(reason, "outside_grant") == 0 ? OF_GRANT
                                                  : OF_POLICY;
}

static const json_t *latest_refusal(const struct diagnosis *d, enum refusal_kind kind)
{
    for (size_t i = 0; i < json_array_size(d->refusals); i++) {
        if (kind_of(json_array_get(d->refusals, i)) == kind)
            return json_array_get(d->refusals, i);
    }
    return NULL;
}

/* An old refusal may have been remedied since. A topic does not stop at one client's refusal while another's messages arrive. */
static void say_refusal(struct diagnosis *d, const json_t *refusal, const char *page, const char *what)
{
    uint64_t    time_ms = diagnosis_time_ms(refusal, "time");
    const char *client = *d->name ? "" : json_text_at(refusal, "clientid");
    bool        is_of_another = *client && d->seen_ms && *d->publisher && strcmp(client, d->publisher) != 0;

    diagnosis_say(d, diagnosis_is_recent(d, time_ms) && !is_of_another ? STOPS : DOUBTFUL, page, time_ms,
                  "%s: %s%s%s%s (count %lld since %s)", what, *client ? "clientid=" : "", client, *client ? " " : "",
                  json_text_at(refusal, "details"), diagnosis_number(refusal, "count"),
                  json_text_at(refusal, "first_time"));
}

static bool is_connected(const struct diagnosis *d)
{
    return json_is_true(json_object_get(d->client, "connected"));
}

static bool is_subscriber(const struct diagnosis *d)
{
    for (size_t i = 0; i < json_array_size(d->subscriptions); i++) {
        if (strcmp(json_text_at(json_array_get(d->subscriptions, i), "clientid"), d->client_id) == 0)
            return true;
    }
    return false;
}

/* A client that this broker does not know may be at a site. The stage of subscribers judges a reader that is offline. */
void diagnose_login(struct diagnosis *d)
{
    const json_t *latest = json_array_get(d->refusals, 0);
    const char   *page = diagnosis_page(d, "clients/", d->client_id);

    if (!*d->name)
        diagnosis_say(d, NOT_INVOLVED, NULL, 0, "Name a client to check its login.");
    else if (is_connected(d))
        diagnosis_say(d, PASSES, page, 0, "%s is connected, and has published %lld messages.", d->client_id,
                      diagnosis_number(d->client, "recv_msg"));
    else if (latest && kind_of(latest) == OF_LOGIN)
        say_refusal(d, latest, "refusals", "The client was refused");
    else if (d->client && !latest)
        diagnosis_say(d, is_subscriber(d) ? UNKNOWN : STOPS, page, diagnosis_time_ms(d->client, "disconnected_at"),
                      "%s has a session, but is not connected.", d->client_id);
    else if (latest)
        diagnosis_say(d, UNKNOWN, NULL, diagnosis_time_ms(latest, "time"),
                      "%s has logged in, but is not connected now.", d->client_id);
    else
        diagnosis_say(
            d, UNKNOWN, "refusals", 0,
            "%s is not connected, and no refusal explains that. It may connect only briefly, use another broker, or "
            "fail its TLS handshake.",
            d->client_id);
}

/* The reason has one line for each source that was asked. */
static void say_explanation(struct diagnosis *d, const json_t *answer)
{
    enum finding  finding = strcmp(json_text_at(answer, "result"), "allow") == 0 ? PASSES : STOPS;
    struct buffer text = { 0 };

    for (const char *c = json_text_at(answer, "reason"); *c; c++) {
        if (*c != '\n')
            buffer_append(&text, c, 1);
        else if (c[1])
            buffer_printf(&text, "; ");
    }
    diagnosis_say(d, finding, "access", 0, "%.*s", VIEW_ARG(buffer_view(&text)));
    buffer_fini(&text);
}

/* False: the caller may not ask, or there is no answer. */
static bool explain_access(struct diagnosis *d)
{
    struct buffer text = { 0 };
    json_t       *question, *answer = NULL;

    if (!is_connected(d) || !*d->topic || d->call->who.role != ROLE_ADMINISTRATOR ||
        !scopes_allow_route(d->call->who.scopes, "/authorization/explain", true))
        return false;
    question = json_pack("{s:s, s:s, s:s}", "action", "publish", "topic", d->topic, "clientid", d->client_id);
    if (admin_request(d->call->admin, "POST", "/authorization/explain", question, &text) == 200)
        answer = json_text_read(buffer_view(&text), 0, NULL);
    if (answer)
        say_explanation(d, answer);
    json_decref(question);
    json_decref(answer);
    buffer_fini(&text);
    return json_array_size(d->steps) > 0;
}

/* The named client may be the topic's reader, which needs no right to publish. */
void diagnose_access(struct diagnosis *d)
{
    const json_t *publish = latest_refusal(d, OF_ACCESS);
    const json_t *subscription = is_subscriber(d) ? NULL : latest_refusal(d, OF_SUBSCRIPTION);
    bool          is_reader = !publish && (subscription || is_subscriber(d));

    if ((!*d->name && !*d->topic) || (!is_reader && explain_access(d)))
        return;
    if (publish)
        say_refusal(d, publish, "access", "A publish was denied");
    else if (subscription)
        say_refusal(d, subscription, "access", "A subscription was refused");
    else
        diagnosis_say(d, PASSES, NULL, 0, "The table of refusals has no denied publish.");
}

void diagnose_policy(struct diagnosis *d)
{
    const json_t *refusal = latest_refusal(d, OF_POLICY);

    if (refusal)
        say_refusal(d, refusal, "refusals", "A message was refused or dropped");
    else if (*d->name || *d->topic)
        diagnosis_say(d, PASSES, NULL, 0,
                      "The table of refusals has no message that a policy, limit or full queue has stopped.");
}

/* ---- the session ---- */

static bool may_be_behind_a_link(const struct diagnosis *d)
{
    for (size_t i = 0; !d->client && i < json_array_size(d->peers); i++) {
        const json_t *peer = json_array_get(d->peers, i);

        if (diagnosis_carries(peer, "up", d->topic) || diagnosis_carries(peer, "down", d->topic))
            return true;
    }
    return false;
}

static bool uses_topic(const struct diagnosis *d)
{
    return d->name_match == DEVICE_PUBLISHES_TOPIC || is_subscriber(d) || strcmp(d->publisher, d->client_id) == 0;
}

/* Messages that flow between other clients prove nothing about the named one. */
static void say_no_evidence(struct diagnosis *d)
{
    const json_t *filters =
        d->client ? diagnosis_get(d, "/clients/%s/subscriptions", diagnosis_escaped(d, d->client_id)) : NULL;

    if (d->name_match == DEVICE_EXISTS)
        diagnosis_say(d, UNKNOWN, "devices", 0, "Nothing shows that the device %s publishes this topic.", d->name);
    else if (diagnosis_number(d->client, "recv_msg") > 0)
        diagnosis_say(d, UNKNOWN, "explorer", 0,
                      "%s has published messages, but the latest one on this topic came from \"%s\". The client does "
                      "not subscribe to the topic.",
                      d->client_id, d->publisher);
    else if (json_array_size(filters) > 0)
        diagnosis_say(d, DOUBTFUL, "subscriptions", 0, "No filter of %s matches this topic. It subscribes to %s.",
                      d->client_id, diagnosis_listed(d, filters, "topic"));
    else if (may_be_behind_a_link(d))
        diagnosis_say(d, UNKNOWN, "federation", 0,
                      "%s has no session here, and the latest message came from \"%s\". If the client uses a linked "
                      "broker, repeat the diagnosis there.",
                      d->client_id, d->publisher);
    else
        diagnosis_say(d, DOUBTFUL, "subscriptions", 0,
                      "No client with the ID %s subscribes to this topic, and the latest message came from \"%s\". A "
                      "reader whose session has ended must subscribe again.",
                      d->client_id, d->publisher);
}

void diagnose_session(struct diagnosis *d)
{
    const json_t *loss = latest_refusal(d, OF_SESSION);

    if (loss && is_connected(d))
        diagnosis_say(d, DOUBTFUL, "refusals", diagnosis_time_ms(loss, "time"),
                      "%s is connected, but lost waiting messages earlier: %s", d->client_id,
                      json_text_at(loss, "details"));
    else if (loss)
        say_refusal(d, loss, "refusals", "Waiting messages were lost");
    if (*d->name && d->seen_ms && json_object_size(d->missing) == 0 && !uses_topic(d))
        say_no_evidence(d);
}

/* ---- federation ---- */

static bool is_site(const json_t *peer)
{
    return json_object_get(peer, "grants") != NULL;
}

static const json_t *filters_of(const json_t *peer, const char *list, const char *direction)
{
    return json_object_get(json_object_get(peer, list), direction);
}

bool diagnosis_carries(const json_t *peer, const char *direction, const char *topic)
{
    return diagnosis_covers(filters_of(peer, "filters", direction), topic) &&
           (!is_site(peer) || diagnosis_covers(filters_of(peer, "grants", direction), topic));
}

static const char *page_of(struct diagnosis *d, const json_t *peer)
{
    return diagnosis_page(d, is_site(peer) ? "federation/sites/" : "federation/links/", json_text_at(peer, "name"));
}

static long long gaps_of(const struct diagnosis *d, const json_t *peer, const char *direction)
{
    return !*d->topic || diagnosis_carries(peer, direction, d->topic)
               ? diagnosis_number(json_object_get(peer, direction), "gaps")
               : 0;
}

static void judge_trouble(struct diagnosis *d, const json_t *peer)
{
    const char *kind = is_site(peer) ? "Site" : "Link", *name = json_text_at(peer, "name");
    long long   gaps = gaps_of(d, peer, "up") + gaps_of(d, peer, "down");

    if (strcmp(json_text_at(peer, "state"), "connected") != 0)
        diagnosis_say(d, DOUBTFUL, page_of(d, peer), (uint64_t)diagnosis_number(peer, "last_seen_ms"),
                      "%s %s is %s (%s); messages that cross it wait.", kind, name, json_text_at(peer, "state"),
                      *json_text_at(peer, "reason") ? json_text_at(peer, "reason") : "no answer");
    else if (gaps > 0)
        diagnosis_say(d, DOUBTFUL, page_of(d, peer), 0, "%s %s has reported %lld gaps, which may concern other topics.",
                      kind, name, gaps);
}

/* Whether the line has the field, with or without quotes. */
static bool has_field(const char *line, const char *key, const char *value)
{
    const char *at = strstr(line, key);
    bool        is_quoted = at && at[strlen(key)] == '"';

    at = at ? at + strlen(key) + is_quoted : NULL;
    return at && view_starts_with(view_of(at), view_of(value)) && strchr(is_quoted ? "\"" : " ", at[strlen(value)]);
}

static bool is_refusal_of(const struct diagnosis *d, const char *line)
{
    if (!log_refusals_has_event(view_of(line)) || (*d->name && !has_field(line, " clientid=", d->name)))
        return false;
    return *d->topic && strstr(line, " topic=") ? has_field(line, " topic=", d->topic) : *d->name != '\0';
}

/* What the site's own broker has refused, from the warnings that it sends. */
static void judge_warnings(struct diagnosis *d, const json_t *site)
{
    const char *name = json_text_at(site, "name");
    json_t     *lines = NULL, *function;
    size_t      i;

    json_array_foreach(json_object_get(site, "functions"), i, function) {
        if (view_eq_str(json_string_view(function), "log"))
            lines = diagnosis_get(d, "/federation/sites/%s/log", diagnosis_escaped(d, name));
    }
    for (i = json_array_size(lines); i-- > 0;) {
        const char *text = json_text_at(json_array_get(lines, i), "text");
        uint64_t    time_ms = (uint64_t)diagnosis_number(json_array_get(lines, i), "time_ms");

        if (diagnosis_is_recent(d, time_ms) && is_refusal_of(d, text)) {
            diagnosis_say(d, STOPS, diagnosis_page(d, "sites/site/", name), time_ms, "Site %s has refused it: %s", name,
                          text);
            return;
        }
    }
}

/* Why a topic that no link carries does not cross this one. */
static void judge_mismatch(struct diagnosis *d, const json_t *peer)
{
    const json_t *sent = filters_of(peer, "filters", "up"), *granted = filters_of(peer, "grants", "up");
    const char   *up = diagnosis_listed(d, sent, NULL);
    const char   *down = diagnosis_listed(d, filters_of(peer, "filters", "down"), NULL);
    const char   *name = json_text_at(peer, "name");
    bool is_used_here = json_array_size(d->rules) + json_array_size(d->subscriptions) + json_array_size(d->streams) +
                            json_array_size(d->queues) >
                        0;

    if (!is_site(peer))
        diagnosis_say(d, is_used_here ? DOUBTFUL : STOPS, page_of(d, peer), 0,
                      "Link %s does not carry this topic; its up is %s, and its down is %s.", name, up, down);
    else if (diagnosis_covers(sent, d->topic))
        diagnosis_say(d, STOPS, page_of(d, peer), 0, "%s is outside the grant of %s (%s).", d->topic, name,
                      diagnosis_listed(d, granted, NULL));
    else if (diagnosis_covers(granted, d->topic) && diagnosis_number(peer, "connects") > 0)
        diagnosis_say(d, STOPS, page_of(d, peer), 0,
                      "%s is granted this topic, but its link does not carry it; its up is %s, and its down is %s.",
                      name, up, down);
}

static bool is_published_here(const struct diagnosis *d)
{
    if (d->client || d->has_own_device)
        return true;
    return d->seen_ms && !*d->device && (!*d->name || strcmp(d->publisher, d->client_id) == 0);
}

/* A site keeps a topic that its link does not select, so this broker has no trace of such a message. */
static void say_uncarried(struct diagnosis *d)
{
    json_t *examples = json_array();

    for (size_t i = 0; i < json_array_size(d->peers) && json_array_size(examples) < FILTERS_SHOWN; i++)
        (void)json_array_append(examples, json_array_get(filters_of(json_array_get(d->peers, i), "filters", "up"), 0));
    if (is_published_here(d))
        diagnosis_say(d, NOT_INVOLVED, "federation", 0, "No site sends or receives this topic.");
    else
        diagnosis_say(d, DOUBTFUL, "federation", 0,
                      "No site sends this topic. If the device is at a site, its messages stay there. Examples of what "
                      "sites send: %s.",
                      diagnosis_listed(d, examples, NULL));
    json_decref(examples);
}

void diagnose_links(struct diagnosis *d)
{
    unsigned involved = 0;
    json_t  *peer;
    size_t   i;

    json_array_foreach(d->peers, i, peer) {
        if (*d->topic && !diagnosis_carries(peer, "up", d->topic) && !diagnosis_carries(peer, "down", d->topic))
            continue;
        involved++;
        if (!is_connected(d))
            judge_warnings(d, peer);
        judge_trouble(d, peer);
    }
    json_array_foreach(involved == 0 ? d->peers : NULL, i, peer)
        judge_mismatch(d, peer);
    if (json_array_size(d->steps) > 0)
        return;
    if (json_array_size(d->peers) == 0)
        diagnosis_say(d, NOT_INVOLVED, NULL, 0, "This broker has no federation link.");
    else if (involved == 0)
        say_uncarried(d);
    else
        diagnosis_say(d, PASSES, "federation", 0, "All links%s are connected: %u.",
                      *d->topic ? " that carry this topic" : "", involved);
}
