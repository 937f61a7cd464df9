/* cluster_bundle.c - see cluster_bundle.h. */
#include "bridge/fleet/gateway/cluster_bundle.h"

#include <signal.h>
#include <stdio.h>
#include <unistd.h>

#include "bridge/fleet/gateway/installer.h"
#include "bridge/fleet/gateway/stack.h"
#include "broker/core/broker.h"
#include "broker/core/node/health.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/alarm_names.h"
#include "broker/lib/base/clock.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"
#include "conf/settings/features/managed.h"

#define ROW_PREFIX "bundle\0"

constexpr size_t   PART_BYTES = 256 * KIB;
constexpr uint64_t RETRY_MS = 5000;

static struct {
    struct broker *broker; /* set before the node serves, when federation may not run yet */
    atomic_uint changes; /* of the rows that decide which file is in force */

    /* main's */
    struct fleet_hash installed; /* of bundle.conf; "": there is none */
    struct fleet_hash unusable;  /* a committed file that has failed here; or "" */
    uint64_t          retry_ms;
    json_t           *trial; /* whose file is in force; or nullptr */
} node;

/* ---- rows ---- */

struct row_key {
    char   text[320];
    size_t len;
};

static struct tables *tables(void)
{
    return node.broker->state->tables;
}

static struct view row_key(struct row_key *key, const char *name, const char *rest)
{
    key->len = (size_t)snprintf(key->text, sizeof(key->text), "%s%c%.300s%s", ROW_PREFIX, '\0', name, rest);
    return (struct view){ key->text, min_size(key->len, sizeof(key->text) - 1) };
}

#define ROW_KEY(name, rest) row_key(&(struct row_key){}, name, rest)

static void add_row(struct tables_request *r, enum tables_if condition, struct view key, const json_t *value)
{
    struct buffer text = { 0 };

    fleet_print(&text, value);
    tables_request_put(r, TABLES_FEATURES, condition, key, buffer_view(&text));
    buffer_fini(&text);
}

static bool put_row(enum tables_if condition, struct view key, const json_t *value)
{
    struct tables_request *r = tables_request_new();

    add_row(r, condition, key, value);
    return tables_commit_wait(tables(), r) == ST_OK;
}

bool fleet_cluster_row_put(const char *name, const json_t *value)
{
    return put_row(TABLES_ALWAYS, ROW_KEY(name, ""), value);
}

static json_t *get_row(struct view key)
{
    struct buffer text = { 0 };
    json_t       *row = tables_get(tables(), TABLES_FEATURES, key, &text) ? fleet_parse(buffer_view(&text)) : nullptr;

    buffer_fini(&text);
    return row;
}

json_t *fleet_cluster_row(const char *name)
{
    return get_row(ROW_KEY(name, ""));
}

static bool collect_row(void *rows, struct view key, struct view value)
{
    struct view name = view_skip(key, view_find(key, '/') + 1);

    (void)json_object_setn_new(rows, name.p, name.len, fleet_parse(value));
    return true;
}

json_t *fleet_cluster_rows(const char *prefix)
{
    json_t *rows = json_object();

    tables_each(tables(), TABLES_FEATURES, ROW_KEY(prefix, ""), nullptr, collect_row, rows);
    return rows;
}

bool fleet_cluster_has_committed(const char *sha256)
{
    json_t *committed = fleet_cluster_row("committed");
    bool    has = committed && fleet_text_is(committed, "sha256", sha256);

    json_decref(committed);
    return has;
}

static bool is_open(const json_t *trial)
{
    json_t *row = get_row(ROW_KEY("trial/", json_text_at(trial, "id")));

    json_decref(row);
    return row != nullptr;
}

/* ---- files ---- */

static bool upload_file(const char *name, const char *sha256)
{
    struct buffer content = { 0 };
    bool          is_stored = fleet_read_file(node.broker->data_dir, name, &content);
    char          part[FLEET_HASH_SIZE + 24];

    for (size_t at = 0; is_stored && at < buffer_len(&content); at += PART_BYTES) {
        struct view bytes = { buffer_view(&content).p + at, min_size(PART_BYTES, buffer_len(&content) - at) };

        (void)snprintf(part, sizeof(part), "%.64s/%05zu", sha256, at / PART_BYTES);
        is_stored = tables_put_wait(tables(), TABLES_FEATURES, ROW_KEY("file/", part), bytes) == ST_OK;
    }
    buffer_fini(&content);
    return is_stored;
}

static bool append_part(void *content, UNUSED struct view key, struct view value)
{
    buffer_append_view(content, value);
    return true;
}

/* With the files that it carries. */
static bool write_trial_file(const char *sha256)
{
    struct buffer content = { 0 };
    json_t       *state;
    bool          is_written;

    tables_each(tables(), TABLES_FEATURES, ROW_KEY("file/", sha256), nullptr, append_part, &content);
    state =
        strcmp(pki_hash(buffer_view(&content)).text, sha256) == 0 ? fleet_first_line(buffer_view(&content)) : nullptr;
    is_written = state && fleet_stack_unpack_files(node.broker->data_dir, state) &&
                 fleet_write_file(node.broker->data_dir, CONF_TRIAL_FILE, buffer_view(&content));
    json_decref(state);
    buffer_fini(&content);
    return is_written;
}

/* ---- the leader's changes ---- */

/* trial.conf and bundle.conf name their site. */
static json_t *describe_file(const char *name)
{
    json_t *state = fleet_read_first_line(node.broker->data_dir, name);
    json_t *row = json_pack("{s:s, s:s}", "sha256", pki_hash_file(fleet_path_of(node.broker->data_dir, name).text).text,
                            "site", json_text_at(state, "site"));

    json_decref(state);
    return row;
}

bool fleet_cluster_trial_open(const json_t *trial)
{
    return upload_file(CONF_TRIAL_FILE, json_text_at(trial, "sha256")) &&
           put_row(TABLES_IF_ABSENT, ROW_KEY("trial/", json_text_at(trial, "id")), trial);
}

void fleet_cluster_trial_update(const json_t *trial)
{
    (void)put_row(TABLES_IF_PRESENT, ROW_KEY("trial/", json_text_at(trial, "id")), trial);
}

struct sweep {
    struct tables_request *request;
    struct view            kept; /* the beginning of the keys that stay */
};

static bool delete_other_part(void *arg, struct view key, UNUSED struct view value)
{
    const struct sweep *s = arg;

    if (!view_starts_with(key, s->kept))
        tables_request_delete(s->request, TABLES_FEATURES, TABLES_ALWAYS, key);
    return true;
}

void fleet_cluster_trial_close(const json_t *trial, bool commits)
{
    json_t *committed = commits ? json_pack("{s:s, s:s}", "sha256", json_text_at(trial, "sha256"), "site", json_text_at(trial, "site"))
                                : fleet_cluster_row("committed");
    struct row_key kept;
    struct sweep   s = { tables_request_new(), row_key(&kept, "file/", committed ? json_text_at(committed, "sha256") : "-") };

    if (commits)
        add_row(s.request, TABLES_ALWAYS, ROW_KEY("committed", ""), committed);
    tables_request_delete(s.request, TABLES_FEATURES, TABLES_IF_PRESENT, ROW_KEY("trial/", json_text_at(trial, "id")));
    tables_each(tables(), TABLES_FEATURES, ROW_KEY("file/", ""), nullptr, delete_other_part, &s);
    (void)!tables_commit_wait(tables(), s.request);
    json_decref(committed);
}

void fleet_cluster_adopt_bundle(void)
{
    json_t *row = fleet_cluster_row("committed");

    if (!row && fleet_has_file(node.broker->data_dir, CONF_BUNDLE_FILE) && !fleet_is_closed()) {
        row = describe_file(CONF_BUNDLE_FILE);
        if (upload_file(CONF_BUNDLE_FILE, json_text_at(row, "sha256")))
            (void)put_row(TABLES_IF_ABSENT, ROW_KEY("committed", ""), row);
    }
    json_decref(row);
}

/* ---- following the rows; thread: main ---- */

static void on_row(UNUSED void *arg, struct view key, const struct view *value)
{
    if (!view_eq(key, ROW_KEY("committed", "")) && (value || !view_starts_with(key, ROW_KEY("trial/", ""))))
        return;
    node.changes++;
    health_set_bundle_due(true);
    (void)kill(getpid(), SIGUSR1);
}

static void end_trial(const struct fleet_host *host)
{
    bool is_kept =
        fleet_cluster_has_committed(json_text_at(node.trial, "sha256")) && fleet_bundle_commit(node.broker->data_dir);

    if (is_kept)
        (void)snprintf(node.installed.text, sizeof(node.installed.text), "%s", json_text_at(node.trial, "sha256"));
    else
        fleet_bundle_roll_back(node.broker, host);
    json_decref(node.trial);
    node.trial = nullptr;
}

/* It becomes bundle.conf only once it has loaded, so the node can always start. Returns why it has not; or nullptr. */
static const char *install_file(const char *sha256, const struct fleet_host *host)
{
    if (!write_trial_file(sha256))
        return "the data folder cannot be written";
    conf_managed_use_trial(true);
    if (host->reload(node.broker) != ST_OK) {
        conf_managed_use_trial(false);
        return "the node's own settings cannot be loaded with it; the alarm reload_failed has the cause";
    }
    if (fleet_bundle_commit(node.broker->data_dir))
        return nullptr;
    fleet_bundle_roll_back(node.broker, host);
    return "the data folder cannot be written";
}

static const char *remove_file(const struct fleet_host *host)
{
    fleet_remove_file(node.broker->data_dir, CONF_BUNDLE_FILE);
    return host->restore(node.broker) == ST_OK ? nullptr
                                               : "the node's own settings cannot be loaded without the previous one";
}

/* A new attempt would replace the file that a trial is checking. */
static bool may_try(const char *sha256)
{
    json_t *trials = fleet_cluster_rows("trial/");
    bool    may = strcmp(node.unusable.text, sha256) != 0 || !*sha256 ||
                  (clock_monotonic_ms() >= node.retry_ms && json_object_size(trials) == 0);

    json_decref(trials);
    return may;
}

static void report_problem(const char *sha256, const char *problem)
{
    health_set_bundle_unusable(problem != nullptr);
    (void)snprintf(node.unusable.text, sizeof(node.unusable.text), "%s", problem ? sha256 : "");
    node.retry_ms = clock_monotonic_ms() + RETRY_MS;
    if (problem)
        (void)alarm_activate(ALARM_FEDERATION_BUNDLE_NOT_APPLIED, nullptr,
                             "this node does not run the bundle of its cluster: %s", problem);
    else
        (void)alarm_deactivate(ALARM_FEDERATION_BUNDLE_NOT_APPLIED);
}

/* After `join` under another name, the cluster is to have no bundle. */
static void follow_committed(const json_t *committed, const struct fleet_host *host)
{
    json_t     *identity = fleet_read_first_line(node.broker->data_dir, FLEET_IDENTITY_FILE);
    bool        is_foreign = identity && !fleet_text_is(identity, "site", json_text_at(committed, "site"));
    const char *sha256 = is_foreign ? "" : json_text_at(committed, "sha256"), *problem = nullptr;

    json_decref(identity);
    if (strcmp(node.installed.text, sha256) != 0) {
        if (!may_try(sha256))
            return;
        problem = is_foreign ? remove_file(host) : install_file(sha256, host);
    }
    if (!problem)
        (void)snprintf(node.installed.text, sizeof(node.installed.text), "%s", sha256);
    report_problem(sha256, problem);
}

void fleet_follow_cluster_bundle(struct broker *b, const struct fleet_host *host)
{
    unsigned changes;
    json_t  *committed;

    if (!b->state || !b->state->membership)
        return;
    if (!node.broker) {
        node.broker = b;
        node.installed = pki_hash_file(fleet_path_of(b->data_dir, CONF_BUNDLE_FILE).text);
        tables_watch(tables(), TABLES_FEATURES, on_row, nullptr);
    }
    changes = node.changes;
    if (node.trial && !is_open(node.trial))
        end_trial(host);
    committed = node.trial ? nullptr : fleet_cluster_row("committed");
    if (committed)
        follow_committed(committed, host);
    json_decref(committed);
    health_set_bundle_due(false);
    if (node.changes != changes)
        health_set_bundle_due(true);
}

bool fleet_cluster_trial_fetch(const json_t *trial)
{
    fleet_follow_cluster_bundle(node.broker, fleet_host());
    return !node.trial && is_open(trial) && write_trial_file(json_text_at(trial, "sha256"));
}

bool fleet_cluster_trial_apply(const json_t *trial)
{
    if (!fleet_cluster_trial_fetch(trial))
        return false;
    node.trial = json_deep_copy(trial);
    conf_managed_use_trial(true);
    return fleet_host()->reload(node.broker) == ST_OK;
}
