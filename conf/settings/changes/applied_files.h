#pragma once
/*
 * applied_files.h - `conf apply` stores the tag lists and files of access rules that its settings name (stored_files.h).
 *
 * A relative path is looked for beside the applied file, and then where the node itself would look.
 *
 * Threads    main.
 */
#include "broker/lib/base/file.h"
#include "conf/settings/cluster_file.h"
#include "conf/settings/schema.h"

struct conf_arena;

enum conf_stores {
    CONF_STORES_NO_FILES,
    CONF_STORES_OTHER_FILES, /* those that the node would not find at their path */
    CONF_STORES_ALL_FILES,
};

/* `choose` is asked at each change. Without one, no file is stored. */
void applied_files_set_choice(enum conf_stores (*choose)(void));

/* Where the node reads the file that a setting's value names. */
struct file_path conf_named_file_path(const struct conf *conf, enum conf_file kind, const char *value);

/* Returns `request`, the tree of `change->file`, with the values of stored files in place of their paths. A path that leads to no
 * file stays, for its reader to report. NULL: a file could not be stored, and file->error was told why. */
struct conf_value *applied_files_store(struct conf_arena *arena, const struct conf_cluster_file *file,
                                       const struct conf_change *change, struct conf_value *request);
