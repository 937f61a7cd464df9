#pragma once
/*
 * installation.h - `mainspring migrate`: what becomes of the settings of an EMQX installation.
 *
 * It reads files and changes none; the process ends up in the folder, and cannot open sockets (dry_run.h).
 * The environment is not read: it is this shell's, not EMQX's.
 * Thread: main, without a node.
 */
#include <stdio.h>

/* `dir` is EMQX's root or its etc folder; `data_dir` is NULL or names its data folder.
 * Prints the report. Returns the exit code: 0 if a node would accept the settings. */
int migrate_report(const char *dir, const char *data_dir, FILE *to);
