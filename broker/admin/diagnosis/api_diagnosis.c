/* api_diagnosis.c - GET /diagnosis: gathers the facts, runs the stages and gives the verdict. */
#include <stdarg.h>

#include "broker/admin/diagnosis/diagnosis.h"
#include "broker/feature/monitoring/topic_explorer.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/text/url.h"
#include "broker/lib/mqtt/topic.h"

enum { TEXTS_LISTED = 20, REFUSALS_SHOWN = 20, WAIT_S = 3 };

static const char *const finding_names[] = { "not_involved", "passes", "unknown", "check", "stops" };

/* In the order of enum stage_id. */
static const struct stage {
    const char         *name, *title;
    diagnosis_stage_fn *run;  /* NULL: the walk over the receivers has added its steps */
    const char         *none; /* said if there is no step; or NULL */
} stages[] = {
    { "device", "Device", diagnose_devices, NULL },
    { "login", "Login", diagnose_login, "Name a client to check its login." },
    { "access", "Access rule", diagnose_access, NULL },
    { "policy", "Policy and limits", diagnose_policy, NULL },
    { "links", "Links", diagnose_links, "No site sends this topic or receives it." },
    { "messages", "Messages", diagnose_messages, NULL },
    { "session", "Session", diagnose_session, NULL },
    { "subscribers", "Subscribers", NULL, "No client subscribes to this topic." },
    { "rules", "Rules", NULL, "No rule selects it." },
    { "actions", "Actions", NULL, "No action gets it." },
};

/* ---- for the stages ---- */

json_t *diagnosis_keep(struct diagnosis *d, json_t *value)
{
    (void)json_array_append_new(d->answers, value);
    return value;
}

const char *diagnosis_page(struct diagnosis *d, const char *prefix, const char *name)
{
    struct buffer text = { 0 };
    json_t       *kept;

    buffer_printf(&text, "%s", prefix);
    http_escape(view_of(name), &text);
    kept = diagnosis_keep(d, json_text(buffer_view(&text)));
    buffer_fini(&text);
    return json_string_value(kept);
}

const char *diagnosis_listed(struct diagnosis *d, const json_t *list, const char *key)
{
    json_t     *known = diagnosis_keep(d, json_object());
    const char *joined = NULL;

    for (size_t i = 0; i < json_array_size(list); i++) {
        const char *text =
            key ? json_text_at(json_array_get(list, i), key) : json_string_value(json_array_get(list, i));

        if (json_object_size(known) == TEXTS_LISTED)
            return DIAGNOSIS_TEXT(d, "%s and %zu more", joined, json_array_size(list) - i);
        if (!json_object_get(known, text) && json_object_set_new(known, text, json_true()) == 0)
            joined = joined ? DIAGNOSIS_TEXT(d, "%s, %s", joined, text) : text;
    }
    return joined ? joined : "empty";
}

int diagnosis_request(struct diagnosis *d, const char *method, const char *path, json_t *body, json_t **answer)
{
    struct buffer text = { 0 };
    int           status = admin_request(d->call->admin, method, path, diagnosis_keep(d, body), &text);

    *answer = status == 200 ? diagnosis_keep(d, json_text_read(buffer_view(&text), 0, NULL)) : NULL;
    buffer_fini(&text);
    return status;
}

/* Internal requests have every right, so the caller's scopes are checked here. */
json_t *diagnosis_get(struct diagnosis *d, const char *path, ...)
{
    json_t     *answer = NULL, *node;
    size_t      i;
    const char *request, *route;
    int         status = 403;
    va_list     args;

    va_start(args, path);
    request = json_string_value(diagnosis_keep(d, json_vsprintf(path, args)));
    va_end(args);
    assert(request); /* its parts are escaped, so it is ASCII */
    route = DIAGNOSIS_TEXT(d, "%.*s", (int)strcspn(request, "?"), request);
    if (scopes_allow_route(d->call->who.scopes, route, false))
        status = diagnosis_request(d, "GET", request, NULL, &answer);
    if (!answer && status != 404 && status != 501)
        (void)json_object_set_new(d->missing, route, json_true());
    json_array_foreach(json_object_get(json_object_get(answer, "meta"), "missing_nodes"), i, node)
        (void)json_object_set_new(d->missing, json_string_value(node), json_true());
    return answer;
}

json_t *diagnosis_rows(struct diagnosis *d, const json_t *answer, const char *rest)
{
    if (json_is_true(json_object_get(json_object_get(answer, "meta"), "hasnext")))
        (void)json_object_set_new(d->missing, rest, json_true());
    return json_object_get(answer, "data");
}

void diagnosis_say(struct diagnosis *d, enum finding finding, const char *page, uint64_t seen_ms, const char *text, ...)
{
    va_list args;
    json_t *line;

    va_start(args, text);
    line = json_vsprintf(text, args);
    va_end(args);
    d->worst[d->stage] = finding > d->worst[d->stage] ? finding : d->worst[d->stage];
    (void)json_array_append_new(d->steps[d->stage], json_pack("{s:s, s:o, s:s*, s:o*}", "state", finding_names[finding], "text",
                                                    line ? line : json_string("?"), "page", page, "last_seen",
                                                    seen_ms ? json_time(seen_ms) : NULL));
}

void diagnosis_say_refusal(struct diagnosis *d, enum finding finding, const char *page, const char *what,
                           const json_t *row)
{
    uint64_t time_ms = diagnosis_time_ms(row, "time");

    finding = diagnosis_is_recent(time_ms) ? finding : NOT_INVOLVED;
    if (json_array_size(d->steps[d->stage]) < REFUSALS_SHOWN || finding > d->worst[d->stage])
        diagnosis_say(d, finding, page, time_ms, "%s: %s %s (count %lld since %s)", what, json_text_at(row, "event"),
                      json_text_at(row, "details"), json_integer_at(row, "count"), json_text_at(row, "first_time"));
}

json_t *diagnosis_refusals(struct diagnosis *d, const char *stage, const char *key, const char *value)
{
    json_t *rows = diagnosis_keep(d, json_array()), *row;
    size_t  i;

    json_array_foreach(d->all_refusals, i, row) {
        if (diagnosis_has(row, key, value) && diagnosis_has(row, "stage", stage) &&
            diagnosis_is_recent(diagnosis_time_ms(row, "time")))
            (void)json_array_append(rows, row);
    }
    return rows;
}

uint64_t diagnosis_time_ms(const json_t *object, const char *key)
{
    uint64_t time_ms;

    return api_time_parse(json_text_at(object, key), &time_ms) ? time_ms : 0;
}

bool diagnosis_is_recent(uint64_t time_ms)
{
    return time_ms + DIAGNOSIS_RECENT_MS > clock_unix_ms();
}

bool diagnosis_covers(const json_t *filters, const char *topic)
{
    for (size_t i = 0; i < json_array_size(filters); i++) {
        struct view filter = json_string_view(json_array_get(filters, i));

        if (topic_filter_valid(filter) && topic_matches(filter, view_of(topic)))
            return true;
    }
    return false;
}

/* ---- facts ---- */

/* Many clients make up their client ID, so a name that is no client's ID counts as a user name. */
static void find_client(struct diagnosis *d)
{
    static const char *const states[] = { "connected", "disconnected" };
    const char              *name = DIAGNOSIS_ESCAPED(d, d->name);

    d->client = *name ? diagnosis_get(d, "/clients/%s", name) : NULL;
    for (size_t i = 0; *name && !d->client && i < ARRAY_LEN(states); i++) {
        json_t *answer = diagnosis_get(d, "/clients?username=%s&conn_state=%s&limit=1", name, states[i]);

        d->client = json_array_get(json_object_get(answer, "data"), 0);
    }
    d->client_id = d->client ? json_text_at(d->client, "clientid") : d->name;
}

/* The client may have connected or published during the watch. */
static void refresh_client(struct diagnosis *d)
{
    json_t *client = diagnosis_get(d, "/clients/%s", DIAGNOSIS_ESCAPED(d, d->client_id));

    if (json_is_true(json_object_get(client, "connected")))
        d->client = client;
}

bool diagnosis_concerns(const struct diagnosis *d, const json_t *refusal)
{
    const char *topic = json_text_at(refusal, "topic");
    struct topic_filter subscribed;

    if (*d->name && !diagnosis_has(refusal, "clientid", d->client_id) && !diagnosis_has(refusal, "username", d->name))
        return false;
    if ((*d->name || diagnosis_has(refusal, "stage", "delivery")) && *d->topic &&
        topic_filter_parse(view_of(topic), &subscribed) && topic_matches(subscribed.filter, view_of(d->topic)))
        return true;
    return *d->topic && *topic ? strcmp(topic, d->topic) == 0 : *d->name != '\0';
}

static void find_refusals(struct diagnosis *d)
{
    json_t *row;
    size_t  i;

    d->all_refusals = diagnosis_rows(d, diagnosis_get(d, "/refusals?limit=10000"), "older refusals");
    d->refusals = diagnosis_keep(d, json_array());
    json_array_foreach(d->all_refusals, i, row) {
        if (diagnosis_concerns(d, row))
            (void)json_array_append(d->refusals, row);
    }
}

/* Adds what differs between sites and links, so that the stages treat both alike. */
static void find_peers(struct diagnosis *d, const char *kind, const char *inbound, const char *outbound)
{
    json_t *all = diagnosis_get(d, "/federation/%ss", kind), *peer;
    size_t  i;

    json_array_foreach(all, i, peer) {
        const char *page = diagnosis_page(d, DIAGNOSIS_TEXT(d, "federation/%ss/", kind), json_text_at(peer, "name"));

        (void)json_object_update_new(peer, json_pack("{s:s, s:s, s:s, s:s}", "kind", kind, "page", page,
                                                     "inbound", inbound, "outbound", outbound));
        if (!diagnosis_has(peer, "status", "retired"))
            (void)json_array_append(d->peers, peer);
    }
}

/* ---- the verdict ---- */

struct verdict {
    enum finding finding;
    const char  *text; /* the titles of the stages that have it; of the first that stops */
};

static void weigh_stage(struct diagnosis *d, struct verdict *v)
{
    enum finding finding = d->worst[d->stage];

    /* A client may connect only briefly. The stage Session says whether the messages are that client's. */
    if (finding == NOT_INVOLVED || (finding == UNKNOWN && d->stage == AT_LOGIN))
        return;
    /* Receivers are independent: the messages do not stop while one of them gets them. */
    if (finding == STOPS && d->stage >= AT_SUBSCRIBERS && d->has_delivery)
        finding = DOUBTFUL;
    if (finding > v->finding)
        *v = (struct verdict){ finding, stages[d->stage].title };
    else if (finding == v->finding && finding != STOPS)
        v->text = DIAGNOSIS_TEXT(d, "%s, %s", v->text, stages[d->stage].title);
}

/* Replaces the titles with the headline. Only its last line gives an all-clear. */
static struct verdict conclude(struct diagnosis *d, struct verdict v)
{
    if (v.finding == STOPS)
        return (struct verdict){ STOPS, DIAGNOSIS_TEXT(d, "The messages stop at: %s", v.text) };
    if (v.finding == DOUBTFUL)
        return (struct verdict){ DOUBTFUL, DIAGNOSIS_TEXT(d, "Some messages may stop at: %s", v.text) };
    if (json_object_size(d->missing) > 0)
        return (struct verdict){ UNKNOWN, "Unknown: some facts could not be read" };
    if (!*d->topic)
        return (struct verdict){ UNKNOWN, "Add the topic to check its messages, subscribers, rules and actions" };
    if (!d->message.seen_ms)
        return (struct verdict){ UNKNOWN, "Unknown: no message on this topic has been seen" };
    if (v.finding == UNKNOWN)
        return (struct verdict){ UNKNOWN, DIAGNOSIS_TEXT(d, "Unknown: no evidence at: %s", v.text) };
    if (!d->has_delivery)
        return (struct verdict){ UNKNOWN, "Unknown: no receiver has got the latest message" };
    return (struct verdict){ PASSES, "Nothing on this broker stops the messages" };
}

static json_t *run_stages(struct diagnosis *d)
{
    struct verdict verdict = { NOT_INVOLVED, "" };
    json_t        *list = json_array(), *missing = json_array();

    for (const struct stage *stage = stages; stage < stages + ARRAY_LEN(stages); stage++) {
        d->stage = (enum stage_id)(stage - stages);
        if (stage->run)
            stage->run(d);
        if (json_array_size(d->steps[d->stage]) == 0 && stage->none &&
            (stage->run || (*d->topic && json_object_size(d->missing) == 0)))
            diagnosis_say(d, NOT_INVOLVED, NULL, 0, "%s", stage->none);
        weigh_stage(d, &verdict);
        if (json_array_size(d->steps[d->stage]) > 0)
            (void)json_array_append_new(list, json_pack("{s:s, s:s, s:s, s:O}", "name", stage->name, "title", stage->title,
                                                        "state", finding_names[d->worst[d->stage]], "steps", d->steps[d->stage]));
    }
    verdict = conclude(d, verdict);
    for (void *at = json_object_iter(d->missing); at; at = json_object_iter_next(d->missing, at))
        (void)json_array_append_new(missing, json_string(json_object_iter_key(at)));
    while (json_array_size(d->refusals) > REFUSALS_SHOWN)
        (void)json_array_remove(d->refusals, json_array_size(d->refusals) - 1);
    return json_pack("{s:s, s:s, s:o, s:O, s:O, s:o}", "verdict", finding_names[verdict.finding], "headline", verdict.text,
                     "stages", list, "receivers", d->receivers, "refusals", d->refusals, "missing", missing);
}

static const char *parameter(const struct call *c, const char *name)
{
    return call_query(c, name).p ? call_query(c, name).p : "";
}

void api_diagnosis(struct call *c)
{
    struct diagnosis d = { .call = c,
                           .name = parameter(c, "clientid"),
                           .topic = parameter(c, "topic"),
                           .device = parameter(c, "device"),
                           .wait_ms = call_query_number(c, "wait", WAIT_S) * 1000 };

    if (!*d.name && !*d.topic && !*d.device) {
        reply_error(c, 400, "BAD_REQUEST", "Name a client, a topic or a device");
        return;
    }
    if (*d.topic && (!topic_name_valid(view_of(d.topic)) || strlen(d.topic) > TOPIC_EXPLORER_TOPIC_BYTES)) {
        reply_error(c, 400, "BAD_REQUEST", "topic: expected a topic without wildcards, of at most %d bytes",
                    TOPIC_EXPLORER_TOPIC_BYTES);
        return;
    }
    d.answers = json_array();
    d.missing = diagnosis_keep(&d, json_object());
    d.peers = diagnosis_keep(&d, json_array());
    find_client(&d);
    diagnosis_find_message(&d);
    if (*d.name && d.wait_ms > 0)
        refresh_client(&d);
    find_refusals(&d);
    find_peers(&d, "site", "up", "down");
    find_peers(&d, "link", "down", "up");
    diagnosis_find_receivers(&d);
    reply_json(c, 200, run_stages(&d));
    json_decref(d.answers);
}
