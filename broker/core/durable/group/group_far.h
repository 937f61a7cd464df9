#pragma once
/*
 * group_far.h - a desk's dispatcher (log_group.c, GROUP_DESK) and the members it has on all nodes.
 *
 * Threads    any worker. Without the group's lock, but for group_far_gift().
 */
#include "broker/lib/base/base.h"

struct group_entry;
struct group_word;
struct message;
struct shared_group;
struct shared_member;
struct worker;

/* A message on its way to a member: where to, and what goes with it. */
struct far_gift {
    uint64_t site;
    uint64_t member;
    uint64_t fid;
    uint64_t n;
    uint64_t assigned;
    uint16_t shard;
};
/* With the lock: the entry is that member's from now on. */
struct far_gift group_far_gift(struct group_entry *e, const struct shared_member *member);
/* Takes over the message's reference. */
void group_far_give(struct worker *w, struct shared_group *g, const struct far_gift *gift, struct message *m);

/* What another node, or this one, says of its members: MEMBER, LEFT, and after log_group_dispatch() HOLDS, DONE, BACK. */
void group_far_hear(struct worker *w, struct shared_group *g, uint64_t from, const struct group_word *word);
/* Before a question to the node: what was said to it or by it may have been lost, so what it does not say that it has, it has
 * not. */
void group_far_doubt(struct shared_group *g, uint64_t site);
/* All of the node has answered. Those of its members that did not have gone, and others get what it was doubted to have. */
void group_far_keep_answered(struct shared_group *g, uint64_t site, uint64_t question);
/* The node is gone, and with it its members: others get what they had. */
void group_far_lose(struct shared_group *g, uint64_t site);
bool group_far_has_members(struct shared_group *g);
/* Does a member say that it has no room, although it has none of ours? Then it may be that it was not heard. */
bool group_far_has_silent(struct shared_group *g);
/* Messages wait, and no member has room. *done: how often members were through with one, to tell whether they go on. */
bool group_far_is_full(struct shared_group *g, uint64_t *done);
