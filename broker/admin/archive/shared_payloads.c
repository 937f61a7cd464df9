/* shared_payloads.c - see shared_payloads.h. */
#include "broker/admin/archive/shared_payloads.h"

#include <openssl/sha.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/core/limits/memory_budget.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"

constexpr size_t   SHARED_MIN_BYTES = 128; /* of base64 */
constexpr size_t   ENTRY_BYTES = 112;      /* of the writer's map, with the allocator's overhead */
constexpr unsigned MEMORY_PARTS = 16;
constexpr uint64_t MEMORY_MAX_BYTES = (uint64_t)128 * MIB;

/* NULL: the line is of another kind. */
static json_t *queued_message_of(const json_t *line)
{
    static const char *const kinds[] = { "message", "group_message", "collection_message" };

    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        if (json_object_get(line, kinds[i]))
            return json_object_get(line, kinds[i]);
    }
    return nullptr;
}

void shared_payloads_pack(struct payload_writer *w, json_t *line)
{
    json_t     *message = queued_message_of(line);
    struct view payload = json_view_at(message, "payload");
    uint8_t     digest[SHA256_DIGEST_LENGTH];
    struct view name = { (const char *)digest, sizeof(digest) };
    size_t      id;

    if (payload.len < SHARED_MIN_BYTES)
        return;
    (void)SHA256((const uint8_t *)payload.p, payload.len, digest);
    id = (size_t)name_map_get(&w->ids, name);
    if (id > 0) {
        (void)json_object_del(message, "payload");
        (void)json_object_set_new(message, "same_payload", json_sprintf("%zu", id));
    } else if (name_map_count(&w->ids) < memory_share(MEMORY_PARTS, MEMORY_MAX_BYTES) / ENTRY_BYTES) {
        id = name_map_count(&w->ids) + 1;
        name_map_put(&w->ids, name)->value = id;
        (void)json_object_set_new(message, "payload_id", json_sprintf("%zu", id));
    }
}

void payload_writer_fini(struct payload_writer *w)
{
    name_map_clear(&w->ids);
}

/* A new reference, or NULL. */
static json_t *read_payload(int fd, struct line_place place)
{
    char   *text = mem_alloc(place.len);
    bool    is_read = pread(fd, text, place.len, place.offset) == (ssize_t)place.len;
    json_t *line = is_read ? json_loadb(text, place.len, 0, nullptr) : nullptr;
    json_t *payload = json_incref(json_object_get(queued_message_of(line), "payload"));

    json_decref(line);
    free(text);
    return payload;
}

bool shared_payloads_unpack(struct payload_reader *r, int fd, struct line_place place, json_t *line)
{
    json_t                  *message = queued_message_of(line);
    struct view              id = json_view_at(message, "payload_id");
    const struct name_entry *earlier;

    if (id.len > 0 && !name_map_find(&r->places, id)) { /* the file is read more than once */
        name_map_put(&r->places, id)->value = buffer_len(&r->lines);
        buffer_append(&r->lines, &place, sizeof(place));
    }
    if (!json_object_get(message, "same_payload"))
        return true;
    earlier = name_map_find(&r->places, json_view_at(message, "same_payload"));
    if (!earlier)
        return false;
    memcpy(&place, buffer_view(&r->lines).p + earlier->value, sizeof(place));
    return json_object_set_new(message, "payload", read_payload(fd, place)) == 0;
}

void payload_reader_fini(struct payload_reader *r)
{
    name_map_clear(&r->places);
    buffer_fini(&r->lines);
}
