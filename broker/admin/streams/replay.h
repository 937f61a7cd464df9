#pragma once
/*
 * replay.h - runs one rule over a stream's past.
 *
 * A replay is a row of TABLES_COLLECTIONS: the key is 'r' and its ID, and the value 01 and JSON. The node that leads the tables runs
 * the oldest unfinished one on its first worker, and writes its positions to the row once a second. Positions advance only when the
 * records of the rule's actions are on disk. So a replay survives any failure, after which it repeats about a second of its work.
 * For a rule with state it reads from its first positions again, and leaves out the results that are stored.
 *
 * Threads    replays_start(): main, before the workers run. The rest: any that may wait.
 */
#include <jansson.h>

#include "broker/lib/base/base.h"

struct broker;
struct collection;

void replays_start(void);

/* Times are Unix microseconds, and `until_us` is exclusive. */
struct replay_span {
    uint64_t from_us, until_us;
    bool     is_by_published;    /* by the time of a message's first broker, and not by its arrival here */
};

/* ST_LIMIT: too many are waiting. *out is as in replays_list(). */
MUST_USE enum status replay_create(struct broker *b, struct collection *stream, const char *rule_id, json_t *actions,
                                   struct replay_span span, json_t **out);
/* The same for a repair, whose row gets the members of `repair` (repair.h). */
MUST_USE enum status replay_create_repair(struct broker *b, struct collection *stream, json_t *repair, uint64_t from_us,
                                          uint64_t until_us, json_t **out);
/* An array, oldest first. */
json_t *replays_list(struct broker *b);
/* Stops it, and forgets it. ST_NOT_FOUND. */
MUST_USE enum status replay_delete(struct broker *b, const char *id);
