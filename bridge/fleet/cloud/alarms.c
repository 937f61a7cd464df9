/* alarms.c - see alarms.h. */
#include "bridge/fleet/cloud/alarms.h"

#include <inttypes.h>

#include "bridge/federation/status/filter_revision.h"
#include "bridge/federation/status/progress.h"
#include "bridge/fleet/cloud/installed.h"
#include "bridge/fleet/cloud/operator.h"
#include "bridge/fleet/cloud/rows.h"
#include "bridge/fleet/cloud/waves.h"
#include "bridge/fleet/layers.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/expr/json_text.h"

/* Each is { name: [details, message] } of the alarms that are raised. */
static json_t *of_sites, *of_devices, *of_rollouts;

/* Takes over `now`. */
static void replace_alarms(json_t **raised, json_t *now)
{
    const char *name;
    json_t     *alarm;

    json_object_foreach(now, name, alarm) {
        if (!json_equal(alarm, json_object_get(*raised, name)))
            alarm_update(name, json_deep_copy(json_array_get(alarm, 0)), fleet_item(alarm, 1));
    }
    json_object_foreach(*raised, name, alarm) {
        if (!json_object_get(now, name))
            (void)alarm_deactivate(name);
    }
    json_decref(*raised);
    *raised = now;
}

/* A relay's alarm about a site that is listed behind it, and so has that alarm here itself. */
static bool is_raised_behind(const char *relay, struct view alarm)
{
    struct view      rest = view_skip(alarm, min_size(view_find(alarm, '/') + 1, alarm.len));
    struct fed_peer *site;
    char             name[300];

    if (!view_starts_with(alarm, VIEW("federation_site_down/")) &&
        !view_starts_with(alarm, VIEW("federation_site_alarms/")))
        return false;
    (void)snprintf(name, sizeof(name), "%s:%.*s", relay, (int)view_find(rest, '/'), rest.p);
    site = fed_known_site(view_of(name));
    return site && site->via && fed_progress_is_live_site(site);
}

static void add_alarms_of_site(json_t *now, const char *site)
{
    json_t       *health = fleet_row_get(ROW_HEALTH, site);
    const json_t *alarms = json_object_get(health, "alarms");
    char          name[300];

    for (size_t i = 0; i < json_array_size(alarms); i++) {
        const json_t *alarm = json_array_get(alarms, i);

        if (is_raised_behind(site, view_of(json_text_at(alarm, "name"))))
            continue;
        (void)snprintf(name, sizeof(name), "federation_site_alarms/%s/%s", site, json_text_at(alarm, "name"));
        (void)json_object_set_new(now, name, json_pack("[{s:s, s:s}, o]", "site", site, "alarm", json_text_at(alarm, "name"),
                                                       json_sprintf("site %s: %s", site, json_text_at(alarm, "message"))));
    }
    json_decref(health);
}

static void add_refusals(json_t *now)
{
    json_t *refused = fleet_refused_describe();
    char    name[FED_NAME_MAX + 32];

    for (size_t i = 0; i < json_array_size(refused); i++) {
        const char *site = json_text_at(json_array_get(refused, i), "site");

        (void)snprintf(name, sizeof(name), "federation_site_refused/%s", site);
        if (fleet_flag(json_array_get(refused, i), "is_newer"))
            (void)json_object_set_new(now, name,
                                      json_pack("[{s:s}, o]", "site", site,
                                                json_sprintf("a gateway of site %s is refused, although its "
                                                             "certificate is newer than the site's record, as after a "
                                                             "restore; see `ctl sites refused`",
                                                             site)));
    }
    json_decref(refused);
}

/* Changes with the site's device topics, and with the filters that decide whether they cross. 0: its devices do not count. */
static uint64_t hash_devices(struct fed_peer *p)
{
    uint64_t hash;

    if (fed_policy(p)->standing != FED_ACTIVE || !fed_progress_is_live_site(p))
        return 0;
    fed_lock();
    hash = p->report.capabilities & FED_CAN_CONTROL ? p->health.device_topics : 0;
    if (hash)
        hash = hash_mix(hash ^ (uintptr_t)fed_policy(p->via ? p->via : p),
                        p->id ^ fed_filters_hash(buffer_view(&p->contract.inbound)));
    fed_unlock();
    return hash;
}

/* Plants may use the same topic for readings that stay local. */
static bool sends_readings(struct fed_peer *p, const char *topic)
{
    struct buffer filter = { 0 };
    bool          sends;

    buffer_printf(&filter, "%s/#", topic);
    fed_lock();
    sends = fed_rules_overlap(buffer_view(&p->contract.inbound), buffer_view(&filter)) &&
            fed_rules_overlap(buffer_view(&fed_policy(p->via ? p->via : p)->may_send), buffer_view(&filter));
    fed_unlock();
    buffer_fini(&filter);
    return sends;
}

/* Both are { site, device, topic }. */
static void add_duplicate(json_t *now, json_t *device, const json_t *other)
{
    char name[300];

    (void)snprintf(name, sizeof(name), "federation_duplicate_device/%s/%s", json_text_at(device, "site"),
                   json_text_at(device, "device"));
    (void)json_object_set_new(
        now, name,
        json_pack("[O, o]", device,
                  json_sprintf("sites %s and %s both report a device with the topic %s", json_text_at(device, "site"),
                               json_text_at(other, "site"), json_text_at(device, "topic"))));
}

/* `first` has the first device of each topic. */
static void add_duplicates_of_site(json_t *now, json_t *first, struct fed_peer *p)
{
    json_t *health = fleet_row_get(ROW_HEALTH, p->name), *reported;
    size_t  i;

    json_array_foreach(json_object_get(health, "devices"), i, reported) {
        const char *topic = json_text_at(reported, "topic");
        json_t     *other = json_object_get(first, topic);
        json_t     *device = json_pack("{s:s, s:s, s:s}", "site", p->name, "device", json_text_at(reported, "name"), "topic", topic);
        bool        counts = *topic && sends_readings(p, topic);

        if (counts && !other) {
            (void)json_object_set(first, topic, device);
        } else if (counts && !fleet_text_is(other, "site", p->name)) {
            add_duplicate(now, device, other);
            add_duplicate(now, other, device);
        }
        json_decref(device);
    }
    json_decref(health);
}

/* The reports of all sites are parsed only after a change. */
static void follow_devices(void)
{
    static uint64_t compared;
    uint64_t        hash = 0;
    json_t         *now, *first;

    FED_EACH_KNOWN(p)
    hash += hash_devices(p);
    if (hash == compared)
        return;
    compared = hash;
    now = json_object();
    first = json_object();
    FED_EACH_KNOWN(p)
    {
        if (hash_devices(p))
            add_duplicates_of_site(now, first, p);
    }
    json_decref(first);
    replace_alarms(&of_devices, now);
}

void fleet_alarms_follow_sites(void)
{
    json_t *now = json_object();

    FED_EACH_KNOWN(p)
    {
        bool has_alarms;

        fed_lock();
        has_alarms = p->role == FED_SITE && p->health.alarm_count > 0 && (p->report.capabilities & FED_CAN_CONTROL);
        fed_unlock();
        if (has_alarms && fed_policy(p)->standing == FED_ACTIVE && (!p->via || fed_progress_is_live_site(p)))
            add_alarms_of_site(now, p->name);
    }
    add_refusals(now);
    replace_alarms(&of_sites, now);
    follow_devices();
}

static void add_if_unproven(json_t *now, const struct fleet_snapshot *s, const struct fleet_rollout *r)
{
    uint64_t id = fleet_number(r->row, "id");
    char     name[64], reason[FLEET_REASON_SIZE];

    (void)snprintf(name, sizeof(name), "federation_rollout_unproven/%" PRIu64, id);
    for (size_t i = 0; i < s->site_count && !json_object_get(now, name); i++) {
        const char *site = s->sites[i].peer->name;

        if (fleet_rollout_is_unproven(r, &s->sites[i], false, reason) &&
            !fleet_list_has(json_object_get(r->row, "skipped"), site))
            (void)json_object_set_new(
                now, name,
                json_pack("[{s:I, s:s}, o]", "rollout", (json_int_t)id, "site", site,
                          json_sprintf("bundle %s at site %s: %s", r->release.version, site, reason)));
    }
}

/* A standby has the records of its primary's sites, but not their bundles. */
static void add_sites_without_spare(json_t *now, const struct fleet_snapshot *s, const struct conf *conf)
{
    json_t *untrusted = json_array();
    char    name[FED_NAME_MAX + 32], reason[FLEET_REASON_SIZE];

    for (const struct fleet_rollout *r = s->rollouts; r < s->rollouts + s->rollout_count; r++) {
        if (!fleet_release_is_signed(r->row, &conf->federation.fleet.signing_keys))
            (void)json_array_append_new(untrusted, json_string(r->release.digest.text));
    }
    for (const struct fleet_site *site = s->sites; site < s->sites + s->site_count; site++) {
        bool is_at_primary = json_object_get(site->record, "default_up") && !site->is_live;

        if (is_at_primary || fleet_spare_can_be_equipped(s, site, untrusted, reason))
            continue;
        (void)snprintf(name, sizeof(name), "federation_spare_unavailable/%s", site->peer->name);
        (void)json_object_set_new(now, name, json_pack("[{s:s}, o]", "site", site->peer->name,
                                                       json_sprintf("a spare cannot be equipped for site %s: %s", site->peer->name, reason)));
    }
    json_decref(untrusted);
}

static bool runs_without_rollout(const struct fleet_snapshot *s, const struct fleet_rollout *deleted)
{
    bool is_in_force = false;

    for (const struct fleet_rollout *r = s->rollouts; r < s->rollouts + s->rollout_count; r++) {
        if (fleet_rollout_is_running(r) && fleet_releases_compete(&r->release, &deleted->release))
            return false;
    }
    for (size_t i = 0; i < s->site_count; i++)
        is_in_force |= fleet_rollout_is_in_force(deleted, &s->sites[i]);
    return is_in_force;
}

/* A deletion stops the rollout for the sites that have joined before it. A spare still gets its predecessor's bundle. */
static void add_new_sites_without_bundle(json_t *now, const struct fleet_snapshot *s, const struct fleet_rollout *r)
{
    char name[FED_NAME_MAX + 32];

    for (const struct fleet_site *site = s->sites; site < s->sites + s->site_count; site++) {
        if (!site->progress || fleet_rollout_joined_ms(r, site) <= fleet_number(r->row, "created_ms") ||
            !fleet_rollout_includes(r, site) || fleet_rollout_is_inherited(s, r, site) ||
            fleet_layers_include(fleet_installed_layers(site->record), r, false) ||
            fleet_layers_find(site->layers, fleet_release_target(&r->release).text))
            continue;
        (void)snprintf(name, sizeof(name), "federation_bundle_missing/%s", site->peer->name);
        (void)json_object_set_new(now, name, json_pack("[{s:s}, o]", "site", site->peer->name,
            json_sprintf("site %s lacks the bundle %s@%s, which other sites run, because its rollout was deleted",
                         site->peer->name, fleet_release_target(&r->release).text, r->release.version)));
    }
}

void fleet_alarms_follow_rollouts(const struct fleet_snapshot *s, const struct conf *conf)
{
    json_t *now = json_object();
    char    name[64];

    for (const struct fleet_rollout *r = s->rollouts; r < s->rollouts + s->rollout_count; r++) {
        const char *site = json_text_at(r->row, "halted_by");
        uint64_t    id = fleet_number(r->row, "id");

        (void)snprintf(name, sizeof(name), "federation_rollout_halted/%" PRIu64, id);
        if (*site)
            (void)json_object_set_new(now, name, json_pack("[{s:I, s:s}, o]", "rollout", (json_int_t)id, "site", site,
                json_sprintf("the rollout of %s %s has stopped at site %s: %s", fleet_kind_name(r->release.kind), r->release.version, site,
                             json_text_at(r->row, "reason"))));
        else if (fleet_rollout_is_running(r))
            add_if_unproven(now, s, r);
        else if (fleet_flag(r->row, "deleted") && runs_without_rollout(s, r))
            add_new_sites_without_bundle(now, s, r);
    }
    add_sites_without_spare(now, s, conf);
    replace_alarms(&of_rollouts, now);
}

void fleet_alarms_close(void)
{
    json_decref(of_sites);
    json_decref(of_devices);
    json_decref(of_rollouts);
    of_sites = of_devices = of_rollouts = NULL;
}
