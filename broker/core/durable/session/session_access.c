/* session_access.c - see session_access.h. */
#include "broker/core/durable/session/session_access.h"

#include <stdlib.h>

#include "broker/core/durable/session/durable_import.h"
#include "broker/core/durable/session/durable_session.h"
#include "broker/core/durable/session/last_connection.h"
#include "broker/core/durable/session/session_far.h"
#include "broker/core/durable/session/session_rows.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/handle.h"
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
    struct far_question        rows; /* of a stored session, as the next two */
    uint64_t                   sid;
    uint16_t                   shard;
    bool is_remote;
};

static void refuse_unless_allowed(struct claim *claim, enum auth_review answer)
{
    if (answer == REVIEW_DENIED)
        connect_refuse_other_owner(claim);
    else if (answer != REVIEW_ALLOWED)
        connect_refuse(claim->connection, RC_SERVER_UNAVAILABLE, "authorization_failed");
}

/* The rules see topics without the mountpoint, so they cannot tell that a filter lies outside it. */
static bool is_outside_mountpoint(const struct worker *w, const struct client_info *ci, struct view filter)
{
    return client_info_mountpoint(ci).len > 0 && !durable_is_import(filter) &&
           !view_starts_with(collection_filter_topics(w, filter), client_info_mountpoint(ci));
}

static void on_answer(void *check, enum auth_review answer);

static enum auth_review judge_current(struct worker *w, struct access_check *k)
{
    struct client_info *ci = k->claim->connection->client;
    enum auth_review    answer = subscription_review_screen(&k->review, w, ci);

    if (is_outside_mountpoint(w, ci, k->review.mounted.filter))
        return REVIEW_DENIED;
    return answer == REVIEW_ASKING ? auth_review(ci, &k->review.access, on_answer, k, &k->question) : answer;
}

static void run_check(struct worker *w, void *check)
{
    struct access_check *k = check;
    struct claim        *claim = k->claim;
    session_access_fn   *done = k->done;

    for (unsigned steps = 1; claim->connection && subscription_review_step(&k->review); steps++) {
        enum auth_review answer = judge_current(w, k);

        arena_reset(&w->arena);
        if (answer == REVIEW_ASKING) {
            claim->asking = k;
            return;
        }
        refuse_unless_allowed(claim, answer);
        if (steps == STEPS_PER_TURN) {
            worker_call(w, run_check, k);
            return;
        }
    }
    if (!k->is_remote)
        claim->identity.needs_access = false;
    subscription_review_fini(&k->review);
    free(k);
    done(claim);
}

static void on_answer(void *check, enum auth_review answer)
{
    struct access_check *k = check;

    k->claim->asking = NULL;
    refuse_unless_allowed(k->claim, answer);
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

static uint64_t stored_user(const struct claim *claim, struct view attributes)
{
    struct client_info *ci = last_connection_client(registry_client_id(claim->entry), attributes);
    uint64_t            user = session_user_of(ci);

    client_info_free(ci);
    return user;
}

/* NULL: the session had no proved user, or the claimant's. */
static struct access_check *check_new(struct claim *claim, uint64_t user, session_access_fn *done)
{
    struct access_check *k;

    if (user == 0 || user == claim->identity.username)
        return NULL;
    k = mem_zalloc(sizeof(*k));
    k->claim = claim;
    k->done = done;
    return k;
}

bool session_access_check(struct claim *claim, struct session *s, session_access_fn *done)
{
    struct view          attributes = durable_last_attributes(s);
    struct access_check *k;

    if (!claim->identity.needs_access || !session_is_persistent(s) || session_is_expired(s) ||
        registry_session_owner(claim->entry) != 0)
        return false;
    k = check_new(claim, attributes.len ? stored_user(claim, attributes) : registry_session_user(claim->entry), done);
    if (!k)
        return false;
    subscription_review_init(&k->review, s);
    worker_call(claim->worker, run_check, k);
    return true;
}

void session_access_check_remote(struct claim *claim, struct view subscriptions, session_access_fn *done)
{
    struct access_check *k = mem_alloc(sizeof(*k));

    *k = (struct access_check){ .claim = claim, .done = done, .is_remote = true };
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
        if (topic_filter_parse(item.subscription.filter, &f))
            subscription_review_add(&k->review, &f, sub_options_unpack(item.subscription.options).qos);
    }
    buffer_fini(&q->bytes);
    if (!is_read && k->claim->connection)
        connect_refuse(k->claim->connection, RC_SERVER_UNAVAILABLE, "store_unavailable");
    if (k->claim->connection && item.kind == SESSION_GOES_ON && !item.next.windows)
        ask_for_rows(k, &item.next);
    else
        run_check(w, k);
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
    struct access_check *k =
        claim->identity.needs_access ? check_new(claim, stored_user(claim, attributes), done) : NULL;

    if (!k)
        return false;
    k->shard = shard;
    k->sid = sid;
    ask_for_rows(k, &(struct session_place){ 0 });
    return true;
}
