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

/* bridge.c */
void move_import(struct move *m);
void move_start_bridge(struct move *m);
void move_remove_bridge(struct move *m);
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
};
/* Lists the selected clients that have not moved. */
struct move_census move_take_census(struct move *m);
/* Whether a session has an unacknowledged message that was published before this time. */
bool move_has_backlog(struct move *m, enum side side, const char *client_id, uint64_t before_unix_ms);
/* Finds the messages that only a session on the origin has. */
void move_check_backlogs(struct move *m);
void move_check_clients_moved(struct move *m);
void move_copy_sessions(struct move *m);
void move_settle(struct move *m);

/* emqx_session.c. Connects to EMQX with a client's ID and the bridge's login. That closes the client's connection, and
 * resumes or creates its session. `subscriptions` are added, and may be NULL. */
void move_open_emqx_session(struct move *m, const char *client_id, uint32_t expiry_s, const json_t *subscriptions);

/* rules.c */
void move_print_rule_differences(struct move *m);
/* Lists the rules and sources that run on the origin, and returns their number. */
size_t move_list_running_rules(struct move *m);
void   move_hand_over_rules(struct move *m);
/* Finds the records and delayed messages that wait on the origin. */
void move_check_outgoing(struct move *m, bool must_be_empty);
