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
