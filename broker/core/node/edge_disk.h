#pragma once
/*
 * edge_disk.h - keeps an edge broker serving its local clients when its disk is full or fails.
 *
 * The file <data>/spare holds space that a start on a full disk frees. After a write error the broker goes on from memory
 * (broker/lib/base/os/disk_failure.h), and restarts in place when the disk takes writes again.
 *
 * durable.on_write_error says which single brokers count as edge brokers here.
 */
#include <stdbool.h>

struct broker;
struct conf;

/* A single broker that is the static edge program, has durable.small_footprint or opens a federation link. Thread: any. */
bool edge_disk_is_gateway(const struct broker *b, const struct conf *conf);
/* Whether `overflow = auto` of actions and links means isolate: on a gateway, and in a cluster of gateways that read devices.
 * Otherwise their full queues refuse publishers. Thread: any. */
bool edge_disk_isolates_queues(const struct broker *b, const struct conf *conf);
/* Whether a single broker with these settings would be a gateway. */
bool edge_disk_has_gateway_settings(const struct conf *conf);
/* Before the first write to the data directory. Thread: main. */
void edge_disk_make_room(const struct broker *b);
/* When the store is open, and before its groups run. Thread: main. */
void edge_disk_start(const struct broker *b);
/* Thread: housekeeping, once a second. */
void edge_disk_tick(struct broker *b);
