#pragma once
/*
 * stored_files.h - tag lists and files of access rules that are stored with the settings that name them.
 *
 *   cluster.hocon   #file 5f1c09b27a3d44e0-tags.csv KLUv/SBv...          the content: zstd, then Base64
 *                   devices.press.tags_file = "${MAINSPRING_DATA_DIR}/configs/files/5f1c09b27a3d44e0-tags.csv"
 *   files/          5f1c09b27a3d44e0-tags.csv                            a copy for the setting's reader
 *
 * The name begins with the digest of the content, so other content is another value of the setting. The content is in the
 * comments at the top of cluster.hocon. It is therefore committed, replicated, backed up and exported with the settings, and
 * nothing that shows settings shows it.
 *
 * `folder` is the folder of cluster.hocon, and a `text` is a version of that file.
 *
 * Threads    main. stored_files_pack(): any.
 * Failure    logged.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/file.h"

struct conf;
struct conf_report;

enum {
    STORED_FILE_MAX = 16 * MIB,
    STORED_FILES_PACKED_MAX = 750 * 1000, /* of all files in a text; a cluster commits at most 1 MB at once */
};

/* The folder that holds a file. */
struct file_path stored_files_folder(const char *path);

/* Writes a copy, and appends the setting's value for it, with a NUL. The next change removes the copy unless it names it.
 * `origin` is a local file that an operator may go on editing, or NULL. */
MUST_USE enum status stored_files_add(const char *folder, const char *name, struct view content, const char *origin,
                                      struct buffer *setting);
/* Whether a setting's value names a stored file. */
bool stored_files_is_value(const char *value);

/* Appends `text` with the files that it names, taken from `previous` or else from their copies. ST_LIMIT: they are too large. */
MUST_USE enum status stored_files_pack(const char *folder, struct view text, struct view previous, struct buffer *out);
/* Writes the copies that are missing or were changed. */
MUST_USE enum status stored_files_unpack(const char *folder, struct view text);
/* The same for the cluster.hocon of a data folder, if it has one. */
MUST_USE enum status stored_files_unpack_in(const char *data_dir);
/* Removes the copies that neither text names. Requests in progress may still read those of `previous`. */
void stored_files_sweep(const char *folder, struct view text, struct view previous);

/* Adds a warning for each stored file whose origin has been edited, because a reload does not read the origin. */
void stored_files_find_edits(const struct conf *conf, struct conf_report *report);
