/* ownership.c - see ownership.h. */
#include "bridge/devices/service/ownership.h"

#include <stdlib.h>

#include "bridge/devices/service/commands.h"
#include "bridge/devices/service/placement.h"
#include "bridge/devices/service/process.h"
#include "broker/core/broker.h"
#include "broker/core/node/health.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/random.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/membership/membership.h"

enum {
    RENEW_MS = 1000,
    LEASE_MS = 5000,       /* from the proposal of a renewal; it outlasts an election */
    EXPIRY_MS = 6000,      /* from when another node has seen that renewal */
    FIRST_CLAIM_MS = 1000, /* so that nodes which start together see each other */
    STAND_IN_MS = 3000, /* before `no_node`: a start or a change of `nodes` reaches the nodes at different times */
    STEADY_MS = 10000,
    PLAN_MS = 300,   /* while nothing changes */
    LEAVE_MS = 2000, /* plus the device's timeout */
};

/* Times are clock_boottime_ms(). */
static struct {
    uint64_t             session, lease_end_ms;
    uint64_t             proposed_ms, plan_ms, planned_index;
    uint64_t             stop_session, pause_end_ms; /* of the last ROW_STOP; no device is read until then */
    bool                 is_proposing;
    bool                 is_certain; /* the last change was committed, so none is in doubt */
    struct owner_rows    rows;
    struct lease_holder *nodes;
    size_t               node_count;
} self;
static const struct owner_key stop_key = { { ROW_STOP } };

static struct tables *tables(void)
{
    return service.broker->state->tables;
}

bool ownership_find(const char *device, struct device_owner *out)
{
    struct buffer value = { 0 };
    bool          found = service_is_clustered() &&
                 tables_get(tables(), TABLES_DEVICE_OWNERS, view_of(owner_key_of_owner(view_of(device)).text), &value);
    struct cursor c = cursor_of(buffer_view(&value));

    if (found) {
        (void)read_le(&c, 8);
        out->epoch = read_le(&c, 8);
        (void)snprintf(out->node, sizeof(out->node), "%.*s", VIEW_ARG(view_skip(buffer_view(&value), 16)));
    }
    buffer_fini(&value);
    return found;
}

uint64_t ownership_lease_end_ms(void)
{
    return service_is_clustered() ? self.lease_end_ms : UINT64_MAX;
}

static bool has_lease(void)
{
    return !service_is_clustered() || clock_boottime_ms() < self.lease_end_ms;
}

static bool is_paused(void)
{
    return clock_boottime_ms() < self.pause_end_ms;
}

/* A node that starts has yet to take over the settings and the bundle that it has missed. */
static bool is_candidate(void)
{
    return !service.is_closing && !is_paused() && !health_is_starting(NULL) && !health_bundle_is_unusable();
}

bool ownership_is_held(const struct live_device *d)
{
    return service_reads(d) && has_lease();
}

bool ownership_is_current(void)
{
    const struct node_state *node = service.broker->state;

    return !service_is_clustered() ||
           (has_lease() && cluster_lease_lapsed_ms(node->cluster, node->disk->node.shards) == 0);
}

/* ---- the leases of all nodes ---- */

static struct lease_holder *find_node(uint64_t session)
{
    for (size_t i = 0; i < self.node_count; i++) {
        if (self.nodes[i].session == session)
            return &self.nodes[i];
    }
    return NULL;
}

/* A node that was cut off begins a lease when its last readings are stored. Those may have replaced newer retained ones. */
static void repeat_readings(void)
{
    for (size_t i = 0; i < service.count; i++) {
        if (service_reads(service.devices[i]))
            model_repeat(service.devices[i]->model);
    }
}

/* While a renewal is being applied, a session has two rows; the later one counts. */
static void observe_leases(uint64_t now_ms)
{
    const struct owner_row *stop = owner_rows_find(&self.rows, stop_key);
    struct lease_holder    *nodes = NULL;
    size_t                  count = 0;

    for (size_t i = 0; i < self.rows.count; i++) {
        const struct owner_row    *row = &self.rows.items[i];
        const struct lease_holder *known = row->key.text[0] == ROW_LEASE ? find_node(row->session) : NULL;
        struct lease_holder        node = { row->session, row->number, now_ms, now_ms, false, 0 };

        if (row->key.text[0] != ROW_LEASE)
            continue;
        if (known) {
            node.first_seen_ms = known->first_seen_ms;
            node.renewed_ms = known->number == row->number ? known->renewed_ms : now_ms;
        } else {
            repeat_readings();
        }
        node.is_steady = now_ms >= node.first_seen_ms + STEADY_MS && now_ms < node.renewed_ms + 2 * RENEW_MS;
        if (stop && stop->session == node.session) {
            self.stop_session = node.session;
            self.pause_end_ms = node.renewed_ms + EXPIRY_MS;
        }
        count -= count > 0 && nodes[count - 1].session == row->session;
        nodes = mem_realloc(nodes, (count + 1) * sizeof(node));
        nodes[count++] = node;
    }
    free(self.nodes);
    self.nodes = nodes;
    self.node_count = count;
}

/* ---- roles ---- */

static struct owner_row *find_owner(const char *name)
{
    return owner_rows_find(&self.rows, owner_key_of_owner(view_of(name)));
}

static struct owner_row *find_candidate(const struct live_device *d, uint64_t session)
{
    return owner_rows_find(&self.rows, owner_key_of_candidate(d->candidacy.unit, session));
}

static bool is_mine(const struct owner_row *row)
{
    return row && row->session == self.session;
}

static bool is_chosen(const struct live_device *d)
{
    const struct owner_row *candidate = find_candidate(d, self.session);

    return candidate && candidate->is_chosen;
}

/* A driver ends with the lease. */
static bool may_probe(void)
{
    return has_lease() && is_candidate();
}

static void update_candidacy(struct live_device *d, uint64_t now_ms)
{
    const struct owner_row *owner = find_owner(d->candidacy.unit);
    const struct owner_row *candidate = owner ? find_candidate(d, owner->session) : NULL;

    candidacy_update(d, candidate, now_ms);
    if (d->role == ROLE_STANDBY && may_probe() && !is_mine(owner))
        candidacy_probe(d, candidate, owner ? owner->number : 0, now_ms);
}

static bool has_successor(const struct live_device *d)
{
    bool found = false;

    for (size_t i = 0; i < self.node_count; i++)
        found |= self.nodes[i].session != self.session && find_candidate(d, self.nodes[i].session);
    return found;
}

static void set_role(struct live_device *d, enum device_role role, uint64_t now_ms)
{
    candidacy_end_probe(d);
    d->role = role;
    d->role_ms = now_ms;
    self.plan_ms = 0;
    if (role == ROLE_OWNER)
        service_start_reading(d);
    else if (role == ROLE_STOPPED)
        service_stop_reading(d);
    else if (role == ROLE_STANDBY)
        service_stand_by(d);
}

static void follow_plan(struct live_device *d, uint64_t now_ms)
{
    const struct owner_row *owner = find_owner(d->settings->name);
    bool                    is_to_own = is_mine(owner) && is_mine(find_owner(d->candidacy.unit)) && is_chosen(d);
    bool                    follows_nodes =
        d->gateway || !d->settings->enable || (d->process != NULL) == candidacy_is_allowed(d->settings);
    bool may_start = self.is_certain && has_lease() && is_candidate() && !health_bundle_is_due() &&
                     (candidacy_is_allowed(d->settings) || now_ms >= d->role_ms + STAND_IN_MS);

    if (d->role == ROLE_STANDBY && is_to_own && may_start) {
        d->epoch = owner->number;
        log_info(NULL, "device_taken_over device=%s", d->settings->name);
        set_role(d, ROLE_OWNER, now_ms);
    } else if (d->role == ROLE_OWNER && !(is_to_own && follows_nodes)) {
        log_info(NULL, "device_handed_over device=%s", d->settings->name);
        set_role(d, ROLE_LEAVING, now_ms);
    } else if (d->role == ROLE_STANDBY && is_paused() && is_chosen(d) &&
               !(owner && owner->session == self.stop_session)) {
        /* It was being handed over to this node, so no other publishes `stopped`. */
        set_role(d, ROLE_LEAVING, now_ms);
    }
}

static bool has_finished(const struct live_device *d, uint64_t now_ms)
{
    return (!process_has_questions(d) && commands_are_done_with(d)) ||
           now_ms >= d->role_ms + LEAVE_MS + d->settings->timeout_ms;
}

static void wind_down(struct live_device *d, uint64_t now_ms)
{
    if (!may_probe())
        candidacy_end_probe(d);
    if (service_reads(d) && now_ms >= self.lease_end_ms) {
        log_warn(NULL, "device_lease_ended device=%s", d->settings->name);
        set_role(d, ROLE_STOPPED, now_ms);
    } else if (d->role == ROLE_LEAVING && has_finished(d, now_ms)) {
        if (is_paused() || (service.is_closing && !has_successor(d)))
            service_set_offline(d, "stopped", "the broker has stopped");
        set_role(d, ROLE_STOPPED, now_ms);
    }
    if (d->role == ROLE_STOPPED && d->unstored == 0)
        set_role(d, ROLE_STANDBY, now_ms);
}

/* ---- changes of the table; each function returns whether it has added one to the request ---- */

static bool want_row(struct tables_request *r, struct owner_key key, uint64_t number)
{
    struct owner_row *row = owner_rows_find(&self.rows, key);
    bool              is_claim = key.text[0] == ROW_OWNER;

    if (row)
        row->is_kept = true;
    if (row && (is_claim || row->number == number))
        return false;
    owner_row_put(r, is_claim ? TABLES_IF_ABSENT : TABLES_ALWAYS,
                  &(struct owner_row){ .key = key, .session = self.session, .number = number },
                  service.broker->node_name);
    return true;
}

static bool want_rows_of(struct tables_request *r, const struct live_device *d, bool may_claim, uint64_t now_ms)
{
    const struct owner_row *unit = find_owner(d->candidacy.unit), *device = find_owner(d->settings->name);
    bool                    is_free = (!unit || is_mine(unit)) && (!device || is_mine(device));
    bool                    claims = may_claim && is_free && is_chosen(d), has_changes = false;

    if (is_candidate())
        has_changes = want_row(r, owner_key_of_candidate(d->candidacy.unit, self.session), candidacy_rank(d, now_ms));
    if (claims || (d->role != ROLE_STANDBY && unit))
        has_changes |= want_row(r, owner_key_of_owner(view_of(d->candidacy.unit)), self.planned_index);
    if (claims || (d->role != ROLE_STANDBY && device))
        has_changes |= want_row(r, owner_key_of_owner(view_of(d->settings->name)), self.planned_index);
    return has_changes;
}

/* Not the lease, and of this node's session only those that it does not keep. */
static bool delete_rows(struct tables_request *r, uint64_t session)
{
    bool has_changes = false;

    for (const struct owner_row *row = self.rows.items; row < self.rows.items + self.rows.count; row++) {
        if (row->session != session || row->key.text[0] == ROW_LEASE || (row->is_kept && is_mine(row)))
            continue;
        tables_request_delete(r, TABLES_DEVICE_OWNERS, TABLES_ALWAYS, view_of(row->key.text));
        has_changes = true;
    }
    return has_changes;
}

static void delete_lease(struct tables_request *r, const struct lease_holder *node)
{
    tables_request_delete(r, TABLES_DEVICE_OWNERS, TABLES_IF_PRESENT,
                          view_of(owner_key_of_lease(node->session, node->number).text));
}

static bool expire_leases(struct tables_request *r, uint64_t now_ms)
{
    bool has_changes = false;

    for (const struct lease_holder *node = self.nodes; node < self.nodes + self.node_count; node++) {
        if (node->session == self.session || now_ms < node->renewed_ms + FAILURE_TIMEOUT_MS(EXPIRY_MS))
            continue;
        log_limited(LOG_WARN, NULL, "device_lease_expired silent_ms=%llu",
                    (unsigned long long)(now_ms - node->renewed_ms));
        (void)delete_rows(r, node->session);
        delete_lease(r, node);
        has_changes = true;
    }
    return has_changes;
}

static void plan(uint64_t now_ms);

/* `renews` is NULL if the change has given the lease up. */
static void on_committed(void *renews, enum status st, UNUSED void *worker)
{
    self.is_proposing = false;
    self.is_certain = st == ST_OK;
    self.plan_ms = 0;
    if (st != ST_OK || service.is_stopped)
        return;
    for (size_t i = 0; i < service.count; i++) /* the driver has ended if the renewal comes too late */
        wind_down(service.devices[i], clock_boottime_ms());
    self.lease_end_ms = renews ? self.proposed_ms + FAILURE_TIMEOUT_MS(LEASE_MS) : 0;
    processes_extend_lease();
    plan(clock_boottime_ms());
    processes_settle();
}

/* This node reads a device, or has published for one what is not stored yet. */
static bool is_active(void)
{
    bool found = service.unstored_changes > 0;

    for (size_t i = 0; i < service.count; i++)
        found |= service.devices[i]->role != ROLE_STANDBY;
    return found;
}

/* This node stays until the others have published `stopped`, and have given up their leases. */
static bool is_to_stop_others(const struct lease_holder *own)
{
    const struct owner_row *stop = owner_rows_find(&self.rows, stop_key);

    return service.is_closing && self.node_count > (own != NULL) &&
           (stop ? is_mine(stop) : membership_stop_ends_majority(service.broker->state->membership));
}

/* A leader without devices has a lease too, so that it can end those of failed nodes. */
static bool wants_lease(const struct lease_holder *own)
{
    bool has_work = service.count > 0 || (tables_are_led_here(tables()) && self.node_count > (own != NULL));

    return (has_work && !service.is_closing && !is_paused()) || is_to_stop_others(own);
}

/* The lease rows come last, so whoever sees the new one sees the whole change. */
static void propose_changes(const struct lease_holder *own, uint64_t now_ms)
{
    struct tables_request *r = tables_request_new();
    bool renews = wants_lease(own) || is_active();
    bool may_claim = own && !service.is_closing && !is_paused() && now_ms >= own->first_seen_ms + FIRST_CLAIM_MS;
    bool is_due = !renews || !self.is_certain || now_ms >= self.proposed_ms + RENEW_MS;

    if (!own)
        self.session = random_u64() | 1;
    for (size_t i = 0; i < service.count; i++)
        is_due |= want_rows_of(r, service.devices[i], may_claim, now_ms);
    if (renews && is_to_stop_others(own))
        is_due |= want_row(r, stop_key, 0);
    if (own && service.unstored_changes == 0) /* `removed` must not follow the next owner's messages */
        is_due |= delete_rows(r, self.session);
    if (own && has_lease())
        is_due |= expire_leases(r, now_ms);
    if (!is_due) {
        tables_request_free(r);
        return;
    }
    if (renews)
        (void)want_row(r, owner_key_of_lease(self.session, own ? own->number + 1 : 0), own ? own->number + 1 : 0);
    if (own)
        delete_lease(r, own);
    self.is_proposing = true;
    self.proposed_ms = now_ms;
    tables_commit(tables(), r, &service_worker()->mailbox, on_committed, renews ? &self : NULL);
}

static void plan(uint64_t now_ms)
{
    const struct lease_holder *own;

    self.plan_ms = now_ms + PLAN_MS;
    self.planned_index = tables_index(tables());
    owner_rows_read(&self.rows, tables());
    observe_leases(clock_boottime_ms());
    placement_choose(&self.rows, self.nodes, self.node_count);
    own = find_node(self.session);
    if (!own)
        self.lease_end_ms = 0;
    for (size_t i = 0; i < service.count; i++) {
        update_candidacy(service.devices[i], now_ms);
        if (own)
            follow_plan(service.devices[i], now_ms);
    }
    if (own || (wants_lease(own) && !is_active()))
        propose_changes(own, now_ms);
}

void ownership_tick(void)
{
    uint64_t now_ms = clock_boottime_ms();

    if (!service_is_clustered())
        return;
    for (size_t i = 0; i < service.count; i++)
        wind_down(service.devices[i], now_ms);
    if (!self.is_proposing &&
        (service.is_closing || now_ms >= self.plan_ms || tables_index(tables()) != self.planned_index))
        plan(now_ms);
    processes_settle();
}

bool ownership_is_idle(void)
{
    return !service_is_clustered() ||
           (!has_lease() && !self.is_proposing && !(is_paused() && service_worker()->conf->federation.links_count > 0));
}

void ownership_stop(void)
{
    free(self.rows.items);
    free(self.nodes);
    self.rows = (struct owner_rows){ 0 };
    self.nodes = NULL;
    self.node_count = 0;
}
