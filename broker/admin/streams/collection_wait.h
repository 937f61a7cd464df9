#pragma once
/*
 * collection_wait.h - streams and queues for threads that may wait: handlers, exports and imports.
 *
 * The first worker does the work. ST_AGAIN: it was not done within 15 s, as when a shard has no leader; it may still be.
 *
 * Threads    any but a worker and the state thread. collections_unavailable() has been checked.
 */
#include "broker/core/durable/stream/collection_survey.h"

struct collection_scan;
struct message;

/* The row, and then the indexes. Errors as of collection_put_request(). */
MUST_USE enum status collection_put_wait(struct broker *b, struct collection *c, bool is_new);
MUST_USE enum status collection_delete_wait(struct broker *b, struct collection *c);

/* out->places is to be freed, whatever the result. ST_NOT_FOUND: some shard has no index yet; the others are filled in. */
MUST_USE enum status collection_survey_wait(struct broker *b, struct collection *c, struct survey_wish wish,
                                            struct survey *out);

/* The messages from the survey's `start` to its heads, in pages. A page is valid until the next call; an empty one is the end. */
struct collection_scan *collection_scan_open(struct broker *b, const struct survey *s);
MUST_USE enum status    collection_scan_next(struct collection_scan *scan, struct message *const **page, size_t *count);
void                    collection_scan_close(struct collection_scan *scan);
/* Of a message of the current page, within its shard. */
uint64_t collection_scan_ordinal(const struct collection_scan *scan, size_t index);

/* Into the index with this text alone. keeps_times: under the stamps in their annexes; otherwise they count as published now. */
MUST_USE enum status collection_append_wait(struct broker *b, struct view text, struct message *const *messages,
                                            size_t count, bool keeps_times);
/* Removes the dead letters that the survey has seen. */
MUST_USE enum status collection_release_wait(struct broker *b, const struct survey *s);

/* As bridge_rule_replay_refusal(). */
const char *collection_replay_refusal_wait(struct broker *b, const char *rule_id, const json_t *actions);
