/* large_features.c - see large_features.h. */
#include "broker/program/large_features.h"

#include "bridge/azure/key_vault.h"
#include "bridge/bridge.h"
#include "bridge/devices/service/devices.h"
#include "bridge/federation/federation.h"
#include "bridge/files/files.h"
#include "bridge/fleet/fleet.h"
#include "broker/admin/access/audit.h"
#include "broker/admin/admin.h"
#include "broker/admin/certs/managed_certs.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/admin/streams/declared_collections.h"
#include "broker/backup/backup_files.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/edge/edge.h"
#include "broker/feature/feature.h"
#include "broker/program/controls.h"

struct large_feature {
    void (*phases[PHASE_COUNT])(struct broker *b);
    const struct backup_file *backup_file;
};

/* A phase that calls a function with other arguments than the broker. */
#define CALL(name, call)                      \
    static void name(UNUSED struct broker *b) \
    {                                         \
        call;                                 \
    }

CALL(release_key_vault, key_vault_stop())
CALL(release_managed_certs, managed_certs_stop())
CALL(stop_federation, federation_stop())
CALL(close_federation, federation_close())
CALL(open_files, files_open())
CALL(finish_files, files_close())
CALL(start_devices, devices_start(b, audit_note_event))
CALL(close_devices, devices_close())
CALL(start_admin, hook_add_store_ready(shared_settings_after_restore))
CALL(open_admin, admin_start(controls_admin(b)))
CALL(open_edge, edge_open(controls_admin(b)))
CALL(close_edge, edge_close(controls_admin(b)))
CALL(open_fleet, fleet_open(&controls_for_fleet))
CALL(close_fleet, fleet_close())

static void poll_key_vault(struct broker *b)
{
    if (key_vault_poll(b->conf))
        key_vault_reloaded(controls_reload(b) == ST_OK);
}

static void poll_certificates(struct broker *b)
{
    if (managed_certs_poll(b))
        (void)controls_reload(b);
    broker_poll_certificates(b);
}

static void poll_admin(struct broker *b)
{
    admin_poll(controls_admin(b));
}

/* A handler that tries a connector would hold up the stop. */
static void close_admin(struct broker *b)
{
    bridge_end_trials();
    controls_stop(b);
}

static const struct large_feature features[] = {
    { .phases = { [PHASE_POLL] = poll_key_vault, [PHASE_RELEASE] = release_key_vault } },
    { .phases = { [PHASE_START] = managed_certs_start, [PHASE_POLL] = poll_certificates, [PHASE_RELEASE] = release_managed_certs } },
    { .phases = { [PHASE_START] = features_start, [PHASE_STOP] = features_stop } }, /* the small ones: features.def */
    { .phases = { [PHASE_START] = bridge_start, [PHASE_OPEN] = bridge_open, [PHASE_CLOSE] = bridge_close, [PHASE_STOP] = bridge_stop } },
    { .phases = { [PHASE_START] = federation_start, [PHASE_OPEN] = federation_open, [PHASE_CLOSE] = close_federation, [PHASE_STOP] = stop_federation } },
    { .phases = { [PHASE_START] = files_start, [PHASE_OPEN] = open_files, [PHASE_FINISH] = finish_files } },
    { .phases = { [PHASE_START] = start_devices }, .backup_file = &devices_backup_file },
    { .phases = { [PHASE_START] = start_admin, [PHASE_OPEN] = open_admin, [PHASE_POLL] = poll_admin, [PHASE_CLOSE] = close_admin } },
    { .phases = { [PHASE_POLL] = declared_collections_poll } },
    { .phases = { [PHASE_START] = edge_start, [PHASE_OPEN] = open_edge, [PHASE_CLOSE] = close_edge } },
    { .phases = { [PHASE_OPEN] = open_fleet, [PHASE_CLOSE] = close_fleet }, .backup_file = &fleet_backup_file },
    { .phases = { [PHASE_CLOSE] = close_devices } }, /* first, so that the last readings find everything open */
};

void large_features_register_backup_files(void)
{
    for (size_t i = 0; i < ARRAY_LEN(features); i++) {
        if (features[i].backup_file)
            backup_files_register(features[i].backup_file);
    }
#if MAINSPRING_WITH_MANAGED_CERTS
    backup_files_register(&managed_certs_backup_file);
#endif
}

void large_features_run(enum feature_phase phase, struct broker *b)
{
    for (size_t i = 0; i < ARRAY_LEN(features); i++) {
        const struct large_feature *f = &features[phase < PHASE_CLOSE ? i : ARRAY_LEN(features) - 1 - i];

        if (f->phases[phase])
            f->phases[phase](b);
    }
}
