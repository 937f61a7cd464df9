/* when_full.c - see when_full.h. */
#include "broker/core/routing/when_full.h"

#include "broker/core/hook.h"

enum sender_kind : uint8_t {
#define SENDER(kind, name, policy) SENDER_##kind,
#include "broker/core/routing/sender_kinds.def"
#undef SENDER
};

static const enum full_policy policies[] = {
#define SENDER(kind, name, policy) [SENDER_##kind] = FULL_##policy,
#include "broker/core/routing/sender_kinds.def"
#undef SENDER
};

static enum sender_kind sender_kind_of(const struct publish_request *r)
{
    switch ((enum publish_origin)r->origin) {
    case ORIGIN_REST: return r->is_command ? SENDER_COMMAND : SENDER_REST;
    case ORIGIN_LINK: return r->is_command ? SENDER_COMMAND : SENDER_LINK;
    case ORIGIN_RULE: return r->link ? SENDER_SOURCE : SENDER_RULE;
    case ORIGIN_DEVICE: return r->is_record ? SENDER_RECORD : SENDER_READING;
    case ORIGIN_CLIENT: break;
    }
    if (r->session)
        return r->is_command ? SENDER_COMMAND : SENDER_CLIENT;
    return r->parts.flags & MESSAGE_WILL ? SENDER_WILL : SENDER_BROKER;
}

enum full_policy when_full(const struct publish_request *r)
{
    enum sender_kind kind = sender_kind_of(r);
    bool             is_sent_once = (r->session ? r->client_qos : r->parts.qos) == 0 && kind != SENDER_LINK;

    if (r->taken)
        return FULL_EXCEED_LIMIT;
    return policies[kind] == FULL_REFUSE_SENDER && is_sent_once ? FULL_DROP_COPY : policies[kind];
}
