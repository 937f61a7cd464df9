/* message.c - the one copy of what was published. */
#include "broker/lib/mqtt/message.h"

#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/mqtt/message_stamp.h"
#include "broker/lib/mqtt/packet.h"

/* Writes the fixed header of a v3 PUBLISH, QoS 0, so that it ends where the topic length begins. Its size. */
static uint8_t write_frame_header(uint8_t *room_end, uint32_t remaining)
{
    uint8_t  size = (uint8_t)(1 + varint_size(remaining));
    uint8_t *p = room_end - size;

    p[0] = PACKET_PUBLISH << 4;
    (void)write_varint(p + 1, remaining);
    return size;
}

static inline void put(char *to, struct view v)
{
    if (v.p && v.len)
        memcpy(to, v.p, v.len);
}

struct message *message_new(const struct message_parts *parts)
{
    size_t          frame_len = 2 + parts->topic.len + parts->payload.len;
    char            stamp[MESSAGE_STAMP_ROOM];
    size_t          stamp_len = parts->stamp.time_ms ? message_stamp_encode(parts->stamp, parts->sender, stamp) : 0;
    size_t          time_at = frame_len + parts->props.len + parts->sender.len + stamp_len;
    uint64_t        time_ms = parts->stored_ms ? parts->stored_ms : parts->published_unix_ms;
    size_t          time_len = time_ms ? sizeof(time_ms) : 0;
    size_t          arrival_len = parts->stored_ms && parts->arrival ? sizeof(parts->arrival) : 0;
    struct message *m = mem_alloc(sizeof(*m) + MESSAGE_HEAD_ROOM + time_at + time_len + arrival_len);
    char           *body = m->data + MESSAGE_HEAD_ROOM;

    assert(parts->topic.len <= UINT16_MAX);
    assert(parts->sender.len <= UINT16_MAX);
    assert(frame_len <= PACKET_REMAINING_MAX && parts->props.len <= PACKET_REMAINING_MAX);
    atomic_init(&m->refs, 1);
    m->qos = parts->qos;
    m->flags = parts->flags;
    m->topic_len = (uint16_t)parts->topic.len;
    m->payload_len = (uint32_t)parts->payload.len;
    m->props_len = (uint32_t)parts->props.len;
    m->sender_len = (uint16_t)(parts->sender.len + stamp_len);
    m->has_time = time_len > 0;
    m->has_store_time = parts->stored_ms != 0;
    m->has_arrival = arrival_len > 0;
    m->sender_is_local = false;
    m->is_for_absent = m->absent_are_counted = m->is_forwarded = false;
    m->expiry_s = parts->expiry_s;
    m->has_default_expiry = parts->has_default_expiry;
    m->received_ms = parts->now_ms;
    m->topic_hash = hash_view(parts->topic);
    m->publisher = parts->publisher;
    m->frame_hdr_len = write_frame_header((uint8_t *)body, (uint32_t)frame_len);

    body[0] = (char)(parts->topic.len >> 8);
    body[1] = (char)(parts->topic.len & 0xff);
    put(body + 2, parts->topic);
    put(body + 2 + parts->topic.len, parts->payload);
    put(body + frame_len, parts->props);
    put(body + frame_len + parts->props.len, parts->sender);
    put(body + time_at - stamp_len, (struct view){ stamp, stamp_len });
    put(body + time_at, (struct view){ (const char *)&time_ms, time_len });
    put(body + time_at + time_len, (struct view){ (const char *)&parts->arrival, arrival_len });
    return m;
}

static uint64_t time_of(const struct message *m)
{
    uint64_t time_ms;

    assert(m->has_time);
    memcpy(&time_ms, message_sender_bytes(m).p + m->sender_len, sizeof(time_ms));
    return time_ms;
}

uint64_t message_arrival(const struct message *m)
{
    uint64_t arrival = 0;

    if (m->has_arrival)
        memcpy(&arrival, message_props(m).p + m->props_len + m->sender_len + sizeof(uint64_t), sizeof(arrival));
    return arrival;
}

static uint64_t age_ms_of(const struct message *m)
{
    uint64_t now_ms = clock_monotonic_ms();

    return now_ms - min_u64(m->received_ms, now_ms);
}

uint64_t message_published_unix_ms(const struct message *m)
{
    uint64_t age_ms;

    if (m->has_time)
        return m->has_store_time ? store_clock_to_unix_ms(time_of(m)) : time_of(m);
    age_ms = age_ms_of(m);
    return clock_unix_ms() - age_ms;
}

uint64_t message_stored_ms(const struct message *m)
{
    uint64_t age_ms;

    if (m->has_store_time)
        return time_of(m);
    if (m->has_time) {
        int64_t stored_ms = (int64_t)time_of(m) - store_clock_offset_ms();

        return stored_ms > 0 ? (uint64_t)stored_ms : 1;
    }
    age_ms = age_ms_of(m);
    return store_clock_ms() - age_ms;
}

void message_copy_time(const struct message *m, struct message_parts *copy)
{
    copy->stamp = message_stamp_of(m);
    if (m->has_time)
        *(m->has_store_time ? &copy->stored_ms : &copy->published_unix_ms) = time_of(m);
}

bool message_expiry_is_unknown(const struct message *m, uint64_t now_ms)
{
    uint32_t left_s;

    return (m->flags & MESSAGE_EXPIRES) && m->has_store_time && store_clock_age_is_unknown(time_of(m)) &&
           message_remaining(m, now_ms, &left_s);
}

void message_unref(struct message *m)
{
    if (m)
        message_unref_many(m, 1);
}

void message_unref_many(struct message *m, unsigned n)
{
    /* Who holds all references that are left needs no atomic to give them up; acquire orders
     * the other holders' last reads before the free. */
    if (atomic_load_explicit(&m->refs, memory_order_acquire) == n) {
        free(m);
        return;
    }
    unsigned before = atomic_fetch_sub_explicit(&m->refs, n, memory_order_acq_rel);

    assert(before >= n);
    if (before == n)
        free(m);
}

bool message_remaining(const struct message *m, uint64_t now_ms, uint32_t *left_s)
{
    uint64_t waited_ms = now_ms > m->received_ms ? now_ms - m->received_ms : 0, waited_s;

    if (!(m->flags & MESSAGE_EXPIRES))
        return true;
    waited_s = (waited_ms + (m->has_store_time ? store_clock_downtime_ms(time_of(m)) : 0)) / 1000;
    if (waited_s >= m->expiry_s)    /* [MQTT-3.3.2-5] */
        return false;
    *left_s = m->expiry_s - (uint32_t)waited_s;    /* [MQTT-3.3.2-6] */
    return true;
}
