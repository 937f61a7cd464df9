/* coordinator.c - phases, progress line, sums. */
#include "loadtest/run/coordinator.h"

#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "loadtest/report/broker_metrics.h"
#include "loadtest/run/worker.h"

#define POLL_NS    2000000ull
#define SECOND_NS  1000000000ull
#define SETTLE_NS  (400 * 1000000ull)    /* before memory is read */
#define STALLS     5                     /* draining without any progress: that part of the time it may take */
#define SILENCE_NS (20 * SECOND_NS)      /* a run that waits for its limit, without any progress */
#define PATIENCE_NS (90 * SECOND_NS)     /* connecting or subscribing without any progress */

struct coordinator {
    const struct plan *plan;
    struct shared     *shared;
    struct result     *result;
    pid_t             *pids;
    struct broker_metrics *metrics;    /* NULL without --broker-metrics */
    uint64_t           began_ns;
    uint64_t           shown_ns;
    uint64_t           sampled_ns;    /* for the timeline; 0: not yet */
    struct counters    shown;
};

static volatile sig_atomic_t interrupted;

static void on_signal(int number)
{
    (void)number;
    interrupted = 1;
}

/* ---- workers ---------------------------------------------------------------------------------------------------- */

static bool fork_workers(struct coordinator *c)
{
    pid_t parent = getpid();

    for (uint32_t i = 0; i < c->plan->processes; i++) {
        pid_t pid = fork();

        if (pid < 0) {
            perror("mainspring-bench: fork");
            return false;
        }
        if (pid == 0) {
            (void)signal(SIGINT, SIG_IGN);    /* the parent decides */
            (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
            /* Linux's autogroups divide the CPU by session. As one session, the clients could not outpace local nodes. */
            if (c->plan->o->failover)
                (void)setsid();
            if (getppid() != parent)
                _exit(1);
            _exit(worker_run(c->plan, c->shared, i));
        }
        c->pids[i] = pid;
    }
    return true;
}

static void check_workers(struct coordinator *c)
{
    int status;

    for (uint32_t i = 0; i < c->plan->processes; i++) {
        if (c->pids[i] > 0 && waitpid(c->pids[i], &status, WNOHANG) == c->pids[i]) {
            c->pids[i] = 0;
            if (WIFSIGNALED(status))
                failures_note(&c->result->failures, 1, "a worker process was ended by signal %d (%s)", WTERMSIG(status),
                              strsignal(WTERMSIG(status)));
            c->result->worker_died |= shared_phase(c->shared) != PHASE_END || status != 0;
        }
    }
}

/* Closing takes as long as there are connections, so only a lack of progress ends the wait. */
static void reap(struct coordinator *c)
{
    uint64_t        until = clock_monotonic_ns() + SILENCE_NS;
    uint64_t        closed = 0;
    bool            left = true;
    struct counters now;

    while (left && clock_monotonic_ns() < until) {
        shared_sum(c->shared, c->plan->processes, &now);
        if (now.closed > closed) {
            closed = now.closed;
            until = clock_monotonic_ns() + SILENCE_NS;
        }
        check_workers(c);
        left = false;
        for (uint32_t i = 0; i < c->plan->processes; i++)
            left |= c->pids[i] > 0;
        if (left)
            (void)usleep(2000);
    }
    for (uint32_t i = 0; i < c->plan->processes; i++) {
        if (c->pids[i] <= 0)
            continue;
        (void)kill(c->pids[i], SIGKILL);
        (void)waitpid(c->pids[i], NULL, 0);
        c->result->worker_stuck = true;
    }
}

/* ---- watching --------------------------------------------------------------------------------------------------- */

/* Of all its nodes together. False when one is gone. */
static bool broker_use(const struct numbers *pids, struct process_use *sum)
{
    struct process_use one;

    *sum = (struct process_use){ 0 };
    for (unsigned i = 0; i < pids->count; i++) {
        if (!process_use(pids->item[i], &one))
            return false;
        sum->cpu_ns += one.cpu_ns;
        sum->anon_bytes += one.anon_bytes;
        sum->written_bytes += one.written_bytes;
    }
    return true;
}

static void take(struct coordinator *c, enum point point)
{
    struct sample *s = &c->result->points[point];

    s->time_ns = clock_monotonic_ns();
    shared_sum(c->shared, c->plan->processes, &s->counters);
    s->kernel_bytes = kernel_slab_bytes();
    if (!broker_use(&c->plan->o->broker_pids, &s->broker))
        c->result->broker_died = true;
}

static void progress(struct coordinator *c, const struct counters *now)
{
    static const char *const words[] = { "start", "connect", "subscribe", "run", "drain", "storm", "end" };
    uint64_t                 now_ns = clock_monotonic_ns();
    double                   seconds = (double)(now_ns - c->shown_ns) * 1e-9;

    if (c->plan->o->quiet || seconds < 1)
        return;
    (void)fprintf(stderr,
                  "%5.0fs %-9s connected %" PRIu64 " failed %" PRIu64 " subscribed %" PRIu64 " sent %" PRIu64
                  " (%.0f/s) received %" PRIu64 " (%.0f/s)\n",
                  (double)(now_ns - c->began_ns) * 1e-9, words[shared_phase(c->shared)],
                  now->connected + now->reconnected - now->dropped, now->connect_failed + now->disconnected,
                  now->subscribed, now->sent, (double)(now->sent - c->shown.sent) / seconds, now->received,
                  (double)(now->received - c->shown.received) / seconds);
    c->shown = *now;
    c->shown_ns = now_ns;
}

/* Latency is that of delivery, or of acknowledgement in a run without subscribers. */
static void sample_timeline(struct coordinator *c, uint64_t every_ns)
{
    static struct histogram latency;
    const struct plan      *p = c->plan;
    uint64_t                now_ns = clock_monotonic_ns();
    struct counters         now;
    struct process_use      broker;

    if (c->metrics)
        broker_metrics_poll(c->metrics, &c->result->failures);
    if ((!p->o->json && !p->o->report) || (c->sampled_ns && now_ns - c->sampled_ns < every_ns))
        return;
    memset(&latency, 0, sizeof(latency));
    for (uint32_t i = 0; i < p->processes; i++)
        histogram_add(&latency, p->clients[ROLE_SUB] ? &c->shared->workers[i].latency : &c->shared->workers[i].ack);
    shared_sum(c->shared, p->processes, &now);
    timeline_add(&c->result->timeline, c->sampled_ns ? (double)(now_ns - c->began_ns) * 1e-9 : 0, &now, &latency,
                 p->o->broker_pids.count > 0 && broker_use(&p->o->broker_pids, &broker) ? &broker : NULL);
    if (c->metrics && c->sampled_ns) {
        struct timeline_point *point = &c->result->timeline.points[c->result->timeline.count - 1];

        point->broker_cpu_percent = broker_metrics_cpu_percent(c->metrics);
        point->broker_mb = broker_metrics_mb(c->metrics);
    }
    c->sampled_ns = now_ns;
}

static void set_phase(struct coordinator *c, enum phase phase)
{
    atomic_store(&c->shared->phase, phase);
}

static uint64_t unique(const struct counters *c)
{
    return c->received - c->duplicates - c->stale;
}

/* Everything sent has been acknowledged, and received by whom it should. */
static bool all_arrived(const struct plan *p, const struct counters *now)
{
    if (p->o->failover && now->probes < p->clients[ROLE_PUB])
        return false;
    return now->acked >= now->sent && unique(now) >= now->sent * p->fanout;
}

static bool connected(const struct plan *p, const struct counters *now)
{
    return now->connected + now->connect_failed >= plan_total(p);
}

static bool subscribed(const struct plan *p, const struct counters *now)
{
    return now->subscribers_ready + now->connect_failed + now->disconnected + now->slow_disconnected >=
           p->clients[ROLE_SUB] + p->clients[ROLE_SLOW];
}

static bool storm_is_over(const struct plan *p, const struct counters *now)
{
    return now->connected + now->reconnected + now->connect_failed >= plan_total(p) + now->dropped;
}

static bool has_recovered(const struct plan *p, const struct counters *now)
{
    return now->stormed == p->processes && storm_is_over(p, now) &&
           now->subscribers_ready + now->connect_failed + now->disconnected >=
               p->clients[ROLE_SUB] + p->clients[ROLE_SLOW] + now->resubscribing;
}

static bool node_has_failed(const struct plan *p UNUSED, const struct counters *now) { return now->dropped > 0; }

static bool has_failed_over(const struct plan *p, const struct counters *now)
{
    return now->reconnected >= p->failover_clients;
}

static bool limit_reached(const struct plan *p, const struct counters *now)
{
    if (p->clients[ROLE_PUB] == 0)
        return p->o->limit > 0 && unique(now) >= p->o->limit;
    return p->o->limit > 0 && !p->o->keep_connected && now->sent >= p->o->limit && all_arrived(p, now);
}

static bool never(const struct plan *p, const struct counters *now)
{
    (void)p;
    (void)now;
    return false;
}

/* Waits until `done`, or until_ns, or until nothing has moved for stall_ns. */
static void wait_for(struct coordinator *c, bool (*done)(const struct plan *, const struct counters *),
                     uint64_t until_ns, uint64_t stall_ns)
{
    struct counters now;
    uint64_t        moved_ns = clock_monotonic_ns();
    uint64_t        sum = 0;

    for (;;) {
        uint64_t now_ns = clock_monotonic_ns();
        uint64_t new_sum;

        shared_sum(c->shared, c->plan->processes, &now);
        progress(c, &now);
        sample_timeline(c, SECOND_NS);
        check_workers(c);
        new_sum = now.connected + now.connect_failed + now.disconnected + now.subscribed + now.subscribe_failed +
                  now.received + now.acked + now.reconnected + now.dropped;
        if (new_sum != sum) {
            sum = new_sum;
            moved_ns = now_ns;
        }
        if (done(c->plan, &now) || interrupted || c->result->worker_died || now_ns >= until_ns ||
            now_ns - moved_ns >= stall_ns)
            return;
        struct timespec ts = { .tv_nsec = (long)min_u64(POLL_NS, until_ns - now_ns) };

        (void)nanosleep(&ts, NULL);
    }
}

static void settle(struct coordinator *c)
{
    if (c->plan->o->broker_pids.count > 0)
        wait_for(c, never, clock_monotonic_ns() + SETTLE_NS, UINT64_MAX);
}

/* ---- the run ---------------------------------------------------------------------------------------------------- */

/* Too few are connected: the remaining points repeat the last one. */
static void skip_rest(struct coordinator *c)
{
    for (int i = POINT_SUBSCRIBED; i < POINTS; i++)
        c->result->points[i] = c->result->points[POINT_CONNECTED];
    set_phase(c, PHASE_END);
}

static void run_phases(struct coordinator *c)
{
    const struct plan *p = c->plan;
    uint64_t           start_ns;
    uint64_t           measure_ns;
    uint64_t           stop_ns;

    take(c, POINT_BEFORE);
    sample_timeline(c, 0);
    set_phase(c, PHASE_CONNECT);
    wait_for(c, connected, UINT64_MAX, PATIENCE_NS);
    settle(c);
    take(c, POINT_CONNECTED);
    if (c->result->points[POINT_CONNECTED].counters.connected < (p->o->failover ? plan_total(p) : 1)) {
        skip_rest(c);
        return;
    }
    if (p->clients[ROLE_SUB] + p->clients[ROLE_SLOW] > 0) {
        set_phase(c, PHASE_SUBSCRIBE);
        wait_for(c, subscribed, UINT64_MAX, PATIENCE_NS);
        settle(c);
    }
    take(c, POINT_SUBSCRIBED);
    wait_for(c, never, clock_monotonic_ns() + (uint64_t)(p->o->rest_s * 1e9), UINT64_MAX);
    take(c, POINT_RESTED);

    start_ns = clock_monotonic_ns() + 20 * 1000000ull;
    measure_ns = start_ns + (uint64_t)(p->warmup_s * 1e9);
    stop_ns = start_ns + (uint64_t)(p->duration_s * 1e9);
    atomic_store(&c->shared->start_ns, start_ns);
    atomic_store(&c->shared->measure_ns, measure_ns);
    atomic_store(&c->shared->stop_ns, stop_ns);
    set_phase(c, PHASE_RUN);
    wait_for(c, never, measure_ns, UINT64_MAX);
    take(c, POINT_MEASURE_START);
    wait_for(c, p->o->failover ? node_has_failed : limit_reached, stop_ns,
             p->o->limit && !p->o->keep_connected ? SILENCE_NS : UINT64_MAX);
    take(c, POINT_MEASURE_END);
    wait_for(c, has_failed_over, stop_ns, UINT64_MAX);
    take(c, POINT_FAILED_OVER);

    set_phase(c, PHASE_DRAIN);
    if (p->clients[ROLE_PUB] > 0)
        wait_for(c, all_arrived, clock_monotonic_ns() + (uint64_t)(p->o->drain_s * 1e9),
                 (uint64_t)(p->o->drain_s * 1e9) / STALLS);
    if (p->o->storm_s > 0)
        wait_for(c, storm_is_over, UINT64_MAX, PATIENCE_NS);
    settle(c);
    take(c, POINT_DRAINED);
    if (p->o->final_storm && !interrupted) {
        set_phase(c, PHASE_STORM);
        wait_for(c, has_recovered, UINT64_MAX, PATIENCE_NS);
    }
    take(c, POINT_RECOVERED);
    sample_timeline(c, SECOND_NS / 10);
    set_phase(c, PHASE_END);
}

static void collect(struct coordinator *c)
{
    struct result *r = c->result;
    uint64_t       first_ns = UINT64_MAX;
    uint64_t       last_ns = 0;
    struct rusage  use;

    shared_sum(c->shared, c->plan->processes, &r->total);
    for (uint32_t i = 0; i < c->plan->processes; i++) {
        const struct worker_stats *w = &c->shared->workers[i];

        histogram_add(&r->latency, &w->latency);
        histogram_add(&r->ack, &w->ack);
        histogram_add(&r->connect, &w->connect);
        histogram_add(&r->late, &w->late);
        histogram_add(&r->reconnect, &w->reconnect);
        histogram_add(&r->stayed, &w->stayed);
        for (unsigned n = 0; n < w->failures.count; n++)
            failures_note(&r->failures, w->failures.reasons[n].count, "%s", w->failures.reasons[n].text);
        if (w->first_ns) {
            first_ns = min_u64(first_ns, w->first_ns);
            last_ns = max_u64(last_ns, w->last_ns);
        }
    }
    r->receiving_s = last_ns > first_ns ? (double)(last_ns - first_ns) * 1e-9 : 0;
    r->expected = r->total.sent * c->plan->fanout;
    if (c->plan->fanout > 0)
        r->lost = r->expected > unique(&r->total) ? r->expected - unique(&r->total) : 0;
    else
        r->lost = r->total.gaps + (r->total.sent - r->total.acked);
    if (getrusage(RUSAGE_CHILDREN, &use) == 0)
        r->generator_cpu_s = (double)(use.ru_utime.tv_sec + use.ru_stime.tv_sec) +
                             (double)(use.ru_utime.tv_usec + use.ru_stime.tv_usec) * 1e-6;
    r->interrupted = interrupted;
}

bool coordinator_run(const struct plan *p, struct result *out)
{
    struct sigaction   act = { .sa_handler = on_signal };
    struct coordinator c = { .plan = p, .result = out };

    *out = (struct result){ 0 };
    c.shared = shared_map(p->processes, p->clients[ROLE_PUB]);
    if (!c.shared) {
        perror("mainspring-bench: memory");
        return false;
    }
    c.pids = mem_zalloc(p->processes * sizeof(*c.pids));
    c.began_ns = c.shown_ns = clock_monotonic_ns();
    (void)sigaction(SIGINT, &act, NULL);
    (void)sigaction(SIGTERM, &act, NULL);
    (void)signal(SIGPIPE, SIG_IGN);
    if (!fork_workers(&c) || (p->o->broker_metrics && !(c.metrics = broker_metrics_new(p->o)))) {
        set_phase(&c, PHASE_END);
        reap(&c);
        free(c.pids);
        return false;
    }
    run_phases(&c);
    broker_metrics_free(c.metrics);
    reap(&c);
    collect(&c);
    free(c.pids);
    return true;
}

bool result_ok(const struct plan *p, const struct result *r, const char **why)
{
    const struct counters *t = &r->total;

    *why = r->worker_died                 ? "a worker process failed"
           : r->worker_stuck              ? "a worker process did not close its connections"
           : r->broker_died               ? "the broker's process is gone"
           : t->connect_failed > 0        ? "connections failed"
           : t->connected < plan_total(p) ? "not all clients connected"
           : t->reconnected < t->dropped  ? "not all clients reconnected"
           : t->disconnected > 0          ? "connections were lost"
           : !has_failed_over(p, t)       ? "the last node did not stop during the run"
           : t->sessions_lost > 0         ? "sessions were lost"
           : t->resubscribing > 0 && !has_recovered(p, t) ? "not all clients subscribed again"
           : t->subscribe_failed > 0      ? "subscriptions were refused"
           : t->protocol_errors > 0       ? "the broker sent something unexpected"
           : t->refused > 0               ? "publishes were refused"
           : t->misrouted > 0             ? "messages reached the wrong subscriber"
           : r->lost > 0 && p->qos > 0    ? "messages were lost"
           : t->duplicates > 0 && p->qos == 2 ? "QoS 2 messages came twice"
                                                          : NULL;
    return !*why;
}
