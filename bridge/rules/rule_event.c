/* rule_event.c - the columns of messages and events, one table. */
#include "bridge/rules/rule_event.h"

#include <stdio.h>

#include "auth/auth.h"
#include "auth/client_info.h"
#include "bridge/sql/record.h"
#include "bridge/sql/schema/sparkplug_birth.h"
#include "bridge/sql/sql_parts.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/session/session.h"
#include "broker/core/transport/peer.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/message_stamp.h"
#include "broker/lib/mqtt/property.h"

#define BIT(type) (1u << EVENT_##type)

enum {
    OF_DELIVERY = BIT(MESSAGE_DELIVERED) | BIT(MESSAGE_ACKED) | BIT(DELIVERY_DROPPED),
    OF_MESSAGE =
        BIT(MESSAGE_PUBLISH) | BIT(MESSAGE_DROPPED) | BIT(VALIDATION_FAILED) | BIT(TRANSFORMATION_FAILED) | OF_DELIVERY,
    OF_LOGIN = BIT(CLIENT_CONNECTED) | BIT(CLIENT_CONNACK) | BIT(CLIENT_PING),
    OF_CLIENT = OF_LOGIN | BIT(CLIENT_DISCONNECTED),
    OF_SUBSCRIPTION = BIT(SESSION_SUBSCRIBED) | BIT(SESSION_UNSUBSCRIBED),
    OF_ACCESS = BIT(CLIENT_AUTHENTICATED) | BIT(CLIENT_AUTHORIZED),
    OF_ALL = (1u << EVENT_TYPES) - 1,
    OF_SOMEBODY = OF_ALL & ~(BIT(SOURCE) | BIT(ALARM_ACTIVATED) | BIT(ALARM_DEACTIVATED) | BIT(WINDOW_CLOSED) |
                             BIT(SESSION_TERMINATED)),
};

const struct event_info rule_event_table[EVENT_TYPES] = {
#define EVENT(name, topic, old_topic, text, what) [EVENT_##name] = { topic, old_topic, text, what },
#include "bridge/rules/rule_events.def"
#undef EVENT
};

bool rule_from_is_topic(struct view from)
{
    return !view_starts_with(from, VIEW("$events/")) && !view_starts_with(from, VIEW("$bridges/")) &&
           !view_starts_with(from, VIEW("$sources/"));
}

static bool source_is_selected(struct view source, struct view from)
{
    if (!view_starts_with(from, VIEW("$bridges/")) && !view_starts_with(from, VIEW("$sources/")))
        return false;
    return !source.p || view_eq(source, view_skip(from, 9));
}

bool rule_event_is_selected(enum event_type type, struct view source, struct view from)
{
    if (type == EVENT_SOURCE)
        return source_is_selected(source, from);
    return topic_matches(from, view_of(rule_event_table[type].topic)) ||
           view_eq_str(from, rule_event_table[type].old_topic);
}

/* ---- columns ---- */

typedef bool column_fn(struct eval *e, struct rule_event *event, struct value *out);

#define COLUMN(name) static bool column_##name(UNUSED struct eval *e, struct rule_event *event, struct value *out)

static bool give_copy(struct eval *e, struct view text, struct value *out)
{
    text_begin(e);
    return text_add(e, text) && text_keep(e, out);
}

static bool give_undefined(struct value *out)
{
    *out = (struct value){ .type = VALUE_UNDEFINED };
    return true;
}

COLUMN(event)
{
    if (event->type == EVENT_SOURCE) {
        text_begin(e);
        return text_add(e, VIEW("$bridges/")) && text_add(e, event->source) && text_keep(e, out);
    }
    return give_string(view_of(rule_event_table[event->type].name), out);
}

COLUMN(node)
{
    return give_string(view_of(event->node), out);
}

COLUMN(timestamp)
{
    if (event->timestamp_ms == 0)
        event->timestamp_ms =
            event->replay && event->message ? message_published_unix_ms(event->message) : clock_unix_ms();
    return give_int((int64_t)event->timestamp_ms, out);
}

COLUMN(metadata)
{
    *out = (struct value){ .type = VALUE_MAP, .members = eval_alloc(e, 3 * sizeof(struct member)), .count = 1 };
    if (!out->members)
        return false;
    out->members[0] = (struct member){ VIEW("rule_id"), value_string(view_of(event->rule_id)) };
    if (event->replay) {
        out->members[out->count++] = (struct member){ VIEW("replay_id"), value_string(view_of(event->replay->id)) };
        out->members[out->count++] = (struct member){ VIEW("replay_row"), value_int((int64_t)event->results + 1) };
    }
    return true;
}

/* Two workers or nodes may stamp the same microsecond, but not for the same client. */
static uint64_t hash_of_origin(const struct rule_event *event)
{
    struct view username, client_id = message_sender(event->message, &username);

    if (client_id.len == 0 && event->client)
        client_id = event->client->client_id;
    return hash_bytes_seeded(message_topic(event->message).p, event->message->topic_len,
                             client_id.len > 0 ? hash_bytes_seeded(client_id.p, client_id.len, 0) : 0);
}

void rule_event_stamp(struct rule_event *event, uint64_t stamp_us)
{
    event->stamp_us = stamp_us;
    if (stamp_us)
        event->identity = (struct result_identity){ stamp_us / 1000, hash_bytes_seeded(&stamp_us, sizeof(stamp_us), hash_of_origin(event)) };
}

/* A message without a stamp was published before any rule read IDs, or in a cluster with older nodes. Where rules first see it, its
 * ID has to be unique, which the derived one is not for equal messages of one millisecond. */
static bool takes_id_of_message(const struct rule_event *event)
{
    const struct message *m = event->message;

    if (!m)
        return false;
    return message_stamp_of(m).time_ms != 0 || event->type != EVENT_MESSAGE_PUBLISH ||
           (m->has_store_time && !event->stamp_us);
}

COLUMN(id)
{
    if (!event->id[0] && takes_id_of_message(event))
        memcpy(event->id, message_id_of(event->message).text, sizeof(event->id));
    if (!event->id[0] && event->stamp_us)
        (void)snprintf(event->id, sizeof(event->id), "%016llX%016llX", (unsigned long long)event->stamp_us,
                       (unsigned long long)hash_of_origin(event));
    if (!event->id[0])
        memcpy(event->id, message_stamp_text(message_stamp_new(clock_unix_ms())).text, sizeof(event->id));
    return give_copy(e, view_of(event->id), out);
}

COLUMN(from_clientid);
COLUMN(from_username);

/* The event is about the publisher of a message that no connection publishes: a will, a delayed message, one of REST. */
static bool is_about_sender(const struct rule_event *event)
{
    return !event->client && !event->session && event->message && event->type != EVENT_DELIVERY_DROPPED &&
           event->subscriber.len == 0;
}

COLUMN(clientid)
{
    if (is_about_sender(event))
        return column_from_clientid(e, event, out);
    if (event->subscriber.len)
        return give_string(event->subscriber, out);
    if (!event->client && event->session)    /* a delivery to a client that is offline */
        return give_string(session_client_id(event->session), out);
    return event->client ? give_string(event->client->client_id, out) : give_undefined(out);
}

COLUMN(username)
{
    if (is_about_sender(event))
        return column_from_username(e, event, out);
    if (event->subscriber_name.len)
        return give_string(event->subscriber_name, out);
    if (!event->client || !event->client->has_username)
        return give_undefined(out);
    return give_string(event->client->username, out);
}

COLUMN(peerhost)
{
    char text[64];

    if (!event->client)
        return give_undefined(out);
    return give_copy(e, (struct view){ text, client_info_peer_host(event->client, text, sizeof(text)) }, out);
}

COLUMN(peername)
{
    char text[64];

    if (!event->client)
        return give_undefined(out);
    return give_copy(e, (struct view){ text, client_info_peer(event->client, text, sizeof(text)) }, out);
}

COLUMN(client_attrs)
{
    const struct client_attr *attrs = event->client ? client_info_attrs(event->client) : NULL;
    size_t                    count = 0;

    for (const struct client_attr *a = attrs; a; a = a->next)
        count++;
    *out = (struct value){ .type = VALUE_MAP, .members = eval_alloc(e, (count + 1) * sizeof(struct member)) };
    if (!out->members)
        return false;
    for (const struct client_attr *a = attrs; a; a = a->next)
        out->members[out->count++] = (struct member){ a->name, value_string(a->value) };
    return true;
}

/* ---- messages ---- */

/* What the source itself gave. */
static bool read_columns(struct eval *e, struct rule_event *event)
{
    struct view key;

    if (event->columns.type == VALUE_MAP || record_get(e, event->record, &key, &event->columns))
        return true;
    return eval_fail(e, "the message cannot be read");
}

COLUMN(topic)
{
    return give_string(event->message ? message_topic(event->message) : event->topic, out);
}

COLUMN(payload)
{
    return give_string(message_payload(event->message), out);
}

COLUMN(qos)
{
    return give_int(event->message && event->type != EVENT_MESSAGE_DELIVERED ? event->message->qos : event->qos, out);
}

COLUMN(publish_received_at)
{
    if (event->received_ms == 0)
        event->received_ms = message_first_unix_ms(event->message);
    return give_int((int64_t)event->received_ms, out);
}

/* Who published it, as far as it is known. */
COLUMN(from_clientid)
{
    struct view username, from = message_sender(event->message, &username);

    return from.len ? give_string(from, out) : give_undefined(out);
}

COLUMN(from_username)
{
    struct view username, from = message_sender(event->message, &username);

    return from.len && username.len ? give_string(username, out) : give_undefined(out);
}

COLUMN(validation)
{
    return give_string(event->name, out);
}

COLUMN(flags)
{
    const uint8_t flags = event->message->flags;

    *out = (struct value){ .type = VALUE_MAP, .members = eval_alloc(e, 3 * sizeof(struct member)), .count = 3 };
    if (!out->members)
        return false;
    out->members[0] = (struct member){ VIEW("retain"), value_bool((flags & MESSAGE_RETAIN) && !event->retain_cleared) };
    out->members[1] = (struct member){ VIEW("dup"), value_bool(event->dup) };
    out->members[2] = (struct member){ VIEW("sys"), value_bool((flags & MESSAGE_SYS) != 0) };
    return true;
}

/* "Content Type" is 'Content-Type' here. */
static bool property_name(struct eval *e, const char *name, struct view *out)
{
    struct value kept;

    if (!give_copy(e, view_of(name), &kept))
        return false;
    for (size_t i = 0; i < kept.string.len; i++)
        if (kept.string.p[i] == ' ')
            ((char *)kept.string.p)[i] = '-';    /* our own copy */
    *out = kept.string;
    return true;
}

/* User properties come twice: as a map, in which the last of a name counts, and as pairs in their order. */
static bool give_user_properties(struct eval *e, struct view raw, size_t count, struct value *map, struct value *pairs)
{
    struct property p;

    *map = (struct value){ .type = VALUE_MAP, .members = eval_alloc(e, (count + 1) * sizeof(struct member)) };
    if (!map->members || !new_list(e, count, pairs))
        return false;
    pairs->count = 0;
    while (props_next(&raw, &p)) {
        struct value *pair = &pairs->items[pairs->count];

        if (p.id != PROP_USER_PROPERTY)
            continue;
        *pair = (struct value){ .type = VALUE_MAP, .members = eval_alloc(e, 2 * sizeof(struct member)), .count = 2 };
        if (!pair->members)
            return false;
        pair->members[0] = (struct member){ VIEW("key"), value_string(p.value) };
        pair->members[1] = (struct member){ VIEW("value"), value_string(p.second) };
        map->members[pairs->count++] = (struct member){ p.value, value_string(p.second) };
    }
    map->count = pairs->count;
    return map_drop_repeated(e, map);
}

bool rule_event_properties(struct eval *e, struct view raw, struct value *out)
{
    struct view     rest = raw;
    struct property p;
    size_t          count = 0, users = 0;

    while (props_next(&rest, &p)) {
        count += p.id != PROP_USER_PROPERTY;
        users += p.id == PROP_USER_PROPERTY;
    }
    *out = (struct value){ .type = VALUE_MAP, .members = eval_alloc(e, (count + 4) * sizeof(struct member)) };
    if (!out->members)
        return false;
    for (rest = raw; props_next(&rest, &p);) {
        struct member *m = &out->members[out->count];

        if (p.id == PROP_USER_PROPERTY)
            continue;
        m->value = property_table[p.id].type >= PROP_STRING ? value_string(p.value) : value_int(p.number);
        if (!property_name(e, property_table[p.id].name, &m->key))
            return false;
        out->count++;
    }
    if (users == 0) {
        out->members[out->count++] = (struct member){ VIEW("User-Property"), { .type = VALUE_MAP } };
        return true;
    }
    struct member *m = &out->members[out->count];

    m[0].key = VIEW("User-Property");
    m[1].key = VIEW("User-Property-Pairs");
    out->count += 2;
    return give_user_properties(e, raw, users, &m[0].value, &m[1].value);
}

COLUMN(pub_props)
{
    if (!rule_event_properties(e, message_props(event->message), out))
        return false;
    if (event->message->flags & MESSAGE_EXPIRES)
        out->members[out->count++] = (struct member){ VIEW("Message-Expiry-Interval"), value_int(event->message->expiry_s) };
    if (event->subscription_id)
        out->members[out->count++] = (struct member){ VIEW("Subscription-Identifier"), value_int(event->subscription_id) };
    return true;
}

/* ---- clients ---- */

COLUMN(mountpoint)
{
    struct view mountpoint = client_info_mountpoint(event->client);

    return mountpoint.len ? give_string(mountpoint, out) : give_undefined(out);
}

COLUMN(proto_name)
{
    return give_string(event->client->version == MQTT_3_1 ? VIEW("MQIsdp") : VIEW("MQTT"), out);
}

COLUMN(proto_ver)
{
    return give_int(event->client->version, out);
}

COLUMN(keepalive)
{
    return give_int(event->connection->keep_alive_s, out);
}

COLUMN(clean_start)
{
    const struct connect *packet = connect_packet(event->connection);

    if (!event->session && !packet)
        return give_undefined(out);
    return give_bool(event->session ? event->session->clean_start : packet->clean_start, out);
}

COLUMN(receive_maximum)
{
    return give_int(event->session->send_quota, out);
}

COLUMN(expiry_interval)
{
    const struct connect *packet = connect_packet(event->connection);
    int64_t               seconds = 0;

    if (event->session)
        seconds = event->session->expiry_s;
    else if (packet && props_has(&packet->props, PROP_SESSION_EXPIRY))
        seconds = packet->props.session_expiry_s;

    return give_int(event->type == EVENT_CLIENT_CONNACK ? seconds * 1000 : seconds, out);    /* as EMQX has it */
}

COLUMN(is_bridge)
{
    return give_bool(event->client->bridge, out);
}

COLUMN(connected_at)
{
    return give_int((int64_t)client_info_connected_ms(event->client), out);
}

COLUMN(reason)
{
    return give_string(view_of(event->reason ? event->reason : "normal"), out);
}

COLUMN(sockname)
{
    struct transport_peer ends;
    char                  text[80];

    event->connection->transport.ops->describe(&event->connection->transport, &ends);
    peer_to_text(&ends.local, text, sizeof(text));
    return give_copy(e, view_of(text), out);
}

/* Of a ping: as far as they were kept (rule_watch.c). */
COLUMN(conn_props)
{
    const struct connect *packet = connect_packet(event->connection);

    if (!packet)
        return rule_event_properties(e, client_info_props(event->client), out);
    return rule_event_properties(e, packet->version == MQTT_5_0 ? packet->props.raw : VIEW_NONE, out);
}

COLUMN(disconn_props)
{
    const struct disconnect *packet = disconnect_packet(event->connection);

    return rule_event_properties(e, packet ? packet->props.raw : VIEW_NONE, out);
}

/* Of the acknowledgement, SUBSCRIBE or UNSUBSCRIBE that it is about; a client's subscriptions may be changed for it, too. */
COLUMN(packet_props)
{
    return rule_event_properties(e, event->session ? event->session->worker->packet_props : VIEW_NONE, out);
}

/* ---- what was decided about them ---- */

COLUMN(reason_code)
{
    return give_string(view_of(reason_name((uint8_t)event->reason_code)), out);
}

COLUMN(is_anonymous)
{
    return give_bool(event->reason_code == RC_SUCCESS && !event->client->has_username, out);
}

COLUMN(is_superuser)
{
    return give_bool(event->client->superuser, out);
}

COLUMN(action)
{
    return give_string(view_of(event->action), out);
}

COLUMN(authz_source)
{
    (void)event;
    return give_string(view_of(auth_decided_by()), out);
}

COLUMN(result)
{
    return give_string(event->reason_code == RC_SUCCESS ? VIEW("allow") : VIEW("deny"), out);
}

/* clang-format off: in the order of "*"; what is asked for most stands first */
static const struct column {
    struct view name;
    uint32_t    of;
    column_fn  *fn;
} columns[] = {
#define ROW(name, of) { { #name, sizeof(#name) - 1 }, of, column_##name }
    ROW(topic, OF_MESSAGE | OF_SUBSCRIPTION | BIT(CLIENT_AUTHORIZED)),
    ROW(clientid, OF_SOMEBODY),
    ROW(payload, OF_MESSAGE),
    ROW(id, OF_MESSAGE | BIT(SOURCE)),
    ROW(validation, BIT(VALIDATION_FAILED)),
    { { "transformation", 14 }, BIT(TRANSFORMATION_FAILED), column_validation },
    ROW(reason, BIT(CLIENT_DISCONNECTED) | BIT(MESSAGE_DROPPED) | BIT(DELIVERY_DROPPED)),
    ROW(reason_code, BIT(CLIENT_CONNACK) | BIT(CLIENT_AUTHENTICATED)),
    ROW(from_clientid, OF_DELIVERY),
    ROW(from_username, OF_DELIVERY),
    ROW(username, OF_SOMEBODY),
    ROW(mountpoint, BIT(CLIENT_CONNECTED)),
    ROW(peerhost, OF_MESSAGE | OF_SUBSCRIPTION | BIT(CLIENT_AUTHORIZED)),
    ROW(peername, OF_SOMEBODY),
    ROW(sockname, OF_CLIENT),
    ROW(qos, OF_MESSAGE | OF_SUBSCRIPTION),
    ROW(flags, OF_MESSAGE),
    ROW(pub_props, OF_MESSAGE),
    ROW(proto_name, OF_CLIENT),
    ROW(proto_ver, OF_CLIENT),
    ROW(keepalive, OF_LOGIN),
    ROW(clean_start, OF_LOGIN),
    ROW(receive_maximum, BIT(CLIENT_CONNECTED)),
    ROW(expiry_interval, OF_LOGIN),
    ROW(is_bridge, BIT(CLIENT_CONNECTED)),
    ROW(conn_props, OF_LOGIN),
    ROW(disconn_props, BIT(CLIENT_DISCONNECTED)),
    { { "puback_props", 12 }, BIT(MESSAGE_ACKED), column_packet_props },
    { { "sub_props", 9 }, BIT(SESSION_SUBSCRIBED), column_packet_props },
    { { "unsub_props", 11 }, BIT(SESSION_UNSUBSCRIBED), column_packet_props },
    ROW(connected_at, OF_CLIENT),
    { { "disconnected_at", 15 }, BIT(CLIENT_DISCONNECTED), column_timestamp },
    ROW(publish_received_at, OF_MESSAGE),
    ROW(is_anonymous, BIT(CLIENT_AUTHENTICATED)),
    ROW(is_superuser, BIT(CLIENT_AUTHENTICATED)),
    ROW(action, BIT(CLIENT_AUTHORIZED)),
    ROW(authz_source, BIT(CLIENT_AUTHORIZED)),
    ROW(result, BIT(CLIENT_AUTHORIZED)),
    ROW(client_attrs, OF_SOMEBODY & ~OF_DELIVERY),
    ROW(event, OF_ALL),
    ROW(timestamp, OF_ALL),
    ROW(node, OF_ALL),
    ROW(metadata, OF_ALL),    /* last: it is of the rule, and not of the event */
#undef ROW
};
/* clang-format on */

/* Of an event that is past only the rule's own column is made now. */
static bool is_made(const struct rule_event *event, const struct column *c)
{
    if (event->record.p && event->type != EVENT_SOURCE)
        return c->fn == column_metadata;
    return (c->of & 1u << event->type) != 0;
}

bool rule_event_column(struct eval *e, void *source, struct view name, struct value *out)
{
    struct rule_event *event = source;

#pragma GCC unroll 64    /* the names become constants, and their length selects among them */
    for (size_t i = 0; i < ARRAY_LEN(columns); i++)
        if (columns[i].name.len == name.len && columns[i].name.p[0] == name.p[0] && view_eq(columns[i].name, name) &&
            is_made(event, &columns[i]))
            return columns[i].fn(e, event, out);
    if (event->record.p && !read_columns(e, event))
        return false;
    for (size_t i = 0; i < event->columns.count; i++) {
        if (view_eq(event->columns.members[i].key, name)) {
            *out = event->columns.members[i].value;
            return true;
        }
    }
    if (event->type == EVENT_MESSAGE_PUBLISH && view_eq_str(name, "packet_id"))    /* not in "*", as EMQX has none */
        return give_int(event->packet_id, out);
    if (event->has_own_birth && view_eq_str(name, SPARKPLUG_BIRTH_COLUMN)) {
        *out = value_string(sparkplug_index_bytes(event->birth));
        return true;
    }
    return give_undefined(out);
}

bool rule_event_all(struct eval *e, void *source, struct value *out)
{
    struct rule_event *event = source;

    if (event->record.p && !read_columns(e, event))
        return false;
    *out =
        (struct value){ .type = VALUE_MAP,
                        .members = eval_alloc(e, (ARRAY_LEN(columns) + event->columns.count) * sizeof(struct member)),
                        .count = event->columns.count };
    if (!out->members)
        return false;
    if (out->count > 0)
        memcpy(out->members, event->columns.members, out->count * sizeof(struct member));
    for (size_t i = 0; i < ARRAY_LEN(columns); i++) {
        if (!is_made(event, &columns[i]))
            continue;
        out->members[out->count].key = columns[i].name;
        if (!columns[i].fn(e, event, &out->members[out->count++].value))
            return false;
    }
    return true;
}

struct sparkplug_index *rule_event_birth(const struct rule_event *event)
{
    if (event->has_own_birth)
        return sparkplug_index_ref(event->birth);
    return event->message ? sparkplug_current_birth(message_topic(event->message)) : nullptr;
}

bool rule_event_input(struct eval *e, struct rule_event *event, struct value *out)
{
    struct view key;

    if (event->record.p)
        return record_get(e, event->record, &key, out);
    event->rule_id = "";
    if (!rule_event_all(e, event, out))
        return false;
    out->count--;    /* metadata, the last one, is of the rule that will run */
    return true;
}

bool rule_event_keep(struct eval *e, struct rule_event *event, struct view key, struct buffer *out)
{
    struct value all;

    if (event->record.p) {
        buffer_append_view(out, event->record);
        return true;
    }
    return rule_event_input(e, event, &all) &&
           (record_put(out, key, &all) || eval_fail(e, "an event nested too deeply"));
}

/* What the document of an alarm has (rule_watch.c). */
static struct view alarm_column(enum event_type type, size_t i)
{
    static const struct view names[] = { { "name", 4 }, { "details", 7 }, { "message", 7 }, { "activated_at", 12 }, { "deactivated_at", 14 } };
    size_t                   count = type == EVENT_ALARM_ACTIVATED ? 4 : type == EVENT_ALARM_DEACTIVATED ? 5 : 0;

    return i < count ? names[i] : VIEW_NONE;
}

struct view rule_event_column_name(enum event_type type, size_t i)
{
    for (size_t k = 0; k < ARRAY_LEN(columns); k++)
        if (columns[k].of & 1u << type && i-- == 0)
            return columns[k].name;
    return alarm_column(type, i);
}
