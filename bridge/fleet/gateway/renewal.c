/* renewal.c - see renewal.h. */
#include "bridge/fleet/gateway/renewal.h"

#include "bridge/fleet/gateway/cluster_files.h"
#include "bridge/fleet/gateway/gateway.h"
#include "bridge/fleet/gateway/identity.h"
#include "bridge/fleet/service.h"
#include "broker/core/broker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/backoff.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

#define ALARM "federation_renewal_failed"

enum { PAUSE_MIN_MS = 1000, PAUSE_MAX_MS = 10 * 60 * 1000 };

static struct {
    atomic_bool is_running, is_expired, has_alarm;
    uint64_t    pause_ms, due_ms; /* the fleet thread's */
} renewal;

void fleet_renewal_note_expired(void)
{
    atomic_store(&renewal.is_expired, true);
}

void fleet_renewal_failed(const char *reason)
{
    char message[FLEET_REASON_SIZE + 64];

    log_warn(NULL, "federation_renewal_failed reason=\"%s\"", reason);
    (void)snprintf(message, sizeof(message), "the site's certificate cannot be renewed: %s", reason);
    alarm_update(ALARM, NULL, message);
    atomic_store(&renewal.has_alarm, true);
}

static bool renew(const struct conf_federation_link *link, char reason[static FLEET_REASON_SIZE])
{
    const char   *dir = fed.broker->data_dir;
    struct buffer authorities = { 0 }, identity = { 0 }, next = { 0 };
    bool          has_files = fleet_read_file(dir, FLEET_AUTHORITIES_FILE, &authorities) &&
                     fleet_read_file(dir, FLEET_IDENTITY_FILE, &identity);
    json_t       *head = fleet_first_line(buffer_view(&identity)), *issued = NULL;
    EVP_PKEY     *key = pki_key_new();
    bool          is_renewed;

    buffer_append(&authorities, "", 1);
    (void)fleet_fail(reason, "the files in the data folder cannot be read or written");
    if (has_files)
        issued = fleet_apply(&(struct fleet_application){ .server = link->server,
                                                          .proxy = link->proxy,
                                                          .site = json_text_at(head, "site"),
                                                          .authorities = buffer_view(&authorities).p,
                                                          .identity = buffer_view(&identity),
                                                          .key = key },
                             &next, reason);
    is_renewed = issued && fleet_store_on_all_nodes(dir, FLEET_NEXT_FILE, buffer_view(&next));
    json_decref(issued);
    json_decref(head);
    EVP_PKEY_free(key);
    buffer_fini(&authorities);
    buffer_fini(&identity);
    buffer_fini(&next);
    return is_renewed;
}

static void run_renewal(struct fleet_task *t)
{
    struct conf                       *conf = broker_conf(fed.broker);
    const struct conf_federation_link *link = fleet_managed_link(conf);
    char                               reason[FLEET_REASON_SIZE];

    (void)t;
    if (link && !renew(link, reason) && !atomic_load(fleet_is_stopping()))
        fleet_renewal_failed(reason);
    conf_unref(conf);
    atomic_store(&renewal.is_expired, false);
    atomic_store(&renewal.is_running, false);
}

void fleet_renewal_tick(const struct conf *conf, const json_t *desired)
{
    const struct conf_federation_link *link = fleet_managed_link(conf);
    struct fleet_task                 *task;
    bool has_link_elsewhere = fed.broker->state->membership && !tables_are_led_here(fed.broker->state->tables);

    if (has_link_elsewhere || (desired && !json_is_true(json_object_get(desired, "renew")))) {
        if (atomic_exchange(&renewal.has_alarm, false))
            (void)alarm_deactivate(ALARM);
        renewal.pause_ms = 0;
        atomic_store(&renewal.is_expired, false);
        return;
    }
    if (!link || !link->enrolled || (!desired && !atomic_load(&renewal.is_expired)) ||
        atomic_load(&renewal.is_running) || clock_monotonic_ms() < renewal.due_ms ||
        fleet_has_file(fed.broker->data_dir, FLEET_NEXT_FILE))
        return;
    renewal.pause_ms = backoff_next_ms(renewal.pause_ms, PAUSE_MIN_MS, PAUSE_MAX_MS);
    renewal.due_ms = clock_monotonic_ms() + renewal.pause_ms;
    atomic_store(&renewal.is_running, true);
    task = mem_zalloc(sizeof(*task));
    task->run = run_renewal;
    fleet_post_to_helper(task);
}
