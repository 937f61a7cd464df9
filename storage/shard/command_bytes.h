#pragma once
/*
 * command_bytes.h - what the codecs of both roles share: command.c, client_command.c. Nobody else includes it.
 *
 * A cursor that has refused reads no further, so that a decoder asks once, at its end.
 *
 * Threads    any.
 */
#include "broker/lib/base/little_endian.h"
#include "storage/shard/command.h"

static inline void command_put_kind(struct buffer *b, enum command_kind kind)
{
    put_le(b, kind, 1);
}

/* The field has a value that no maker writes. */
static inline bool command_refuse(struct cursor *c)
{
    c->failed = true;
    c->p = c->end;
    return false;
}

/* What a list of items asks before the next one. */
static inline bool command_more_items(const struct cursor *c)
{
    return !cursor_failed(c) && cursor_left(c) > 0;
}

/* All of a command has been read, and nothing is left. */
static inline bool command_read_whole(struct cursor *c)
{
    return !cursor_failed(c) && (cursor_left(c) == 0 || command_refuse(c));
}
