/* command_backlogs.c - `data backlogs`: whatever holds this node's disk, largest first, and what frees it. */
#include <stdlib.h>

#include "broker/ctl/command.h"
#include "broker/lib/expr/json_text.h"

/* Takes over the two texts. A figure of 0 is unknown, and a holder without any is left out. */
static void add_holder(json_t *rows, json_t *holder, json_int_t bytes, json_int_t messages, json_t *freed_by)
{
    json_t *row = json_pack("{s:o, s:o*, s:o*, s:o}", "holder", holder, "bytes", bytes > 0 ? json_integer(bytes) : nullptr, "messages",
                            messages > 0 ? json_integer(messages) : nullptr, "freed_by", freed_by);

    if (bytes > 0 || messages > 0)
        (void)json_array_append(rows, row);
    json_decref(row);
}

static void add_action(const struct ctl_request *r, json_t *rows, const char *id)
{
    char         *escaped = ctl_escaped(id);
    json_t       *answer = nullptr;
    const json_t *metrics;

    (void)ctl_rest_get(r, true, &answer, "/actions/%s/metrics", escaped);
    metrics = json_object_get(answer, "metrics");
    add_holder(rows, json_sprintf("action %s", id), json_integer_at(metrics, "queuing_bytes"),
               json_integer_at(metrics, "queuing"),
               json_sprintf("repairing its target, or DELETE /api/v5/actions/%s", id));
    add_holder(rows, json_sprintf("dead letters of action %s", id), 0, json_integer_at(metrics, "failed_records"),
               json_sprintf("DELETE /api/v5/actions/%s/failed", id));
    json_decref(answer);
    free(escaped);
}

static void add_actions(const struct ctl_request *r, json_t *rows)
{
    json_t *actions = nullptr, *orphans = nullptr, *row;
    size_t  i;

    (void)ctl_rest_get(r, true, &actions, "/actions_summary");
    json_array_foreach(actions, i, row) {
        json_t *id = json_sprintf("%s:%s", json_text_at(row, "type"), json_text_at(row, "name"));

        add_action(r, rows, json_string_value(id));
        json_decref(id);
    }
    (void)ctl_rest_get(r, true, &orphans, "/orphaned_queues");
    json_array_foreach(json_object_get(orphans, "data"), i, row)
        add_holder(rows, json_sprintf("deleted action %s", json_text_at(row, "id")),
                   json_integer_at(row, "queuing_bytes"),
                   json_integer_at(row, "queuing") + json_integer_at(row, "failed_records"),
                   json_sprintf("ctl actions purge %s", json_text_at(row, "id")));
    json_decref(orphans);
    json_decref(actions);
}

/* `noun` is "site" or "link", and `direction` that of the messages which wait here. */
static void add_peers(const struct ctl_request *r, json_t *rows, const char *noun, const char *direction,
                      const char *remedy)
{
    json_t *peers = nullptr, *peer;
    size_t  i;

    (void)ctl_rest_get(r, false, &peers, "/federation/%ss", noun);
    json_array_foreach(peers, i, peer) {
        const json_t *queue = json_object_get(peer, direction);

        if (!json_object_get(peer, "via"))
            add_holder(rows, json_sprintf("%s %s", noun, json_text_at(peer, "name")),
                       json_integer_at(queue, "backlog_bytes"), json_integer_at(queue, "backlog_messages"),
                       json_sprintf("%s %s", remedy, json_text_at(peer, "name")));
    }
    json_decref(peers);
}

static void add_stored_data(const struct ctl_request *r, json_t *rows)
{
    json_t *stored = nullptr, *delayed = nullptr, *exports = nullptr, *file, *rule;
    size_t  i;

    (void)ctl_rest_get(r, true, &stored, "/ctl/stored_bytes");
    if (json_integer_at(stored, "retained") >= MIB) /* the files of a store without any are not empty */
        add_holder(rows, json_string("retained messages"), json_integer_at(stored, "retained"), 0,
                   json_string("ctl retainer clean FILTER"));
    add_holder(rows, json_string("transferred files"), json_integer_at(stored, "files"), 0,
               json_string("their export, or DELETE /api/v5/file_transfer/file?fileref=FILEREF"));
    json_array_foreach(json_object_get(stored, "rules"), i, rule)
        add_holder(rows, json_sprintf("dead letters of %s", json_text_at(rule, "id")), json_integer_at(rule, "bytes"),
                   json_integer_at(rule, "count"),
                   json_sprintf("ctl actions delete-dead-letters %s", json_text_at(rule, "id")));
    (void)ctl_rest_get(r, true, &delayed, "/mqtt/delayed/messages?limit=1");
    add_holder(rows, json_string("delayed messages"), 0, json_integer_at(json_object_get(delayed, "meta"), "count"),
               json_string("DELETE /api/v5/mqtt/delayed/messages/TOPIC"));
    (void)ctl_rest_get(r, true, &exports, "/data/files");
    json_array_foreach(json_object_get(exports, "data"), i, file)
        add_holder(rows, json_sprintf("export %s", json_text_at(file, "filename")), json_integer_at(file, "size"), 0,
                   json_sprintf("DELETE /api/v5/data/files/%s", json_text_at(file, "filename")));
    json_decref(exports);
    json_decref(delayed);
    json_decref(stored);
}

static void print_backlog(struct buffer *out, json_t *row)
{
    const char *key;
    json_t     *value;

    ctl_print_value(out, json_object_get(row, json_object_get(row, "holder") ? "holder" : "filter"));
    json_object_foreach(row, key, value) {
        if (strcmp(key, "filter") == 0 || strcmp(key, "holder") == 0 || strcmp(key, "freed_by") == 0)
            continue;
        buffer_printf(out, " %s=", key);
        ctl_print_value(out, value);
    }
    buffer_printf(out, "\n    freed by: ");
    ctl_print_value(out, json_object_get(row, "freed_by"));
    buffer_printf(out, "\n");
}

static void insert_by_size(json_t *sorted, const json_t *rows)
{
    json_t *row;
    size_t  i;

    json_array_foreach(rows, i, row) {
        size_t at = json_array_size(sorted);

        while (at > 0 && json_integer_at(json_array_get(sorted, at - 1), "bytes") < json_integer_at(row, "bytes"))
            at--;
        (void)json_array_insert(sorted, at, row);
    }
}

/* In JSON, `data` has only the backlogs of topic filters. */
void ctl_data_backlogs(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *of_filters = nullptr, *others = json_array(), *all = json_array();

    (void)ctl_rest_get(r, true, &of_filters, "/monitor/backlogs");
    add_actions(r, others);
    add_peers(r, others, "site", "down", "its reconnection, or ctl sites retire");
    add_peers(r, others, "link", "up", "its reconnection; see ctl federation link");
    add_stored_data(r, others);
    insert_by_size(all, of_filters);
    insert_by_size(all, others);
    ctl_print_rows(r, reply, json_pack("{s:O, s:O}", "data", r->json ? of_filters : all, "others", others), "No backlogs.", print_backlog);
    json_decref(all);
    json_decref(others);
    json_decref(of_filters);
}
