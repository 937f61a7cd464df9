#pragma once
/*
 * mqtt_filters.h - the subscriptions of an MQTT source.
 *
 * Ownership  a list owns its filter strings. All zero is an empty list.
 */
#include "bridge/connectors/mqtt_settings.h"
#include "broker/lib/mqtt/packet.h"

struct mqtt_filters {
    struct subscription_request *items;
    size_t                       count;
    bool                         transparent;    /* it also follows local clients, so any topic may be its own */
};

/* From the parameters of a source, as they are written. */
void mqtt_filters_read(struct mqtt_filters *f, const struct conf_value *parameters);
/* The filters that local clients subscribe to, without those in `except`. False: the workers did not answer. */
MUST_USE bool mqtt_filters_of_local_clients(struct mqtt_filters *f, const struct mqtt_filters *except);
void          mqtt_filters_fini(struct mqtt_filters *f);
/* Copies the filter. */
void mqtt_filters_add(struct mqtt_filters *f, struct subscription_request r);
/* The last one takes its place. */
void mqtt_filters_remove(struct mqtt_filters *f, size_t i);

bool mqtt_filters_are_valid(const struct mqtt_filters *f);
bool mqtt_filters_have(const struct mqtt_filters *f, struct view filter);
bool mqtt_filters_match(const struct mqtt_filters *f, struct view topic);
