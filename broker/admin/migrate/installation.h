#pragma once
/*
 * installation.h - `mainspring migrate --from`: what becomes of the settings of an EMQX or NanoMQ installation.
 *
 * Both functions print a report, and return the exit code: 0 if a node would accept the settings. Afterwards the process cannot
 * open sockets (dry_run.h).
 *
 * Thread: main, without a node.
 */
#include "conf/settings/conf.h"

/* For a folder that EMQX still uses: its root or its etc folder. `data_dir` is NULL or names its data folder. It changes no file,
 * and the process ends up in the folder. Except in the image, the environment is not read: it is this shell's, not EMQX's. */
int migrate_report(const char *dir, const char *data_dir, FILE *to);
/* For the settings that a start reads. Appends the needed settings to the main file, or prints them as variables. `open` names the
 * obstacles that are to be removed (obstacles.h), with commas. */
int migrate_settings(const struct conf_source *source, const char *open, FILE *to);
