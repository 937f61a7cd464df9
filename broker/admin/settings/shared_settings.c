/* shared_settings.c - see shared_settings.h. */
#include "broker/admin/settings/shared_settings.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/admin/access/audit.h"
#include "broker/admin/admin.h"
#include "broker/admin/api/api.h"
#include "broker/admin/settings/digests.h"
#include "broker/admin/settings/settings.h"
#include "broker/admin/settings/settings_in_force.h"
#include "broker/core/broker.h"
#include "broker/core/node/health.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/decimal.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/shutdown.h"
#include "broker/store/backup_settings.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "cluster/membership/membership.h"
#include "cluster/tables/tables.h"
#include "conf/settings/changes/applied_files.h"

#define PART_BYTES (16u * 1024) /* a reader takes parts of any size */
#define KEY_BYTES  48
#define RELOAD_MS  3000u
#define RETRY_MS   5000u

static struct {
    struct admin       *admin;       /* NULL: not started, or stopped */
    struct broker      *broker;
    bool                is_taking;   /* main's, as the next three: take_over() is running */
    unsigned long long  proposed;    /* this node's last revision, which the change itself puts in force */
    bool                file_is_ahead; /* it was replaced, but the reload failed */
    uint64_t            retry_ms;    /* monotonic */
    pthread_mutex_t     lock;
    /* written by main, under lock */
    unsigned long long  revision;    /* that the file here has */
    unsigned long long  unusable;    /* a later one that this node could not take over: it changes nothing until it can */
    /* under lock: written by the thread that has the tables */
    unsigned long long  newest;
    uint64_t            newest_ms;   /* monotonic: when it came */
    struct buffer       text;        /* of the newest */
    bool                awake;       /* main listens to SIGUSR1 */
    bool                closed;
} shared = { .lock = PTHREAD_MUTEX_INITIALIZER };

/* ---- rows ---- */

static struct view make_key(char out[static KEY_BYTES], const char *what, unsigned long long number)
{
    int len = snprintf(out, KEY_BYTES, "%s%c%llu", what, '\0', number);

    return (struct view){ out, (size_t)len };
}

/* All parts, or nothing when one is missing. */
static void gather(struct tables *tables, unsigned long parts, struct buffer *text)
{
    struct buffer part;
    char          key[KEY_BYTES];

    buffer_init(&part);
    buffer_clear(text);
    for (unsigned long i = 0; i < parts; i++) {
        if (!tables_get(tables, TABLES_CONFIG, make_key(key, "text", i), &part)) {
            buffer_clear(text);
            break;
        }
        buffer_append_view(text, buffer_view(&part));
    }
    buffer_fini(&part);
}

/* Thread: whoever has the tables. A revision comes behind its text. */
static void changed(void *tables, struct view key, const struct view *value)
{
    char               number[24] = "", parts[24] = "";
    unsigned long long revision;

    if (!value || !view_starts_with(key, VIEW("revision\0")) || key.len - 9 >= sizeof(number) ||
        value->len >= sizeof(parts))
        return;
    memcpy(number, key.p + 9, key.len - 9);
    if (value->len)
        memcpy(parts, value->p, value->len);
    revision = strtoull(number, NULL, 10);
    (void)pthread_mutex_lock(&shared.lock);
    if (revision > shared.newest && !shared.closed) {
        shared.newest = revision;
        shared.newest_ms = clock_monotonic_ms();
        gather(tables, strtoul(parts, NULL, 10), &shared.text);
        if (shared.awake)
            (void)kill(getpid(), SIGUSR1);
    }
    (void)pthread_mutex_unlock(&shared.lock);
}

/* ---- this node's change ---- */

enum status shared_settings_text(const struct broker *b, struct buffer *out)
{
    char       *path = settings_file(b);
    enum status st = file_read(path, SIZE_MAX, out);

    free(path);
    return st == ST_NOT_FOUND ? ST_OK : st;
}

static void put_note(struct tables_request *r, unsigned long long revision, struct view note)
{
    char key[KEY_BYTES];

    if (revision > SHARED_SETTINGS_NOTES)
        tables_request_delete(r, TABLES_CONFIG, TABLES_ALWAYS, make_key(key, "note", revision - SHARED_SETTINGS_NOTES));
    if (note.len > 0 && note.len <= SHARED_SETTINGS_NOTE_MAX &&
        tables_request_has_room(r, KEY_BYTES, note.len + 8 * KEY_BYTES))
        tables_request_put(r, TABLES_CONFIG, TABLES_ALWAYS, make_key(key, "note", revision), note);
}

/* If this node's rows are already those of a later revision, the request fails as a whole. */
static void put_part_if_changed(struct tables *tables, struct tables_request *r, struct view key, struct view part)
{
    struct buffer stored = { 0 };

    if (!tables_get(tables, TABLES_CONFIG, key, &stored) || !view_eq(buffer_view(&stored), part))
        tables_request_put(r, TABLES_CONFIG, TABLES_ALWAYS, key, part);
    buffer_fini(&stored);
}

/* In place of revision `before`; 0: there was none. */
static enum status commit(struct tables *tables, unsigned long long before, struct view text, struct view note)
{
    struct tables_request *r = tables_request_new();
    unsigned long          parts = 0;
    char                   key[KEY_BYTES], count[24];

    /* The whole text must fit, because a later change can move every part. */
    if (!tables_request_has_room(r, KEY_BYTES, text.len + (text.len / PART_BYTES + 4) * KEY_BYTES)) {
        tables_request_free(r);
        return ST_LIMIT;
    }
    for (; text.len > 0; parts++) {
        struct view part = { text.p, min_size(text.len, PART_BYTES) };

        put_part_if_changed(tables, r, make_key(key, "text", parts), part);
        text = view_skip(text, part.len);
    }
    if (before > 0)
        tables_request_delete(r, TABLES_CONFIG, TABLES_IF_PRESENT, make_key(key, "revision", before));
    else    /* a later revision may be there and the first gone */
        tables_request_put(r, TABLES_CONFIG, TABLES_IF_ABSENT, VIEW("begun"), VIEW(""));
    put_note(r, before + 1, note);
    (void)snprintf(count, sizeof(count), "%lu", parts);
    tables_request_put(r, TABLES_CONFIG, TABLES_IF_ABSENT, make_key(key, "revision", before + 1), view_of(count));
    return tables_commit_wait(tables, r);
}

static bool is_alone(void)
{
    return !shared.broker->state->membership;
}

static enum conf_stores choose_stored_files(void)
{
    if (is_alone())
        return CONF_STORES_OTHER_FILES;
    /* An earlier release would not unpack them. */
    return node_state_all_know(shared.broker->state, LINK_FEATURE_0_9) ? CONF_STORES_ALL_FILES : CONF_STORES_NO_FILES;
}

enum status shared_settings_propose(const char *file, struct view note)
{
    struct buffer text;
    enum status   st = ST_IO;

    if (!shared.admin)
        return ST_CLOSED;
    if (shared.unusable > shared.revision)
        return ST_IO;
    buffer_init(&text);
    if (file_read(file, SIZE_MAX, &text) == ST_OK)
        st = commit(shared.broker->state->tables, shared.revision, buffer_view(&text), note);
    buffer_fini(&text);
    if (st == ST_OK)
        shared.proposed = shared.revision + 1;
    if (st == ST_EXISTS || st == ST_NOT_FOUND)
        return ST_BUSY;
    if (st == ST_LIMIT && is_alone()) {
        log_warn(
            NULL,
            "settings_not_shared reason=\"more than a table takes\" consequence=\"nodes that join do not get them\"");
        return ST_OK;
    }
    return st;
}

/* ---- others' changes ---- */

#define NOT_APPLIED_ALARM "cluster_settings_not_applied"

static void set_revision(unsigned long long revision)
{
    (void)pthread_mutex_lock(&shared.lock);
    shared.revision = revision;
    (void)pthread_mutex_unlock(&shared.lock);
    health_set_access_outdated(false);
    (void)alarm_deactivate(NOT_APPLIED_ALARM);
}

static void set_unusable(unsigned long long revision)
{
    (void)pthread_mutex_lock(&shared.lock);
    shared.unusable = revision;
    (void)pthread_mutex_unlock(&shared.lock);
}

/* The settings that decide who gets in, and what a client may do. */
static const char *const access_keys[] = {
    "profile",
    "authentication",
    "authentication_settings",
    "psk_authentication",
    "authorization",
    "listeners",
    "zones",
    "topic_policy",
    "crl_cache",
    "banned",
    "login_guard",
    "exhook",
    "federation.accept",
    "mqtt.peer_cert_as_username",
    "mqtt.peer_cert_as_clientid",
    "mqtt.use_username_as_clientid",
    "mqtt.client_attrs_init",
    "mqtt.clientid_override",
    "mqtt.session_owner",
};

static void add_cause(void *causes, const char *key, const char *why)
{
    buffer_printf(causes, "; %s: %s", key, why);
    if (shared.unusable <= shared.revision) /* not at each retry */
        log_error(NULL, "shared_setting_not_usable key=%s reason=\"%s\"", key, why);
}

static bool check_guards(void *causes, struct conf *candidate)
{
    return settings_check_guards(shared.broker, candidate, add_cause, causes);
}

static enum status take_text(struct view text, struct buffer *causes)
{
    char                    *path = settings_file(shared.broker);
    struct conf_cluster_file file = { .source = &shared.broker->source,
                                      .path = path,
                                      .error = add_cause,
                                      .check = check_guards,
                                      .arg = causes,
                                      .in_force = settings_in_force(shared.broker) };
    enum status              st = conf_cluster_file_take(&file, text);

    if (st == ST_OK) {
        struct audit_author outer = audit_set_author((struct audit_author){ .from = "cluster" });

        st = settings_put_in_force(shared.admin, shared.broker);
        (void)audit_set_author(outer);
        shared.file_is_ahead = st != ST_OK;
    }
    if (st != ST_OK && buffer_len(causes) == 0)
        add_cause(causes, path, status_text(st));
    free(path);
    return st;
}

static void report_unusable(unsigned long long revision, bool guards_access, struct view causes)
{
    char message[1000];

    if (revision != shared.unusable)
        log_error(NULL, "settings_not_taken_over revision=%llu in_force=\"the settings of before\"", revision);
    (void)snprintf(message, sizeof(message), "this node cannot use the latest settings of the cluster, and %s%.*s",
                   guards_access ? "refuses new clients" : "keeps its previous ones", VIEW_ARG(causes));
    health_set_access_outdated(guards_access);
    alarm_update(NOT_APPLIED_ALARM, NULL, message);
    set_unusable(revision);
    shared.retry_ms = clock_monotonic_ms() + RETRY_MS;
}

/* A file that is older than the first revision was never shared, so this is its only copy. */
static void keep_unshared_file(struct view own)
{
    if (file_replace(file_join(shared.broker->data_dir, "configs/cluster.hocon.unshared").text, own, 0600) == ST_OK)
        log_warn(NULL, "unshared_settings_replaced copy=%s/configs/cluster.hocon.unshared", shared.broker->data_dir);
}

/* The node that made a change has read its files again, even if the text has stayed the same. So the others do, too. */
static bool has_edited_files(unsigned long long revision)
{
    json_t *changes = json_array();
    bool    has;

    if (revision != shared.proposed)
        digests_add_file_changes(shared.broker->conf, NULL, changes);
    has = json_array_size(changes) > 0;
    json_decref(changes);
    return has;
}

/* A wrong file raises reload_failed, and the previous content stays in force. */
static void reload_files(void)
{
    struct audit_author outer = audit_set_author((struct audit_author){ .from = "cluster" });

    (void)admin_reload_checked(shared.admin);
    (void)audit_set_author(outer);
}

static void take_over(unsigned long long revision, struct view text)
{
    struct buffer own = { 0 }, causes = { 0 };
    enum status   read = shared_settings_text(shared.broker, &own);

    shared.is_taking = true;
    if (read == ST_OK && view_eq(buffer_view(&own), text) && !shared.file_is_ahead) {
        if (has_edited_files(revision))
            reload_files();
        set_revision(revision);
    } else if (read != ST_OK && revision == 1) { /* it would be replaced without a copy */
        add_cause(&causes, "configs/cluster.hocon", status_text(read));
        report_unusable(revision, true, buffer_view(&causes));
    } else if (take_text(text, &causes) == ST_OK) {
        if (revision == 1 && buffer_len(&own) > 0)
            keep_unshared_file(buffer_view(&own));
        set_revision(revision);
        log_info(NULL, "settings_taken_over revision=%llu", revision);
    } else {
        bool guards_access = shared.file_is_ahead || read != ST_OK ||
                             conf_cluster_texts_differ(buffer_view(&own), text, access_keys, ARRAY_LEN(access_keys));

        report_unusable(revision, guards_access, buffer_view(&causes));
    }
    shared.is_taking = false;
    buffer_fini(&causes);
    buffer_fini(&own);
}

static void follow_newest(bool even_if_unusable)
{
    struct buffer      text;
    unsigned long long revision;

    if (!shared.admin || shared.is_taking)
        return;
    buffer_init(&text);
    (void)pthread_mutex_lock(&shared.lock);
    revision = shared.newest;
    if (revision > shared.revision)
        buffer_append_view(&text, buffer_view(&shared.text));
    (void)pthread_mutex_unlock(&shared.lock);
    if (revision > shared.revision && (even_if_unusable || revision != shared.unusable))
        take_over(revision, buffer_view(&text));
    buffer_fini(&text);
}

void shared_settings_follow(void)
{
    follow_newest(false);
}

void shared_settings_retry(void)
{
    if (shared.unusable > shared.revision)
        follow_newest(true);
}

void shared_settings_poll(void)
{
    if (clock_monotonic_ms() >= shared.retry_ms)
        shared_settings_retry();
}

static bool is_reloading(void)
{
    bool is;

    (void)pthread_mutex_lock(&shared.lock);
    is = shared.awake && shared.newest > shared.revision && shared.newest != shared.unusable &&
         clock_monotonic_ms() - shared.newest_ms < RELOAD_MS;
    (void)pthread_mutex_unlock(&shared.lock);
    return is;
}

void shared_settings_wait_in_force(void)
{
    for (uint64_t until_ms = clock_monotonic_ms() + RELOAD_MS; is_reloading() && clock_monotonic_ms() < until_ms;)
        (void)poll(NULL, 0, 1);
}

/* ---- for operators ---- */

void shared_settings_state(struct shared_settings_state *out)
{
    (void)pthread_mutex_lock(&shared.lock);
    *out = (struct shared_settings_state){ shared.revision, shared.newest, shared.unusable > shared.revision };
    (void)pthread_mutex_unlock(&shared.lock);
}

bool shared_settings_note(const struct broker *b, unsigned long long revision, struct buffer *note)
{
    char key[KEY_BYTES];

    return tables_get(b->state->tables, TABLES_CONFIG, make_key(key, "note", revision), note);
}

/* ---- life ---- */

/* The file may have been changed, or removed, while the node was down. */
static void tell_table(void)
{
    struct buffer own = { 0 };
    bool          is_read = shared_settings_text(shared.broker, &own) == ST_OK, same;

    (void)pthread_mutex_lock(&shared.lock);
    shared.revision = shared.newest;
    same = view_eq(buffer_view(&own), buffer_view(&shared.text));
    (void)pthread_mutex_unlock(&shared.lock);
    if (is_read && !same && commit(shared.broker->state->tables, shared.revision, buffer_view(&own), VIEW("")) == ST_OK)
        set_revision(shared.revision + 1);
    buffer_fini(&own);
}

/* A node that has bootstrapped the cluster may bring a cluster.hocon. Of several, the first to commit wins. */
static void share_first_file(void)
{
    const struct node_state     *node = shared.broker->state;
    struct shared_settings_state state;
    struct buffer                own = { 0 };
    size_t                       first_voters;

    shared_settings_state(&state);
    if (state.newest > 0)
        return;
    (void)membership_voters(node->membership, &first_voters); /* 0: this node has joined later */
    if (first_voters > 0 && shared_settings_text(shared.broker, &own) == ST_OK && buffer_len(&own) > 0)
        (void)commit(node->tables, 0, buffer_view(&own),
                     VIEW("")); /* after a failure, drift.h reports the difference */
    buffer_fini(&own);
}

static bool read_part_count(void *parts, struct view key, struct view value)
{
    uint64_t count = 0;

    (void)key;
    *(unsigned long *)parts = decimal_read(value, 9, &count) ? (unsigned long)count : 0;
    return true;
}

void shared_settings_after_restore(struct broker *b)
{
    unsigned long parts = 0;
    struct buffer text, own;
    bool          same;

    if (!backup_settings_pending(b->data_dir))
        return;
    buffer_init(&text);
    buffer_init(&own);
    tables_each(b->state->tables, TABLES_CONFIG, VIEW("revision\0"), NULL, read_part_count, &parts);
    gather(b->state->tables, parts, &text);
    same = shared_settings_text(b, &own) == ST_OK && view_eq(buffer_view(&own), buffer_view(&text));
    if (backup_settings_install(b->data_dir, buffer_view(&text)) == ST_OK && !same) {
        log_info(NULL, "settings_restored bytes=%zu", buffer_len(&text));
        broker_restart();
    }
    buffer_fini(&own);
    buffer_fini(&text);
}

void shared_settings_start(struct admin *a, struct broker *b)
{
    buffer_init(&shared.text);
    shared.admin = a;
    shared.broker = b;
    applied_files_set_choice(choose_stored_files);
    tables_watch(b->state->tables, TABLES_CONFIG, changed, b->state->tables);
    if (is_alone())
        tell_table();
    else
        share_first_file();
    (void)pthread_mutex_lock(&shared.lock);
    shared.awake = true;    /* first, so that a revision that arrives during the next call raises the signal */
    (void)pthread_mutex_unlock(&shared.lock);
    shared_settings_follow();
}

/* The settings that the node has may lack the cluster's authenticators, so it must not serve with them. */
enum status shared_settings_wait_until_usable(void)
{
    enum { LOOK_MS = 100 };

    while (shared.unusable > shared.revision) {
        if (shutdown_is_asked())
            return ST_CLOSED;
        health_set_waiting("it cannot use the settings of the cluster; its log says which");
        (void)poll(NULL, 0, LOOK_MS);
        shared_settings_poll();
        shared_settings_follow();
    }
    return ST_OK;
}

void shared_settings_stop(void)
{
    (void)pthread_mutex_lock(&shared.lock);
    shared.awake = false;
    shared.closed = true;
    buffer_fini(&shared.text);
    (void)pthread_mutex_unlock(&shared.lock);
    shared.admin = NULL;
    settings_in_force_forget();
}
