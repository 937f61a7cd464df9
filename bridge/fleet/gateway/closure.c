/* closure.c - see closure.h. */
#include "bridge/fleet/gateway/closure.h"

#include "auth/client_info.h"
#include "bridge/federation/peer.h"
#include "bridge/fleet/gateway/spare.h"
#include "bridge/fleet/gateway/stack.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/transport/listener.h"
#include "broker/core/worker.h"
#include "broker/lib/base/alarm.h"
#include "conf/settings/features/managed.h"

static atomic_bool is_closed;

bool fleet_closure_store(const char *data_dir, const char *site, const char *cause, json_t *guards)
{
    json_t *settings = NULL, *state = fleet_stack_read(data_dir, &settings);
    bool    is_stored;

    settings = settings ? settings : json_object();
    fleet_set_text(state, "site", site);
    fleet_set_text(state, "closed", cause);
    (void)json_object_set(state, "guards", guards);
    is_stored = fleet_stack_write(data_dir, CONF_BUNDLE_FILE, state, settings);
    json_decref(settings);
    json_decref(state);
    return is_stored;
}

bool fleet_is_closed(void)
{
    return atomic_load(&is_closed);
}

/* Clients retry after this reason code, and some give up after a refused login. */
static bool on_client_arriving(struct connection *c, enum mqtt_reason *reason)
{
    if (!fleet_is_closed() || listener_is_inside(c->listener))
        return true;
    *reason = RC_SERVER_UNAVAILABLE;
    return false;
}

static void disconnect_clients(struct worker *w, UNUSED void *arg)
{
    LIST_FOREACH(n, &w->connections) {
        struct connection *c = NODE_OWNER(n, struct connection, link);

        if (c->client && !c->client->is_site && !listener_is_inside(c->listener))
            connection_close(c, c->state == CONN_CONNECTED ? RC_ADMINISTRATIVE_ACTION : RC_SERVER_UNAVAILABLE,
                             "awaiting_bundles");
    }
}

static void close_gateway(void)
{
    static bool has_hook;

    if (!has_hook)
        hook_add_client_arriving(on_client_arriving);
    has_hook = true;
    if (atomic_exchange(&is_closed, true))
        return;
    (void)alarm_activate("federation_bundles_awaited", NULL,
                         "this gateway admits no MQTT client until it has its site's bundles from the cloud, and the "
                         "guards of the previous gateway");
    for (unsigned i = 0; fed.broker->workers && i < fed.broker->worker_count; i++)
        worker_call(fed.broker->workers[i], disconnect_clients, NULL);
}

/* This needs no link. If a guard is missing, the installer finds that too, and tells the cloud. */
static bool open_if_guards_are_kept(const struct conf *conf)
{
    const char *dir = fed.broker->data_dir;
    json_t     *bundles = NULL, *state = fleet_stack_read(dir, &bundles);
    json_t     *overridden = conf_managed_overridden(&fed.broker->source);
    char        reason[FLEET_REASON_SIZE];
    bool        is_open = fleet_spare_keeps_guards(state, conf, bundles, overridden, "", reason);

    (void)json_object_del(state, "closed");
    (void)json_object_del(state, "guards");
    if (is_open && json_array_size(json_object_get(state, "layers")) == 0)
        fleet_remove_file(dir, CONF_BUNDLE_FILE);
    else if (is_open)
        is_open = fleet_stack_write(dir, CONF_BUNDLE_FILE, state, bundles);
    json_decref(overridden);
    json_decref(bundles);
    json_decref(state);
    return is_open;
}

/* Guards that come from a bundle on trial may be rolled back. */
void fleet_closure_follow_file(const struct conf *conf, bool is_managed)
{
    json_t *state = is_managed ? fleet_read_first_line(fed.broker->data_dir, CONF_BUNDLE_FILE) : NULL;
    bool    may_open = fleet_text_is(state, "closed", FLEET_CLOSED_FOR_GUARDS) && !conf_managed_uses_trial();

    if (json_object_get(state, "closed") && !(may_open && open_if_guards_are_kept(conf)))
        close_gateway();
    else
        fleet_closure_end();
    json_decref(state);
}

void fleet_closure_end(void)
{
    if (atomic_exchange(&is_closed, false))
        (void)alarm_deactivate("federation_bundles_awaited");
}
