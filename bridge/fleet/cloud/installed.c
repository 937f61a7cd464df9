/* installed.c - see installed.h. */
#include "bridge/fleet/cloud/installed.h"

#include "bridge/fleet/cloud/record.h"
#include "bridge/fleet/cloud/rows.h"
#include "broker/core/broker.h"

/* A cluster, and a stored report of a gateway before release 0.5.0, do not say that they are new. */
bool fleet_site_has_spare(const struct fleet_site *site)
{
    return fleet_flag(site->progress, "awaits_bundles") ||
           (fleet_flag(site->record, "vacant") &&
            !*json_text_at(json_object_get(site->progress, "installed"), "guards") &&
            json_array_size(site->layers) == 0);
}

json_t *fleet_installed_of_report(const struct fleet_site *site)
{
    const json_t *reported = json_object_get(site->progress, "installed"),
                 *step = json_object_get(site->progress, "bundle");
    bool          is_on_trial = fleet_text_is(step, "state", "trial") || fleet_text_is(step, "state", "retrying");
    bool needs_no_bundles =
        *json_text_at(reported, "guards") && json_array_size(fleet_installed_layers(site->record)) == 0;
    json_t       *layers;

    if (!site->progress || (fleet_site_has_spare(site) && !needs_no_bundles) ||
        (is_on_trial && fleet_installed_layers(site->record)))
        return NULL;
    if (*json_text_at(reported, "guards"))
        return json_deep_copy(reported);
    layers = json_array();
    for (size_t i = 0; i < json_array_size(site->layers); i++) {
        const json_t *layer = json_array_get(site->layers, i);

        (void)json_array_append_new(layers, json_pack("{s:s, s:s, s:b}", "target", json_text_at(layer, "target"), "version",
                                                      json_text_at(layer, "version"), "can_revert", true));
    }
    return json_pack("{s:o, s:s}", "layers", layers, "whole", json_text_at(step, "whole"));
}

struct report {
    json_t  *installed;
    uint64_t enrolment;
};

static bool is_news(const struct report *r, const json_t *record)
{
    return r->installed && json_object_size(record) > 0 && fleet_record_enrolment(record) == r->enrolment &&
           (fleet_flag(record, "vacant") || !json_equal(r->installed, json_object_get(record, "installed")));
}

static bool apply_report(void *arg, json_t *record)
{
    const struct report *r = arg;

    if (!is_news(r, record))
        return false;
    (void)json_object_del(record, "vacant");
    return json_object_set(record, "installed", r->installed) == 0;
}

bool fleet_installed_store(const struct fleet_site *site, const struct fleet_login *login)
{
    struct report r = { fleet_installed_of_report(site), login->enrolment };
    enum status   st = ST_OK;

    if (is_news(&r, site->record))
        st = fleet_row_change(ROW_RECORD, site->peer->name, apply_report, &r);
    json_decref(r.installed);
    return st == ST_OK || st == ST_DENIED;
}

json_t *fleet_installed_layers(const json_t *record)
{
    return json_object_get(json_object_get(record, "installed"), "layers");
}

/* A version can be used again after its rollout has been deleted, so the digest decides where it is known. */
bool fleet_layer_is_of(const json_t *layer, const struct fleet_rollout *r)
{
    if (*json_text_at(layer, "digest"))
        return fleet_text_is(layer, "digest", r->release.digest.text);
    return fleet_text_is(layer, "version", r->release.version) &&
           fleet_text_is(layer, "target", fleet_release_target(&r->release).text);
}

bool fleet_layers_include(const json_t *layers, const struct fleet_rollout *r, bool with_replaced)
{
    for (size_t i = 0; i < json_array_size(layers); i++) {
        const json_t *layer = json_array_get(layers, i);

        if (fleet_layer_is_of(layer, r) ||
            (with_replaced && fleet_layers_include(json_object_get(layer, "replaced"), r, false)))
            return true;
    }
    return false;
}

bool fleet_spare_can_be_equipped(const struct fleet_snapshot *s, const struct fleet_site *site, const json_t *untrusted,
                                 char reason[static FLEET_REASON_SIZE])
{
    const json_t *recorded = fleet_installed_layers(site->record), *layers = recorded ? recorded : site->layers;

    for (size_t i = 0; i < json_array_size(layers); i++) {
        const json_t               *layer = json_array_get(layers, i);
        const struct fleet_rollout *r = fleet_snapshot_rollout_of(s, layer);

        if (!r || fleet_list_has(untrusted, r->release.digest.text))
            return fleet_fail(reason, "its bundle %s@%s is %s", json_text_at(layer, "target"),
                              json_text_at(layer, "version"),
                              r ? "not signed by a key of federation.fleet.signing_keys" : "not in this cloud");
    }
    return true;
}
