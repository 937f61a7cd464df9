/* api_orphaned_queues.c - queues whose action was renamed or removed: listed, moved to another action, or purged. */
#include "bridge/bridge.h"
#include "broker/admin/api/api.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/core/broker.h"
#include "broker/lib/expr/json_text.h"

static void add_number(json_t *sum, const json_t *part, const char *field)
{
    (void)json_object_set_new(sum, field, json_integer(json_integer_at(sum, field) + json_integer_at(part, field)));
}

static json_t *row_with_id(const json_t *rows, const json_t *id)
{
    for (size_t i = 0; i < json_array_size(rows); i++) {
        if (json_equal(json_object_get(json_array_get(rows, i), "id"), id))
            return json_array_get(rows, i);
    }
    return NULL;
}

static void merge_row(json_t *rows, json_t *other)
{
    json_t *row = row_with_id(rows, json_object_get(other, "id"));

    if (!row) {
        (void)json_array_append(rows, other);
        return;
    }
    add_number(row, other, "queuing");
    add_number(row, other, "queuing_bytes");
    add_number(row, other, "failed_records");
    if (json_integer_at(other, "backlog_age_ms") > json_integer_at(row, "backlog_age_ms"))
        (void)json_object_set(row, "backlog_age_ms", json_object_get(other, "backlog_age_ms"));
    (void)json_array_extend(json_object_get(row, "nodes"), json_object_get(other, "nodes"));
}

void api_orphaned_queues(struct call *c)
{
    json_t *rows = bridge_orphaned_queues(), *others = elsewhere_documents(c, NULL, NULL), *row, *other;
    size_t  i, k;

    json_array_foreach(rows, i, row)
        (void)json_object_set_new(row, "nodes", json_pack("[s]", c->broker->node_name));
    json_array_foreach(others, i, other) {
        json_array_foreach(json_object_get(json_object_get(other, "document"), "data"), k, row)
            merge_row(rows, row);
    }
    json_decref(others);
    reply_json(c, 200, json_pack("{s:o}", "data", rows));
}

static bool is_orphaned_here(struct view id)
{
    json_t *rows = bridge_orphaned_queues(), *wanted = json_stringn(id.p, id.len);
    bool    is_listed = row_with_id(rows, wanted) != NULL;

    json_decref(wanted);
    json_decref(rows);
    return is_listed;
}

/* This node's part of a change. `error` is empty if nothing failed. */
static json_t *outcome_new(uint64_t count, uint64_t remaining, const char *error)
{
    return json_pack("{s:I, s:I, s:s}", "count", (json_int_t)count, "remaining", (json_int_t)remaining, "error", error);
}

/* Takes over `outcome`. A failure travels between nodes as a field, because an error status would be left out of the sum. */
static void reply_for_all_nodes(struct call *c, json_t *outcome)
{
    json_t     *others, *other;
    const char *error;
    size_t      i;

    if (c->request->relayed) {
        reply_json(c, 200, outcome);
        return;
    }
    others = elsewhere_documents(c, NULL, NULL);
    json_array_foreach(others, i, other) {
        const json_t *part = json_object_get(other, "document");

        add_number(outcome, part, "count");
        add_number(outcome, part, "remaining");
        if (json_string_length(json_object_get(part, "error")) > 0)
            (void)json_object_set(outcome, "error", json_object_get(part, "error"));
    }
    json_decref(others);
    error = json_string_value(json_object_get(outcome, "error"));
    if (*error)
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "Stopped after %lld records: %s",
                    (long long)json_integer_at(outcome, "count"), error);
    else if (json_integer_at(outcome, "count") + json_integer_at(outcome, "remaining") == 0 && !c->missing_nodes)
        reply_error(c, 404, "NOT_FOUND", "Orphaned queue not found: %s", c->path[0].p);
    else
        reply_json(c, 200, json_pack("{s:O, s:O, s:o}", "count", json_object_get(outcome, "count"), "remaining",
                                     json_object_get(outcome, "remaining"), "missing_nodes",
                                     c->missing_nodes ? json_incref(c->missing_nodes) : json_array()));
    json_decref(outcome);
}

void api_orphaned_queue_purge(struct call *c)
{
    uint64_t    count = 0;
    enum status st = is_orphaned_here(c->path[0]) ? bridge_forget_action(c->broker, c->path[0], &count) : ST_OK;

    reply_for_all_nodes(c, outcome_new(count, 0, st == ST_OK ? "" : status_text(st)));
}

static const char *move_error(enum status st)
{
    switch (st) {
    case ST_OK: return "";
    case ST_LIMIT: return "the queue of the other action is full; repeat the request when it has room";
    case ST_NOT_FOUND: return "a node that has records lacks the other action";
    default: return status_text(st);
    }
}

void api_orphaned_queue_move(struct call *c)
{
    struct view to = view_of(call_string(c, "action", ""));
    uint64_t    moved, left;
    enum status st;

    if (!c->request->relayed && !bridge_has_action(to)) {
        reply_error(c, 400, "BAD_REQUEST", "action: expected TYPE:NAME of an action that exists");
        return;
    }
    st = bridge_move_queue(c->broker, c->path[0], to, &moved, &left);
    reply_for_all_nodes(c, outcome_new(moved, left, move_error(st)));
}
