/* s7_time.c - see s7_time.h. */
#include "bridge/devices/s7/s7_time.h"

#include "bridge/devices/big_endian.h"
#include "bridge/devices/siemens_time.h"

#define NS_PER_MS UINT64_C(1000000)

static uint64_t tick_ns_of(const struct s7_type *time_of_day)
{
    return time_of_day->size == 8 ? 1 : NS_PER_MS;
}

static bool put_dtl(struct buffer *out, struct view bytes, const char *zone)
{
    const uint8_t *b = (const uint8_t *)bytes.p;
    struct cursor  ns = cursor_of(view_skip(bytes, 8));

    return siemens_put_dtl(out, &(struct siemens_dtl){ (uint16_t)(b[0] << 8 | b[1]), b[2], b[3], b[4], b[5], b[6], b[7], read_u32(&ns) }, zone);
}

bool s7_time_to_json(const struct s7_variable *v, struct view bytes, struct buffer *out)
{
    const struct s7_type *type = v->type;
    struct cursor c = cursor_of(bytes);
    uint64_t      number = read_be(&c, min_u32(type->size, 8));

    assert(bytes.len >= type->size);
    switch (type->encoding) {
    case S7_DATE: siemens_put_date(out, (uint16_t)number); return true;
    case S7_TIME_OF_DAY: return siemens_put_time_of_day(out, number * tick_ns_of(type));
    case S7_DATE_AND_TIME: return siemens_put_dt(out, (const uint8_t *)bytes.p, v->zone);
    case S7_DTL: return put_dtl(out, bytes, v->zone);
    default: return siemens_put_ldt(out, number, v->zone);
    }
}

static bool write_dt(struct view text, const char *zone, struct buffer *out)
{
    uint8_t bcd[SIEMENS_DT_SIZE];

    if (!siemens_parse_dt(text, zone, bcd))
        return false;
    buffer_append(out, bcd, sizeof(bcd));
    return true;
}

static bool write_dtl(struct view text, const char *zone, struct buffer *out)
{
    struct siemens_dtl t;

    if (!siemens_parse_dtl(text, zone, &t))
        return false;
    put_be(out, t.year, 2);
    buffer_append(out, (uint8_t[]){ t.month, t.day, t.weekday, t.hour, t.minute, t.second }, 6);
    put_be(out, t.nanosecond, 4);
    return true;
}

/* The types that are one integer. */
static bool read_ticks(const struct s7_variable *v, const json_t *json, struct view text, uint64_t *out)
{
    uint16_t word = 0;
    const struct s7_type *type = v->type;
    bool     ok;

    switch (type->encoding) {
    case S7_TIME_OF_DAY:
        ok = siemens_parse_time_of_day(text, out) && *out % tick_ns_of(type) == 0;
        *out /= tick_ns_of(type);
        return ok;
    case S7_LDT: return siemens_parse_ldt(text, v->zone, out);
    case S7_DATE: ok = siemens_parse_date(text, &word); break;
    default: ok = json_is_integer(json) && siemens_s5time_from_ms((uint64_t)json_integer_value(json), &word); break;
    }
    *out = word;
    return ok;
}

bool s7_time_from_json(const struct s7_variable *v, const json_t *json, struct buffer *out)
{
    struct view text = { json_string_value(json), json_string_length(json) };
    uint64_t    ticks = 0;

    if (v->type->encoding == S7_DATE_AND_TIME)
        return write_dt(text, v->zone, out);
    if (v->type->encoding == S7_DTL)
        return write_dtl(text, v->zone, out);
    if (!read_ticks(v, json, text, &ticks))
        return false;
    put_be(out, ticks, v->type->size);
    return true;
}
