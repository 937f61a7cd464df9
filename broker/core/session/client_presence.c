/* client_presence.c - see client_presence.h. */
#include "broker/core/session/client_presence.h"

#include "broker/core/broker.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/session/registry.h"

struct worker *client_presence_worker(const struct broker *b, struct view client_id)
{
    return b->workers[registry_summary(b->registry, client_id).worker];
}

struct client_sighting client_presence(const struct worker *w, struct view client_id)
{
    const struct session *s = registry_session_on(w->broker->registry, client_id, w);

    if (!s || !s->connection)
        return (struct client_sighting){ .presence = CLIENT_ABSENT };
    return (struct client_sighting){ .presence = mqueue_holds(s->mqueue, 0) ? CLIENT_SLOW : CLIENT_READY,
                                     .connected_s = registry_summary(w->broker->registry, client_id).age_s,
                                     .silent_s = w->now_s - s->connection->last_rx_s };
}
