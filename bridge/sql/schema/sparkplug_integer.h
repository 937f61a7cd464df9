#pragma once
/*
 * sparkplug_integer.h - the integer that the bits of int_value or long_value stand for.
 *
 * Both fields are unsigned. Libraries write -7 of an Int16 as 0xFFF9, or extend its sign to 0xFFFFFFF9, so both count.
 *
 * Threads    any.
 */
#include <stdint.h>

enum sparkplug_fit : uint8_t {
    SPARKPLUG_FITS,
    SPARKPLUG_OUT_OF_RANGE,
    SPARKPLUG_SIGN_UNKNOWN, /* the field's highest bit is set, and the data type does not say what that means */
};

struct sparkplug_integer {
    uint64_t           bits; /* of an int64_t if it is negative */
    bool               is_negative;
    enum sparkplug_fit fit;
};

/* `field_bits` is 32 or 64. A number that does not fit keeps all its digits. */
struct sparkplug_integer sparkplug_integer_read(int64_t datatype, unsigned field_bits, uint64_t wire);
/* Whether the data type has this number. A type that is no integer has all. */
bool sparkplug_integer_is_in_range(int64_t datatype, struct sparkplug_integer n);
