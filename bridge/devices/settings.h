#pragma once
/*
 * settings.h - a device and its tags, as the section `devices` describes them. docs/connect/devices.md explains the keys, and
 * model/keys.c has their table.
 *
 * A text that is not set is NULL. Paths are expanded, secrets are resolved, and a tag has inherited the device's period,
 * heartbeat, window, blocks, sub_device, write_function and local.
 *
 * Ownership  everything lies in the device's arena, and does not change once it has been read.
 * Threads    any.
 * Units      durations are in milliseconds.
 */
#include "conf/settings/conf.h"
#include "conf/settings/hocon/tree.h"

struct driver;

enum modbus_table { MODBUS_HOLDING, MODBUS_INPUT, MODBUS_COIL, MODBUS_DISCRETE };
/* A is the most significant byte. Bit 0 swaps the registers, and bit 1 the bytes in each. */
enum modbus_order { MODBUS_ABCD, MODBUS_CDAB, MODBUS_BADC, MODBUS_DCBA };
enum modbus_framing { MODBUS_FRAMING_TCP, MODBUS_FRAMING_RTU };
/* The key `write_function`. The first of each pair writes one value, and is the default for its table. */
enum modbus_write { MODBUS_WRITE_6, MODBUS_WRITE_16, MODBUS_WRITE_5, MODBUS_WRITE_15 };
enum serial_parity { PARITY_EVEN, PARITY_NONE, PARITY_ODD };

/* A 4-20 mA loop: the raw numbers at 4 and 20 mA, and the values that they stand for. */
struct tag_loop {
    double raw_4ma, raw_20ma, low, high;
};

struct tag {
    const char *name;
    const char *address; /* in the driver's syntax; never NULL */
    const char *type;    /* a word that the driver checks; value.h has the common ones */
    uint32_t    period_ms;
    uint32_t    window_ms, blocks_ms; /* window_ms is not 0: the driver reports samples, not readings */
    int32_t     length;               /* of a string, in bytes; 0: not set */
    bool        writable;

    int32_t     write_function;    /* modbus: enum modbus_write */
    const char *sub_device;        /* hart_ip */
    int32_t     table, byte_order; /* modbus: enum modbus_table, enum modbus_order */
    int32_t     bit;               /* modbus: of a register; -1: not set */

    /* The tag model applies the rest, so drivers ignore it. */
    uint32_t               heartbeat_ms;
    bool                   local; /* no federation link has to carry its readings */
    bool                   is_handshake; /* the trigger or the acknowledgement of a record */
    const char            *topic, *unit, *raw_unit, *description;
    const struct tag_loop *loop;
    double                 scale, offset, deadband, min, max; /* min and max are infinite unless they are set */
};

/* The key `edge`. By default a boolean trigger rises, and any other changes. */
enum record_edge { EDGE_AUTO, EDGE_RISING, EDGE_CHANGE };

/* records.NAME. A driver process has none. */
struct record_settings {
    const char         *name;
    const char         *trigger, *acknowledge, *key;
    struct conf_strings tags;
    int32_t             edge; /* enum record_edge */

    uint32_t trigger_index, acknowledge_index; /* without `acknowledge`, both are the trigger's */
    uint32_t key_position;                     /* in `tags` */
    /* Copies: the acknowledgement, the trigger, and each of `tags`. */
    struct tag *read_order;
    uint32_t   *read_indexes; /* of those, among the device's tags */
};
enum { RECORD_HANDSHAKE_TAGS = 2 };

struct serial_settings {
    const char *device;
    int32_t     baud, parity, data_bits, stop_bits; /* parity: enum serial_parity */
};

struct device_settings {
    const char          *name;
    const struct driver *driver;
    const char          *endpoint;
    uint32_t             timeout_ms;
    struct tag          *tags;
    uint32_t             tag_count; /* may be 0, so that a device can be browsed first */

    /* opcua. The two words are never NULL, and are spelled as in the manual. */
    const char *security_policy, *security_mode;
    const char *certfile, *keyfile, *key_password, *server_certfile, *cacertfile, *username, *password;
    int32_t     queue_size;
    bool        alarms;

    int32_t     rack, slot; /* s7 */
    const char *time_zone;  /* s7 and opcua */

    /* hart_ip */
    const char *sub_device, *psk_identity, *psk;
    int32_t     poll_address;

    /* modbus */
    const char                   *tcp;
    const struct serial_settings *rtu;
    int32_t                       unit_id;
    int32_t                       framing, write_function; /* enum modbus_framing, enum modbus_write */
    int32_t                       max_hole;                /* in registers */
    uint32_t                      pause_ms;

    const char *source_topic; /* thingspro */

    /* The tag model applies the rest, so drivers ignore it. */
    const char         *topic, *tags_file;
    struct conf_strings writers;
    struct conf_strings nodes; /* of a cluster, that may read it; none: all */
    uint32_t            period_ms, heartbeat_ms, window_ms, blocks_ms;
    int32_t             qos;
    bool                retain, batch, local;

    struct record_settings *records;
    uint32_t                record_count;

    struct conf_arena _arena;
};

void device_settings_free(struct device_settings *s); /* NULL does nothing */
