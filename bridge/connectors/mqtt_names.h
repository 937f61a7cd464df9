#pragma once
/*
 * mqtt_names.h - the client identifiers of an action's, a source's or a connector's connections to another broker.
 *
 *   static_clientids = [{ node = "emqx@a", ids = [a, b, c] }]      of this node, shared:  first action a, c; second action b
 *   else "[PREFIX:]NAME:NODE", "[PREFIX:]NAME:NODE:2", ...         pool_size of them
 *
 * No two connections have the same: they would take over. A connector by itself, which only looks whether the
 * other broker is there, gets none of the static ones.
 *
 * Ownership  points to the place.
 */
#include "bridge/delivery/connector.h"

struct mqtt_names {
    size_t                        count;     /* connections there may be; 0: none that say who they are */
    const struct connector_place *_place;
    const struct conf_value      *_ids;      /* NULL: none are written */
    size_t                        _first;    /* of _ids, and how many users they have */
    size_t                        _step;
};

/* place->server: a struct mqtt_server. False: `error` says what is wrong with the settings. */
MUST_USE bool mqtt_names_read(struct mqtt_names *n, const struct connector_place *place, char *error,
                              size_t error_size);
/* To be freed; i < count. */
char *mqtt_name(const struct mqtt_names *n, size_t i);
