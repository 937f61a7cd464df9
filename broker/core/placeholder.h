#pragma once
/*
 * placeholder.h - texts of the configuration that speak of a client:
 * "${clientid}/${username}", and the expressions of client_attrs_init and
 * clientid_override. Thread: the connection's worker.
 */
#include "broker/lib/base/arena.h"
#include "broker/lib/mqtt/packet.h"

struct connection;
struct client_info;

/* Replaces ${...}; what is not known stays as it is written. Into the arena. */
struct view placeholder_render(struct arena *a, struct view text, const struct client_info *ci);

/* mqtt.client_attrs_init on c->client. */
void placeholder_set_attrs(struct connection *c, const struct connect *p);
/* mqtt.username_override; empty: keep the user name. Into the worker's arena. */
struct view placeholder_username_override(struct connection *c, const struct connect *p);
/* mqtt.clientid_override; empty: keep the client id. Into the worker's arena. */
struct view placeholder_client_id_override(struct connection *c, const struct connect *p);

/* Logs the expressions of all zones that cannot be compiled. For `mainspring check`; thread: any. */
struct conf;
void placeholder_check(struct conf *conf);
/* Applies client_attrs_init and the overrides, in the order of a CONNECT, to a client that an operator describes. Takes `ci`
 * over and returns what takes its place. Thread: any. */
struct conf_zone;
MUST_USE struct client_info *placeholder_complete_described(struct conf *conf, const struct conf_zone *zone,
                                                            struct client_info *ci);
