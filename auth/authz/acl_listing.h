#pragma once
/*
 * acl_listing.h - the node's own rules for one client, in the order in which they decide, with an entry for each topic.
 *
 * Ownership  a listing has copies of the rules, because those of the built-in database may change meanwhile.
 * Threads    one that may read the policy in force.
 */
#include "auth/authz/acl_rules.h"

struct acl_entry {
    const char *step;     /* "role plc", "built_in_database" */
    const char *list;     /* "role plc", "built_in_database username", a file's path */
    struct view written;  /* the whole rule */
    struct view filter;   /* with the client's values */
    uint8_t     actions, qos, retain; /* as in struct acl_rule */
    bool        allow;
    bool        asks_server; /* it stands for a source whose rules are unknown */
    bool        is_exact;
    bool        is_any_topic; /* also those that begin with $ */
    bool        has_condition; /* the rule itself names the clients that it is for */
};

struct acl_listing {
    struct arena      arena;
    struct acl_entry *entries;
    size_t            count, capacity;
    const char       *step; /* that is being listed */
};

/* For acl_rules_match(): adds the rule to q->listing if it is for the client. */
void acl_listing_add(const struct acl_question *q, const struct acl_rules *list, const struct acl_rule *rule);
