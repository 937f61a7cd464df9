#pragma once
/*
 * plan.h - what a run consists of: who connects, subscribes to what, publishes where and how often.
 *
 * Made once from the options, before any process is forked; read-only after
 * that. Clients are numbered from zero within their role: publisher 7 sends
 * to publisher 7's topic whichever process it lives in.
 */
#include <netinet/in.h>
#include <sys/socket.h>

#include "broker/lib/base/buffer.h"
#include "loadtest/client/credentials.h"
#include "loadtest/run/options.h"
#include "loadtest/run/payload.h"

enum role { ROLE_SUB, ROLE_PUB, ROLE_IDLE, ROLE_SLOW, ROLES };

struct target {
    char                    host[256];
    struct sockaddr_storage address;    /* without the port: plan_port() */
    socklen_t               address_len;
};

/* Where subscribers listen and publishers send. */
enum pattern {
    PATTERN_TOPICS,     /* the -t of the command line */
    PATTERN_PAIRS,      /* subscriber i hears publisher i */
    PATTERN_ALL,        /* every subscriber has a filter for each publisher's topic */
    PATTERN_TREE,       /* one wildcard filter over all publishers' topics */
    PATTERN_SHARED,     /* the same, as one shared group */
    PATTERN_FILTERS,    /* many filters, exact and with wildcards; each message matches one of them */
    PATTERN_NUMBERED,   /* every message has a topic of its own */
};

struct plan {
    const struct options *o;
    const char           *name;
    uint32_t              clients[ROLES];
    enum pattern          pattern;
    uint32_t              fanout;          /* subscribers that get each message; 0: they are not in this run */
    uint32_t              filters;         /* PATTERN_FILTERS: of all subscribers together */
    uint8_t               version;
    uint8_t               qos;
    uint32_t              size;
    struct payload        payload;
    bool                  encodes_each;    /* messages differ in more than numbers of a fixed width */
    uint32_t              keepalive_s;
    uint32_t              window;          /* closed loop; 0: open loop */
    uint32_t              inflight;
    double                conn_rate;       /* per second */
    double                msg_interval_s;
    uint32_t              burst;             /* messages of a publisher sent at once */
    double                duration_s;
    double                warmup_s;
    uint32_t              failover_clients;    /* those of plan_fails_over() */
    uint32_t              processes;
    bool                  spread;          /* many source addresses */
    struct in_addr        sources[256];    /* --ifaddr */
    unsigned              source_count;
    uint64_t              seed;            /* of each client's %rand_N */
    char                  prefix[64];
    struct target         targets[OPTION_NUMBERS_MAX];
    unsigned              target_count;
    struct identity_rows  identities[ROLES];    /* empty without --credentials */
};

/* False: a line on `err` says why (unknown scenario, host not found, target not on loopback ...). */
MUST_USE bool plan_make(struct plan *p, const struct options *o, FILE *err);

uint32_t plan_total(const struct plan *p);
/* Which process a client lives in. Both ends of a pair share one, and so do all members of a shared group. */
uint32_t plan_process(const struct plan *p, enum role role, uint32_t index);

/* Of the node a client connects to. The two ends of a pair are on different nodes when there are several. */
uint16_t plan_port(const struct plan *p, enum role role, uint32_t index);
const struct target *plan_target(const struct plan *p, enum role role, uint32_t index);
/* The number of nodes that -h and -p name. */
uint32_t plan_node_count(const struct plan *p);
/* Whether the client starts on the node that --failover expects to stop. */
bool plan_fails_over(const struct plan *p, enum role role, uint32_t index);
/* A client's own value from --credentials, or NULL. */
const char *plan_credential(const struct plan *p, enum role role, uint32_t index, enum credential which);
/* False if the client has none. */
bool plan_username(const struct plan *p, enum role role, uint32_t index, struct buffer *out);
/* The path of CREDENTIAL_CERTFILE or CREDENTIAL_KEYFILE, with a terminating NUL. False if it is not the client's own. */
bool plan_own_file(const struct plan *p, enum role role, uint32_t index, enum credential which, struct buffer *out);

/* Texts are appended, without a terminating NUL. */
void plan_client_id(const struct plan *p, enum role role, uint32_t index, struct buffer *out);
void plan_expand(const struct plan *p, enum role role, uint32_t index, const char *pattern, struct buffer *out);
uint32_t plan_filter_count(const struct plan *p, uint32_t subscriber);
void plan_filter(const struct plan *p, uint32_t subscriber, uint32_t i, struct buffer *out);
/* The same for slow consumers, whose filters match every publisher. */
uint32_t plan_slow_filter_count(const struct plan *p);
void plan_slow_filter(const struct plan *p, uint32_t consumer, uint32_t i, struct buffer *out);
/* Returns where in the topic eight digits stand for the message number, or -1 if all messages go to the same topic. */
int plan_topic(const struct plan *p, uint32_t publisher, struct buffer *out);
/* The number in the topic of a publisher's message. */
uint32_t plan_topic_number(const struct plan *p, uint32_t publisher, uint64_t sequence);
/* The number of a message among those of all publishers, from 1. */
uint64_t plan_serial(const struct plan *p, uint32_t publisher, uint64_t sequence);
/* Appends the topic of one message, with all variables replaced. */
void plan_message_topic(const struct plan *p, uint32_t publisher, uint64_t sequence, struct buffer *out);
/* Should this subscriber hear of this publisher? */
bool plan_routes(const struct plan *p, uint32_t subscriber, uint32_t publisher);
