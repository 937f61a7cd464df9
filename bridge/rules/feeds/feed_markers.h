#pragma once
/*
 * feed_markers.h - turns the progress of sites and the failures of rules into markers for the actions that they feed.
 *
 * A site's message is acknowledged only when every queue knows which feed it has passed. That includes the queues of actions
 * that the settings no longer have, because they may come back. TABLES_FEDERATION therefore has a row "p:ACTION" for each action
 * that ever had a marker.
 *
 * Threads    a worker.
 */
#include "bridge/queue/markers.h"
#include "bridge/queue/site_progress.h"

struct feeds;

/* Sends `opening` to the queue of every action, each with its feed. The worker's hold waits for those of sites. */
void feeds_announce(struct worker *w, const struct feeds *all, struct marker opening);

/* For site_exchange. */
bool feeds_open_for_site(struct worker *w, struct site_feed *site);
void feeds_advance_site(struct worker *w, struct site_feed *site);

/* The actions have all results of a rule with state for the time before `until_ms`. `source` is one of the rule's (feeds.h). */
void feeds_advance_rule(const char *rule_id, uint64_t source, uint64_t until_ms);

/* The rule has failed on the current source's message; or only its `republish` has. */
void feeds_note_failure(struct worker *w, const char *rule_id);
void feeds_note_republish_failure(struct worker *w, const char *rule_id);
/* A rule with state has left a reading of `source` out of its result. The gap begins no later than `from_ms`. */
void feeds_note_dropped_reading(struct worker *w, const char *rule_id, uint64_t source, uint64_t from_ms);
