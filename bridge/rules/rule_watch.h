#pragma once
/*
 * rule_watch.h - events that are told in the middle of something else, and only while a rule selects from them:
 * deliveries, acknowledgements, drops, logins, access, pings, alarms.
 *
 *   hook ──► all columns, as bytes ──► letter ──► the rules, when the worker's turn has come to it
 *
 * Rules may publish, which must not happen in the middle of a delivery. What a rule publishes about a delivery is
 * itself delivered: such messages carry a mark, and nothing is told of them. The mark does not pass through the log or
 * to another node.
 */
#include "bridge/rules/rule_event.h"

struct message_parts;
struct worker;

/* Thread: main, before the workers run. */
void rule_watch_start(void);
/* The rules are others: hooks are watched that one of them needs. Thread: main. */
void rule_watch_follow(void);
void rule_watch_worker_stopped(void);

/* `name`, a validation or transformation, refuses a message; client NULL: the broker's own. Thread: worker. */
void rule_watch_tell_refused(struct worker *w, const struct client_info *client, const struct message *m,
                             enum event_type type, struct view name);

/* What is published while rules look at such an event gets the mark. Thread: worker, and so the next two. */
void rule_watch_mark(struct message_parts *parts);
/* Do they? And: they do again, or no longer; for those that go on later (rule_slow.h). */
bool rule_watch_is_telling(void);
void rule_watch_set_telling(bool telling);
