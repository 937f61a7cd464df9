/* record_id.c - see record_id.h. */
#include "bridge/devices/service/record_id.h"

#include <openssl/sha.h>

#include "bridge/devices/service/command_log.h"
#include "broker/core/session/restored_commands.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/random.h"

#define KEEP_MS (365 * INT64_C(86400000))

struct record_id record_id_random(void)
{
    struct record_id id = { .is_unsaved = true };

    (void)le_put(le_put(id.bytes, random_u64(), 8), random_u64(), 8);
    return id;
}

/* The parts after the backup have used the IDs that follow a restored one. */
static bool predates_restore(uint64_t saved_ms)
{
    return saved_ms < max_u64((uint64_t)restored_commands_started_unix_ms(), restored_commands_cluster_started_ms());
}

struct record_id record_id_load(const char *device, const char *record)
{
    struct buffer      key = { 0 }, storage = { 0 };
    struct record_id   id = { 0 };
    struct command_row row;
    struct cursor      c;

    buffer_printf(&key, "%s%c%c%s", device, '\0', '\0', record);
    c = cursor_of(command_log_find(buffer_view(&key), &storage, &row) ? row.text : VIEW(""));
    for (size_t i = 0; i < sizeof(id.bytes); i++)
        id.bytes[i] = read_u8(&c);
    id.trigger = read_le(&c, 8);
    id.values = read_le(&c, 8);
    id.cleared_by = (enum cleared_by)read_u8(&c);
    if (predates_restore(read_le(&c, 8)) || cursor_failed(&c))
        id = record_id_random();
    else if ((id.has_count = cursor_left(&c) >= 8))
        id.count = (int64_t)read_le(&c, 8);
    id.sent_count = id.has_count && cursor_left(&c) >= 8 ? (int64_t)read_le(&c, 8) : id.count;
    buffer_fini(&key);
    buffer_fini(&storage);
    return id;
}

void record_id_advance(struct record_id *id, uint64_t trigger, uint64_t values)
{
    uint8_t input[sizeof(id->bytes) + 16], digest[SHA256_DIGEST_LENGTH];

    memcpy(input, id->bytes, sizeof(id->bytes));
    (void)le_put(le_put(input + sizeof(id->bytes), trigger ? trigger : random_u64(), 8), values, 8);
    memcpy(id->bytes, SHA256(input, sizeof(input) - (values ? 0 : 8), digest), sizeof(id->bytes));
    id->trigger = trigger;
    id->is_unsaved = true;
}

void record_id_save(const struct record_id *id, const char *device, const char *record,
                    void (*done)(void *arg, enum status st, void *worker), void *arg)
{
    struct buffer      key = { 0 }, text = { 0 };
    struct command_row row = { .result = COMMAND_OK, .exp_ms = (int64_t)clock_unix_ms() + KEEP_MS };

    buffer_printf(&key, "%s%c%c%s", device, '\0', '\0', record);
    buffer_append(&text, id->bytes, sizeof(id->bytes));
    put_le(&text, id->trigger, 8);
    put_le(&text, id->values, 8);
    put_le(&text, id->cleared_by, 1);
    put_le(&text, clock_unix_ms(), 8);
    if (id->has_count) {
        put_le(&text, (uint64_t)id->count, 8);
        put_le(&text, (uint64_t)id->sent_count, 8);
    }
    row.text = buffer_view(&text);
    command_log_put(buffer_view(&key), &row, done, arg);
    buffer_fini(&key);
    buffer_fini(&text);
}
