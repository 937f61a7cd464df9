/* api_quorum.c - whether every Raft group has a leader, as this node sees it. */
#include "broker/admin/api/api.h"
#include "broker/core/inspect/inspect.h"

void api_cluster_quorum(struct call *c)
{
    json_t    *nodes = inspect_nodes(c->broker);
    json_int_t leaderless = json_integer_value(json_object_get(nodes, "leaderless"));

    if (nodes)
        reply_json(c, 200, json_pack("{s:b, s:I}", "quorum", leaderless == 0, "groups_without_leader", leaderless));
    else
        api_no_answer(c);
    json_decref(nodes);
}
