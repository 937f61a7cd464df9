/* test_durable_audit.c - what a crash between the commands of two groups left is put right. The test is both shards. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/durable/durable_parts.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/shard.h"

enum { TOPIC_SHARD, CLIENT_SHARD, SHARDS };

static struct wanted_filter wanted = { .fid = 7, .token = 3, .client_shard = CLIENT_SHARD };
static uint64_t             told_of;
static bool                 is_read, have_left, marked_left;
static bool                 is_empty, is_open;    /* the shared group, in the log and here */

static unsigned          proposals;
static uint16_t          proposed_to;
static struct floor_item proposed;
static struct idel       removed;

static bool fake_some_wants(const struct shard *s, size_t *at, unsigned max,
                                            void (*fn)(void *arg, const struct wanted_filter *w), void *arg)
{
    (void)s, (void)at, (void)max;
    fn(arg, &wanted);
    return false;
}

static struct index_readers fake_readers(struct client_shard *cs, uint16_t t, uint64_t fid)
{
    (void)cs;
    assert_int_equal(t, TOPIC_SHARD);
    assert_int_equal(fid, wanted.fid);
    return (struct index_readers){ .state = !is_read ? READERS_NONE : have_left ? READERS_LEFT : READERS_SUBSCRIBED, .reported = told_of };
}

static bool fake_group_state(struct shard *s, uint64_t fid, struct group_state *out)
{
    (void)s, (void)fid;
    out->is_empty = is_empty;
    return true;
}

static bool fake_find_filter(const struct shard *s, uint64_t fid, uint8_t *wants, struct filter_name *name)
{
    (void)s, (void)fid, (void)wants;
    name->text = VIEW("$share/crew/a");
    return true;
}

static bool fake_has_group(uint64_t name)
{
    assert_int_equal(name, stable_hash(VIEW("$share/crew/a")));
    return is_open;
}

static struct far_question *asked_again;

static void fake_ask(struct worker *w, struct far_question *q)
{
    (void)w;
    asked_again = q;
}

static void fake_propose(struct worker *w, struct durable_request *r)
{
    struct cursor c = cursor_of(view_skip(buffer_view(&r->commands), COMMAND_HEAD + 1));

    if (buffer_view(&r->commands).p[COMMAND_HEAD] == CMD_CLOCK) {
        assert_int_equal(r->proposal.group, CLIENT_SHARD);
        r->done(r, w);
        return;
    }
    proposals++;
    proposed_to = r->proposal.group;
    if (buffer_view(&r->commands).p[COMMAND_HEAD] == CMD_ILEAVE) {
        assert_true(ileave_get(&c, &removed, &marked_left));
        r->done(r, w);
        return;
    }
    if (buffer_view(&r->commands).p[COMMAND_HEAD] == CMD_IDEL)
        assert_true(idel_get(&c, &removed));
    else
        assert_true(floors_next(&c, &proposed));
    durable_request_fini(r);
    free(r);
}

#define shard_some_wants    fake_some_wants
#define client_readers      fake_readers
#define shard_client(s)     ((struct client_shard *)(s))
#define cluster_leads(c, t) ((t) == TOPIC_SHARD)
#define durable_propose     fake_propose
#define far_ask             fake_ask
#define shard_group_state   fake_group_state
#define shard_find_filter   fake_find_filter
#define shared_has_group    fake_has_group
#include "broker/core/durable/interest/durable_audit.c"

/* One look at the topic shard, and what follows from it. */
static void look(struct audit *a)
{
    a->t = TOPIC_SHARD;
    compare_some(a);
    remove_orphans(a, NULL);
    propose_floors(a, NULL);
}

static void test_a_floor_that_got_lost_on_its_way_is_told_again(void **state)
{
    static char    rows;
    struct shard  *shards[SHARDS] = { (struct shard *)&rows, (struct shard *)&rows };
    struct durable d = { .shards = shards, .placement = { .shards = SHARDS } };
    struct audit  *a = durable_audit_new(&d);

    (void)state;
    is_read = true;
    wanted.floor = told_of = 40;
    look(a);
    assert_int_equal(proposals, 0);

    told_of = 100;    /* the client shard believes that it has told */
    look(a);
    assert_int_equal(proposals, 1);
    assert_int_equal(proposed_to, TOPIC_SHARD);
    assert_int_equal(proposed.fid, wanted.fid);
    assert_int_equal(proposed.client_shard, CLIENT_SHARD);
    assert_int_equal(proposed.n, 100);

    wanted.floor = 100;
    look(a);
    assert_int_equal(proposals, 1);
    durable_audit_free(a);
}

/* UNSUBSCRIBE of its last durable member was in the log, and the group's own end was not yet. */
static void test_a_group_that_nobody_is_in_goes_after_a_minute(void **state)
{
    static char    rows;
    struct shard  *shards[SHARDS] = { (struct shard *)&rows, (struct shard *)&rows };
    struct durable d = { .shards = shards, .placement = { .shards = SHARDS } };
    struct audit  *a = durable_audit_new(&d);

    (void)state;
    wanted.client_shard = CLIENT_SHARD_GROUP;
    proposals = 0;
    for (unsigned i = 0; i < 3; i++) {
        is_empty = i > 0;    /* a session on disk is in it, */
        is_open = i == 1;    /* or one of memory */
        look(a);
        a->now_ms += ORPHAN_MS;
        assert_int_equal(proposals, 0);
    }
    look(a);
    assert_int_equal(proposals, 1);
    assert_int_equal(proposed_to, TOPIC_SHARD);
    assert_int_equal(removed.fid, wanted.fid);
    assert_int_equal(removed.client_shard, CLIENT_SHARD_GROUP);
    assert_int_equal(removed.token, wanted.token);
    durable_audit_free(a);
}

/* As the node that has the client shard. */
static void answer(struct far_question *q, struct worker *w)
{
    static char      rows;
    struct shard    *shards[SHARDS] = { (struct shard *)&rows, (struct shard *)&rows };
    struct durable   there = { .shards = shards, .placement = { .shards = SHARDS } };
    struct far_asked asked = { .durable = &there, .shard = CLIENT_SHARD };
    struct cursor    c = cursor_of(view_skip(buffer_view(&q->bytes), 1));

    assert_int_equal(q->shard, CLIENT_SHARD);
    session_answer_readers(&asked, &c);
    buffer_fini(&q->bytes);
    q->bytes = asked.answer;
    q->status = ST_OK;
    q->done(q, w);
}

static void look_elsewhere(struct audit *a, struct worker *w)
{
    struct audit_question *q;

    a->t = TOPIC_SHARD;
    compare_some(a);
    q = a->questions;
    a->questions = NULL;
    a->waiting = 2;    /* the look goes on */
    assert_non_null(q);
    answer(&q->question, NULL);
    remove_orphans(a, w);
    propose_floors(a, w);
}

static void test_who_has_the_client_shard_is_asked_and_once_more_before_a_filter_goes(void **state)
{
    static char           rows;
    struct shard         *shards[SHARDS] = { (struct shard *)&rows, NULL };
    struct durable        d = { .shards = shards, .placement = { .shards = SHARDS } };
    struct durable_worker dw = { 0 };
    struct worker         w = { .durable = &dw };
    struct audit         *a = durable_audit_new(&d);

    (void)state;
    wanted = (struct wanted_filter){ .fid = 7, .token = 3, .client_shard = CLIENT_SHARD };
    proposals = 0;
    told_of = 0;
    is_read = false;
    for (unsigned round = 0; round < 2; round++) {
        look_elsewhere(a, &w);
        a->now_ms += ORPHAN_MS;
        assert_null(asked_again);
        look_elsewhere(a, &w);
        assert_non_null(asked_again);
        is_read = round == 0;    /* who said so was behind */
        answer(asked_again, &w);
        assert_int_equal(proposals, round);
        asked_again = NULL;
        is_read = false;
    }
    assert_int_equal(removed.fid, wanted.fid);
    assert_int_equal(removed.client_shard, CLIENT_SHARD);

    is_read = true;
    told_of = 50;
    look_elsewhere(a, &w);
    assert_int_equal(proposed.n, 50);
    durable_audit_free(a);
}

static void test_a_row_is_marked_as_left_exactly_while_all_its_readers_have_unsubscribed(UNUSED void **state)
{
    static char           rows;
    struct shard         *shards[SHARDS] = { (struct shard *)&rows, nullptr };
    struct durable        d = { .shards = shards, .placement = { .shards = SHARDS } };
    struct durable_worker dw = { 0 };
    struct worker         w = { .durable = &dw };
    struct audit         *a = durable_audit_new(&d);

    is_read = true;
    told_of = 0;
    for (unsigned i = 0; i < 4; i++) {
        wanted = (struct wanted_filter){ .fid = 7, .token = 3, .client_shard = CLIENT_SHARD, .has_left = i & 1 };
        have_left = i & 2;
        proposals = 0;
        asked_again = nullptr;
        look_elsewhere(a, &w);
        look_elsewhere(a, &w);
        assert_null(asked_again);
        a->now_ms += HURRIED_ORPHAN_MS;
        look_elsewhere(a, &w);
        if (asked_again)
            answer(asked_again, &w);
        assert_int_equal(proposals, wanted.has_left != have_left);
        assert_true(proposals == 0 || (marked_left == have_left && removed.token == wanted.token));
    }
    durable_audit_free(a);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_floor_that_got_lost_on_its_way_is_told_again),
        cmocka_unit_test(test_a_group_that_nobody_is_in_goes_after_a_minute),
        cmocka_unit_test(test_who_has_the_client_shard_is_asked_and_once_more_before_a_filter_goes),
        cmocka_unit_test(test_a_row_is_marked_as_left_exactly_while_all_its_readers_have_unsubscribed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
