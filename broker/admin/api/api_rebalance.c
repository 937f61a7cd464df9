/* api_rebalance.c - clients sent to other nodes: /load_rebalance. */
#include "broker/admin/api/api.h"
#include "broker/admin/probes.h"
#include "broker/core/broker.h"
#include "broker/feature/rebalance.h"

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
    reply_json(c, 200, rebalance_status(c->broker, c->broker->node_name));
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

void api_rebalance_start(struct call *c)
{
    answer(c, rebalance_start(c->broker, c->path[0].p, false, c->body));
}

void api_evacuation_start(struct call *c)
{
    answer(c, rebalance_start(c->broker, c->path[0].p, true, c->body));
}

void api_rebalance_stop(struct call *c)
{
    answer(c, rebalance_stop(c->broker, c->path[0].p));
}
