#pragma once
/*
 * acl_inquiry.h - a request that waits for a server. authorize.c implements it, and acl_review.c uses it too.
 *
 * Ownership  after ACL_LATER, the last answer frees the inquiry; otherwise the caller does.
 * Threads    the client's worker.
 */
#include "auth/authorize.h"
#include "auth/authz/acl_births.h"

struct auth_question {
    struct acl_policy  *policy;     /* one reference */
    struct client_info *client;     /* not to be looked at once it is cancelled */
    struct auth_access  access;     /* its topic is text[] */
    uint64_t            version;    /* acl_policy_version() when it was first asked */
    unsigned            step;       /* who is being asked */
    auth_verdict_fn    *done;       /* NULL: nobody waits any more */
    void               *arg;
    auth_review_fn     *reviewed;   /* of a review; then `done` only says that somebody waits */
    void               *reviewed_arg;
    bool                source_failed;
    bool                awaits_directory_name; /* the pending answer is about directory_name_of() */
    uint64_t            directory_row;         /* digest of the row that denied in that answer */
    unsigned            directory_denials;     /* how often the answer had that row; 0: it was no denial */
    struct births      *births;     /* owned; while it is set, the steps are asked about these and not about `access` */
    char                text[];
};

/* From step `from` on; *by: who answers. ACL_LATER: *inquiry waits for the step it names. */
enum acl_answer acl_ask_steps(struct acl_policy *p, unsigned from, struct acl_question *q, struct client_info *client,
                              struct auth_question **inquiry, const char **by);
/* As acl_ask_steps(), for a request that acl_needs_births_inquiry(). */
enum acl_answer acl_ask_births_first(struct acl_policy *p, const struct acl_question *q, struct client_info *client,
                                     struct auth_question **inquiry, const char **by);
/* NULL does nothing. */
void acl_inquiry_free(struct auth_question *x);
