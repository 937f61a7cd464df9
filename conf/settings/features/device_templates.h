#pragma once
/*
 * device_templates.h - gives each device the keys of its template, so that all readers of the settings see whole devices.
 *
 * Threads    as conf_load().
 */
#include "conf/settings/checks/report.h"
#include "conf/settings/hocon/tree.h"

/* Sections merge, and the device's own keys win. An unknown template is a CONF_INVALID. */
struct conf_value *conf_apply_device_templates(struct conf_arena *a, struct conf_value *root,
                                               struct conf_report *report);
