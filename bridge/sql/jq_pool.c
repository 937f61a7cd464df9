/* jq_pool.c - the processes that run programs of jq, and asking them. */
#include "bridge/sql/jq_pool.h"

#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/client/server.h"

#define IDLE_MAX  16      /* processes kept for the next call */
#define SLOWER_MS 5000    /* a busy machine gives a process its time later */

struct runner {
    struct node link;    /* of `idle` or `busy` */
    pid_t       pid;
    int         fd;
};

static struct {
    pthread_mutex_t lock;
    struct list     idle, busy;    /* GUARDED_BY(lock), and the next two */
    unsigned        idle_count;
    bool            open;
    atomic_ullong   timeout_ms;
} pool = { .lock = PTHREAD_MUTEX_INITIALIZER, .idle = LIST_INIT(pool.idle), .busy = LIST_INIT(pool.busy), .timeout_ms = 10000 };

/* ---- processes ---- */

/* It is on no list any more. */
static void runner_end(struct runner *r)
{
    (void)close(r->fd);
    (void)kill(r->pid, SIGKILL);
    (void)waitpid(r->pid, NULL, 0);
    free(r);
}

static struct runner *runner_new(void)
{
    char                      *argv[] = { (char[]){ "mainspring-jq" }, NULL };
    char                      *environment[] = { NULL };
    posix_spawn_file_actions_t files;
    posix_spawnattr_t          attributes;
    sigset_t                   none, all;
    struct runner             *r;
    int                        ends[2];
    pid_t                      pid;
    int                        failed;

    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) != 0)
        return NULL;
    (void)posix_spawn_file_actions_init(&files);
    (void)posix_spawn_file_actions_adddup2(&files, ends[1], STDIN_FILENO);
    (void)posix_spawn_file_actions_addopen(&files, STDOUT_FILENO, "/dev/null", O_WRONLY, 0);
    (void)posix_spawn_file_actions_addopen(&files, STDERR_FILENO, "/dev/null", O_WRONLY, 0);
    (void)posix_spawn_file_actions_addclosefrom_np(&files, STDERR_FILENO + 1);
    (void)sigemptyset(&none);
    (void)sigfillset(&all);
    (void)posix_spawnattr_init(&attributes);    /* threads of the node block signals; SIGPROF must end this process */
    (void)posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
    (void)posix_spawnattr_setsigmask(&attributes, &none);
    (void)posix_spawnattr_setsigdefault(&attributes, &all);
    failed = posix_spawn(&pid, "/proc/self/exe", &files, &attributes, argv, environment);
    (void)posix_spawnattr_destroy(&attributes);
    (void)posix_spawn_file_actions_destroy(&files);
    (void)close(ends[1]);
    if (failed) {
        (void)close(ends[0]);
        return NULL;
    }
    r = mem_zalloc(sizeof(*r));
    node_init(&r->link);
    r->pid = pid;
    r->fd = ends[0];
    return r;
}

/* NULL: the pool is closed, or there can be no more processes. */
static struct runner *take(void)
{
    struct runner *r = NULL;
    bool           open;

    (void)pthread_mutex_lock(&pool.lock);
    if (!list_empty(&pool.idle)) {
        r = NODE_OWNER(list_pop_front(&pool.idle), struct runner, link);
        pool.idle_count--;
    }
    open = pool.open;
    (void)pthread_mutex_unlock(&pool.lock);
    if (!r && open)
        r = runner_new();
    if (!r)
        return NULL;
    (void)pthread_mutex_lock(&pool.lock);
    open = pool.open;    /* jq_pool_close() ends those that it finds */
    if (open)
        list_push_back(&pool.busy, &r->link);
    (void)pthread_mutex_unlock(&pool.lock);
    if (open)
        return r;
    runner_end(r);
    return NULL;
}

static void give_back(struct runner *r, bool usable)
{
    (void)pthread_mutex_lock(&pool.lock);
    list_remove(&r->link);
    usable = usable && pool.open && pool.idle_count < IDLE_MAX;
    if (usable) {
        list_push_front(&pool.idle, &r->link);
        pool.idle_count++;
    }
    (void)pthread_mutex_unlock(&pool.lock);
    if (!usable)
        runner_end(r);
}

void jq_pool_open(void)
{
    pool.open = true;
}

void jq_pool_close(void)
{
    (void)pthread_mutex_lock(&pool.lock);
    pool.open = false;
    LIST_FOREACH(n, &pool.busy) {    /* who waits for it sees that, and frees it */
        (void)kill(NODE_OWNER(n, struct runner, link)->pid, SIGKILL);
    }
    (void)pthread_mutex_unlock(&pool.lock);
    while (!list_empty(&pool.idle))
        runner_end(NODE_OWNER(list_pop_front(&pool.idle), struct runner, link));
    pool.idle_count = 0;
}

void jq_pool_set_timeout(uint64_t ms)
{
    atomic_store(&pool.timeout_ms, ms);
}

/* ---- asking ---- */

static bool send_all(int fd, uint64_t until_ms, struct view v)
{
    while (v.len > 0) {
        ssize_t n = server_wait(fd, POLLOUT, until_ms) ? send(fd, v.p, v.len, MSG_NOSIGNAL | MSG_DONTWAIT) : -1;

        if (n <= 0)
            return false;
        v = view_skip(v, (size_t)n);
    }
    return true;
}

static bool receive(int fd, uint64_t until_ms, void *to, size_t len)
{
    for (char *p = to; len > 0;) {
        ssize_t n = server_wait(fd, POLLIN, until_ms) ? recv(fd, p, len, 0) : -1;

        if (n <= 0)
            return false;
        p += n;
        len -= (size_t)n;
    }
    return true;
}

static bool ask(const struct runner *r, uint64_t until_ms, struct view program, struct view json, uint64_t ms)
{
    struct buffer question;
    bool          sent;

    buffer_init(&question);
    put_le(&question, ms, 4);
    put_le_view(&question, program, 4);
    put_le_view(&question, json, 4);
    sent = send_all(r->fd, until_ms, buffer_view(&question));
    buffer_fini(&question);
    return sent;
}

enum status jq_run(struct view program, struct view json, uint64_t timeout_ms, size_t max_bytes, struct buffer *out,
                   char *error, size_t error_size)
{
    uint64_t       ms = min_u64(timeout_ms ? timeout_ms : atomic_load(&pool.timeout_ms), 3600000);
    uint64_t       until_ms = clock_monotonic_ms() + ms + SLOWER_MS;
    struct runner *r = take();
    uint8_t        head[5];
    size_t         len;

    if (!r) {
        (void)snprintf(error, error_size, "jq cannot be run here");
        return ST_UNSUPPORTED;
    }
    if (!ask(r, until_ms, program, json, max_u64(ms, 1)) || !receive(r->fd, until_ms, head, sizeof(head))) {
        give_back(r, false);
        if (server_is_given_up()) {
            (void)snprintf(error, error_size, "given up");
            return ST_CLOSED;
        }
        (void)snprintf(error, error_size, "the program took more than %llu ms or %llu MB", (unsigned long long)ms,
                       (unsigned long long)(JQ_MEMORY / MIB));
        metric_inc(METRIC_RULES_JQ_ENDED);
        return ST_BUSY;
    }
    len = (size_t)le_get(head + 1, 4);
    if (len > max_bytes || !receive(r->fd, until_ms, buffer_reserve(out, len), len)) {
        (void)snprintf(error, error_size, "the result has %zu bytes", len);
        give_back(r, false);
        return ST_LIMIT;
    }
    buffer_commit(out, len);
    give_back(r, true);
    if (head[0])
        return ST_OK;
    (void)snprintf(error, error_size, "%.*s", (int)min_size(len, 200), buffer_view(out).p);
    return ST_INVALID;
}
