/* repair.c - see repair.h. */
#include "broker/admin/streams/repair.h"

#include <stdlib.h>

#include "bridge/action_progress.h"
#include "bridge/federation/status/federation_status.h"
#include "bridge/queue/site_progress.h"
#include "broker/admin/routing/route.h"
#include "broker/admin/streams/repair_stream.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/message_stamp.h"

enum { STAMP_AHEAD_MS = 100 };    /* the stamps of a burst run ahead of the clock */

static const char *action_of(const json_t *row)
{
    return json_string_value(json_array_get(json_object_get(row, "actions"), 0));
}

static struct site_times site_of(const json_t *row)
{
    if (json_unsigned_at(row, "site_id") == SOURCE_DIRECT)
        return (struct site_times){ .id = SOURCE_DIRECT, .complete_until_ms = direct_complete_until_ms(), .is_connected = true };
    return federation_site_times(json_text_at(row, "site"));
}

struct repair_scope repair_scope_of(const json_t *row)
{
    if (!replay_is_repair(row) && !json_is_true(json_object_get(row, "by_published")))
        return (struct repair_scope){ .from_ms = 0 };
    return (struct repair_scope){ { json_unsigned_at(row, "site_id"), replay_is_repair(row) }, json_unsigned_at(row, "from_ms"), json_unsigned_at(row, "until_ms") };
}

static bool is_from_source(const struct message *m, uint64_t source)
{
    return source == SOURCE_DIRECT ? !federation_is_peer(m->publisher) : m->publisher == source;
}

static bool was_published_in_span(const struct repair_scope *scope, const struct message *m)
{
    uint64_t first_ms = message_first_unix_ms(m);

    return first_ms >= scope->from_ms && first_ms < scope->until_ms;
}

/* The span is by the first broker's time. Gaps are by this broker's, and a site's clock may be wrong, so what arrived within the span
 * counts too. The reader begins at from_ms. */
bool repair_scope_has(const struct repair_scope *scope, const struct message *m)
{
    if (!scope->source.is_repair)
        return scope->until_ms == 0 || was_published_in_span(scope, m);
    if (!is_from_source(m, scope->source.id))
        return false;
    return was_published_in_span(scope, m) ||
           stream_stamp_to_unix(collection_stamp_of(m)) / 1000 <= scope->until_ms + STAMP_AHEAD_MS;
}

bool repair_can_begin(const json_t *row)
{
    struct site_times site = site_of(row);

    return !site.is_connected || site.complete_until_ms >= json_unsigned_at(row, "until_ms");
}

const char *repair_failure(const json_t *row)
{
    if (site_of(row).id == 0)
        return "the site is no longer known";
    return bridge_repair_is_current(action_of(row), json_unsigned_at(row, "feed"))
               ? NULL
               : "the action or its rules were changed";
}

static void send_marker(struct worker *w, const json_t *row, enum marker_kind kind, uint64_t from_ms)
{
    const struct marker m = { .kind = kind,
                              .source = json_unsigned_at(row, "site_id"),
                              .feed = json_unsigned_at(row, "feed"),
                              .repair = strtoull(json_text_at(row, "id"), NULL, 16),
                              .from_ms = from_ms,
                              .until_ms = json_unsigned_at(row, "until_ms") };

    bridge_repair_mark(w, action_of(row), &m);
}

void repair_begin(struct worker *w, json_t *row, const struct survey *s)
{
    struct site_times site = site_of(row);
    uint64_t          from_ms = json_unsigned_at(row, "from_ms");
    uint64_t          reach_ms =
        max_u64(max_u64(from_ms, site.listed_from_ms), repair_stream_reach_ms(w, s, site.first_connected_ms));

    (void)json_object_set_new(row, "reach_ms", json_integer((json_int_t)reach_ms));
    if (reach_ms > from_ms)
        (void)json_object_set_new(row, "stream_reaches_back_to", json_time(reach_ms));
    send_marker(w, row, MARKER_REPAIR_BEGIN, site.last_arrival_ms);
}

void repair_end(struct worker *w, json_t *row)
{
    if (json_unsigned_at(row, "missed") > 0)
        (void)json_object_set_new(
            row, "warning", json_string("no gap is closed, because the stream lost messages before they were read"));
    if (!json_object_get(row, "warning"))
        send_marker(w, row, MARKER_REPAIR_END, json_unsigned_at(row, "reach_ms"));
    (void)json_object_set_new(row, "has_ended", json_true());
}

bool repair_take_next_rule(json_t *row)
{
    const json_t *rules = json_object_get(row, "rules");

    for (size_t i = 0; i + 1 < json_array_size(rules); i++) {
        if (json_equal(json_array_get(rules, i), json_object_get(row, "rule")))
            return json_object_set(row, "rule", json_array_get(rules, i + 1)) == 0;
    }
    return false;
}
