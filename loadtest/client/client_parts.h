#pragma once
/* client_parts.h - for client.c and client_publish.c; nobody else includes it. */
#include "loadtest/client/client.h"
#include "loadtest/run/worker.h"

#define COUNT(c, name) counter_add(&(c)->worker->stats->counters.name, 1)

/* It has something to write. */
static inline void mark_dirty(struct client *c)
{
    if (!node_linked(&c->dirty))
        list_push_back(&c->worker->dirty, &c->dirty);
}

/* A publisher whose window may have opened. */
static inline void want_refill(struct client *c)
{
    if (!node_linked(&c->refill))
        list_push_back(&c->worker->refill, &c->refill);
}

/* ---- client_publish.c ---- */

/* It is connected. receive_maximum: the broker's. */
void client_make_publisher(struct client *c, uint32_t receive_maximum);
/* A QoS 1 publisher has reconnected, and sends its unacknowledged messages again [MQTT-4.4.0-1]. */
void client_resume_publisher(struct client *c);
/* PUBACK, PUBREC, PUBREL, PUBCOMP. False: not what the broker may say now. */
bool client_on_ack(struct client *c, uint8_t type, struct view body);
