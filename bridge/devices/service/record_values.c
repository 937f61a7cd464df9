/* record_values.c - see record_values.h. */
#include "bridge/devices/service/record_values.h"

#include <math.h>
#include <stdlib.h>

#include "bridge/devices/model/quality.h"
#include "bridge/devices/model/wire.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"

static const char *const qualities[] = { "good", "uncertain", "bad" };

/* The readings of an answer, by the index of their tags. */
struct readings {
    struct cursor    *places;
    struct wire_words words; /* what the latest result of scale_reading() borrows from */
    struct buffer     scratch;
};

/* A driver answers in any order. If a tag was read again, the last reading counts. */
static void readings_init(struct readings *all, struct view answer, uint32_t count)
{
    struct cursor c = cursor_of(answer);

    *all = (struct readings){ .places = mem_zalloc(count * sizeof(*all->places)) };
    while (cursor_left(&c) > 0 && read_u8(&c) == ITEM_READING) {
        uint64_t index = read_le(&c, 4);

        if (index < count)
            all->places[index] = c;
        wire_read_reading(&c, &(struct reading){ 0 }, &all->words);
    }
}

static void readings_fini(struct readings *all)
{
    free(all->places);
    buffer_fini(&all->scratch);
}

static struct scaled scale_reading(struct readings *all, const struct tag *tags, uint32_t index)
{
    struct reading raw = reading_bad("no_answer");
    struct scaled  scaled;

    if (all->places[index].p)
        wire_read_reading(&all->places[index], &raw, &all->words);
    scaled = scaled_from_raw(&tags[index], &raw, &all->scratch);
    quality_judge(&tags[index], MODE_RUN, NULL, &scaled);
    return scaled;
}

struct signal signal_of_reading(const struct reading *r)
{
    struct signal s = { 0 };
    struct buffer json = { 0 };
    double        number;

    if (!r || r->quality != QUALITY_GOOD || r->value.kind == TAG_VALUE_NONE || r->value.kind == TAG_VALUE_JSON)
        return s;
    s.is_boolean = r->value.kind == TAG_VALUE_BOOL;
    if (tag_value_number(&r->value, &number)) {
        s.is_high = number != 0;
        s.is_whole = !s.is_boolean && fabs(number) < 0x1p53 && number == trunc(number);
        s.number = s.is_whole ? (int64_t)number : 0;
    } else {
        s.is_high = s.is_boolean ? r->value.truth : r->value.text.len > 0;
    }
    json_put_value(&json, &r->value);
    s.hash = hash_bytes_seeded(json.data, buffer_len(&json), 0) | 1;
    buffer_fini(&json);
    return s;
}

struct signal signal_of_answer(struct view answer, const struct tag *tags, uint32_t index, struct buffer *json)
{
    struct readings all;
    struct scaled   scaled;
    struct signal   s;

    readings_init(&all, answer, index + 1);
    scaled = scale_reading(&all, tags, index);
    s = signal_of_reading(&scaled.reading);
    if (json)
        scaled_write_value(&scaled, json);
    readings_fini(&all);
    return s;
}

void record_add_answer(struct buffer *all, struct view answer, const uint32_t *positions, uint32_t count)
{
    for (struct cursor c = cursor_of(answer); cursor_left(&c) > 0 && read_u8(&c) == ITEM_READING;) {
        uint64_t          index = read_le(&c, 4);
        struct reading    reading;
        struct wire_words words;

        wire_read_reading(&c, &reading, &words);
        if (index < count && !cursor_failed(&c))
            wire_put_reading(all, positions[index], &reading);
    }
}

static void begin_member(struct buffer *members, const char *name)
{
    buffer_append(members, ",", buffer_len(members) > 0);
    json_put_string(members, view_of(name));
    buffer_append(members, ":", 1);
}

/* Leaves out an empty object. */
static void end_object(struct buffer *out, const char *name, struct buffer *members)
{
    if (buffer_len(members) > 0)
        buffer_printf(out, ",\"%s\":{%.*s}", name, VIEW_ARG(buffer_view(members)));
    buffer_fini(members);
}

enum quality record_write_values(struct view answer, const struct tag *tags, uint32_t count, bool *is_bad,
                                 struct buffer *out)
{
    struct buffer            values = { 0 }, units = { 0 }, reasons = { 0 };
    struct readings          all;
    enum quality             worst = QUALITY_GOOD;

    readings_init(&all, answer, count);
    for (uint32_t i = 0; i < count; i++) {
        struct scaled         scaled = scale_reading(&all, tags, i);
        const struct reading *r = &scaled.reading;

        begin_member(&values, tags[i].name);
        scaled_write_value(&scaled, &values);
        if (r->unit || tags[i].unit) {
            begin_member(&units, tags[i].name);
            json_put_string(&units, view_of(r->unit ? r->unit : tags[i].unit));
        }
        if (r->quality != QUALITY_GOOD) {
            begin_member(&reasons, tags[i].name);
            json_put_string(&reasons, view_of(r->reason ? r->reason : qualities[r->quality]));
        }
        is_bad[i] = r->quality == QUALITY_BAD;
        worst = r->quality > worst ? r->quality : worst;
    }
    end_object(out, "values", &values);
    end_object(out, "units", &units);
    end_object(out, "reasons", &reasons);
    readings_fini(&all);
    return worst;
}

void record_write_quality(enum quality quality, struct buffer *out)
{
    buffer_printf(out, ",\"quality\":\"%s\"", qualities[quality]);
}
