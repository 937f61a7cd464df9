/* group_members.c - who is in a group: one change at a time, from a settled leader. */
#include "cluster/raft/group_parts.h"

static void on_change(struct raft_change *req, int status)
{
    struct group *g = req->data;

    g->changing = false;
    g->config.ops->changed(g->config.context, g->config.number,
                           status == 0                   ? ST_OK
                           : status == RAFT_NOCONNECTION ? ST_BUSY
                                                         : ST_IN_DOUBT);
}

static int submit_step(struct group *g)
{
    char address[32];

    raft_io_address(g->step_site, address);
    switch (g->step) {
    case GROUP_ADD:     return raft_add(&g->raft, &g->change, g->step_site, address, on_change);
    case GROUP_STANDBY: return raft_assign(&g->raft, &g->change, g->step_site, RAFT_STANDBY, on_change);
    case GROUP_VOTER:   return raft_assign(&g->raft, &g->change, g->step_site, RAFT_VOTER, on_change);
    case GROUP_SPARE:   return raft_assign(&g->raft, &g->change, g->step_site, RAFT_SPARE, on_change);
    case GROUP_REMOVE:  return raft_remove(&g->raft, &g->change, g->step_site, on_change);
    }
    return RAFT_INVALID;
}

bool group_submit_change(struct group *g)
{
    if (!g->change_wanted || !guard_may_submit(&g->guard))
        return false;
    g->change_wanted = false;
    g->changing = true;
    g->change.data = g;
    if (submit_step(g) != 0) {
        g->changing = false;
        g->config.ops->changed(g->config.context, g->config.number, ST_INVALID);
    }
    return true;
}

void group_forget_change(struct group *g)
{
    if (!g->change_wanted)
        return;
    g->change_wanted = false;
    g->config.ops->changed(g->config.context, g->config.number, ST_AGAIN);
}

enum status group_change(struct group *g, enum group_step step, uint64_t site)
{
    if (!group_is_leader(g) || g->changing || g->change_wanted || g->raft.transfer)
        return ST_AGAIN;
    group_wake(g);
    g->change_wanted = true;
    g->step = step;
    g->step_site = site;
    return ST_OK;
}

bool group_is_voter(const struct group *g)
{
    const struct raft_server *own = guard_own_server(&g->raft);

    return own && own->role == RAFT_VOTER;
}

bool group_members_are_settled(const struct group *g)
{
    return guard_may_snapshot(&g->guard);
}

size_t group_members(const struct group *g, struct group_member *out, size_t room)
{
    const struct raft_configuration *c = &g->raft.configuration;

    for (unsigned i = 0; i < c->n && i < room; i++)
        out[i] = (struct group_member){ c->servers[i].id, (enum group_role)c->servers[i].role };
    return c->n;
}

uint64_t group_confirmed_by(const struct group *g, uint64_t site)
{
    const struct raft *r = &g->raft;

    if (g->restart || r->state != RAFT_LEADER) /* a leader commits only what it has stored itself (guard row 3) */
        return group_leader(g) == site ? r->commit_index : 0;
    for (unsigned i = 0; i < r->configuration.n; i++) {
        if (r->configuration.servers[i].id == site)
            return min_u64(r->leader_state.progress[i].match_index, r->commit_index);
    }
    return 0;
}

bool group_ends_before(const struct group *g, uint64_t index)
{
    return !g->restart && g->raft.state != RAFT_UNAVAILABLE && group_last_index(g) < index;
}

void group_peer_is_alive(struct group *g, uint64_t site)
{
    if (g->started && !g->restart)
        guard_note_contact(&g->guard, site);
}
