#pragma once
/*
 * applied_files.h - `conf apply` stores the tag lists and files of access rules that its settings name (stored_files.h).
 *
 * A relative path is looked for beside the applied file, and then where the node itself would look.
 *
 * Threads    main.
 */
#include "conf/settings/cluster_file.h"

struct conf_arena;

/* Returns `request`, the tree of `change->file`, with the values of stored files in place of their paths. A path that leads to no
 * file stays, for its reader to report. NULL: a file could not be stored, and file->error was told why. */
struct conf_value *applied_files_store(struct conf_arena *arena, const struct conf_cluster_file *file,
                                       const struct conf_change *change, struct conf_value *request);
