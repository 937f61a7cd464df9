#pragma once
/*
 * kafka_amqp_headers.h - the simple types of AMQP 1.0, in which Event Hubs gives a Kafka consumer the properties of AMQP and HTTP senders.
 *
 * Threads    any.
 */
#include "broker/lib/expr/expression.h"

struct amqp_uuid_text {
    char text[37];
};

/* Decodes in place those members, all strings, that are AMQP values. Text such as "A" or "ready" is valid AMQP too; it is decoded
 * only if all members are valid AMQP and some are no text. Results point into the strings, or into `uuids`, which has `count` items. */
void amqp_properties_decode(struct member *members, size_t count, struct amqp_uuid_text *uuids);
