#pragma once
/*
 * rule_gaps.h - the periods in which a rule was disabled. They are gaps of its actions in GET /federation/completeness.
 *
 * The periods are kept in the rule's metadata, and only on a broker with sites:
 *
 *   disabling         { from_ms, behind: [{ site, from_ms }] } while the rule is disabled
 *   disabled_periods  a list of those, each with to_ms
 *
 * The times are those of the sites' acknowledgements. A site with a backlog delivers older messages, so it is listed in `behind`.
 *
 * Threads    any.
 */
#include "bridge/federation/status/known_gaps.h"

/* A request enables or disables the rule. `metadata` is about to be written. */
void rule_gaps_note(json_t *metadata, bool enables);

/* Adds the periods of a rule's metadata, which may be NULL, as they apply to this site. */
void rule_gaps_add(struct known_gaps *gaps, const json_t *metadata, const char *site);
