#pragma once
/*
 * acl_source.h - a source of decisions that is more than a list of rules: a
 * database, an HTTP server, rules an operator changes while the node runs.
 *
 * Ownership  ops are borrowed for ever; `state` is the source's own, from open to
 *            close. A policy that was replaced is closed when its last question is answered.
 * Threads    open: main. ask: any worker. close: one that may wait.
 */
#include "auth/authz/acl_rules.h"

/* ACL_IGNORE: the source has nothing to say, as when it does not answer; the next one is asked.
 * ACL_SKIP_NEXT, for acl_source_answer() only: the same, but a next source of the same type is not asked. */
enum acl_answer { ACL_IGNORE, ACL_ALLOW, ACL_DENY, ACL_LATER, ACL_SKIP_NEXT };

struct acl_source_ops {
    const char *type;    /* authorization.sources[].type */
    bool        slow;    /* clients remember its answers */
    /* Reads its settings, which are `conf`'s; `error` says what is wrong with them. */
    enum status (*open)(struct conf *conf, const struct conf_authz_source *settings, void **state, char *error,
                        size_t error_size);
    void (*close)(void *state);    /* may wait */
    /* ACL_LATER: acl_source_answer(inquiry, ...) follows on this worker, not from within this call, and always:
     * the source has a time limit of its own. q lives for the call. `why`, where not NULL, wants the deciding rule in
     * words; then nobody is asked, and `inquiry` is NULL. */
    enum acl_answer (*ask)(void *state, struct acl_question *q, struct auth_question *inquiry, struct buffer *why);
    /* Once a second, and must not wait. False: its server is down. NULL: it has no server. */
    bool (*watch)(void *state);
};

extern const struct acl_source_ops acl_http_source, acl_postgresql_source, acl_mysql_source, acl_redis_source,
    acl_mongodb_source, acl_ldap_source;

/* Before authorization_start(). */
void acl_source_register(const struct acl_source_ops *ops);
void acl_source_answer(struct auth_question *inquiry, enum acl_answer answer);
/* Notes that the source's server gave no answer, and returns what the source says then. */
enum acl_answer acl_source_failed(struct auth_question *inquiry);
/* The question again, for rules that came with the answer; false: nobody waits for it any more. */
MUST_USE bool acl_source_question(struct auth_question *inquiry, struct acl_question *out);

struct client_acl;
/* What the first rule that matches says. */
enum acl_answer acl_judge_rows(const struct client_acl *rows, const struct acl_question *q);
