/* launch.c - see launch.h. */
#include "bridge/fleet/gateway/launch.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>
#include <sys/auxv.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "bridge/federation/routing/policy.h"
#include "bridge/fleet/fleet.h"
#include "bridge/fleet/gateway/attempt.h"
#include "bridge/fleet/gateway/repair.h"
#include "bridge/fleet/gateway/stack.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/version.h"
#include "broker/lib/client/server.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/kept_format.h"
#include "conf/settings/features/managed.h"
#include "conf/settings/nanomq/nanomq.h"

#define SLOT_VARIABLE  "MAINSPRING_SLOT_VERSION"
#define TRIAL_VARIABLE "MAINSPRING_UPDATE_TRIAL"

enum {
    EXIT_PASSED = 90,
    EXIT_STOPPED = 91,
    EXIT_FAILED = 92,
    STOP_MS = 30000,
    CHECK_MS = 60000,
    CHECK_OUTPUT_MAX = 256 * KIB,
    VARIABLE_SIZE = FILE_PATH_MAX + 32,
};

static struct {
    char **argv;
    void (*notify)(const char *state);
    char        data_dir[FILE_PATH_MAX];      /* "": fleet_launch() has not run */
    char        conf_variable[VARIABLE_SIZE]; /* a slot has no nanomq.conf beside it */
    bool        is_bundle_trial;
    atomic_int  trial_exit_code; /* 0: the update's trial goes on */
} program;

void fleet_note_program(char **argv, void (*notify)(const char *state))
{
    program.argv = argv;
    program.notify = notify;
}

const char *fleet_running_version(void)
{
    const char *slot = getenv(SLOT_VARIABLE);

    return slot && fleet_version_is_valid(slot) ? slot : broker_version;
}

bool fleet_is_update_trial(void)
{
    return getenv(TRIAL_VARIABLE) != NULL;
}

bool fleet_is_bundle_trial(void)
{
    return program.is_bundle_trial;
}

bool fleet_program_is_unmanaged(void)
{
    char path[FILE_PATH_MAX] = "";

    if (getenv(SLOT_VARIABLE))
        return true;
    if (getauxval(AT_BASE) != 0 || readlink("/proc/self/exe", path, sizeof(path) - 1) <= 0)
        return false;
    return (strncmp(path, "/usr/", 5) != 0 || strncmp(path, "/usr/local/", 11) == 0) && getpid() != 1 &&
           !getenv("container") && !getenv("KUBERNETES_SERVICE_HOST") && access("/.dockerenv", F_OK) != 0 &&
           access("/run/.containerenv", F_OK) != 0;
}

/* ---- environments ---- */

static size_t count_items(char *const *list)
{
    size_t count = 0;

    while (list[count])
        count++;
    return count;
}

static bool is_changed(const char *variable, const char *const *changes)
{
    size_t len = strcspn(variable, "=");

    for (; *changes; changes++) {
        if (strcspn(*changes, "=") == len && strncmp(*changes, variable, len) == 0)
            return true;
    }
    return false;
}

/* Each change is NAME=VALUE, or NAME to remove it. The caller frees the array alone. */
static char **environment_with(const char *const *changes)
{
    char **list =
        mem_zalloc((count_items(environ) + count_items((char *const *)(uintptr_t)changes) + 1) * sizeof(char *));
    size_t count = 0;

    for (char **variable = environ; *variable; variable++) {
        if (!is_changed(*variable, changes))
            list[count++] = *variable;
    }
    for (; *changes; changes++) {
        if (strchr(*changes, '='))
            list[count++] = (char *)(uintptr_t)*changes;
    }
    return list;
}

/* ---- `check` ---- */

/* The verb is among the first two words, or there is none. */
static char **check_arguments(void)
{
    static char check[] = "check";
    size_t      count = count_items(program.argv), verb = 0;
    size_t      kept = count > 1 && program.argv[1][0] != '-' ? 2 : 1; /* `edge` or `nanomq` stays before a new verb */
    char      **arguments = mem_zalloc((count + 2) * sizeof(char *));

    for (size_t i = min_size(count - 1, 2); i > 0; i--) {
        const char *word = program.argv[i];

        if (strcmp(word, "start") == 0 || strcmp(word, "restart") == 0 || strcmp(word, "foreground") == 0 ||
            strcmp(word, "console") == 0)
            verb = i;
    }
    memcpy(arguments, program.argv, count * sizeof(char *));
    if (verb == 0)
        memcpy(arguments + kept + 1, program.argv + kept, (count - kept) * sizeof(char *));
    arguments[verb ? verb : kept] = check;
    return arguments;
}

/* Returns 0 or an errno. */
static int spawn_check(const char *path, const char *variable, int output, pid_t *pid)
{
    const char *const          changes[] = { "NOTIFY_SOCKET", program.conf_variable, variable, NULL };
    char                     **environment = environment_with(changes), **arguments = check_arguments();
    posix_spawn_file_actions_t files;
    posix_spawnattr_t          attributes;
    sigset_t                   none;
    int                        error;

    (void)sigemptyset(&none);
    (void)posix_spawn_file_actions_init(&files);
    (void)posix_spawn_file_actions_adddup2(&files, output, STDOUT_FILENO);
    (void)posix_spawn_file_actions_adddup2(&files, output, STDERR_FILENO);
    (void)posix_spawn_file_actions_addclosefrom_np(&files, STDERR_FILENO + 1);
    (void)posix_spawnattr_init(&attributes);
    (void)posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK);
    (void)posix_spawnattr_setsigmask(&attributes, &none);
    error = posix_spawn(pid, path, &files, &attributes, arguments, environment);
    (void)posix_spawnattr_destroy(&attributes);
    (void)posix_spawn_file_actions_destroy(&files);
    free(arguments);
    free(environment);
    return error;
}

/* Returns the wait status. A program that closes its output and goes on is ended like one that hangs. */
static int collect_check(pid_t pid, int output, struct buffer *text)
{
    uint64_t deadline_ms = clock_monotonic_ms() + CHECK_MS;
    ssize_t  len = 1;
    int      status = 0;

    while (len > 0 && buffer_len(text) < CHECK_OUTPUT_MAX && server_wait(output, POLLIN, deadline_ms)) {
        len = read(output, buffer_reserve(text, KIB), KIB);
        buffer_commit(text, len > 0 ? (size_t)len : 0);
    }
    while (waitpid(pid, &status, WNOHANG) == 0) {
        if (len > 0 || clock_monotonic_ms() >= deadline_ms || server_is_given_up())
            (void)kill(pid, SIGKILL);
        (void)usleep(2000);
    }
    return status;
}

static void describe_end(int status, char *to, size_t size)
{
    if (WIFSIGNALED(status))
        (void)snprintf(to, size, "signal %d", WTERMSIG(status));
    else
        (void)snprintf(to, size, "exit code %d", WEXITSTATUS(status));
}

/* A line is "error FILE:LINE KEY: MESSAGE". A bundle changes FILE and LINE, so only the rest is compared. */
static bool has_error(struct view output, struct view line)
{
    const char *colon = memmem(line.p, line.len, ": ", 2);
    const char *key = colon ? memrchr(line.p, ' ', (size_t)(colon - line.p)) : nullptr;

    while (key && output.len > 0) {
        struct view other = { output.p, view_find(output, '\n') }, fault = view_skip(line, (size_t)(key - line.p));

        if (view_starts_with(other, VIEW("error ")) && other.len >= fault.len &&
            view_eq(view_skip(other, other.len - fault.len), fault))
            return true;
        output = view_skip(output, min_size(other.len + 1, output.len));
    }
    return false;
}

/* `earlier` is the output of a check whose errors are passed over. */
static bool judge_check(int status, struct view output, struct view earlier, char reason[static FLEET_REASON_SIZE])
{
    bool has_old_errors = false,
         is_complete = output.len < CHECK_OUTPUT_MAX && WIFEXITED(status) && WEXITSTATUS(status) == 1;
    char end[32];

    if (WIFEXITED(status) && WEXITSTATUS(status) == 0)
        return true;
    while (output.len > 0) {
        struct view line = { output.p, view_find(output, '\n') };

        if (view_starts_with(line, VIEW("error ")) && !has_error(earlier, line))
            return fleet_fail(reason, "`check` says: %.*s", VIEW_ARG(line));
        has_old_errors |= view_starts_with(line, VIEW("error "));
        output = view_skip(output, min_size(line.len + 1, output.len));
    }
    if (has_old_errors && is_complete)
        return true;
    describe_end(status, end, sizeof(end));
    return fleet_fail(reason, "`check` has ended with %s", end);
}

/* Returns 0, or the errno for which the program cannot be run. */
static int run_check(const char *path, const char *variable, struct buffer *output, int *status)
{
    int   ends[2], error;
    pid_t pid = 0;

    if (pipe2(ends, O_CLOEXEC) != 0)
        return errno;
    error = spawn_check(path, variable, ends[1], &pid);
    (void)close(ends[1]);
    if (!error)
        *status = collect_check(pid, ends[0], output);
    (void)close(ends[0]);
    return error;
}

bool fleet_run_check(const char *path, const char *variable, char reason[static FLEET_REASON_SIZE])
{
    struct buffer output = { 0 }, earlier = { 0 };
    int           status = 0, error = run_check(path, variable, &output, &status);
    bool          is_good;

    if (!error && status != 0 && variable && strcmp(variable, CONF_TRIAL_VARIABLE) == 0)
        error = run_check(path, nullptr, &earlier, &(int){ 0 });
    is_good = error ? fleet_fail(reason, "the program cannot be run: %s", strerror(error))
                    : judge_check(status, buffer_view(&output), buffer_view(&earlier), reason);
    buffer_fini(&earlier);
    buffer_fini(&output);
    return is_good;
}

/* ---- slots ---- */

struct slot {
    struct fleet_path path;
    char              variable[64];
};

/* `release` has sha256 and version. A file of another user's is not run, or whoever can write the data folder could become root. */
static bool find_slot(const json_t *release, struct slot *out)
{
    struct stat file;

    out->path = fleet_download_path(program.data_dir, FLEET_UPDATE, json_text_at(release, "sha256"));
    (void)snprintf(out->variable, sizeof(out->variable), SLOT_VARIABLE "=%.31s", json_text_at(release, "version"));
    return pki_is_hash(json_text_at(release, "sha256")) && stat(out->path.text, &file) == 0 && file.st_uid == geteuid();
}

/* Returns only if there is none, or it cannot be run. A package may have brought a newer program meanwhile, so an older slot
 * is entered only after the trial of a revert. */
static void enter_active_slot(const json_t *attempt, bool has_passed)
{
    const json_t *active = json_object_get(attempt, "active");
    struct slot   slot;
    char        **environment;

    if (!has_passed && fleet_version_compare(json_text_at(active, "version"), fleet_running_version()) <= 0)
        return;
    errno = EPERM;
    if (find_slot(active, &slot)) {
        environment = environment_with((const char *const[]){ slot.variable, program.conf_variable, NULL });
        (void)execve(slot.path.text, program.argv, environment);
        free(environment);
    }
    (void)fprintf(stderr, "mainspring: cannot run the update in %s: %s; version %s runs instead\n", slot.path.text,
                  strerror(errno), fleet_running_version());
}

/* ---- the trial of an update, in the old program ---- */

/* systemd listens only to this process. */
static pid_t start_child(const json_t *attempt, const struct slot *slot)
{
    char     level[80];
    char   **environment;
    pid_t    parent = getpid(), child;
    sigset_t none;

    (void)snprintf(level, sizeof(level), FLEET_LEVEL_VARIABLE "=%" PRIu64, fleet_number(attempt, "feature_level"));
    environment = environment_with((const char *const[]){ slot->variable, (TRIAL_VARIABLE "=1"), level, "NOTIFY_SOCKET",
                                                          "WATCHDOG_USEC", program.conf_variable, NULL });
    (void)sigemptyset(&none);
    child = fork();
    if (child == 0) {
        if (prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && getppid() == parent && sigprocmask(SIG_SETMASK, &none, NULL) == 0)
            (void)execve(slot->path.text, program.argv, environment);
        _exit(127);
    }
    free(environment);
    return child;
}

struct trial_end {
    int  status;
    bool is_late, is_stopped;
};

static struct trial_end watch_child(pid_t child, const sigset_t *signals, uint64_t period_ms)
{
    uint64_t         deadline_ms = clock_monotonic_ms() + period_ms;
    struct trial_end end = { .status = 0 };

    program.notify("READY=1");
    while (waitpid(child, &end.status, WNOHANG) == 0) {
        int  number = sigtimedwait(signals, NULL, &(struct timespec){ .tv_nsec = 250000000 });
        bool was_ending = end.is_late || end.is_stopped, is_over = clock_monotonic_ms() >= deadline_ms;

        program.notify("WATCHDOG=1");
        end.is_stopped |= number == SIGTERM || number == SIGINT;
        end.is_late |= is_over && !was_ending;
        if (!was_ending && (end.is_late || end.is_stopped)) {
            (void)kill(child, SIGTERM);
            deadline_ms = clock_monotonic_ms() + STOP_MS;
        } else if (is_over || number == SIGHUP) {
            (void)kill(child, is_over ? SIGKILL : SIGHUP);
        }
    }
    end.is_stopped |= !end.is_late && WIFEXITED(end.status) && WEXITSTATUS(end.status) == EXIT_STOPPED;
    return end;
}

static void note_result(json_t *attempt, const struct trial_end *end)
{
    char how[32], reason[FLEET_REASON_SIZE];

    if (WIFEXITED(end->status) && WEXITSTATUS(end->status) == EXIT_PASSED) {
        (void)json_object_set_new(attempt, "active", json_pack("{s:s, s:s, s:O*}", "sha256", json_text_at(attempt, "sha256"), "version",
                                                               json_text_at(attempt, "version"), "previous", json_object_get(attempt, "previous")));
        fleet_attempt_clear(attempt);
    } else if (WIFEXITED(end->status) && WEXITSTATUS(end->status) == EXIT_FAILED) {
        json_t *stored = fleet_attempt_read(program.data_dir, FLEET_UPDATE);

        fleet_attempt_fail(attempt,
                           *json_text_at(stored, "reason") ? json_text_at(stored, "reason")
                                                           : "the new program has failed its trial",
                           false);
        json_decref(stored);
    } else if (end->is_stopped) {
        fleet_attempt_fail(attempt, FLEET_CUT_OFF, true);
    } else if (end->is_late) {
        fleet_attempt_fail(attempt,
                           "the new program has not stayed connected, with its listeners open, within the trial period",
                           true);
    } else {
        describe_end(end->status, how, sizeof(how));
        (void)snprintf(reason, sizeof(reason), "the new program has ended with %s", how);
        fleet_attempt_fail(attempt, reason, false);
    }
}

/* If the result cannot be stored, the trial counts as cut off, and the old program goes on. True: it has passed. */
static bool run_update_trial(json_t *attempt)
{
    struct trial_end end = { .status = W_EXITCODE(127, 0) };
    struct slot      slot;
    sigset_t         signals, before;
    pid_t            child;

    (void)sigemptyset(&signals);
    (void)sigaddset(&signals, SIGTERM);
    (void)sigaddset(&signals, SIGINT);
    (void)sigaddset(&signals, SIGHUP);
    (void)sigaddset(&signals, SIGCHLD);
    (void)pthread_sigmask(SIG_BLOCK, &signals, &before);
    child = find_slot(attempt, &slot) ? start_child(attempt, &slot) : -1;
    if (child > 0)
        end = watch_child(child, &signals, fleet_number(attempt, "period_ms"));
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    note_result(attempt, &end);
    if (!fleet_attempt_write(program.data_dir, FLEET_UPDATE, attempt))
        (void)json_object_clear(attempt);
    if (end.is_stopped)
        _exit(0);
    program.notify("RELOADING=1");
    return json_object_get(attempt, "active") && !fleet_attempt_has_failed(attempt);
}

/* True: this process has restarted in place for the attempt's trial. That holds only once. */
static bool take_up_trial(enum fleet_kind kind, json_t *attempt)
{
    if (!fleet_text_is(attempt, "state", "trial") || fleet_number(attempt, "pid") != (uint64_t)getpid())
        return false;
    (void)json_object_del(attempt, "pid");
    return fleet_attempt_write(program.data_dir, kind, attempt);
}

static void prepare_bundles(void)
{
    json_t *attempt = fleet_attempt_read(program.data_dir, FLEET_BUNDLE),
           *state = fleet_stack_read(program.data_dir, NULL);

    program.is_bundle_trial = take_up_trial(FLEET_BUNDLE, attempt);
    conf_managed_use_trial(program.is_bundle_trial);
    if (program.is_bundle_trial)
        fed_policies_keep(json_object_get(attempt, "links"));
    (void)!fleet_stack_unpack_files(program.data_dir, state); /* the settings name a file that is missing */
    json_decref(attempt);
    json_decref(state);
}

/* The new program decides this, because the one that has installed it may be of a release that does not. */
static bool may_be_reverted(const json_t *active)
{
    return getenv(SLOT_VARIABLE) && fleet_text_is(active, "version", fleet_running_version()) &&
           json_object_get(active, "previous") && !fleet_flag(active, "finished");
}

void fleet_launch(const struct conf_source *source)
{
    const char *conf_file = source->nanomq ? nanomq_file(source->nanomq) : NULL;
    char       *data_dir;
    json_t     *attempt;

    if (program.data_dir[0])
        return;
    data_dir = conf_find_data_dir(source);
    (void)snprintf(program.data_dir, sizeof(program.data_dir), "%s", data_dir);
    free(data_dir);
    (void)snprintf(program.conf_variable, sizeof(program.conf_variable), "NANOMQ_CONF_PATH%s%s", conf_file ? "=" : "",
                   conf_file ? conf_file : "");
    if (fleet_is_update_trial())
        return;
    attempt = fleet_attempt_read(program.data_dir, FLEET_UPDATE);
    enter_active_slot(attempt, take_up_trial(FLEET_UPDATE, attempt) && run_update_trial(attempt));
    if (may_be_reverted(json_object_get(attempt, "active")))
        kept_format_request();
    json_decref(attempt);
    fleet_repair_files(program.data_dir);
    prepare_bundles();
}

/* ---- the ends of trials ---- */

bool fleet_start_failed(void)
{
    json_t *attempt;

    if (!program.is_bundle_trial)
        return false;
    attempt = fleet_attempt_read(program.data_dir, FLEET_BUNDLE);
    fleet_attempt_fail(attempt, "the broker does not start with it; the gateway's log has the cause", false);
    (void)!fleet_attempt_write(program.data_dir, FLEET_BUNDLE, attempt);
    json_decref(attempt);
    return true;
}

static void end_update_trial(int exit_code)
{
    if (atomic_compare_exchange_strong(&program.trial_exit_code, &(int){ 0 }, exit_code))
        (void)kill(getpid(), SIGTERM);
}

void fleet_pass_update_trial(void)
{
    end_update_trial(EXIT_PASSED);
}

void fleet_fail_update_trial(json_t *attempt, const char *reason)
{
    if (atomic_load(&program.trial_exit_code) != 0)
        return;
    fleet_set_text(attempt, "reason", reason);
    (void)!fleet_attempt_write(program.data_dir, FLEET_UPDATE, attempt);
    end_update_trial(EXIT_FAILED);
}

int fleet_exit_code(int code)
{
    if (code != 0 || !fleet_is_update_trial())
        return code;
    return atomic_load(&program.trial_exit_code) ? atomic_load(&program.trial_exit_code) : EXIT_STOPPED;
}
