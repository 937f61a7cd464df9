#pragma once
/*
 * acl_rules.h - a list of access rules, compiled once; the first that matches decides.
 *
 *      gates   [who|topic] [who|topic] [who|topic] ...     16 bytes a rule, walked from end to end
 *                              │ may match
 *      rules   [........] [........] [........] ...        looked at only behind an open gate
 *
 * A gate holds hashes of what a rule wants literally: one client id or user
 * name, and the literal levels of its topics. A thousand rules are a microsecond
 * when few of them are about this client and this topic.
 *
 * What reads rules fills a builder: acl_file.c (Erlang terms), acl_raw.c
 * (JSON, as databases, REST and roles have it).
 *
 * How topics are compared is EMQX's: a subscription's filter is looked at as if
 * it were a topic, and '$' is nothing special. With strict_filters a subscription
 * is allowed only where the rule covers all of it, and denied where it would
 * reach a denied topic.
 *
 * Ownership  acl_builder_finish() returns the list, acl_rules_free() ends it.
 * Threads    a finished list is immutable: any.
 */
#include "auth/authorize.h"
#include "broker/lib/base/arena.h"
#include "broker/lib/base/text/netmask.h"

struct acl_listing;
struct regex;

/* ---- what a rule says ---- */

enum acl_who_kind { ACL_WHO_ALL, ACL_WHO_NOBODY, ACL_WHO_TEXT, ACL_WHO_REGEX, ACL_WHO_NETWORK, ACL_WHO_AND, ACL_WHO_OR };

struct acl_who {
    enum acl_who_kind kind;
    struct view       field;      /* TEXT, REGEX: a name for client_info_lookup() */
    struct view       text;
    struct regex     *regex;
    struct netmask    network;
    struct acl_who   *parts;      /* AND, OR: the first */
    struct acl_who   *next;
};

struct acl_topic {
    struct view       text;           /* a filter, perhaps with ${...} in it */
    bool              exact;          /* compared character by character */
    bool              has_template;
    struct acl_topic *next;
};

enum { ACL_QOS_ALL = 1 | 2 | 4, ACL_RETAIN_NO = 1, ACL_RETAIN_YES = 2, ACL_RETAIN_ALL = 3 };

struct acl_rule {
    bool              allow;
    uint8_t           actions;        /* bit 1 << enum auth_action */
    uint8_t           qos;            /* bit 1 << QoS */
    uint8_t           retain;         /* of a PUBLISH */
    unsigned          line;           /* in its file; 0: it has none */
    struct view       written;        /* as its author wrote it, for explanations */
    struct acl_who   *who;            /* NULL: everybody */
    struct acl_topic *topics;         /* NULL: no topic, unless one of the next two is set */
    bool              any_topic;
    bool              any_dollar_topic; /* every topic that starts with $ */
};

/* ---- building ---- */

struct acl_rules;
struct acl_builder;

struct acl_builder *acl_builder_new(const char *name);    /* of the list: "acl.conf", "role s7" */
/* Everything a rule points to is allocated or copied here. */
struct arena *acl_builder_arena(struct acl_builder *b);
/* ST_INVALID: `error` says why. The expression lives as long as the list. */
MUST_USE enum status acl_builder_regex(struct acl_builder *b, struct view pattern, struct regex **out, char *error,
                                       size_t error_size);
struct acl_topic *acl_builder_topic(struct acl_builder *b, struct view text);    /* "eq t/#" is exact */
/* Notes a wrong value for acl_rules_faults(), with what becomes of its rule. */
void acl_builder_fault(struct acl_builder *b, const struct acl_rule *rule, struct view why);
/* A wrong topic becomes a fault, and the rule fails closed (acl_topic_check.h). */
void              acl_builder_add(struct acl_builder *b, const struct acl_rule *rule);
struct acl_rules *acl_builder_finish(struct acl_builder *b);
void              acl_builder_abandon(struct acl_builder *b);    /* NULL does nothing */

void        acl_rules_free(struct acl_rules *r);                 /* NULL does nothing */
const char *acl_rules_name(const struct acl_rules *r);
size_t      acl_rules_count(const struct acl_rules *r);

struct acl_fault {
    struct acl_fault *next;
    unsigned          line;
    struct view       message;
};
/* The wrong values in the list, in its order; NULL: none. They live as long as the list. */
const struct acl_fault *acl_rules_faults(const struct acl_rules *r);

/* ---- asking ---- */

struct acl_settings {
    bool value_plus, value_hash, value_slash;    /* a placeholder's value may contain it; else the topic matches nothing */
    bool strict_filters;
    bool include_mountpoint;
};

#define ACL_LEVELS 8

/* One access, prepared once for all lists it is shown to. */
struct acl_question {
    const struct client_info  *client;
    const struct auth_access  *access;
    const struct acl_settings *settings;
    struct view                name; /* auth_denies_by_name(); otherwise it has no `p` */
    struct acl_listing        *listing; /* acl_listing.h: it gets the rules, and none matches; otherwise NULL */
    bool                       is_for_births; /* with `name`: the filter is that of Sparkplug births */
    bool                       sends_directory_name; /* ${username} in a request to a server is directory_name_of() */
    bool                       hashed;                  /* what follows is there: only long lists want it */
    uint32_t                   who[3];                  /* hashes: any, client id, user name */
    uint32_t                   topic[ACL_LEVELS + 1];    /* of its first n levels */
    uint32_t                   topic_mask;              /* 0: gates do not look at the topic */
    bool                       has_levels;              /* `level` is filled when the first gate needs it */
    uint32_t                   level[ACL_LEVELS];       /* the hash of each level alone */
};

void acl_question_init(struct acl_question *q, const struct client_info *client, const struct auth_access *access,
                       const struct acl_settings *settings);

/* `q` with the user name directory_name_of(). The result points to *client, which gets a shallow copy. */
struct acl_question acl_question_by_directory_name(const struct acl_question *q, struct client_info *client);

/* The first rule that matches, or NULL. */
const struct acl_rule *acl_rules_match(const struct acl_rules *r, struct acl_question *q);

/* For template.h, arg is the question: ${action} ${topic} ${qos} ${retain} and all that is known of the client. */
bool acl_question_placeholder(void *question, struct view name, struct buffer *out);

bool acl_who_matches(const struct acl_who *who, const struct client_info *client, bool when_too_hard);
/* Does a rule's topic text apply? For lists that are not compiled (client_acl.h), too. */
bool acl_topic_matches(const struct acl_question *q, struct view text, bool exact, bool has_template, bool allow);

/* Appends a rule's topic with the client's values. False: a value is missing, or not fit to stand in a topic. */
bool acl_topic_render(const struct acl_question *q, struct view text, bool allow, struct buffer *out);

/* The first rule that allows everybody every action on # or on any topic, unless an earlier one denies all that; or NULL. */
const struct acl_rule *acl_rules_find_allow_all(const struct acl_rules *r);

/* Whether a rule may allow a client of another host a topic without a leading $. */
bool acl_rules_may_allow_other_hosts(const struct acl_rules *r);

/* A hash of the rules as they were written. */
uint64_t acl_rules_digest(const struct acl_rules *rules, uint64_t seed);
