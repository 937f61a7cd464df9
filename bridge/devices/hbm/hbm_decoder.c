/* hbm_decoder.c - see hbm_decoder.h. */
#include "bridge/devices/hbm/hbm_decoder.h"

#include <math.h>
#include <stdio.h>

#include "bridge/devices/big_endian.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/text/unicode.h"

enum { BLOCK_DATA = 1, BLOCK_META = 2, META_JSON = 1, BLOCK_MAX = 4 * MIB, AVAILABLE_MAX = 10000 };
enum { NTP_STAMP_SIZE = 8, SAMPLES_AT_ONCE = 2048 };

struct hbm_value_type {
    const char *name;
    uint8_t     size;
    bool        is_float, is_signed;
};

static const struct hbm_value_type value_types[] = {
    { "real32", 4, true, true }, { "real64", 8, true, true }, { "s32", 4, false, true },
    { "s64", 8, false, true },   { "u32", 4, false, false },  { "u64", 8, false, false },
};

void hbm_decoder_init(struct hbm_decoder *d, struct hbm_signal *signals, size_t count,
                      const struct hbm_listener *listener, void *arg)
{
    *d = (struct hbm_decoder){
        .signals = signals, .signal_count = count, .listener = listener, .arg = arg, .available = json_object()
    };
    for (size_t i = 0; i < count; i++)
        signals[i].number = 0;
}

void hbm_decoder_fini(struct hbm_decoder *d)
{
    json_decref(d->init);
    json_decref(d->available);
}

static struct view text_at(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));

    return view_of(text ? text : "");
}

static struct hbm_signal *signal_with_number(const struct hbm_decoder *d, uint32_t number)
{
    for (size_t i = 0; number != 0 && i < d->signal_count; i++) {
        if (d->signals[i].number == number)
            return &d->signals[i];
    }
    return NULL;
}

static struct hbm_signal *signal_with_id(const struct hbm_decoder *d, const json_t *id)
{
    for (size_t i = 0; json_is_string(id) && i < d->signal_count; i++) {
        if (strcmp(d->signals[i].id, json_string_value(id)) == 0)
            return &d->signals[i];
    }
    return NULL;
}

static int64_t unix_time_of(struct hbm_decoder *d, const struct hbm_signal *s, uint64_t stamp)
{
    int64_t ns;

    if (hbm_clock_to_unix(&s->_clock, stamp, &ns))
        return ns;
    if (!d->_has_relative_origin)
        d->_relative_origin_ns = d->_now_ns - ns;
    d->_has_relative_origin = true;
    return ns + d->_relative_origin_ns > 0 ? ns + d->_relative_origin_ns : 0;
}

/* ---- samples ---- */

static uint64_t read_word(struct cursor *c, const struct hbm_signal *s, unsigned size)
{
    return s->_is_big_endian ? read_be(c, size) : read_le(c, size);
}

/* No measurement exceeds the integer types. One such sample would ruin the figures of its window. */
static double measured(double x)
{
    return fabs(x) <= 0x1p64 ? x : NAN;
}

static double read_value(struct cursor *c, const struct hbm_signal *s)
{
    uint64_t bits = read_word(c, s, s->_type->size);

    if (s->_type->is_float)
        return measured(s->_type->size == 4 ? float_of_bits((uint32_t)bits) : double_of_bits(bits));
    if (!s->_type->is_signed)
        return (double)bits;
    return s->_type->size == 4 ? (double)(int32_t)bits : (double)(int64_t)bits;
}

static void read_values(struct cursor *c, const struct hbm_signal *s, double *values, size_t count)
{
    if (s->_type->is_float && s->_type->size == sizeof(float) && !s->_is_big_endian) { /* as QuantumX sends them */
        const uint8_t *bytes = (const uint8_t *)read_bytes(c, count * sizeof(float)).p;

        for (size_t i = 0; i < count; i++)
            values[i] = measured(float_of_bits((uint32_t)le_get(bytes + i * sizeof(float), sizeof(float))));
        return;
    }
    for (size_t i = 0; i < count; i++)
        values[i] = read_value(c, s);
}

/* The long form has the era before the short one, and a finer fraction behind it. */
static int64_t read_stamp(struct hbm_decoder *d, const struct hbm_signal *s, struct cursor *c)
{
    size_t   padding = (s->_stamp_size - (size_t)NTP_STAMP_SIZE) / 2;
    uint64_t stamp;

    (void)read_bytes(c, padding);
    stamp = read_word(c, s, NTP_STAMP_SIZE);
    (void)read_bytes(c, padding);
    return unix_time_of(d, s, stamp);
}

static void take_samples(struct hbm_decoder *d, struct hbm_signal *s, struct cursor *c)
{
    double values[SAMPLES_AT_ONCE];

    if (s->_stamps_blocks)
        hbm_timeline_set_time(&s->timeline, read_stamp(d, s, c));
    else if (s->_has_stamp || !hbm_timeline_has_time(&s->timeline))
        hbm_timeline_set_time(&s->timeline, s->_has_stamp ? s->_stamp_ns : d->_now_ns);
    s->_has_stamp = false;
    while (cursor_left(c) > 0) {
        struct samples samples = { .index = s->timeline.next_index,
                                   .rate = s->timeline.rate,
                                   .values = values,
                                   .is_single = s->_type->is_float && s->_type->size == sizeof(float),
                                   .count = min_size(cursor_left(c) / s->_type->size, SAMPLES_AT_ONCE) };

        samples.unix_ns = hbm_timeline_advance(&s->timeline, samples.count);
        read_values(c, s, values, samples.count);
        d->listener->samples(d->arg, s, &samples);
    }
}

static bool has_whole_values(const struct hbm_signal *s, size_t size)
{
    if (s->_stamps_values)
        return size % (size_t)(s->_stamp_size + s->_type->size) == 0;
    if (s->_stamps_blocks)
        return size >= s->_stamp_size && (size - s->_stamp_size) % s->_type->size == 0;
    return size % s->_type->size == 0;
}

static bool take_data(struct hbm_decoder *d, struct hbm_signal *s, struct view bytes)
{
    struct cursor c = cursor_of(bytes);

    if (!s->_type || (!s->_stamps_values && s->timeline.rate == 0)) {
        d->listener->failed(d->arg, s, "unsupported_signal");
        return true;
    }
    if (!has_whole_values(s, bytes.len)) {
        (void)snprintf(d->error, sizeof(d->error), "a block of the signal %s ends within a value", s->id);
        return false;
    }
    if (!s->_stamps_values && bytes.len > (s->_stamps_blocks ? s->_stamp_size : 0u))
        take_samples(d, s, &c);
    while (s->_stamps_values && cursor_left(&c) > 0) {
        int64_t unix_ns = read_stamp(d, s, &c);
        double  value = read_value(&c, s);

        d->listener->samples(d->arg, s, &(struct samples){ .values = &value, .count = 1, .unix_ns = unix_ns });
    }
    return true;
}

/* ---- metadata of a signal ---- */

static void take_subscription(struct hbm_decoder *d, uint32_t number, const json_t *id)
{
    struct hbm_signal *earlier = signal_with_number(d, number), *s = signal_with_id(d, id);

    if (earlier)
        earlier->number = 0;
    if (!s)
        return;
    *s = (struct hbm_signal){ .id = s->id, .number = number, .timeline = s->timeline, ._clock = d->_clock };
    hbm_timeline_interrupt(&s->timeline);
}

static void take_format(struct hbm_signal *s, const json_t *params)
{
    const json_t *stamp = json_object_get(params, json_object_get(params, "timeStamp") ? "timeStamp" : "time");
    json_int_t    stamp_size = stamp ? json_integer_value(json_object_get(stamp, "size")) : NTP_STAMP_SIZE;
    struct view   pattern = text_at(params, "pattern"), endian = text_at(params, "endian");

    s->_type = NULL;
    s->_is_big_endian = view_eq_str(endian, "big");
    s->_stamps_values = view_eq_str(pattern, "TV");
    s->_stamps_blocks = view_eq_str(pattern, "TB");
    s->_stamp_size = (uint8_t)stamp_size;
    if (!s->_is_big_endian && !view_eq_str(endian, "little"))
        return;
    if (s->_stamps_values || s->_stamps_blocks
            ? stamp_size != NTP_STAMP_SIZE && stamp_size != 2 * (json_int_t)NTP_STAMP_SIZE
            : !view_eq_str(pattern, "V"))
        return;
    for (size_t i = 0; i < ARRAY_LEN(value_types); i++) {
        if (view_eq_str(text_at(params, "valueType"), value_types[i].name))
            s->_type = &value_types[i];
    }
}

static bool take_time(struct hbm_decoder *d, struct hbm_clock *clock, const json_t *params, uint64_t *stamp)
{
    if (hbm_clock_read(clock, params) && hbm_clock_read_stamp(clock, json_object_get(params, "stamp"), stamp))
        return true;
    (void)snprintf(d->error, sizeof(d->error), "a time is not an NTP time, or its epoch is not a date");
    return false;
}

static bool take_signal_meta(struct hbm_decoder *d, struct hbm_signal *s, struct view method, const json_t *params)
{
    uint64_t stamp;

    if (view_eq_str(method, "data")) {
        take_format(s, params);
    } else if (view_eq_str(method, "signalRate")) {
        hbm_timeline_set_rate(&s->timeline, hbm_rate_read(params));
    } else if (view_eq_str(method, "unit")) {
        (void)snprintf(s->unit, sizeof(s->unit), "%s", text_at(params, "unit").p);
        unicode_repair(s->unit);
    } else if (view_eq_str(method, "unsubscribe")) {
        s->number = 0;
        d->listener->failed(d->arg, s, "signal_unavailable");
    } else if (view_eq_str(method, "time")) {
        if (!take_time(d, &s->_clock, params, &stamp))
            return false;
        s->_stamp_ns = unix_time_of(d, s, stamp);
        s->_has_stamp = true;
    }
    return true;
}

/* ---- metadata of the stream ---- */

static void take_offer(struct hbm_decoder *d, const json_t *ids)
{
    for (size_t i = 0; i < json_array_size(ids) && json_object_size(d->available) < AVAILABLE_MAX; i++)
        (void)json_object_set_new(d->available, json_string_value(json_array_get(ids, i)), json_true());
}

static void take_withdrawal(struct hbm_decoder *d, const json_t *ids, bool ends_subscription)
{
    for (size_t i = 0; i < json_array_size(ids); i++) {
        struct hbm_signal *s = signal_with_id(d, json_array_get(ids, i));

        if (ends_subscription)
            (void)json_object_del(d->available, json_string_value(json_array_get(ids, i)));
        if (s && ends_subscription)
            s->number = 0;
        if (s)
            d->listener->failed(d->arg, s, "signal_unavailable");
    }
}

static bool take_stream_meta(struct hbm_decoder *d, struct view method, json_t *params)
{
    uint64_t stamp;

    if (view_eq_str(method, "init") && !d->init) {
        d->init = json_incref(params);
    } else if (view_eq_str(method, "available")) {
        take_offer(d, params);
    } else if (view_eq_str(method, "unavailable") || view_eq_str(method, "disconnect")) {
        take_withdrawal(d, params, view_eq_str(method, "unavailable"));
    } else if (view_eq_str(method, "error")) {
        (void)snprintf(d->error, sizeof(d->error), "the device reports: %s", text_at(params, "message").p);
        unicode_repair(d->error);
    } else if (view_eq_str(method, "time")) {
        return take_time(d, &d->_clock, params, &stamp);
    }
    return true;
}

static bool take_meta(struct hbm_decoder *d, uint32_t number, struct view bytes)
{
    struct cursor      c = cursor_of(bytes);
    struct hbm_signal *s = signal_with_number(d, number);
    json_t            *message, *params;
    struct view        method;
    bool               ok = true;

    if (read_u32(&c) != META_JSON)
        return true;
    message = json_loadb((const char *)c.p, cursor_left(&c), JSON_DISABLE_EOF_CHECK, NULL);
    if (!message) {
        (void)snprintf(d->error, sizeof(d->error), "the metadata is not JSON");
        return false;
    }
    method = text_at(message, "method");
    params = json_object_get(message, "params");
    if (number != 0 && view_eq_str(method, "subscribe"))
        take_subscription(d, number, json_array_get(params, 0));
    else if (number == 0 || view_eq_str(method, "disconnect"))
        ok = take_stream_meta(d, method, params);
    else if (s)
        ok = take_signal_meta(d, s, method, params);
    json_decref(message);
    return ok;
}

/* ---- blocks ---- */

enum status hbm_decode(struct hbm_decoder *d, struct buffer *in, int64_t now_unix_ns)
{
    d->_now_ns = now_unix_ns;
    for (;;) {
        struct cursor      c = cursor_of(buffer_view(in));
        uint32_t           header = read_u32(&c), type = header >> 28, number = header & 0xFFFFF;
        uint32_t           size = header >> 20 & 0xFF ? header >> 20 & 0xFF : read_u32(&c);
        struct hbm_signal *s = signal_with_number(d, number);
        struct view        bytes;

        if (cursor_failed(&c))
            return ST_OK;
        if ((type != BLOCK_DATA && type != BLOCK_META) || size > BLOCK_MAX) {
            (void)snprintf(d->error, sizeof(d->error),
                           "this is not the DAQ Stream Protocol 1.2; openDAQ and WebSocket streams are not supported");
            return ST_CORRUPT;
        }
        bytes = read_bytes(&c, size);
        if (cursor_failed(&c))
            return ST_OK;
        if (type == BLOCK_META ? !take_meta(d, number, bytes) : s && !take_data(d, s, bytes))
            return ST_CORRUPT;
        buffer_consume(in, buffer_len(in) - cursor_left(&c));
    }
}
