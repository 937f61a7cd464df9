/* report.c - see report.h. */
#include "bridge/edge_node/report.h"

#include "bridge/devices/siemens_time.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "storage/shard/placement.h"

enum { REPORT_VERSION = 1, ALIAS_BITS = 49 }; /* seven bytes on the wire */

/* By enum tag_type. A u32 is an Int64, because libraries disagree about the field of a UInt32. */
static const uint8_t datatypes[TAG_UNKNOWN + 1] = { 11, 5, 1, 6, 2, 4, 3, 8, 4, 9, 10, 12, 13, 12, DATATYPE_UNKNOWN };

uint8_t tag_declared_datatype(const struct model *m, uint32_t tag)
{
    enum tag_type type = model_tag_type(m, tag);
    bool          is_integer = type >= TAG_U8 && type <= TAG_I64;

    return is_integer && tag_is_scaled(&m->settings->tags[tag]) ? DATATYPE_DOUBLE : datatypes[type];
}

/* A device that names its own types may send more than the declared one holds. */
static uint8_t integer_datatype(const struct tag_value *v, uint8_t declared)
{
    for (enum tag_type type = TAG_U8; type <= TAG_I64; type++) {
        struct tag_value kept = tag_value_from_bits(type, v->natural);

        if (datatypes[type] == declared && kept.kind == v->kind && kept.natural == v->natural)
            return declared;
    }
    return v->kind == TAG_VALUE_INT ? DATATYPE_INT64 : DATATYPE_UINT64;
}

/* False: it is no time. */
static bool read_time(const struct tag_value *v, int64_t *unix_ms)
{
    int64_t  unix_s;
    uint32_t ns;

    if (v->kind != TAG_VALUE_JSON || v->text.len < 2 || v->text.p[0] != '"' ||
        !date_time_parse((struct view){ v->text.p + 1, v->text.len - 2 }, &unix_s, &ns))
        return false;
    *unix_ms = unix_s * 1000 + ns / 1000000;
    return true;
}

static bool is_null(const struct tag_value *v)
{
    return v->kind == TAG_VALUE_NONE || (v->kind == TAG_VALUE_JSON && view_eq(v->text, VIEW("null")));
}

static uint8_t datatype_of(const struct tag_value *v, uint8_t declared)
{
    int64_t unix_ms;

    if (is_null(v) || (declared == DATATYPE_DATE_TIME && read_time(v, &unix_ms)))
        return declared;
    switch (v->kind) {
    case TAG_VALUE_BOOL: return DATATYPE_BOOLEAN;
    case TAG_VALUE_INT:
    case TAG_VALUE_UINT: return integer_datatype(v, declared);
    case TAG_VALUE_FLOAT: return DATATYPE_FLOAT;
    case TAG_VALUE_DOUBLE: return DATATYPE_DOUBLE;
    default: return DATATYPE_STRING;
    }
}

uint8_t tag_birth_datatype(const struct model *m, uint32_t tag)
{
    struct scaled last = model_published_reading(m, tag);

    return datatype_of(&last.reading.value, tag_declared_datatype(m, tag));
}

/* False: the type cannot hold the value, which is null then. A DateTime begins in 1970. */
static bool put_value(struct buffer *out, const struct scaled *s, uint8_t datatype)
{
    const struct tag_value *v = &s->reading.value;
    int64_t                 unix_ms = 0;

    if (datatype == DATATYPE_DATE_TIME && read_time(v, &unix_ms))
        json_put_value(out, &(struct tag_value){ .kind = unix_ms < 0 ? TAG_VALUE_NONE : TAG_VALUE_INT, .integer = unix_ms });
    else if (v->kind == TAG_VALUE_JSON && !is_null(v) && !view_starts_with(v->text, VIEW("\"")))
        json_put_string(out, v->text);
    else
        scaled_write_value(s, out);
    return unix_ms >= 0;
}

static enum quality_code quality_of(const struct reading *r)
{
    if (r->quality == QUALITY_BAD)
        return CODE_BAD;
    return r->quality == QUALITY_GOOD && r->value.kind != TAG_VALUE_NONE ? CODE_GOOD : CODE_STALE;
}

uint64_t tag_alias(struct view device, struct view tag)
{
    uint64_t both = hash_mix(stable_hash(device), 0x9e3779b97f4a7c15u) ^ stable_hash(tag);

    return both & ((UINT64_C(1) << ALIAS_BITS) - 1);
}

uint64_t alias_in_birth(uint64_t alias, unsigned birth)
{
    assert(birth < BIRTHS_PER_NBIRTH);
    return alias | (uint64_t)birth << ALIAS_BITS;
}

uint64_t alias_without_birth(uint64_t wire_alias)
{
    return wire_alias & ~alias_in_birth(0, BIRTHS_PER_NBIRTH - 1);
}

void report_put_head(struct buffer *out, const struct report *r)
{
    put_le(out, REPORT_VERSION, 1);
    put_le(out, r->generation, 8);
    put_le(out, r->epoch, 8);
    put_le(out, r->layout, 8);
    put_le(out, r->is_online, 1);
    put_le_view(out, r->device, 4);
}

bool report_read(struct view bytes, struct report *out)
{
    struct cursor c = cursor_of(bytes);
    uint8_t       version = read_u8(&c);

    out->generation = read_le(&c, 8);
    out->epoch = read_le(&c, 8);
    out->layout = read_le(&c, 8);
    out->is_online = read_u8(&c) != 0;
    out->device = read_le_view(&c, 4);
    out->readings = c;
    return version == REPORT_VERSION && !cursor_failed(&c);
}

void report_put_reading(struct buffer *out, const struct tag *t, const struct scaled *s, uint8_t declared_type,
                        bool is_repeat, const char *description)
{
    const struct reading *r = &s->reading;
    const char           *unit = r->unit ? r->unit : t->unit;
    uint8_t               datatype = datatype_of(&r->value, declared_type);
    struct buffer         value = { 0 };
    bool                  fits = put_value(&value, s, datatype);

    put_le(out, (uint64_t)(r->ts_ms > 0 ? r->ts_ms : 0), 8);
    put_le(out, datatype, 1);
    put_le(out, fits ? quality_of(r) : CODE_BAD, 2);
    put_le(out, is_repeat, 1);
    put_le_view(out, view_of(t->name), 4);
    put_le_view(out, view_of(unit ? unit : ""), 4);
    put_le_view(out, view_of(description ? description : ""), 4);
    put_le_view(out, buffer_view(&value), 4);
    buffer_fini(&value);
}

bool report_next_reading(struct cursor *c, struct report_reading *out)
{
    out->ts_ms = read_le(c, 8);
    out->datatype = read_u8(c);
    out->quality = (uint16_t)read_le(c, 2);
    out->is_repeat = read_u8(c) != 0;
    out->name = read_le_view(c, 4);
    out->unit = read_le_view(c, 4);
    out->description = read_le_view(c, 4);
    out->value = read_le_view(c, 4);
    return !cursor_failed(c);
}
