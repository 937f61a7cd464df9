#pragma once
/*
 * cluster_files.h - the nodes of an enrolled cluster have the same key, authorities and link.conf (files.h).
 *
 *   `join` on any node ──► its files, and the file `joined` ──► rows of the table FEATURES ──► the files of every node
 *   a renewal, on the node that has the link ─────────────────────┘
 *
 * The rows decide, except on a node that has `joined`. A renewed key is replicated before its first use, because the cloud then
 * refuses the old one. fleet.h has the function that follows the rows.
 *
 * Threads    one that may wait.
 */
#include "bridge/fleet/gateway/files.h"

/* Writes one of these files, or removes it if `content` is empty. In an enrolled cluster it does so on every node. */
MUST_USE bool fleet_store_on_all_nodes(const char *data_dir, const char *name, struct view content);
