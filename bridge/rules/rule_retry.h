#pragma once
/*
 * rule_retry.h - keeps the input of a rule that fails as a dead letter, and runs that rule on it again.
 *
 * The letter is a record (record.h) with this map, and with the ordering key of the event:
 *
 *      event     its name, such as "message.publish"
 *      input     its columns
 *      action    only if one action has failed: its position from 1; `actions` then has the names of all
 *      birth     only for Sparkplug data: the index of the birth of that time (sparkplug_birth.h)
 *
 * A retry deletes a letter when all that the rule has made of it is stored. If the rule fails again, that is a new letter.
 * A letter that the rule's FROM does not select stays.
 *
 * Threads    as the functions say.
 */
#include "bridge/bridge.h"

struct rule_pass;

/* `action`: the position from 1 of the action that has failed; 0: the statement has. Thread: the worker. */
void rule_retry_keep(const struct rule_pass *p, size_t action, const char *why);
/* Retries letter `n` of failed_inputs.h, or all (0). Thread: any that may wait, but workers and main. */
struct retry_outcome rule_retry(const struct broker *b, const char *rule_id, uint64_t n);
