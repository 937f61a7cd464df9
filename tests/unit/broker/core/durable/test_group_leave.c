/* test_group_leave.c - a group that nobody is in leaves the log, and one that somebody joins meanwhile does not. The test is the shards. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "broker/core/durable/group/log_group_parts.h"
#include "broker/core/durable/shard_far.h"
#include "broker/core/worker.h"
#include "cluster/consensus/cluster.h"

enum { SHARDS = 4, SHARD = 2, FID = 7 };

static struct far_question *asked, *asked_before;
static unsigned             questions;
static uint64_t             removed;    /* the token */

static void fake_ask(struct worker *w, struct far_question *q)
{
    (void)w;
    assert_int_equal(q->shard, SHARD);    /* the only one that has it */
    asked_before = asked;
    asked = q;
    questions++;
}

static void fake_remove(struct worker *w, const struct group_place *p)
{
    (void)w;
    assert_true(p->shard == SHARD && p->fid == FID);
    removed = p->token;
}

static bool fake_leads(const struct cluster *c, uint16_t shard)
{
    (void)c, (void)shard;
    return true;
}

#define far_ask            fake_ask
#define group_place_remove fake_remove
#define cluster_leads      fake_leads
#include "broker/core/durable/group/group_leave.c"

#include "broker/core/durable/group/group_desk.c"

static struct durable_worker *const serves = (struct durable_worker *)(void *)&questions;    /* nobody looks into it */
static struct worker                worker;

static int begin_test(void **state)
{
    (void)state;
    worker = (struct worker){ .durable = serves };
    asked = NULL;
    questions = 0;
    removed = 0;
    return 0;
}

/* Its row as it is now. */
static void answer(struct far_question *q, uint64_t token, bool is_empty)
{
    buffer_clear(&q->bytes);
    put_le(&q->bytes, token, 8);
    put_le(&q->bytes, is_empty, 1);
    q->done(q, &worker);
}

static void test_a_group_goes_when_two_looks_found_nobody(void **state)
{
    const struct sub_place places[SHARDS] = { [SHARD] = { .t = SHARD, .fid = FID } };
    struct group_leave    *l = group_leave_new(SHARDS);
    (void)state;

    group_leave_look(l, &worker, places);
    answer(asked, 5, true);
    assert_int_equal(removed, 0);
    group_leave_look(l, &worker, places);
    answer(asked, 6, true);    /* somebody is just coming: the row is renewed, and theirs is not there yet */
    assert_int_equal(removed, 0);
    group_leave_look(l, &worker, places);
    answer(asked, 6, false);
    group_leave_look(l, &worker, places);
    answer(asked, 6, true);    /* and has gone again */
    assert_int_equal(removed, 0);
    group_leave_look(l, &worker, places);
    answer(asked, 6, true);
    assert_int_equal(removed, 6);
    group_leave_free(l);
}

/* One is away, or a node is in the middle of a SUBSCRIBE: its rows are there in one shard first. */
static void test_a_group_stays_where_any_shard_knows_of_somebody(void **state)
{
    const struct sub_place places[SHARDS] = { [SHARD] = { .t = SHARD, .fid = FID }, [0] = { .t = SHARD, .fid = FID } };
    struct group_leave    *l = group_leave_new(SHARDS);
    (void)state;

    for (unsigned i = 0; i < 3; i++) {
        group_leave_look(l, &worker, places);
        answer(asked_before, 5, true);
        answer(asked, 5, false);
    }
    assert_int_equal(removed, 0);
    group_leave_free(l);
}

static void test_a_shard_that_is_slow_to_answer_is_not_asked_again(void **state)
{
    const struct sub_place places[SHARDS] = { [SHARD] = { .t = SHARD, .fid = FID } };
    struct group_leave    *l = group_leave_new(SHARDS);
    (void)state;

    group_leave_look(l, &worker, places);
    group_leave_look(l, &worker, places);
    assert_int_equal(questions, 1);
    answer(asked, 5, true);
    group_leave_look(l, &worker, places);
    assert_int_equal(questions, 2);
    answer(asked, 5, true);
    assert_int_equal(removed, 5);
    group_leave_free(l);
}

static void test_an_answer_for_a_desk_that_has_members_again_does_nothing(void **state)
{
    const struct sub_place places[SHARDS] = { [SHARD] = { .t = SHARD, .fid = FID } };
    struct group_leave    *l = group_leave_new(SHARDS);
    (void)state;

    group_leave_look(l, &worker, places);
    answer(asked, 5, true);
    group_leave_look(l, &worker, places);
    group_leave_free(l);
    answer(asked, 5, true);
    assert_int_equal(removed, 0);
}

/* A node died in the middle of a SUBSCRIBE: the filter, which all shards should have, is in one of them. */
static void test_what_a_crash_left_in_some_shards_goes_after_a_minute(void **state)
{
    struct durable      d = { .placement = { .shards = SHARDS, .levels = 2 } };
    struct group_desks *ds = group_desks_new(&d);
    (void)state;

    atomic_store(&d.serving, true);
    take_news(&worker, news_new(ds, SHARD, FID, VIEW("$share/crew/#")));
    for (unsigned s = 0; s <= 70 && !removed; s++) {
        worker.now_ms += 1000;
        group_desks_tick(ds, &worker);
        if (asked)
            answer(asked, 5, true);
        asked = NULL;
        assert_true(!removed || s >= 60);
    }
    assert_int_equal(removed, 5);
    assert_int_equal(questions, 2);
    group_desks_close(ds);
    group_desks_free(ds);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_a_group_goes_when_two_looks_found_nobody, begin_test),
        cmocka_unit_test_setup(test_a_group_stays_where_any_shard_knows_of_somebody, begin_test),
        cmocka_unit_test_setup(test_a_shard_that_is_slow_to_answer_is_not_asked_again, begin_test),
        cmocka_unit_test_setup(test_an_answer_for_a_desk_that_has_members_again_does_nothing, begin_test),
        cmocka_unit_test_setup(test_what_a_crash_left_in_some_shards_goes_after_a_minute, begin_test),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
