#pragma once
/*
 * mqtt_two_way.h - No Local for a connector with generated client IDs: a two-way bridge.
 *
 * No Local leaves out only what the same client has published. So the connector's actions and its No Local sources share one
 * connection. In a cluster only one node has it, the one that sends the first action's queue, and the session moves with it.
 * What another node has to send carries a User Property, the echo mark, by which the sources drop it.
 *
 * Ownership  mqtt_two_way_fini().
 * Threads    any.
 */
#include "bridge/connectors/mqtt_settings.h"
#include "broker/lib/mqtt/packet.h"

struct mqtt_two_way {
    char    *source;     /* after which the connection is named; NULL: this action or source is in no two-way bridge */
    char    *action_id;  /* the node that sends its queue has the connection */
    char     cluster[17]; /* stands for the node in the client ID; "": a single node */
    uint64_t term;       /* in which this node has the connection; 0: another node has it */
};

/* For the action or source `p` of this connector, by the settings `conf`. */
void mqtt_two_way_read(struct mqtt_two_way *t, const struct conf *conf, const struct connector_place *p,
                       const char *connector);
/* For a source that only one node may connect, as if it were a two-way bridge without actions. */
void mqtt_two_way_of_source(struct mqtt_two_way *t, const struct connector_place *source);
void mqtt_two_way_fini(struct mqtt_two_way *t);
/* Whether this entry of `sources` is enabled, uses the connector, and has a No Local subscription. */
bool mqtt_two_way_has_source(const struct conf_value *source, const char *connector);
/* Whether the connection has moved to or from this node since `t` was read. */
bool mqtt_two_way_has_moved(const struct mqtt_two_way *t);
/* Whether both need the same connections. */
bool mqtt_two_way_equals(const struct mqtt_two_way *a, const struct mqtt_two_way *b);

/* Appends the echo mark to the message's properties, if this node does not have the connection. */
void mqtt_two_way_mark(const struct mqtt_two_way *t, const struct publish *m, struct buffer *props);
/* Whether another node of this cluster has published the message. */
bool mqtt_two_way_is_echo(const struct mqtt_two_way *t, const struct publish *m);
