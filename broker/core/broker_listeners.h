#pragma once
/*
 * broker_listeners.h - the listeners of the node: those of the configuration, less those that an operator has stopped
 * (broker.h). Each is a struct listener (transport/listener.h); <data>/listeners has their addresses.
 *
 * Threads    main.
 */
#include "broker/lib/base/status.h"

struct broker;
struct conf;

/* Not ST_OK: one that is enabled cannot be opened, or the file cannot be written. */
MUST_USE enum status broker_listeners_start(struct broker *b);
/* Stops what is gone, changes what can be, restarts what must be, starts what is new. */
void                 broker_listeners_reload(struct broker *b, const struct conf *before, struct conf *after);
void                 broker_listeners_stop(struct broker *b);
void                 broker_listeners_free(struct broker *b);
