#pragma once
/*
 * utf8.h - is it a UTF-8 Encoded String of MQTT (section 1.5.4)?
 *
 * Never: ill-formed sequences, surrogates [MQTT-1.5.4-1], U+0000 [MQTT-1.5.4-2].
 * strict: also none of the control characters U+0001..U+001F, U+007F..U+009F
 * and no non-characters (the standard says they SHOULD NOT be sent; mqtt.strict_mode).
 */
#include "broker/lib/base/view.h"

bool utf8_valid(struct view v, bool strict);

/* The same for a Topic Name, in the same pass: neither '+' nor '#' [MQTT-3.3.2-2].
 * A string that is both ill-formed and has wildcards is UTF8_ILL_FORMED. */
enum utf8_topic { UTF8_TOPIC_OK, UTF8_ILL_FORMED, UTF8_WILDCARD };
enum utf8_topic utf8_check_topic(struct view v, bool strict);
