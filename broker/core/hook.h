#pragma once
/*
 * hook.h - how features and bridges take part without being called by name.
 *
 * hooks.def lists the points. A feature adds its function at start; functions
 * run in the order of adding. Only the main thread adds, and nothing is removed,
 * so running needs no lock. A feature that a reload turns on may add its functions then.
 *
 * HOOK_WATCHED points lie where every packet or message passes. They run only
 * while somebody watches, and cost the others a load and a branch:
 *
 *      hook_add_message_delivered(on_delivered);     at start, as for any hook
 *      hook_watch_message_delivered(true);           from now on; false when it is not needed any more
 *
 * They run in the middle of a delivery: nothing may be published or closed from them but by worker_call().
 * Watchers are counted, so that each function is also called when another one
 * watches. Thread of hook_watch_...: any.
 */
#include "broker/core/routing/drop.h"
#include "broker/core/session/session.h"
#include "broker/lib/base/view.h"

struct broker;
struct client_info;
struct conf;
struct connection;
struct frame;
struct membership;
struct output_entry;
struct screening;
struct will_receipt;

/* The way by which a message comes in. */
enum publish_origin {
    ORIGIN_CLIENT, /* a PUBLISH or a will */
    ORIGIN_REST,
    ORIGIN_RULE,
    ORIGIN_LINK, /* federation: the link offers the message again if there is no room for it */
    ORIGIN_DEVICE,
};

/* Which full queues of links and actions drop a message, because it has other receivers (routing/queue_room.h). */
enum queue_skip {
    SKIP_NO_QUEUE,
    SKIP_ISOLATED_QUEUES, /* those with overflow = isolate */
    SKIP_FULL_QUEUES,     /* all: its sender cannot wait (FULL_DROP_COPY) */
};

/* The answer to full_queues_sought. */
struct full_queues {
    enum drop_reason cause;       /* why a queue cannot take the message; DROPPED_UNSPECIFIED: all can */
    bool             must_refuse; /* one of them refuses the publisher even if the message has other receivers */
};

/* What a client (or the broker: client NULL) wants to publish. Views live until the packet is done. */
struct publish_request {
    const struct client_info *client;
    struct session           *session;     /* NULL: the broker, or a will */
    struct message_parts      parts;
    struct view               mountpoint;  /* to be put before the topic */
    struct view               listener;    /* "tcp:default", for a will that was read from disk and has no `client` */
    const char               *link;        /* the federation link, site or bridge that it came over; or NULL */
    const struct drop_note   *note;        /* about `cause`; or NULL */
    enum drop_reason          cause;       /* of `refused` */
    uint8_t                   origin;      /* enum publish_origin */
    bool                      violates;    /* it has been counted in topic_policy.violations */
    bool                      handled;     /* message_arriving answered false: it took the message over */
    bool                      matched;     /* ... and somebody will get it; message_published: publish_count_receiver() */
    bool                      again;       /* a QoS 2 message that was routed before: only its receipt is wanted */
    bool                      taken;       /* it repeats a QoS 2 message that has a receipt: no limit refuses it */
    const char               *disconnect;  /* refused, and the publisher is to be disconnected for this cause; or NULL */
    bool                      disk_full;   /* ... because the log would have to take it, and the disk has no room */
    bool                      dup;         /* DUP was set: only the log knows whether it was routed before a restart */
    uint16_t                  packet_id;   /* of the client's PUBLISH; 0 at QoS 0 */
    uint8_t                   client_qos;  /* of that PUBLISH; parts.qos may be another (admission.h) */
    enum mqtt_reason          refused;     /* ... or what the publisher is told */
    bool                      deferred;    /* ... later, when it is on disk */
    uint16_t                  shard;       /* ... of this shard */
    bool                      replaces;    /* message_published: the retained store is full, and takes it only in place of its topic's */
    struct hold              *hold;        /* message_published: its acknowledgement waits for this, too (hold.h); or NULL */
    struct id_request        *id_request;  /* message_published: id_request.h; or NULL */
    bool                      direct;      /* to its subscribers and nowhere else: message_published is not asked */
    bool                      imported;    /* a retained message of an archive: no rule runs, and no rate limits it */
    bool                      without_rules;    /* it repeats retained state: no rule runs, but all limits apply */
    uint8_t                   skip;        /* message_published: enum queue_skip */
    bool                      is_retry;    /* it has been refused for lack of room before (waiting_publish.h) */
    bool                      is_command;  /* set by the interceptor: a device executes it (routing/when_full.h) */
    bool                      is_record;   /* ORIGIN_DEVICE: it is kept and sent again if it is refused */
    bool                      is_part;     /* a device's record of a part, also from a link; no client can set it */
    bool                      is_unstored; /* it was published, but the disk had no room for it */
    bool                      more_receipts;    /* message_published: other shards than the topic's have its QoS 2 receipt, too */
    uint16_t                  result_shard;     /* ... or just one, for the results of rules: its number plus 1 */
    struct screening         *screening;   /* routing/screening.h: from the first attempt, for the second */
    bool                      is_altered;  /* the broker has changed its topic or payload, so it has no proved sender */
    struct will_receipt      *will;        /* a will: the log tells when it has it, and takes one that is in a row once */
};

#define HOOKS_MAX        32
#define HOOK_COUNT(name) atomic_load_explicit(&hook_##name##_count, memory_order_acquire)

/* How many watch each HOOK_WATCHED point: one cache line for all of them. */
#define HOOK(name, params, args)
#define HOOK_ASK(name, params, args)
#define HOOK_WATCHED(name, params, args) atomic_uint name;
struct hook_watchers {
#include "broker/core/hooks.def"
};
#undef HOOK
#undef HOOK_ASK
#undef HOOK_WATCHED
extern struct hook_watchers hook_watchers;
_Static_assert(sizeof(struct hook_watchers) <= 64, "one cache line");

#define HOOK(name, params, args)                                              \
    typedef void hook_##name##_fn params;                                     \
    extern hook_##name##_fn *hook_##name##_list[HOOKS_MAX];                   \
    extern atomic_uint       hook_##name##_count;                             \
    void                     hook_add_##name(hook_##name##_fn *fn);           \
    static inline void       hook_##name params                               \
    {                                                                         \
        for (unsigned i_ = 0; i_ < HOOK_COUNT(name); i_++)                    \
            hook_##name##_list[i_] args;                                      \
    }
#define HOOK_ASK(name, params, args)                                          \
    typedef bool hook_##name##_fn params;                                     \
    extern hook_##name##_fn *hook_##name##_list[HOOKS_MAX];                   \
    extern atomic_uint       hook_##name##_count;                             \
    void                     hook_add_##name(hook_##name##_fn *fn);           \
    static inline bool       hook_##name params                               \
    {                                                                         \
        for (unsigned i_ = 0; i_ < HOOK_COUNT(name); i_++) {                  \
            if (!hook_##name##_list[i_] args)                                 \
                return false;                                                 \
        }                                                                     \
        return true;                                                          \
    }
#define HOOK_WATCHED(name, params, args)                                                                  \
    typedef void hook_##name##_fn params;                                                                 \
    extern hook_##name##_fn *hook_##name##_list[HOOKS_MAX];                                               \
    extern atomic_uint       hook_##name##_count;                                                         \
    void                     hook_add_##name(hook_##name##_fn *fn);                                       \
    void                     hook_watch_##name(bool on);                                                  \
    static inline bool       hook_##name##_is_watched(void)                                               \
    {                                                                                                     \
        return UNLIKELY(atomic_load_explicit(&hook_watchers.name, memory_order_relaxed) != 0);            \
    }                                                                                                     \
    static inline void       hook_##name params                                                           \
    {                                                                                                     \
        if (!hook_##name##_is_watched())                                                                  \
            return;                                                                                       \
        for (unsigned i_ = 0; i_ < HOOK_COUNT(name); i_++)                                                \
            hook_##name##_list[i_] args;                                                                  \
    }
#include "broker/core/hooks.def"
#undef HOOK
#undef HOOK_ASK
#undef HOOK_WATCHED
