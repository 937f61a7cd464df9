#pragma once
/*
 * dry_run.h - what settings that are not in force would decide about a client. No verdict is cached for the client.
 *
 * Threads    as each function says.
 */
#include "auth/authorize.h"

struct acl_policy;

/* Decides a login by static users alone. REVIEW_UNKNOWN: another kind of authenticator would be asked, or the password matters and
 * is NULL. An empty password is none. Thread: one that may wait for a password hash. */
MUST_USE enum auth_review auth_dry_login(const struct conf *conf, const struct conf_listener *listener,
                                         struct client_info *client, const struct view *password);

/* Appends all that the listener's static users say about this name, with its password. Where two results are equal, so is each
 * decision about that user. False: the listener has another kind of authenticator. Thread: any. */
MUST_USE bool auth_dry_user_entry(const struct conf *conf, const struct conf_listener *listener, struct view username,
                                  struct buffer *out);

/* Appends each topic filter that an allowing rule in force has for the client, ended by a NUL. An earlier rule may still deny it.
 * No server is asked. Thread: a worker. */
void auth_dry_list_grants(const struct client_info *client, struct buffer *out);

struct auth_right {
    const char *permission; /* allow, deny, or ask: a server decides */
    const char *action;     /* all, publish or subscribe */
    const char *from;       /* "role NAME", a source's type, or a setting */
    struct view filter;
    struct view only;       /* in words, what narrows it further; may be empty */
};
typedef void auth_right_fn(void *arg, const struct auth_right *right);
/* Tells the rules in force that make a difference to the client. The first that matches decides, and all else is denied.
 * Thread: main or a worker. */
void auth_dry_list_rights(const struct client_info *client, auth_right_fn *fn, void *arg);

struct auth_saved_rules {
    const char *step;        /* "role NAME", or a source's type */
    const char *list;        /* one of its lists, such as "built_in_database username"; NULL: all */
    bool        with_allows; /* the denials that these rules hide count too */
};
struct auth_hidden_denial {
    struct view        denial, allow; /* as written; the allow begins with its place */
    const char        *denial_step, *allow_step;
    bool               is_same_list, denies_every_topic;
    struct auth_access access; /* a request that the denial matches, and that is allowed */
};
typedef void auth_hidden_denial_fn(void *arg, const struct auth_hidden_denial *hidden);
/* Tells each saved denial that an earlier allow hides from the client, in whole or in part. Thread: main or a worker. */
void auth_dry_find_hidden_denials(const struct client_info *client, const struct auth_saved_rules *saved,
                                  auth_hidden_denial_fn *fn, void *arg);

/* True: authorization.no_match is deny, but a file or the built-in database has a rule that allows everybody everything. Appends a
 * sentence that names the rule. Thread: any that may read a file. */
MUST_USE bool auth_dry_find_allow_all(const struct conf *conf, struct buffer *out);

/* False: there is no role, and no source but files whose rules allow other hosts only topics with a leading $.
 * Thread: any that may read a file. */
MUST_USE bool auth_dry_may_allow_other_hosts(const struct conf *conf);

/* Compiles the access rules. A source that cannot be used allows nothing. Thread: main. */
struct acl_policy *auth_dry_rules_new(struct conf *conf);
/* NULL does nothing. Thread: any. */
void auth_dry_rules_free(struct acl_policy *rules);
/* As auth_review(), by these rules. Their servers are asked. Thread: a worker. */
MUST_USE enum auth_review auth_dry_review(struct acl_policy *p, struct client_info *client, const struct auth_access *a,
                                          auth_review_fn *done, void *arg, struct auth_question **question);
