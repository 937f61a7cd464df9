/* queue_room.c - see queue_room.h. */
#include "broker/core/routing/queue_room.h"

#include "broker/core/routing/router.h"
#include "broker/core/routing/when_full.h"
#include "broker/core/worker.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/mqtt/message.h"
#include "conf/settings/conf.h"

static bool has_other_receiver(struct worker *w, const struct publish_request *r, const struct message *m)
{
    bool found =
        r->is_command || (m->flags & MESSAGE_RETAIN && w->conf->retainer.enable) || router_has_subscriber(w, m);

    if (!found)
        hook_open_queue_sought(w, r, m, &found);
    return found;
}

enum drop_reason queue_room_check(struct worker *w, struct publish_request *r, const struct message *m)
{
    struct full_queues full = { DROPPED_UNSPECIFIED, false };
    enum full_policy   policy = when_full(r);

    if (policy == FULL_EXCEED_LIMIT)
        return DROPPED_UNSPECIFIED;
    hook_full_queues_sought(w, r, m, &full);
    if (LIKELY(full.cause == DROPPED_UNSPECIFIED))
        return DROPPED_UNSPECIFIED;
    full.must_refuse |= disk_has_failed(); /* no gap could be stored to report the loss */
    if ((policy == FULL_DROP_COPY || !full.must_refuse) && has_other_receiver(w, r, m)) {
        r->skip = policy == FULL_DROP_COPY ? SKIP_FULL_QUEUES : SKIP_ISOLATED_QUEUES;
        return DROPPED_UNSPECIFIED;
    }
    if (!r->is_retry)
        hook_refused_for_room(w, m);
    return full.cause;
}
