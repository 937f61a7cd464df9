/* record_section.c - see record_section.h. */
#include "bridge/devices/model/record_section.h"

#include <jansson.h>

#include "broker/lib/mqtt/utf8.h"

enum { RECORD_NAME_MAX = 100, RECORD_TAGS_MAX = 1000 };

struct record_reader {
    struct key_reader       *keys;
    struct device_settings  *device;
    json_t                  *tag_indexes; /* by name */
    const struct conf_value *record;
};

/* Puts the tag at this position of the record's read_order, and returns its index. */
static uint32_t find_tag(const struct record_reader *r, const char *key, const char *name,
                         struct record_settings *record, size_t position)
{
    const json_t *found = json_object_get(r->tag_indexes, name);
    uint32_t      index = (uint32_t)json_integer_value(found);

    if (!found)
        keys_report(r->keys, r->record, key, "the device has no valid tag %.300s", name);
    else if (r->device->tags[index].window_ms)
        keys_report(r->keys, r->record, key, "the tag %s has a window, so it has no single value", name);
    else
        record->read_order[position] = r->device->tags[index];
    return record->read_indexes[position] = index;
}

static void find_tags(const struct record_reader *r, struct record_settings *record)
{
    size_t count = record->tags.count, total = RECORD_HANDSHAKE_TAGS + count;

    record->read_order = conf_arena_alloc(r->keys->arena, total * sizeof(*record->read_order));
    record->read_indexes = conf_arena_alloc(r->keys->arena, total * sizeof(*record->read_indexes));
    record->trigger_index = record->acknowledge_index = find_tag(r, "trigger", record->trigger, record, 1);
    if (record->acknowledge)
        record->acknowledge_index = find_tag(r, "acknowledge", record->acknowledge, record, 0);
    for (size_t i = 0; i < count; i++) {
        (void)find_tag(r, "tags", record->tags.items[i], record, RECORD_HANDSHAKE_TAGS + i);
        for (size_t k = 0; k < i; k++) {
            if (strcmp(record->tags.items[k], record->tags.items[i]) == 0)
                keys_report(r->keys, r->record, "tags", "names %.300s twice", record->tags.items[i]);
        }
    }
    while (record->key && record->key_position < count &&
           strcmp(record->tags.items[record->key_position], record->key) != 0)
        record->key_position++;
    if (record->key_position == count)
        keys_report(r->keys, r->record, "key", "must be one of the record's tags, and %.300s is not", record->key);
}

/* The acknowledgement of `a` would release the PLC before `b` is stored. */
static bool disturbs(const struct record_settings *a, const struct record_settings *b)
{
    return a->acknowledge && b->acknowledge &&
           (a->acknowledge_index == b->acknowledge_index || a->acknowledge_index == b->trigger_index);
}

/* Two such tags never differ, so no part would ever wait. */
static bool is_alias(const struct tag *a, const struct tag *b)
{
    return a != b && strcmp(a->address, b->address) == 0 && a->table == b->table && a->bit == b->bit;
}

static void check_acknowledge(const struct record_reader *r, const struct record_settings *record)
{
    const struct device_settings *s = r->device;

    if (!s->tags[record->acknowledge_index].writable)
        keys_report(r->keys, r->record, "acknowledge", "the tag %s lacks writable = true", record->acknowledge);
    if (is_alias(&s->tags[record->acknowledge_index], &s->tags[record->trigger_index]))
        keys_report(r->keys, r->record, "acknowledge", "the tag %s has the address of the trigger",
                    record->acknowledge);
    if (record->acknowledge_index == record->trigger_index && record->edge == EDGE_CHANGE)
        keys_report(r->keys, r->record, "edge", "must be rising, because the acknowledgement resets the trigger");
    for (const struct record_settings *other = s->records; other < s->records + s->record_count; other++) {
        if (disturbs(record, other) || disturbs(other, record))
            keys_report(r->keys, r->record, "acknowledge",
                        "the record %s shares a tag with this handshake; each needs its own acknowledgement",
                        other->name);
    }
}

static bool read_record(const struct record_reader *r, const char *name, struct record_settings *out)
{
    unsigned before = r->keys->problems;

    *out = (struct record_settings){};
    keys_set_defaults(record_schema(), out);
    out->name = conf_arena_text(r->keys->arena, view_of(name));
    if (!*name || strlen(name) > RECORD_NAME_MAX || strpbrk(name, "/+#") || !utf8_valid(view_of(name), true))
        keys_report(r->keys, r->record, "", "a record's name has at most %d bytes, and no /, + or #", RECORD_NAME_MAX);
    keys_read(r->keys, record_schema(), r->record, NULL, out);
    if (r->keys->problems == before && (out->tags.count == 0 || out->tags.count > RECORD_TAGS_MAX))
        keys_report(r->keys, r->record, "tags", "must name 1 to %d tags", RECORD_TAGS_MAX);
    if (r->keys->problems == before)
        find_tags(r, out);
    if (r->keys->problems == before && out->acknowledge)
        check_acknowledge(r, out);
    return r->keys->problems == before;
}

void record_section_read(struct key_reader *keys, const struct conf_value *device, struct device_settings *s)
{
    const struct conf_value *all = conf_value_get(device, VIEW("records"));
    struct record_reader     r = { .keys = keys, .device = s };
    const char              *outer = keys->prefix;
    char                     prefix[700];

    if (all && all->type != CONF_V_OBJECT)
        keys_report(keys, device, "records", "must have the form records.NAME { trigger, tags, acknowledge }");
    if (!all || all->type != CONF_V_OBJECT)
        return;
    r.tag_indexes = json_object();
    for (uint32_t i = 0; i < s->tag_count; i++)
        (void)json_object_set_new(r.tag_indexes, s->tags[i].name, json_integer(i));
    s->records = conf_arena_alloc(keys->arena, (all->count + 1) * sizeof(*s->records));
    keys->prefix = prefix;
    for (uint32_t i = 0; i < all->count; i++) {
        struct record_settings *record = &s->records[s->record_count];

        (void)snprintf(prefix, sizeof(prefix), "%srecords.%.300s.", outer, all->keys[i]);
        r.record = all->items[i];
        if (!read_record(&r, all->keys[i], record))
            continue;
        s->tags[record->trigger_index].is_handshake = s->tags[record->acknowledge_index].is_handshake = true;
        s->record_count++;
    }
    keys->prefix = outer;
    json_decref(r.tag_indexes);
}
