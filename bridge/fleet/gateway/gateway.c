/* gateway.c - takes the cloud's messages, and reports health and progress (cloud/site_health.h) when they change. */
#include "bridge/fleet/gateway/gateway.h"

#include "bridge/federation/status/outage_alarms.h"
#include "bridge/fleet/cloud/site_health.h"
#include "bridge/fleet/gateway/access_digests.h"
#include "bridge/fleet/gateway/closure.h"
#include "bridge/fleet/gateway/cloud_time.h"
#include "bridge/fleet/gateway/cluster_trial.h"
#include "bridge/fleet/gateway/commands.h"
#include "bridge/fleet/gateway/download.h"
#include "bridge/fleet/gateway/identity.h"
#include "bridge/fleet/gateway/installer.h"
#include "bridge/fleet/gateway/refusals.h"
#include "bridge/fleet/gateway/renewal.h"
#include "bridge/fleet/gateway/repair.h"
#include "bridge/fleet/gateway/usage.h"
#include "bridge/fleet/gateway/warnings.h"
#include "broker/core/broker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/alarm_kinds.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/features/managed.h"

enum { HEALTH_MIN_MS = 1000, AUTHORITIES_AGAIN_MS = 60000 };

static struct {
    atomic_bool is_reloaded;

    /* the fleet thread's */
    struct fleet_connection *connection;
    uint64_t                 connected_ms;
    json_t                  *desired, *health, *progress; /* the latest of this connection */
    json_t                  *authorities;                 /* that are stored */
    json_t                  *overridden, *access_digests; /* as of the last reload */
    uint64_t                 health_ms, authorities_due_ms;
    unsigned                 alarms_version;
    bool                     has_installers; /* in a cluster, they run on one node */
} gateway;

const struct conf_federation_link *fleet_managed_link(const struct conf *conf)
{
    for (size_t i = 0; i < conf->federation.links_count; i++) {
        if (strcmp(conf->federation.links[i].name, conf->federation.gateway.link) == 0)
            return &conf->federation.links[i];
    }
    return NULL;
}

void fleet_gateway_configure(const struct conf *conf)
{
    fleet_warnings_collect(fleet_managed_link(conf) != NULL);
    fleet_usage_record(fleet_managed_link(conf) != NULL);
    fleet_repair_report();
    fleet_closure_follow_file(conf, fleet_managed_link(conf) != NULL);
    atomic_store(&gateway.is_reloaded, true);
}

void fleet_gateway_stop(void)
{
    fleet_warnings_free();
    fleet_usage_free();
}

static void replace_json(json_t **slot, json_t *value)
{
    json_decref(*slot);
    *slot = value;
}

/* ---- reports ---- */

/* It omits the outage of the link that carries it. That outage is over, although its alarm lasts up to a second longer. */
struct alarm_report {
    json_t *alarms;
    size_t  count;
    char    own_outage[OUTAGE_ALARM_SIZE];
};

static void add_alarm(const struct alarm *a, void *context)
{
    struct alarm_report *report = context;
    json_t              *alarms = report->alarms;
    size_t               position = alarm_is_critical(a->name) ? 0 : json_array_size(alarms); /* warnings are cut off first */

    if (strcmp(a->name, report->own_outage) == 0)
        return;
    report->count++;
    if (position < FLEET_ALARMS_MAX)
        (void)json_array_insert_new(alarms, position, json_pack("{s:o, s:o}", "name", fleet_string(view_of(a->name), FLEET_LINE_MAX), "message",
                                                      fleet_string(view_of(a->message), FLEET_LINE_MAX)));
    (void)json_array_remove(alarms, FLEET_ALARMS_MAX);
}

/* An alarm that several nodes have is reported once. */
static void add_alarms_of_all_nodes(struct alarm_report *report)
{
    json_t *page = fleet_is_cluster() ? fleet_host()->get("/alarms?limit=10000") : NULL, *seen = json_object(), *row;
    size_t  i;

    if (!page)
        alarms_each(true, add_alarm, report);
    json_array_foreach(json_object_get(page, "data"), i, row) {
        const struct alarm a = { .name = json_text_at(row, "name"), .message = json_text_at(row, "message") };

        if (!json_object_get(seen, a.name))
            add_alarm(&a, report);
        (void)json_object_set_new(seen, a.name, json_true());
    }
    json_decref(seen);
    json_decref(page);
}

static json_int_t count_clients(void)
{
    json_t  *stats = fleet_is_cluster() ? fleet_host()->get("/stats?aggregate=true") : NULL;
    uint64_t count =
        stats ? fleet_number(stats, "live_connections.count") : (uint64_t)metric_get(METRIC_LIVE_CONNECTIONS_COUNT);

    json_decref(stats);
    return (json_int_t)count;
}

static json_t *describe_health(void)
{
    struct alarm_report active = { .alarms = json_array() };
    json_t             *devices = fleet_host()->devices(), *said, *health;
    size_t              offline = 0;

    fed_outage_alarm_name(gateway.connection->peer, active.own_outage);
    add_alarms_of_all_nodes(&active);
    for (size_t i = 0; i < json_array_size(devices); i++)
        offline += *json_text_at(json_array_get(devices, i), "reason") != '\0' &&
                   !fleet_text_is(json_array_get(devices, i), "reason", "disabled");
    said = json_pack("{s:I, s:I, s:I, s:o, s:I, s:I, s:o*}", "clients", count_clients(),
                     "clock_offset_s", (json_int_t)fleet_clock_offset_s(), "alarm_count", (json_int_t)active.count, "alarms", active.alarms,
                     "device_count", (json_int_t)json_array_size(devices), "devices_offline", (json_int_t)offline, "devices", devices);
    health = fleet_health_clean(said);
    json_decref(said);
    return health;
}

static json_t *describe_progress(const struct conf *conf)
{
    json_t *said = json_pack("{s:[s, s, s, s, s, s, s, s, s], s:O*, s:o, s:o}", "functions", "health", "log", "commands", "bundles",
                             fleet_is_cluster() ? "cluster" : "updates", "layers", "reverts", "refusals", "findings",
                             "authorities", gateway.authorities, "bundle", fleet_installer_describe(FLEET_BUNDLE, conf), "update",
                             fleet_installer_describe(FLEET_UPDATE, conf));
    json_t *progress;

    (void)json_object_set(json_object_get(said, "bundle"), "overridden", gateway.overridden);
    fleet_installers_add_installed(said, conf, gateway.overridden, gateway.access_digests);
    progress = fleet_progress_clean(said);
    json_decref(said);
    return progress;
}

static json_t *describe_progress_without_bundles(void)
{
    json_t *said = json_pack("{s:[s, s, s, s, s], s:O*}", "functions", "health", "log", "commands", "refusals", "cluster",
                             "authorities", gateway.authorities);
    json_t *progress = fleet_progress_clean(said);

    json_decref(said);
    return progress;
}

/* Takes over `report`. */
static void send_if_changed(const char *type, json_t *report, json_t **sent)
{
    fleet_set_text(report, "type", type);
    if (!json_equal(report, *sent))
        fleet_send(gateway.connection->peer, gateway.connection->id, json_incref(report), VIEW_NONE);
    replace_json(sent, report);
}

static void report(const struct conf *conf)
{
    uint64_t age_ms = clock_monotonic_ms() - gateway.health_ms;

    if (gateway.has_installers)
        send_if_changed("progress", describe_progress(conf), &gateway.progress);
    else if (!fleet_cluster_takes_bundles(conf))
        send_if_changed("progress", describe_progress_without_bundles(), &gateway.progress);
    if (fleet_flag(gateway.desired, "takes_refusals"))
        fleet_refusals_tick(gateway.connection);
    if (gateway.health && (age_ms < HEALTH_MIN_MS ||
                           (age_ms < gateway.connection->heartbeat_ms && alarms_version() == gateway.alarms_version)))
        return;
    gateway.alarms_version = alarms_version();
    send_if_changed("health", describe_health(), &gateway.health);
    gateway.health_ms = clock_monotonic_ms(); /* a silent node may have delayed it */
}

/* ---- the cloud's wishes ---- */

static json_t *read_authorities(void)
{
    struct buffer text = { 0 };
    json_t       *hashes = json_array();

    (void)!fleet_read_file(fed.broker->data_dir, FLEET_AUTHORITIES_FILE, &text);
    for (struct view rest = buffer_view(&text); rest.len >= FLEET_HASH_SIZE; rest = view_skip(rest, FLEET_HASH_SIZE))
        (void)json_array_append_new(hashes, fleet_string(rest, FLEET_HASH_SIZE - 1));
    buffer_fini(&text);
    return hashes;
}

static void follow_authorities(const struct conf_federation_link *link)
{
    const json_t *wanted = json_object_get(gateway.desired, "authorities");

    if (!link->enrolled || json_array_size(wanted) == 0 || json_equal(wanted, gateway.authorities) ||
        clock_monotonic_ms() < gateway.authorities_due_ms)
        return;
    (void)!fleet_store_authorities(fed.broker->data_dir, wanted);
    replace_json(&gateway.authorities, read_authorities());
    if (!json_equal(wanted, gateway.authorities))
        gateway.authorities_due_ms = clock_monotonic_ms() + AUTHORITIES_AGAIN_MS;
}

static void find_overridden(void *arg)
{
    (void)arg;
    replace_json(&gateway.overridden, conf_managed_overridden(&fed.broker->source));
}

static void follow_reload(void)
{
    const char  *dir = fed.broker->data_dir;
    struct conf *conf = broker_conf(fed.broker);

    replace_json(&gateway.access_digests, fleet_access_digests(conf));
    conf_unref(conf);
    fleet_installers_reconsider();
    replace_json(&gateway.overridden, NULL);
    if (fleet_has_file(dir, CONF_BUNDLE_FILE) || fleet_has_file(dir, CONF_TRIAL_FILE))
        (void)!fleet_host()->on_main(find_overridden, NULL);
}

static void run_installers(struct conf *conf)
{
    char                         site[FED_NAME_MAX + 1] = "";
    const struct fleet_situation s = { conf, gateway.connection, gateway.connected_ms, gateway.desired, site };

    fed_lock();
    if (gateway.connection)
        memcpy(site, gateway.connection->peer->site_name, sizeof(site));
    fed_unlock();
    gateway.has_installers = !fleet_is_cluster() || fleet_cluster_tick(&s);
    if (!fleet_is_cluster())
        fleet_installers_tick(&s);
}

/* ---- the role ---- */

static void on_tick(struct conf *conf)
{
    const struct conf_federation_link *link = fleet_managed_link(conf);

    if (!link)
        return;
    if ((!fleet_is_cluster() || fleet_cluster_takes_bundles(conf)) && atomic_exchange(&gateway.is_reloaded, false))
        follow_reload();
    fleet_cloud_time_tick(!fleet_is_cluster());
    follow_authorities(link);
    fleet_renewal_tick(conf, gateway.desired);
    run_installers(conf);
    fleet_warnings_tick(gateway.connection);
    if (gateway.connection)
        report(conf);
}

static void forget_connection(void)
{
    gateway.connection = NULL;
    replace_json(&gateway.desired, NULL);
    replace_json(&gateway.health, NULL);
    replace_json(&gateway.progress, NULL);
}

/* After `join`, the link may connect before the reload. The first report must not pass an old bundle off as the site's. */
static bool is_closed_since_reload(void)
{
    json_t *state = fleet_read_first_line(fed.broker->data_dir, CONF_BUNDLE_FILE);
    bool    is_closed = json_object_get(state, "closed") && !fleet_is_closed();

    json_decref(state);
    return is_closed;
}

static void on_connected(struct fleet_connection *c)
{
    if (is_closed_since_reload())
        atomic_store(&gateway.is_reloaded, true);
    forget_connection();
    gateway.connection = c;
    gateway.connected_ms = clock_monotonic_ms();
    replace_json(&gateway.authorities, read_authorities());
}

static void take_desired(json_t *desired)
{
    replace_json(&gateway.desired, json_incref(desired));
    fleet_installers_retry_refused();
    if (fleet_is_closed() && !atomic_load(&gateway.is_reloaded)) { /* the plant's clients are waiting */
        struct conf *conf = broker_conf(fed.broker);

        run_installers(conf);
        conf_unref(conf);
    }
}

static void on_received(struct fleet_connection *c, const struct fleet_message *m)
{
    if (c != gateway.connection)
        return;
    if (fleet_message_is(m, "desired"))
        take_desired(m->head);
    else if (fleet_message_is(m, "time"))
        fleet_cloud_time_received(fleet_number(m->head, "unix_ms"));
    else if (fleet_message_is(m, "part"))
        fleet_download_received(c, m);
    else if (fleet_message_is(m, "command"))
        fleet_command_received(c, m);
    else if (fleet_message_is(m, "log_stored"))
        fleet_warnings_stored();
}

static void on_lost(struct fleet_connection *c)
{
    if (c == gateway.connection)
        forget_connection();
}

static void on_close(void)
{
    fleet_warnings_save();
    fleet_installers_close();
    fleet_cluster_close();
    replace_json(&gateway.authorities, NULL);
    replace_json(&gateway.access_digests, NULL);
    replace_json(&gateway.overridden, NULL);
}

const struct fleet_role fleet_gateway_role = { on_connected, on_received, on_lost, on_tick, on_close };
