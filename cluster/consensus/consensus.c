/* consensus.c - the thread that runs all groups of this node. */
#include "cluster/consensus/consensus.h"

#include <errno.h>
#include <event2/event.h>
#include <event2/event_struct.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/container.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/os/timed_wait.h"
#include "broker/lib/base/random.h"
#include "cluster/consensus/consensus_parts.h"
#include "cluster/consensus/courier.h"
#include "cluster/consensus/leases.h"
#include "cluster/raft/wire.h"
#include "storage/db/disk_reserve.h"

enum {
    TICK_MS = 20,                /* with other voters: what election and heartbeat timers are measured in */
    TICK_CALM_MS =
        LEASE_ASK_MS + 10,   /* each such tick sends the heartbeats and lease requests of all groups together */
    TICK_ALONE_MS = 250,         /* nobody to hear from */
    LOG_TOTAL_PARTS = 8,         /* of the node's memory, one is for the entries that await checkpoints */
    APPLY_HERE_MAX = 32 * KIB,   /* applied sooner than another thread is awake */
    ROUNDS_MAX = 16,             /* before timers get their turn */
    TRAILING = 64,               /* entries behind a snapshot: a follower seldom needs more, and then all rows */
};

/* ---- what the groups ask for ---- */

static uint64_t op_now_ms(void *context)
{
    (void)context;
    return clock_monotonic_ms();
}

static uint64_t op_unix_ms(void *context)
{
    (void)context;
    return store_clock_ms();
}

static int64_t unix_offset_ms(void)
{
    return (int64_t)(store_clock_ms() - clock_monotonic_ms());
}

static enum time_trust op_time_trust(void *context)
{
    const struct consensus *c = context;

    if (c->config.links &&
        links_level(c->config.links) < LINK_REPLICA_LEVEL) /* the log keeps its old form until the migration */
        return TIME_UNCONFIRMED;
    if (c->config.links && links_time_has_majority(c->config.links))
        return TIME_AGREED;
    return llabs(unix_offset_ms() - c->start_offset_ms) <= TIME_AHEAD_MAX_MS ? TIME_STEADY : TIME_UNCONFIRMED;
}

static uint64_t op_random(void *context)
{
    (void)context;
    return random_u64();
}

static bool op_may_pipeline(void *context)
{
    const struct consensus *c = context;

    return c->config.links != NULL;
}

/* A single broker has nobody to take over, so it waits only for a checkpoint. After that, the write decides (disk_failure.h), but
 * for one entry at a time: those of all groups together would not fit where each one does. */
static bool op_claim_room(void *context, size_t bytes)
{
    struct consensus *c = context;

    if (consensus_claim_room(c, bytes) || disk_has_failed())
        return true;
    if (!c->alone || c->log_bytes > ENTRY_MAX || c->has_forced_entry)
        return false;
    c->has_forced_entry = true;
    return true;
}

static void op_send(void *context, uint16_t group, uint64_t to, struct view frame)
{
    struct consensus *c = context;

    if (!c->courier || consensus_is_damaged(c) || !peers_is_up(c, to) || !steward_may_say(c, group, frame))
        return;
    (void)links_send(c->config.links, to, LANE_CONSENSUS, LINK_RAFT, frame);    /* may be lost */
    if (wire_is_election(frame))    /* the next group's term and vote are synced on this thread */
        links_push(c->config.links);
}

static void op_committed(void *context, struct committed *entry)
{
    struct consensus *c = context;

    c->members[entry->group].entry_ms = clock_monotonic_ms();
    c->members[entry->group].handed = entry->index;
    c->members[entry->group].handed_term = entry->term;
    if (c->courier)
        courier_handed(c->courier, entry->group, entry->index);
    state_thread_address(c->config.state, entry);
    letter_chain_add(&c->entries, &entry->letter);
    c->entry_bytes += entry->commands.len;
}

static void op_refused(void *context, struct proposal *chain, enum status why)
{
    struct consensus *c = context;
    struct proposal  *next;

    if (c->courier) {
        courier_refused(c->courier, chain, why);
        return;
    }
    for (; chain; chain = next) {
        next = chain->next;
        chain->status = why;
        replies_add(&c->replies, chain);
    }
}

static void flush_entries(struct consensus *c)
{
    letter_chain_post(&c->entries, state_thread_mailbox(c->config.state));
    c->entry_bytes = 0;
}

/* A few small entries are applied here and now. */
static void apply_or_flush(struct consensus *c)
{
    if (c->entries.newest && c->alone && c->entry_bytes <= APPLY_HERE_MAX)
        state_thread_stand_in(c->config.state, &c->entries);
    flush_entries(c);
}

void post_task(struct consensus *c, struct state_task *task, enum state_task_kind kind, uint16_t group,
               void (*done)(struct letter *l, void *owner))
{
    flush_entries(c);
    task->kind = kind;
    task->group = group;
    task->done = done;
    state_thread_post(c->config.state, task);
}

void answer_behind_entries(struct consensus *c, struct proposal *p)
{
    flush_entries(c);
    state_thread_reply(c->config.state, p);
}

static void open_checkpointed(struct letter *l, void *owner)
{
    struct state_task *task = CONTAINER_OF(l, struct state_task, letter);
    struct consensus  *c = owner;
    struct member     *m = &c->members[task->group];

    m->checkpoint_wanted = false;
    m->memory = task->memory;
    m->checkpoint_ms = clock_monotonic_ms();
    metric_inc(METRIC_CLUSTER_IMAGES);
    group_checkpointed(m->group);
}

static void op_checkpoint(void *context, uint16_t group, uint64_t index)
{
    struct consensus *c = context;
    struct member    *m = &c->members[group];

    m->checkpoint_wanted = true;
    m->checkpoint.index = index;
    post_task(c, &m->checkpoint, STATE_CHECKPOINT, group, open_checkpointed);
}

void op_leading(void *context, uint16_t group, bool leads)
{
    struct consensus *c = context;

    c->members[group].is_led = leads;
    if (c->members[group].mute)    /* said when it is not any more */
        return;
    flush_entries(c);    /* who waits for this finds all that was committed before on its way */
    atomic_store_explicit(&c->members[group].led_term, leads ? group_term(c->members[group].group) : 0,
                          memory_order_release);
    c->leaders_changed = true;
    (void)pthread_mutex_lock(&c->lock);
    c->led += leads ? 1 : -1u;
    (void)pthread_cond_broadcast(&c->changed);
    (void)pthread_mutex_unlock(&c->lock);
    if (c->config.leading)
        c->config.leading(c->config.context, group, leads);
}

static void op_woken(void *context, uint16_t group)
{
    struct consensus *c = context;

    group_set_add(&c->awake, group);
}

static void op_changed(void *context, uint16_t group, enum status st)
{
    (void)context;
    log_info(NULL, "raft_membership_changed group=%u result=\"%s\"", group, status_text(st));
}

/* Comparing changes the form of log entries, so it waits for the migration of an old cluster. */
static bool op_compares(void *context, uint16_t group, UNUSED uint64_t site)
{
    const struct consensus *c = context;

    return c->config.links && !is_own_group(c, group) && links_level(c->config.links) >= LINK_REPLICA_LEVEL;
}

static void op_forked(void *context, uint16_t group)
{
    struct consensus *c = context;

    log_error(NULL, "raft_history_outvoted group=%u effect=\"this node stops serving and replaces its store\"", group);
    atomic_store_explicit(&c->is_damaged, true, memory_order_relaxed);
}

static const struct group_ops ops = { .now_ms = op_now_ms,
                                      .unix_ms = op_unix_ms,
                                      .time_trust = op_time_trust,
                                      .random = op_random,
                                      .may_pipeline = op_may_pipeline,
                                      .claim_room = op_claim_room,
                                      .send = op_send,
                                      .committed = op_committed,
                                      .refused = op_refused,
                                      .checkpoint = op_checkpoint,
                                      .save = op_save,
                                      .restore = op_restore,
                                      .woken = op_woken,
                                      .leading = op_leading,
                                      .changed = op_changed,
                                      .compares = op_compares,
                                      .forked = op_forked };

/* ---- letters ---- */

void answer_closed(struct proposal *p)
{
    p->status = ST_CLOSED;
    p->letter.open = p->answered;
    mailbox_post(p->reply_to, &p->letter);
}

static void open_proposal(struct letter *l, void *owner)
{
    struct consensus *c = owner;
    struct proposal  *p = proposal_of(l);

    if (!atomic_load_explicit(&c->ended, memory_order_relaxed)) {
        if (c->courier)
            courier_propose(c->courier, p);
        else
            group_propose(c->members[p->group].group, p);
        return;
    }
    answer_closed(p);
}

void consensus_propose(struct consensus *c, struct proposal *p)
{
    assert(p->group < c->config.groups);
    p->letter.open = open_proposal;
    mailbox_post(&c->mailbox, &p->letter);
    /* seq_cst with the store in consensus_stop(), which then drains: one of us sees the letter. */
    if (atomic_load_explicit(&c->ended, memory_order_seq_cst))
        (void)mailbox_drain(&c->mailbox, c);
}

void consensus_propose_together(struct consensus *c, struct proposal *first)
{
    struct letter_chain chain = { 0 };

    for (struct proposal *p = first, *next; p; p = next) {
        assert(p->group < c->config.groups);
        next = p->next;
        p->next = NULL;
        p->letter.open = open_proposal;
        letter_chain_add(&chain, &p->letter);
    }
    letter_chain_post(&chain, &c->mailbox);
    if (atomic_load_explicit(&c->ended, memory_order_seq_cst))    /* as in consensus_propose() */
        (void)mailbox_drain(&c->mailbox, c);
}

void consensus_entry_applied(struct letter *l, void *owner)
{
    struct consensus *c = owner;
    struct committed *entry = CONTAINER_OF(l, struct committed, letter);

    c->members[entry->group].memory = entry->memory;
    c->members[entry->group].applied = entry->index;
    group_applied(c->members[entry->group].group, entry);
}

static void open_stop(struct letter *l, void *owner)
{
    struct consensus *c = owner;

    (void)l;
    c->stopping = true;
    c->stopping_ms = clock_monotonic_ms();
    if (c->courier) {
        courier_drain(c->courier);
        leases_drain(c->leases);
    }
    EACH_GROUP(c, i)
        group_drain(c->members[i].group);
}

/* ---- the thread ---- */

static bool is_in_ordinary_state(const struct consensus *c, uint16_t number)
{
    const struct member *m = &c->members[number];

    return !m->mute && !m->saving && !m->fetched &&
           (!c->courier || consensus_leader(c, number) == group_leader(m->group));
}

/* Messages drive replication, so load alone needs no fast tick. Elections, retries and moves of replicas do. */
bool consensus_is_calm(const struct consensus *c)
{
    uint64_t now_ms = clock_monotonic_ms();

    GROUP_SET_FOREACH(&c->awake, i) {
        const struct group *g = c->members[i].group;

        if (g && (now_ms >= group_calm_until_ms(g) || !is_in_ordinary_state(c, i)))
            return false;
    }
    if (now_ms >= c->asleep_calm_until_ms) {
        EACH_GROUP(c, i) {
            if (now_ms >= group_calm_until_ms(c->members[i].group))
                return false;
        }
    }
    return !c->stopping && (!c->courier || courier_is_calm(c->courier));
}

static void schedule_tick(struct consensus *c)
{
    struct timeval tv;

    c->alone = !c->courier;
    EACH_GROUP(c, i)
        c->alone = c->alone && group_members(c->members[i].group, NULL, 0) <= 1;
    c->ticks_slowly = !c->alone && consensus_is_calm(c);
    tv = (struct timeval){ 0, (c->alone ? TICK_ALONE_MS : c->ticks_slowly ? TICK_CALM_MS : TICK_MS) * 1000 };
    (void)event_add(&c->tick_event, &tv);
}

static bool is_peer_up(const void *consensus, uint64_t site)
{
    return peers_is_up(consensus, site);
}

static void report_silence(struct consensus *c, uint16_t group, uint64_t now_ms)
{
    struct member *m = &c->members[group];

    if (c->config.silent && !m->mute && group_is_leader(m->group) &&
        now_ms - m->entry_ms >= c->config.silence_s * UINT64_C(1000)) {
        m->entry_ms = now_ms;
        c->config.silent(c->config.context, group);
    }
}

static void tick(struct consensus *c)
{
    uint64_t now_ms = clock_monotonic_ms(), log_bytes = 0;

    c->tick_is_due = c->has_forced_entry = false;
    c->asleep_calm_until_ms = UINT64_MAX; /* group_tick() wakes all groups */
    if (c->courier) {
        links_cork(c->config.links);    /* until the turn that follows */
        links_add_pings(c->config.links);
        checkpoints_share_catch_up_budget(c); /* a group whose log is full begins a checkpoint by itself */
    }
    EACH_GROUP(c, i) {
        group_skip_absent(c->members[i].group, is_peer_up);
        group_tick(c->members[i].group);
        checkpoints_tick(c, i, now_ms);
        report_silence(c, i, now_ms);
        log_bytes += group_log_bytes(c->members[i].group) + group_uncommitted_bytes(c->members[i].group);
    }
    disk_reserve_set_owed(c->config.reserve,
                          2 * log_bytes); /* a checkpoint and a compaction of the log may run together */
    if (c->courier)
        peers_tick(c, now_ms);
    schedule_tick(c);
}

/* A stand-in may still be at work. */
static void on_tick(evutil_socket_t fd, short events, void *arg)
{
    struct consensus *c = arg;

    (void)fd;
    (void)events;
    c->tick_is_due = true;
}

/* Only ends the wait: turn() opens the letters and runs the groups. */
static void on_wake(evutil_socket_t fd, short events, void *arg)
{
    (void)fd;
    (void)events;
    (void)arg;
}

static void wait_for_events(struct consensus *c)
{
    bool sleep = mailbox_may_sleep(&c->mailbox);
    bool allows_stand_ins = sleep && c->ticks_slowly;

    if (allows_stand_ins)
        stand_ins_allow(c, true);
    (void)event_base_loop(c->base, sleep ? EVLOOP_ONCE : EVLOOP_ONCE | EVLOOP_NONBLOCK);
    if (allows_stand_ins)
        stand_ins_allow(c, false);
    if (sleep)
        mailbox_woken(&c->mailbox);
    if (c->tick_is_due)
        tick(c);
}

/* The event is edge-triggered, so the descriptor is never read. */
static void wake_in_next_ms(struct consensus *c)
{
    enum { MS_NS = 1000000 };
    uint64_t          now_ns = clock_monotonic_ns();
    struct itimerspec after = { .it_value.tv_nsec = (long)(MS_NS - now_ns % MS_NS) };

    if (c->paced_ms == now_ns / MS_NS)
        return;
    c->paced_ms = now_ns / MS_NS;
    (void)timerfd_settime(event_get_fd(&c->pace_event), 0, &after, NULL);
}

static void visit_group(struct consensus *c, uint16_t number)
{
    struct member *m = &c->members[number];

    if (m->group)
        group_run(m->group);
    checkpoints_count_bytes(c, m);
    if (!m->group) {
        group_set_remove(&c->awake, number);
    } else if (group_is_paced(m->group)) {
        wake_in_next_ms(c);
    } else if (group_is_idle(m->group) && is_in_ordinary_state(c, number)) {
        group_set_remove(&c->awake, number);
        c->asleep_calm_until_ms = min_u64(c->asleep_calm_until_ms, group_calm_until_ms(m->group));
    }
}

static void check_sleeping_groups(UNUSED struct consensus *c)
{
#ifndef NDEBUG
    EACH_GROUP(c, i) {
        const struct member *m = &c->members[i];

        if (group_set_next(&c->awake, i) == i)
            continue;
        assert(group_is_idle(m->group) && is_in_ordinary_state(c, i) && m->counted_held == member_held_bytes(m));
        group_run(m->group); /* asserts that it has no work */
    }
#endif
}

bool consensus_run_groups(struct consensus *c)
{
    bool more = false;

    if (c->courier)
        (void)courier_run(c->courier);    /* what is proposed here goes into this turn's entries */
    GROUP_SET_FOREACH(&c->awake, i)
        visit_group(c, i);
    check_sleeping_groups(c);
    checkpoints_bound_memory(c);
    apply_or_flush(c);
    if (c->courier) {
        more = courier_run(c->courier);    /* a group has begun to lead, or answers may go on */
        peers_tell_leaders(c);
        leases_run(c->leases, clock_boottime_ms());
    }
    replies_flush(&c->replies);
    return more;
}

/* The messages of all groups leave together, and before this node's own write, so that the peers' disks work at the same time. */
static bool run_round(struct consensus *c)
{
    bool more;

    if (c->courier)
        links_cork(c->config.links);
    (void)mailbox_drain(&c->mailbox, c);
    more = consensus_run_groups(c);
    if (c->courier)
        links_uncork(c->config.links);
    return more;
}

/* What is written on this thread is done when log_dispatch() returns, and the groups go on with it. */
static void turn(struct consensus *c)
{
    bool more = true;

    for (unsigned round = 0; more; round++) {
        more = run_round(c);
        more = log_dispatch(c->config.log, c->alone && round < ROUNDS_MAX) || more ||
               (round < ROUNDS_MAX && mailbox_pending(&c->mailbox));
    }
    if (c->ticks_slowly && !consensus_is_calm(c))
        schedule_tick(c);
}

static bool all_quiet(const struct consensus *c)
{
    EACH_GROUP(c, i) {
        if (!group_quiet(c->members[i].group))
            return false;
    }
    return true;
}

/* So that the next start has next to nothing to apply. */
static bool makes_last_images(struct consensus *c)
{
    enum last_checkpoint step = checkpoints_before_stop(c);

    if (step == LAST_CHECKPOINT_BEGUN)
        turn(c);
    return step != LAST_CHECKPOINT_NONE;
}

/* Large entries behind the snapshots of all groups take at most a quarter of the node's memory, and their part of the disk. */
static size_t trailing_bytes(const struct consensus *c)
{
    size_t in_memory = container_memory_share(4, UINT64_MAX), on_disk = c->config.trailing_bytes;

    return (in_memory && on_disk ? min_size(in_memory, on_disk) : in_memory + on_disk) / c->config.groups;
}

static void *consensus_main(void *arg)
{
    struct consensus *c = arg;

    metrics_thread_start();
    schedule_tick(c);
    log_gather(c->config.log, true);
    log_set_stand_in(c->config.log, (struct stand_in){ consensus_begin_stand_in, consensus_end_stand_in, c });
    turn(c);    /* what consensus_start() began */
    while (!c->stopping || !all_quiet(c) || makes_last_images(c)) {
        wait_for_events(c);
        turn(c);
    }
    log_set_stand_in(c->config.log, (struct stand_in){ 0 });
    log_gather(c->config.log, false);
    return NULL;
}

/* ---- life ---- */

struct consensus *consensus_new(void)
{
    struct consensus  *c = mem_zalloc(sizeof(*c));
    int                timer = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);

    c->base = event_base_new();
    if (timer < 0 || !c->base || !mailbox_init(&c->mailbox)) {
        if (timer >= 0)
            (void)close(timer);
        if (c->base)
            event_base_free(c->base);
        free(c);
        return NULL;
    }
    c->log_total_max = container_memory_share(LOG_TOTAL_PARTS, UINT64_MAX);
    (void)pthread_mutex_init(&c->lock, NULL);
    (void)pthread_cond_init(&c->changed, NULL);
    (void)event_assign(&c->mailbox_event, c->base, c->mailbox.event_fd, EV_READ | EV_ET | EV_PERSIST, on_wake, c);
    (void)event_assign(&c->pace_event, c->base, timer, EV_READ | EV_ET | EV_PERSIST, on_wake, c);
    (void)event_assign(&c->tick_event, c->base, -1, 0, on_tick, c);
    (void)pthread_mutex_init(&c->stand_in, NULL);
    return c;
}

struct mailbox *consensus_mailbox(struct consensus *c)
{
    return &c->mailbox;
}

void consensus_make_group(struct consensus *c, uint16_t number, bool joins)
{
    struct member       *m = &c->members[number];
    struct state_machine *sm = c->config.machines[number];
    bool                  alone = !c->config.voters || is_own_group(c, number);
    struct group_config  config = { .number = number,
                                     .site = c->config.site,
                                     .voters = alone ? &c->config.site : c->config.voters,
                                     .voter_count = alone   ? 1
                                                    : joins ? 0
                                                            : c->config.voter_count,
                                     .recovers = c->config.recovers && !alone,
                                     .image_index = sm->ops->image_index(sm),
                                     .log_budget = c->config.log_memory,
                                     .log_ahead = c->config.log_ahead,
                                     .trailing = c->config.links ? TRAILING : 0,
                                     .trailing_bytes = trailing_bytes(c),
                                     .log = c->config.log,
                                     .ops = &ops,
                                     .context = c };

    m->checkpoint_ms = m->entry_ms = clock_monotonic_ms();
    m->group = group_new(&config);
    c->here++;
    group_set_add(&c->awake, number);
}

static void close_groups(struct consensus *c)
{
    EACH_GROUP(c, i)
        group_close(c->members[i].group);
    replies_flush(&c->replies);
    if (c->courier)
        (void)mailbox_drain(&c->mailbox, c);    /* answers to other nodes, which it cannot send any more */
    peers_end(c);
}

/* Letters of the log for what a start that failed had begun. */
static void abandon_start(struct consensus *c)
{
    while (!all_quiet(c)) {
        wait_for_events(c);
        (void)mailbox_drain(&c->mailbox, c);
        (void)consensus_run_groups(c);
    }
    close_groups(c);
}

void consensus_prepare(struct consensus *c, const struct consensus_config *config)
{
    c->config = *config;
    c->start_offset_ms = unix_offset_ms();
    c->members = mem_zalloc(config->groups * sizeof(c->members[0]));
    c->awake = group_set_new(config->groups);
    (void)event_add(&c->mailbox_event, NULL);
    (void)event_add(&c->pace_event, NULL);
    for (uint16_t i = 0; i < config->groups; i++) {
        if (config->machines[i])
            consensus_make_group(c, i, config->joined && config->joined[i] && !config->recovers);
    }
    if (config->links)
        peers_start(c);
}

enum status consensus_start(struct consensus *c)
{
    enum status st = ST_OK;

    EACH_GROUP(c, i)
        st = st == ST_OK ? group_start(c->members[i].group) : st;
    if (st == ST_OK && !thread_start(&c->thread, "consensus", consensus_main, c))
        st = ST_IO;
    if (st != ST_OK) {
        abandon_start(c);
        return st;
    }
    c->running = true;
    return ST_OK;
}

enum status consensus_wait_leading(struct consensus *c, unsigned timeout_ms)
{
    struct timespec until = clock_deadline(CLOCK_MONOTONIC, timeout_ms);
    bool            late = false;
    bool            all;

    (void)pthread_mutex_lock(&c->lock);
    while ((c->courier ? c->current < c->probed : c->led < c->here) && !late)
        late = !wait_for_condition(&c->changed, &c->lock, &until);
    all = c->courier ? c->current >= c->probed : c->led >= c->here;
    (void)pthread_mutex_unlock(&c->lock);
    return all ? ST_OK : ST_AGAIN;
}

void consensus_stop(struct consensus *c)
{
    if (!c->running)
        return;
    c->running = false;
    c->stop.open = open_stop;
    mailbox_post(&c->mailbox, &c->stop);
    (void)pthread_join(c->thread, NULL);
    atomic_store_explicit(&c->ended, true, memory_order_seq_cst);
    (void)mailbox_drain(&c->mailbox, c);    /* what raced with the end */
    close_groups(c);
}

void consensus_free(struct consensus *c)
{
    if (!c)
        return;
    (void)event_del(&c->mailbox_event);
    (void)event_del(&c->tick_event);
    (void)event_del(&c->pace_event);
    (void)close(event_get_fd(&c->pace_event));
    event_base_free(c->base);
    (void)mailbox_drain(&c->mailbox, c);    /* of other nodes, after the end */
    mailbox_fini(&c->mailbox);
    (void)pthread_cond_destroy(&c->changed);
    (void)pthread_mutex_destroy(&c->lock);
    (void)pthread_mutex_destroy(&c->stand_in);
    leases_free(c->leases);
    whereabouts_free(c->whereabouts);
    holdings_free(c->holdings);
    group_set_fini(&c->awake);
    free(c->members);
    free(c);
}

uint64_t consensus_led_term(const struct consensus *c, uint16_t group)
{
    return atomic_load_explicit(&c->members[group].led_term, memory_order_acquire);
}
