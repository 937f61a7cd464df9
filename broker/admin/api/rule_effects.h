#pragma once
/*
 * rule_effects.h - what the access rules in force mean for known logins: their rights, and denials that do not reach them.
 *
 * Known are the user names and common names that roles spell out, and the built-in and static users. Each is judged as a client of
 * another host, with its name as its client ID, and from each origin that a role names (role_origin.h). No server is asked.
 *
 * Threads    as each function says.
 */
#include "broker/admin/routing/route.h"

/* Appends a sentence to `warnings` for each denial that this role has or hides, up to a few. Thread: main. */
void rule_effects_warn_of_role(struct conf *conf, const char *role, json_t *warnings);
/* The same for all roles, and the file source, that differ between the snapshots. `after` is in force. Thread: main. */
void rule_effects_warn_of_change(const struct conf *before, struct conf *after, json_t *warnings);

/* Rules of a source that a request has saved. */
struct saved_source {
    const char *type;
    const char *owner_kind; /* of the built-in database: clientid, username or all; otherwise NULL */
    json_t     *owners;     /* the client IDs or user names; taken over */
};
/* Answers 200 with { warnings } if one of their denials is hidden, and otherwise 204. Thread: a handler. */
void rule_effects_reply_saved(struct call *c, struct saved_source saved);

/* Adds `rights` to each row of GET /admit. False after an answer. Thread: a handler. */
MUST_USE bool rule_effects_add_rights(struct call *c, json_t *clients);
/* rule_effects_warn_of_role() for a handler. */
void rule_effects_ask_of_role(struct call *c, const char *role, json_t *warnings);
