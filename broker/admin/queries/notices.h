#pragma once
/*
 * notices.h - what a node tells the others before it answers a request, so that the next request may go to any of them.
 *
 *   a change         "apply the tables and these shards up to these indexes, and put the settings in force"
 *   a login attempt  "count this wrong password", or "forget this user's wrong passwords"
 *
 * The sender waits for the connected nodes, but at most one second. A node that has missed that limit declines further
 * changes at once until it has caught up, so a node with a hung disk delays only one answer.
 *
 * Threads    handlers.
 */
#include "broker/admin/routing/route.h"

/* The first byte of a notice. An earlier release declines a kind that it does not know, so a new one needs no feature level. */
enum notice_kind {
    NOTICE_CHANGE = 1,
    NOTICE_LOGIN_FAILED,
    NOTICE_LOGIN_SUCCEEDED,
    NOTICE_KEPT_MESSAGE,
    NOTICE_CHECK_SETTINGS, /* peer_check.h; answered with a JSON object, as are the next two */
    NOTICE_GET_DIGESTS,    /* digests.h */
    NOTICE_CHECK_LISTENER, /* listener_check.h */
    NOTICE_RULE_DELETION,
};

/* Runs the route's handler, and then shares what it has changed in the tables and the shards. Connected nodes that do not confirm are
 * named in the header X-Pending-Nodes. */
void notices_run_change(struct call *c);
/* The handler on this thread has published a retained or delayed message. Other publishes do not count as changes. */
void notices_note_kept_message(void);
/* Counts a wrong password for the user and the request's address, on all nodes. */
void notices_login_failed(struct call *c, const char *username);
/* Forgets the wrong passwords of the user and the request's address, on all nodes. */
void notices_login_succeeded(struct call *c, const char *username);
/* The same for every address, so that a new password ends the user's lock. */
void notices_password_changed(struct call *c, const char *username);
/* Calls deletion_request_for_rule() on all nodes. */
void notices_rule_deletion(struct call *c, struct view id);

/* Carries out another node's notice, and appends the answer. The byte 0: not in time, or it is of an unknown kind. */
void notices_answer(struct broker *b, struct view notice, struct buffer *answer);
