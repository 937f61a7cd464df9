/* fuzz_modbus.c - answers of a Modbus device. The first six bytes choose the tag that was read, and the rest arrives on the line. */
#include <stdlib.h>

#include "bridge/devices/modbus/codec.h"
#include "broker/lib/base/cursor.h"
#include "broker/lib/expr/json_text.h"

/* What is read is JSON, and writing it gives the same registers again. */
static void check_answer(const struct tag *t, const struct modbus_point *p, const struct modbus_pdu *request,
                         struct view answer)
{
    struct modbus_pdu write;
    struct buffer     json = { 0 };
    struct tag_value  value;
    struct view       data;
    char              text[MODBUS_STRING_MAX];
    json_t           *parsed;

    if (modbus_check_answer(request, answer, &data) != 0)
        return;
    value = modbus_decode(t, p, p->range.address, data, text).value;
    json_put_value(&json, &value);
    parsed = json_text_read(buffer_view(&json), JSON_DECODE_ANY | JSON_TEXT_KEEP_NUMBERS, NULL);
    if (!parsed)
        abort();
    if (value.kind == TAG_VALUE_INT || value.kind == TAG_VALUE_UINT) {
        if (modbus_encode_write(t, p, parsed, NULL, &write) != COMMAND_OK ||
            memcmp(write.bytes + write.len - data.len, data.p, data.len) != 0)
            abort();
    } else {
        (void)!modbus_encode_write(t, p, parsed, NULL, &write);
    }
    json_decref(parsed);
    buffer_fini(&json);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t size)
{
    static const char *const types[] = { "u16", "i16", "u32", "i32", "u64", "i64", "f32", "f64", "bool", "string" };
    struct cursor            c = cursor_of((struct view){ (const char *)bytes, size });
    struct tag               t = { .address = "7", .type = types[read_u8(&c) % ARRAY_LEN(types)] };
    struct buffer            why = { 0 };
    struct modbus_point      point;
    struct modbus_pdu        request;
    struct modbus_frame      frame;
    struct view              line;
    const char              *key;
    uint8_t                  unit = read_u8(&c);

    t.table = read_u8(&c) % 4;
    t.byte_order = read_u8(&c) % 4;
    t.bit = read_u8(&c) % 17 - 1;
    t.length = read_u8(&c);
    line = read_bytes(&c, cursor_left(&c));
    if (modbus_point_of(&t, &point, &key, &why)) {
        modbus_encode_read(point.range, &request);
        if (modbus_take_tcp(line, &frame) == ST_OK)
            check_answer(&t, &point, &request, frame.pdu);
        if (modbus_find_rtu(line, unit, request.bytes[0], &frame))
            check_answer(&t, &point, &request, frame.pdu);
        else if (modbus_is_damaged_rtu(line, unit, &request) && line.len < 5)
            abort();
    }
    buffer_fini(&why);
    return 0;
}
