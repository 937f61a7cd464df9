/* api_feature_level.c - the feature level of the cluster, what waits for a higher one, and raising it. */
#include "broker/admin/api/api.h"
#include "broker/core/broker.h"
#include "broker/store/kept_format.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "cluster/membership/feature_level.h"

static const char *single_node_obstacle(void)
{
    return kept_format_is_requested() ? "run `ctl rollouts finish ID` in the cloud, or set cluster.link.feature_level "
                                        "to the newest level and restart"
                                      : "remove cluster.link.feature_level, and restart the node";
}

uint16_t api_level_in_force(const struct broker *b)
{
    return node_state_all_know(b->state, LINK_FEATURE) ? LINK_FEATURE : LINK_FEATURE_OLDEST;
}

void api_feature_level(struct call *c)
{
    const struct node_state *state = c->broker->state;
    json_t                  *waiting = json_array();
    struct buffer            obstacle = { 0 };
    uint16_t                 level = api_level_in_force(c->broker);

    _Static_assert(LINK_FEATURE == LINK_FEATURE_0_9 && LINK_FEATURE == LINK_FEATURE_OLDEST + 1,
                   "name what waits for a new level");
    if (level < LINK_FEATURE)
        (void)json_array_append_new(waiting, json_string("the settings and stored records of release 0.9.0"));
    if (level < LINK_FEATURE && state->membership)
        (void)feature_level_can_rise(state->membership, LINK_FEATURE, &obstacle);
    else if (level < LINK_FEATURE)
        buffer_printf(&obstacle, "%s", single_node_obstacle());
    reply_json(c, 200, json_pack("{s:i, s:i, s:o, s:o}", "level", level, "newest", LINK_FEATURE, "waiting", waiting,
                                 "obstacle", json_text(buffer_view(&obstacle))));
    buffer_fini(&obstacle);
}

void api_feature_level_raise(struct call *c)
{
    const struct node_state *state = c->broker->state;
    struct buffer            why = { 0 };
    enum status              st = ST_OK;

    if (state->membership) {
        st = feature_level_raise(state->membership, LINK_FEATURE, &why);
    } else if (!node_state_all_know(state, LINK_FEATURE)) {
        st = ST_UNSUPPORTED;
        buffer_printf(&why, "%s", single_node_obstacle());
    }
    if (st == ST_OK)
        api_feature_level(c);
    else if (st == ST_UNSUPPORTED)
        reply_error(c, 400, "BAD_REQUEST", "The feature level cannot rise: %.*s", VIEW_ARG(buffer_view(&why)));
    else
        reply_status(c, st, "feature level");
    buffer_fini(&why);
}
