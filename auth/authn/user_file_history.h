#pragma once
/*
 * user_file_history.h - the bootstrap files from which this node has ever read a user. Private to auth/.
 *
 * A file's users are kept only in memory, whereas EMQX stores them. The history tells a file that is gone from one that never
 * existed. It is the file users_files in the data folder, with one path on each line.
 *
 * Threads    main.
 */

bool user_file_history_has(const char *data_dir, const char *path);
/* A failure is logged. */
void user_file_history_add(const char *data_dir, const char *path);
