/* connector_azure_event_hub_consumer.c - the Kafka consumer, with Event Hubs as its service. */
#include "bridge/azure/event_hub.h"

static bool validate(const struct connector_place *p, struct buffer *why)
{
    return kafka_consumer_validate(p, why) && event_hub_validate(p, why);
}

static enum status open_link(const struct connector_place *p, void **link, char *error, size_t error_size)
{
    struct kafka_service *service = event_hub_service_new(p, error, error_size);

    return service ? kafka_consumer_open(service, link, error, error_size) : ST_INVALID;
}

const struct connector_type connector_azure_event_hub_consumer = {
    .name = "azure_event_hub_consumer",
    .title = "Azure Event Hubs, consumer",
    .server = event_hub_server_schema,
    .source = kafka_source_schema,
    .inflight = 1,
    .validate = validate,
    .is_ready = kafka_consumer_is_ready,
    .open = open_link,
    .close = kafka_consumer_close,
    .check = kafka_consumer_check,
    .receive = kafka_consumer_receive,
};
