#pragma once
/*
 * event_hub.h - Event Hubs' Kafka endpoint as a struct kafka_service: its login, its limits, and the way through a proxy.
 *
 * Threads    the connector's; librdkafka's threads dial and report failures.
 */
#include "bridge/connectors/kafka.h"

conf_schema_fn event_hub_server_schema;

/* Checks the connector's settings and contacts nobody. */
MUST_USE bool event_hub_validate(const struct connector_place *p, struct buffer *why);
/* NULL: the settings cannot work, and `error` says why. */
MUST_USE struct kafka_service *event_hub_service_new(const struct connector_place *p, char *error, size_t error_size);
