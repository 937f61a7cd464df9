#pragma once
/*
 * dry_run.h - `mainspring check`: the steps of a start that read settings and files, without ports, store or servers.
 *
 * Each step calls the function that the start calls. The errors and warnings that it logs become issues of the report,
 * under the key that was being checked.
 *
 * Threads    main, in a process that runs no node. The process cannot open a socket or write a log line afterwards.
 */
#include <jansson.h>

#include "conf/settings/conf.h"

void dry_run(struct conf *conf, struct conf_report *report);
/* The steps that read files, for a running node, which they leave as it is. Without access rules, devices, and the certificates
 * of listeners and node links. `only` is a result of changed_keys(), or NULL for all keys. Thread: main. */
void dry_run_files(struct conf *conf, const json_t *only, struct conf_report *report);

/* auth_dry_find_allow_all(), for `ctl` of a running node. Thread: any that may read a file. */
bool dry_run_find_allow_all(const struct conf *conf, struct buffer *out);
/* The part of dry_run() that says what the secure profile will refuse. It only reads the snapshot. */
void dry_run_profile(const struct conf *conf, struct conf_report *report);
