#pragma once
/*
 * local_records.h - counts the action records that exist on one node only, for `ctl cluster can-stop`.
 *
 * Threads    local_records_serve: links. local_records_allow_stop: any that may wait.
 */
#include "broker/lib/base/buffer.h"

struct broker;

/* Answers INTAKE_COUNT with two little-endian numbers of 8 bytes: records that await replication, and other local records. */
void local_records_serve(struct broker *b, uint64_t from, uint64_t number);
/* A departure_records_fn. Dead letters, the node's own records and queues with `replicated = false` give only a warning,
 * because waiting need not empty them. A node that does not answer sends no records either, and may stop. */
bool local_records_allow_stop(struct broker *b, uint64_t site, bool is_self, struct buffer *why);
