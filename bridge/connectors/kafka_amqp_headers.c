/* kafka_amqp_headers.c - see kafka_amqp_headers.h. The codes are those of AMQP 1.0, section 1.6. */
#include "bridge/connectors/kafka_amqp_headers.h"

#include <math.h>
#include <stdio.h>

#include "broker/lib/mqtt/utf8.h"

enum amqp_kind { NO_SIMPLE_TYPE, IS_NULL, IS_TRUE, IS_BOOLEAN, IS_UNSIGNED, IS_SIGNED, IS_REAL, IS_UUID, IS_BYTES };

/* clang-format off */
static const struct amqp_type {
    uint8_t kind, width; /* of the value in bytes; IS_BYTES: of its length */
} types[256] = {
    [0x40] = { IS_NULL, 0 },     [0x41] = { IS_TRUE, 0 },     [0x42] = { IS_BOOLEAN, 0 },  [0x56] = { IS_BOOLEAN, 1 },
    [0x43] = { IS_UNSIGNED, 0 }, [0x44] = { IS_UNSIGNED, 0 }, [0x50] = { IS_UNSIGNED, 1 }, [0x52] = { IS_UNSIGNED, 1 },
    [0x53] = { IS_UNSIGNED, 1 }, [0x60] = { IS_UNSIGNED, 2 }, [0x70] = { IS_UNSIGNED, 4 }, [0x80] = { IS_UNSIGNED, 8 },
    [0x51] = { IS_SIGNED, 1 },   [0x54] = { IS_SIGNED, 1 },   [0x55] = { IS_SIGNED, 1 },   [0x61] = { IS_SIGNED, 2 },
    [0x71] = { IS_SIGNED, 4 },   [0x81] = { IS_SIGNED, 8 },   [0x83] = { IS_SIGNED, 8 }, /* a time, in Unix milliseconds */
    [0x72] = { IS_REAL, 4 },     [0x82] = { IS_REAL, 8 },     [0x98] = { IS_UUID, 16 },
    [0xA0] = { IS_BYTES, 1 },    [0xA1] = { IS_BYTES, 1 },    [0xA3] = { IS_BYTES, 1 },
    [0xB0] = { IS_BYTES, 4 },    [0xB1] = { IS_BYTES, 4 },    [0xB3] = { IS_BYTES, 4 },
};
/* clang-format on */

static uint64_t big_endian(const char *bytes, unsigned width, bool is_signed)
{
    uint64_t n = is_signed && (uint8_t)bytes[0] >= 0x80 ? UINT64_MAX : 0;

    for (unsigned i = 0; i < width; i++)
        n = n << 8 | (uint8_t)bytes[i];
    return n;
}

static double real_of_bits(uint64_t bits, unsigned width)
{
    uint32_t short_bits = (uint32_t)bits;
    float    single;
    double   real;

    memcpy(&single, &short_bits, sizeof(single));
    memcpy(&real, &bits, sizeof(real));
    return width == sizeof(single) ? (double)single : real;
}

static struct view format_uuid(const char *bytes, struct amqp_uuid_text *out)
{
    size_t len = 0;

    for (unsigned i = 0; i < 16; i++) {
        bool starts_group = i >= 4 && i <= 10 && i % 2 == 0;

        len += (size_t)snprintf(out->text + len, sizeof(out->text) - len, "%s%02x", starts_group ? "-" : "",
                                (uint8_t)bytes[i]);
    }
    return view_of(out->text);
}

/* False: the bytes are not exactly one value that rules can hold. */
static bool decode_value(struct view bytes, struct amqp_uuid_text *uuid, struct value *out)
{
    struct amqp_type type = types[bytes.len > 0 ? (uint8_t)bytes.p[0] : 0];
    struct view      rest;
    uint64_t         n;

    if (type.kind == NO_SIMPLE_TYPE || bytes.len <= type.width)
        return false;
    n = big_endian(bytes.p + 1, type.width, type.kind == IS_SIGNED);
    rest = view_skip(bytes, 1u + type.width);
    if (rest.len != (type.kind == IS_BYTES ? n : 0))
        return false;
    switch (type.kind) {
    case IS_TRUE: *out = value_bool(true); return true;
    case IS_BOOLEAN: *out = value_bool(n == 1); return n <= 1;
    case IS_UNSIGNED: *out = value_int((int64_t)n); return n <= INT64_MAX;
    case IS_SIGNED: *out = value_int((int64_t)n); return true;
    case IS_REAL: *out = value_float(real_of_bits(n, type.width)); return isfinite(out->real);
    case IS_UUID: *out = value_string(format_uuid(bytes.p + 1, uuid)); return true;
    case IS_BYTES: *out = value_string(rest); return true;
    default: *out = (struct value){ .type = VALUE_NULL }; return true;
    }
}

static bool is_printable(struct view bytes)
{
    return utf8_valid(bytes, true);
}

void amqp_properties_decode(struct member *members, size_t count, struct amqp_uuid_text *uuids)
{
    bool         are_all_amqp = true, are_all_text = true;
    struct value decoded;

    for (size_t i = 0; i < count; i++) {
        assert(members[i].value.type == VALUE_STRING);
        are_all_amqp &= decode_value(members[i].value.string, &uuids[i], &decoded);
        are_all_text &= is_printable(members[i].value.string);
    }
    for (size_t i = 0; i < count && !are_all_text; i++) {
        struct view bytes = members[i].value.string;

        if ((are_all_amqp || !is_printable(bytes)) && decode_value(bytes, &uuids[i], &decoded))
            members[i].value = decoded;
    }
}
