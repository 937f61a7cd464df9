#pragma once
/*
 * node_file.h - what a store is for good: whose it is and how it is divided.
 *
 *   <store>/node     mainspring-store 2     the format of the whole store
 *                    site=6f3c...           this node's raft id, drawn once
 *                    shards=16
 *                    shard_levels=2
 *                    spread=1               only with a spread placement, from format 2 on
 *
 * The placement cannot change once there is data: messages would be looked for where
 * they are not. Every release reads the format before it opens a database, and
 * refuses a newer one. Threads: main.
 */
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

/* A new store has the first format, until node_state.c raises it. Backups and exports carry the number of their store. */
enum { STORE_FORMAT_FIRST = 1, STORE_FORMAT_SPREAD = 2, STORE_FORMAT = 8 };

struct node_file {
    uint64_t site;
    uint16_t shards;
    uint8_t  levels;
    bool     is_spread;    /* placement.h */
    uint8_t  format;
};

/* Makes the folder and the file with what *node asks for, or reads what is there into it and warns where that differs.
 * ST_CORRUPT: not such a file; ST_UNSUPPORTED: of a newer version; ST_IO. The reason is logged. */
MUST_USE enum status node_file_open(const char *folder, struct node_file *node);
/* Replaces the file; synced. ST_IO, logged. Thread: any that may wait for the disk. */
MUST_USE enum status node_file_write(const char *folder, const struct node_file *node);
/* The format that the contents of such a file name; 0: none. */
unsigned node_file_format(struct view content);
