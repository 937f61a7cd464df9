#pragma once
/*
 * assignments.h - table A: QoS 2 messages of a shared group that are one member's for good (sessions.md §7.8).
 *
 *   member   WPUT, with the message ‖ ── GASSIGN ‖ ── PUBLISH ── PUBREC ── WREL ‖ ── PUBREL ── GDONE
 *   A row                                 made                                                  gone
 *   group                                 done with it: the member's window has the message (unless it is too big)
 *
 * Whoever comes second is refused, so that two dispatchers, or one before and
 * one after a crash, do not send a message to two members, nor to one twice: the
 * row has the packet identifier, too. A member that finds the message in its
 * window after a restart asks the row whether it is its own.
 *
 * A session may end while its GASSIGN is on the way: the shard notes sessions that have ended for an hour, if it has groups,
 * and refuses (ST_DENIED), so that the message is another's. tests/sim/models/group.c has what becomes of it else.
 *
 * Threads  the state thread.
 */
#include "storage/shard/command.h"
#include "storage/state/state_machine.h"

struct filter;
struct shard;

void assignments_gassign(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);
/* With its receipts. */
void assignments_session_ended(struct shard *s, uint64_t sid, uint64_t time_ms);
void assignments_forget_ended(struct shard *s, uint64_t minute, uint64_t time_ms);
/* The members have completed them. At most GDONE_ASSIGNED_MAX. */
void assignments_forget(struct shard *s, const struct filter *f, uint64_t first, uint64_t last);
