/* buffer.c - growable byte buffer. */
#include "broker/lib/base/buffer.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"

void buffer_init(struct buffer *b)
{
    *b = (struct buffer){ 0 };
}

void buffer_fini(struct buffer *b)
{
    free(b->data);
    buffer_init(b);
}

/* Not inlined, so that buffer_reserve() needs no stack frame. */
__attribute__((noinline)) static char *make_room(struct buffer *b, size_t n)
{
    size_t unread = buffer_len(b);

    if (b->start > 0 && b->capacity - unread >= n && b->start >= unread) {
        memmove(b->data, b->data + b->start, unread);
    } else {
        size_t capacity = max_size(b->capacity, 64);
        char  *data;

        /* A quarter free, so that a queue that stays nearly full is not copied for every byte through it. */
        while (capacity - unread < n || capacity - unread < capacity / 4)
            capacity *= 2;
        data = mem_alloc(capacity);
        if (unread)
            memcpy(data, b->data + b->start, unread);
        free(b->data);
        b->data = data;
        b->capacity = capacity;
    }
    b->start = 0;
    b->end = unread;
    return b->data + b->end;
}

char *buffer_reserve(struct buffer *b, size_t n)
{
    return LIKELY(b->capacity - b->end >= n && b->data) ? b->data + b->end : make_room(b, n);
}

void buffer_append(struct buffer *b, const void *p, size_t n)
{
    if (n == 0)
        return;
    memcpy(buffer_reserve(b, n), p, n);
    b->end += n;
}

void buffer_append_view(struct buffer *b, struct view v)
{
    buffer_append(b, v.p, v.len);
}

void buffer_printf(struct buffer *b, const char *fmt, ...)
{
    va_list args;
    size_t  room = b->capacity - b->end;
    int     n;

    va_start(args, fmt);
    n = vsnprintf(room ? b->data + b->end : NULL, room, fmt, args);
    va_end(args);
    assert(n >= 0);
    if ((size_t)n >= room) {
        va_start(args, fmt);
        (void)vsnprintf(buffer_reserve(b, (size_t)n + 1), (size_t)n + 1, fmt, args);
        va_end(args);
    }
    b->end += (size_t)n;
}

void buffer_commit(struct buffer *b, size_t n)
{
    assert(b->capacity - b->end >= n);
    b->end += n;
}

void buffer_consume(struct buffer *b, size_t n)
{
    assert(n <= buffer_len(b));
    b->start += n;
    if (b->start == b->end)
        b->start = b->end = 0;
}

void buffer_clear(struct buffer *b)
{
    b->start = b->end = 0;
}

void buffer_release_if_empty(struct buffer *b)
{
    if (buffer_len(b) == 0)
        buffer_fini(b);
}
