#pragma once
/*
 * redis_cluster.h - the masters of a Redis cluster, each with the keys it has.
 *
 * What it knows is from when it was connected. A server that answers MOVED says that
 * this is no longer so: then all begin anew.
 *
 * Ownership  redis_cluster_connect() returns it; its connections are its own.
 * Threads    one.
 */
#include "broker/lib/db/redis.h"

struct redis_cluster;

/* Any of `servers` (HOST[:PORT]) tells about the others; s says how to get in. NULL: `error` says why. */
struct redis_cluster *redis_cluster_connect(const struct redis_server *s, const struct conf_strings *servers,
                                            char *error, size_t error_size);
void                  redis_cluster_disconnect(struct redis_cluster *c);    /* NULL does nothing */
/* Who has the key; connected when it is first asked for. NULL: `error` says why. */
struct redis *redis_cluster_node(struct redis_cluster *c, struct view key, char *error, size_t error_size);
/* 0 to 16383, from the key or what stands between the first { } in it. */
unsigned redis_cluster_slot(struct view key);
