#pragma once
/*
 * trimmed.h - messages that a limit has just removed from the log, kept briefly so that drop events can show them.
 *
 * A filter is trimmed once for all its sessions, and each session's loss is reported later. The cache is filled only while
 * somebody watches drops. It holds at most 4,096 messages and 16 MiB, for a minute.
 *
 * Ownership  the node's durable side. Functions that return a message return one reference.
 * Threads    trimmed_keep(): state; the rest: any.
 */
#include "broker/lib/base/view.h"

struct message;
struct shard;
struct trimmed;

struct trimmed *trimmed_new(void);
void            trimmed_free(struct trimmed *t);
/* Ordinals from ... to of the filter are about to be removed. Keeps the first of them. */
void            trimmed_keep(struct trimmed *t, struct shard *s, uint64_t fid, uint64_t from, uint64_t to);
/* Once a second: forgets old messages. */
void            trimmed_tick(struct trimmed *t);

/* The message, or if it is not kept a stand-in that has `filter` as its topic and no payload. */
struct message *trimmed_message(struct trimmed *t, uint16_t shard, uint64_t fid, uint64_t n, struct view filter);
/* A message of the log as an event shows it: without a payload that is stored in parts. */
struct message *message_for_event(struct message *m);
