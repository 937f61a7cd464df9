#pragma once
/*
 * secret_file.h - a secret that is written as "file://PATH" is the text of that file, without trailing white space.
 * Private to conf/.
 */
#include "conf/conf.h"
#include "conf/tree.h"

/* Replaces *secret if it names a file. False: `why` has the path and the cause. */
MUST_USE bool conf_secret_file_read(const struct conf *c, struct conf_arena *a, char **secret, struct buffer *why);

/* The same for every SECRET row of a snapshot that is being built. A file that cannot be read is an error. */
void conf_secret_files_read(struct conf *c, struct conf_arena *a, struct conf_report *r);
