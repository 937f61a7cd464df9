/* stored.c - stored form to struct message and back. */
#include "storage/shard/stored.h"

#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"

static uint8_t message_flags_of(const struct stored_message *m)
{
    bool is_served =
        m->flags & STORED_QOS && m->flags & STORED_SERVED; /* as when it was routed: RETAINED, not STORED */

    return (uint8_t)((m->flags & STORED_RETAIN ? MESSAGE_RETAIN : 0) | (m->flags & STORED_WILL ? MESSAGE_WILL : 0) |
                     (m->flags & STORED_BLOB ? MESSAGE_IN_PARTS : 0) | (m->deadline_ms ? MESSAGE_EXPIRES : 0) |
                     (is_served ? MESSAGE_RETAINED : 0));
}

/* Whole seconds from now to the deadline; begun ones count. */
static uint32_t seconds_left(uint64_t deadline_ms)
{
    uint64_t now_ms = store_clock_ms();

    return deadline_ms > now_ms ? (uint32_t)min_u64((deadline_ms - now_ms + 999) / 1000, UINT32_MAX) : 0;
}

struct message *stored_message_new(const struct stored_message *m)
{
    return message_new(&(struct message_parts){
        .topic = m->topic,
        .payload = m->payload,
        .props = m->props,
        .sender = m->sender,
        .qos = m->flags & STORED_QOS,
        .flags = message_flags_of(m),
        .expiry_s = m->deadline_ms ? seconds_left(m->deadline_ms) : 0,
        .has_default_expiry = m->has_default_expiry,
        .publisher = m->publisher,
        .stored_ms = m->time_ms,
        .arrival = m->arrival,
        .now_ms = clock_monotonic_ms(),
    });
}

struct stored *stored_new(const struct stored_message *m, uint64_t seq)
{
    struct stored *s = mem_alloc(sizeof(*s));

    *s = (struct stored){
        .message = stored_message_new(m),
        .seq = seq,
        .deadline_ms = m->deadline_ms,
        .time_ms = m->time_ms,
        .refs = 1,
        .size = (uint32_t)stored_size(m),
        .flags = m->flags,
    };
    return s;
}

struct stored *stored_ref(struct stored *s)
{
    s->refs++;
    return s;
}

size_t stored_memory(const struct stored *s)
{
    return sizeof(*s) + message_size(s->message);
}

size_t stored_unref(struct stored *s)
{
    size_t memory;

    assert(s->refs > 0);
    if (--s->refs > 0)
        return 0;
    memory = stored_memory(s);
    message_unref(s->message);
    free(s);
    return memory;
}

uint64_t stored_weight(const struct stored *s)
{
    return s->size + (s->flags & STORED_BLOB ? (uint64_t)blob_ref_of(message_payload(s->message)).size : 0);
}

struct stored_message stored_form(const struct stored *s)
{
    struct view username, client_id = message_sender(s->message, &username);

    return (struct stored_message){
        .flags = s->flags,
        .deadline_ms = s->deadline_ms,
        .has_default_expiry = s->message->has_default_expiry,
        .time_ms = s->time_ms,
        .arrival = message_arrival(s->message),
        .publisher = s->message->publisher,
        .topic = message_topic(s->message),
        .props = message_props(s->message),
        .payload = message_payload(s->message),
        .sender = { client_id.p, s->message->sender_len },
    };
}
