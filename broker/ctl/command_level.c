/* command_level.c - `ctl cluster raise-level`. */
#include "broker/ctl/command.h"
#include "broker/lib/expr/json_text.h"

void ctl_cluster_raise_level(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer = NULL;

    if (!ctl_rest(r, reply, &answer, "POST", NULL, "/cluster/feature_level/raise"))
        return;
    if (r->json)
        ctl_print_json(reply, json_incref(answer));
    else
        buffer_printf(&reply->text, "The feature level is %lld.\n",
                      json_integer_value(json_object_get(answer, "level")));
    json_decref(answer);
}
