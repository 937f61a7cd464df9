#pragma once
/* client_status.h - NanoMQ's messages about clients and bridges, on $SYS/brokers/client_status/CLIENTID. */
#include <jansson.h>
#include <stdbool.h>

struct admin;

/* Thread: main, before the workers run. */
void client_status_start(void);
/* One row for each bridge: { name, connected, connector }. NULL: the node stops. Thread: any but main and workers. */
json_t *bridge_states(struct admin *a);
/* Publishes the bridges whose state differs from `told` ({ name: connected }), and updates it. Thread: as above. */
void client_status_tell_bridges(struct admin *a, json_t *told);
