/* codec.c - see codec.h. */
#include "bridge/devices/modbus/codec.h"

#include <math.h>
#include <stdlib.h>

#include "broker/lib/base/cursor.h"

enum function {
    READ_COILS = 1,
    READ_DISCRETE = 2,
    READ_HOLDING = 3,
    READ_INPUT = 4,
    WRITE_COIL = 5,
    WRITE_REGISTER = 6,
    WRITE_COILS = 15,
    WRITE_REGISTERS = 16,
    MASK_REGISTER = 22,
    IS_EXCEPTION = 0x80,
};

/* ---- tags ---- */

static bool wrong(const char **key, struct buffer *why, const char *name, const char *text)
{
    *key = name;
    buffer_append_view(why, view_of(text));
    return false;
}

enum tag_type modbus_type_of(const struct tag *t)
{
    enum tag_type type;

    if (tag_type_parse(t->type, &type))
        return type;
    return t->table >= MODBUS_COIL || t->bit >= 0 ? TAG_BOOL : TAG_U16;
}

static bool type_of(const struct tag *t, enum tag_type *type, const char **key, struct buffer *why)
{
    bool is_bit = t->table >= MODBUS_COIL;

    *type = modbus_type_of(t);
    if (t->type && (!tag_type_parse(t->type, type) || *type == TAG_U8 || *type == TAG_I8))
        return wrong(key, why, "type", "must be one of: u16 i16 u32 i32 u64 i64 f32 f64 bool string");
    if ((is_bit || t->bit >= 0) && *type != TAG_BOOL)
        return wrong(key, why, "type", "must be one of: bool");
    if (is_bit && t->bit >= 0)
        return wrong(key, why, "bit", "is for the tables holding and input");
    if (*type == TAG_STRING && (t->length < 1 || t->length > MODBUS_STRING_MAX))
        return wrong(key, why, "length", "a string needs a length from 1 to 246 bytes");
    if (*type != TAG_STRING && t->length > 0)
        return wrong(key, why, "length", "is for the type string");
    if (t->writable && (t->table == MODBUS_INPUT || t->table == MODBUS_DISCRETE))
        return wrong(key, why, "writable", "the tables input and discrete can only be read");
    return true;
}

bool modbus_point_of(const struct tag *t, struct modbus_point *out, const char **key, struct buffer *why)
{
    enum tag_type type;
    unsigned      count;
    char         *end;
    double        address = strtod(t->address, &end);

    if (!type_of(t, &type, key, why))
        return false;
    count = ((type == TAG_STRING ? (unsigned)t->length : tag_type_size(type)) + 1) / 2;
    if (end == t->address || *end || !(address >= 0 && address <= 65536 - count) || address != floor(address)) {
        *key = "address";
        buffer_printf(why, "must be a whole number from 0 to %u%s", 65536 - count,
                      address > 100000 ? "; a reference such as 400001 is the address 0 of the table holding" : "");
        return false;
    }
    *out = (struct modbus_point){ { (uint16_t)address, (uint16_t)count, (uint8_t)t->table }, (uint8_t)type };
    return true;
}

/* Where the i-th byte of a value, counted from the most significant, lies in its registers. A string keeps the order of
 * its registers. */
static size_t position_of(const struct tag *t, const struct modbus_point *p, size_t i)
{
    size_t word = t->byte_order & MODBUS_CDAB && p->type != TAG_STRING ? p->range.count - 1u - i / 2 : i / 2;

    return 2 * word + (i % 2 ^ (t->byte_order & MODBUS_BADC ? 1 : 0));
}

/* A string ends at its first NUL. With one character in each register, that would leave at most the first one. */
static struct reading read_string(struct view bytes)
{
    size_t len = strnlen(bytes.p, bytes.len);
    bool   is_cut = false, has_text_at[2] = { false, false };

    for (size_t i = 0; i < bytes.len; i++) {
        has_text_at[i % 2] |= bytes.p[i] != '\0';
        is_cut |= i > len && bytes.p[i] != '\0';
    }
    if (is_cut && has_text_at[0] != has_text_at[1])
        return reading_bad("wide_string");
    return (struct reading){ .value = { .kind = TAG_VALUE_STRING, .text = { bytes.p, len } } };
}

struct reading modbus_decode(const struct tag *t, const struct modbus_point *p, uint16_t first, struct view data,
                             char text[MODBUS_STRING_MAX])
{
    size_t         offset = (size_t)p->range.address - first;
    const uint8_t *bytes = (const uint8_t *)data.p;
    uint64_t       bits = 0;

    if (p->range.table >= MODBUS_COIL)
        return (struct reading){ .value = tag_value_from_bits(TAG_BOOL, bytes[offset / 8] >> offset % 8 & 1) };
    bytes += 2 * offset;
    if (p->type == TAG_STRING) {
        for (size_t i = 0; i < (size_t)t->length; i++)
            text[i] = (char)bytes[position_of(t, p, i)];
        return read_string((struct view){ text, (size_t)t->length });
    }
    for (size_t i = 0; i < 2 * (size_t)p->range.count; i++)
        bits = bits << 8 | bytes[position_of(t, p, i)];
    if (p->type == TAG_BOOL)
        bits = t->bit >= 0 ? bits >> t->bit & 1 : bits != 0;
    return (struct reading){ .value = tag_value_from_bits((enum tag_type)p->type, bits) };
}

/* ---- requests ---- */

static void put_word(struct modbus_pdu *pdu, unsigned word)
{
    pdu->bytes[pdu->len++] = (uint8_t)(word >> 8);
    pdu->bytes[pdu->len++] = (uint8_t)word;
}

static void begin_request(struct modbus_pdu *pdu, enum function function, uint16_t address)
{
    pdu->len = 1;
    pdu->bytes[0] = (uint8_t)function;
    put_word(pdu, address);
}

static const enum function read_functions[] = { READ_HOLDING, READ_INPUT, READ_COILS, READ_DISCRETE };

void modbus_encode_read(struct modbus_range range, struct modbus_pdu *out)
{
    begin_request(out, read_functions[range.table], range.address);
    put_word(out, range.count);
}

bool modbus_range_of_read(const struct modbus_pdu *request, struct modbus_range *out)
{
    const uint8_t *b = request->bytes;

    for (size_t table = 0; table < ARRAY_LEN(read_functions); table++) {
        if (b[0] == read_functions[table]) {
            *out = (struct modbus_range){ (uint16_t)(b[1] << 8 | b[2]), (uint16_t)(b[3] << 8 | b[4]), (uint8_t)table };
            return true;
        }
    }
    return false;
}

size_t modbus_data_size(struct modbus_range range)
{
    return range.table >= MODBUS_COIL ? ((size_t)range.count + 7) / 8 : 2 * (size_t)range.count;
}

static void encode_registers(const struct tag *t, const struct modbus_point *p, const struct tag_value *v,
                             struct modbus_pdu *out)
{
    size_t   size = 2 * (size_t)p->range.count;
    uint64_t bits = p->type == TAG_STRING ? 0 : tag_value_to_bits((enum tag_type)p->type, v);
    bool     is_multiple = p->range.count > 1 || t->write_function == MODBUS_WRITE_16;

    begin_request(out, is_multiple ? WRITE_REGISTERS : WRITE_REGISTER, p->range.address);
    if (is_multiple) {
        put_word(out, p->range.count);
        out->bytes[out->len++] = (uint8_t)size;
    }
    for (size_t i = 0; i < size; i++) {
        uint8_t *byte = &out->bytes[out->len + position_of(t, p, i)];

        if (p->type == TAG_STRING)
            *byte = i < v->text.len ? (uint8_t)v->text.p[i] : 0;
        else
            *byte = (uint8_t)(bits >> 8 * (size - 1 - i));
    }
    out->len = (uint8_t)(out->len + size);
}

/* A bit is set with a mask, because reading and writing its register could undo a change by the device. */
enum command_result modbus_encode_write(const struct tag *t, const struct modbus_point *p, const json_t *value,
                                        const struct rounding *rounding, struct modbus_pdu *out)
{
    struct tag_value    v;
    enum command_result result = tag_value_from_json(value, (enum tag_type)p->type, rounding, &v);

    if (result != COMMAND_OK)
        return result;
    if (p->type == TAG_STRING && v.text.len > (size_t)t->length)
        return COMMAND_OUT_OF_RANGE;
    if (p->range.table == MODBUS_COIL && t->write_function == MODBUS_WRITE_15) {
        begin_request(out, WRITE_COILS, p->range.address);
        put_word(out, 1);
        out->bytes[out->len++] = 1;
        out->bytes[out->len++] = v.truth;
    } else if (p->range.table == MODBUS_COIL) {
        begin_request(out, WRITE_COIL, p->range.address);
        put_word(out, v.truth ? 0xFF00 : 0);
    } else if (t->bit >= 0) {
        unsigned mask = 1u << (t->byte_order & MODBUS_BADC ? t->bit ^ 8 : t->bit);

        begin_request(out, MASK_REGISTER, p->range.address);
        put_word(out, ~mask);
        put_word(out, v.truth ? mask : 0);
    } else {
        encode_registers(t, p, &v, out);
    }
    return COMMAND_OK;
}

bool modbus_join_writes(struct modbus_pdu *request, const struct modbus_pdu *next)
{
    enum { COUNT = 4, SIZE = 5, DATA = 6 }; /* positions; the count has only a low byte */
    uint8_t       *a = request->bytes;
    const uint8_t *b = next->bytes;

    if (a[0] != WRITE_REGISTERS || b[0] != WRITE_REGISTERS || (a[1] << 8 | a[2]) + a[COUNT] != (b[1] << 8 | b[2]) ||
        a[SIZE] + b[SIZE] > MODBUS_STRING_MAX)
        return false;
    memcpy(a + request->len, b + DATA, b[SIZE]);
    request->len += b[SIZE];
    a[SIZE] += b[SIZE];
    a[COUNT] += b[COUNT];
    return true;
}

/* ---- answers ---- */

/* The bytes of the registers or bits that answer a read. */
static size_t data_size_of(const struct modbus_pdu *request)
{
    struct modbus_range range;

    return modbus_range_of_read(request, &range) ? modbus_data_size(range) : 0;
}

unsigned modbus_check_answer(const struct modbus_pdu *request, struct view answer, struct view *data)
{
    const uint8_t *bytes = (const uint8_t *)answer.p;
    uint8_t        function = request->bytes[0];
    size_t         size = data_size_of(request);
    size_t         echoed = function == MASK_REGISTER ? 7 : 5;

    if (answer.len == 2 && bytes[0] == (function | IS_EXCEPTION) && bytes[1] != 0)
        return bytes[1];
    if (function > READ_INPUT)
        return view_eq(answer, (struct view){ (const char *)request->bytes, echoed }) ? 0 : MODBUS_MALFORMED;
    if (answer.len != 2 + size || bytes[0] != function || bytes[1] != size)
        return MODBUS_MALFORMED;
    *data = view_skip(answer, 2);
    return 0;
}

bool modbus_may_be_own_answer(const struct modbus_pdu *request)
{
    struct view data;

    return modbus_check_answer(request, (struct view){ (const char *)request->bytes, request->len }, &data) == 0;
}

/* ---- frames ---- */

void modbus_put_tcp(struct buffer *out, uint16_t transaction, uint8_t unit, const struct modbus_pdu *pdu)
{
    const uint8_t head[] = { (uint8_t)(transaction >> 8), (uint8_t)transaction, 0, 0, 0, (uint8_t)(pdu->len + 1), unit };

    buffer_append(out, head, sizeof(head));
    buffer_append(out, pdu->bytes, pdu->len);
}

enum status modbus_take_tcp(struct view in, struct modbus_frame *out)
{
    struct cursor c = cursor_of(in);
    uint16_t      transaction = read_u16(&c), protocol = read_u16(&c), len = read_u16(&c);
    uint8_t       unit;

    if (cursor_failed(&c))
        return ST_AGAIN;
    if (protocol != 0 || len < 2 || len > MODBUS_PDU_MAX + 1)
        return ST_CORRUPT;
    if (cursor_left(&c) < len)
        return ST_AGAIN;
    unit = read_u8(&c);
    *out = (struct modbus_frame){ transaction, unit, read_bytes(&c, len - 1u), 6u + len };
    return ST_OK;
}

static uint16_t crc_of(const uint8_t *bytes, size_t len)
{
    unsigned crc = 0xFFFF;

    for (size_t i = 0; i < len; i++) {
        crc ^= bytes[i];
        for (int bit = 0; bit < 8; bit++)
            crc = crc & 1 ? crc >> 1 ^ 0xA001 : crc >> 1;
    }
    return (uint16_t)crc;
}

void modbus_put_rtu(struct buffer *out, uint8_t unit, const struct modbus_pdu *pdu)
{
    uint8_t  frame[MODBUS_PDU_MAX + 3] = { unit };
    uint16_t crc;

    memcpy(frame + 1, pdu->bytes, pdu->len);
    crc = crc_of(frame, 1u + pdu->len);
    frame[1 + pdu->len] = (uint8_t)crc;
    frame[2 + pdu->len] = (uint8_t)(crc >> 8);
    buffer_append(out, frame, 3u + pdu->len);
}

/* USB adapters and the kernel hide the pauses between frames, so the length comes from the content. */
bool modbus_find_rtu(struct view in, uint8_t unit, uint8_t function, struct modbus_frame *out)
{
    for (size_t at = 0; at + 5 <= in.len; at++) {
        const uint8_t *b = (const uint8_t *)in.p + at;
        size_t len = b[1] & IS_EXCEPTION ? 5 : function <= READ_INPUT ? 5u + b[2] : function == MASK_REGISTER ? 10 : 8;

        if (b[0] == unit && (b[1] & ~IS_EXCEPTION) == function && at + len <= in.len && crc_of(b, len) == 0) {
            *out = (struct modbus_frame){ .unit = unit, .pdu = { in.p + at + 1, len - 3 }, .len = at + len };
            return true;
        }
    }
    return false;
}

bool modbus_is_damaged_rtu(struct view in, uint8_t unit, const struct modbus_pdu *request)
{
    enum { FRAMING_BYTES = 5, NOISE_BYTES = 2, LOST_BYTES = 2 };
    const uint8_t *b = (const uint8_t *)in.p, function = request->bytes[0];

    if (function > READ_INPUT || in.len < FRAMING_BYTES || crc_of(b, in.len) == 0)
        return false;
    for (size_t at = 0; at <= NOISE_BYTES && at + FRAMING_BYTES <= in.len; at++) {
        bool is_exception = b[at] == unit && b[at + 1] == (function | IS_EXCEPTION);
        bool is_long_enough = in.len - at + LOST_BYTES >= FRAMING_BYTES + data_size_of(request);

        if (is_exception || (is_long_enough && (b[at] == unit || b[at + 1] == function)))
            return true;
    }
    return false;
}
