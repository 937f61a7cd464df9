#pragma once
/* writer_name.h - the forms in `writers` that are no MQTT user names. A client with such a user name is never a writer. */
#include "broker/lib/base/view.h"

#define WRITER_LINK      "link:"
#define WRITER_RULE      "rule:"
#define WRITER_API_KEY   "api_key:"
#define WRITER_DASHBOARD "dashboard:"
#define WRITER_CTL       "ctl:local"

/* Where the writer's commands come from, in the words of the audit log. nullptr: they are MQTT messages. */
static inline const char *writer_interface(struct view name)
{
    return view_starts_with(name, VIEW(WRITER_RULE))        ? "rule"
           : view_starts_with(name, VIEW(WRITER_API_KEY))   ? "rest_api"
           : view_starts_with(name, VIEW(WRITER_DASHBOARD)) ? "dashboard"
           : view_eq(name, VIEW(WRITER_CTL))                ? "cli"
                                                            : nullptr;
}

static inline bool writer_is_mqtt_user(struct view name)
{
    return !writer_interface(name) && !view_starts_with(name, VIEW(WRITER_LINK));
}
