#pragma once
/*
 * group_leave.h - a group that nobody is in leaves the log, where there are several nodes.
 *
 *   its desk, without a member ── look ──► each shard with the filter: is no durable session in it?  its token
 *                              ── look ──► the same, and the same token ──► IDEL
 *
 * Who subscribes renews the token of the group's own row, and then adds itself (durable_subscribe.c). A look may come between the two,
 * and two looks with the same token never do.
 *
 * Ownership  its desk's.
 * Threads    the first worker.
 */
#include <stdbool.h>

struct group_leave;
struct sub_place;
struct worker;

struct group_leave *group_leave_new(unsigned place_count);
/* What was seen is forgotten, and answers that are still to come do nothing. NULL does nothing. */
void group_leave_free(struct group_leave *l);
/* places: as many as there are to be; fid 0: the filter is not there. Nothing is asked while an answer to the last look is still to
 * come. */
void group_leave_look(struct group_leave *l, struct worker *w, const struct sub_place *places);
/* The last look: in no shard. */
bool group_leave_found_nobody(const struct group_leave *l);
