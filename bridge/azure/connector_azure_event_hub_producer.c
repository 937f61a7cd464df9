/* connector_azure_event_hub_producer.c - the Kafka producer, with Event Hubs as its service. */
#include "bridge/azure/event_hub.h"

static bool validate(const struct connector_place *p, struct buffer *why)
{
    const char *compression = p->parameters ? kafka_action_compression(p->parameters) : "gzip";
    const char *acks = p->parameters ? kafka_action_required_acks(p->parameters) : "all_isr";

    if (strcmp(compression, "no_compression") != 0 && strcmp(compression, "gzip") != 0)
        buffer_printf(why, "compression: Event Hubs takes no_compression, or gzip in the Premium and Dedicated tiers");
    else if (strcmp(acks, "all_isr") != 0 && strcmp(acks, "leader_only") != 0)
        buffer_printf(why, "required_acks must be all_isr or leader_only");
    else
        return kafka_producer_validate(p, why) && event_hub_validate(p, why);
    return false;
}

static enum status open_link(const struct connector_place *p, void **link, char *error, size_t error_size)
{
    struct kafka_service *service = event_hub_service_new(p, error, error_size);

    return service ? kafka_producer_open(service, link, error, error_size) : ST_INVALID;
}

const struct connector_type connector_azure_event_hub_producer = {
    .name = "azure_event_hub_producer",
    .title = "Azure Event Hubs",
    .server = event_hub_server_schema,
    .action = kafka_action_schema,
    .inflight = 4000,
    .validate = validate,
    .open = open_link,
    .close = kafka_producer_close,
    .check = kafka_producer_check,
    .send = kafka_producer_send,
};
