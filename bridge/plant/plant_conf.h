#pragma once
/*
 * plant_conf.h - the configuration file of mainspring-modbus. docs/edge.md describes it.
 *
 * Ownership  everything lies in the arena of the struct hocon.
 */
#include "bridge/plant/tag.h"
#include "conf/hocon.h"

struct device {
    const char *name;
    const char *host;      /* Modbus TCP; or NULL */
    uint16_t    port;
    const char *serial;    /* Modbus RTU; or NULL */
    int         baud, data_bits, stop_bits;
    char        parity;
    int         unit_id;
    uint64_t    timeout_ms;
    struct tag *tags;
    size_t      tag_count;
};

struct plant_conf {
    const char    *host, *client_id, *username, *password, *status_topic;
    uint16_t       port;
    uint8_t        qos;
    struct device *devices;
    size_t         device_count;
};

/* False: h's report says what is wrong. An unknown key is an error. */
MUST_USE bool plant_conf_read(struct hocon *h, const char *path, struct plant_conf *out);
