#pragma once
/*
 * differences.h - settings that are not the same on all nodes.
 *
 *   told by each     { "n1": { "settings": { key: text }, "secrets": { key: digest } }, "n2": ... }
 *   returned         [{ "key": "mqtt.max_inflight", "values": { "n1": "32", "n2": null } }]      null: that node has none
 *
 * A secret is ****** in `settings`; where it differs from the first node's, that is said. Of an element that some nodes lack (a
 * listener, a rule) only its own row is there, and of a zone only what it does not have from the settings of all.
 *
 * Threads    any. The caller owns the list.
 */
#include <jansson.h>

json_t *differences_of(const json_t *told);
