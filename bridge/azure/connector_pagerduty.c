/*
 * connector_pagerduty.c - records become events of PagerDuty's Events API v2, one request each and in order.
 *
 * A record with the columns of an alarm event, from alarm_feed.h or from a rule, needs no settings: an activation triggers the
 * incident NODE/ALARM#ID, and a deactivation resolves it. Every event has a dedup_key, so a repeated request opens no second incident.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/azure/alarm_feed.h"
#include "bridge/azure/https_service.h"
#include "bridge/azure/service_text.h"
#include "bridge/delivery/bisect.h"
#include "broker/lib/base/alarm_kinds.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/expr/json_text.h"

/* clang-format off */
#define SERVER(F)                                                                                                    \
    F(SECRET, integration_key, "", IS(.required = true), "Integration key (routing key) of the service's Events API v2 integration. Required.") \
    F(STRING, endpoint, "https://events.pagerduty.com/v2/enqueue", IS(.syntax = CONF_URL), "URL of the Events API; the EU region has events.eu.pagerduty.com.") \
    PROXY_ROW(F)                                                                                                     \
    F(TLS,    ssl, NULL,           NULL, "TLS settings. TLS is always used, and the certificate always verified.")
CONF_SECTION(pagerduty_server, SERVER)

#define ACTION(F)                                                                                                    \
    F(STRINGS, alarms, "",           NULL, "Alarms of the node that trigger and resolve incidents, without a rule; * matches any text.") \
    F(STRING,  event_action, "",     IS(.one_of = "trigger acknowledge resolve", .or_placeholder = true), "trigger, acknowledge or resolve. Empty: resolve for an alarm that has ended, else trigger.") \
    F(STRING,  dedup_key, "",        NULL, "Events with equal keys are one incident. Empty: NODE/ALARM#ID for an alarm, CLUSTER/ALARM#ID for one that several nodes raise for one fault, else one for each record. ID is unique to the cluster or single broker.") \
    F(STRING,  summary, "",          NULL, "Title, cut to 1,024 bytes. Empty: the alarm's node and message, else the record.") \
    F(STRING,  severity, "",         IS(.one_of = "critical error warning info", .or_placeholder = true), "critical, error, warning or info. Empty: an alarm's own severity, else error.") \
    F(STRING,  source, "",           NULL, "The affected system. Empty: the node.")                                  \
    F(STRING,  component, "",        NULL, "The affected part of it.")                                               \
    F(STRING,  group, "",            NULL, "The group that it belongs to.")                                          \
    F(STRING,  custom_details, "${.}", NULL, "A JSON object; placeholders become JSON values.")
CONF_SECTION(pagerduty_action, ACTION)
/* clang-format on */

enum { SUMMARY_MAX = 1024, DEDUP_KEY_MAX = 255, EVENT_MAX_BYTES = 512000 };
enum { THROTTLE_WAIT_MS = 30000 };    /* the API limits events per minute, and may send no Retry-After */

enum field { EVENT_ACTION, DEDUP_KEY, SUMMARY, SEVERITY, SOURCE, COMPONENT, GROUP, FIELDS };

struct pagerduty_link {
    struct https_service  service;           /* first */
    struct text_template *fields[FIELDS];    /* NULL: the default applies */
    struct text_template *alarm_defaults[FIELDS], *event_name, *alarm_name, *record, *details;
    struct text_template *incident_scope, *incident_severity, *incident_key; /* of alarm_feed.h */
};

static bool is_one_of(struct view word, const char *const *words)
{
    while (*words && !view_eq_str(word, *words))
        words++;
    return *words != NULL;
}

static const char *const event_actions[] = { "trigger", "acknowledge", "resolve", NULL };
static const char *const severities[] = { "critical", "error", "warning", "info", NULL };

/* ---- one event ---- */

/* Every node of a cluster raises these. A queue for a link of a single broker is that broker's own. */
static bool is_about_cluster(const struct conf *conf, struct view alarm)
{
    return view_starts_with(alarm, VIEW("federation_site_")) ||
           view_starts_with(alarm, VIEW("federation_rollout_halted/")) ||
           ((view_starts_with(alarm, VIEW("federation_queue_")) ||
             view_starts_with(alarm, VIEW("federation_link_down/"))) &&
            (conf->federation.fleet.server[0] ||
             conf->federation.accept.up.count + conf->federation.accept.down.count > 0));
}

/* { severity, effect, remedy } for the record of an alarm; else NULL. */
static json_t *advice_of(const struct pagerduty_link *l, struct batch *d, const struct delivery_item *item)
{
    struct value event, name;
    json_t      *advice;
    char        *text;

    if (!delivery_value(d, item, l->event_name, 0, &event) || event.type != VALUE_STRING ||
        !view_starts_with(event.string, VIEW("alarm.")) || !delivery_value(d, item, l->alarm_name, 0, &name) ||
        name.type != VALUE_STRING)
        return NULL;
    advice = json_object();
    text = mem_strndup(name.string);
    alarm_add_advice(text, advice);
    free(text);
    return advice;
}

static bool has_member(struct batch *d, const struct delivery_item *item, const struct text_template *member,
                       const char *text)
{
    struct value v;

    return delivery_value(d, item, member, 0, &v) && v.type == VALUE_STRING && view_eq_str(v.string, text);
}

/* The names of clusters and nodes are often the defaults, so the key ends with an ID that no other installation has. */
static void write_alarm_key(const struct pagerduty_link *l, struct batch *d, const struct delivery_item *item,
                            struct buffer *out)
{
    const struct conf *conf = l->service.place->conf;
    struct value       name;

    if (delivery_value(d, item, l->alarm_name, 0, &name) && name.type == VALUE_STRING &&
        (has_member(d, item, l->incident_scope, "cluster") || is_about_cluster(conf, name.string)))
        buffer_printf(out, "%s/%.*s", conf->cluster.name, VIEW_ARG(name.string));
    else
        delivery_text(d, item, l->alarm_defaults[DEDUP_KEY], out);
    if (!has_member(d, item, l->incident_key, "short"))
        buffer_printf(out, "#%016llx", (unsigned long long)alarm_feed_installation_id());
}

static void write_default(const struct pagerduty_link *l, struct batch *d, const struct delivery_item *item,
                          enum field which, struct buffer *out)
{
    struct value event;
    bool         is_named = delivery_value(d, item, l->event_name, 0, &event) && event.type == VALUE_STRING;
    bool         has_ended = is_named && view_eq_str(event.string, "alarm.deactivated");
    bool         is_alarm = has_ended || (is_named && view_eq_str(event.string, "alarm.activated"));
    char         identity[300];

    if (which == EVENT_ACTION) {
        buffer_printf(out, "%s", has_ended ? "resolve" : "trigger");
    } else if (is_alarm && which == DEDUP_KEY) {
        write_alarm_key(l, d, item, out);
    } else if (is_alarm && l->alarm_defaults[which]) {
        delivery_text(d, item, l->alarm_defaults[which], out);
    } else if (which == DEDUP_KEY) {
        delivery_identity(l->service.place, item, identity, sizeof(identity));
        buffer_printf(out, "%s", identity);
    } else if (which == SEVERITY && is_alarm && has_member(d, item, l->incident_severity, "critical")) {
        buffer_printf(out, "critical");
    } else if (which == SEVERITY) {
        json_t *advice = advice_of(l, d, item);

        buffer_printf(out, "%s", advice ? json_text_at(advice, "severity") : "error");
        json_decref(advice);
    } else if (which == SUMMARY) {
        delivery_text(d, item, l->record, out);
    } else if (which == SOURCE) {
        buffer_printf(out, "%s", l->service.place->node);
    }
}

/* A key that is too long becomes its digest, so that different keys stay different. */
static void fit_limits(struct buffer *texts)
{
    struct view key = buffer_view(&texts[DEDUP_KEY]), summary = buffer_view(&texts[SUMMARY]);
    char        digest[DIGEST_TEXT_SIZE];

    if (key.len > DEDUP_KEY_MAX) {
        service_digest_text(key, digest);
        buffer_clear(&texts[DEDUP_KEY]);
        buffer_append_view(&texts[DEDUP_KEY], view_of(digest));
    }
    texts[SUMMARY].end = texts[SUMMARY].start + unicode_cut(summary, SUMMARY_MAX).len;
}

/* Returns NULL, or why PagerDuty would refuse the event. */
static const char *find_problem(const struct buffer *texts)
{
    for (unsigned i = 0; i < FIELDS; i++) {
        if (!unicode_is_valid(buffer_view(&texts[i])))
            return "a field of the event is not UTF-8";
    }
    if (!is_one_of(buffer_view(&texts[EVENT_ACTION]), event_actions))
        return "event_action must be trigger, acknowledge or resolve";
    if (!is_one_of(buffer_view(&texts[SEVERITY]), severities))
        return "severity must be critical, error, warning or info";
    if (!buffer_len(&texts[DEDUP_KEY]) || !buffer_len(&texts[SUMMARY]) || !buffer_len(&texts[SOURCE]))
        return "dedup_key, summary or source is empty";
    return NULL;
}

static void append_member(const char *before, const char *name, struct view text, struct buffer *out)
{
    json_t *string = json_stringn(text.p, text.len);
    char   *quoted = json_dumps(string, JSON_ENCODE_ANY);

    if (text.len > 0)
        buffer_printf(out, "%s\"%s\":%s", before, name, quoted ? quoted : "null");
    free(quoted);
    json_decref(string);
}

/* `out` ends with the details. Those that the action's own template has made stay as they are. */
static void add_remedy(const struct pagerduty_link *l, struct batch *d, const struct delivery_item *item,
                       struct buffer *out)
{
    json_t *advice = view_eq_str(template_text(l->details), "${.}") ? advice_of(l, d, item) : NULL;
    bool    has_remedy = false;

    for (size_t i = 0; advice && i < item->selected.count; i++)
        has_remedy |= view_eq_str(item->selected.members[i].key, "remedy");
    if (advice && !has_remedy) {
        assert(buffer_view(out).p[buffer_len(out) - 1] == '}');
        out->end--;
        append_member(",", "remedy", json_view_at(advice, "remedy"), out);
        buffer_append_view(out, VIEW("}"));
    }
    json_decref(advice);
}

static bool write_body(const struct pagerduty_link *l, struct batch *d, struct delivery_item *item,
                       const struct buffer *texts, struct buffer *out)
{
    const struct pagerduty_server *server = l->service.place->server;
    struct value                   details;

    append_member("{", "routing_key", view_of(server->integration_key), out);
    append_member(",", "event_action", buffer_view(&texts[EVENT_ACTION]), out);
    append_member(",", "dedup_key", buffer_view(&texts[DEDUP_KEY]), out);
    append_member(",\"client\":\"Mainspring\",\"payload\":{", "summary", buffer_view(&texts[SUMMARY]), out);
    append_member(",", "severity", buffer_view(&texts[SEVERITY]), out);
    append_member(",", "source", buffer_view(&texts[SOURCE]), out);
    append_member(",", "component", buffer_view(&texts[COMPONENT]), out);
    append_member(",", "group", buffer_view(&texts[GROUP]), out);
    buffer_append_view(out, VIEW(",\"custom_details\":"));
    if (!delivery_json_object(d, item, l->details, out, &details))
        return false;
    add_remedy(l, d, item, out);
    buffer_append_view(out, VIEW("}}"));
    if (buffer_len(out) > EVENT_MAX_BYTES)
        delivery_judge(d, item, DELIVERY_REFUSED, "the event is larger than PagerDuty's limit of 512 KB");
    return buffer_len(out) <= EVENT_MAX_BYTES;
}

/* False: the item has been refused. */
static bool write_event(const struct pagerduty_link *l, struct batch *d, struct delivery_item *item, struct buffer *out)
{
    struct buffer texts[FIELDS];
    const char   *problem;
    bool          ok;

    for (unsigned i = 0; i < FIELDS; i++) {
        buffer_init(&texts[i]);
        if (l->fields[i])
            delivery_text(d, item, l->fields[i], &texts[i]);
        else
            write_default(l, d, item, (enum field)i, &texts[i]);
    }
    fit_limits(texts);
    problem = find_problem(texts);
    if (problem)
        delivery_judge(d, item, DELIVERY_REFUSED, "%s", problem);
    ok = !problem && write_body(l, d, item, texts, out);
    for (unsigned i = 0; i < FIELDS; i++)
        buffer_fini(&texts[i]);
    return ok;
}

/* ---- sending ---- */

/* A wrong key is answered with 400, too; it is no fault of the record. */
static enum request_result post_event(struct pagerduty_link *l, struct batch *d, struct view body)
{
    unsigned status = https_service_post(&l->service, "", body, false, d);

    if (status == 202)
        return REQUEST_ACCEPTED;
    if (status / 100 == 2)
        https_service_explain_stranger(status, "PagerDuty", d->error, sizeof(d->error));
    if (status == 429 && d->wait_ms == 0)
        d->wait_ms = THROTTLE_WAIT_MS;
    if (status == 400 && (strcasestr(d->error, "routing key") || strstr(d->error, "routing_key"))) {
        (void)snprintf(d->error, sizeof(d->error), "HTTP 400: PagerDuty does not accept the integration_key");
        return REQUEST_UNAVAILABLE;
    }
    return status == 400 || status == 413 ? REQUEST_DOUBTED : REQUEST_UNAVAILABLE;
}

/* Stops at the first failure, so that no resolve overtakes its trigger. */
static enum request_result send_events(void *link, struct batch *d, struct delivery_item *const *items, size_t count)
{
    enum request_result result = REQUEST_ACCEPTED;
    struct buffer       body;

    buffer_init(&body);
    for (size_t i = 0; i < count && result == REQUEST_ACCEPTED; i++) {
        buffer_clear(&body);
        if (!write_event(link, d, items[i], &body))
            continue;
        result = post_event(link, d, buffer_view(&body));
        if (result == REQUEST_ACCEPTED)
            items[i]->outcome = DELIVERY_DONE;
    }
    buffer_fini(&body);
    return result;
}

static bool send_batch(void *link, struct batch *d)
{
    return bisect_send(link, d, send_events);
}

/* ---- life ---- */

static bool init_service(struct https_service *service, const struct connector_place *p, char *error, size_t error_size)
{
    const struct pagerduty_server *s = p->server;

    return https_service_init(service, p, &(struct https_service_settings){ s->endpoint, &s->ssl, s->proxy, NULL, NULL },
                              error, error_size);
}

static bool may_be_one_of(const char *setting, const char *const *words)
{
    return strstr(setting, "${") || is_one_of(view_of(setting), words);
}

static bool validate(const struct connector_place *p, struct buffer *why)
{
    const struct pagerduty_server *s = p->server;
    const struct pagerduty_action *a = p->parameters;
    struct https_service           service;
    char                           error[300];
    const char                    *problem = init_service(&service, p, error, sizeof(error)) ? NULL : error;

    https_service_fini(&service);
    if (!*s->integration_key)
        problem = "integration_key is missing";
    else if (a && *a->event_action && !may_be_one_of(a->event_action, event_actions))
        problem = "event_action must be trigger, acknowledge or resolve";
    else if (a && *a->severity && !may_be_one_of(a->severity, severities))
        problem = "severity must be critical, error, warning or info";
    if (problem)
        buffer_printf(why, "%s", problem);
    return !problem;
}

static void read_action(struct pagerduty_link *l, const struct pagerduty_action *a)
{
    const char *const settings[FIELDS] = { a->event_action, a->dedup_key, a->summary, a->severity,
                                           a->source,       a->component, a->group };

    for (unsigned i = 0; i < FIELDS; i++)
        l->fields[i] = *settings[i] ? template_new(view_of(settings[i])) : NULL;
    l->alarm_defaults[DEDUP_KEY] = template_new(VIEW("${node}/${name}"));
    l->alarm_defaults[SUMMARY] = template_new(VIEW("${node}: ${name}: ${message}"));
    l->alarm_defaults[SOURCE] = template_new(VIEW("${node}"));
    l->event_name = template_new(VIEW("${event}"));
    l->alarm_name = template_new(VIEW("${name}"));
    l->incident_scope = template_new(VIEW("${incident_scope}"));
    l->incident_severity = template_new(VIEW("${incident_severity}"));
    l->incident_key = template_new(VIEW("${incident_key}"));
    l->record = template_new(VIEW("${.}"));
    l->details = template_new(view_of(*a->custom_details ? a->custom_details : "{}"));
}

static void close_link(void *link)
{
    struct pagerduty_link *l = link;

    https_service_fini(&l->service);
    for (unsigned i = 0; i < FIELDS; i++) {
        template_free(l->fields[i]);
        template_free(l->alarm_defaults[i]);
    }
    template_free(l->event_name);
    template_free(l->alarm_name);
    template_free(l->incident_scope);
    template_free(l->incident_severity);
    template_free(l->incident_key);
    template_free(l->record);
    template_free(l->details);
    free(l);
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    struct pagerduty_link *l = mem_zalloc(sizeof(*l));
    enum status            st = ST_INVALID;

    if (p->parameters)
        read_action(l, p->parameters);
    if (init_service(&l->service, p, error, error_size))
        st = https_service_check(&l->service, error, error_size) ? ST_OK : ST_IO;
    if (st == ST_OK)
        *out = l;
    else
        close_link(l);
    return st;
}

const struct connector_type connector_pagerduty = {
    .name = "pagerduty",
    .title = "PagerDuty",
    .server = pagerduty_server_schema,
    .action = pagerduty_action_schema,
    .inflight = 20,
    .validate = validate,
    .open = open_link,
    .close = close_link,
    .check = https_service_check,
    .send = send_batch,
};
