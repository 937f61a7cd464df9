#pragma once
/* broker_reload.h - replaces the node's snapshot of the settings. broker.h has broker_reload() and broker_conf(). Thread: main. */
#include <stdbool.h>

struct broker;
struct conf;

/* While true, reloads apply a change made by the REST API or `ctl`, and are logged at level info. */
void broker_reload_set_routine(bool is_routine);
/* The second half of broker_reload(), for a snapshot that is loaded already. Takes over the reference. */
void broker_put_in_force(struct broker *b, struct conf *conf);
