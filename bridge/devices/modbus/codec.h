#pragma once
/*
 * codec.h - Modbus as bytes (Modbus Application Protocol 1.1b3, and its guides for TCP and for serial lines). No I/O.
 *
 * Threads    any.
 */
#include "bridge/devices/settings.h"
#include "bridge/devices/value.h"
#include "broker/lib/base/status.h"

enum {
    MODBUS_REGISTERS_MAX = 125, /* in one read */
    MODBUS_BITS_MAX = 2000,
    MODBUS_STRING_MAX = 246, /* bytes in one write */
    MODBUS_PDU_MAX = 253,
};

enum modbus_exception {
    MODBUS_ILLEGAL_FUNCTION = 1,
    MODBUS_ILLEGAL_ADDRESS = 2,
    MODBUS_ILLEGAL_VALUE = 3,
    MODBUS_ACKNOWLEDGE = 5,
    MODBUS_BUSY = 6,
    MODBUS_NO_PATH = 10,
    MODBUS_NO_TARGET = 11,
    MODBUS_MALFORMED = 256, /* ours: the answer does not fit the request */
};

/* Registers or bits of one table. */
struct modbus_range {
    uint16_t address, count;
    uint8_t  table; /* enum modbus_table */
};

/* Where a tag lies, and as what. */
struct modbus_point {
    struct modbus_range range;
    uint8_t             type; /* enum tag_type */
};

struct modbus_pdu {
    uint8_t len;
    uint8_t bytes[MODBUS_PDU_MAX];
};

/* False: `why` says what is wrong with *key. */
MUST_USE bool modbus_point_of(const struct tag *t, struct modbus_point *out, const char **key, struct buffer *why);

void modbus_encode_read(struct modbus_range range, struct modbus_pdu *out);
/* False: the request is a write. */
MUST_USE bool modbus_range_of_read(const struct modbus_pdu *request, struct modbus_range *out);
/* The bytes that the range's registers or bits take in an answer. */
size_t modbus_data_size(struct modbus_range range);
MUST_USE enum command_result modbus_encode_write(const struct tag *t, const struct modbus_point *p, const json_t *value,
                                                 const struct rounding *rounding, struct modbus_pdu *out);
/* Appends the registers of `next` if both requests have function 16, they adjoin, and they fit into one. */
MUST_USE bool modbus_join_writes(struct modbus_pdu *request, const struct modbus_pdu *next);
/* 0, and *data has the registers or bits of a read; or an enum modbus_exception. */
MUST_USE unsigned modbus_check_answer(const struct modbus_pdu *request, struct view answer, struct view *data);
enum tag_type modbus_type_of(const struct tag *t);
/* Whether a correct answer can have the same bytes as the request. */
bool modbus_may_be_own_answer(const struct modbus_pdu *request);
/* `data` is the answer to a read from `first` that covers the point. A string lies in `text`. */
struct reading modbus_decode(const struct tag *t, const struct modbus_point *p, uint16_t first, struct view data,
                             char text[MODBUS_STRING_MAX]);

struct modbus_frame {
    uint16_t    transaction;
    uint8_t     unit;
    struct view pdu;
    size_t      len; /* from the start of the input to the frame's end */
};

void modbus_put_tcp(struct buffer *out, uint16_t transaction, uint8_t unit, const struct modbus_pdu *pdu);
void modbus_put_rtu(struct buffer *out, uint8_t unit, const struct modbus_pdu *pdu);
/* ST_AGAIN: it is incomplete. ST_CORRUPT: the input is not Modbus TCP. */
MUST_USE enum status modbus_take_tcp(struct view in, struct modbus_frame *out);
/* Finds the unit's answer to this function, behind any noise. */
MUST_USE bool modbus_find_rtu(struct view in, uint8_t unit, uint8_t function, struct modbus_frame *out);
/* Whether input in which modbus_find_rtu() finds nothing is this unit's answer to a read, but damaged. Noise and another unit's
 * frame are not: the real answer may still come, and that to a repeated request would then be taken for the next one's. */
bool modbus_is_damaged_rtu(struct view in, uint8_t unit, const struct modbus_pdu *request);
