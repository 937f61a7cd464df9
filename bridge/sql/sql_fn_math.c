/* sql_fn_math.c - functions of rules on numbers and bits. */
#include <math.h>

#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/random.h"

/* ---- reals ---- */

/* What has no answer (the root of -1) is an error, as in EMQX. */
static bool give_real(struct eval *e, double d, struct value *out)
{
    return isfinite(d) ? give_float(d, out) : eval_fail(e, "an argument has no such result");
}

#define REAL(name)                                                                          \
    FN(name)                                                                                \
    {                                                                                       \
        double x;                                                                           \
                                                                           \
        return number_argument(e, c, 0, &x) && give_real(e, name(x), out);                  \
    }

/* clang-format off */
REAL(acos) REAL(acosh) REAL(asin) REAL(asinh) REAL(atan) REAL(atanh) REAL(cos) REAL(cosh) REAL(exp) REAL(log)
REAL(log10) REAL(log2) REAL(sin) REAL(sinh) REAL(sqrt) REAL(tan) REAL(tanh)
/* clang-format on */

#define REAL_OF_TWO(name, function)                                                         \
    FN(name)                                                                                \
    {                                                                                       \
        double x, y;                                                                        \
                                                                                                                  \
        return number_argument(e, c, 0, &x) && number_argument(e, c, 1, &y) && give_real(e, function(x, y), out); \
    }

        REAL_OF_TWO(fmod, fmod) REAL_OF_TWO(power, pow)

    /* ---- whole numbers ---- */

    static bool give_whole(struct eval *e, double d, struct value *out)
{
    return fabs(d) < 9.2e18 ? give_int((int64_t)d, out) : eval_fail(e, "a number that is too large");
}

/* The first argument. In the standard dialect, text becomes a number, and an integer keeps all its digits. */
static bool exact_argument(struct eval *e, const struct call *c, struct value *out)
{
    double x;

    *out = c->args[0];
    if (!e->is_strict || out->type != VALUE_STRING || integer_read(number_text(e, c->args[0].string), out))
        return true;
    return number_argument(e, c, 0, &x) && give_float(x, out);
}

#define WHOLE(name)                                                                                     \
    FN(name)                                                                                            \
    {                                                                                                   \
        double x;                                                                                       \
                                                                                                       \
        if (!exact_argument(e, c, out))                                                                 \
            return false;                                                                               \
        return value_is_integer(out) || (number_argument(e, c, 0, &x) && give_whole(e, name(x), out));  \
    }

/* clang-format off */
WHOLE(ceil) WHOLE(floor) WHOLE(round)

FN(abs)
{
    int64_t n;

    if (!exact_argument(e, c, out))
        return false;
    if (value_is_long(out))
        return out->real > 0 || integer_negate(e, out);
    if (out->type == VALUE_FLOAT)
        return give_float(fabs(out->real), out);
    return int_argument(e, c, 0, &n) && give_int(n, out) && (n >= 0 || integer_negate(e, out));
}
/* clang-format on */

/* round(x, n): to n decimals, or with a negative n to tens and hundreds. Halves go away from zero. */
FN(round_to)
{
    int64_t digits;
    double  x, scale;

    if (c->count == 1)
        return fn_round(e, c, out);
    if (!number_argument(e, c, 0, &x) || !int_argument(e, c, 1, &digits))
        return false;
    if (digits < -18 || digits > 18)
        return eval_wrong(e, "from -18 to 18 decimals");
    scale = pow(10, fabs((double)digits));
    if (digits < 0)
        return give_whole(e, round(x / scale) * scale, out);
    if (value_is_integer(&c->args[0]))
        return fn_round(e, c, out);
    return give_float(fabs(x * scale) < 0x1p52 ? round(x * scale) / scale : x, out);
}

FN(mod)
{
    int64_t a, b;

    if (!int_argument(e, c, 0, &a) || !int_argument(e, c, 1, &b))
        return false;
    *out = (struct value){ .type = VALUE_NULL };
    if (b == 0)
        return run_of(e)->has_nulls || eval_fail(e, "division by zero");
    return give_int(b == -1 ? 0 : a % b, out);
}

FN(random)
{
    return give_float((double)(random_u64() >> 11) / 9007199254740992.0, out);
}

FN(eq)
{
    int order;

    if (!value_is_number(&c->args[0]) || !value_is_number(&c->args[1]))
        return give_bool(value_same(&c->args[0], &c->args[1]), out);
    return value_compare(e, &c->args[0], &c->args[1], &order) && give_bool(order == 0, out);    /* 1 is 1.0 */
}

/* ---- bits of numbers ---- */

#define BITS(name, expression)                                                              \
    FN(name)                                                                                \
    {                                                                                       \
        int64_t a, b;                                                                       \
                                                                                                    \
        return int_argument(e, c, 0, &a) && int_argument(e, c, 1, &b) && give_int(expression, out); \
    }

BITS(bitand, a &b)
BITS(bitor, a | b)
BITS(bitxor, a ^ b)
BITS(bitsr, b<0 || b> 63 ? (a < 0 ? -1 : 0) : a >> b)

FN(bitsl)
{
    int64_t a, b, shifted;

    if (!int_argument(e, c, 0, &a) || !int_argument(e, c, 1, &b))
        return false;
    if (a == 0 || b < 0)
        return give_int(0, out);
    if (b > 63 || __builtin_mul_overflow(a, (uint64_t)1 << b, &shifted))
        return integer_overflow(e);
    return give_int(shifted, out);
}

FN(bitnot)
{
    int64_t n;

    return int_argument(e, c, 0, &n) && give_int(~n, out);
}

/* ---- bits of text ---- */

FN(bytesize)
{
    struct view s;

    return string_argument(e, c, 0, &s) && give_int((int64_t)s.len, out);
}

FN(bitsize)
{
    struct view s;

    return string_argument(e, c, 0, &s) && give_int((int64_t)s.len * 8, out);
}

/* Bits [at, at + n) as a number, n at most 64; the first is the highest. */
static uint64_t take_bits(struct view s, size_t at, size_t n)
{
    uint64_t bits = 0;

    for (size_t i = at; i < at + n; i++)
        bits = bits << 1 | ((unsigned char)s.p[i / 8] >> (7 - i % 8) & 1u);
    return bits;
}

static bool give_bits(struct eval *e, struct view s, size_t at, size_t n, struct value *out)
{
    char *p = new_string(e, (n + 7) / 8, out);

    if (!p)
        return false;
    for (size_t i = 0; i < n; i += 8) {
        size_t part = min_size(8, n - i);

        p[i / 8] = (char)(take_bits(s, at + i, part) << (8 - part));
    }
    return true;
}

static uint64_t swap_bytes(uint64_t v, size_t bits)
{
    return __builtin_bswap64(v) >> (64 - bits);
}

static bool give_real_bits(struct eval *e, uint64_t v, size_t n, struct value *out)
{
    uint32_t half = (uint32_t)v;
    double   d;
    float    f;

    if (n == 64) {
        memcpy(&d, &v, sizeof(d));
        return give_real(e, d, out);
    }
    if (n != 32)
        return eval_fail(e, "a float has 32 or 64 bits");
    memcpy(&f, &half, sizeof(f));
    return give_real(e, (double)f, out);
}

/* subbits(bin, len) | subbits(bin, start, len [, type [, signedness [, endian]]]); start counts from 1. */
FN(subbits)
{
    struct view s, type, sign, endian;
    int64_t     start = 1, len;
    size_t      at, n;
    uint64_t    bits;

    if (!string_argument(e, c, 0, &s) || !int_argument(e, c, c->count > 2 ? 2 : 1, &len) ||
        (c->count > 2 && !int_argument(e, c, 1, &start)) || !option_argument(e, c, 3, &type) ||
        !option_argument(e, c, 4, &sign) || !option_argument(e, c, 5, &endian))
        return false;
    if (start < 1 || len < 1)
        return eval_wrong(e, "one or more");
    if ((uint64_t)start > s.len * 8) {
        *out = (struct value){ .type = VALUE_UNDEFINED };
        return true;
    }
    at = (size_t)start - 1;
    n = (size_t)min_u64((uint64_t)len, s.len * 8 - at);
    if (view_eq(type, VIEW("bits")))
        return give_bits(e, s, at, n, out);
    if (n > 64)
        return eval_fail(e, "more than 64 bits");
    bits = take_bits(s, at, n);
    if (view_eq(endian, VIEW("little")) && n % 8 == 0)
        bits = swap_bytes(bits, n);
    if (view_eq(type, VIEW("float")))
        return give_real_bits(e, bits, n, out);
    if (!view_eq(sign, VIEW("signed")))
        return integer_of_unsigned(e, bits, out);
    if (n < 64 && bits >> (n - 1))
        bits |= ~0ull << n;
    return give_int((int64_t)bits, out);
}

/* clang-format off: one row a line */
const struct function sql_math_functions[] = {
    { "abs", 1, 1, false, 0, fn_abs },          { "acos", 1, 1, false, 0, fn_acos },
    { "acosh", 1, 1, false, 0, fn_acosh },      { "asin", 1, 1, false, 0, fn_asin },
    { "asinh", 1, 1, false, 0, fn_asinh },      { "atan", 1, 1, false, 0, fn_atan },
    { "atanh", 1, 1, false, 0, fn_atanh },      { "bitand", 2, 2, false, 0, fn_bitand },
    { "bitnot", 1, 1, false, 0, fn_bitnot },    { "bitor", 2, 2, false, 0, fn_bitor },
    { "bitsize", 1, 1, false, 0, fn_bitsize },  { "bitsl", 2, 2, false, 0, fn_bitsl },
    { "bitsr", 2, 2, false, 0, fn_bitsr },      { "bitxor", 2, 2, false, 0, fn_bitxor },
    { "bytesize", 1, 1, false, 0, fn_bytesize }, { "ceil", 1, 1, false, 0, fn_ceil },
    { "cos", 1, 1, false, 0, fn_cos },          { "cosh", 1, 1, false, 0, fn_cosh },
    { "eq", 2, 2, false, 0, fn_eq },            { "exp", 1, 1, false, 0, fn_exp },
    { "floor", 1, 1, false, 0, fn_floor },      { "fmod", 2, 2, false, 0, fn_fmod },
    { "log", 1, 1, false, 0, fn_log },          { "log10", 1, 1, false, 0, fn_log10 },
    { "log2", 1, 1, false, 0, fn_log2 },        { "mod", 2, 2, false, 0, fn_mod },
    { "power", 2, 2, false, 0, fn_power },      { "random", 0, 0, false, 0, fn_random },
    { "round", 1, 2, false, 0, fn_round_to },   { "sin", 1, 1, false, 0, fn_sin },
    { "sinh", 1, 1, false, 0, fn_sinh },        { "sqrt", 1, 1, false, 0, fn_sqrt },
    { "subbits", 2, 6, false, 0, fn_subbits },  { "tan", 1, 1, false, 0, fn_tan },
    { "tanh", 1, 1, false, 0, fn_tanh },
    { NULL, 0, 0, false, 0, NULL },
};
/* clang-format on */
