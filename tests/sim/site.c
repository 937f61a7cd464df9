/* site.c - what consensus.c is in the broker, on the timeline of a run. */
#include "tests/sim/site.h"

#include <inttypes.h>
#include <stdlib.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/cursor.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "cluster/raft/wire.h"
#include "tests/sim/heartbeats.h"
#include "tests/sim/sickness.h"
#include "tests/sim/site_parts.h"
#include "tests/sim/volumes.h"

#define PROPOSAL_COMMANDS_MAX 4u

/* ---- events of one life ---- */

struct site_event {
    struct event     event;
    struct site *node;
    unsigned         life;
    void (*then)(struct site *n);
};

static void site_event_drop(struct event *e)
{
    free(CONTAINER_OF(e, struct site_event, event));
}

static void site_event_fire(struct event *e)
{
    struct site_event *ne = CONTAINER_OF(e, struct site_event, event);
    struct site   *n = ne->node;
    struct timeline   *t = &n->cluster->run->timeline;
    uint64_t           sleeps_us = life_sleeps(&n->life, t->now_us);

    if (ne->life == n->life.number && sleeps_us) {
        timeline_add(t, e, sleeps_us);
        return;
    }
    if (ne->life == n->life.number && n->up) {
        n->cluster->run->touched |= 1u << n->id;
        ne->then(n);
    }
    free(ne);
}

void site_later(struct site *n, uint64_t delay_us, void (*then)(struct site *n))
{
    struct site_event *ne = mem_alloc(sizeof(*ne));

    *ne = (struct site_event){ { .fire = site_event_fire, .drop = site_event_drop }, n, n->life.number, then };
    timeline_add(&n->cluster->run->timeline, &ne->event, delay_us);
}

/* ---- clients ---- */

struct request {
    struct proposal     proposal;
    struct cluster *cluster;
    unsigned            node;
    uint64_t            ids[PROPOSAL_COMMANDS_MAX];
    struct answer       answers[PROPOSAL_COMMANDS_MAX];
    struct buffer       commands;
    submitted_fn       *done;    /* of site_submit() */
    void               *arg;
    struct buffer       more;
};

void site_settle(struct proposal *p, enum command_fate fate)
{
    struct request *r = CONTAINER_OF(p, struct request, proposal);

    for (unsigned i = 0; i < p->count; i++) {
        trace_note(&r->cluster->run->trace,
                   fate == COMMAND_ACKNOWLEDGED ? TRACE_ACKNOWLEDGED
                   : fate == COMMAND_REFUSED    ? TRACE_REFUSED
                                                : TRACE_IN_DOUBT,
                   r->node, p->group, r->ids[i], p->status, 0);
        history_settle(&r->cluster->history, r->ids[i], fate);
    }
    if (r->done)
        r->done(r->arg, fate, p->index, &r->answers[0]);
    buffer_fini(&r->more);
    buffer_fini(&r->commands);
    free(r);
}

static struct request *request_new(struct site *n, unsigned group)
{
    struct request *r = mem_zalloc(sizeof(*r));

    r->cluster = n->cluster;
    r->node = n->id;
    r->proposal.group = (uint16_t)group;
    r->proposal.answers = r->answers;
    buffer_init(&r->commands);
    buffer_init(&r->more);
    return r;
}

static uint64_t request_next_id(struct request *r)
{
    uint64_t id = history_propose(&r->cluster->history, r->node, r->proposal.group);

    r->ids[r->proposal.count++] = id;
    r->cluster->tally->proposed++;
    return id;
}

static void request_add(struct request *r, struct dice *dice)
{
    struct buffer command;

    buffer_init(&command);
    r->cluster->machine->command(r->cluster->run, dice, request_next_id(r), &command);
    put_le_view(&r->commands, buffer_view(&command), COMMAND_HEAD);
    buffer_fini(&command);
}

static void request_propose(struct request *r, struct site *n)
{
    r->proposal.commands = buffer_view(&r->commands);
    group_propose(n->replicas[r->proposal.group].group, &r->proposal);
}

void site_propose(struct site *n, unsigned group, unsigned count)
{
    struct request *r = request_new(n, group);

    assert(count > 0 && count <= PROPOSAL_COMMANDS_MAX);
    while (count-- > 0)
        request_add(r, &n->dice);
    request_propose(r, n);
}

uint64_t site_forward(struct site *const *nodes, const struct site *n, unsigned group)
{
    unsigned leader = (unsigned)group_leader(n->replicas[group].group);
    uint64_t id = n->cluster->history.commands_count;

    if (!leader || !nodes[leader]->up || node_health_state(n->health)->is_withdrawn ||
        (leader != n->id && !heartbeats_link_is_up(n, leader)))
        return 0;
    site_propose(nodes[leader], group, 1);
    site_run(nodes[leader]);
    n->cluster->run->touched |= 1u << leader;
    return id;
}

void site_submit(struct site *n, unsigned group, struct view command, submitted_fn *done, void *arg)
{
    struct request *r = request_new(n, group);

    r->done = done;
    r->arg = arg;
    r->answers[0].more = &r->more;
    put_le(&r->commands, command.len + 8, COMMAND_HEAD);    /* machine_shard's: an id, then what the shard is given */
    put_le(&r->commands, request_next_id(r), 8);
    buffer_append_view(&r->commands, command);
    request_propose(r, n);
}

/* ---- group_ops ---- */

static uint64_t op_now_ms(void *context)
{
    const struct site *n = ((struct replica *)context)->node;

    return (uint64_t)((int64_t)(n->cluster->run->timeline.now_us / 1000) + n->monotonic_offset_ms);
}

static uint64_t op_unix_ms(void *context)
{
    return heartbeats_unix_ms(((struct replica *)context)->node);
}

static bool op_may_pipeline(void *context)
{
    return ((struct replica *)context)->node->cluster->pipelines;
}

static enum time_trust op_time_trust(void *context)
{
    return heartbeats_time_trust(((struct replica *)context)->node);
}

static uint64_t op_random(void *context)
{
    return dice_u64(&((struct replica *)context)->node->dice);
}

static void op_send(void *context, uint16_t group, uint64_t to, struct view frame)
{
    struct site *n = ((struct replica *)context)->node;

    if (wire_is_notice(frame) && !n->cluster->history.may_fork)
        trace_fail(&n->cluster->run->trace, "no_conflict_without_a_fork", "node %u group %u", n->id, group);
    if (to == 0 || to > NODES_MAX || to == n->id)
        trace_fail(&n->cluster->run->trace, "frames_have_a_receiver", "node %u sends to %" PRIu64, n->id, to);
    if (!life_goes_on(&n->life) || n->disk.blocks_caller || !heartbeats_link_is_up(n, (unsigned)to))
        return;
    n->cluster->tally->frames++;
    network_send(&n->cluster->network, n->id, (unsigned)to, frame);
}

static void op_committed(void *context, struct committed *entry)
{
    const struct site *n = ((struct replica *)context)->node;

    if (n->cluster->sickness && entry->proposals)
        sickness_check_time(n->cluster->sickness, n, entry);
    site_job_add(context, JOB_APPLY, entry, entry->index, VIEW_NONE);
}

static void op_refused(void *context, struct proposal *chain, enum status why)
{
    struct replica *r = context;
    bool            doubt = why == ST_IN_DOUBT || r->node->life.over;

    while (chain) {
        struct proposal *next = chain->next;

        chain->status = why;
        site_settle(chain, doubt ? COMMAND_IN_DOUBT : COMMAND_REFUSED);
        chain = next;
    }
}

static void op_checkpoint(void *context, uint16_t group, uint64_t index)
{
    (void)group;
    site_job_add(context, JOB_CHECKPOINT, NULL, index, VIEW_NONE);
}

static void op_save(void *context, uint16_t group)
{
    (void)group;
    site_job_add(context, JOB_SAVE, NULL, 0, VIEW_NONE);
}

static void op_restore(void *context, uint16_t group, uint64_t index, struct view rows)
{
    (void)group;
    site_job_add(context, JOB_RESTORE, NULL, index, rows);
}

static void op_changed(void *context, uint16_t group, enum status st)
{
    struct replica *r = context;

    trace_note(&r->node->cluster->run->trace, TRACE_CHANGED, r->node->id, group, st, 0, 0);
    if (st == ST_OK)
        r->node->cluster->tally->changes++;
}

static void op_failed(void *context, uint16_t group, const char *reason)
{
    struct replica *r = context;

    (void)reason;
    trace_note(&r->node->cluster->run->trace, TRACE_GROUP_FAILED, r->node->id, group, 0, 0, 0);
    r->restarting = true;
    r->node->cluster->tally->group_failures++;
}

static bool op_compares(void *context, UNUSED uint16_t group, UNUSED uint64_t site)
{
    return ((struct replica *)context)->node->cluster->compares;
}

static void op_forked(void *context, UNUSED uint16_t group)
{
    ((struct replica *)context)->node->is_forked = true;
}

static const struct group_ops replica_ops = {
    .now_ms = op_now_ms,
    .unix_ms = op_unix_ms,
    .time_trust = op_time_trust,
    .random = op_random,
    .may_pipeline = op_may_pipeline,
    .send = op_send,
    .committed = op_committed,
    .refused = op_refused,
    .checkpoint = op_checkpoint,
    .save = op_save,
    .restore = op_restore,
    .changed = op_changed,
    .failed = op_failed,
    .compares = op_compares,
    .forked = op_forked,
};

/* ---- disk ---- */

/* I14: a log is not trimmed beyond what the image holds. */
static void disk_trimmed(void *arg, unsigned group, uint64_t snapshot_index)
{
    struct site      *n = arg;
    struct state_machine *sm = n->replicas[group].machine;

    n->cluster->tally->trims++;
    if (sm && sm->ops->image_index(sm) < snapshot_index)
        trace_fail(&n->cluster->run->trace, "trimmed_is_in_the_image",
                   "node %u group %u: snapshot at %" PRIu64 ", image at %" PRIu64, n->id, group, snapshot_index,
                   sm->ops->image_index(sm));
}

static uint64_t disk_committed(void *arg, unsigned group)
{
    const struct site          *n = arg;
    const struct group_history *h = &n->cluster->history.groups[group];
    uint64_t                    i = h->entry_terms_size;

    while (i > 0 && !h->entry_terms[i - 1])
        i--;
    return i > 0 ? i - 1 : 0;
}

/* What is committed stays where it is; but a replica that still hears old leaders, and nothing yet of the term in which that
 * was done, has no part in it, and may give way to them. */
static void disk_truncated(void *arg, unsigned group, uint64_t index, uint64_t committed)
{
    struct site            *n = arg;
    const struct group_history *h = &n->cluster->history.groups[group];

    for (uint64_t i = index; i <= min_u64(disk_last_index(&n->disk, group), committed); i++)
        if (h->entry_terms[i] && h->entry_terms[i] == disk_entry_term(&n->disk, group, i) &&
            n->disk.groups[group].term >= h->commit_terms[i])
            trace_fail(&n->cluster->run->trace, "committed_is_not_truncated",
                       "node %u group %u: entry %" PRIu64 " of term %" PRIu64, n->id, group, i, h->entry_terms[i]);
}

static void disk_reported(void *arg)
{
    site_run(arg);
}

/* ---- lives ---- */

void site_init(struct site *n, struct cluster *cluster, unsigned id, struct dice dice)
{
    *n = (struct site){ .cluster = cluster, .id = id, .dice = dice };
    n->life = (struct life){ .over = true, .effects_left = UINT64_MAX };
    n->monotonic_offset_ms = (int64_t)dice_between(&n->dice, 1, 1000000);
    list_init(&n->todo);
    list_init(&n->answers);
    disk_init(&n->disk, cluster->run, &n->life, id, dice_new(dice_u64(&n->dice), id));
    n->disk.trimmed = disk_trimmed;
    n->disk.committed = disk_committed;
    n->disk.truncated = disk_truncated;
    n->disk.reported = disk_reported;
    n->disk.arg = n;
    cluster->network.lives[id] = &n->life;
    for (unsigned g = 1; g <= cluster->groups; g++) {
        n->replicas[g].node = n;
        n->replicas[g].number = g;
        n->replicas[g].machine_disk = cluster->machine->disk_new(NULL);
    }
}

void site_fini(struct site *n)
{
    assert(!n->up);
    for (unsigned g = 1; g <= n->cluster->groups; g++)
        n->cluster->machine->disk_free(n->replicas[g].machine_disk);
    disk_fini(&n->disk);
}

static void check_configurations(struct site *n);

static void tick(struct site *n)
{
    check_configurations(n);
    for (unsigned g = 1; g <= n->cluster->groups && !n->life.over && !n->disk.blocks_caller; g++)
        group_tick(n->replicas[g].group);
    site_run(n);
    site_later(n, dice_between(&n->dice, n->cluster->tick_us / 2, n->cluster->tick_us * 3 / 2), tick);
}

static void replica_start(struct replica *r)
{
    static const uint64_t sites[] = { 1, 2, 3, 4, 5, 6, 7, 8 };
    struct site      *n = r->node;
    struct cluster   *c = n->cluster;
    struct machine_place  place = { c->run, &n->life, n->id, (uint16_t)r->number, dice_new(dice_u64(&n->dice), r->number) };
    struct group_config   config = {
          .number = (uint16_t)r->number,
          .site = n->id,
          .voters = sites,
          .voter_count = n->id <= c->voters ? c->voters : 0,
          .election_timeout_ms = c->election_timeout_ms,
          .heartbeat_ms = c->election_timeout_ms / 10,
          .install_timeout_ms = 4 * c->election_timeout_ms,
          .log_budget = c->log_budget,
          .trailing = c->trailing,
          .log = &n->disk.log,
          .ops = &replica_ops,
          .context = r,
    };
    enum status st;

    r->machine = c->machine->open(&place, r->machine_disk);
    config.image_index = r->applied_index = r->machine->ops->image_index(r->machine);
    r->place = history_place(&c->history, r->number, r->applied_index);
    r->busy = 0;
    r->restarting = false;
    history_hash(&c->history, n->id, r->number, r->place, r->machine->ops->hash(r->machine));
    r->group = group_new(&config);
    group_set_catch_up_limit(r->group, n->id % 2 ? 0 : 32 * KIB);
    st = group_start(r->group);
    if (st != ST_OK)
        trace_fail(&c->run->trace, "log_is_readable", "node %u group %u: %s", n->id, r->number, status_text(st));
    trace_note(&c->run->trace, TRACE_STARTED, n->id, r->number, group_term(r->group), 0, group_last_index(r->group));
}

uint64_t site_stored_image_index(struct site *n, unsigned group)
{
    struct machine_place  place = { n->cluster->run, &n->life, n->id, (uint16_t)group, dice_new(0, group) };
    struct state_machine *machine = n->cluster->machine->open(&place, n->replicas[group].machine_disk);
    uint64_t              index = machine->ops->image_index(machine);

    n->cluster->machine->close(machine);
    return index;
}

void site_boot(struct site *n)
{
    assert(!n->up);
    n->life = (struct life){ .number = n->life.number + 1, .effects_left = UINT64_MAX };
    n->up = true;
    n->draining = false;
    n->cluster->run->touched |= 1u << n->id;
    trace_note(&n->cluster->run->trace, TRACE_BOOT, n->id, 0, n->life.number, 0, 0);
    for (unsigned g = 1; g <= n->cluster->groups; g++)
        replica_start(&n->replicas[g]);
    heartbeats_start(n);
    site_run(n);
    site_later(n, dice_below(&n->dice, n->cluster->tick_us) + 1, tick);
}

static void forget_jobs(struct list *jobs)
{
    for (struct node *link; (link = list_pop_front(jobs));) {
        struct job *j = CONTAINER_OF(link, struct job, link);

        if (j->entry)
            site_leave_in_doubt(j->entry->proposals);
        site_job_free(j);
    }
}

/* The processes' memory goes; the disk has decided already what stays. */
static void bury(struct site *n)
{
    n->up = false;
    n->life.over = true;
    heartbeats_stop(n);
    forget_jobs(&n->todo);
    forget_jobs(&n->answers);
    if (n->restoring)
        site_job_free(n->restoring);
    n->restoring = NULL;
    n->state_scheduled = n->answers_scheduled = false;
    for (unsigned g = 1; g <= n->cluster->groups; g++) {
        struct replica *r = &n->replicas[g];

        group_close(r->group);
        n->cluster->machine->close(r->machine);
        if (r->checkpoint) {
            n->cluster->tally->checkpoint_crash_each_step_same_hash_s++;
            site_job_free(r->checkpoint);
        }
        r->checkpoint = NULL;
        r->group = NULL;
        r->machine = NULL;
        history_restarted(&n->cluster->history, n->id, g);
    }
}

void site_crash(struct site *n, bool power_loss)
{
    assert(n->up);
    n->life.over = true;
    disk_crash(&n->disk, power_loss);
    bury(n);
    if (power_loss)
        n->cluster->tally->power_losses++;
    else
        n->cluster->tally->crashes++;
}

void site_drain(struct site *n)
{
    n->draining = true;
    for (unsigned g = 1; g <= n->cluster->groups; g++)
        group_drain(n->replicas[g].group);
    site_run(n);
}

bool site_quiet(const struct site *n)
{
    for (unsigned g = 1; g <= n->cluster->groups; g++)
        if (n->replicas[g].busy || !group_quiet(n->replicas[g].group))
            return false;
    return true;
}

void site_close(struct site *n)
{
    assert(n->up && site_quiet(n));
    if (n->health)    /* a probe of the disk may be under way */
        disk_crash(&n->disk, false);
    trace_note(&n->cluster->run->trace, TRACE_CLOSE, n->id, 0, n->life.number, 0, 0);
    bury(n);
}

void site_mend_disk(struct site *n)
{
    n->disk.slow = n->disk.hangs = n->disk.blocks_caller = false;
    n->disk.extra_sync_us = 0;
}

/* ---- work ---- */

void site_receive(struct site *n, unsigned from, struct view frame)
{
    struct cursor cursor = cursor_of(frame);
    uint16_t      group;

    if (!n->up)
        return;
    n->cluster->run->touched |= 1u << n->id;
    if (heartbeats_receive(n, from, frame) || n->disk.blocks_caller || !heartbeats_link_is_up(n, from))
        return;
    (void)read_bytes(&cursor, 2);    /* wire.h: version, type */
    group = read_u16(&cursor);
    if (cursor_failed(&cursor) || group == 0 || group > n->cluster->groups)
        trace_fail(&n->cluster->run->trace, "frames_have_a_group", "from node %u: %u", from, group);
    if (wire_is_snapshot(frame) && !volumes_fits_snapshot(n->cluster->volumes, n, from, group))
        return;
    group_receive(n->replicas[group].group, from, frame);
    site_run(n);
}

struct site *site_leading(struct site *const *nodes, unsigned count, unsigned group)
{
    for (unsigned i = 1; i <= count; i++)
        if (nodes[i]->up && !nodes[i]->life.over && group_is_leader(nodes[i]->replicas[group].group))
            return nodes[i];
    return NULL;
}

void site_run(struct site *n)
{
    for (unsigned g = 1; g <= n->cluster->groups && !n->life.over; g++)
        group_run(n->replicas[g].group);
}

/* ---- invariants ---- */

/* Of a first configuration that never changed: who has an entry that counts as committed? */
static void check_quorum(struct replica *r, uint64_t index, uint64_t term, struct site *const *nodes)
{
    struct cluster *c = r->node->cluster;
    unsigned            have = 0;

    for (unsigned i = 1; i <= c->voters; i++)
        have += nodes[i]->disk.groups[r->number].snapshot.index >= index ||
                disk_entry_term(&nodes[i]->disk, r->number, index) == term;
    if (have <= c->voters / 2)
        trace_fail(&c->run->trace, "committed_is_on_a_majority",
                   "node %u group %u: entry %" PRIu64 " of term %" PRIu64 " is on %u disks of %u", r->node->id,
                   r->number, index, term, have, c->voters);
}

static void check_configuration(struct replica *r)
{
    struct site              *n = r->node;
    struct group_member       members[NODES_MAX];
    size_t                    count = group_members(r->group, members, ARRAY_LEN(members));
    struct view               bytes = disk_configuration(&n->disk, r->number);
    struct raft_configuration stored;
    bool                      same;

    if (bytes.len == 0 && count == 0)
        return;
    same = wire_configuration_decode(bytes, &stored) == ST_OK && stored.n == count;
    for (size_t i = 0; same && i < count; i++)
        same = stored.servers[i].id == members[i].site && stored.servers[i].role == (int)members[i].role;
    raft_configuration_close(&stored);
    if (!same)
        trace_fail(&n->cluster->run->trace, "configuration_is_that_of_the_log", "node %u group %u", n->id, r->number);
}

/* A configuration counts from the moment it is in the log, and no longer than that. */
static void check_configurations(struct site *n)
{
    if (n->cluster->fixed_voters || !disk_idle(&n->disk))
        return;
    for (unsigned g = 1; g <= n->cluster->groups; g++)
        if (!n->replicas[g].restarting && group_quiet(n->replicas[g].group))
            check_configuration(&n->replicas[g]);
}

static void observe_commits(struct replica *r, uint64_t from, uint64_t to, struct site *const *nodes)
{
    struct site      *n = r->node;
    struct group_history *h = &n->cluster->history.groups[r->number];

    /* Entry 1, the first configuration, is the same everywhere and committed by definition. */
    for (uint64_t i = max_u64(max_u64(from + 1, 2), n->disk.groups[r->number].first); i <= to; i++) {
        uint64_t term = disk_entry_term(&n->disk, r->number, i);
        bool     first = i >= h->entry_terms_size || !h->entry_terms[i];

        history_committed(&n->cluster->history, n->id, r->number, i, term);
        if (first && n->cluster->fixed_voters)
            check_quorum(r, i, term, nodes);
    }
}

void site_observe(struct site *n, struct site *const *nodes)
{
    for (unsigned g = 1; g <= n->cluster->groups; g++) {
        struct replica     *r = &n->replicas[g];
        struct replica_seen now = { group_leader(r->group) == n->id, group_term(r->group), group_committed_index(r->group) };
        uint64_t            committed;

        if (r->restarting && now.commit < n->cluster->history.groups[g].seen[n->id].commit) {
            history_restarted(&n->cluster->history, n->id, g);
            r->restarting = false;
        }
        committed = n->cluster->history.groups[g].seen[n->id].commit;
        history_seen(&n->cluster->history, n->id, g, now);
        if (now.commit > committed)
            observe_commits(r, committed, now.commit, nodes);
    }
}
