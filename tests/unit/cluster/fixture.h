#pragma once
/*
 * fixture.h - libraft's own deterministic cluster, with or without the guard,
 * and a shim at the bottom through which a test reaches the disk and the network.
 *
 *   struct raft ──► (guard) ──► shim ──► raft_fixture's raft_io
 *
 * Nobody stands for election by itself: campaign() says who does.
 */
#include <raft.h>
#include <raft/fixture.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "broker/lib/base/mem.h"
#include "cluster/raft/guard.h"

enum { SERVERS = 5, VALUES = 4096, NEVER_MS = 100000000 };

/* Keeps what it is told. */
struct machine {
    struct raft_fsm fsm;
    char            values[VALUES];
    size_t          count;
};

struct kept_append {
    struct kept_append    *next;
    struct raft_io_append *req;
};

struct shim {
    struct raft_io      io;
    struct raft_io     *below;
    raft_io_tick_cb     tick;
    raft_io_recv_cb     recv;
    raft_io_close_cb    close;
    raft_index          first;              /* of the entries on the fixture's disk, which it does not know itself */
    bool                forgets_appends;    /* the disk never gets to them: a crash is coming */
    struct kept_append *kept;
    unsigned            entries_lost_after; /* entries of each AppendEntries: the frame with the rest is lost */
    raft_id             entries_lost_to;    /* 0: nobody loses any */
    bool                keeps_timeout_now;  /* a slow link: sent much later */
    struct raft_io_send *timeout_now;
    bool                fails_puts;         /* the disk cannot store a snapshot */
    struct raft_io_snapshot_put *failed_put;
};

struct fixture {
    struct raft_fixture f;
    struct machine      machines[SERVERS];
    struct shim         shims[SERVERS];
    struct guard        guards[SERVERS];
    unsigned            restarts[SERVERS];
    const char         *reasons[SERVERS];
    bool                guarded;
};

/* ---- state machine ---- */

static int machine_apply(struct raft_fsm *fsm, const struct raft_buffer *buf, void **result)
{
    struct machine *m = fsm->data;

    *result = NULL;
    assert(m->count < VALUES);
    m->values[m->count++] = *(char *)buf->base;
    return 0;
}

static int machine_snapshot(struct raft_fsm *fsm, struct raft_buffer *bufs[], unsigned *n_bufs)
{
    struct machine *m = fsm->data;

    *n_bufs = 1;
    *bufs = raft_malloc(sizeof(**bufs));
    (*bufs)->len = m->count + 8;
    (*bufs)->base = raft_calloc(1, (*bufs)->len);
    memcpy((*bufs)->base, m->values, m->count);
    return 0;
}

static int machine_restore(struct raft_fsm *fsm, struct raft_buffer *buf)
{
    struct machine *m = fsm->data;

    m->count = strlen(buf->base);
    memcpy(m->values, buf->base, m->count);
    raft_free(buf->base);
    return 0;
}

/* ---- shim ---- */

static struct shim *shim_of(struct raft_io *io) { return (struct shim *)io; }
static struct shim *shim_above(struct raft_io *below) { return below->data; }

static void shim_on_tick(struct raft_io *below)
{
    struct shim                 *s = shim_above(below);
    struct raft_io_snapshot_put *put = s->failed_put;

    s->failed_put = NULL;
    if (put)
        put->cb(put, RAFT_IOERR);
    s->tick(&s->io);
}

static void shim_on_recv(struct raft_io *below, struct raft_message *m)
{
    shim_above(below)->recv(&shim_above(below)->io, m);
}

static int shim_init(struct raft_io *io, raft_id id, const char *address)
{
    return shim_of(io)->below->init(shim_of(io)->below, id, address);
}

static void shim_on_closed(struct raft_io *below)
{
    struct shim *s = shim_above(below);

    s->close(&s->io);
}

static void shim_close(struct raft_io *io, raft_io_close_cb cb)
{
    struct shim *s = shim_of(io);

    while (s->kept) {
        struct kept_append *k = s->kept;

        s->kept = k->next;
        k->req->cb(k->req, 0);    /* libraft is unavailable by now and only lets go of it */
        free(k);
    }
    s->close = cb;
    s->below->close(s->below, shim_on_closed);
}

static int shim_load(struct raft_io *io, raft_term *term, raft_id *vote, struct raft_snapshot **snapshot,
                     raft_index *start, struct raft_entry *entries[], size_t *n)
{
    struct shim *s = shim_of(io);
    int          rv = s->below->load(s->below, term, vote, snapshot, start, entries, n);

    if (rv == 0 && *n > 0)
        *start = s->first;
    return rv;
}

static int shim_start(struct raft_io *io, unsigned msecs, raft_io_tick_cb tick, raft_io_recv_cb recv)
{
    struct shim *s = shim_of(io);

    s->tick = tick;
    s->recv = recv;
    return s->below->start(s->below, msecs, shim_on_tick, shim_on_recv);
}

static int shim_bootstrap(struct raft_io *io, const struct raft_configuration *conf)
{
    return shim_of(io)->below->bootstrap(shim_of(io)->below, conf);
}

static int shim_recover(struct raft_io *io, const struct raft_configuration *conf)
{
    return shim_of(io)->below->recover(shim_of(io)->below, conf);
}

static int shim_set_term(struct raft_io *io, raft_term term)
{
    return shim_of(io)->below->set_term(shim_of(io)->below, term);
}

static int shim_set_vote(struct raft_io *io, raft_id id)
{
    return shim_of(io)->below->set_vote(shim_of(io)->below, id);
}

static int shim_send(struct raft_io *io, struct raft_io_send *req, const struct raft_message *m, raft_io_send_cb cb)
{
    struct shim *s = shim_of(io);

    if (m->type == RAFT_IO_TIMEOUT_NOW && s->keeps_timeout_now) {
        req->cb = cb;    /* as every raft_io does */
        s->timeout_now = req;
        return 0;
    }
    if (m->type == RAFT_IO_APPEND_ENTRIES && s->entries_lost_to == m->server_id &&
        m->append_entries.n_entries > s->entries_lost_after) {
        struct raft_message first = *m;

        first.append_entries.n_entries = s->entries_lost_after;
        if (first.append_entries.n_entries == 0)
            first.append_entries.entries = NULL;
        first.append_entries.leader_commit = 0;
        return s->below->send(s->below, req, &first, cb);
    }
    return s->below->send(s->below, req, m, cb);
}

static int shim_append(struct raft_io *io, struct raft_io_append *req, const struct raft_entry entries[], unsigned n,
                       raft_io_append_cb cb)
{
    struct shim        *s = shim_of(io);
    struct kept_append *k;

    if (!s->forgets_appends)
        return s->below->append(s->below, req, entries, n, cb);
    k = mem_zalloc(sizeof(*k));
    req->cb = cb;
    k->req = req;
    k->next = s->kept;
    s->kept = k;
    return 0;
}

static int shim_truncate(struct raft_io *io, raft_index index)
{
    return shim_of(io)->below->truncate(shim_of(io)->below, index - shim_of(io)->first + 1);
}

static int shim_put(struct raft_io *io, unsigned trailing, struct raft_io_snapshot_put *req,
                    const struct raft_snapshot *snapshot, raft_io_snapshot_put_cb cb)
{
    struct shim *s = shim_of(io);

    if (s->fails_puts) {
        req->cb = cb;
        s->failed_put = req;
        return 0;
    }
    if (trailing == 0)
        s->first = snapshot->index + 1;    /* the fixture empties its disk then, and only then */
    return s->below->snapshot_put(s->below, trailing, req, snapshot, cb);
}

static int shim_get(struct raft_io *io, struct raft_io_snapshot_get *req, raft_io_snapshot_get_cb cb)
{
    return shim_of(io)->below->snapshot_get(shim_of(io)->below, req, cb);
}

static raft_time shim_time(struct raft_io *io) { return shim_of(io)->below->time(shim_of(io)->below); }

static int shim_random(struct raft_io *io, int min, int max)
{
    return shim_of(io)->below->random(shim_of(io)->below, min, max);
}

static void shim_put_on(struct shim *s, struct raft_io *below)
{
    *s = (struct shim){ .below = below, .first = 1 };
    s->io = (struct raft_io){ .version = 1,
                              .init = shim_init,
                              .close = shim_close,
                              .load = shim_load,
                              .start = shim_start,
                              .bootstrap = shim_bootstrap,
                              .recover = shim_recover,
                              .set_term = shim_set_term,
                              .set_vote = shim_set_vote,
                              .send = shim_send,
                              .append = shim_append,
                              .truncate = shim_truncate,
                              .snapshot_put = shim_put,
                              .snapshot_get = shim_get,
                              .time = shim_time,
                              .random = shim_random };
    below->data = s;
}

/* A message as if it came over the network. */
static void inject(struct fixture *x, unsigned to, unsigned from, struct raft_message m)
{
    m.server_id = from + 1;
    m.server_address = x->f.servers[from].address;
    x->shims[to].recv(&x->shims[to].io, &m);
}

/* ---- servers ---- */

static struct raft *server(struct fixture *x, unsigned i) { return raft_fixture_get(&x->f, i); }

static void on_guard_disk_failed(void *context, const char *what)
{
    (void)context;
    (void)what;
    _Exit(42);
}

static void on_guard_restart(void *context, const char *reason)
{
    struct guard   *g = context;
    struct fixture *x = g->raft->data;

    x->restarts[g - x->guards]++;
    x->reasons[g - x->guards] = reason;
}

static const struct guard_ops fixture_guard_ops = { on_guard_disk_failed, on_guard_restart };

static void put_together(struct fixture *x, unsigned i)
{
    struct raft *r = server(x, i);

    r->data = x;
    if (x->guarded)
        guard_init(&x->guards[i], r, &x->shims[i].io, &fixture_guard_ops, &x->guards[i]);
    else
        x->shims[i].io.data = r;
    r->io = x->guarded ? &x->guards[i].io : &x->shims[i].io;
}

static struct fixture *fixture_new(unsigned n, unsigned voters, bool guarded)
{
    struct fixture           *x = mem_zalloc(sizeof(*x));
    struct raft_configuration conf;
    int                       rv = raft_fixture_initialize(&x->f);

    x->guarded = guarded;
    for (unsigned i = 0; i < n && rv == 0; i++) {
        struct machine *m = &x->machines[i];

        m->fsm = (struct raft_fsm){
            .version = 1, .data = m, .apply = machine_apply, .snapshot = machine_snapshot, .restore = machine_restore
        };
        rv = raft_fixture_grow(&x->f, &m->fsm);
        shim_put_on(&x->shims[i], &x->f.servers[i].io);
        put_together(x, i);
        raft_fixture_set_randomized_election_timeout(&x->f, i, NEVER_MS);
    }
    if (rv == 0)
        rv = raft_fixture_configuration(&x->f, voters, &conf);
    if (rv == 0)
        rv = raft_fixture_bootstrap(&x->f, &conf);
    raft_configuration_close(&conf);
    if (rv == 0)
        rv = raft_fixture_start(&x->f);
    assert(rv == 0);
    (void)rv;
    for (unsigned i = 0; guarded && i < n; i++)
        (void)guard_run(&x->guards[i]);
    return x;
}

static void on_raft_closed(struct raft *r)
{
    (void)r;
}

/* The process of a server ends and comes back with what its disk has. Its sends must be through. */
static void restart_server(struct fixture *x, unsigned i)
{
    struct raft *r = server(x, i);

    raft_close(r, on_raft_closed);
    if (x->guarded)
        guard_fini(&x->guards[i]);
    x->shims[i].forgets_appends = false;
    memset(&x->machines[i].values, 0, VALUES);
    x->machines[i].count = 0;
    if (x->guarded)
        guard_init(&x->guards[i], r, &x->shims[i].io, &fixture_guard_ops, &x->guards[i]);
    (void)raft_init(r, x->guarded ? &x->guards[i].io : &x->shims[i].io, &x->machines[i].fsm, i + 1,
                    x->f.servers[i].address);
    r->data = x;
    raft_set_election_timeout(r, 1000);
    raft_set_heartbeat_timeout(r, 100);
    r->tracer = &x->f.servers[i].tracer;
    (void)raft_start(r);
    if (x->guarded)
        (void)guard_run(&x->guards[i]);
}

static void fixture_free(struct fixture *x)
{
    unsigned n = raft_fixture_n(&x->f);

    raft_fixture_close(&x->f);
    for (unsigned i = 0; x->guarded && i < n; i++)
        guard_fini(&x->guards[i]);
    free(x);
}

static raft_time now(struct fixture *x) { return raft_fixture_time(&x->f); }

/* The next thing that happens; the clock may jump to it. Servers that asked for it are started anew. */
static void step(struct fixture *x)
{
    (void)raft_fixture_step(&x->f);
    for (unsigned i = 0; x->guarded && i < raft_fixture_n(&x->f); i++) {
        if (x->restarts[i] > 0 && x->guards[i]._restart_told)
            restart_server(x, i);
    }
}

static void run_for(struct fixture *x, unsigned ms)
{
    for (raft_time end = now(x) + ms; now(x) < end;)
        step(x);
}

/* ---- the schedule's verbs ---- */

static void cut(struct fixture *x, unsigned from, unsigned to)
{
    if (!raft_fixture_saturated(&x->f, from, to))
        raft_fixture_saturate(&x->f, from, to);
}

static void isolate(struct fixture *x, unsigned i)
{
    for (unsigned j = 0; j < raft_fixture_n(&x->f); j++) {
        if (j != i) {
            cut(x, i, j);
            cut(x, j, i);
        }
    }
}

static void heal(struct fixture *x, unsigned i)
{
    for (unsigned j = 0; j < raft_fixture_n(&x->f); j++) {
        if (j != i) {
            raft_fixture_desaturate(&x->f, i, j);
            raft_fixture_desaturate(&x->f, j, i);
        }
    }
}

/* Followers forget their leader, as when their election timers run out; then i stands. */
static void campaign(struct fixture *x, unsigned i)
{
    for (unsigned j = 0; j < raft_fixture_n(&x->f); j++) {
        if (server(x, j)->state == RAFT_FOLLOWER)
            server(x, j)->follower_state.current_leader.id = 0;
    }
    server(x, i)->follower_state.randomized_election_timeout = 0;
}

static bool leads(struct fixture *x, unsigned i) { return raft_state(server(x, i)) == RAFT_LEADER; }

static bool elect(struct fixture *x, unsigned i)
{
    for (unsigned tries = 0; tries < 5 && !leads(x, i); tries++) {
        campaign(x, i);
        for (raft_time end = now(x) + 200; now(x) < end && !leads(x, i);)
            step(x);
    }
    return leads(x, i);
}

static void on_submitted(struct raft_apply *req, int status, void *result)
{
    (void)status;
    (void)result;
    free(req);
}

/* One command through libraft, whatever the guard would say to its time. False if libraft refuses. */
static bool submit_now(struct fixture *x, unsigned i, char value)
{
    struct raft_apply *req = mem_zalloc(sizeof(*req));
    struct raft_buffer buf = { raft_calloc(1, 8), 8 };
    int                rv;

    *(char *)buf.base = value;
    rv = raft_apply(server(x, i), req, &buf, 1, on_submitted);
    if (rv == 0)
        return true;
    raft_free(buf.base);
    free(req);
    return false;
}

/* As the node does it: behind the guard only when it says so. */
static bool submit(struct fixture *x, unsigned i, char value)
{
    if (x->guarded && !guard_may_submit(&x->guards[i]))
        return false;
    return submit_now(x, i, value);
}

/* Are the applied sequences prefixes of one another? */
static bool agree(struct fixture *x)
{
    for (unsigned i = 0; i < raft_fixture_n(&x->f); i++) {
        for (unsigned j = 0; j < i; j++) {
            const struct machine *a = &x->machines[i];
            const struct machine *b = &x->machines[j];

            if (memcmp(a->values, b->values, a->count < b->count ? a->count : b->count) != 0)
                return false;
        }
    }
    return true;
}

static bool applied(struct fixture *x, unsigned i, char value)
{
    return memchr(x->machines[i].values, value, x->machines[i].count) != NULL;
}

static void on_changed(struct raft_change *req, int status)
{
    (void)req;
    (void)status;
}

/* ---- proofs ---- */

/* Runs it where it may crash: its result, or -1 when it was killed. */
static int in_child(int (*run)(bool), bool guarded)
{
    static const int fatal[] = { SIGSEGV, SIGBUS, SIGABRT, SIGFPE, SIGILL };
    int              status = 0;
    pid_t            child = fork();

    if (child == 0) {
        if (!freopen("/dev/null", "w", stderr) || !freopen("/dev/null", "w", stdout))
            _exit(2);
        for (size_t i = 0; i < ARRAY_LEN(fatal); i++)
            (void)signal(fatal[i], SIG_DFL);    /* not for cmocka and the sanitizers to tell of */
        _Exit(run(guarded));
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    return WIFEXITED(status) ? WEXITSTATUS(status) : -1;
}

enum { HELD = 77, BROKEN = 100, ROW = 1u };

static bool (*schedule_in_child)(bool guarded);

static int run_schedule(bool guarded)
{
    return schedule_in_child(guarded) ? HELD : 0;
}

/* The schedule fails without the guard, holds with it, and fails again when only the given rows are taken out of it. */
static void prove(bool (*holds)(bool guarded), uint32_t rows)
{
    int without_rows;

    assert_false(holds(false));
    assert_true(holds(true));
    if (rows == 0)
        return;    /* not a matter of one place that could be switched off */
    schedule_in_child = holds;
    guard_disabled_rows = rows;
    without_rows = in_child(run_schedule, true);
    guard_disabled_rows = 0;
    assert_int_not_equal(without_rows, HELD);
}
