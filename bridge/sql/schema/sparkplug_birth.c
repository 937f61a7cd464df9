/* sparkplug_birth.c - Sparkplug's topics, and the index of a birth. */
#include "bridge/sql/schema/sparkplug_birth.h"

#include <stdatomic.h>
#include <stdlib.h>

#include "bridge/sql/schema/schema.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/fnv.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"

enum { INDEX_VERSION = 1, SINCE_AT = 1, COUNT_AT = 9, HEAD_BYTES = 13, ENTRY_BYTES = 16 };

enum { DECODED_MAX_BYTES = 128 * 1024 * 1024 }; /* memory for decoding one birth */

constexpr size_t STORED_MAX_BYTES = 512 * KIB; /* of a row in a replicated table */

/* ---- topics ---- */

/* Removes the last level from *topic and returns it. */
static struct view take_last_level(struct view *topic)
{
    const char *slash = topic->len ? memrchr(topic->p, '/', topic->len) : NULL;
    struct view level = slash ? view_skip(*topic, (size_t)(slash - topic->p) + 1) : *topic;

    topic->len = slash ? (size_t)(slash - topic->p) : 0;
    return level;
}

/* NAMESPACE/GROUP/TYPE/NODE[/DEVICE]. As in EMQX, any namespace counts; behind a prefix only spBv1.0 does. */
static bool find_message_type(struct view topic, bool of_device, struct view *type)
{
    struct view name_space;

    if (of_device)
        (void)take_last_level(&topic);
    (void)take_last_level(&topic);
    *type = take_last_level(&topic);
    if (type->len < 4 || type->p[0] != (of_device ? 'D' : 'N'))
        return false;
    (void)take_last_level(&topic);
    name_space = take_last_level(&topic);
    if (topic.len == 0 ? name_space.len == 0 : !view_eq(name_space, VIEW("spBv1.0")))
        return false;
    *type = view_skip(*type, 1);
    return view_eq(*type, VIEW("BIRTH")) || view_eq(*type, VIEW("DATA")) || view_eq(*type, VIEW("CMD"));
}

static bool message_type(struct view topic, struct view *type)
{
    return topic.len > 0 && topic.p[0] != '$' &&
           (find_message_type(topic, true, type) || find_message_type(topic, false, type));
}

bool sparkplug_is_birth_topic(struct view topic)
{
    struct view type;

    /* Every message passes here, and few topics have this letter. */
    return memchr(topic.p, 'H', topic.len) && message_type(topic, &type) && view_eq(type, VIEW("BIRTH"));
}

bool sparkplug_birth_topic(struct view topic, struct buffer *out)
{
    struct view type;
    size_t      before;

    if (!message_type(topic, &type) || view_eq(type, VIEW("BIRTH")))
        return false;
    before = (size_t)(type.p - topic.p);
    buffer_append(out, topic.p, before);
    buffer_append_view(out, VIEW("BIRTH"));
    buffer_append_view(out, view_skip(topic, before + type.len));
    return true;
}

/* ---- the index ---- */

struct entry {
    uint64_t key;
    uint32_t name_at;
    uint16_t name_len;
    uint8_t  datatype;
    bool     is_alias;
};

static uint64_t key_of_name(struct view name)
{
    return fnv_add(FNV_BASIS, name);
}

static int compare_keys(const struct entry *a, const struct entry *b)
{
    if (a->is_alias != b->is_alias)
        return a->is_alias ? 1 : -1;
    return (a->key > b->key) - (a->key < b->key);
}

/* Of metrics with the same key the later one comes first, because it is the one that counts in EMQX. */
static int compare_entries(const void *left, const void *right)
{
    const struct entry *a = left, *b = right;
    int                 order = compare_keys(a, b);

    return order ? order : (a->name_at < b->name_at) - (a->name_at > b->name_at);
}

static bool alias_of(const struct value *metric, uint64_t *out)
{
    const struct value *alias = map_find(metric, VIEW("alias"));

    return alias && integer_to_unsigned(alias, out);
}

static bool name_of(const struct value *metric, struct view *out)
{
    const struct value *name = map_find(metric, VIEW("name"));

    if (!name || name->type != VALUE_STRING || name->string.len == 0 || name->string.len > UINT16_MAX)
        return false;
    *out = name->string;
    return true;
}

uint64_t sparkplug_metric_key(uint64_t outer_key, const struct value *metric)
{
    struct view name = VIEW("");
    uint8_t     outer[sizeof(outer_key)];

    (void)le_put(outer, outer_key, sizeof(outer));
    (void)name_of(metric, &name);
    return fnv_add(fnv_add(FNV_BASIS, (struct view){ (const char *)outer, sizeof(outer) }), name);
}

static uint8_t datatype_of(const struct value *metric)
{
    const struct value *type = map_find(metric, VIEW("datatype"));

    return type && type->type == VALUE_INT && type->number <= UINT8_MAX ? (uint8_t)type->number : 0;
}

/* Appends an entry for each member of the metrics' templates, at any depth. */
static void collect_members(const struct value *metrics, uint64_t outer_key, struct buffer *entries)
{
    for (size_t i = 0; i < metrics->count; i++) {
        const struct value *metric = &metrics->items[i], *instance = map_find(metric, VIEW("template_value"));
        const struct value *members = instance ? map_find(instance, VIEW("metrics")) : nullptr;
        struct entry        entry = { .key = sparkplug_metric_key(outer_key, metric), .datatype = datatype_of(metric) };

        if (outer_key)
            buffer_append(entries, &entry, sizeof(entry));
        if (members)
            collect_members(members, entry.key, entries);
    }
}

static size_t collect_entries(const struct value *metrics, struct entry *entries, struct buffer *names)
{
    size_t count = 0;

    for (size_t i = 0; i < metrics->count; i++) {
        const struct value *metric = &metrics->items[i];
        struct entry        entry = { .name_at = (uint32_t)buffer_len(names) };
        struct view         name;

        if (!name_of(metric, &name))
            continue;
        buffer_append_view(names, name);
        entry.name_len = (uint16_t)name.len;
        entry.datatype = datatype_of(metric);
        entry.key = key_of_name(name);
        entries[count++] = entry;
        entry.is_alias = alias_of(metric, &entry.key);
        if (entry.is_alias)
            entries[count++] = entry;
    }
    return count;
}

static void write_index(const struct value *payload, uint64_t since_ms, struct buffer *out)
{
    const struct value *metrics = map_find(payload, VIEW("metrics"));
    struct buffer       names = { 0 }, members = { 0 };
    struct entry       *entries;
    size_t              count;

    if (!metrics || metrics->type != VALUE_LIST || metrics->count == 0)
        return;
    collect_members(metrics, 0, &members);
    entries = mem_alloc(2 * metrics->count * sizeof(*entries) + buffer_len(&members));
    count = collect_entries(metrics, entries, &names);
    if (count > 0 && buffer_len(&members) > 0 &&
        HEAD_BYTES + (count + buffer_len(&members) / sizeof(*entries)) * ENTRY_BYTES + buffer_len(&names) <=
            STORED_MAX_BYTES) {
        memcpy(entries + count, buffer_view(&members).p, buffer_len(&members));
        count += buffer_len(&members) / sizeof(*entries);
    }
    qsort(entries, count, sizeof(*entries), compare_entries);
    if (count > 0) {
        put_le(out, INDEX_VERSION, 1);
        put_le(out, since_ms, 8);
        put_le(out, count, 4);
        for (size_t i = 0; i < count; i++) {
            put_le(out, entries[i].key, 8);
            put_le(out, entries[i].name_at, 4);
            put_le(out, entries[i].name_len, 2);
            put_le(out, entries[i].datatype, 1);
            put_le(out, entries[i].is_alias, 1);
        }
        buffer_append_view(out, buffer_view(&names));
    }
    buffer_fini(&names);
    buffer_fini(&members);
    free(entries);
}

bool sparkplug_index_write(const struct message *birth, struct buffer *out, char *error, size_t error_size)
{
    struct eval  e;
    struct value payload;
    bool         is_decoded;

    eval_begin(&e, error, error_size);
    e.allowed = DECODED_MAX_BYTES;    /* the size of a compressed birth says nothing */
    is_decoded = sparkplug_read_payload(&e, message_payload(birth), &payload);
    if (is_decoded)
        write_index(&payload, message_published_unix_ms(birth), out);
    eval_end(&e);
    return is_decoded;
}

bool sparkplug_index_has_same_metrics(struct view a, struct view b)
{
    return a.len == b.len && (a.len < HEAD_BYTES || view_eq(view_skip(a, COUNT_AT), view_skip(b, COUNT_AT)));
}

static struct entry entry_at(struct view index, size_t i)
{
    const uint8_t *p = (const uint8_t *)index.p + HEAD_BYTES + i * ENTRY_BYTES;

    return (struct entry){ le_get(p, 8), (uint32_t)le_get(p + 8, 4), (uint16_t)le_get(p + 12, 2), p[14], p[15] != 0 };
}

/* An index can come from an archive, so its sizes are checked. */
static bool find_entry(struct view index, const struct entry *wanted, struct sparkplug_metric *out)
{
    size_t       count, low = 0;
    struct view  names;
    struct entry found;

    if (index.len < HEAD_BYTES || index.p[0] != INDEX_VERSION)
        return false;
    count = (size_t)le_get((const uint8_t *)index.p + COUNT_AT, 4);
    if (count > (index.len - HEAD_BYTES) / ENTRY_BYTES)
        return false;
    for (size_t high = count; low < high;) {
        size_t middle = low + (high - low) / 2;

        found = entry_at(index, middle);
        if (compare_keys(&found, wanted) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    if (low == count)
        return false;
    found = entry_at(index, low);
    names = view_skip(index, HEAD_BYTES + count * ENTRY_BYTES);
    if (compare_keys(&found, wanted) != 0 || (size_t)found.name_at + found.name_len > names.len)
        return false;
    *out = (struct sparkplug_metric){ { names.p + found.name_at, found.name_len }, found.datatype };
    return true;
}

bool sparkplug_index_find(struct view index, const struct value *metric, struct sparkplug_metric *out)
{
    struct entry wanted = { .is_alias = true };
    struct view  name;

    if (alias_of(metric, &wanted.key) && find_entry(index, &wanted, out))
        return true;
    return name_of(metric, &name) && find_entry(index, &(struct entry){ .key = key_of_name(name) }, out) &&
           view_eq(out->name, name);
}

uint8_t sparkplug_index_member_type(struct view index, uint64_t key)
{
    struct sparkplug_metric found;

    return find_entry(index, &(struct entry){ .key = key }, &found) ? found.datatype : 0;
}

/* ---- shared copies ---- */

struct sparkplug_index {
    atomic_uint refs;
    size_t      len;
    char        bytes[];
};

struct sparkplug_index *sparkplug_index_new(struct view bytes)
{
    struct sparkplug_index *index;

    if (bytes.len == 0)
        return NULL;
    index = mem_alloc(sizeof(*index) + bytes.len);
    atomic_init(&index->refs, 1);
    index->len = bytes.len;
    memcpy(index->bytes, bytes.p, bytes.len);
    return index;
}

struct sparkplug_index *sparkplug_index_ref(struct sparkplug_index *index)
{
    if (index)
        atomic_fetch_add_explicit(&index->refs, 1, memory_order_relaxed);
    return index;
}

void sparkplug_index_unref(struct sparkplug_index *index)
{
    if (index && atomic_fetch_sub_explicit(&index->refs, 1, memory_order_acq_rel) == 1)
        free(index);
}

struct view sparkplug_index_bytes(const struct sparkplug_index *index)
{
    return index ? (struct view){ index->bytes, index->len } : VIEW("");
}

uint64_t sparkplug_index_since_ms(const struct sparkplug_index *index)
{
    return index && index->len >= HEAD_BYTES ? le_get((const uint8_t *)index->bytes + SINCE_AT, 8) : 0;
}
