#pragma once
/*
 * session_copy_builder.h - the private fields of a struct session_copy, and the steps that fill one.
 *
 * Threads    the holder of the copy.
 */
#include <stdio.h>
#include <stdlib.h>

#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/session/session_copy.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

/* One subscription in one shard: what lies at or behind `from` and is not done. */
struct copied_cursor {
    uint64_t           fid;
    uint64_t           base;
    uint64_t           from;
    bool               is_single;     /* only base + 1: a straggler of a group */
    uint16_t           shard;
    uint8_t           *done;          /* bit i: base + 1 + i; owned */
    size_t             done_bits;
    uint64_t           hash;          /* of its subscription, as in cursor_name */
    struct sub_options options;
    struct view        conditions;    /* in the text of the copied subscription; with skips, behind `done` */
    struct view        skips;         /* skip_ranges.h; behind `done`, in its allocation */
    struct awaited_read *ahead;       /* its first read, answered; owned; may be NULL */
    bool               has_ended;     /* a read has reached the end of its index */
};

/* Of session_copy_backlog.c. Reads the first messages of the copies from `first` up to `end`, with one wait. */
void copied_cursors_read_ahead(struct session_copy *first, const struct session_copy *end, struct durable *d);
void copied_cursor_fini(struct copied_cursor *c);

/* The packet identifier of a message that is still in an index. */
struct copied_window {
    uint64_t           n;
    struct cursor_name cursor;
    uint16_t           packet_id;
};

static inline struct view copy(struct view v)
{
    return (struct view){ mem_strndup(v), v.len };
}

/* Room for one more, twice as much when a power of two is full. */
static inline void *grown(void *list, size_t count, size_t size)
{
    return (count & (count - 1)) == 0 ? mem_realloc(list, (count ? 2 * count : 1) * size) : list;
}

/* As a client asks for it; owned by the caller. */
static inline struct view asked_for(const char *prefix, struct view filter, struct view conditions)
{
    char *text = NULL;
    int   len =
        asprintf(&text, "%s%.*s%s%.*s", prefix, VIEW_ARG(filter), conditions.len ? "?" : "", VIEW_ARG(conditions));

    if (len < 0)
        abort();
    return (struct view){ text, (size_t)len };
}

/* Takes the text over. */
static inline void add_subscription(struct session_copy *c, struct view filter, struct sub_options options)
{
    c->subscriptions = grown(c->subscriptions, c->subscription_count, sizeof(*c->subscriptions));
    c->subscriptions[c->subscription_count++] = (struct copied_subscription){ .filter = filter, .options = options };
}

/* Takes over the reference. */
static inline void add_message(struct session_copy *c, struct copied_message m)
{
    c->messages = grown(c->messages, c->message_count, sizeof(*c->messages));
    c->messages[c->message_count++] = m;
}

/* A draining subscription is not copied, so its cursors own their texts. */
static inline void keep_texts(struct copied_cursor *c)
{
    char *at;

    c->done = mem_realloc(c->done, CURSOR_BITMAP_MAX + c->skips.len + c->conditions.len);
    at = (char *)c->done + CURSOR_BITMAP_MAX;
    c->skips.p = memcpy(at, c->skips.p, c->skips.len);
    if (c->conditions.len > 0)
        c->conditions.p = memcpy(at + c->skips.len, c->conditions.p, c->conditions.len);
}

/* Takes over cursor.done. */
static inline void add_cursor(struct session_copy *c, struct copied_cursor cursor)
{
    cursor.from = cursor.base + 1;
    if (cursor.skips.len > 0)
        keep_texts(&cursor);
    c->_cursors = grown(c->_cursors, c->_cursor_count, sizeof(*c->_cursors));
    c->_cursors[c->_cursor_count++] = cursor;
}

static inline uint8_t *bitmap_of(struct view bits, size_t size)
{
    uint8_t *done = mem_zalloc(size);

    if (bits.len)
        memcpy(done, bits.p, min_size(bits.len, size));
    return done;
}

/* parts->topic is without the mountpoint. */
static inline void set_will(struct session_copy *c, struct view mountpoint, struct message_parts *parts,
                            uint64_t delay_ms)
{
    struct buffer topic;

    buffer_init(&topic);
    buffer_append_view(&topic, mountpoint);
    buffer_append_view(&topic, parts->topic);
    parts->topic = buffer_view(&topic);
    parts->now_ms = clock_monotonic_ms();
    if (topic_name_valid(parts->topic))    /* else it could never be published */
        c->will = message_new(parts);
    c->will_delay_s = (uint32_t)min_u64((delay_ms + 999) / 1000, UINT32_MAX);
    buffer_fini(&topic);
}
