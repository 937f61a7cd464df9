/* membership.c - founding, joining, and who belongs. */
#include "cluster/membership/membership.h"

#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/os/timed_wait.h"
#include "broker/lib/base/shutdown.h"
#include "cluster/membership/discovery.h"
#include "cluster/membership/feature_level.h"
#include "cluster/membership/membership_parts.h"
#include "cluster/membership/orders.h"

enum {
    STEP_MS = 250,
    FIND_MS = 2000,        /* between two looks at the seeds or the DNS, while somebody is missing */
    FIRST_ANSWER_MS = 1000, /* before an address is reported as silent */
    USUAL_WAIT_MS = 30000, /* for the other nodes of a first start; a longer wait is a warning */
    TELL_MS = 10000,       /* between two lines about waiting */
    ASK_MS = 1000,
    ALARMS_MS = 2000,
    KNOWN_MS = 10000,      /* the longest wait at a start for the node's own row */
};

/* ---- letters of the thread "links" ---- */

struct word_letter {
    struct letter letter;
    uint64_t      from;
    size_t        len;
    char          bytes[];
};

static void open_word(struct letter *l, void *owner)
{
    struct word_letter *w = CONTAINER_OF(l, struct word_letter, letter);

    if (owner)    /* else it came after the end */
        founding_take(owner, w->from, (struct view){ w->bytes, w->len });
    free(w);
}

static void on_word(void *context, uint64_t from, struct view message)
{
    struct membership  *m = context;
    struct word_letter *w = mem_alloc(sizeof(*w) + message.len);

    *w = (struct word_letter){ .letter.open = open_word, .from = from, .len = message.len };
    if (message.len)
        memcpy(w->bytes, message.p, message.len);
    mailbox_post(&m->mailbox, &w->letter);
}

/* ---- the file ---- */

void membership_keep(struct membership *m)
{
    if (cluster_file_write(m->config.folder, &m->file) == ST_OK)
        return;
    log_error(NULL,
              "cluster_file_not_written folder=%s effect=\"the process ends: a promise that is not on disk is none\"",
              m->config.folder);
    abort();
}

/* What there is goes on as it is. */
static enum status take_role(const char *folder, struct cluster_file *f, enum conf_node_role role, bool is_new)
{
    bool replicant = role == CONF_ROLE_REPLICANT;

    if (f->replicant == replicant)
        return ST_OK;
    if (!is_new) {
        log_warn(NULL,
                 "node_role_ignored role=%s folder=%s "
                 "reason=\"the store is of the other kind: the role of a node changes with an empty data folder\"",
                 conf_node_role_word(role), folder);
        return ST_OK;
    }
    f->replicant = replicant;
    return f->state == CLUSTER_NONE ? ST_OK : cluster_file_write(folder, f);
}

enum status membership_prepare(const char *folder, const struct conf *conf)
{
    char                log[FILE_PATH_MAX];
    struct cluster_file f;
    enum status         st = orders_carry_out(folder);

    if (st == ST_OK)
        st = file_make_folder(folder);
    (void)snprintf(log, sizeof(log), "%s/log", folder);
    if (st == ST_OK)
        st = cluster_file_read(folder, &f);
    if (st == ST_OK)
        st = take_role(folder, &f, conf->node.role, !file_exists(log));
    if (st != ST_OK || f.state == CLUSTER_MEMBER)
        return st;
    if (!discovery_is_wanted(&conf->cluster) && f.peer_count == 0) {    /* it waited once, and is alone now */
        if (f.replicant) {
            log_error(NULL,
                      "replicant_is_alone hint=\"node.role = replicant is for a node that joins others, which have the "
                      "data: set cluster.discovery_strategy, or node.role = core\"");
            return ST_INVALID;
        }
        return f.state == CLUSTER_NONE ? ST_OK : cluster_file_remove(folder);
    }
    if (f.state != CLUSTER_NONE || file_exists(log))
        return ST_OK;
    f.state = CLUSTER_WAITING;
    return cluster_file_write(folder, &f);
}

bool membership_is_wanted(const char *folder, const struct conf *conf)
{
    char path[FILE_PATH_MAX];

    (void)snprintf(path, sizeof(path), "%s/cluster", folder);
    return discovery_is_wanted(&conf->cluster) || file_exists(path) || orders_wait(folder);
}

/* ---- addresses ---- */

static void dial(void *context, const char *address, const char *name)
{
    struct membership *m = context;

    m->named++;
    links_add_address(m->links, address, name);
}

/* Seeds stay known to the links; the DNS may have more by now. */
static void look_for_nodes(struct membership *m, uint64_t now_ms)
{
    size_t   known = max_size(m->site_count, discovery_expects(&m->config.conf->cluster));
    uint64_t every_ms = links_each_up(m->links, NULL, NULL) + 1 < known ? FIND_MS : 10 * FIND_MS;

    if (m->found_ms && now_ms - m->found_ms < every_ms)
        return;
    m->found_ms = now_ms;
    m->named = 0;
    for (size_t i = 0; i < m->file.peer_count; i++)
        links_add_address(m->links, m->file.peers[i], NULL);
    discovery_each(&m->config.conf->cluster, dial, m);
}

/* ---- belonging, while the groups run ---- */

static bool copy_site(void *arg, struct view key, struct view value)
{
    struct membership *m = arg;

    if (m->site_count == m->site_room) {
        m->site_room = m->site_room ? m->site_room * 2 : 8;
        m->sites = mem_realloc(m->sites, m->site_room * sizeof(m->sites[0]));
    }
    if (site_row_get(key, value, &m->sites[m->site_count]))
        m->site_count++;
    else if (m->site_count > 0)    /* the rows of one site are neighbours */
        absence_row_get(key, value, &m->sites[m->site_count - 1]);
    return true;
}

const struct site_row *membership_site(const struct membership *m, uint64_t site)
{
    for (size_t i = 0; i < m->site_count; i++) {
        if (m->sites[i].site == site)
            return &m->sites[i];
    }
    return NULL;
}

void membership_read_sites(struct membership *m)
{
    (void)pthread_mutex_lock(&m->lock);
    m->site_count = 0;
    tables_each(m->tables, TABLES_SITES, VIEW(""), NULL, copy_site, m);
    (void)pthread_cond_broadcast(&m->changed);
    (void)pthread_mutex_unlock(&m->lock);
}

static void tell_cluster(struct membership *m)
{
    size_t               count;
    struct cluster_site *sites = membership_cluster_sites(m, &count);

    cluster_set_sites(m->config.cluster, sites, count, membership_level(m));
    free(sites);
}

/* Where the others are now: the way back into the cluster after a start. */
static void keep_addresses(struct membership *m)
{
    struct cluster_file was = m->file;

    m->file.peer_count = 0;
    memset(m->file.peers, 0, sizeof(m->file.peers));
    for (size_t i = 0; i < m->site_count && m->file.peer_count < KNOWN_PEERS_MAX; i++) {
        const struct site_row *s = &m->sites[i];

        if (s->site == m->config.site || s->leaves)
            continue;
        links_add_address(m->links, s->address, NULL);
        memcpy(m->file.peers[m->file.peer_count++], s->address, sizeof(s->address));
    }
    if (was.peer_count != m->file.peer_count || memcmp(was.peers, m->file.peers, sizeof(was.peers)) != 0)
        membership_keep(m);
}

enum status membership_put_site(struct membership *m, const struct site_row *row)
{
    struct buffer value;
    char          room[8];
    enum status   st;

    if (!opinion_own(m))
        return ST_AGAIN;
    buffer_init(&value);
    site_row_put(&value, row);
    st = tables_put_wait(m->tables, TABLES_SITES, site_key(row->site, room), buffer_view(&value));
    buffer_fini(&value);
    return st;
}

struct site_row membership_own_row(const struct membership *m)
{
    struct site_row own = { .site = m->config.site, .feature = link_setup_feature(m->config.conf), .replicant = m->file.replicant };

    (void)snprintf(own.name, sizeof(own.name), "%s", m->config.conf->node.name);
    (void)snprintf(own.address, sizeof(own.address), "%s", links_address(m->links));
    (void)snprintf(own.zone, sizeof(own.zone), "%s", m->config.conf->cluster.availability_zone);
    return own;
}

/* This node's own row: its address may be another since the last start. True: it is new. */
static bool register_self(struct membership *m)
{
    const struct site_row *known = membership_site(m, m->config.site);
    struct site_row        own = membership_own_row(m);

    if (known && known->leaves) {
        if (!m->was_member)
            founding_ask_readmission(m);
        else if (!atomic_load(&m->is_removed))
            log_warn(NULL, "cluster_left hint=\"this node was removed: stop it; it rejoins if it is started again\"");
        atomic_store(&m->is_removed, m->was_member);
        return false;
    }
    m->was_member = true;
    atomic_store(&m->is_removed, false);
    own.feature = feature_level_to_register(m);
    if (known && strcmp(known->name, own.name) == 0 && strcmp(known->address, own.address) == 0 &&
        strcmp(known->zone, own.zone) == 0 && known->feature == own.feature && known->replicant == own.replicant)
        return false;
    if (membership_put_site(m, &own) != ST_OK)
        return false;    /* tried again */
    log_info(NULL, "cluster_member_registered name=%s address=%s", own.name, own.address);
    return true;
}

bool membership_is_removed(const struct membership *m)
{
    return atomic_load(&m->is_removed);
}

/* The others are lost. What their clients had goes on as for any node that left. */
static void let_lost_go(struct membership *m)
{
    for (size_t i = 0; i < m->site_count; i++) {
        struct site_row row = m->sites[i];

        if (row.site == m->config.site || row.leaves)
            continue;
        row.leaves = true;
        if (membership_put_site(m, &row) != ST_OK)
            return;    /* tried again */
        log_info(NULL, "cluster_lost_node_removed name=%s site=%016" PRIx64, row.name, row.site);
    }
    m->file.recovers = false;
    membership_keep(m);
}

/* For the next start. */
static void keep_shards(struct membership *m)
{
    bool changed = false;

    if (!conf_keeps_sessions(m->config.conf))    /* no shard runs: what the disk says of them stays */
        return;
    for (uint16_t i = 0; i < m->config.shards && !m->file.replicant; i++)
        changed |= cluster_file_set_lacks(&m->file, i, !cluster_keeps(m->config.cluster, i));
    if (changed)
        membership_keep(m);
    for (uint16_t i = 0; i < m->config.shards; i++) {
        if (!cluster_file_lacks(&m->file, i))
            cluster_kept(m->config.cluster, i);
        else
            cluster_released(m->config.cluster, i);
    }
}

static void see_to_sites(struct membership *m, uint64_t now_ms)
{
    membership_read_sites(m);
    if (m->file.recovers)
        let_lost_go(m);
    feature_level_step(m);
    if (register_self(m))
        membership_read_sites(m);
    membership_see_level(m);
    self_check_note_sites(m);
    tell_cluster(m);
    keep_addresses(m);
    known_members_save(m);
    absences_step(m, now_ms);
}

/* ---- the thread ---- */

static void append_silent(struct membership *m, const char *before, struct buffer *text)
{
    struct buffer addresses;

    buffer_init(&addresses);
    links_silent_addresses(m->links, &addresses);
    for (struct view rest = buffer_view(&addresses); rest.len > 0; rest = view_skip(rest, strlen(rest.p) + 1)) {
        if (strcmp(rest.p, links_address(m->links)) == 0)
            continue;
        buffer_printf(text, "%s%s", before, rest.p);
        before = ", ";
    }
    buffer_fini(&addresses);
}

static void tell_waiting(struct membership *m, uint64_t now_ms)
{
    struct buffer silent;

    if (!m->waits_since_ms)
        m->waits_since_ms = now_ms;
    buffer_init(&silent);
    /* A seed may be another name of this node, which the node learns only when it has connected to it. */
    if (now_ms - m->waits_since_ms >= FIRST_ANSWER_MS)
        append_silent(m, "", &silent);
    buffer_append(&silent, "", 1);
    if (m->told_ms && now_ms - m->told_ms < TELL_MS && buffer_len(&silent) == m->told_silent_len) {
        buffer_fini(&silent);
        return;
    }
    m->told_ms = now_ms;
    m->told_silent_len = buffer_len(&silent);
    if (now_ms - m->waits_since_ms < USUAL_WAIT_MS) {
        (void)fprintf(stderr, "mainspring: waiting for the other nodes: %u of %u connected%s%s\n",
                      links_each_up(m->links, NULL, NULL) + 1, founding_expects(m),
                      buffer_len(&silent) > 1 ? "; no answer yet from " : "", buffer_view(&silent).p);
        log_info(NULL, "cluster_waiting_for_nodes have=%u want=%u no_answer_from=\"%s\"",
                 links_each_up(m->links, NULL, NULL) + 1, founding_expects(m), buffer_view(&silent).p);
        buffer_fini(&silent);
        return;
    }
    log_warn(NULL,
             "cluster_waiting_for_nodes have=%u want=%u replicants_among_them=%u silent=%u strategy=%s address=%s "
             "no_answer_from=\"%s\" hint=\"%s\"",
             links_each_up(m->links, NULL, NULL) + 1, founding_expects(m), m->bystander_count, links_silent(m->links),
             conf_discovery_word(m->config.conf->cluster.discovery_strategy), links_address(m->links),
             buffer_view(&silent).p,
             m->suspects ? "a discovered node that does not answer may hold a cluster, so none is bootstrapped; see "
                           "cluster.bootstrap_wait"
                         : "cluster.bootstrap_expect says how many nodes the first start has, without replicants");
    buffer_fini(&silent);
}

static void describe_wait_of_member(struct membership *m, struct buffer *text)
{
    buffer_printf(text, "waiting for a majority of its cluster, and to catch up with it");
    if (!atomic_load(&m->has_groups))
        return;
    buffer_printf(text, ": ");
    if (!membership_describe_leaderless(m, text))
        buffer_printf(text, "every group has a leader");
    if (m->config.starting)
        m->config.starting(m, m->config.starting_context);
}

/* For probes and `ctl`. */
static void describe_wait(struct membership *m)
{
    unsigned      connected = links_each_up(m->links, NULL, NULL) + 1;
    struct buffer text;

    if (!m->config.waiting)
        return;
    buffer_init(&text);
    if (m->file.state == CLUSTER_MEMBER)
        describe_wait_of_member(m, &text);
    else if (m->member || m->file.peer_count)
        buffer_printf(&text, "waiting to be admitted to the cluster");
    else
        buffer_printf(&text, "waiting for nodes to join or bootstrap a cluster with: %u connected, %u expected",
                      connected, founding_expects(m));
    if (m->file.state != CLUSTER_MEMBER || buffer_len(&m->known_members) == 0)    /* else the voters say who is needed */
        append_silent(m, "; no answer from ", &text);
    if (m->refusal[0])
        buffer_printf(&text, "; last refusal: %s", m->refusal);
    buffer_append(&text, "", 1);
    m->config.waiting(buffer_view(&text).p);
    buffer_fini(&text);
}

static void watch_alarms(struct membership *m, uint64_t now_ms)
{
    struct buffer address;

    if (now_ms - m->alarms_ms < ALARMS_MS)
        return;
    m->alarms_ms = now_ms;
    repair_watch(m->config.folder);
    buffer_init(&address);
    if (links_foreign_peer(m->links, &address))
        (void)alarm_activate("cluster_foreign_peer",
                             json_pack("{s:s%}", "address", buffer_view(&address).p, buffer_len(&address)),
                             "the node at %.*s belongs to another cluster", VIEW_ARG(buffer_view(&address)));
    else
        (void)alarm_deactivate("cluster_foreign_peer");
    buffer_fini(&address);
}

static void restart_if_needed(struct membership *m)
{
    if (m->told_to_restart)
        return;
    if (cluster_is_damaged(m->config.cluster)) {
        m->told_to_restart = true;
        membership_report_damage(m, DAMAGE_LOST_ENTRIES);
    } else if (orders_wait(m->config.folder)) {
        m->told_to_restart = true;
        m->config.restart();
    }
}

static void tick_starting(struct membership *m, uint64_t now_ms)
{
    if (now_ms - m->asked_ms >= (m->file.state == CLUSTER_MEMBER ? ASK_MS : STEP_MS)) {
        m->asked_ms = now_ms;
        if (m->file.state == CLUSTER_MEMBER)
            founding_ask_readmission(m);
        else
            founding_step(m);
    }
    if (m->file.state != CLUSTER_MEMBER)
        tell_waiting(m, now_ms);
    describe_wait(m);
}

static void tick(struct membership *m)
{
    uint64_t now_ms = clock_monotonic_ms();

    look_for_nodes(m, now_ms);
    restart_if_needed(m);
    if (!atomic_load_explicit(&m->running, memory_order_acquire)) {
        tick_starting(m, now_ms);
        return;
    }
    keep_shards(m);
    if (atomic_exchange(&m->sites_changed, false) || now_ms - m->asked_ms >= ASK_MS || membership_level(m) == 0) {
        m->asked_ms = now_ms;
        see_to_sites(m, now_ms);
    }
    transitions_note_settled(m);
    watch_alarms(m, now_ms);
}

void membership_formed(struct membership *m)
{
    links_set_cluster(m->links, m->file.cluster);
    (void)pthread_mutex_lock(&m->lock);
    m->formed = true;
    (void)pthread_cond_broadcast(&m->changed);
    (void)pthread_mutex_unlock(&m->lock);
}

static void *membership_main(void *arg)
{
    struct membership *m = arg;

    metrics_thread_start();
    while (!atomic_load_explicit(&m->stopping, memory_order_acquire)) {
        struct pollfd fd = { .fd = m->mailbox.event_fd, .events = POLLIN };

        if (mailbox_may_sleep(&m->mailbox)) {
            (void)poll(&fd, 1, STEP_MS);
            mailbox_woken(&m->mailbox);
            mailbox_clear_event(&m->mailbox);
        }
        (void)mailbox_drain(&m->mailbox, m);
        tick(m);
    }
    return NULL;
}

/* ---- forming ---- */

void membership_wait_a_second(struct membership *m)
{
    struct timespec until;

    until = clock_deadline(CLOCK_MONOTONIC, 1000);
    (void)wait_for_condition(&m->changed, &m->lock, &until);
}

enum status membership_form(struct membership *m)
{
    enum status st;
    bool        formed = false;
    bool        was_member = m->file.state == CLUSTER_MEMBER;    /* the thread may change the state */

    links_on(m->links, LINK_MEMBERSHIP, on_word, m);
    links_on_level(m->links, m->config.before_level, m->config.context);
    self_check_start(m);
    st = link_setup_start(m->links, m->config.conf, m->config.site, m->file.cluster, m->config.incarnation);
    if (st != ST_OK)
        return st;
    if (!thread_start(&m->thread, "membership", membership_main, m))
        return ST_IO;
    m->has_thread = true;
    if (was_member)
        membership_formed(m);
    while (!formed) {
        if (shutdown_is_asked())
            return ST_CLOSED;
        if (atomic_load_explicit(&m->refuses_bootstrap, memory_order_acquire))
            return ST_INVALID;
        (void)pthread_mutex_lock(&m->lock);
        if (!m->formed)
            membership_wait_a_second(m);
        formed = m->formed;
        (void)pthread_mutex_unlock(&m->lock);
    }
    log_info(NULL, "cluster_member cluster=%016" PRIx64 " site=%016" PRIx64, m->file.cluster, m->config.site);
    return ST_OK;
}

const uint64_t *membership_voters(const struct membership *m, size_t *count)
{
    *count = 0;
    for (size_t i = 0; i < m->file.voter_count; i++) {
        if (m->file.voters[i] == m->config.site)
            *count = m->file.voter_count;
    }
    return m->file.voters;
}

bool membership_recovers(const struct membership *m)
{
    return m->file.recovers;
}

uint64_t membership_cluster_id(const struct membership *m)
{
    return m->file.cluster;
}

struct links *membership_links(struct membership *m)
{
    return m->links;
}

bool membership_has_shard(const struct membership *m, uint16_t shard)
{
    return !m->file.replicant && (m->config.conf->durable.replicas == 0 || !cluster_file_lacks(&m->file, shard));
}

enum status membership_take_all_shards(struct membership *m)
{
    memset(m->file.lacks, 0, sizeof(m->file.lacks));
    memset(m->file.joined, 0, sizeof(m->file.joined));
    return cluster_file_write(m->config.folder, &m->file);
}

bool membership_joined_shard(const struct membership *m, uint16_t shard)
{
    return cluster_file_joined(&m->file, shard);
}

bool membership_is_replicant(const struct membership *m)
{
    return m->file.replicant;
}

/* ---- life ---- */

/* A store that was alone, and has others from now on, is the cluster they join. */
static enum status found_alone(struct membership *m)
{
    if (!link_setup_allows_bootstrap(m->config.conf))
        return ST_INVALID;
    m->file = (struct cluster_file){ .state = CLUSTER_MEMBER, .voters = { m->config.site }, .voter_count = 1 };
    m->file.cluster = founding_draw_id();
    return cluster_file_write(m->config.folder, &m->file);
}

enum status membership_open(const struct membership_config *config, struct membership **out)
{
    struct membership *m = mem_zalloc(sizeof(*m));
    enum status        st;

    *out = NULL;
    m->config = *config;
    m->in_statefulset = discovery_ordinal(config->conf, &m->ordinal);
    (void)pthread_mutex_init(&m->lock, NULL);
    (void)pthread_mutex_init(&m->draining_lock, NULL);
    (void)pthread_cond_init(&m->changed, NULL);
    st = cluster_file_read(config->folder, &m->file);
    if (m->file.recovers) {
        m->file.voters[0] = config->site;
        m->file.voter_count = 1;
    }
    if (st == ST_OK && (m->file.state != CLUSTER_NONE || discovery_is_wanted(&config->conf->cluster)))
        st = link_setup_prepare(config->conf, config->folder, m->file.state == CLUSTER_MEMBER);
    if (st == ST_OK && m->file.state == CLUSTER_NONE && discovery_is_wanted(&config->conf->cluster))
        st = found_alone(m);
    if (st == ST_OK && m->file.state != CLUSTER_NONE) {
        m->has_mailbox = mailbox_init(&m->mailbox);
        m->links = links_new();
        st = m->has_mailbox && m->links ? ST_OK : ST_IO;
    }
    if (st != ST_OK || m->file.state == CLUSTER_NONE) {
        membership_free(m);
        return st;
    }
    known_members_load(m);
    *out = m;
    return ST_OK;
}

static void wait_for_supported_level(struct membership *m)
{
    (void)pthread_mutex_lock(&m->lock);
    while (membership_level(m) < LINK_FEATURE_OLDEST && !shutdown_is_asked())
        membership_wait_a_second(m);
    (void)pthread_mutex_unlock(&m->lock);
}

/* Without its row, the other nodes would omit this node and its clients from cluster-wide answers, and would not report it as
 * missing. */
static void wait_until_registered(struct membership *m)
{
    uint64_t until_ms = clock_monotonic_ms() + KNOWN_MS;
    bool     registered;

    (void)pthread_mutex_lock(&m->lock);
    while (!membership_site(m, m->config.site) && clock_monotonic_ms() < until_ms && !shutdown_is_asked())
        membership_wait_a_second(m);
    registered = membership_site(m, m->config.site) != NULL;
    (void)pthread_mutex_unlock(&m->lock);
    if (!registered && !shutdown_is_asked())
        log_warn(
            NULL,
            "cluster_registration_late waited_ms=%d effect=\"other nodes may omit this node until it is registered\"",
            KNOWN_MS);
}

/* Thread: any. */
static void look_at_sites_soon(struct membership *m)
{
    atomic_store(&m->sites_changed, true);
    mailbox_wake(&m->mailbox);
}

static void on_site_row(void *m, struct view key, const struct view *value)
{
    (void)key, (void)value;
    look_at_sites_soon(m);
}

void membership_withdraw(struct membership *m, bool withdraws)
{
    atomic_store(&m->withdraws, withdraws);
    look_at_sites_soon(m);
}

void membership_groups_started(struct membership *m)
{
    atomic_store(&m->has_groups, true);
}

void membership_run(struct membership *m, struct tables *tables)
{
    atomic_store(&m->running_since_ms, clock_monotonic_ms());
    atomic_store(&m->all_led_ms, clock_monotonic_ms());
    m->tables = tables;
    tables_watch(tables, TABLES_SITES, on_site_row, m);    /* no row changes after cluster_stop() */
    membership_know_level(m);
    atomic_store_explicit(&m->running, true, memory_order_release);
    mailbox_wake(&m->mailbox);
    wait_for_supported_level(m);
    wait_until_registered(m);
    self_check_wait_for_time(m);
}

void membership_stop(struct membership *m)
{
    if (!m->has_thread)
        return;
    m->has_thread = false;
    atomic_store_explicit(&m->stopping, true, memory_order_release);
    mailbox_wake(&m->mailbox);
    (void)pthread_join(m->thread, NULL);
}

void membership_free(struct membership *m)
{
    if (!m)
        return;
    membership_stop(m);
    if (m->links)
        links_stop(m->links);
    links_free(m->links);
    if (m->has_mailbox) {
        (void)mailbox_drain(&m->mailbox, NULL);
        mailbox_fini(&m->mailbox);
    }
    (void)pthread_cond_destroy(&m->changed);
    (void)pthread_mutex_destroy(&m->lock);
    (void)pthread_mutex_destroy(&m->draining_lock);
    free(m->bystanders);
    free(m->unreachable);
    free(m->sites);
    buffer_fini(&m->known_members);
    free(m);
}
