#pragma once
/*
 * subscription_review.h - a session's subscriptions as they are authorized again.
 *
 * Ownership  a review has a copy of the subscriptions, so the session may change between two steps.
 * Threads    the session's worker.
 */
#include "auth/auth.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/mqtt/topic.h"

struct session;
struct worker;

struct subscription_review {
    struct buffer       all;
    struct view         rest;    /* of `all` */
    struct topic_filter mounted; /* the current subscription */
    struct auth_access  access;  /* and the request that it stands for */
    unsigned            suspended; /* by this review */
    bool                has_doubt; /* a suspended subscription got no definite answer */
};

void subscription_review_init(struct subscription_review *r, struct session *s);
void subscription_review_fini(struct subscription_review *r);
/* Adds a subscription to a review that was zeroed, before its first step. */
void subscription_review_add(struct subscription_review *r, const struct topic_filter *mounted, uint8_t qos);
/* Moves to the next subscription, and sets `mounted` and access.qos. False: there is none. */
MUST_USE bool subscription_review_step(struct subscription_review *r);
/* Sets `access`. REVIEW_ASKING: the access rules decide about the current subscription. Anything else is the answer. */
MUST_USE enum auth_review subscription_review_screen(struct subscription_review *r, struct worker *w,
                                                     const struct client_info *ci);
/* Suspends the current subscription or makes it active, unless the client has replaced it meanwhile. */
void subscription_review_apply(struct subscription_review *r, struct session *s, enum auth_review answer);

/* Fills in the request that a stored filter stands for. False for subscriptions that the configuration makes: by
 * auto_subscribe, or by a rewrite rule, whose input was authorized and is no longer known. */
MUST_USE bool subscription_review_access(struct worker *w, const struct client_info *ci, struct view mounted_filter,
                                         uint8_t qos, struct auth_access *out);
/* Whether a stored filter reads a stream or queue that a deny rule names, as $stream/NAME or $queue/NAME. */
MUST_USE bool subscription_name_is_denied(struct worker *w, const struct client_info *ci,
                                          const struct topic_filter *mounted, uint8_t qos);
