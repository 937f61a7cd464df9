/* conduit.c - see conduit.h. */
#include "bridge/delivery/conduit.h"

#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/queue/sink.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/backoff.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/os/thread_cache.h"
#include "broker/lib/base/os/timed_wait.h"
#include "broker/lib/base/random.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/client/server.h"
#include "conf/settings/features/bundles.h"
#include "conf/settings/secrets/secret_file.h"
#include "conf/settings/secrets/secret_reference.h"

enum {
    REST_MIN_MS = 500,
    LINGER_MS = 10,                /* a busy conduit keeps its thread while it waits for so long */
    REBUILD_FIRST_MS = 30000,
    REBUILD_MAX_MS = 600000,
    SETTINGS_REST_MS = 30000,
    ASKED_REST_MAX_MS = 600000,    /* whatever a server asks for */
    PACKED_INFLIGHT = 10000,       /* packs are made from one batch */
};

const char *const        conduit_roots[CONDUIT_ROLES] = { "connectors", "actions", "sources" };
static const char *const role_words[CONDUIT_ROLES] = { "connector", "action", "source" };

CONF_SECTION_SCHEMA(conduit_common, CONDUIT_COMMON)
CONF_SECTION_SCHEMA(conduit_options, CONDUIT_OPTIONS)

/* ---- settings ---- */

static const struct conf_value *value_at(const struct conf *conf, enum conduit_role role, const char *type,
                                         const char *name)
{
    const struct conf_value *root = role == CONDUIT_CONNECTOR ? conf->connectors
                                    : role == CONDUIT_ACTION  ? conf->actions
                                                              : conf->sources;

    return conf_value_get(conf_value_get(root, view_of(type)), view_of(name));
}

bool conduit_entry_is_enabled(const struct conf_value *entry)
{
    const struct conf_value *enable = conf_value_get(entry, VIEW("enable"));

    return !conf_value_is_scalar(enable) || (strcmp(enable->text, "false") != 0 && strcmp(enable->text, "off") != 0);
}

/* Equal texts mean equal settings, including the secrets that they refer to. */
static char *text_of(const struct conf *conf, const struct conf_value *own, const struct conf_value *server)
{
    struct buffer text;
    char         *s;

    buffer_init(&text);
    conf_value_print(own, &text, false);
    if (server)
        conf_value_print(server, &text, false);
    buffer_printf(&text, " %llu", (unsigned long long)(conf_secret_changes(own) + conf_secret_changes(server)));
    if (conf_bundle_changes_below(own) + conf_bundle_changes_below(server) > 0)
        buffer_printf(&text, " b%llu",
                      (unsigned long long)(conf_bundle_changes_below(own) + conf_bundle_changes_below(server)));
    buffer_printf(&text, " %llx %llx", (unsigned long long)conf_secret_files_digest(conf, own),
                  (unsigned long long)conf_secret_files_digest(conf, server));
    s = mem_strndup(buffer_view(&text));
    buffer_fini(&text);
    return s;
}

static bool read_sections(struct conduit *l, const struct conf_value *value, const char *type, struct buffer *why)
{
    const struct conf_value *server = value;
    conf_schema_fn          *parameters = l->role == CONDUIT_ACTION ? l->type->action : l->type->source;
    const struct conf_missing_guard *guard = conf_missing_guard_find(l->conf, CONF_GUARD_CONNECTORS, NULL);

    if (guard && strcmp(type, "disk_log") != 0) {
        buffer_printf(why, "%s: %s", guard->key, guard->message);
        return false;
    }
    if (conf_section_read(conduit_common_schema(), l->conf, value, &l->common, why) != ST_OK ||
        conf_section_read(conduit_options_schema(), l->conf, conduit_common(l)->resource_opts, &l->options, why) !=
            ST_OK)
        return false;
    if (l->role != CONDUIT_CONNECTOR) {
        const char *connector = conduit_common(l)->connector;

        server = value_at(l->conf, CONDUIT_CONNECTOR, l->type->name, connector);
        if (!parameters) {
            buffer_printf(why, "%s has no %s", type, conduit_roots[l->role]);
            return false;
        }
        if (!server && (*connector || !l->type->is_built_in)) {
            buffer_printf(why, "there is no connector %s:%s", l->type->name, connector);
            return false;
        }
        if (conf_section_read(parameters(), l->conf, l->type->is_built_in ? value : conduit_common(l)->parameters,
                              &l->parameters, why) != ST_OK)
            return false;
    }
    l->is_switched_off = !conduit_entry_is_enabled(server);
    l->text = text_of(l->conf, value, server == value ? NULL : server);
    return conf_section_read(l->type->server(), l->conf, server, &l->server, why) == ST_OK;
}

static void read_segment_settings(struct conduit *l)
{
    struct buffer text = { 0 };

    buffer_append_view(&text, view_of(l->text));
    l->writes_segments = l->type->segments->limits(&l->place, &l->segment_limits, &text);
    free(l->text);
    l->text = mem_strndup(buffer_view(&text));
    buffer_fini(&text);
}

static bool read_proxy(struct conduit *l, struct buffer *why)
{
    const struct conf_row *row = conf_schema_find(l->type->server(), VIEW("proxy"));
    const char            *url = row ? *(char *const *)(const void *)((const char *)l->server.settings + row->offset) : "";
    char                   error[120];

    if (proxy_parse(url, &l->place.proxy, error, sizeof(error)))
        return true;
    buffer_append_view(why, view_of(error));
    return false;
}

struct conduit *conduit_new(enum conduit_role role, const char *type, const char *name, const struct conf_value *value,
                            struct conf *conf, const char *node, struct buffer *why)
{
    const struct connector_type *t = connector_type_find(view_of(type));

    if (!t) {
        buffer_printf(why, "connector type %s is not in this build; the types are", type);
        for (size_t i = 0; connector_types[i]; i++)
            buffer_printf(why, "%s %s", i ? "," : "", connector_types[i]->name);
        return NULL;
    }
    return conduit_new_of_type(t, role, type, name, value, conf, node, why);
}

struct conduit *conduit_new_of_type(const struct connector_type *t, enum conduit_role role, const char *type,
                                    const char *name, const struct conf_value *value, struct conf *conf,
                                    const char *node, struct buffer *why)
{
    struct conduit *l = mem_zalloc(sizeof(*l));

    (void)pthread_mutex_init(&l->_lock, NULL);
    l->role = role;
    l->type = t;
    l->conf = conf_ref(conf);
    if (asprintf(&l->id, "%s:%s", type, name) < 0)
        abort();
    if (!read_sections(l, value, type, why)) {
        conduit_free(l);
        return NULL;
    }
    l->place = (struct connector_place){ .conf = l->conf,
                                         .id = l->id,
                                         .node = node,
                                         .server = l->server.settings,
                                         .parameters = l->parameters.settings,
                                         .is_source = role == CONDUIT_SOURCE,
                                         .inflight = conduit_options(l)->inflight_window,
                                         .timeout_ms = min_u64(conduit_options(l)->request_timeout, INT32_MAX),
                                         .stopping = &l->stopping };
    if (l->place.inflight == 0 && role == CONDUIT_ACTION && t->pack_time && t->pack_time(&l->place) > 0)
        l->place.inflight = max_u32(PACKED_INFLIGHT, conduit_options(l)->batch_size);
    else if (l->place.inflight == 0)
        l->place.inflight = max_u32(t->inflight, conduit_options(l)->batch_size);
    if (!read_proxy(l, why) || (t->validate && !t->validate(&l->place, why))) {
        conduit_free(l);
        return NULL;
    }
    if (role == CONDUIT_ACTION && t->segments)
        read_segment_settings(l);
    return l;
}

/* ---- status ---- */

static void set_state(struct conduit *l, enum conduit_state state, const char *reason)
{
    enum conduit_state before;

    (void)pthread_mutex_lock(&l->_lock);
    before = l->_state;
    l->_state = state;
    (void)snprintf(l->_reason, sizeof(l->_reason), "%s", reason);
    unicode_repair(l->_reason);
    (void)pthread_mutex_unlock(&l->_lock);
    if (before == state)
        return;
    if (l->role == CONDUIT_ACTION)
        sink_note_target(view_of(l->id), state != CONDUIT_DISCONNECTED);
    if (state == CONDUIT_CONNECTED)
        log_info(NULL, "integration_up %s=%s", role_words[l->role], l->id);
    else if (state == CONDUIT_DISCONNECTED)
        log_warn(NULL, "integration_down %s=%s reason=\"%s\"", role_words[l->role], l->id, reason);
}

enum conduit_state conduit_status(struct conduit *l, char *reason, size_t size)
{
    enum conduit_state state;

    (void)pthread_mutex_lock(&l->_lock);
    state = l->_state;
    (void)snprintf(reason, size, "%s", l->_reason);
    if (state == CONDUIT_CONNECTED && l->_stall[0]) {
        state = CONDUIT_DISCONNECTED;
        (void)snprintf(reason, size, "%s", l->_stall);
    } else if (state == CONDUIT_CONNECTED) {
        (void)snprintf(reason, size, "%s", l->_partial);
    }
    (void)pthread_mutex_unlock(&l->_lock);
    return state;
}

void conduit_set_stalled(struct conduit *l, const char *why)
{
    bool begins;

    (void)pthread_mutex_lock(&l->_lock);
    begins = why && !l->_stall[0];
    (void)snprintf(l->_stall, sizeof(l->_stall), "%s%.180s", why ? "stalled: " : "", why ? why : "");
    unicode_repair(l->_stall);
    (void)pthread_mutex_unlock(&l->_lock);
    if (begins)
        log_warn(NULL, "action_stalled action=%s reason=\"%s\"", l->id, why);
}

void conduit_set_partial_failure(struct conduit *l, const char *why)
{
    bool begins;

    (void)pthread_mutex_lock(&l->_lock);
    begins = why && !l->_partial[0];
    (void)snprintf(l->_partial, sizeof(l->_partial), "%s%.280s", why ? "records wait: " : "", why ? why : "");
    unicode_repair(l->_partial);
    (void)pthread_mutex_unlock(&l->_lock);
    if (begins)
        log_limited(LOG_WARN, NULL, "action_records_postponed action=%s reason=\"%s\"", l->id, why);
}

char *conduit_raise_alarm(enum conduit_role role, const char *id, const char *why)
{
    char *name = NULL;
    char  reason[400];

    if (asprintf(&name, "%s:%s", role_words[role], id) < 0)
        abort();
    (void)snprintf(reason, sizeof(reason), "%s", why);
    unicode_repair(reason);
    (void)alarm_activate(name, json_pack("{s:s, s:s}", "resource_id", name, "reason", "resource_down"),
                         "resource down: %s", reason);
    return name;
}

/* At every failure: an operator, or the end of an alarm about settings, may have ended the alarm meanwhile. */
static void raise_alarm(struct conduit *l, const char *why)
{
    free(l->_alarm);
    l->_alarm = conduit_raise_alarm(l->role, l->id, why);
}

static void clear_alarm(struct conduit *l)
{
    if (l->_alarm)
        (void)alarm_deactivate(l->_alarm);
    free(l->_alarm);
    l->_alarm = NULL;
}

const char *conduit_state_word(enum conduit_state state)
{
    static const char *const words[] = { "connecting", "connected", "disconnected" };

    return words[state];
}

/* ---- waiting ---- */

bool conduit_wait(struct conduit *l, uint64_t until_ms)
{
    struct mailbox *m = l->mailbox;
    uint64_t        now_ms = clock_monotonic_ms();
    struct pollfd   fd = { .fd = m->event_fd, .events = POLLIN };

    if (mailbox_may_sleep(m)) {
        if (until_ms > now_ms)    /* who stops us has woken us once; what else we wait for wakes us, too */
            (void)poll(&fd, 1, (int)min_u64(until_ms - now_ms, 60000));
        mailbox_woken(m);
        mailbox_clear_event(m);
    }
    return mailbox_drain(m, l) > 0;
}

/* ---- the link ---- */

static void close_handle(struct conduit *l)
{
    if (l->handle)
        l->type->close(l->handle);
    l->handle = NULL;
    l->_rejected_ms = 0;
}

static bool is_ready(const struct conduit *l)
{
    return !l->type->is_ready || l->type->is_ready(l->handle);
}

void conduit_worked(struct conduit *l)
{
    l->_next_ms = 0;
    l->_checked_ms = clock_monotonic_ms();
    if (!is_ready(l))
        return;
    l->_failures = 0;
    clear_alarm(l);
    set_state(l, CONDUIT_CONNECTED, "");
}

void conduit_pause(struct conduit *l, uint64_t ms)
{
    conduit_worked(l);
    l->_next_ms = clock_monotonic_ms() + min_u64(ms, ASKED_REST_MAX_MS);
}

void conduit_reconnect(struct conduit *l, uint64_t ms)
{
    close_handle(l);
    l->_next_ms = clock_monotonic_ms() + ms;
}

void conduit_note_progress(struct conduit *l)
{
    l->_rejected_ms = 0;
    l->_rebuilds = l->_failures = 0;
}

void conduit_note_rejection(struct conduit *l, bool has_flights)
{
    uint64_t now_ms = clock_monotonic_ms();

    assert(l->handle);
    if (l->_rejected_ms == 0)
        l->_rejected_ms = now_ms;
    if (now_ms - l->_rejected_ms < backoff_ms(l->_rebuilds + (has_flights ? 2 : 0), REBUILD_FIRST_MS, REBUILD_MAX_MS))
        return;
    log_warn(NULL, "action_client_rebuilt action=%s failing_s=%llu", l->id,
             (unsigned long long)(now_ms - l->_rejected_ms) / 1000);
    l->_rebuilds++;
    close_handle(l);
}

/* Of the open() or check() that has just failed on this thread. */
static _Thread_local uint64_t asked_rest_ms;

void conduit_note_retry_after(uint64_t ms)
{
    asked_rest_ms = ms;
}

static uint64_t rest_ms(unsigned failures, uint64_t max_ms)
{
    return backoff_jitter_ms(backoff_ms(failures, REST_MIN_MS, max_ms));
}

void conduit_failed(struct conduit *l, bool lost, uint64_t wait_ms, const char *why)
{
    set_state(l, CONDUIT_DISCONNECTED, why);
    if (l->_failures > 0)    /* a single reconnect is no outage */
        raise_alarm(l, why);
    wait_ms = max_u64(wait_ms, asked_rest_ms);
    asked_rest_ms = 0;
    if (lost)
        close_handle(l);    /* after the report, because closing may wait for the server */
    l->_next_ms = clock_monotonic_ms() + (wait_ms ? min_u64(wait_ms, ASKED_REST_MAX_MS)
                                                  : rest_ms(l->_failures, conduit_options(l)->max_reconnect_interval));
    l->_failures++;
    l->_open_failed = false;
}

bool conduit_up(struct conduit *l)
{
    char        error[200] = "";
    enum status st;

    if (l->is_switched_off) {
        (void)snprintf(error, sizeof(error), "the connector %s is disabled", conduit_common(l)->connector);
        set_state(l, CONDUIT_DISCONNECTED, error);
        l->_next_ms = UINT64_MAX;
        return false;
    }
    if (clock_monotonic_ms() < l->_next_ms && !atomic_exchange(&l->_hurry, false))
        return false;
    if (l->handle)
        return true;
    st = l->type->open(&l->place, &l->handle, error, sizeof(error));
    if (st == ST_OK) {    /* what follows tells whether it works: until then the back-off goes on */
        l->_checked_ms = clock_monotonic_ms();
        if (is_ready(l) && l->_rebuilds == 0)
            set_state(l, CONDUIT_CONNECTED, "");
        if (is_ready(l) && l->_open_failed)
            clear_alarm(l);
        return true;
    }
    l->handle = NULL;
    if (atomic_load(&l->stopping))
        return false;
    conduit_failed(l, true, st == ST_INVALID ? SETTINGS_REST_MS : 0, error);
    l->_open_failed = true;
    raise_alarm(l, error);
    return false;
}

void conduit_hurry(struct conduit *l)
{
    atomic_store(&l->_hurry, true);
    if (l->mailbox)
        mailbox_wake(l->mailbox);
}

uint64_t conduit_retry_ms(const struct conduit *l)
{
    return atomic_load(&l->stopping) ? 0 : min_u64(l->_next_ms, clock_monotonic_ms() + 1000);
}

uint64_t conduit_check_due_ms(const struct conduit *l)
{
    return l->_checked_ms + (l->type->poll_ms ? 0 : conduit_options(l)->health_check_interval);
}

void conduit_check(struct conduit *l)
{
    char error[200] = "";

    if (!l->handle || clock_monotonic_ms() < conduit_check_due_ms(l))
        return;
    l->_checked_ms = clock_monotonic_ms();
    if (l->type->check(l->handle, error, sizeof(error)))
        conduit_worked(l);
    else
        conduit_failed(l, true, 0, error);
}

uint64_t conduit_watch(struct conduit *l)
{
    if (atomic_load(&l->stopping))
        return TASK_ENDED;
    if (conduit_up(l))
        conduit_check(l);
    return clock_monotonic_ms() + 1000;
}

enum status conduit_probe(struct conduit *l, const atomic_bool *given_up, char *error, size_t size)
{
    enum status st;

    l->place.stopping = given_up;
    server_wait_unless(given_up);
    st = l->type->open(&l->place, &l->handle, error, size);
    if (st == ST_OK && l->type->test)
        st = l->type->test(l->handle, error, size);
    else if (st == ST_OK && l->type->check(l->handle, error, size))
        (void)snprintf(error, size,
                       "The broker has connected with these settings. No record was sent or received, so the right to "
                       "do that is not checked.");
    else if (st == ST_OK || st == ST_IN_DOUBT)
        st = ST_IO;
    close_handle(l);
    server_wait_unless(NULL);
    unicode_repair(error);
    return st;
}

/* ---- mailboxes ---- */

/* Kept until the end: who posted the last letter may still be about to wake its reader. */
struct kept_mailbox {
    struct mailbox       mailbox;    /* first */
    struct kept_mailbox *next;
};
static struct kept_mailbox *free_mailboxes;    /* main thread */

static struct mailbox *take_mailbox(void)
{
    struct kept_mailbox *m = free_mailboxes;

    if (m) {
        free_mailboxes = m->next;
        return &m->mailbox;
    }
    m = mem_zalloc(sizeof(*m));
    if (mailbox_init(&m->mailbox))
        return &m->mailbox;
    free(m);
    return NULL;
}

static void give_mailbox_back(struct conduit *l)
{
    struct kept_mailbox *m = CONTAINER_OF(l->mailbox, struct kept_mailbox, mailbox);

    l->mailbox = NULL;
    m->next = free_mailboxes;
    free_mailboxes = m;
}

void conduits_end(void)
{
    scheduler_end();
    thread_cache_end();
    while (free_mailboxes) {
        struct kept_mailbox *m = free_mailboxes;

        free_mailboxes = m->next;
        mailbox_fini(&m->mailbox);
        free(m);
    }
}

/* ---- steps ---- */

/* Until it has to wait, or has ended. */
static uint64_t run_steps(struct conduit *l)
{
    bool     is_busy = conduit_wait(l, 0);
    uint64_t until_ms;

    while ((until_ms = l->_step(l)) != TASK_ENDED) {
        if (until_ms == 0 || atomic_load(&l->stopping))
            continue;
        if (!is_busy && mailbox_may_sleep(l->mailbox))
            break;
        is_busy = conduit_wait(l, min_u64(until_ms, clock_monotonic_ms() + LINGER_MS));
    }
    return until_ms;
}

static uint64_t run_task(struct task *t)
{
    struct conduit *l = CONTAINER_OF(t, struct conduit, _task);
    char            name[16];
    uint64_t        until_ms;

    (void)snprintf(name, sizeof(name), "%.15s", l->id);
    (void)pthread_setname_np(pthread_self(), name);
    server_wait_unless(&l->stopping);
    until_ms = run_steps(l);
    if (until_ms == TASK_ENDED) {
        clear_alarm(l);
        close_handle(l);
        (void)sem_post(&l->_ended);    /* it may be freed from here on */
    }
    server_wait_unless(NULL);
    asked_rest_ms = 0;
    return until_ms;
}

static void *run_source(void *task)
{
    (void)run_task(task);    /* its only step */
    return NULL;
}

bool conduit_start(struct conduit *l, conduit_step_fn *step, void *owner)
{
    l->_step = step;
    l->owner = owner;
    l->mailbox = take_mailbox();
    if (!l->mailbox)
        return false;
    l->_task = (struct task){ .fd = l->mailbox->event_fd, .run = run_task };
    (void)sem_init(&l->_ended, 0, 0);
    if (l->role == CONDUIT_SOURCE ? thread_start(&l->_thread, l->id, run_source, &l->_task) : scheduler_add(&l->_task))
        return true;
    give_mailbox_back(l);
    return false;
}

void conduit_tell_to_stop(struct conduit *l)
{
    atomic_store(&l->stopping, true);
    if (l->mailbox)
        mailbox_wake(l->mailbox);
}

bool conduit_join(struct conduit *l, uint64_t deadline_ms)
{
    struct timespec at = clock_deadline_at(CLOCK_MONOTONIC, deadline_ms);

    if (!l->mailbox)
        return true;
    if (!(l->role == CONDUIT_SOURCE ? wait_for_thread(l->_thread, &at) : wait_for_semaphore(&l->_ended, &at)))
        return false;
    give_mailbox_back(l);
    return true;
}

void conduit_free(struct conduit *l)
{
    if (!l)
        return;
    conduit_tell_to_stop(l);
    while (!conduit_join(l, clock_monotonic_ms() + 60000)) {}
    conf_section_free(&l->common);
    conf_section_free(&l->options);
    conf_section_free(&l->server);
    conf_section_free(&l->parameters);
    (void)pthread_mutex_destroy(&l->_lock);
    conf_unref(l->conf);
    free(l->text);
    free(l->id);
    free(l);
}
