/*
 * api_completeness.c - up to which time everything that a site has acknowledged has reached the target of each action.
 *
 * The times and gaps are read from the site's report and from this node's replica of each action's queue. Other nodes add their
 * counters, and the queues that have no replica here.
 */
#include "bridge/action_progress.h"
#include "bridge/bridge.h"
#include "bridge/federation/status/federation_status.h"
#include "bridge/queue/site_progress.h"
#include "broker/admin/api/api.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/streams/accepted_gaps.h"
#include "broker/core/broker.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"

enum { NOTE_MAX = 200 };

static const char *const counters[] = { "dropped", "dead_letters", "rule_failures" };

/* ---- actions ---- */

/* bridge_action_progress() with this node's counters. */
static json_t *actions_of_node(void)
{
    json_t     *actions = bridge_action_progress(), *rules = bridge_rule_metrics(), *action, *rule;
    const char *id;
    size_t      i;

    json_object_foreach(actions, id, action) {
        json_t    *queue = bridge_action_metrics(view_of(id));
        json_int_t failures = 0;

        json_array_foreach(json_object_get(action, "rules"), i, rule)
            failures += json_integer_at(json_object_get(rules, json_string_value(rule)), "failed.exception");
        (void)json_object_update_new(action, json_pack("{s:I, s:I, s:I}", "dropped", json_integer_at(queue, "dropped"), "dead_letters",
                                                       json_integer_at(queue, "failed_records"), "rule_failures", failures));
        json_decref(queue);
    }
    json_decref(rules);
    return actions;
}

/* `theirs` may be NULL. */
static void merge_action(json_t *action, json_t *theirs)
{
    for (size_t i = 0; i < ARRAY_LEN(counters); i++)
        (void)json_object_set_new(
            action, counters[i],
            json_integer(json_integer_at(action, counters[i]) + json_integer_at(theirs, counters[i])));
    (void)json_object_update_missing(action, theirs);
}

static json_t *actions_of_cluster(struct call *c)
{
    json_t     *actions = actions_of_node(), *action, *node;
    json_t     *others = json_object_size(actions) > 0 && elsewhere_is_some(c) ? elsewhere_documents(c, NULL, NULL) : NULL;
    const char *id;
    size_t      i;

    json_array_foreach(others, i, node) {
        json_object_foreach(actions, id, action)
            merge_action(action, json_object_get(json_object_get(json_object_get(node, "document"), "progress"), id));
    }
    json_decref(others);
    return actions;
}

/* ---- rows ---- */

static void put_complete_until(json_t *object, uint64_t until_ms)
{
    if (until_ms == 0)
        return;
    (void)json_object_set_new(object, "complete_until", json_time(until_ms));
    (void)json_object_set_new(object, "complete_until_ms", json_integer((json_int_t)until_ms));
}

/* Adds `from` and `to` to each gap, and returns the list. */
static json_t *with_times(json_t *gaps)
{
    json_t *gap;
    size_t  i;

    json_array_foreach(gaps, i, gap) {
        (void)json_object_set_new(gap, "from", json_time((uint64_t)json_integer_at(gap, "from_ms")));
        (void)json_object_set_new(gap, "to", json_time((uint64_t)json_integer_at(gap, "to_ms")));
    }
    return gaps;
}

/* The site's gaps are known only up to the site's time, so the action's time does not pass that. */
static void put_period(json_t *entry, const json_t *row, const json_t *progress)
{
    uint64_t    from_ms = (uint64_t)json_integer_at(progress, "from_ms");
    uint64_t until_ms =
        min_u64((uint64_t)json_integer_at(progress, "until_ms"), (uint64_t)json_integer_at(row, "complete_until_ms"));
    const char *reason =
        progress ? json_text_at(progress, "reason") : "no node with a replica of its queue has answered";

    if (!*reason && until_ms <= from_ms)
        reason = "the target has not yet passed any progress of the site in this period";
    if (*reason) {
        (void)json_object_set_new(entry, "reason", json_string(reason));
        return;
    }
    (void)json_object_set_new(entry, "complete_from", json_time(from_ms));
    (void)json_object_set_new(entry, "complete_from_ms", json_integer((json_int_t)from_ms));
    put_complete_until(entry, until_ms);
}

static void put_recorded_from(json_t *entry, json_int_t from_ms)
{
    if (from_ms == 0)
        return;
    (void)json_object_set_new(entry, "recorded_from", json_time((uint64_t)from_ms));
    (void)json_object_set_new(entry, "recorded_from_ms", json_integer(from_ms));
}

static void add_action(const struct call *c, json_t *row, const char *id, const json_t *action)
{
    const json_t *progress = json_object_get(json_object_get(action, "sites"), json_text_at(row, "site"));
    json_t       *entry = json_pack("{s:s}", "id", id), *gaps = json_deep_copy(json_object_get(row, "known_gaps"));

    (void)json_object_set(entry, "recorded", json_object_get(action, "recorded"));
    put_period(entry, row, progress);
    put_recorded_from(entry, json_integer_at(progress, "recorded_from_ms"));
    (void)json_array_extend(gaps, with_times(json_object_get(progress, "gaps")));
    (void)json_object_set_new(entry, "known_gaps", gaps);
    accepted_gaps_mark(c->broker->state->tables, json_text_at(row, "site"), entry);
    for (size_t i = 0; i < ARRAY_LEN(counters); i++)
        (void)json_object_set(entry, counters[i], json_object_get(action, counters[i]));
    (void)json_array_append_new(json_object_get(row, "actions"), entry);
}

static json_t *row_of(const json_t *site)
{
    const json_t *up = json_object_get(site, "up");
    json_t       *row = json_pack("{s:s, s:I, s:o, s:O, s:[]}", "site", json_text_at(site, "name"), "gaps", json_integer_at(up, "gaps"),
                                  "known_gaps", with_times(federation_site_gaps(json_text_at(site, "name"))), "dropped",
                                  json_object_get(up, "dropped"), "actions");

    put_complete_until(row, (uint64_t)json_integer_at(site, "complete_until_ms"));
    if (!json_object_get(row, "complete_until"))
        (void)json_object_set_new(row, "reason",
                                  json_string("no heartbeat of the site has confirmed its progress yet"));
    return row;
}

/* No link lies between them and this broker, so only actions have gaps. */
static json_t *row_of_direct_publishers(void)
{
    json_t *row = json_pack("{s:s, s:i, s:[], s:{}, s:[]}", "site", DIRECT_SITE_NAME, "gaps", 0, "known_gaps", "dropped", "actions");

    put_complete_until(row, direct_complete_until_ms());
    return row;
}

static void add_site_name(void *names, const struct site_progress *site)
{
    (void)json_object_set_new(names, site->name, json_true());
}

/* Ordered by name; a standby comes last. */
static json_t *rows_of_live_sites(void)
{
    json_t *sites = federation_sites(), *live = json_object(), *rows = json_array(), *site;
    json_t *standby = federation_standby();
    size_t  i;

    if (standby)
        (void)json_array_append_new(sites, standby);
    if (site_exchange.each_site)
        site_exchange.each_site(add_site_name, live);
    json_array_foreach(sites, i, site) {
        if (json_object_get(live, json_text_at(site, "name")))
            (void)json_array_append_new(rows, row_of(site));
    }
    json_decref(live);
    json_decref(sites);
    return rows;
}

static json_t *describe_cluster(struct call *c)
{
    json_t     *rows = rows_of_live_sites(), *actions = NULL, *one, *action;
    const char *id;
    size_t      i;

    if (atomic_load(&site_exchange.has_direct_publishers))
        (void)json_array_append_new(rows, row_of_direct_publishers());
    if (json_array_size(rows) > 0 && scopes_allow_route(c->who.scopes, "/actions", false))
        actions = actions_of_cluster(c);
    json_array_foreach(rows, i, one) {
        json_object_foreach(actions, id, action)
            add_action(c, one, id, action);
    }
    json_decref(actions);
    return rows;
}

void api_completeness(struct call *c)
{
    reply_json(c, 200, c->request->relayed ? json_pack("{s:o}", "progress", actions_of_node()) : describe_cluster(c));
}

/* ---- accepting gaps ---- */

static json_t *find_element(const json_t *list, const char *key, const char *value)
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        if (strcmp(json_text_at(json_array_get(list, i), key), value) == 0)
            return json_array_get(list, i);
    }
    return NULL;
}

/* False: the request is answered. */
static bool read_acceptance(struct call *c, struct gap_acceptance *out)
{
    const char *from = call_string(c, "from", ""), *until = call_string(c, "until", "");

    *out = (struct gap_acceptance){ 0, UINT64_MAX, c->who.name[0] ? c->who.name : "ctl", call_string(c, "note", "") };
    if (strcmp(from, "earliest") != 0 && !api_time_parse(from, &out->from_ms))
        reply_error(c, 400, "BAD_REQUEST", "from: must be earliest, an RFC 3339 time or Unix milliseconds");
    else if (strcmp(until, "latest") != 0 && !api_time_parse(until, &out->until_ms))
        reply_error(c, 400, "BAD_REQUEST", "until: must be latest, an RFC 3339 time or Unix milliseconds");
    else if (!out->note[0] || strlen(out->note) > NOTE_MAX)
        reply_error(c, 400, "BAD_REQUEST", "note: must give the reason in 1 to %d bytes", NOTE_MAX);
    else
        return true;
    return false;
}

static void accept_gaps_of(struct call *c, json_t *entry, struct gap_acceptance acceptance)
{
    json_t     *accepted = json_array();
    enum status st = accepted_gaps_add(c->broker->state->tables, c->path[0].p, entry, acceptance, accepted);

    if (st == ST_OK)
        reply_json(c, 200, json_pack("{s:O}", "data", accepted));
    else if (st == ST_NOT_FOUND)
        reply_error(c, 400, "BAD_REQUEST", "No gap lies wholly within the span and before the action's complete_until");
    else
        reply_status(c, st, "accepted gap");
    json_decref(accepted);
}

/* A request of its own, because other nodes are asked with the path of the current one. */
static json_t *request_rows(const struct call *c)
{
    struct buffer text = { 0 };
    json_t       *rows = NULL;

    if (admin_request(c->admin, "GET", "/federation/completeness", NULL, &text) == 200)
        rows = json_text_read(buffer_view(&text), 0, NULL);
    buffer_fini(&text);
    return rows;
}

void api_accept_gaps(struct call *c)
{
    struct gap_acceptance acceptance;
    json_t               *rows, *row, *entry;

    if (!read_acceptance(c, &acceptance))
        return;
    rows = request_rows(c);
    row = find_element(rows, "site", c->path[0].p);
    entry = find_element(json_object_get(row, "actions"), "id", call_string(c, "action", ""));
    if (!row)
        reply_error(c, 404, "NOT_FOUND", "Site not found: %s", c->path[0].p);
    else if (!entry)
        reply_error(c, 400, "BAD_REQUEST", "action: no rule names such an action; expected TYPE:NAME");
    else
        accept_gaps_of(c, entry, acceptance);
    json_decref(rows);
}
