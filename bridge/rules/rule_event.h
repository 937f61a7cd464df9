#pragma once
/*
 * rule_event.h - what rules may select from: messages and events, column by column.
 *
 * rule_events.def has a row for each event; the columns of all are one table in
 * rule_event.c. A column is computed when a statement asks for it, so a rule that
 * reads a topic costs no more than that.
 *
 * Ownership  borrows everything it is filled with.
 * Threads    the worker on which it happens.
 */
#include "bridge/sql/sql.h"
#include "bridge/sql/stateful/input.h"
#include "broker/lib/mqtt/reason_code.h"
#include "broker/lib/mqtt/topic.h"

struct client_info;
struct command_cause;
struct connection;
struct message;
struct publish_request;
struct session;
struct sparkplug_index;

enum event_type {
#define EVENT(name, topic, old_topic, text, what) EVENT_##name,
#include "bridge/rules/rule_events.def"
#undef EVENT
    EVENT_TYPES
};

/* One allocation of `size` bytes. */
struct rule_replay {
    size_t size;
    char   id[24];
    bool   is_chosen[];    /* for each action of the rule */
};

/* Of an event that comes from a dead letter (rule_retry.h). */
struct rule_event_retry {
    uint64_t first_ms;    /* Unix time of the first failure */
    uint32_t attempts;    /* that have failed; 0: the event is no retry */
    uint8_t  action;      /* the only one to run, from 1; 0: all */
};

struct rule_event {
    enum event_type           type;
    const char               *node;
    const struct client_info *client;        /* whose it is; NULL: the broker's own */
    const struct message     *message;       /* MESSAGE_..., DELIVERY_DROPPED, ..._FAILED */
    const struct publish_request *request;   /* MESSAGE_PUBLISH, while it is routed; or NULL */
    const struct rule_event  *outer;         /* ... if a rule republishes it: what that rule saw */
    const struct command_cause *cause;       /* in place of both, for a slow rule that commands */
    struct connection        *connection;    /* CLIENT_... */
    const struct session     *session;       /* NULL: the client has none yet */
    struct view               subscriber;    /* a receiver without a session: its client ID and user name, if known */
    struct view               subscriber_name;
    const char               *reason;        /* CLIENT_DISCONNECTED, ..._DROPPED */
    const char               *action;        /* CLIENT_AUTHORIZED: "publish", "subscribe" */
    enum mqtt_reason          reason_code;   /* CLIENT_CONNACK, CLIENT_AUTHENTICATED; AUTHORIZED: RC_SUCCESS is "allow" */
    struct view               topic;         /* SESSION_..., CLIENT_AUTHORIZED: as the client wrote it */
    uint8_t                   qos;           /* SESSION_SUBSCRIBED, MESSAGE_DELIVERED: as sent */
    bool                      dup;
    bool                      is_from_link;  /* MESSAGE_PUBLISH: a federation link has brought it */
    bool                      has_own_birth; /* spb_decode() uses `birth`, because newer births may have arrived */
    uint8_t                   skip;          /* MESSAGE_PUBLISH: enum queue_skip */
    uint16_t                  packet_id;     /* MESSAGE_PUBLISH: of the client's PUBLISH; 0 at QoS 0 */
    bool                      retain_cleared;     /* MESSAGE_DELIVERED, _ACKED: it was sent without RETAIN */
    uint32_t                  subscription_id;    /* ... and with this Subscription Identifier, or 0 */
    struct view               name;          /* ..._FAILED: of the validation or transformation */
    struct view               source;        /* SOURCE: "mqtt:plant" */
    struct view               record;        /* the columns, as record.h has them: of a source, or of an event that is past */
    struct value              columns;       /* ... read when first asked for; of an alarm: what its document says */
    struct result_series     *series;        /* while the results of a FOREACH go to its actions; else NULL */
    struct sparkplug_index   *birth;         /* NULL: the message had none */
    const struct rule_replay *replay;        /* NULL, unless it comes from a stream's past */
    struct rule_event_retry   retry;
    uint64_t                  kept_failures; /* of the current rule: a bit for its statement, and one for each action */
    uint64_t                  stamp_us;      /* MESSAGE_PUBLISH: its origin stamp in a stream, which gives it its identity; or 0 */
    struct result_identity    identity;      /* of the records that are made of it */
    bool                      is_resent;     /* WINDOW_CLOSED: the result was given before */
    unsigned                  results;       /* that the current rule has made of it */
    const char               *rule_id;       /* of the rule that asks */
    uint64_t                  timestamp_ms;  /* Unix time; read once, when first asked for, so that all results agree */
    uint64_t                  received_ms;   /* likewise, of publish_received_at */
    char                      id[33];        /* made when first asked for */
};

/* One row of rule_events.def. */
struct event_info {
    const char *topic, *old_topic, *name, *text;
};
extern const struct event_info rule_event_table[EVENT_TYPES];
/* Column i of such an event, in the order of "*"; p NULL: there are no more. */
struct view rule_event_column_name(enum event_type type, size_t i);

/* Does a name behind FROM mean this event? Wildcards may: "$events/client/+". Of SOURCE: "$bridges/mqtt:plant" or
 * "$sources/mqtt:plant"; source VIEW_NONE: any. */
bool rule_event_is_selected(enum event_type type, struct view source, struct view from);
/* A topic of messages, not of events or of what other parts of the node give. */
bool rule_from_is_topic(struct view from);

/* Sets `stamp_us`, which may be 0, and from it an identity that is the same in each replay. */
void rule_event_stamp(struct rule_event *event, uint64_t stamp_us);

/* Its results may not replace a retained message, or count in the present of another rule. */
static inline bool rule_event_is_past(const struct rule_event *event)
{
    return event && (event->replay || event->is_resent);
}

/* For struct sql_input; the source is a struct rule_event. */
bool rule_event_column(struct eval *e, void *event, struct view name, struct value *out);
bool rule_event_all(struct eval *e, void *event, struct value *out);

/* Encoded properties of MQTT 5.0 as rules see them, a map with room for two more members. */
MUST_USE bool rule_event_properties(struct eval *e, struct view encoded, struct value *out);

/* A reference to the Sparkplug birth that describes its message, or NULL. */
struct sparkplug_index *rule_event_birth(const struct rule_event *event);
/* The columns that a later struct rule_event needs as its `record`. It clears `rule_id`. */
MUST_USE bool rule_event_input(struct eval *e, struct rule_event *event, struct value *out);
/* Appends all its columns as a record (record.h), for when it is past: what a later struct rule_event has as `record`. */
MUST_USE bool rule_event_keep(struct eval *e, struct rule_event *event, struct view key, struct buffer *out);
