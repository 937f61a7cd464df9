#pragma once
/*
 * message.h - an Application Message on its way from publisher to subscribers.
 *
 * Built once, then read-only: a PUBLISH fanned out to 10,000 sessions is one
 * struct message and 10,000 references. Its bytes lie so that the QoS 0 frame
 * of MQTT 3.x needs no assembling:
 *
 *      data: [room for a fixed header, 5][topic length, 2][topic][payload][properties]
 *                          |<--- frame_v3(m): one run of bytes ------->|
 *
 * `properties` are the v5 properties that are forwarded unaltered (payload
 * format, content type, response topic, correlation data, user properties in
 * their order [MQTT-3.3.2-18]), encoded, without the length in front. Message
 * Expiry, Topic Alias and Subscription Identifiers are written per delivery. Behind them may lie who published it,
 * "clientid\0username", when somebody wants to know (broker/core/routing/publish.h), and behind that the time of its
 * publication and its arrival stamp, if the message comes from the log.
 *
 * Ownership  message_new() returns one reference; every queue holding the
 *            message owns one. message_unref(NULL) does nothing.
 * Threads    fields may be read from any thread; ref and unref are atomic.
 */
#include "broker/lib/base/view.h"

enum message_flags {
    MESSAGE_RETAIN = 1 << 0,      /* the RETAIN bit as published */
    MESSAGE_EXPIRES = 1 << 1,     /* expiry_s is meant; zero is a legal one */
    MESSAGE_SYS = 1 << 2,         /* made by the broker: $SYS, not counted as published */
    MESSAGE_WILL = 1 << 3,
    MESSAGE_FROM_STORE = 1 << 4,  /* a copy the retained store hands out */
    MESSAGE_STORED = 1 << 5,      /* goes through the log: durable sessions get it from there */
    MESSAGE_RETAINED = 1 << 6,    /* the retained store has taken it: the log keeps it, too */
    MESSAGE_IN_PARTS =
        1 << 7, /* out of the log: the payload says where the real one lies (broker/core/durable/feed/big_message.h) */
};

struct message {
    atomic_uint refs;
    uint8_t     qos;            /* as published; delivery may lower it */
    uint8_t     flags;          /* enum message_flags */
    uint16_t    topic_len;
    uint32_t    payload_len;
    uint32_t    props_len;
    uint32_t    expiry_s;
    uint16_t    sender_len;     /* 0: it does not say who published it */
    uint8_t     frame_hdr_len;  /* bytes of the ready v3 QoS 0 fixed header before the topic length */
    bool        has_time : 1;   /* message_published_unix_ms() */
    bool        has_store_time : 1;  /* that time is a store time (store_clock.h) */
    bool        sender_is_local : 1; /* its sender goes neither into the log nor to other nodes */
    bool        is_for_absent : 1;   /* MESSAGE_STORED only because a session that gets it at QoS 0 is offline or catching up */
    bool        absent_are_counted : 1; /* it is not stored for such sessions, and its publisher has counted their drops */
    bool        is_forwarded : 1;    /* another node has sent it */
    bool        has_default_expiry : 1; /* from mqtt.message_expiry_interval, so expiring is a loss. Set from level 15 on */
    bool        has_arrival : 1;     /* message_arrival() */
    uint64_t    received_ms;    /* monotonic; expiry counts from here */
    uint64_t    topic_hash;     /* hash_view(topic), computed once */
    uint64_t    publisher;      /* who published it: session_publisher(); 0: the broker */
    char        data[];
};

#define MESSAGE_HEAD_ROOM 5u

/* What the ID of a message is made of (message_stamp.h). time_ms 0: it has none. */
struct message_stamp {
    uint64_t time_ms;    /* when its first broker got it, UTC */
    uint64_t nonce;
};

struct message_parts {
    struct view topic;
    struct view payload;
    struct view props;    /* encoded forwardable properties, may be empty */
    struct view sender;   /* "clientid\0username", or empty; a delayed message adds more (session/leftover.h) */
    uint8_t     qos;
    uint8_t     flags;
    bool        has_default_expiry;
    uint32_t    expiry_s;
    uint64_t    publisher;
    uint64_t    now_ms;
    uint64_t    published_unix_ms; /* 0: at now_ms */
    uint64_t    stored_ms;         /* in its place, for a message from this node's store: the store time */
    uint64_t    arrival;           /* with stored_ms: stored_message.arrival, or 0 */
    struct message_stamp stamp;
};

/* Copies everything. Cannot fail: sizes were checked against max_packet_size. A payload whose p is NULL is room that the
 * maker fills before anybody else sees the message: message_room(). */
struct message *message_new(const struct message_parts *parts);

static inline char *message_room(struct message *m)
{
    return m->data + MESSAGE_HEAD_ROOM + 2 + m->topic_len;
}

static inline struct message *message_ref(struct message *m)
{
    atomic_fetch_add_explicit(&m->refs, 1, memory_order_relaxed);
    return m;
}
/* n references at once: a fan-out takes them with one atomic. */
static inline void message_ref_many(struct message *m, unsigned n)
{
    atomic_fetch_add_explicit(&m->refs, n, memory_order_relaxed);
}
void message_unref(struct message *m);
void message_unref_many(struct message *m, unsigned n);

static inline struct view message_topic(const struct message *m)
{
    return (struct view){ m->data + MESSAGE_HEAD_ROOM + 2, m->topic_len };
}
static inline struct view message_payload(const struct message *m)
{
    return (struct view){ m->data + MESSAGE_HEAD_ROOM + 2 + m->topic_len, m->payload_len };
}
static inline struct view message_props(const struct message *m)
{
    return (struct view){ m->data + MESSAGE_HEAD_ROOM + 2 + m->topic_len + m->payload_len, m->props_len };
}
/* "clientid\0username", as in message_parts.sender. */
static inline struct view message_sender_bytes(const struct message *m)
{
    struct view all = { message_props(m).p + m->props_len, m->sender_len };
    size_t      name_at = min_size(view_find(all, '\0') + 1, all.len);

    return (struct view){ all.p, name_at + view_find(view_skip(all, name_at), '\0') };
}
/* Who published it, as far as it is known: both may be empty. */
static inline struct view message_sender(const struct message *m, struct view *username)
{
    struct view both = message_sender_bytes(m);
    size_t      len = view_find(both, '\0');

    *username = len < both.len ? view_skip(both, len + 1) : VIEW_NONE;
    return (struct view){ both.p, len };
}
/* When it was published, for display. received_ms cannot tell for a message from another node or an earlier boot. */
uint64_t message_published_unix_ms(const struct message *m);
/* The same moment as a store time. */
uint64_t message_stored_ms(const struct message *m);
/* Its stored_message.arrival; 0: it has none. */
uint64_t message_arrival(const struct message *m);
/* Gives a copy the time of publication and the stamp of its original, as far as that has them. */
void message_copy_time(const struct message *m, struct message_parts *copy);
/* It may have expired while the broker was down, and must not be delivered until the time is known. */
bool message_expiry_is_unknown(const struct message *m, uint64_t now_ms);
/* The whole PUBLISH of MQTT 3.x at QoS 0 without RETAIN. */
static inline struct view message_frame_v3(const struct message *m)
{
    return (struct view){ m->data + MESSAGE_HEAD_ROOM - m->frame_hdr_len,
                          (size_t)m->frame_hdr_len + 2u + m->topic_len + m->payload_len };
}
/* What a queue holding it is charged. */
static inline size_t message_size(const struct message *m)
{
    return sizeof(*m) + MESSAGE_HEAD_ROOM + 2u + m->topic_len + (size_t)m->payload_len + m->props_len + m->sender_len +
           (m->has_time + m->has_arrival) * sizeof(uint64_t);
}

/* Seconds left, to be written into the outgoing PUBLISH [MQTT-3.3.2-6], at
 * least 1. False when the interval has passed. *left_s is written only for a
 * message that expires and has not yet. */
MUST_USE bool message_remaining(const struct message *m, uint64_t now_ms, uint32_t *left_s);
