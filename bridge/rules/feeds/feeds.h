#pragma once
/*
 * feeds.h - which rules feed each action, directly or by what they republish.
 *
 * A feed is derived from the settings alone, so it does not matter by which way they were changed. Its hash is the same on all
 * nodes and after a restart.
 *
 * Ownership  the feeds belong to their rule set, and are computed when they are first needed.
 * Threads    any that holds the rule set.
 */
#include "bridge/queue/sink.h"
#include "bridge/rules/rule_parts.h"

struct conf_rule;

struct feed_rule {
    const struct conf_rule *settings;
    const struct rule      *running;        /* NULL: it is disabled or invalid */
    bool                    is_direct;      /* it names the action */
    bool                    is_upstream;    /* another rule of the feed may select what it republishes */
};

struct feed {
    struct sink            *sink;
    struct feed_rule       *rules;
    size_t                  rule_count;
    uint64_t                hash;         /* also of the rules that do not run; 0 with an obstacle */
    const char             *obstacle;     /* why the action can have no time, or NULL */
    const struct conf_rule *stopped;      /* one of its rules that does not run, or NULL */
};

struct feeds {
    struct feed *items;
    size_t       count;
    uint64_t     intake;     /* a hash of the rewrite rules and transformations, which act before rules */
    uint64_t     version;    /* a hash of everything here; never 0 */
};

const struct feeds *feeds_of(const struct rule_set *set);
void                feeds_free(struct feeds *all);    /* NULL does nothing */

/* NULL: no rule names this action; the rule does not feed it. */
const struct feed      *feeds_find(const struct feeds *all, struct view action);
const struct feed_rule *feed_find_rule(const struct feed *f, const char *rule_id);

static inline bool feed_rule_has_state(const struct feed_rule *r)
{
    return r->running && r->running->input;
}

/* The source of the results of a rule with state. */
uint64_t feed_source_of_rule(const char *rule_id);
/* The source that has the rule's time for the keys of one site, or of SOURCE_DIRECT. It has no records. */
uint64_t feed_source_of_rule_for_site(const char *rule_id, uint64_t site);

/* Whether the rule runs and its FROM overlaps the topic filter. */
bool feed_rule_reads(const struct feed_rule *r, struct view filter);
