/*
 * mqtt_session_record.c - what this broker has recorded about its sessions on other brokers. Declared in mqtt_pool.h.
 *
 * The rows are in TABLES_FEATURES, so they outlast a restart and follow a two-way bridge to another node. Older releases ignore them.
 *
 *   "mqtt-filters" NUL SERVER NUL CLIENT_ID   { len2 filter }: the subscriptions of a default session (mqtt_two_way.h)
 */
#include <stdlib.h>

#include "bridge/connectors/mqtt_pool.h"
#include "bridge/queue/sink.h"
#include "broker/core/broker.h"
#include "broker/core/node/node_state.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "cluster/tables/tables.h"

#define FILTERS_ROW "mqtt-filters"

enum { RETRY_MS = 60000 };

static struct tables *node_tables(void)
{
    return sinks_broker()->state->tables;
}

static struct view row_key(const char *kind, const struct mqtt_server *s, const char *client_id, struct buffer *key)
{
    buffer_clear(key);
    buffer_append(key, kind, strlen(kind) + 1);
    buffer_append(key, s->server, strlen(s->server) + 1);
    buffer_append_view(key, view_of(client_id));
    return buffer_view(key);
}

static struct view row_key_of_lane(const char *kind, const struct pool *p, size_t lane, struct buffer *key)
{
    char *full_id, *id = mqtt_name(&p->names, lane, &full_id);

    (void)row_key(kind, p->server, id, key);
    free(id);
    free(full_id);
    return buffer_view(key);
}

/* ---- subscriptions that have left the settings ---- */

static void encode_configured_filters(const struct mqtt_names *n, struct buffer *out)
{
    for (size_t i = 0; i < n->receiver_count; i++) {
        struct mqtt_filters filters;

        mqtt_filters_read(&filters, n->receivers[i].parameters);
        for (size_t k = 0; k < filters.count; k++)
            put_le_view(out, filters.items[k].filter, 2);
        mqtt_filters_fini(&filters);
    }
}

static bool has_filter(struct view encoded, struct view filter)
{
    for (struct cursor c = cursor_of(encoded); cursor_left(&c) > 0;) {
        if (view_eq(read_le_view(&c, 2), filter))
            return true;
    }
    return false;
}

/* The server answers in order, so the PINGRESP confirms the UNSUBSCRIBE. */
static enum status unsubscribe_removed(const struct pool *p, struct view recorded, struct view configured)
{
    enum status st = ST_OK;

    for (struct cursor c = cursor_of(recorded); st == ST_OK && cursor_left(&c) > 0;) {
        struct view filter = read_le_view(&c, 2);

        if (has_filter(configured, filter) || mqtt_filters_have(&p->followed, filter))
            continue;
        st = mqtt_names_may_be_outdated(&p->names) ? ST_AGAIN : mqtt_send_unsubscribe(p->lanes[0].link, filter);
        if (st == ST_OK)
            st = mqtt_link_ping(p->lanes[0].link);
    }
    return st;
}

static enum status update_filters(const struct pool *p)
{
    struct buffer key = { 0 }, recorded = { 0 }, configured = { 0 };
    enum status   st;

    encode_configured_filters(&p->names, &configured);
    (void)!tables_get(node_tables(), TABLES_FEATURES, row_key_of_lane(FILTERS_ROW, p, 0, &key), &recorded);
    st = unsubscribe_removed(p, buffer_view(&recorded), buffer_view(&configured));
    if (st == ST_OK && !view_eq(buffer_view(&recorded), buffer_view(&configured)))
        st = tables_put_wait(node_tables(), TABLES_FEATURES, buffer_view(&key), buffer_view(&configured));
    buffer_fini(&key);
    buffer_fini(&recorded);
    buffer_fini(&configured);
    return st;
}

void mqtt_pool_remove_old_subscriptions(struct pool *p)
{
    const struct mqtt_two_way *t = &p->names.two_way;

    assert(p->count > 0);
    if (t->has_default_session && t->term && clock_monotonic_ms() >= p->filters_due_ms &&
        strcmp(t->source, p->names.self.name) == 0)
        p->filters_due_ms = update_filters(p) == ST_OK ? UINT64_MAX : clock_monotonic_ms() + RETRY_MS;
}
