#pragma once
/* property_text.h - MQTT 5.0 properties from settings and command lines. Threads: any. */
#include "broker/lib/mqtt/property.h"

/* "content_type", "Content-Type" and "Content Type" name the same property. 0: there is none of that name. */
enum property_id property_by_name(struct view name);
/* Appends a property other than a User Property. False: the text is no legal value, and nothing was appended. */
MUST_USE bool props_put_text(struct buffer *b, enum property_id id, const char *text);
