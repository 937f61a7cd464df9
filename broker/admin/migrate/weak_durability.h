#pragma once
/* weak_durability.h - settings under which a restart or a crash loses acknowledged data. Threads: any. */
#include <stdbool.h>

struct conf;
struct conf_arena;
struct conf_report;
struct conf_value;

/* Adds a notice for each such setting, for `mainspring migrate` and the import. `tree` has passed conf_upgrade(). */
void migrate_find_weak_durability(const struct conf_value *tree, struct conf_report *report);
/* EMQX users raise mqtt.max_mqueue_len to lose less. Returns `tree` with an unlimited durable_sessions.max_queue_len beside each raised
 * value, unless that key is set there or in force. */
struct conf_value *migrate_without_queue_caps(struct conf_arena *a, struct conf_value *tree,
                                              const struct conf *in_force, bool has_level_15);
