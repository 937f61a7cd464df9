/* client_presence.c - see client_presence.h. */
#include "broker/core/session/client_presence.h"

#include "broker/core/broker.h"
#include "broker/core/session/registry.h"

struct worker *client_presence_worker(const struct broker *b, struct view client_id)
{
    return b->workers[registry_summary(b->registry, client_id).worker];
}

enum client_presence client_presence(const struct worker *w, struct view client_id)
{
    const struct session *s = registry_session_on(w->broker->registry, client_id, w);

    if (!s || !s->connection)
        return CLIENT_ABSENT;
    return mqueue_holds(s->mqueue, 0) ? CLIENT_SLOW : CLIENT_READY;
}
