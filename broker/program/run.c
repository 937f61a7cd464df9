/* run.c - starts the node's parts in order, handles signals, and stops the parts again. */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include "bridge/azure/key_vault.h"
#include "bridge/fleet/fleet.h"
#include "broker/admin/admin.h"
#include "broker/admin/settings/emqx_data.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/admin/settings/start_summary.h"
#include "broker/admin/streams/collection_alarms.h"
#include "broker/admin/streams/declared_collections.h"
#include "broker/admin/streams/replay.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/node/health.h"
#include "broker/core/peers/node_departure.h"
#include "broker/core/session/restored_commands.h"
#include "broker/core/transport/tls_watch.h"
#include "broker/ctl/ctl.h"
#include "broker/edge/edge.h"
#include "broker/feature/banned.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/base/shutdown.h"
#include "broker/lib/base/version.h"
#include "broker/program/commands.h"
#include "broker/program/controls.h"
#include "broker/program/large_features.h"
#include "broker/program/logging.h"
#include "broker/program/options.h"
#include "broker/store/node_state.h"
#include "conf/settings/changes/stored_files.h"
#include "conf/settings/features/proxy_setting.h"

#define DRAIN_MS 5000u

static char **own_argv;    /* for a restart in place */

/* Every client is a descriptor. */
static void raise_descriptor_limit(void)
{
    struct rlimit limit;

    if (getrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur < limit.rlim_max) {
        limit.rlim_cur = limit.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &limit);
    }
}

static void wait_for_the_end(struct broker *b, const sigset_t *signals)
{
    for (uint64_t polled_ms = clock_monotonic_ms();;) {
        int sig = sigtimedwait(signals, NULL, &(struct timespec){ .tv_sec = TLS_WATCH_POLL_MS / 1000 });

        if (clock_monotonic_ms() - polled_ms >= TLS_WATCH_POLL_MS) {
            polled_ms = clock_monotonic_ms();
            large_features_run(PHASE_POLL, b);
        }
        if (sig == SIGHUP) {
            controls_reload_on_signal(b);
        } else if (sig == SIGUSR1) {
            admin_on_signal(controls_admin(b));
        } else if (sig == SIGTERM || sig == SIGINT) {
            log_info(NULL, "stopping signal=%s", strsignal(sig));
            health_set_stopping();
            if (!broker_is_to_restart())
                departure_before_stop(b);    /* a second signal cuts it short */
            shutdown_begin();
            return;
        }
        controls_follow_enrolment(b);
    }
}

/* The cluster's authenticators and rules apply before any listener, source or link brings a message. */
static enum status serve_with_shared_settings(struct broker *b)
{
    enum status st;

    shared_settings_start(controls_admin(b), b);
    st = shared_settings_wait_until_usable();
    if (st == ST_OK) {
        controls_follow_enrolment(b);
        declared_collections_start(b);
        st = broker_serve(b);
    }
    if (st != ST_OK)
        shared_settings_stop();
    return st;
}

/* A member of a cluster may wait for the others without limit, so it answers probes and `ctl` meanwhile. */
static enum status start_broker(struct broker *b)
{
    enum status st = emqx_data_check(b->conf) && banned_file_check(b->conf) ? broker_claim_data_dir(b) : ST_INVALID;

    if (st != ST_OK)
        return st;
    (void)!stored_files_unpack_in(b->data_dir); /* a reader that lacks its file raises an alarm */
    if (node_state_expects_peers(b->data_dir, b->conf)) {
        admin_listen(controls_admin(b));
        edge_notify("READY=1");    /* else `systemctl start` would wait for the other nodes too */
    }
    replays_start();
    collection_alarms_start();
    hook_add_members_awaited(inspect_note_starting_nodes);
    st = broker_start(b);
    if (st == ST_OK)
        st = serve_with_shared_settings(b);
    if (st != ST_OK)
        controls_stop(b);
    return st;
}

/* Returns the exit code, unless the process restarts in place. */
static int end_run(enum status st, const sigset_t *signals)
{
    log_close();
    if (broker_is_to_restart() || (st != ST_OK && fleet_start_failed())) {
        while (sigtimedwait(signals, NULL, &(struct timespec){ 0 }) > 0) {}    /* what is pending outlives execv() */
        (void)execv("/proc/self/exe", own_argv);
        (void)fprintf(stderr, "mainspring: cannot restart: %s\n", strerror(errno));
        return 1;
    }
    return fleet_exit_code(st == ST_OK ? 0 : 1);
}

int program_run(const struct options *o)
{
    struct conf_source source = options_source(o);
    struct conf_report report;
    struct conf       *conf = NULL;
    struct broker     *b;
    sigset_t           signals;
    enum status        st;

    (void)signal(SIGPIPE, SIG_IGN);
    (void)sigemptyset(&signals);
    fleet_launch(&source);
    key_vault_start();
    conf_report_init(&report);
    st = conf_load(&source, &conf, &report);
    key_vault_end_start();
    conf_report_print(&report, stderr);
    conf_report_fini(&report);
    if (st != ST_OK) {
        (void)fprintf(stderr, "mainspring: the configuration cannot be used: %s\n", status_text(st));
        return end_run(st, &signals);
    }
    logging_configure(conf);
    proxy_set_for_node(conf);
    raise_descriptor_limit();
    hash_seed_init();

    /* Signals are taken here; threads inherit the mask. */
    (void)sigaddset(&signals, SIGTERM);
    (void)sigaddset(&signals, SIGINT);
    (void)sigaddset(&signals, SIGHUP);
    (void)sigaddset(&signals, SIGUSR1);
    (void)pthread_sigmask(SIG_BLOCK, &signals, NULL);

    controls_keep_first_settings(conf);
    b = broker_new(conf, &source);
    hook_add_store_ready(restored_commands_start);
    large_features_run(PHASE_START, b);
    st = start_broker(b);
    if (st == ST_OK) {
        log_info(NULL, "started version=%s workers=%u node=%s data=%s commit=%s", broker_version, b->worker_count,
                 b->node_name, b->data_dir, broker_commit);
        (void)fprintf(stderr, "mainspring %s is started\n", broker_version);
        large_features_run(PHASE_OPEN, b);
        wait_for_the_end(b, &signals);
        large_features_run(PHASE_CLOSE, b);
    } else if (shutdown_is_asked()) {
        (void)fprintf(stderr, "mainspring: stopped before it had started\n");
        st = ST_OK;
    } else {
        start_summary_print_failure(st);
    }
    large_features_run(PHASE_FINISH, b);
    broker_stop(b, DRAIN_MS);
    if (disk_has_failed()) /* the threads of the store still run, so nothing is freed */
        _exit(end_run(st, &signals));
    large_features_run(PHASE_STOP, b);
    broker_free(b);
    large_features_run(PHASE_RELEASE, NULL);
    controls_free();
    return end_run(st, &signals);
}

/* Scripts go on after `emqx start`. A restart in place runs in the foreground of the process that it has. */
int program_run_in_background(const struct options *o)
{
    static char foreground[] = "foreground";
    char       *dir = options_data_dir(o);
    int         code = dir ? ctl_fork_node(dir) : 1;

    free(dir);
    own_argv[1] = foreground;
    return code == CTL_IS_THE_NODE ? program_run(o) : code;
}

void program_keep_arguments(char **argv)
{
    own_argv = argv;
}
