/* worker.c - the loop of one load-generating process. */
#include "loadtest/run/worker.h"

#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

#define EVENTS           512
#define INPUT_BYTES      (256 * KIB)
#define OPENING_MAX      500u           /* connections being made at a time */
#define OPENING_MAX_TLS  64u
#define OPENING_MIN      8u
#define STORM_BATCH      16u
#define BURST            4096u          /* messages of one turn, so that reading is not forgotten */
#define FAILOVER_CHECK_NS (10 * 1000000ull)
#define CONNECTING_LIMIT_NS (60 * 1000000000ull)

/* ---- schedule ------------------------------------------------------------------------------------------------------
 * Open loop: the publishers of all processes take turns, evenly over the interval.
 *
 *      publisher i, message n:  start + (n + i / publishers) * interval
 *
 * With bursts of b a publisher sends b messages at once, every b intervals.
 */

uint64_t worker_due_ns(const struct worker *w, const struct client *c, uint64_t sequence)
{
    double interval_ns = w->plan->msg_interval_s * 1e9;
    double phase = (double)c->index / w->plan->clients[ROLE_PUB] * w->plan->burst;

    return w->start_ns + (uint64_t)(((double)(sequence - sequence % w->plan->burst) + phase) * interval_ns);
}

uint64_t worker_due_count(const struct worker *w, const struct client *c)
{
    uint64_t first = worker_due_ns(w, c, 0);
    double   burst_ns = w->plan->msg_interval_s * 1e9 * w->plan->burst;

    return w->now_ns < first ? 0 : w->plan->burst * (1 + (uint64_t)((double)(w->now_ns - first) / burst_ns));
}

/* ---- start and end ---------------------------------------------------------------------------------------------- */

static void make_clients(struct worker *w)
{
    const struct plan *p = w->plan;

    w->clients = mem_zalloc((plan_total(p) + 1) * sizeof(struct client));
    w->publishers = mem_zalloc((p->clients[ROLE_PUB] + 1) * sizeof(struct client *));
    for (enum role role = 0; role < ROLES; role++) {
        for (uint32_t i = 0; i < p->clients[role]; i++) {
            struct client *c = &w->clients[w->count];

            if (plan_process(p, role, i) != w->id)
                continue;
            client_init(c, w, role, i);
            w->count++;
            if (role == ROLE_PUB)
                w->publishers[w->publisher_count++] = c;
        }
    }
}

static void free_clients(struct worker *w)
{
    for (uint32_t i = 0; i < w->count; i++) {
        struct client *c = &w->clients[i];

        client_end(c);
        counter_add(&w->stats->counters.closed, 1);
        if (c->role == ROLE_PUB && c->pub) {
            free(c->pub->frame);
            free(c->pub->sent_ns);
            free(c->pub);
        } else if (client_is_subscriber(c) && c->sub) {
            counter_add(&w->stats->counters.gaps, sequence_gaps(&c->sub->own));
            sequence_fini(&c->sub->own);
            free(c->sub);
        }
    }
    counter_add(&w->stats->counters.gaps, sequence_gaps(&w->group));
    sequence_fini(&w->group);
    free(w->clients);
    free(w->publishers);
    free(w->input);
    SSL_CTX_free(w->tls);
}

static bool init(struct worker *w, const struct plan *p, struct shared *s, uint32_t id)
{
    struct rlimit files;

    *w = (struct worker){ .plan = p, .shared = s, .stats = &s->workers[id], .id = id, .keepalive_s = p->keepalive_s };
    list_init(&w->dirty);
    list_init(&w->again);
    list_init(&w->paused);
    list_init(&w->refill);
    list_init(&w->pings);
    w->input_size = INPUT_BYTES;
    w->input = mem_alloc(w->input_size);
    if (getrlimit(RLIMIT_NOFILE, &files) == 0 && files.rlim_cur < files.rlim_max) {
        files.rlim_cur = files.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &files);
    }
    (void)prctl(PR_SET_TIMERSLACK, 1000ul);    /* ns; the default of 50 us would be part of every latency */
    if (p->o->ssl && !(w->tls = transport_context(p->o)))
        return false;
    w->epoll = epoll_create1(EPOLL_CLOEXEC);
    if (w->epoll < 0)
        return false;
    make_clients(w);
    w->storm_next = w->count;
    return true;
}

/* ---- a turn ----------------------------------------------------------------------------------------------------- */

static void connect_some(struct worker *w)
{
    double   due;
    uint32_t opening_max = w->tls ? OPENING_MAX_TLS : OPENING_MAX;

    if (w->opened == w->count)
        return;
    if (w->plan->o->failover)    /* its many processes must not cause a storm before the failure */
        opening_max = max_u32(opening_max / w->plan->processes, OPENING_MIN);
    if (w->connect_start_ns == 0)
        w->connect_start_ns = w->now_ns;
    due = 1 + (double)(w->now_ns - w->connect_start_ns) * 1e-9 * w->plan->conn_rate / w->plan->processes;
    while (w->opened < w->count && w->opened < due && w->opening < opening_max)
        client_open(&w->clients[w->opened++]);
}

/* A broker that accepts and then stays silent would otherwise hold up the run for ever. */
static void give_up_on_silent(struct worker *w)
{
    if (w->opening == 0 || w->now_ns < w->silent_check_ns)
        return;
    w->silent_check_ns = w->now_ns + 1000000000ull;
    for (uint32_t i = 0; i < w->opened; i++) {
        struct client *c = &w->clients[i];

        if ((c->state == CLIENT_OPENING || c->state == CLIENT_CONNECTING) &&
            w->now_ns > c->began_ns + CONNECTING_LIMIT_NS)
            client_give_up(c);
    }
}

static void begin_storm(struct worker *w, bool strikes_subscribers)
{
    w->storm_ns = w->now_ns;
    w->storm_next = 0;
    for (uint32_t i = 0; i < w->count; i++) {
        struct client *c = &w->clients[i];

        c->is_in_storm = false;
        if ((c->role == ROLE_IDLE || (c->role == ROLE_SUB && strikes_subscribers)) && c->state == CLIENT_UP)
            client_drop(c);
    }
}

/* A storm that is due while the last one still reconnects waits for it. */
static void begin_storm_if_due(struct worker *w)
{
    uint64_t due_ns = max_u64(w->storm_ns, w->start_ns) + (uint64_t)(w->plan->o->storm_s * 1e9);

    if (w->plan->o->storm_s <= 0 || w->now_ns < due_ns || due_ns >= w->stop_ns || w->opening > 0 ||
        w->storm_next < w->count)
        return;
    begin_storm(w, false);
}

/* The final storm has a limit of pending connections, or a large one would only measure SYN retransmission. */
static bool may_reconnect(const struct worker *w)
{
    return w->storm_next < w->count && (w->phase != PHASE_STORM || w->opening < OPENING_MAX);
}

/* Without the rate of -R, but a few each turn, so that the traffic of the others goes on. */
static void reconnect_some(struct worker *w)
{
    for (unsigned batch = STORM_BATCH; batch > 0 && may_reconnect(w); w->storm_next++) {
        if (w->clients[w->storm_next].is_in_storm) {
            client_open(&w->clients[w->storm_next]);
            batch--;
        }
    }
    give_up_on_silent(w);
}

/* Any number of connections may be pending. Only a few start in each iteration, so that the process answers the pending
 * handshakes promptly, as separate devices would. */
static void continue_failover(struct worker *w)
{
    uint32_t opening_max = w->opening + STORM_BATCH;

    if (w->now_ns < w->failover_check_ns)
        return;
    w->failover_check_ns = w->now_ns + FAILOVER_CHECK_NS;
    for (uint32_t i = 0; i < w->count && w->opening < opening_max; i++)
        client_continue_failover(&w->clients[i]);
}

static void subscribe_some(struct worker *w)
{
    unsigned batch = 256;

    for (; batch > 0 && w->subscribe_next < w->count; w->subscribe_next++) {
        struct client *c = &w->clients[w->subscribe_next];

        if (client_is_subscriber(c) && c->state == CLIENT_UP) {
            client_subscribe(c);
            batch--;
        }
    }
}

static void publish_open_loop(struct worker *w)
{
    for (unsigned burst = 0; w->publisher_count > 0 && burst < BURST; burst++) {
        uint64_t       n = w->turn_message / w->publisher_count;
        struct client *c = w->publishers[w->turn_message % w->publisher_count];
        uint64_t       due_ns = worker_due_ns(w, c, n);

        if (due_ns > w->now_ns || due_ns >= w->stop_ns)
            return;
        client_publish(c);
        w->turn_message++;
    }
}

static void publish_closed_loop(struct worker *w)
{
    if (w->filled && w->plan->processes == 1)
        return;    /* from here on what was received says who may send */
    w->filled = true;
    for (uint32_t i = 0; i < w->publisher_count; i++)
        client_publish(w->publishers[i]);
}

static void refill(struct worker *w)
{
    struct node *n;

    while ((n = list_pop_front(&w->refill)))
        client_publish(NODE_OWNER(n, struct client, refill));
}

static void send_pings(struct worker *w)
{
    struct node *n;

    while ((n = list_first(&w->pings))) {
        struct client *c = NODE_OWNER(n, struct client, ping);

        if (c->ping_ns > w->now_ns)
            return;
        client_ping(c);
    }
}

static void read_again(struct worker *w)
{
    struct list again;
    struct node *n;

    list_init(&again);
    list_splice_back(&again, &w->again);
    list_splice_back(&again, &w->paused);
    while ((n = list_pop_front(&again)))
        client_ready(NODE_OWNER(n, struct client, again));
}

static void flush(struct worker *w)
{
    struct node *n;

    while ((n = list_first(&w->dirty)))
        client_flush(NODE_OWNER(n, struct client, dirty));
}

static void enter_phase(struct worker *w)
{
    enum phase phase = shared_phase(w->shared);

    if (phase == w->phase)
        return;
    w->phase = phase;
    if (phase == PHASE_RUN) {
        w->start_ns = atomic_load(&w->shared->start_ns);
        w->measure_ns = atomic_load(&w->shared->measure_ns);
        w->stop_ns = atomic_load(&w->shared->stop_ns);
    }
    if (phase == PHASE_DRAIN && w->plan->o->failover) {
        for (uint32_t i = 0; i < w->publisher_count; i++)
            client_publish_probe(w->publishers[i]);
    }
    if (phase == PHASE_STORM) {
        begin_storm(w, true);
        counter_add(&w->stats->counters.stormed, 1);
    }
}

static void work(struct worker *w)
{
    switch (w->phase) {
    case PHASE_CONNECT:
        connect_some(w);
        give_up_on_silent(w);
        break;
    case PHASE_SUBSCRIBE:
        subscribe_some(w);
        break;
    case PHASE_RUN:
        if (w->now_ns < w->start_ns)
            break;
        begin_storm_if_due(w);
        if (w->plan->window)
            publish_closed_loop(w);
        else
            publish_open_loop(w);
        break;
    case PHASE_WAIT:
    case PHASE_DRAIN:
    case PHASE_STORM:
    case PHASE_END:
        break;
    }
    if (w->storm_ns && w->plan->o->failover)
        continue_failover(w);
    else if (w->storm_ns)
        reconnect_some(w);
    refill(w);
    send_pings(w);
}

/* How long a turn may sleep: until something is due, and never so long that a change of phase is noticed late. */
static uint64_t sleep_ns(const struct worker *w)
{
    uint64_t most = 10 * 1000000ull;
    uint64_t due = UINT64_MAX;

    if (!list_empty(&w->again) || may_reconnect(w) || (w->phase == PHASE_SUBSCRIBE && w->subscribe_next < w->count))
        return 0;
    if (w->phase == PHASE_CONNECT && w->opened < w->count)
        most = min_u64(most, w->plan->processes * 1000000ull);    /* together they wake 1,000 times a second */
    if (w->phase == PHASE_RUN && w->plan->clients[ROLE_PUB]) {
        if (w->plan->window)
            most = w->plan->processes > 1 ? 1000000 : most;
        else if (w->publisher_count > 0)
            due = worker_due_ns(w, w->publishers[w->turn_message % w->publisher_count],
                                w->turn_message / w->publisher_count);
        if (w->now_ns < w->start_ns)
            due = w->start_ns;
    }
    if (due <= w->now_ns)
        return 0;
    return min_u64(most, due - w->now_ns);
}

static void turn(struct worker *w, struct epoll_event *events)
{
    uint64_t        wait_ns = sleep_ns(w);
    struct timespec ts = { .tv_sec = 0, .tv_nsec = (long)wait_ns };
    int             n = epoll_pwait2(w->epoll, events, EVENTS, &ts, NULL);

    w->now_ns = clock_monotonic_ns();
    read_again(w);
    for (int i = 0; i < n; i++)
        client_ready(events[i].data.ptr);
    enter_phase(w);
    w->now_ns = clock_monotonic_ns();
    work(w);
    flush(w);
}

int worker_run(const struct plan *p, struct shared *s, uint32_t id)
{
    struct worker      w;
    struct epoll_event events[EVENTS];

    if (!init(&w, p, s, id)) {
        atomic_store(&s->workers[id].finished, 1);
        return 1;
    }
    while (w.phase != PHASE_END)
        turn(&w, events);
    free_clients(&w);
    (void)close(w.epoll);
    atomic_store(&s->workers[id].finished, 1);
    return 0;
}
