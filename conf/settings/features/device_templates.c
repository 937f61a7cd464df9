/* device_templates.c - see device_templates.h. */
#include "conf/settings/features/device_templates.h"

#include <stdio.h>

#include "conf/settings/hocon/edit.h"

static struct conf_value *with_template(struct conf_arena *a, const char *name, struct conf_value *device,
                                        const struct conf_value *templates, struct conf_report *report)
{
    const struct conf_value *named = conf_member(device, "template");
    struct conf_value       *shared;
    char                     key[300];

    if (!conf_value_is_scalar(named) || !*named->text)
        return device;
    shared = conf_member(templates, named->text);
    (void)snprintf(key, sizeof(key), "devices.%s.template", name);
    if (!conf_is_object(shared))
        conf_report_add(report, CONF_INVALID, named->file, named->line, key, "device_templates has no section %.100s",
                        named->text);
    else if (conf_member(shared, "template"))
        conf_report_add(report, CONF_INVALID, named->file, named->line, key,
                        "the template %.100s has a template itself, which only a device may have", named->text);
    return conf_is_object(shared) ? conf_value_merge(a, shared, device) : device;
}

struct conf_value *conf_apply_device_templates(struct conf_arena *a, struct conf_value *root,
                                               struct conf_report *report)
{
    const struct conf_value *templates = conf_member(root, "device_templates"), *written = conf_member(root, "devices");
    struct conf_value       *devices;

    if (!conf_is_object(written))
        return root;
    devices = conf_value_new(a, CONF_V_OBJECT, written->file, written->line);
    for (uint32_t i = 0; i < written->count; i++)
        conf_value_put(a, devices, view_of(written->keys[i]),
                       with_template(a, written->keys[i], written->items[i], templates, report));
    return conf_with(a, root, "devices", devices);
}
