#pragma once
/*
 * backlogs.h - the largest backlogs in this node's shards: who holds the disk, and whose messages make room.
 *
 * A backlog is what one topic filter keeps, over all shards. Streams and queues are listed too.
 *
 * Threads    survey, guard_gateway, make_room: the state thread. The rest: any.
 */
#include <jansson.h>

#include "storage/shard/command.h"

struct backlogs;
struct broker;
struct durable;

MUST_USE struct backlogs *backlogs_new(struct durable *d);
void                      backlogs_free(struct backlogs *b); /* NULL does nothing */

/* Once a second: updates the list, the gauges and the alarm backlog_old. Messages of offline sessions that are older than
 * `protected_ms` yield to a short disk; UINT64_MAX: none do. */
void backlogs_survey(struct backlogs *b, uint64_t retention_ms, uint64_t protected_ms);
/* After each survey; `is_on` for a gateway with overflow = isolate. Offline sessions then yield before links and actions do:
 *
 *   three times the headroom is left                             alarm disk_low
 *   their backlogs are half as large as the room that is left    QoS 0 is no longer stored for them; alarm offline_backlog
 *   the headroom is nearly reached                               backlogs_make_room(), unless they are too small to matter
 *
 * Without `has_queues`, which are those of links, rules and files, they may also use most of the headroom.
 */
void backlogs_guard_gateway(struct backlogs *b, bool is_on, bool has_queues);
/* QoS 0 is not to be stored for offline sessions now. */
bool backlogs_shed_qos0(const struct backlogs *b);
/* Step 4 of storage/db/give_way.h, after a survey. If the volume is short, names the oldest messages of the largest backlogs of the
 * absent, as far as that frees room; `fn` gets the shard before each item. The absent are offline sessions, and unread streams and
 * queues that a subscription created. Without `isolates`, messages within the protected age stay. */
void backlogs_make_room(struct backlogs *b, bool isolates,
                        void (*fn)(void *arg, uint16_t shard, const struct trim_item *item), void *arg);
/* It has made room within the last minute. */
bool backlogs_have_made_room(const struct backlogs *b);

/* A new array, largest first, of { filter, bytes, messages, age_s, [clientid, connected], [other_offline_clients], [holder], freed_by }. */
json_t *backlogs_list(struct broker *broker);
