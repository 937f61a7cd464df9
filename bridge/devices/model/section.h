#pragma once
/*
 * section.h - reads the section `devices` and the files that it names.
 *
 * A wrong tag is left out, and a wrong device is not read. Both are reported, and neither affects the others.
 *
 * Threads    any that may read files.
 */
#include "bridge/devices/model/keys.h"

struct device_list {
    struct device_entry {
        char                   *name;
        struct device_settings *settings; /* NULL: the device is wrong */
        char                   *problem;  /* the first that the device or one of its tags has; NULL: none */
    } * items;
    size_t count;
};

/* Problems have the severity CONF_INVALID. */
void section_read(const struct conf *conf, bool is_clustered, struct conf_report *report, struct device_list *out);
void device_list_fini(struct device_list *list);

/* ---- the parts, for mainspring-modbus and for tags that are read once ---- */

/* With the defaults. */
struct device_settings *device_settings_new(const char *name, const struct driver *driver);
/* The driver's checks, and those against the devices in `others`. */
void section_check_device(struct key_reader *r, const struct conf_value *v, const struct device_settings *s,
                          const struct device_list *others);
/* Reads and checks one tag of `s` into r->arena. `allowed` is as for keys_read(). */
MUST_USE bool section_read_tag(struct key_reader *r, const struct device_settings *s, const char *name,
                               const struct conf_value *v, const char *allowed, struct tag *out);
