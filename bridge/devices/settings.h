#pragma once
/*
 * settings.h - a device and its tags, as the section `devices` describes them. rows.h has a row for each
 * key, which makes the field of the same name.
 *
 * A text that is not set is NULL. Paths are expanded, secrets are resolved, and a tag has inherited the device's period,
 * heartbeat, window, blocks, sub_device, write_function and local. Without `bit`, `min` and `max`, it has -1 and the infinities.
 * With a window, its driver reports samples, not readings. The tag model scales, filters and publishes; drivers ignore those keys.
 *
 * Ownership  everything lies in the device's arena, and does not change once it has been read.
 * Threads    any.
 * Units      durations are in milliseconds.
 */
#include "bridge/devices/rows.h"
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
    LOOP_ROWS(KEY_FIELD)
};

struct tag {
    const char *name;
    bool        is_handshake; /* the trigger or the acknowledgement of a record */
    bool        is_life_bit;  /* so a new value is not published */
    TAG_ROWS(KEY_FIELD)
};

/* The key `edge`. By default a boolean trigger rises, and any other changes. */
enum record_edge { EDGE_AUTO, EDGE_RISING, EDGE_CHANGE };

/* records.NAME. A driver process has none. */
struct record_settings {
    const char *name;
    RECORD_ROWS(KEY_FIELD)

    uint32_t trigger_index, acknowledge_index; /* without `acknowledge`, both are the trigger's */
    uint32_t key_position;                     /* in `tags` */
    /* Copies: the acknowledgement, the trigger, and each of `tags`. */
    struct tag *read_order;
    uint32_t   *read_indexes; /* of those, among the device's tags */
};
enum { RECORD_HANDSHAKE_TAGS = 2 };

struct serial_settings {
    SERIAL_ROWS(KEY_FIELD)
};

struct device_settings {
    const char          *name;
    const struct driver *driver;
    struct tag          *tags;
    uint32_t             tag_count; /* may be 0, so that a device can be browsed first */
    DEVICE_ROWS(KEY_FIELD)

    struct record_settings *records;
    uint32_t                record_count;
    uint32_t                life_bit_index; /* among the tags; `life_bit` is NULL if it is wrong */

    struct conf_arena _arena;
};

void device_settings_free(struct device_settings *s); /* NULL does nothing */
