/* stored.c - messages between memory and log. */
#include "broker/core/durable/stored.h"

#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/stored.h"

static uint64_t deadline_of(const struct worker *w, const struct message *m, uint64_t now_unix_ms)
{
    uint64_t interval_ms = (uint64_t)m->expiry_s * 1000;
    uint64_t since_ms = w->now_ms - min_u64(m->received_ms, w->now_ms);

    if (!(m->flags & MESSAGE_EXPIRES))
        return 0;
    return now_unix_ms + interval_ms - min_u64(since_ms, interval_ms);
}

static uint8_t flags_of(const struct message *m)
{
    uint8_t flags = (uint8_t)(m->qos | (m->flags & MESSAGE_RETAIN ? STORED_RETAIN : 0) |
                              (m->flags & MESSAGE_WILL ? STORED_WILL : 0));

    if (m->qos > 0)
        return flags;
    return (uint8_t)(flags | (m->flags & MESSAGE_STORED ? STORED_KEPT : 0) | STORED_YIELDS);
}

struct view sender_told(const struct message *m)
{
    struct view username, client_id = message_sender(m, &username);

    if (m->sender_is_local && !(m->flags & MESSAGE_STORED))    /* the queue of an offline session can be listed */
        return VIEW_NONE;
    if (m->sender_len == 0)
        return VIEW_NONE;
    return (struct view){ client_id.p, m->sender_len };
}

struct stored_message stored_of(const struct worker *w, const struct message *m)
{
    uint64_t now_unix_ms = store_clock_ms();

    return (struct stored_message){ .flags = flags_of(m),
                                    .deadline_ms = deadline_of(w, m, now_unix_ms),
                                    .has_default_expiry = m->has_default_expiry,
                                    .time_ms = now_unix_ms,
                                    .publisher = m->publisher,
                                    .topic = message_topic(m),
                                    .props = message_props(m),
                                    .payload = message_payload(m),
                                    .sender = sender_told(m) };
}

uint64_t instant_of(uint64_t unix_ms)
{
    uint64_t now_ms = clock_monotonic_ms();
    uint64_t now_unix_ms = store_clock_ms();

    return now_unix_ms > unix_ms ? now_ms - min_u64(now_unix_ms - unix_ms, now_ms) : now_ms;
}

void message_date_back(struct message *m, uint64_t received_unix_ms)
{
    uint64_t instant_ms = instant_of(received_unix_ms);

    if ((m->flags & MESSAGE_EXPIRES) && m->received_ms > instant_ms)
        m->expiry_s = (uint32_t)min_u64(m->expiry_s + (m->received_ms - instant_ms) / 1000, UINT32_MAX);
    m->received_ms = instant_ms;
}

struct message *message_of_stored(uint64_t now_unix_ms, uint64_t now_ms, const struct stored_message *stored)
{
    struct message_parts parts = {
        .topic = stored->topic,
        .payload = stored->payload,
        .props = stored->props,
        .sender = stored->sender,
        .qos = stored->flags & STORED_QOS,
        .flags = (uint8_t)((stored->flags & STORED_RETAIN ? MESSAGE_RETAIN : 0) |
                           (stored->flags & STORED_WILL ? MESSAGE_WILL : 0)),
        .publisher = stored->publisher,
        .now_ms = now_ms,
        .stored_ms = stored->time_ms,
        .has_default_expiry = stored->has_default_expiry,
    };

    if (stored->deadline_ms) {
        parts.flags |= MESSAGE_EXPIRES;
        parts.expiry_s = stored->deadline_ms > now_unix_ms
                             ? (uint32_t)min_u64((stored->deadline_ms - now_unix_ms + 999) / 1000, UINT32_MAX)
                             : 0;
    }
    return message_new(&parts);
}

/* ---- from node to node ---- */

static uint64_t deadline_left(const struct message *m)
{
    uint32_t left_s = 0;

    if (!(m->flags & MESSAGE_EXPIRES))
        return 0;
    if (!message_remaining(m, clock_monotonic_ms(), &left_s))
        left_s = 0;
    return store_clock_ms() + (uint64_t)left_s * 1000;
}

void logged_message_put(struct buffer *b, const struct message *m, uint64_t time_ms)
{
    struct view username, client_id = message_sender(m, &username);

    stored_message_put(b, &(struct stored_message){
                              .flags = (uint8_t)(m->qos | (m->flags & MESSAGE_RETAIN ? STORED_RETAIN : 0) |
                                                 (m->flags & MESSAGE_WILL ? STORED_WILL : 0) |
                                                 (m->flags & MESSAGE_IN_PARTS ? STORED_BLOB : 0)),
                              .deadline_ms = deadline_left(m),
                              .has_default_expiry = m->has_default_expiry,
                              .time_ms = time_ms,
                              .arrival = message_arrival(m),
                              .publisher = m->publisher,
                              .topic = message_topic(m),
                              .props = message_props(m),
                              .payload = message_payload(m),
                              .sender = { client_id.p, m->sender_len },
                          });
}

struct message *logged_message_get(struct cursor *c, uint64_t *time_ms)
{
    struct stored_message stored;

    if (!stored_message_get(c, &stored))
        return NULL;
    *time_ms = stored.time_ms;
    return stored_message_new(&stored);
}
