/* api_rebalance.c - clients sent to other nodes: /load_rebalance. */
#include "broker/admin/api/api.h"
#include "broker/admin/api/consequences.h"
#include "broker/admin/probes.h"
#include "broker/core/broker.h"
#include "broker/core/peers/node_departure.h"
#include "broker/feature/rebalance.h"
#include "conf/settings/convert.h"

/* Without a login: load balancers ask. */
void api_availability(struct call *c)
{
    struct buffer why;

    buffer_init(&why);
    if (rebalance_is_evacuating())
        reply_error(c, 503, "NODE_EVACUATING", "Node is evacuating");
    else if (!probes_is_ready(c->broker, &why))
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "Node is not ready: %.*s", VIEW_ARG(buffer_view(&why)));
    else
        reply_json(c, 200, json_object());
    buffer_fini(&why);
}

void api_rebalance_status(struct call *c)
{
    const char *node = c->request->command ? call_query(c, "node").p : NULL;

    reply_json(c, 200, rebalance_status(c->broker, node && *node ? node : c->broker->node_name));
}

void api_eviction_status(struct call *c)
{
    json_t *all = rebalance_status(c->broker, c->broker->node_name);

    reply_json(c, 200, json_pack("{s:O, s:O*}", "status", json_object_get(all, "status"), "stats", json_object_get(all, "stats")));
    json_decref(all);
}

void api_rebalance_global_status(struct call *c)
{
    reply_json(c, 200, rebalance_global_status(c->broker));
}

static void answer(struct call *c, enum status st)
{
    if (st == ST_OK)
        reply_json(c, 200, json_object());
    else if (st == ST_NOT_FOUND)
        reply_error(c, 404, "NOT_FOUND", "Node not found, or not at it: %s", c->path[0].p);
    else if (st == ST_EXISTS)
        reply_error(c, 400, "BAD_REQUEST", "already_started");
    else if (st == ST_UNSUPPORTED)
        reply_error(c, 400, "BAD_REQUEST", "no_nodes_to_evacuate_to");
    else
        reply_error(c, status_http(st), "INTERNAL_ERROR", "%s", status_text(st));
}

/* Replaces a duration such as "2m" by its seconds. False after an answer. */
static bool read_seconds(struct call *c, const char *field)
{
    static const struct conf_row row = { .kind = CONF_KIND_DURATION_S };
    struct conf_value            text = { .type = CONF_V_STRING, .text = call_string(c, field, NULL) };
    struct buffer                why;
    uint64_t                     ms = 0;
    bool                         is_valid;

    if (!text.text)
        return true;
    buffer_init(&why);
    is_valid = conf_convert(&row, NULL, &text, &ms, &why) && ms <= UINT32_MAX;
    buffer_fini(&why);
    if (is_valid)
        (void)json_object_set_new(c->body, field, json_integer((json_int_t)(ms / 1000)));
    else
        reply_error(c, 400, "BAD_REQUEST", "%s: expected seconds, or a duration such as 2m", field);
    return is_valid;
}

static bool check_ratio(struct call *c, const char *field)
{
    const json_t *ratio = json_object_get(c->body, field);

    if (!ratio || json_number_value(ratio) > 1)
        return true;
    reply_error(c, 400, "BAD_REQUEST", "%s: expected a number above 1", field);
    return false;
}

static void start_moving_clients(struct call *c, bool is_evacuation)
{
    if (read_seconds(c, "wait_health_check") && read_seconds(c, "wait_takeover") &&
        check_ratio(c, "rel_conn_threshold") && check_ratio(c, "rel_sess_threshold"))
        answer(c, consequences_are_asked_for(c) ? rebalance_check(c->broker, c->path[0].p, c->body)
                                                : rebalance_start(c->broker, c->path[0].p, is_evacuation, c->body));
}

void api_rebalance_start(struct call *c)
{
    start_moving_clients(c, false);
}

void api_evacuation_start(struct call *c)
{
    start_moving_clients(c, true);
}

void api_rebalance_stop(struct call *c)
{
    answer(c, rebalance_stop(c->broker, c->path[0].p));
}

/* With another node down, nobody can take this one's votes, and the drain ends all the same. */
void api_drain(struct call *c)
{
    enum { SETTLE_MS = 2000 };
    struct buffer left = { 0 }, need = { 0 };

    if (!rebalance_drain(c->broker, c->body, &left))
        reply_cause(c, ST_AGAIN, buffer_view(&left));
    else if (departure_can_stop(c->broker, c->broker->node_name, SETTLE_MS, &need) == ST_AGAIN)
        reply_json(c, 200, json_pack("{s:o}", "needed_because", json_text(buffer_view(&need))));
    else
        reply_json(c, 200, json_object());
    buffer_fini(&need);
    buffer_fini(&left);
}
