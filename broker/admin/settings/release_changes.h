#pragma once
/*
 * release_changes.h - tells `check` which changes of behaviour between releases concern a given installation.
 *
 * A change that follows from written settings is always named. A change that concerns even the default settings is named only
 * while the data folder has a store of an earlier release. bridge_check.c names the changed SQL functions.
 *
 * Threads    any that may read files.
 */
#include "conf/settings/conf.h"

/* Adds a notice for each. */
void release_changes_report(const struct conf *conf, struct conf_report *report);
