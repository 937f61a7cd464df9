#pragma once
/*
 * offline_watch.h - finds an offline session that has unread messages, and has used half of its expiry or of their retention.
 *
 * The scan reads a few sessions of the shards led here each second, and rests while the session that it has found stays at risk.
 * It sees only the messages of shards that this node has.
 *
 * Threads    the state thread.
 */
#include "storage/shard/client/client_shard.h"

struct durable;

/* All zero at first. */
struct offline_watch {
    char               *client_id, *filter; /* of the session at risk; NULL: a whole scan has found none */
    uint64_t            oldest_ms;          /* store time of the filter's oldest message */
    struct session_mark _at;
    uint16_t            _shard;
    bool                _is_at_risk; /* at the last look */
};

/* Once a second. */
void offline_watch_step(struct offline_watch *watch, const struct durable *d, uint64_t retention_ms);
/* Leaves it all zero. */
void offline_watch_fini(struct offline_watch *watch);
