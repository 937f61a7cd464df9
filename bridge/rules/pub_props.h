#pragma once
/* pub_props.h - the column pub_props of a rule's result, as MQTT 5.0 properties again. Threads: any. */
#include "bridge/sql/sql.h"

/* Appends the properties that travel with a message, except the Message Expiry Interval, which goes to *expiry_s (-1:
 * none). False: a value is not legal for its property. */
MUST_USE bool pub_props_encode(const struct value *selected, struct buffer *out, int64_t *expiry_s);
