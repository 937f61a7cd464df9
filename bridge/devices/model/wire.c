/* wire.c - see wire.h. */
#include "bridge/devices/model/wire.h"

#include <stdlib.h>

#include "bridge/devices/model/scaled.h"
#include "bridge/devices/model/section.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

enum { HEAD_BYTES = 5, TEXT_MAX = 16 * MIB };
/* In the first byte of a reading, beside its kind and its quality. */
enum { FLAG_STALE = 0x08, FLAG_UNIT = 0x40, FLAG_GAP = 0x80 };

/* ---- frames ---- */

size_t wire_begin(struct buffer *out, enum wire_type type, uint32_t device)
{
    size_t begun = buffer_len(out);

    put_le(out, 0, 4);
    put_le(out, type, 1);
    put_le(out, device, 4);
    return begun;
}

void wire_end(struct buffer *out, size_t begun)
{
    (void)le_put((uint8_t *)out->data + out->start + begun, buffer_len(out) - begun - 4, 4);
}

enum status wire_take(struct buffer *in, struct wire_frame *out)
{
    struct cursor c = cursor_of(buffer_view(in));
    size_t        len = (size_t)read_le(&c, 4);

    if (cursor_failed(&c))
        return ST_AGAIN;
    if (len < HEAD_BYTES || len > WIRE_FRAME_MAX)
        return ST_CORRUPT;
    if (cursor_left(&c) < len)
        return ST_AGAIN;
    out->type = (enum wire_type)read_le(&c, 1);
    out->device = (uint32_t)read_le(&c, 4);
    out->body = cursor_of(read_bytes(&c, len - HEAD_BYTES));
    buffer_consume(in, 4 + len);
    return ST_OK;
}

/* ---- items ---- */

void wire_put_item(struct buffer *out, enum wire_item kind, uint32_t tag)
{
    put_le(out, kind | (uint64_t)tag << 8, 5);
}

static bool has_text(enum value_kind kind)
{
    return kind == TAG_VALUE_STRING || kind == TAG_VALUE_JSON;
}

static void put_word(struct buffer *out, const char *word)
{
    put_le_view(out, (struct view){ word ? word : "", word ? strnlen(word, WIRE_WORD_MAX) : 0 }, 1);
}

/* NULL: it is empty. */
static const char *read_word(struct cursor *c, char space[WIRE_WORD_MAX + 1])
{
    struct view word = read_le_view(c, 1);

    word.len = min_size(word.len, WIRE_WORD_MAX);
    memcpy(space, word.p, word.len);
    space[word.len] = '\0';
    return word.len ? space : NULL;
}

void wire_put_reading(struct buffer *out, uint32_t tag, const struct reading *r)
{
    enum value_kind kind = r->quality == QUALITY_BAD ? TAG_VALUE_NONE : r->value.kind;
    unsigned        flags = (r->is_stale ? FLAG_STALE : 0u) | (r->unit ? FLAG_UNIT : 0u) | (r->gap ? FLAG_GAP : 0u);

    if (has_text(kind) && r->value.text.len > TEXT_MAX) {
        wire_put_reading(out, tag, &(struct reading){ .quality = QUALITY_BAD, .reason = "too_large" });
        return;
    }
    wire_put_item(out, ITEM_READING, tag);
    put_le(out, kind | r->quality << 4 | flags, 1);
    put_le(out, r->ts_ms ? (uint64_t)r->ts_ms : clock_unix_ms(), 8);
    put_word(out, r->reason);
    if (r->unit)
        put_word(out, r->unit);
    if (has_text(kind))
        put_le_view(out, r->value.text.len ? r->value.text : VIEW(""), 4);
    else if (kind != TAG_VALUE_NONE)
        put_le(out, kind == TAG_VALUE_BOOL ? r->value.truth : r->value.natural, 8);
}

void wire_read_reading(struct cursor *c, struct reading *out, struct wire_words *words)
{
    unsigned flags = read_u8(c);

    *out = (struct reading){ .value.kind = (enum value_kind)(flags & 7),
                             .quality = (enum quality)min_u32(flags >> 4 & 3, QUALITY_BAD),
                             .ts_ms = (int64_t)read_le(c, 8),
                             .gap = flags & FLAG_GAP,
                             .is_stale = flags & FLAG_STALE };
    out->reason = read_word(c, words->reason);
    out->unit = flags & FLAG_UNIT ? read_word(c, words->unit) : NULL;
    if (has_text(out->value.kind))
        out->value.text = read_le_view(c, 4);
    else if (out->value.kind == TAG_VALUE_BOOL)
        out->value.truth = read_le(c, 8) != 0;
    else if (out->value.kind != TAG_VALUE_NONE)
        out->value.natural = read_le(c, 8);
}

static void put_singles(struct buffer *out, const double *values, size_t count)
{
    char *to;

    put_le(out, count * sizeof(float), 4);
    to = buffer_reserve(out, count * sizeof(float));
    for (size_t i = 0; i < count; i++)
        memcpy(to + i * sizeof(float), &(float){ (float)values[i] }, sizeof(float));
    buffer_commit(out, count * sizeof(float));
}

void wire_put_samples(struct buffer *out, uint32_t tag, const struct samples *s)
{
    wire_put_item(out, ITEM_SAMPLES, tag);
    put_le(out, s->index, 8);
    put_le(out, s->unix_ns ? (uint64_t)s->unix_ns : clock_unix_us() * 1000, 8);
    buffer_append(out, &s->rate, sizeof(s->rate));
    put_le(out, s->is_held, 1);
    put_le(out, s->is_single, 1);
    put_word(out, s->unit);
    if (s->is_single)
        put_singles(out, s->values, s->count);
    else
        put_le_view(out, (struct view){ s->count ? (const char *)s->values : "", s->count * sizeof(double) }, 4);
}

struct view wire_read_samples(struct cursor *c, struct samples *out, struct wire_words *words)
{
    uint64_t    rate;
    struct view values;

    *out = (struct samples){ .index = read_le(c, 8) };
    out->unix_ns = (int64_t)read_le(c, 8);
    rate = read_le(c, 8);
    memcpy(&out->rate, &rate, sizeof(rate));
    out->is_held = read_u8(c) != 0;
    out->is_single = read_u8(c) != 0;
    out->unit = read_word(c, words->unit);
    values = read_le_view(c, 4);
    out->count = values.len / (out->is_single ? sizeof(float) : sizeof(double));
    return values;
}

/* ---- notes: key | text, until an empty key ---- */

void wire_put_notes(struct buffer *out, json_t *notes)
{
    const char *key;
    json_t     *text;

    json_object_foreach(notes, key, text) {
        if (json_is_string(text)) {
            put_le_view(out, view_of(key), 4);
            put_le_view(out, view_of(json_string_value(text)), 4);
        }
    }
    put_le(out, 0, 4);
}

json_t *wire_read_notes(struct cursor *c)
{
    json_t *notes = json_object();

    for (struct view key; (key = read_le_view(c, 4)).len > 0;) {
        struct view text = read_le_view(c, 4);

        (void)json_object_setn_new_nocheck(notes, key.p, key.len, json_stringn_nocheck(text.p, text.len));
    }
    return notes;
}

enum command_result wire_put_write(struct buffer *out, const struct device_settings *s, uint32_t tag,
                                   const json_t *value)
{
    const struct tag   *t = &s->tags[tag];
    struct rounding     rounding = scaled_rounding(t);
    struct buffer       raw = { 0 };
    enum command_result result = scaled_to_raw(t, value, &raw);

    if (result == COMMAND_OK) {
        put_le_view(out, buffer_view(&raw), 4);
        put_le_view(out, (struct view){ (const char *)&rounding, tag_is_scaled(t) ? sizeof(rounding) : 0 }, 1);
        put_le(out, tag, 4);
    }
    buffer_fini(&raw);
    return result;
}

/* ---- settings ---- */

static void put_text(struct buffer *out, const char *text)
{
    put_le_varint(out, text ? strlen(text) + 1 : 0);
    if (text)
        buffer_append_view(out, view_of(text));
}

static char *read_text(struct cursor *c, struct conf_arena *arena)
{
    size_t size = (size_t)read_le_varint(c);

    return size ? conf_arena_text(arena, read_bytes(c, size - 1)) : NULL;
}

static size_t plain_size(enum conf_kind kind)
{
    return kind == CONF_KIND_NUMBER ? sizeof(double) : kind == CONF_KIND_BOOL ? sizeof(bool) : sizeof(int32_t);
}

static void put_keys(struct buffer *out, const struct conf_schema *table, const void *object, bool is_identity)
{
    for (const struct conf_row *k = table->rows; k < table->rows + table->count; k++) {
        const void *field;

        if (k->offset == KEY_HAS_NO_FIELD || (is_identity && k->type.applies_in_place))
            continue;
        field = (const char *)object + k->offset;
        if (k->kind == CONF_KIND_STRING || k->kind == CONF_KIND_SECRET) {
            put_text(out, *(const char *const *)field);
        } else if (k->kind == CONF_KIND_STRINGS) {
            const struct conf_strings *texts = field;

            put_le_varint(out, texts->count);
            for (size_t i = 0; i < texts->count; i++)
                put_text(out, texts->items[i]);
        } else if (k->kind == CONF_KIND_CHILD) {
            const void *section = *(const void *const *)field;

            put_le(out, section != NULL, 1);
            if (section)
                put_keys(out, k->sub(), section, is_identity);
        } else {
            buffer_append(out, field, plain_size(k->kind));
        }
    }
}

static void read_keys(struct cursor *c, struct conf_arena *arena, const struct conf_schema *table, void *object)
{
    for (const struct conf_row *k = table->rows; k < table->rows + table->count; k++) {
        void *field;

        if (k->offset == KEY_HAS_NO_FIELD)
            continue;
        field = (char *)object + k->offset;
        if (k->kind == CONF_KIND_STRING || k->kind == CONF_KIND_SECRET) {
            *(const char **)field = read_text(c, arena);
        } else if (k->kind == CONF_KIND_STRINGS) {
            struct conf_strings *texts = field;

            texts->count = min_size((size_t)read_le_varint(c), cursor_left(c));
            texts->items = conf_arena_alloc(arena, (texts->count + 1) * sizeof(char *));
            for (size_t i = 0; i < texts->count; i++)
                texts->items[i] = read_text(c, arena);
        } else if (k->kind != CONF_KIND_CHILD) {
            struct view bytes = read_bytes(c, plain_size(k->kind));

            memcpy(field, bytes.p, bytes.len);
        } else if (read_u8(c)) {
            *(void **)field = conf_arena_alloc(arena, k->sub()->size);
            read_keys(c, arena, k->sub(), *(void **)field);
        }
    }
}

void wire_put_device_identity(struct buffer *out, const struct device_settings *s)
{
    put_text(out, s->driver->name);
    put_keys(out, device_schema(), s, true);
}

void wire_put_tag_identity(struct buffer *out, const struct tag *t)
{
    put_keys(out, tag_schema(), t, true);
}

void wire_put_tags(struct buffer *out, const struct tag *tags, uint32_t count)
{
    put_le(out, count, 4);
    for (uint32_t i = 0; i < count; i++) {
        put_text(out, tags[i].name);
        put_keys(out, tag_schema(), &tags[i], false);
    }
}

struct tag *wire_read_tags(struct cursor *c, struct conf_arena *arena, uint32_t *count)
{
    struct tag *tags;

    *count = (uint32_t)read_le(c, 4);
    tags = mem_zalloc(max_size(*count, 1) * sizeof(*tags));
    for (uint32_t i = 0; i < *count; i++) {
        tags[i].name = read_text(c, arena);
        read_keys(c, arena, tag_schema(), &tags[i]);
    }
    return tags;
}

void wire_put_settings(struct buffer *out, const struct device_settings *s)
{
    put_text(out, s->name);
    put_keys(out, device_schema(), s, false);
    wire_put_tags(out, s->tags, s->tag_count);
    for (uint32_t i = 0; i < s->record_count; i++) { /* no driver reads these, but a reload compares them */
        put_text(out, s->records[i].name);
        put_keys(out, record_schema(), &s->records[i], false);
    }
}

struct device_settings *wire_read_settings(struct cursor *c, const struct driver *driver)
{
    struct device_settings *s = device_settings_new("", driver);

    s->name = read_text(c, &s->_arena);
    read_keys(c, &s->_arena, device_schema(), s);
    s->tags = wire_read_tags(c, &s->_arena, &s->tag_count);
    return s;
}
