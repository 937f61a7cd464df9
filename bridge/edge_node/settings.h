#pragma once
/*
 * settings.h - sparkplug.edge_node, and the names that follow from it.
 *
 * Threads    any.
 */
#include "bridge/connectors/mqtt_settings.h"
#include "bridge/edge_node/edge_node.h"

#define REBIRTH_METRIC "Node Control/Rebirth"

/* clang-format off */
#define EDGE_SETTINGS(F) \
    F(STRING, group,        "", NULL, "The Sparkplug group ID.") \
    F(STRING, node,         "", NULL, "The edge node ID.") \
    F(STRING, clientid,     "", NULL, "With a connector: the client ID. Not set: GROUP:NODE.") \
    F(STRING, primary_host, "", NULL, "The ID of the host application whose STATE the edge node waits for.")
/* clang-format on */

struct edge_settings {
    EDGE_SETTINGS(CONF_SECTION_FIELD)
};
conf_schema_fn edge_settings_schema;

/* A key of the setting as it is written. "": it is not set, or the edge node is disabled. */
const char *edge_setting(const struct conf *conf, const char *key);
/* Appends spBv1.0/GROUP/VERB/NODE, and /DEVICE unless that is NULL. */
void edge_topic(const struct conf *conf, const char *verb, const char *device, struct buffer *out);
/* struct connector_type.validate */
bool edge_settings_validate(const struct connector_place *p, struct buffer *why);
