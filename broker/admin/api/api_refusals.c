/* api_refusals.c - the refused connections and dropped messages of all nodes, by client and cause. */
#include "broker/admin/api/api.h"
#include "broker/admin/queries/together.h"
#include "broker/core/broker.h"
#include "broker/lib/base/text/log_refusals.h"

struct refusal_rows {
    json_t     *list;
    const char *node;
    struct view client_id, username; /* empty: any */
};

static void add_refusal(const struct log_refusal *r, void *arg)
{
    const struct refusal_rows *rows = arg;

    if ((rows->client_id.len > 0 && !view_eq(rows->client_id, r->who.client_id)) ||
        (rows->username.len > 0 && !view_eq(rows->username, r->who.username)))
        return;
    (void)json_array_append_new(rows->list, json_pack("{s:s, s:s, s:o, s:o, s:I, s:o, s:o, s:o, s:o, s:o, s:o, s:o}", "node",
                                                      rows->node, "stage", refusal_stage_name(r->stage),
                                                      "time", json_time(r->last_us / 1000), "first_time",
                                                      json_time(r->first_us / 1000), "count", (json_int_t)r->count,
                                                      "event", json_text(r->event), "reason", json_text(r->reason),
                                                      "topic", json_text(r->topic), "details", json_text(r->details),
                                                      "clientid", json_text(r->who.client_id), "username",
                                                      json_text(r->who.username), "peername", json_text(r->who.peer)));
}

void api_refusals(struct call *c)
{
    struct refusal_rows rows = { json_array(), c->broker->node_name, call_query(c, "clientid"), call_query(c, "username") };

    log_refusals_each(add_refusal, &rows);
    together_reply_page(c, rows.list, "time");
}
