/* api_monitor.c - how the node does now, and how it did. */
#include "bridge/bridge.h"
#include "broker/admin/api/api.h"
#include "broker/admin/metrics/monitor.h"
#include "broker/admin/metrics/part_history.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/core/broker.h"
#include "broker/core/durable/backlogs.h"
#include "broker/core/durable/filter_backlog.h"
#include "broker/core/stats.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"

/* All nodes together, unless the path names one. */
static bool is_of_one(const struct call *c)
{
    return c->path[0].p != NULL;
}

void api_monitor(struct call *c)
{
    json_t *samples;

    if (elsewhere_by_path(c))
        return;
    samples = monitor_history(call_query_number(c, "latest", 0));
    reply_json(c, 200, is_of_one(c) ? samples : together_samples(c, samples));
}

/* Every node reports the whole of a link. */
void api_monitor_part(struct call *c)
{
    json_t *samples = part_history_samples(c->path[0], c->path[1]);

    reply_json(c, 200, view_eq_str(c->path[0], "links") ? samples : together_samples(c, samples));
}

void api_monitor_clear(struct call *c)
{
    monitor_clear();
    elsewhere_too(c);
    reply_nothing(c);
}

void api_monitor_current(struct call *c)
{
    static const struct {
        const char *field;
        enum metric gauge;
    } gauges[] = {
        { "connections", METRIC_SESSIONS_COUNT },
        { "live_connections", METRIC_LIVE_CONNECTIONS_COUNT },
        { "cluster_sessions", METRIC_SESSIONS_COUNT },
        { "durable_sessions", METRIC_DURABLE_SESSIONS_COUNT },
        { "topics", METRIC_TOPICS_COUNT },
        { "topics_replicated", METRIC_TOPICS_REPLICATED_COUNT },
        { "subscriptions", METRIC_SUBSCRIPTIONS_COUNT },
        { "subscriptions_durable", METRIC_DURABLE_SUBSCRIPTIONS_COUNT },
        { "shared_subscriptions", METRIC_SUBSCRIPTIONS_SHARED_COUNT },
        { "retained_msg_count", METRIC_RETAINED_COUNT },
        { "durable_kept_bytes", METRIC_DURABLE_KEPT_BYTES },
        { "received_msg_count", METRIC_MESSAGES_RECEIVED },
        { "sent_msg_count", METRIC_MESSAGES_SENT },
    };
    static const struct {
        const char         *field;
        enum monitor_figure figure;
    } figures[] = {
        { "disconnected_durable_sessions", MONITOR_disconnected_durable_sessions },
        { "received_msg_rate", MONITOR_received },
        { "sent_msg_rate", MONITOR_sent },
        { "dropped_msg_rate", MONITOR_dropped },
        { "rejected_msg_rate", MONITOR_rejected },
        { "lost_msg_rate", MONITOR_lost },
        { "persisted_rate", MONITOR_persisted },
        { "validation_succeeded_rate", MONITOR_validation_succeeded },
        { "validation_failed_rate", MONITOR_validation_failed },
        { "transformation_succeeded_rate", MONITOR_transformation_succeeded },
        { "transformation_failed_rate", MONITOR_transformation_failed },
        { "rules_matched_rate", MONITOR_rules_matched },
        { "actions_executed_rate", MONITOR_actions_executed },
        { "actions_messages_rate", MONITOR_actions_messages },
        { "memory_bytes", MONITOR_memory_bytes },
    };
    long long syncs = monitor_now(MONITOR_durable_syncs);
    json_t   *o;

    if (elsewhere_by_path(c))
        return;
    o = json_pack("{s:I, s:f, s:I}", "node_uptime", (json_int_t)(clock_monotonic_ms() - c->broker->started_ms), "cpu_use",
                  (double)monitor_now(MONITOR_cpu_ms) / 10, "durable_sync_us",
                  (json_int_t)(syncs ? monitor_now(MONITOR_durable_sync_us) / syncs : 0));
    for (size_t i = 0; i < ARRAY_LEN(gauges); i++)
        (void)json_object_set_new(o, gauges[i].field, json_integer(metric_get(gauges[i].gauge)));
    for (size_t i = 0; i < ARRAY_LEN(figures); i++)
        (void)json_object_set_new(o, figures[i].field, json_integer(monitor_now(figures[i].figure)));
    (void)json_object_set_new(o, "rejected_msg_count", json_integer(monitor_rejected_messages()));
    (void)json_object_set_new(o, "lost_msg_count", json_integer(metric_get(METRIC_DELIVERY_LOST)));
    if (is_of_one(c))
        (void)json_object_set_new(o, "connections", json_integer(stats_node_sessions()));
    else
        o = together_numbers(c, o);
    (void)json_object_set_new(o, "subscriptions_ram",
                              json_integer(json_integer_value(json_object_get(o, "subscriptions")) -
                                           json_integer_value(json_object_get(o, "subscriptions_durable"))));
    reply_json(c, 200, o);
}

void api_stored_bytes(struct call *c)
{
    const struct durable_store *disk = c->broker->state->disk;

    reply_json(c, 200, json_pack("{s:I, s:I, s:o}", "retained", (json_int_t)durable_store_retained_bytes(disk), "files",
                                 (json_int_t)durable_store_file_bytes(disk), "rules", bridge_failed_inputs()));
}

void api_monitor_backlogs(struct call *c)
{
    struct view         filter = call_query(c, "topic");
    struct topic_filter parsed;
    json_t             *rows;

    if (filter.len > 0 && !topic_filter_parse(filter, &parsed)) {
        reply_error(c, 400, "BAD_REQUEST", "topic: expected a topic filter");
        return;
    }
    rows = filter.len > 0 ? filter_backlog_rows(c->broker->durable, filter) : backlogs_list(c->broker);
    if (rows)
        reply_json(c, 200, together_rows(c, rows));
    else
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "The store did not answer in time");
}
