#pragma once
/*
 * store_files.h - spare copies of the small files beside the databases: node, keyring, cluster and clock.
 *
 *   <store>/node.spare    the bytes of <store>/node, and their CRC-32C
 *
 * These files have no checksums, and one flipped bit can give a valid file with another node ID or shard count. A spare with a right
 * checksum therefore replaces a file that differs from it. Releases before store format 3 change the files and ignore the spares, so
 * spares count only from that format on.
 *
 * Threads    any that may wait for the disk. Failures are logged.
 */
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

enum { STORE_FILE_COUNT = 4 };
extern const char *const store_file_names[STORE_FILE_COUNT];

/* file_replace() that keeps the spare in step. A spare that cannot be written is no failure. */
MUST_USE enum status store_file_replace(const char *path, struct view content);
/* Removes the file and its spare; synced. */
MUST_USE enum status store_file_remove(const char *path);

/* The format of the store in this folder; 0: there is no store. */
unsigned store_files_format(const char *folder);
/* Rewrites each damaged file from its spare. Call it before the files are read or copied. ST_IO: a file stays damaged. */
MUST_USE enum status store_files_repair(const char *folder);
/* Writes the spares that are missing or damaged. Call it once the store has opened, which is the only check of such a file. */
void store_files_keep_spares(const char *folder);
