#pragma once
/*
 * value_store.h - values that rules keep between messages: kv_store_put() for the whole node, proc_dict_put() for the
 * client that publishes.
 *
 * Memory only, and no more than STORE_BYTES: what has not been used for longest makes room.
 *
 * Ownership  keys and records are copied.
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"

#define STORE_BYTES (64 * MIB)

enum value_owner { STORE_NODE, STORE_CLIENT };

void value_store_put(enum value_owner owner, struct view key, struct view record);
/* Appends the record; false: there is none. */
bool value_store_get(enum value_owner owner, struct view key, struct buffer *record);
void value_store_delete(enum value_owner owner, struct view key);
void value_store_clear(void);
