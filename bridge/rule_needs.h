#pragma once
/*
 * rule_needs.h - whether the lookup tables and schemas that a rule's statement names exist on this node.
 *
 * Threads    any that is not registered with qsbr.h.
 */
#include "broker/lib/base/buffer.h"

/* True: `why` names the first one that is missing. A statement that does not parse lacks nothing. */
MUST_USE bool rule_lacks_input(const char *statement, struct buffer *why);
