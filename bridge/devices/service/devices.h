#pragma once
/*
 * devices.h - the section `devices` in a running broker.
 *
 * Without devices in the cluster it has no process, thread, timer or watched hook. With them, everything happens on the last worker.
 */
#include <jansson.h>

#include "conf/settings/conf.h"

struct broker;

/* Writes a record to the audit log, and takes it over. It may block. */
typedef void devices_audit_fn(const struct conf *conf, json_t *record);

/* Before broker_start(). Thread: main. */
void devices_start(struct broker *b, devices_audit_fn *audit);
/* Ends the drivers, and publishes that the devices are offline. Before broker_stop(). Thread: main. */
void devices_close(void);

/* Adds what is wrong with the section and its files, as CONF_INVALID and warnings. Thread: any that may read files. */
void devices_find_invalid(const struct conf *conf, struct conf_report *report);

/* [{"name","driver","topic","node","state","reason","tags","bad_tags"}], as of the last second; "reason" only while a device is
 * offline. In a cluster it has the states of all nodes' devices, and "node" is the owner. The caller's reference. Thread: any. */
json_t *devices_summary(void);

/* The drivers' certificates in a backup (backup_files.h). */
extern const struct backup_file devices_backup_file;
