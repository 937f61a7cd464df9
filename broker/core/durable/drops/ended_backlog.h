#pragma once
/*
 * ended_backlog.h - counts and reports what an ended session had not acknowledged, before its rows are swept.
 *
 *   its cursors, a portion at a time ──► one read of each index ──► metrics, warning, events ──► SWEEP
 *
 * Every message is counted. The first 1,000 of a session also raise an event, and only these are read. A worker reports on 64
 * sessions at a time. After a crash before the SWEEP, the session is reported again: an expired one by its shard's leader, and
 * any other by the next start, without its client ID.
 *
 * Threads    a worker.
 */
#include "broker/lib/base/view.h"

struct conf_zone;
struct worker;

enum { ENDED_BACKLOG_EVENTS_MAX = 1000 };

/* client_id is copied, and may be empty. */
void ended_backlog_report(struct worker *w, uint16_t shard, uint64_t sid, struct view client_id);
/* The same for a session that has expired. A backlog also raises the alarm session_expired. */
void ended_backlog_report_expiry(struct worker *w, uint16_t shard, uint64_t sid, struct view client_id,
                                 bool is_imposed);
/* The same if table Y records the expiry. It is given up if this node no longer leads the shard. Further calls for the session do
 * nothing until ended_backlog_sweep_ended() on this worker. */
void ended_backlog_report_as_leader(struct worker *w, uint16_t shard, uint64_t sid, struct view client_id,
                                    bool is_imposed);
void ended_backlog_sweep_ended(uint64_t sid);
/* The settings have chosen the interval, not the client. Only then does the backlog count in delivery.lost. */
bool ended_backlog_expiry_is_imposed(const struct conf_zone *zone, uint8_t version, uint32_t expiry_s);
/* The worker stops: sessions that wait for their turn are left to the next start. */
void ended_backlog_stop(struct worker *w);
