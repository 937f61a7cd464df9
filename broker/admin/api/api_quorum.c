/* api_quorum.c - whether every Raft group has a leader and its voters, and whether a node may stop, as this node sees it. */
#include "broker/admin/api/api.h"
#include "broker/core/broker.h"
#include "broker/core/peers/node_departure.h"
#include "broker/inspect/inspect.h"

void api_members(struct call *c)
{
    json_t *nodes = inspect_nodes(c->broker);

    if (nodes)
        reply_json(c, 200, nodes);
    else
        api_no_answer(c);
}

void api_cluster_quorum(struct call *c)
{
    json_t    *nodes = inspect_nodes(c->broker);
    json_int_t leaderless = json_integer_value(json_object_get(nodes, "leaderless"));

    if (nodes)
        reply_json(c, 200, json_pack("{s:b, s:I, s:O}", "quorum", leaderless == 0, "groups_without_leader", leaderless,
 "groups_with_too_few_voters", json_object_get(nodes, "short_of_voters")));
    else
        api_no_answer(c);
    json_decref(nodes);
}

void api_cluster_can_stop(struct call *c)
{
    uint64_t      wait_ms = c->request->command ? call_query_number(c, "wait_ms", 0) : 0;
    struct buffer why = { 0 };
    enum status   st = departure_can_stop(c->broker, c->path[0].p, wait_ms, &why);

    if (st == ST_NOT_FOUND)
        reply_error(c, 404, "NOT_FOUND", "Node not found: %s", c->path[0].p);
    else
        reply_json(c, 200, json_pack("{s:s, s:b, s:o}", "node", c->path[0].p, "can_stop", st == ST_OK, "reason",
                                     json_text(buffer_view(&why))));
    buffer_fini(&why);
}

void api_cluster_majority(struct call *c)
{
    struct buffer evidence = { 0 };
    bool          hears_majority = broker_hears_majority(c->broker, &evidence);

    reply_json(c, 200, json_pack("{s:b, s:o}", "hears_majority", hears_majority, "evidence", json_text(buffer_view(&evidence))));
    buffer_fini(&evidence);
}
