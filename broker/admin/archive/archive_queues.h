#pragma once
/*
 * archive_queues.h - the "action_record" lines of archive.h: the records and dead letters of action queues.
 *
 * Threads    any that may wait.
 */
#include <jansson.h>

#include "bridge/queue/queue_import.h"

/* A new line. */
json_t *archive_record_line(const struct queue_item *item);
/* `fields` is the value of "action_record". */
bool archive_record_is_valid(const json_t *fields);
/* Of valid fields. ST_CORRUPT: the record is not Base64. Otherwise as queue_import_add(). */
MUST_USE enum status archive_record_import(struct queue_import *import, uint64_t line_number, const json_t *fields);
