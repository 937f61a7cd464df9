#pragma once
/*
 * run.h - one run: a thread for each device on libmosquitto, and a consumer on Eclipse Paho. Neither shares code with the
 * broker, so a mistake in its codec cannot hide itself.
 */
#include "loadtest/plantsim/ledger.h"
#include "loadtest/plantsim/payload.h"

enum run_phase {
    RUN_CONNECTING,
    RUN_PUBLISHING,
    RUN_DRAINING, /* devices finish what is in flight, and still answer commands */
    RUN_OVER,
};

struct publisher;
struct consumer;

struct run {
    const struct plantsim_options *options;
    struct plant                  *plant;
    struct ledger                  ledger;
    struct payload_context         context;  /* start_unix_us and start_us are set before RUN_PUBLISHING */
    uint64_t                       start_us; /* monotonic */
    uint64_t                       end_us;   /* plant time */
    atomic_uint                    phase;
    atomic_ullong                  progress; /* rises with each acknowledgement and each message received */
    atomic_bool                    has_failed;
    struct publisher             **publishers;
};

/* Returns whether it passed. */
bool run_plant(struct plant *p, const struct plantsim_options *o);
uint64_t run_plant_time_us(const struct run *r);
/* The file DIR/NAME.EXTENSION of --certs. */
void run_certificate_path(const struct run *r, const char *name, const char *extension, char *out, size_t size);

/* NULL, with a message, if its certificate cannot be loaded. publisher_start() starts its thread. */
struct publisher *publisher_new(struct run *r, struct device *d);
void publisher_start(struct publisher *p);
/* Waits for its thread, which ends in RUN_OVER. Threads look at each other, so join all before one is freed. Both take NULL. */
void publisher_join(struct publisher *p);
void publisher_free(struct publisher *p);
/* Connected and subscribed at least once. */
bool publisher_is_ready(const struct publisher *p);
/* Nothing is in flight, and nothing is left to publish. */
bool publisher_is_done(const struct publisher *p);

/* The historian, which receives everything, and the SCADA system, which sends commands. Main thread only. */
struct consumer *consumer_new(struct run *r);
void consumer_free(struct consumer *c);
/* Connects when needed, and sends the commands that are due. */
void consumer_poll(struct consumer *c);
bool consumer_is_ready(const struct consumer *c);
