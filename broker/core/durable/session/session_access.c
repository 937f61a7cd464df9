/* session_access.c - see session_access.h. */
#include "broker/core/durable/session/session_access.h"

#include <stdlib.h>

#include "auth/changes.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/durable/session/last_connection.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/session/session_rows.h"
#include "broker/core/durable/session/stored_suspension.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/session/last_user.h"
#include "broker/core/session/registry.h"
#include "broker/core/session/subscription_review.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"

enum { STEPS_PER_TURN = 1000 };

struct access_check {
    struct claim              *claim;
    session_access_fn         *done;
    struct subscription_review review;
    struct auth_question      *question;
    struct client_info        *former;      /* the session's last client, if it is recorded */
    uint64_t                   former_user; /* session_user_of() it */
    uint64_t                   former_login; /* session_unproved_login_of() it */
    struct far_question        rows; /* of a stored session, as the next two */
    uint64_t                   sid;
    uint16_t                   shard;
    bool is_remote;
    bool is_user_deleted; /* so only the mountpoint guards the session */
};

static void take_answer(struct access_check *k, enum auth_review answer)
{
    struct claim *claim = k->claim;

    answer = subscription_review_weigh(&k->review, claim->worker, claim->connection->client, answer);
    if (answer == REVIEW_DENIED)
        connect_refuse_other_owner(claim);
    else if (answer != REVIEW_ALLOWED && answer != REVIEW_ASKING)
        connect_refuse(claim->connection, RC_SERVER_UNAVAILABLE, "authorization_failed");
}

/* The rules see topics without the mountpoint, so they cannot tell that a filter lies outside it. */
static bool is_outside_mountpoint(const struct worker *w, const struct client_info *ci, struct view filter)
{
    return client_info_mountpoint(ci).len > 0 &&
           !view_starts_with(collection_filter_topics(w, filter), client_info_mountpoint(ci));
}

static void on_answer(void *check, enum auth_review answer);

static enum auth_review judge_current(struct worker *w, struct access_check *k)
{
    struct client_info *ci = k->claim->connection->client;
    enum auth_review    answer = k->is_user_deleted ? REVIEW_ALLOWED : subscription_review_screen(&k->review, w, ci);

    return answer == REVIEW_ASKING ? auth_review(ci, &k->review.access, on_answer, k, &k->question) : answer;
}

static void run_check(struct worker *w, void *check)
{
    struct access_check *k = check;
    struct claim        *claim = k->claim;
    session_access_fn   *done = k->done;

    for (unsigned steps = 1; claim->connection && subscription_review_step(&k->review); steps++) {
        enum auth_review answer;

        if (is_outside_mountpoint(w, claim->connection->client, k->review.mounted.filter)) {
            connect_refuse_other_owner(claim);
            break;
        }
        answer = judge_current(w, k);
        arena_reset(&w->arena);
        if (answer == REVIEW_ASKING) {
            claim->asking = k;
            return;
        }
        take_answer(k, answer);
        if (steps == STEPS_PER_TURN) {
            worker_call(w, run_check, k);
            return;
        }
    }
    if (!k->is_remote)
        claim->identity.needs_access = false;
    subscription_review_fini(&k->review);
    client_info_free(k->former);
    free(k);
    done(claim);
}

static void on_answer(void *check, enum auth_review answer)
{
    struct access_check *k = check;

    k->claim->asking = NULL;
    take_answer(k, answer);
    run_check(k->claim->worker, k);
}

void session_access_cancel(struct claim *claim)
{
    if (LIKELY(!claim->asking))
        return;
    auth_question_cancel(claim->asking->question);
    worker_call(claim->worker, run_check, claim->asking);
    claim->asking = NULL;
}

/* ---- which claims need a check ---- */

/* The session is the claimant's own, or that of a user who cannot return and can give it no message from outside its mountpoint.
 * Sets is_user_deleted. Thread: the claimant's worker. */
static bool is_rightful(struct access_check *k)
{
    const struct client_info *now = k->claim->connection->client;
    bool                      is_superuser;

    k->is_user_deleted |= k->former && auth_user_was_deleted(k->former, &is_superuser);
    if (k->is_user_deleted && (k->claim->clean_start || client_info_mountpoint(now).len == 0))
        return true;
    return k->former_user == 0 && (now->proved.client_id != PROOF_NONE ||
                                   (k->former_login != 0 && k->former_login == session_unproved_login_of(now)));
}

/* Empty `attributes`: only `user` is known of the session's last client. NULL: it was the claimant's user. */
static struct access_check *check_new(struct claim *claim, struct view attributes, uint64_t user,
                                      session_access_fn *done)
{
    struct client_info *former =
        attributes.len ? last_connection_client(registry_client_id(claim->entry), attributes) : NULL;
    struct access_check *k;

    user = former ? session_user_of(former) : user;
    if (user != 0 && user == claim->identity.username) {
        client_info_free(former);
        return NULL;
    }
    k = mem_alloc(sizeof(*k));
    *k = (struct access_check){ .claim = claim, .done = done, .former = former, .former_user = user };
    k->former_login = former ? session_unproved_login_of(former) : 0;
    return k;
}

/* False for an imported session, whose last client was the import. */
static bool has_same_listener(const struct access_check *k)
{
    return k->former && k->claim->connection &&
           strcmp(k->former->listener, k->claim->connection->client->listener) == 0;
}

/* The review has all subscriptions of the session. */
static void begin_check(struct worker *w, void *check)
{
    struct access_check *k = check;
    bool                 has_other_user = k->former_user != k->claim->identity.username;

    subscription_review_keep_guards(&k->review, has_other_user, true);
    k->review.is_takeover = has_other_user || !has_same_listener(k);
    if (k->claim->connection && is_rightful(k))
        k->review.rest = VIEW_NONE;
    run_check(w, k);
}

bool session_access_check(struct claim *claim, struct session *s, session_access_fn *done)
{
    struct access_check *k;

    if (!claim->identity.needs_access || !session_is_persistent(s) || session_is_expired(s) ||
        registry_session_owner(claim->entry) != 0)
        return false;
    k = check_new(claim, durable_last_attributes(s), registry_session_user(claim->entry), done);
    if (!k)
        return false;
    if (!s->durable) {
        k->former_login = last_user_login(s);
        k->is_user_deleted = last_user_was_deleted(s);
    }
    subscription_review_init(&k->review, s);
    worker_call(claim->worker, begin_check, k);
    return true;
}

void session_access_check_remote(struct claim *claim, struct view subscriptions, session_access_fn *done)
{
    struct access_check *k = mem_alloc(sizeof(*k));

    *k = (struct access_check){ .claim = claim, .done = done, .review.is_takeover = true, .is_remote = true };
    buffer_append_view(&k->review.all, subscriptions);
    k->review.rest = buffer_view(&k->review.all);
    worker_call(claim->worker, run_check, k);
}

static void ask_for_rows(struct access_check *k, const struct session_place *from);

static void on_rows(struct far_question *q, struct worker *w)
{
    struct access_check     *k = CONTAINER_OF(q, struct access_check, rows);
    struct cursor            rows = cursor_of(far_answered(q));
    struct session_rows_item item = { 0 };
    struct topic_filter      f;
    bool                     is_read;

    while ((is_read = session_rows_next(&rows, &item)) && item.kind == SESSION_HAS_SUBSCRIPTION) {
        struct sub_options o = stored_subscription_options(&item.subscription);

        if (topic_filter_parse(item.subscription.filter, &f))
            subscription_review_add(&k->review, &f, &o);
    }
    buffer_fini(&q->bytes);
    if (!is_read && k->claim->connection)
        connect_refuse(k->claim->connection, RC_SERVER_UNAVAILABLE, "store_unavailable");
    if (k->claim->connection && item.kind == SESSION_GOES_ON && !item.next.windows)
        ask_for_rows(k, &item.next);
    else
        begin_check(w, k);
}

static void ask_for_rows(struct access_check *k, const struct session_place *from)
{
    session_ask_begin(&k->rows, k->shard, ASK_ROWS, on_rows);
    session_rows_ask(&k->rows.bytes, k->sid, from);
    far_ask(k->claim->worker, &k->rows);
}

bool session_access_check_stored(struct claim *claim, uint16_t shard, uint64_t sid, struct view attributes,
                                 session_access_fn *done)
{
    struct access_check *k = claim->identity.needs_access ? check_new(claim, attributes, 0, done) : NULL;

    if (!k)
        return false;
    if (is_rightful(k)) { /* its rows need not be read */
        client_info_free(k->former);
        free(k);
        return false;
    }
    k->shard = shard;
    k->sid = sid;
    ask_for_rows(k, &(struct session_place){ 0 });
    return true;
}
