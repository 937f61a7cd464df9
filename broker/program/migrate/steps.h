#pragma once
/*
 * steps.h - the steps of a move, and their checks. A check changes nothing, and reports through move_obstacle().
 *
 * Threads    main.
 */
#include "broker/program/migrate/move.h"

#define BRIDGE_CLIENT_PREFIX "ms-bridge"

/* access.c. Returns the number of differences; they are obstacles if `must_agree`. */
unsigned move_compare_access(struct move *m, bool must_agree);

/* import.c */
void move_import(struct move *m);
void move_import_retained(struct move *m);
/* Some of EMQX's retained messages. Once the bridge has caught up, move_check_retained() expects them on Mainspring. */
json_t *move_sample_retained(struct move *m);
void    move_check_retained(struct move *m, const json_t *sample);

/* bridge.c */
void move_start_bridge(struct move *m);
void move_remove_bridge(struct move *m);
/* Removes Mainspring's half of the bridge, for an EMQX that is gone. */
void move_abandon_bridge(struct move *m, const char *why);
/* Whether move_start_bridge() has completed. */
bool move_has_bridge(struct move *m);
void move_check_limits(struct move *m);
/* Waits until what has been published so far has crossed the bridge. */
void move_await_bridge(struct move *m);

/* sessions.c */
struct move_census {
    unsigned without_copy; /* persistent sessions that the target lacks */
    unsigned not_moved;    /* clients that are connected to the origin */
    unsigned left_behind;  /* sessions on the origin whose clients have moved */
    unsigned on_target;    /* clients that have connected to the target */
};
/* Lists the selected clients that have not moved. */
struct move_census move_take_census(struct move *m);
/* Whether a session has an unacknowledged message that was published before this time. If EMQX does not list the
 * messages, this judges by its counters, and the caller must go on to move_report_unlisted_backlogs(). */
bool move_has_backlog(struct move *m, enum side side, const char *client_id, uint64_t before_unix_ms);
void move_report_unlisted_backlogs(struct move *m);
/* Finds the messages that only a session on the origin has. */
void move_check_backlogs(struct move *m);
void move_check_clients_moved(struct move *m);
/* Fails if a client uses the bridge's login. */
void move_check_logins(struct move *m);
void move_copy_sessions(struct move *m);
void move_settle(struct move *m);

/* emqx_session.c. Connects to EMQX with a client's ID and the bridge's login. That closes the client's connection, and
 * resumes or creates its session. `subscriptions` are added, and may be NULL. */
void move_open_emqx_session(struct move *m, const char *client_id, uint32_t expiry_s, const json_t *subscriptions);

/* rules.c */
void move_print_rule_differences(struct move *m);
/* Lists the rules and sources that run on the origin, and returns their number. */
size_t move_list_running_rules(struct move *m);
/* Finds what move_hand_over_rules() would refuse. */
void move_check_rules(struct move *m);
void   move_hand_over_rules(struct move *m);
/* Finds the records and delayed messages that wait on the origin. */
void move_check_outgoing(struct move *m, bool must_be_empty);
