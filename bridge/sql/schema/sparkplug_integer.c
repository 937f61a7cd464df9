/* sparkplug_integer.c - see sparkplug_integer.h. */
#include "bridge/sql/schema/sparkplug_integer.h"

#include "broker/lib/base/base.h"

struct integer_type {
    unsigned bits; /* 0: it is no integer */
    bool     is_signed;
};

/* [tck-id-payloads-metric-datatype-value]; 13 is DateTime. */
static struct integer_type integer_type_of(int64_t datatype)
{
    if (datatype >= 1 && datatype <= 8)
        return (struct integer_type){ .bits = 8u << (datatype - 1) % 4, .is_signed = datatype <= 4 };
    return (struct integer_type){ .bits = datatype == 13 ? 64 : 0 };
}

static uint64_t low_bits(unsigned count)
{
    assert(count >= 1 && count <= 64);
    return UINT64_MAX >> (64 - count);
}

bool sparkplug_integer_is_in_range(int64_t datatype, struct sparkplug_integer n)
{
    struct integer_type type = integer_type_of(datatype);

    if (type.bits == 0)
        return true;
    if (!type.is_signed)
        return !n.is_negative && n.bits <= low_bits(type.bits);
    return (n.is_negative ? ~n.bits : n.bits) <= low_bits(type.bits - 1);
}

struct sparkplug_integer sparkplug_integer_read(int64_t datatype, unsigned field_bits, uint64_t wire)
{
    struct integer_type      type = integer_type_of(datatype);
    struct sparkplug_integer n = { .bits = wire };

    assert(field_bits == 32 || field_bits == 64);
    if (type.bits == 0 || (type.is_signed && type.bits > field_bits)) {
        n.fit = wire > low_bits(field_bits - 1) ? SPARKPLUG_SIGN_UNKNOWN : SPARKPLUG_FITS;
        return n;
    }
    if (type.is_signed) {
        unsigned width = wire <= low_bits(type.bits) ? type.bits : field_bits;

        n.is_negative = wire > low_bits(width - 1);
        n.bits |= n.is_negative ? ~low_bits(width) : 0;
    }
    n.fit = sparkplug_integer_is_in_range(datatype, n) ? SPARKPLUG_FITS : SPARKPLUG_OUT_OF_RANGE;
    return n;
}
