#pragma once
/*
 * buffer.h - bytes that grow at the end and are consumed at the front.
 *
 *      data              data+start            data+end          data+capacity
 *        |   consumed      |     unread          |      free       |
 *
 * Owns its memory; an empty buffer owns none after buffer_release_if_empty().
 */
#include "broker/lib/base/view.h"

struct buffer {
    char  *data;
    size_t start;
    size_t end;
    size_t capacity;
};

void   buffer_init(struct buffer *b);
void   buffer_fini(struct buffer *b);
/* Room for n more bytes behind the unread ones; the pointer is good until the next call. */
char  *buffer_reserve(struct buffer *b, size_t n);
void   buffer_append(struct buffer *b, const void *p, size_t n);
void   buffer_append_view(struct buffer *b, struct view v);
void   buffer_printf(struct buffer *b, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* Marks n reserved bytes as written. */
void   buffer_commit(struct buffer *b, size_t n);
void   buffer_consume(struct buffer *b, size_t n);
void   buffer_clear(struct buffer *b);
/* Gives the memory back when nothing is unread. */
void   buffer_release_if_empty(struct buffer *b);

static inline size_t      buffer_len(const struct buffer *b) { return b->end - b->start; }
static inline struct view buffer_view(const struct buffer *b)
{
    return (struct view){ b->data ? b->data + b->start : "", b->end - b->start };
}
