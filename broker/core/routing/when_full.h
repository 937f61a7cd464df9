#pragma once
/*
 * when_full.h - who is refused when a queue, the retained store or the disk has no room for a message.
 *
 * A refusal takes the message from all its receivers. It saves something only if the sender keeps the message and sends it again,
 * so the kind of sender decides (sender_kinds.def).
 *
 * Threads    any.
 */
#include "broker/lib/base/base.h"

struct publish_request;

enum full_policy : uint8_t {
    FULL_REFUSE_SENDER, /* the sender is told, and keeps the message */
    FULL_DROP_COPY,     /* it cannot wait: the other receivers get it, and the full one reports its loss */
    FULL_EXCEED_LIMIT,  /* it was accepted before, and is stored beyond the limit */
};

MUST_USE enum full_policy when_full(const struct publish_request *r);
