/*
 * cloud.c - stores what the sites of this node report, and tells each what it is to have.
 *
 * Nothing is sent to a site on an operator's command. Each node derives the desired state of its sites from the table, whenever
 * that changes. So it does not matter which node a site or a request reaches.
 */
#include "bridge/fleet/cloud/cloud.h"

#include <stdlib.h>

#include "bridge/federation/routing/policy.h"
#include "bridge/fleet/cloud/alarms.h"
#include "bridge/fleet/cloud/authority.h"
#include "bridge/fleet/cloud/history.h"
#include "bridge/fleet/cloud/installed.h"
#include "bridge/fleet/cloud/offers.h"
#include "bridge/fleet/cloud/record.h"
#include "bridge/fleet/cloud/release_files.h"
#include "bridge/fleet/cloud/remote_command.h"
#include "bridge/fleet/cloud/rollout.h"
#include "bridge/fleet/cloud/site_health.h"
#include "bridge/fleet/cloud/site_log.h"
#include "bridge/fleet/cloud/site_view.h"
#include "bridge/fleet/cloud/waves.h"
#include "bridge/fleet/part.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/node_state.h"

enum {
    TRANSFER_BYTES = 32 * KIB,       /* of one answer to `fetch` */
    REPORT_MS = 1000,                /* a site's health and log are written at most so often */
    REPORTS_MAX_BYTES = 470 * KIB,   /* of one site, in one request */
    TIME_MS = 10 * 60 * 1000,
    BUSY_MS = 1000,                  /* between two reviews while waves or a rotation wait for sites */
    IDLE_MS = 60 * 1000,
};

struct site_state {
    json_t           *health, *progress, *log, *refusals; /* not yet stored */
    bool              is_being_stored, has_stored_progress;
    uint64_t          report_due_ms, time_due_ms;
    json_t           *desired;                 /* as it was sent last */
    json_t           *offered;                 /* the manifests of the files that it may fetch, by their hashes */
};

static atomic_bool has_changed;
static uint64_t    review_due_ms, sweep_due_ms, alarms_due_ms;

/* ---- the table; thread: state ---- */

static void on_row(void *arg, struct view key, const struct view *value)
{
    struct view name = view_skip(key, min_size(key.len, 1));
    char        kind = key.len ? key.p[0] : '\0';

    (void)arg, (void)value;
    if (kind == ROW_RECORD && fed_site_name_is_valid(name))
        fed_site_refresh(name);
    if (kind == ROW_RECORD || kind == ROW_HEALTH || kind == ROW_PROGRESS)
        fleet_health_refresh(name);
    if (kind == ROW_AUTHORITY || kind == ROW_EST)
        fleet_authority_install();
    if (kind == ROW_RECORD || kind == ROW_PROGRESS || kind == ROW_AUTHORITY || kind == ROW_ROLLOUT)
        atomic_store(&has_changed, true);
}

void fleet_cloud_configure(void)
{
    atomic_store(&has_changed, true);
}

void fleet_cloud_attach(void)
{
    tables_watch(fleet_tables(), TABLES_FLEET, on_row, NULL);
}

/* ---- from sites ---- */

static void replace_json(json_t **slot, json_t *value)
{
    json_decref(*slot);
    *slot = value;
}

static void send_part(struct fleet_connection *c, const json_t *request)
{
    const struct site_state *site = c->state;
    const char              *sha256 = json_text_at(request, "sha256");
    uint64_t                 offset = fleet_number(request, "offset");
    bool                     takes_zstd = fleet_flag(request, "zstd");
    struct buffer            bytes = { 0 }, frame = { 0 };
    struct fleet_release     release;
    char                     reason[FLEET_REASON_SIZE];

    if (fleet_release_parse(json_text_at(site->offered, sha256), &release, reason) &&
        fleet_file_read(&release, offset, takes_zstd ? FLEET_PART_CONTENT_MAX : TRANSFER_BYTES, &bytes)) {
        struct view plain = { buffer_view(&bytes).p, min_size(buffer_len(&bytes), TRANSFER_BYTES) };
        bool        is_compressed = takes_zstd && fleet_part_compress(buffer_view(&bytes), TRANSFER_BYTES, &frame);

        fleet_send_bulk(c->peer, c->id,
                        json_pack("{s:s, s:s, s:I, s:b}", "type", "part", "sha256", sha256, "offset", (json_int_t)offset, "zstd", is_compressed),
                        is_compressed ? buffer_view(&frame) : plain);
    }
    buffer_fini(&frame);
    buffer_fini(&bytes);
}

static void on_received(struct fleet_connection *c, const struct fleet_message *m)
{
    struct site_state *site = c->state;

    if (fleet_message_is(m, "health"))
        replace_json(&site->health, fleet_health_clean(m->head));
    else if (fleet_message_is(m, "progress"))
        replace_json(&site->progress, fleet_progress_clean(m->head));
    else if (fleet_message_is(m, "log"))
        replace_json(&site->log, fleet_log_clean(m->head));
    else if (fleet_message_is(m, "refusals"))
        replace_json(&site->refusals, fleet_refusals_clean(m->head));
    else if (fleet_message_is(m, "fetch"))
        send_part(c, m->head);
    else if (fleet_message_is(m, "output"))
        fleet_command_answered(c, m);
}

static void send_time(struct fleet_connection *c)
{
    ((struct site_state *)c->state)->time_due_ms = clock_monotonic_ms() + TIME_MS;
    fleet_send(c->peer, c->id, json_pack("{s:s, s:I}", "type", "time", "unix_ms", (json_int_t)clock_unix_ms()), VIEW_NONE);
}

static void on_connected(struct fleet_connection *c)
{
    c->state = mem_zalloc(sizeof(struct site_state));
    atomic_store(&has_changed, true);
    send_time(c);
}

static void on_lost(struct fleet_connection *c)
{
    struct site_state *site = c->state;

    fleet_commands_lost(c);
    json_decref(site->health);
    json_decref(site->progress);
    json_decref(site->log);
    json_decref(site->refusals);
    json_decref(site->desired);
    json_decref(site->offered);
    free(site);
}

/* ---- storing reports: one request for many sites ---- */

static bool has_reports_due(const struct fleet_connection *c)
{
    const struct site_state *site = c->state;

    return c->role == &fleet_cloud_role && fed_policy(c->peer)->standing < FED_SUSPENDED &&
           (site->progress ||
            ((site->health || site->log || site->refusals) && clock_monotonic_ms() >= site->report_due_ms));
}

static void add_reports(struct tables_request *r, struct fleet_connection *c)
{
    struct site_state *site = c->state;

    site->is_being_stored = true;
    if (site->health)
        fleet_request_put(r, fleet_key_of(ROW_HEALTH, c->peer->name), site->health);
    if (site->progress)
        fleet_request_put(r, fleet_key_of(ROW_PROGRESS, c->peer->name), site->progress);
    if (site->log)
        fleet_log_append(r, c->peer->name, site->log);
    if (site->refusals)
        fleet_request_put(r, fleet_key_of(ROW_REFUSALS, c->peer->name), site->refusals);
}

static void end_storing(struct fleet_connection *c, bool is_stored)
{
    struct site_state *site = c->state;

    site->is_being_stored = false;
    if (!is_stored)
        return;
    if (site->log)
        fleet_send(c->peer, c->id, json_pack("{s:s}", "type", "log_stored"), VIEW_NONE);
    if (site->progress)
        atomic_store(&has_changed, true);
    site->has_stored_progress |= site->progress != NULL;
    site->report_due_ms = clock_monotonic_ms() + REPORT_MS;
    replace_json(&site->health, NULL);
    replace_json(&site->progress, NULL);
    replace_json(&site->log, NULL);
    replace_json(&site->refusals, NULL);
}

/* Returns the connection at which the request was full. */
static struct fleet_connection *store_some_reports(struct fleet_connection *first)
{
    struct tables_request   *r = NULL;
    struct fleet_connection *end = first;
    bool                     is_stored;

    for (; end && (!r || tables_request_has_room(r, 0, REPORTS_MAX_BYTES)); end = end->next) {
        if (has_reports_due(end)) {
            r = r ? r : tables_request_new();
            add_reports(r, end);
        }
    }
    is_stored = r && tables_commit_wait(fleet_tables(), r) == ST_OK;
    for (struct fleet_connection *c = first; c != end; c = c->next) {
        if (c->role == &fleet_cloud_role && ((struct site_state *)c->state)->is_being_stored)
            end_storing(c, is_stored);
    }
    return is_stored ? end : NULL;
}

/* ---- to sites ---- */

struct review {
    struct conf                 *conf;
    struct fleet_snapshot        snapshot;
    struct fleet_authority_facts authority;
};

/* Also brings the next review forward to the time when it is due. */
static bool is_to_renew(const struct review *review, const struct fleet_site *site, const struct fleet_login *login)
{
    uint64_t due_ms = fleet_renewal_due_ms(site->record, &review->authority, review->conf), now_ms = clock_unix_ms();

    if (!login->generation || login->generation != fleet_number(site->record, "generation"))
        return false;
    if (due_ms > now_ms)
        review_due_ms = min_u64(review_due_ms, clock_monotonic_ms() + min_u64(due_ms - now_ms, IDLE_MS));
    return due_ms <= now_ms;
}

/* The offers depend on what the site has, so they wait until this connection has said that. */
static void review_site(const struct review *review, struct fleet_connection *c)
{
    const struct fleet_site *site = fleet_snapshot_site(&review->snapshot, c->peer);
    struct site_state       *state = c->state;
    const char              *secret = review->conf->federation.fleet.bundle_secret;
    json_t                  *desired;

    if (site && c->login.generation > fleet_number(site->record, "generation")) {
        fleet_record_store_key(c->peer->name, &c->login);
        review_due_ms = min_u64(review_due_ms, clock_monotonic_ms() + BUSY_MS);
    }
    if (!site || !state->has_stored_progress)
        return;
    if (!fleet_installed_store(site, &c->login))
        review_due_ms = min_u64(review_due_ms, clock_monotonic_ms() + BUSY_MS);
    desired = json_pack("{s:s, s:o, s:b, s:{s:o, s:o}, s:s*}", "type", "desired", "authorities", json_deep_copy(review->authority.hashes),
                        "renew", is_to_renew(review, site, &c->login), "grants", "up", fleet_filters_of(&fed_policy(c->peer)->may_send), "down",
                        fleet_filters_of(&fed_policy(c->peer)->may_receive), "bundle_secret", *secret ? secret : NULL);
    (void)json_object_set_new(desired, "takes_refusals", json_true());
    replace_json(&state->offered, json_object());
    fleet_offers_add(desired, &review->snapshot, site, state->offered);
    if (!json_equal(desired, state->desired))
        fleet_send(c->peer, c->id, json_incref(desired), VIEW_NONE);
    replace_json(&state->desired, desired);
}

static bool waits_for_sites(const struct review *review)
{
    for (size_t i = 0; i < review->snapshot.rollout_count; i++) {
        if (!fleet_flag(review->snapshot.rollouts[i].row, "open") &&
            fleet_rollout_is_running(&review->snapshot.rollouts[i]))
            return true;
    }
    return review->authority.is_rotating;
}

static void lead(const struct fleet_snapshot *s)
{
    fleet_rollouts_advance(s);
    fleet_authority_advance(s);
    if (clock_monotonic_ms() >= sweep_due_ms) {
        sweep_due_ms = clock_monotonic_ms() + IDLE_MS / 2;
        fleet_files_sweep(s);
    }
}

static void review_all(struct conf *conf)
{
    struct review review = { conf, fleet_snapshot_take(), fleet_authority_facts() };

    review_due_ms = clock_monotonic_ms() + (waits_for_sites(&review) ? BUSY_MS : IDLE_MS);
    if (tables_are_led_here(fleet_tables()))
        lead(&review.snapshot);
    fleet_alarms_follow_rollouts(&review.snapshot, conf);
    for (struct fleet_connection *c = fleet_connections(); c; c = c->next) {
        if (c->role == &fleet_cloud_role)
            review_site(&review, c);
    }
    json_decref(review.authority.hashes);
    fleet_snapshot_fini(&review.snapshot);
}

static void on_tick(struct conf *conf)
{
    static bool has_led;
    bool        leads = tables_are_led_here(fleet_tables());

    if (!fed_accepts_sites())
        return;
    fleet_history_tick();
    for (struct fleet_connection *c = fleet_connections(); c; c = c->next) {
        if (c->role == &fleet_cloud_role && clock_monotonic_ms() >= ((struct site_state *)c->state)->time_due_ms)
            send_time(c);
    }
    for (struct fleet_connection *c = fleet_connections(); c;)
        c = store_some_reports(c);
    if (atomic_exchange(&has_changed, false) || leads != has_led || clock_monotonic_ms() >= review_due_ms)
        review_all(conf);
    has_led = leads;
    if (clock_monotonic_ms() >= alarms_due_ms) {
        alarms_due_ms = clock_monotonic_ms() + BUSY_MS;
        fleet_alarms_follow_sites();
    }
}

static void on_close(void)
{
    fleet_history_close();
    fleet_alarms_close();
}

const struct fleet_role fleet_cloud_role = { on_connected, on_received, on_lost, on_tick, on_close };
