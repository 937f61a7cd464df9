#pragma once
/*
 * options.h - the command line, in the words emqtt-bench users know.
 *
 * The options are rows of one table in options.c; parser and --help are made
 * of it. A boolean may stand alone (-S) or be followed by true or false.
 */
#include <stdio.h>

#include "broker/lib/base/base.h"

enum command {
    CMD_CONN = 1,
    CMD_PUB = 2,
    CMD_SUB = 4,
    CMD_SCENARIO = 8,
};

#define OPTION_TOPICS_MAX  64u
#define OPTION_NUMBERS_MAX 16u

struct numbers {
    uint32_t item[OPTION_NUMBERS_MAX];
    unsigned count;
};

struct options {
    enum command command;
    const char  *scenario;
    bool         help;

    /* where to */
    const char    *host;
    struct numbers ports;    /* one for each node; none: 1883, 8883, 8083 or 8084, by transport */
    const char    *ifaddr;
    bool           allow_remote;

    /* how */
    bool        ssl;
    bool        ws;
    const char *ws_path;
    const char *cafile;
    const char *certfile;
    const char *keyfile;
    const char *tls_version;    /* NULL, "tlsv1.2" or "tlsv1.3" */
    const char *tls_groups;     /* "X25519:P-256"; NULL: as the library is set */
    const char *tls_ciphers;    /* IANA names, with commas */
    const char *tls_signatures;
    uint32_t    version;        /* 3, 4, 5 */
    const char *username;
    const char *password;
    const char *credentials;    /* a CSV file */
    const char *prefix;
    bool        shortids;
    uint32_t    keepalive_s;
    bool        clean;
    uint32_t    expiry_s;

    /* how many, how fast */
    uint32_t count;
    uint32_t start_number;
    uint32_t cycle;
    double   conn_rate;             /* per second; 0: by interval_ms */
    double   interval_ms;           /* between connections */
    uint32_t burst;
    double   msg_interval_ms;
    uint64_t limit;                 /* messages in all; 0: until duration_s */
    bool     keep_connected;        /* after the limit, until duration_s */
    double   duration_s;
    double   warmup_s;
    double   drain_s;
    uint32_t processes;             /* 0: as many as the connections need */

    /* what */
    const char *topics[OPTION_TOPICS_MAX];
    unsigned    topic_count;
    const char *sub_topic;          /* scenario: the subscribers' filter; NULL: derived from the topic */
    uint32_t    qos;
    uint32_t    size;
    const char *payload;
    const char *payload_headers;    /* "cnt64,ts" */
    bool        retain;
    uint32_t    inflight;           /* unacknowledged QoS 1 and 2 messages of a publisher; 0: 65535 */
    uint32_t    window;             /* closed loop: messages of a publisher on their way; 0: open loop */

    /* scenario */
    const char *set;                /* "basic", "enterprise" */
    double      scale;
    uint32_t    pubs;
    uint32_t    subs;
    uint32_t    filters;
    uint32_t    idle;

    /* disturbances */
    double   storm_s;      /* between reconnect storms; 0: none */
    bool     final_storm;
    bool     failover;
    double   rest_s;       /* without traffic, before the run */
    uint32_t slow;         /* slow consumers */
    double   slow_rate;    /* messages a second of each */

    /* report */
    const char    *json;
    const char    *report;
    const char    *label;
    bool           quiet;
    const char    *log_to;    /* "null" is quiet */
    struct numbers broker_pids;
    const char    *broker_metrics;        /* the URL of a Prometheus page */
    const char    *broker_metrics_key;    /* a file */
};

/* Fills in the defaults, then the arguments (without the program's name). False: a line on `err` says what is wrong. */
MUST_USE bool options_parse(struct options *o, int argc, char **argv, FILE *err);
void options_help(FILE *out, enum command command);
/* Whether the option with this long name was given; for defaults that differ by scenario. */
bool options_given(const char *long_name);
