/* node_state.c - store, consensus, tables and the other nodes: opened, started, stopped. */
#include "broker/store/node_state.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/container.h"
#include "broker/lib/base/random.h"
#include "broker/lib/base/shutdown.h"
#include "broker/store/damage_restart.h"
#include "broker/store/durable_store.h"
#include "broker/store/kept_format.h"
#include "broker/store/node_clock.h"
#include "broker/store/restored_store.h"
#include "cluster/consensus/cluster.h"
#include "cluster/consensus/history_conflict.h"
#include "cluster/membership/membership.h"
#include "cluster/tables/tables.h"
#include "storage/db/damage.h"
#include "storage/db/store_files.h"
#include "storage/log/log_store.h"
#include "storage/queue/queues.h"
#include "storage/state/loaded_bytes.h"
#include "storage/state/state_store.h"

enum {
    READY_MS = 60000,        /* replay of the log at start */
    LOOK_MS = 1000,          /* with other nodes: between two looks whether the process is to end */
    TELL_EVERY = 10,
    LOG_MEMORY_PARTS = 32,   /* of the container's memory, one is for log entries */
};

/* ---- the format of the store follows the feature level ---- */

/* The lowest level that writes each format. Releases 0.1.0 (level 10) and 0.2.0 (level 11) both wrote format 1. */
static const uint16_t first_level_of_format[STORE_FORMAT + 1] = {
    [1] = 1, [2] = 12, [3] = 13, [4] = 14, [5] = 15, [6] = 16, [7] = 17, [8] = 18,
};

_Static_assert(LINK_FEATURE == 18, "a new feature level needs a new STORE_FORMAT, and a row above");

static unsigned format_of_level(uint16_t level)
{
    unsigned format = STORE_FORMAT;

    while (format > STORE_FORMAT_FIRST && level < first_level_of_format[format])
        format--;
    return format;
}

bool node_state_accepts_format(const struct node_state *n, unsigned format)
{
    return format <= STORE_FORMAT_FIRST ||
           (format <= STORE_FORMAT && node_state_all_know(n, first_level_of_format[format]));
}

/* If the node went on, its store could hold data that its format does not announce. */
static void prepare_for_level(void *disk, uint16_t level)
{
    if (durable_store_raise_format(disk, format_of_level(level)) != ST_OK)
        _exit(EXIT_FAILURE);
}

/* If the node went on, it would look for messages in other shards than its cluster does. */
static void set_spread(void *disk, bool is_spread)
{
    if (durable_store_set_spread(disk, is_spread) != ST_OK)
        _exit(EXIT_FAILURE);
}

/* A cluster raises the format when its level rises. A single node is at its own level from the start. */
static enum status apply_feature_level(struct node_state *n, const struct conf *conf)
{
    uint16_t limit = (uint16_t)conf->cluster.link.feature_level;
    uint16_t level = limit ? limit : LINK_FEATURE;
    uint16_t stored_level = first_level_of_format[n->disk->format];

    if (kept_format_is_requested() && !limit && stored_level >= LINK_FEATURE_OLDEST)
        level = stored_level;
    if (level < stored_level) {
        log_error(
            NULL,
            "store_refused path=%s reason=\"cluster.link.feature_level is %u, but the store has already been used at "
            "level %u, and the level cannot be lowered; remove the setting\"",
            n->disk->folder, level, stored_level);
        return ST_UNSUPPORTED;
    }
    if (n->membership) {
        links_set_level(membership_links(n->membership), stored_level);
        return ST_OK;
    }
    n->level_limit = level;
    return durable_store_raise_format(n->disk, format_of_level(level));
}

/* ---- opening ---- */

static enum status start_clock(struct node_state *n)
{
    return n->membership ? node_clock_give_up(n->disk) : node_clock_start(n->disk);
}

static enum status find_others(struct node_state *n, const struct conf *conf)
{
    struct membership_config config = { .folder = n->disk->folder,
                                        .conf = conf,
                                        .site = n->disk->node.site,
                                        .incarnation = n->incarnation,
                                        .shards = n->disk->node.shards,
                                        .levels = n->disk->node.levels,
                                        .is_spread = n->disk->node.is_spread,
                                        .set_spread = set_spread,
                                        .cluster = n->cluster,
                                        .log = n->disk->log,
                                        .reserve = &n->disk->reserve,
                                        .restart = n->ops->restart,
                                        .starting = n->ops->starting,
                                        .starting_context = n,
                                        .waiting = n->ops->waiting,
                                        .before_level = prepare_for_level,
                                        .context = n->disk };
    enum status              st = membership_open(&config, &n->membership);

    if (n->membership && !cluster_listen(n->cluster, membership_links(n->membership)))
        return ST_IO;
    return st;
}

static void store_path(const char *data_dir, char folder[static FILE_PATH_MAX])
{
    (void)snprintf(folder, FILE_PATH_MAX, "%s/store", data_dir);
}

bool node_state_expects_peers(const char *data_dir, const struct conf *conf)
{
    char folder[FILE_PATH_MAX];

    store_path(data_dir, folder);
    return membership_is_wanted(folder, conf);
}

uint16_t node_state_stored_level(const char *data_dir)
{
    char     folder[FILE_PATH_MAX];
    unsigned format;

    store_path(data_dir, folder);
    format = store_files_format(folder);
    if (format == 0)
        return 0;
    return format < STORE_FORMAT ? (uint16_t)(first_level_of_format[format + 1] - 1) : LINK_FEATURE;
}

static bool prepare_store(const char *data_dir, const struct conf *conf, bool *is_damaged)
{
    char folder[FILE_PATH_MAX];

    store_path(data_dir, folder);
    if (store_files_repair(folder) != ST_OK || membership_prepare(folder, conf) != ST_OK)
        return false;
    *is_damaged = membership_store_is_damaged(folder);
    return !*is_damaged;
}

static bool repair_store(const char *data_dir, const struct conf *conf, const struct node_state_ops *ops)
{
    struct node_file node = { .shards = (uint16_t)conf->durable.shards, .levels = (uint8_t)conf->durable.shard_levels };
    char             folder[FILE_PATH_MAX];

    store_path(data_dir, folder);
    ops->waiting("its store is damaged: asking the other nodes whether they can replace it");
    return node_file_open(folder, &node) == ST_OK && membership_repair(folder, conf, node.site);
}

bool node_state_has_shard(const struct node_state *n, uint16_t shard)
{
    return !n->membership || membership_has_shard(n->membership, shard);
}

static void see_what_is_missing(struct node_state *n)
{
    bool partial = false;

    for (uint16_t i = 0; i < n->disk->node.shards; i++)
        partial |= !node_state_has_shard(n, i);
    n->partial = partial;
}

/* Those that had the other shards are lost. What this node was about to give up it still has; the rest begins anew. */
static enum status take_lost_shards(struct node_state *n)
{
    unsigned lost = 0;

    for (uint16_t i = 0; i < n->disk->node.shards; i++) {
        if (node_state_has_shard(n, i) || durable_store_has(n->disk, i))
            continue;
        durable_store_remove_now(n->disk, i);
        lost++;
    }
    if (lost > 0)
        log_warn(NULL,
                 "cluster_shards_lost count=%u of=%u effect=\"sessions and messages in them are lost: this node had no "
                 "replica\"",
                 lost, n->disk->node.shards);
    return membership_take_all_shards(n->membership);
}

static struct node_state *try_open(const char *data_dir, const struct conf *conf, const struct node_state_ops *ops,
                                   bool *is_damaged)
{
    struct node_state *n = mem_zalloc(sizeof(*n));
    uint16_t           metadata;

    n->ops = ops;
    n->incarnation = (uint32_t)random_u64();
    n->fetch_rate = conf->cluster.link.catch_up_rate;
    n->cluster = cluster_new();
    if (n->cluster && prepare_store(data_dir, conf, is_damaged))
        n->disk = durable_store_open(data_dir, &conf->durable, cluster_mailbox(n->cluster),
                                     !node_state_expects_peers(data_dir, conf), is_damaged);
    if (!n->disk || find_others(n, conf) != ST_OK)
        goto failed;
    if (n->disk->node.is_spread && conf_key_is_set(conf, "durable.shard_levels"))
        log_warn(NULL,
                 "store_layout_kept path=%s spread=1 hint=\"remove durable.shard_levels: it has no effect here, and a "
                 "new or repaired node with it cannot join\"",
                 n->disk->folder);
    if (n->membership && membership_recovers(n->membership) && take_lost_shards(n) != ST_OK)
        goto failed;
    n->replicant = n->membership && membership_is_replicant(n->membership);
    n->replicas = conf->durable.replicas;
    see_what_is_missing(n);
    metadata = n->disk->node.shards;
    n->tables = tables_open(n->disk->state, metadata, n->cluster);
    *is_damaged = !n->tables;
    if (!n->tables)
        goto failed;
    n->queues = queues_open(n->disk->state, (uint16_t)(metadata + 1), cluster_state_mailbox(n->cluster));
    if (!n->queues || apply_feature_level(n, conf) != ST_OK || start_clock(n) != ST_OK)
        goto failed;
    n->machines = mem_zalloc((metadata + 2u) * sizeof(struct state_machine *));
    n->joined = mem_zalloc((metadata + 2u) * sizeof(bool));
    n->machines[metadata] = tables_machine(n->tables);
    n->machines[metadata + 1] = queues_machine(n->queues);
    store_files_keep_spares(n->disk->folder);
    return n;
failed:
    node_state_close(n);
    return NULL;
}

struct node_state *node_state_open(const char *data_dir, const struct conf *conf, const struct node_state_ops *ops)
{
    uint64_t           limit = conf->cluster.link.feature_level;
    bool               is_damaged = false;
    struct node_state *n;

    if (limit != 0 && limit < LINK_FEATURE_OLDEST) {
        log_error(NULL,
                  "store_refused path=%s reason=\"cluster.link.feature_level must be at least %d; remove the setting\"",
                  data_dir, LINK_FEATURE_OLDEST);
        return NULL;
    }
    damage_restart_start(data_dir, node_state_expects_peers(data_dir, conf));
    n = try_open(data_dir, conf, ops, &is_damaged);
    if (!n && is_damaged && repair_store(data_dir, conf, ops))
        n = try_open(data_dir, conf, ops, &is_damaged);
    return n;
}

uint64_t node_state_election_ms(void)
{
    return FAILURE_TIMEOUT_MS(MEMBER_ELECTION_MS);
}

/* The tables and the local queues are up to date, and so is every shard that has a leader. */
static bool waits_only_for_shard_leaders(const struct node_state *n)
{
    for (unsigned g = 0; g < n->disk->node.shards + 2u; g++) {
        struct cluster_replica replica;

        if (cluster_replica(n->cluster, (uint16_t)g, &replica) && !replica.has_caught_up &&
            (g >= n->disk->node.shards || cluster_leader(n->cluster, (uint16_t)g) != 0))
            return false;
    }
    return true;
}

static void log_wait(struct node_state *n, bool goes_on)
{
    struct buffer why;

    buffer_init(&why);
    if (!membership_describe_leaderless(n->membership, &why))
        buffer_printf(&why, "this node is catching up");
    if (goes_on)
        log_warn(NULL, "started_without_shards reason=\"%.*s\"", VIEW_ARG(buffer_view(&why)));
    else
        log_warn(NULL, "cluster_not_ready reason=\"%.*s\"", VIEW_ARG(buffer_view(&why)));
    buffer_fini(&why);
}

/* A majority may be long in coming: that is no failure of this node. A shard without one does not hold up the others,
 * unless its data here may have forked. */
static enum status wait_with_others(struct node_state *n)
{
    uint64_t progress_ms = clock_monotonic_ms();

    membership_groups_started(n->membership);
    for (unsigned i = 1; cluster_wait_ready(n->cluster, LOOK_MS) == ST_AGAIN; i++) {
        if (shutdown_is_asked())
            return ST_CLOSED;
        if (!waits_only_for_shard_leaders(n) || cluster_has_history_conflict(n->cluster)) {
            progress_ms = clock_monotonic_ms();
        } else if (clock_monotonic_ms() - progress_ms >= node_state_election_ms()) {
            n->started_without_shards = true;
            log_wait(n, true);
            break;
        }
        if (i % TELL_EVERY == 0)
            log_wait(n, false);
    }
    return ST_OK;
}

/* A cluster below the oldest feature level waits here for all its members, or for the removal of those that are lost. */
static enum status run_membership(struct node_state *n)
{
    n->ops->allow_removal(n->membership);
    membership_run(n->membership, n->tables);
    n->ops->allow_removal(NULL);
    return node_state_all_know(n, LINK_FEATURE_OLDEST) ? ST_OK : ST_CLOSED;
}

enum status node_state_start(struct node_state *n)
{
    const struct node_file *node = &n->disk->node;
    size_t                  log_limit = n->disk->log_memory ? n->disk->log_memory : CLUSTER_LOG_MEMORY;
    size_t                  ahead_limit = n->disk->log_ahead ? n->disk->log_ahead : SIZE_MAX;
    struct cluster_config   config = { .site = node->site,
                                       .groups = (uint16_t)(node->shards + 2),
                                       .own_groups = 1,     /* the queues: another node has its own */
                                       .wide_groups = 1,    /* the tables */
                                       .machines = n->machines,
                                       .log = log_store_log(n->disk->log),
                                       .log_memory = container_memory_share(LOG_MEMORY_PARTS, log_limit),
                                       .log_ahead = container_memory_share(LOG_MEMORY_PARTS, ahead_limit),
                                       .reserve = &n->disk->reserve,
                                       .trailing_bytes = n->disk->log_trailing,
                                       .applied = n->applied,
                                       .leading = n->leading,
                                       .idle = n->idle,
                                       .replicas = n->replicas,
                                       .beat = n->beat,
                                       .wanted = n->wanted,
                                       .caught_up = n->caught_up,
                                       .departs = n->departs,
                                       .joined = n->joined,
                                       .context = n->context };
    enum status             st = restored_store_cut(n);

    state_store_loaded_bytes(n->disk->state)->budget = 2 * config.log_memory;    /* consensus.h */
    if (st == ST_OK && n->membership)
        st = membership_form(n->membership);
    if (st != ST_OK)
        return st;
    see_what_is_missing(n);
    for (uint16_t i = 0; n->membership && i < node->shards; i++)
        n->joined[i] = membership_joined_shard(n->membership, i);
    if (n->formed)
        n->formed(n->context);
    config.far = (n->partial || (n->membership && n->replicas)) && n->context;    /* with durable sessions */
    if (n->membership) {
        config.folder = n->disk->folder;
        config.db = state_store_db(n->disk->state);
        config.fetch_rate = n->fetch_rate;
        config.recovers = membership_recovers(n->membership);
        config.links = membership_links(n->membership);
        config.voters = membership_voters(n->membership, &config.voter_count);
    }
    st = cluster_start(n->cluster, &config);
    if (st == ST_CORRUPT && n->membership)
        membership_report_damage(n->membership, "the log of a group cannot be loaded");
    else if (st == ST_CORRUPT)
        damage_ask_for_salvage(file_join(n->disk->folder, "log").text, "the log of a group cannot be loaded");
    if (st != ST_OK)
        return st;
    n->started = true;
    st = n->membership ? wait_with_others(n) : cluster_wait_ready(n->cluster, READY_MS);
    if (st != ST_OK) {
        log_error(NULL, "store_not_ready path=%s reason=\"%s\"", n->disk->folder,
                  st == ST_CLOSED ? "the process is to end" : "the log was not replayed in time");
        return st;
    }
    log_info(NULL, "store_opened path=%s site=%016llx role=%s shards=%u shard_levels=%u spread=%d", n->disk->folder,
             (unsigned long long)node->site, conf_node_role_word(n->replicant ? CONF_ROLE_REPLICANT : CONF_ROLE_CORE),
             node->shards, node->levels, node->is_spread);
    return n->membership ? run_membership(n) : ST_OK;
}

uint64_t node_state_queued(const struct node_state *n)
{
    return queues_count(n->queues);
}

bool node_state_all_know(const struct node_state *n, uint16_t feature)
{
    if (n->membership)
        return membership_level(n->membership) >= feature;
    return n->level_limit == 0 || n->level_limit >= feature;
}

void node_state_stop(struct node_state *n)
{
    if (!n)
        return;
    if (n->stopping)
        n->stopping(n->context);
    if (n->started && n->membership)
        membership_stop(n->membership);
    if (n->started)
        cluster_stop(n->cluster);
    n->started = false;
    membership_free(n->membership);    /* the others see at once that this node is gone */
    n->membership = NULL;
}

void node_state_close(struct node_state *n)
{
    if (!n)
        return;
    membership_free(n->membership);
    queues_close(n->queues);
    tables_close(n->tables);
    durable_store_close(n->disk);
    cluster_free(n->cluster);
    free(n->machines);
    free(n->joined);
    free(n);
}
