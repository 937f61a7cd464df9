/*
 * mqtt_receive.c - messages of another broker to the rules.
 *
 * A message is acknowledged when the rules have it on disk. Messages are gathered, then settled together.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/mqtt_pool.h"
#include "bridge/connectors/mqtt_properties.h"
#include "bridge/rules/rule_event.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"

enum { GATHERED_MAX = 500, GATHERED_BYTES = 16 * 1024 * 1024, TURN_MS = 1000, FOLLOW_MS = 250 };
enum { RECORD_EVERY_MS = 600000 }; /* only while messages arrive, to spare the flash of an idle gateway */

/* ---- subscribing ---- */

/* *packet_id is 0 if none was free, and then nothing was sent. */
static enum status send_subscribe(const struct pool *p, struct mqtt_link *link,
                                  const struct subscription_request *wanted, size_t count, uint16_t *packet_id)
{
    const struct mqtt_source *s = p->place->parameters;
    struct buffer             out, props;
    enum status               st;

    buffer_init(&out);
    buffer_init(&props);
    mqtt_properties_of_setting(s->subscribe_properties, PACKET_SUBSCRIBE, &props);
    *packet_id = mqtt_link_take_id(link, 0);
    if (*packet_id)
        encode_subscribe(&out, mqtt_link_limits(link)->version, *packet_id, wanted, count, buffer_view(&props));
    st = mqtt_link_write(link, &out);
    buffer_fini(&out);
    buffer_fini(&props);
    return st == ST_OK && !*packet_id ? ST_AGAIN : st;
}

enum status mqtt_pool_subscribe(const struct pool *p, struct lane *x)
{
    return p->filters.count ? send_subscribe(p, x->link, p->filters.items, p->filters.count, &x->subscribe_id) : ST_OK;
}

/* One refused filter does not stop the others. */
enum status mqtt_pool_subscribed(const struct pool *p, struct lane *x, struct view body)
{
    struct suback answer;
    size_t        refused = 0;
    bool          configured;

    if (decode_suback(body, mqtt_link_limits(x->link)->version, &answer) != RC_SUCCESS)
        return ST_CORRUPT;
    configured = answer.packet_id == x->subscribe_id;
    if (configured && answer.codes.len != p->filters.count)
        return ST_CORRUPT;
    for (size_t i = 0; i < answer.codes.len; i++) {
        struct view filter = configured ? p->filters.items[i].filter : VIEW("(of a local client)");

        if ((uint8_t)answer.codes.p[i] < RC_UNSPECIFIED_ERROR)
            continue;
        refused++;
        log_limited(LOG_WARN, NULL, "mqtt_subscription_refused source=%s filter=\"%.*s\" code=0x%02x", p->place->id,
                    VIEW_ARG(filter), (uint8_t)answer.codes.p[i]);
    }
    if (refused < answer.codes.len)
        mqtt_pool_end_lost_period(p);
    if (configured)
        x->subscribe_id = 0;
    return configured && refused == p->filters.count && !p->filters.transparent ? ST_DENIED : ST_OK;
}

bool mqtt_pool_is_ready(const void *link)
{
    const struct pool *p = link;

    for (size_t i = 0; i < p->count; i++)
        if (p->lanes[i].subscribe_id)
            return false;
    return true;
}

enum status mqtt_send_unsubscribe(struct mqtt_link *link, struct view filter)
{
    struct buffer out;
    uint16_t      packet_id;
    enum status   st;

    buffer_init(&out);
    packet_id = mqtt_link_take_id(link, 0);
    if (packet_id)
        encode_unsubscribe(&out, mqtt_link_limits(link)->version, packet_id, &filter, 1, VIEW(""));
    st = mqtt_link_write(link, &out);
    buffer_fini(&out);
    return st == ST_OK && !packet_id ? ST_AGAIN : st;
}

/* Transparent mode: the server's subscriptions follow those of the local clients, as far as packet IDs are free. */
static enum status follow_local_clients(struct pool *p)
{
    struct mqtt_link   *link = p->lanes[0].link;
    struct mqtt_filters wanted;
    enum status         st = ST_OK;
    uint16_t            packet_id;

    if (!p->filters.transparent || p->names.count == 0 || clock_monotonic_ms() < p->follow_at_ms ||
        !mqtt_filters_of_local_clients(&wanted, &p->filters))
        return ST_OK;
    for (size_t i = p->followed.count; i-- > 0 && st == ST_OK;) {
        if (mqtt_filters_have(&wanted, p->followed.items[i].filter))
            continue;
        st = mqtt_send_unsubscribe(link, p->followed.items[i].filter);
        if (st == ST_OK)
            mqtt_filters_remove(&p->followed, i);
    }
    for (size_t i = 0; i < wanted.count && st == ST_OK; i++) {
        if (mqtt_filters_have(&p->followed, wanted.items[i].filter))
            continue;
        st = send_subscribe(p, link, &wanted.items[i], 1, &packet_id);
        if (st == ST_OK)
            mqtt_filters_add(&p->followed, wanted.items[i]);
    }
    p->follow_at_ms = clock_monotonic_ms() + FOLLOW_MS + wanted.count;    /* less often where comparing costs more */
    mqtt_filters_fini(&wanted);
    return st == ST_AGAIN ? ST_OK : st;
}

/* ---- receiving ---- */

static void take_message(struct pool *p, struct inflow *to, const struct publish *m)
{
    char         error[8];
    struct eval  e;
    struct value props = { .type = VALUE_MAP };

    eval_begin(&e, error, sizeof(error));    /* takes memory when there are some */
    if (m->props.raw.len > 0 && !rule_event_properties(&e, m->props.raw, &props))
        props.count = 0;

    const struct member columns[] = {
        { VIEW("topic"), value_string(m->topic) },
        { VIEW("payload"), value_string(m->payload) },
        { VIEW("qos"), value_int(m->qos) },
        { VIEW("dup"), value_bool(m->dup) },
        { VIEW("retain"), value_bool(m->retain) },
        { VIEW("server"), value_string(view_of(p->server->server)) },
        { VIEW("pub_props"), props },
        { VIEW("message_received_at"), value_int((int64_t)clock_unix_ms()) },
    };

    inflow_take(to, columns, ARRAY_LEN(columns));
    eval_end(&e);
    p->gathered++;
    p->gathered_bytes += m->payload.len;
}

static enum status handle(struct pool *p, struct lane *x, struct inflow *to, const struct frame *f, struct view body)
{
    struct publish m;

    if (f->type == PACKET_SUBACK)
        return mqtt_pool_subscribed(p, x, body);
    if (f->type != PACKET_PUBLISH)
        return ST_OK;
    if (decode_publish_from_server(body, f->flags, mqtt_link_limits(x->link)->version, false, &m) != RC_SUCCESS)
        return ST_CORRUPT;
    if (!mqtt_two_way_is_echo(&p->names.two_way, &m))
        take_message(p, to, &m);
    return ST_OK;
}

static bool has_enough(const struct pool *p)
{
    return p->gathered >= GATHERED_MAX || p->gathered_bytes >= GATHERED_BYTES;
}

/* Takes what has arrived on one link. */
static enum status gather(struct pool *p, struct lane *x, struct inflow *to, bool *any)
{
    struct frame f;
    struct view  body;
    enum status  st = mqtt_link_keep_alive(x->link);

    while (st == ST_OK && !has_enough(p) && (st = mqtt_link_read(x->link, &f, &body)) == ST_OK) {
        st = handle(p, x, to, &f, body);
        *any = true;
        if (p->former.stage != FORMER_UNKNOWN && p->former.stage != FORMER_GONE)
            x->heard_ms = clock_monotonic_ms();
    }
    return st == ST_AGAIN ? ST_OK : st;
}

static bool lane_failed(const struct lane *x, enum status st, char *error, size_t error_size)
{
    if (st != ST_OK)
        mqtt_link_explain(x->link, st, error, error_size);
    return st != ST_OK;
}

static bool receive_turn(struct pool *p, struct inflow *to, char *error, size_t error_size)
{
    uint64_t     keep_alive_ms = mqtt_link_limits(p->lanes[0].link)->keep_alive_ms;
    uint64_t     turn_ms = p->filters.transparent || (keep_alive_ms && keep_alive_ms < 4 * TURN_MS) ? FOLLOW_MS : TURN_MS;
    uint64_t     until_ms = clock_monotonic_ms() + turn_ms;
    bool         was_ready = mqtt_pool_is_ready(p);
    bool         any = false;
    bool         lost = lane_failed(&p->lanes[0], follow_local_clients(p), error, error_size);

    while (!lost && !has_enough(p)) {
        for (size_t i = 0; i < p->count && !lost; i++)
            lost = lane_failed(&p->lanes[i], gather(p, &p->lanes[i], to, &any), error, error_size);
        if (lost || (!was_ready && mqtt_pool_is_ready(p)) || clock_monotonic_ms() >= until_ms)
            break;
        if (any)    /* what is already on its way comes along, no more */
            until_ms = min_u64(until_ms, clock_monotonic_ms() + 1);
        if (!mqtt_pool_wait(p, until_ms))
            break;
    }
    if (p->gathered > 0)
        p->record_due_ms = min_u64(p->record_due_ms, clock_monotonic_ms() + RECORD_EVERY_MS);
    p->gathered = 0;
    p->gathered_bytes = 0;
    if (!inflow_settle(to)) {    /* also after a loss: QoS 0 messages do not come again */
        (void)snprintf(error, error_size, "the messages could not be stored");
        return false;
    }
    for (size_t i = 0; i < p->count; i++) {    /* the session learns of it even if the server does not */
        enum status st = mqtt_link_settle(p->lanes[i].link);

        lost = lost || lane_failed(&p->lanes[i], st, error, error_size);
    }
    return !lost;
}

bool mqtt_pool_receive(void *link, struct inflow *to, char *error, size_t error_size)
{
    struct pool *p = link;

    if (!mqtt_pool_follow_bridge(p, error, error_size))
        return false;
    mqtt_pool_retire_former_session(p);
    if (p->count == 0)
        return mqtt_pool_wait_for_bridge(p, error, error_size);
    mqtt_pool_record_sessions(p);
    mqtt_pool_remove_old_subscriptions(p);
    /* It is no failure that the node which has the bridge now has taken the session over. */
    return receive_turn(p, to, error, error_size) ||
           (mqtt_two_way_has_moved(&p->names.two_way) && mqtt_names_may_be_outdated(&p->names));
}

bool mqtt_pool_stand_by(void *link, uint64_t until_ms, char *error, size_t error_size)
{
    struct pool *p = link;

    if (!mqtt_pool_follow_bridge(p, error, error_size))
        return false;
    if (p->count == 0)
        return mqtt_pool_wait_for_bridge(p, error, error_size);
    for (size_t i = 0; i < p->count; i++)
        if (lane_failed(&p->lanes[i], mqtt_link_stand_by(p->lanes[i].link, until_ms), error, error_size))
            return false;
    return true;
}
