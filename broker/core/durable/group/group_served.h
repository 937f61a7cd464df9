#pragma once
/*
 * group_served.h - this node's members of shared groups in the log, where there are several nodes: a desk on one of them
 * gives them their messages (group_desk.h).
 *
 *   GIVE ─► group_entry ─► group_member_take() ─► ... ─► log_group_done(), _back(), _settled() ─► DONE, BACK
 *
 * The desk gives further messages before it hears that one was refused. So in a group that keeps its member, a refused message and
 * those behind it are held here, in order.
 *
 * What is said goes to the desk that asked last who is here; before one did, to the node that leads the group's shard.
 *
 * Threads    a worker's. tell: of the session's worker; with the group's lock held or not, as it says.
 */
#include "broker/lib/base/base.h"

struct group_entry;
struct group_word;
struct message;
struct shared_group;
struct shared_member;
struct worker;

/* The group is in the log, as a session of this worker knows. */
void group_served_open(struct worker *w, struct shared_group *g);

/* Its client came or went, or has room again. Both without the lock. */
void group_served_tell(struct worker *w, struct shared_group *g, const struct shared_member *member);
void group_served_tell_left(struct worker *w, struct shared_group *g, const struct shared_member *member);
/* With the lock: what became of a message that was given. `is_over`: nobody is to have it any more. The desk tells the log,
 * too, since this node may die before it does. */
void group_served_tell_done(struct worker *w, struct shared_group *g, const struct group_entry *e, bool is_over);
void group_served_tell_back(struct worker *w, struct shared_group *g, const struct group_entry *e, bool full);

/* Without the lock. True: the message is held until the member has room. */
bool group_served_hold(struct worker *w, struct shared_group *g, const struct message *m, bool is_refused);

/* Words of a desk. */
void group_served_asked(struct worker *w, uint64_t from, const struct group_word *word);
void group_served_given(struct worker *w, uint64_t from, const struct group_word *word, struct message *m);
