#pragma once
/*
 * worker.h - one process of the load: its clients and the loop that moves them.
 *
 * A turn: wait for sockets, read everything that came, let publishers send
 * what is due, then write each touched connection once.
 */
#include "broker/lib/base/list.h"
#include "loadtest/client/client.h"
#include "loadtest/run/shared.h"

struct worker {
    const struct plan   *plan;
    struct shared       *shared;
    struct worker_stats *stats;
    uint32_t             id;
    int                  epoll;
    SSL_CTX             *tls;
    struct client       *clients;
    uint32_t             count;
    struct client      **publishers;      /* this process's, by index / processes */
    uint32_t             publisher_count;
    uint32_t             opened;          /* clients[0..opened) have begun to connect */
    uint32_t             opening;         /* of these, not yet up or failed */
    uint32_t             subscribe_next;
    uint64_t             connect_start_ns;
    uint64_t             silent_check_ns;
    uint64_t             failover_check_ns;
    uint64_t             storm_ns;        /* when the last storm began; 0: none has */
    uint32_t             storm_next;      /* clients[storm_next..count) may still have to reconnect */
    uint32_t             keepalive_s;     /* the plan's, or what the broker asked for */
    uint64_t             turn_message;    /* open loop: publisher turn_message % publisher_count is next */
    uint64_t             now_ns;
    uint64_t             start_ns;        /* copies of the shared ones, while in PHASE_RUN */
    uint64_t             measure_ns;
    uint64_t             stop_ns;
    enum phase           phase;
    bool                 filled;          /* closed loop: windows have been filled the first time */
    struct sequence      group;           /* what a shared group has received */
    struct list          dirty;
    struct list          again;
    struct list          paused;          /* slow consumers, linked by their `again` */
    struct list          refill;
    struct list          pings;
    char                *input;
    size_t               input_size;
};

/* Runs until PHASE_END and returns the process's exit status. */
int worker_run(const struct plan *p, struct shared *s, uint32_t id);

/* When message number `sequence` of a publisher is due. */
uint64_t worker_due_ns(const struct worker *w, const struct client *c, uint64_t sequence);
/* How many messages of this publisher were due until now. */
uint64_t worker_due_count(const struct worker *w, const struct client *c);
