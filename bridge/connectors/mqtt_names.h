#pragma once
/*
 * mqtt_names.h - the client IDs of an action's, a source's or a connector's connections to another broker.
 *
 *   static_clientids = [{ node = "emqx@a", ids = [a, b, c] }]    two actions: the first has a and c, the second b
 *   static_clientids = [{ node = "emqx@a", ids = [a] }]          all actions and sources share the connection a
 *   a two-way bridge (mqtt_two_way.h)                            its actions and sources share the first source's ID
 *   else "[PREFIX:]NAME:NODE", "[PREFIX:]NAME:NODE:2", ...       pool_size of them
 *
 * A generated ID has at most 23 bytes, which every server must accept [MQTT-3.1.3-5]; a hash replaces the rest. A source
 * that has a session on the server under the full ID keeps that ID. A connector by itself gets no static ID.
 *
 * Unless clean_start is written, a connection that subscribes has a persistent session, the default session, which covers restarts.
 * In the legacy profile only a two-way bridge has one.
 *
 * Event Grid limits the sessions of an authentication name, so one that was left behind would lock the source out. There, one node of a
 * cluster has the default session, the authentication name stands for NODE, and a source that is removed ends its session.
 *
 * Ownership  points to the place; mqtt_names_fini().
 */
#include "bridge/connectors/mqtt_link.h"
#include "bridge/connectors/mqtt_two_way.h"

struct mqtt_names {
    size_t                        count;        /* connections there may be; 0: none that log in */
    char                         *key_prefix;   /* of the share keys of its connections; NULL: they are not shared */
    struct mqtt_two_way           two_way;
    struct mqtt_receiver          self;
    struct mqtt_receiver         *receivers;    /* the sources that use the same connections, itself included */
    size_t                        receiver_count;
    bool                          is_probe;     /* the settings in force do not have it */
    bool                          has_default_session;
    const struct connector_place *_place;
    struct conf                  *_conf;        /* one reference: the receivers point into it */
    const struct conf_value      *_ids;         /* NULL: none are written */
    size_t                        _first;       /* of _ids, and how many users they have */
    size_t                        _step;
};

/* place->server: a struct mqtt_server. False: `error` says what is wrong with the settings. */
MUST_USE bool mqtt_names_read(struct mqtt_names *n, const struct connector_place *place, char *error,
                              size_t error_size);
void          mqtt_names_fini(struct mqtt_names *n);
/* Whether other settings are in force, or a two-way bridge has moved, so that generated names may be others now. */
bool mqtt_names_may_be_outdated(const struct mqtt_names *n);
/* Whether the action or source has left the settings in force. */
bool mqtt_names_are_removed(const struct mqtt_names *n);
/* The ID of connection i < count, and in *full the unshortened one, or NULL if it is the same. Both to be freed. */
char *mqtt_name(const struct mqtt_names *n, size_t i, char **full);
/* The same for the first connection that it would have without its two-way bridge. */
char *mqtt_name_outside_bridge(const struct mqtt_names *n, char **full);
