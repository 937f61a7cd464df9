/* test_mqueue.c - the queue of a slow client against plain lists, with every rule written out. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/session/mqueue.h"
#include "broker/lib/mqtt/message.h"
#include "tests/unit/model.h"

#define MODEL_MAX 512u

/* One message serves all: what is told apart is the subscription id, a running number. */
static struct message *the_message;

static int setup(void **state)
{
    struct message_parts parts = { .topic = VIEW("t") };

    (void)state;
    the_message = message_new(&parts);
    return 0;
}

static int teardown(void **state)
{
    unsigned refs = atomic_load(&the_message->refs);

    (void)state;
    message_unref(the_message);
    return refs == 1 ? 0 : -1;    /* every reference came back */
}

static struct queued item(uint32_t number, uint8_t qos)
{
    return (struct queued){ .message = message_ref(the_message), .subscription_id = number, .qos = qos };
}

static uint32_t number_of(struct queued q)
{
    message_unref(q.message);
    return q.subscription_id;
}

static uint32_t pop(struct mqueue *q)
{
    struct queued out;

    return mqueue_pop(q, &out) ? number_of(out) : 0;
}

static uint32_t pop_qos0(struct mqueue *q)
{
    struct queued out;

    return mqueue_pop_qos0(q, &out) ? number_of(out) : 0;
}

/* The number that was dropped, or 0. */
static uint32_t push(struct mqueue **q, uint8_t priority, uint32_t number, uint8_t qos)
{
    struct queued dropped;

    return mqueue_push(q, priority, item(number, qos), &dropped) ? number_of(dropped) : 0;
}

/* ---- the model: a list per priority ---- */

struct line {
    struct {
        uint32_t number;
        uint8_t  qos;
    } at[MODEL_MAX];
    uint32_t count;
    uint32_t credits;
    bool     used;
};

struct model {
    struct line lines[4];    /* of rising priority */
    uint32_t    limit;
};

static const uint8_t priorities[4] = { 0, 1, 7, 255 };

static uint32_t line_take(struct line *l, uint32_t i)
{
    uint32_t number = l->at[i].number;

    memmove(&l->at[i], &l->at[i + 1], (l->count - i - 1) * sizeof(l->at[0]));
    l->count--;
    return number;
}

static uint32_t line_take_qos0(struct line *l)
{
    for (uint32_t i = 0; i < l->count; i++) {
        if (l->at[i].qos == 0)
            return line_take(l, i);
    }
    return 0;
}

static uint32_t model_push(struct model *m, unsigned line, uint32_t number, uint8_t qos)
{
    struct line *l = &m->lines[line];
    uint32_t     dropped = 0;

    l->used = true;
    if (l->count == m->limit) {
        dropped = line_take_qos0(l);
        if (!dropped)
            dropped = line_take(l, 0);
    }
    l->at[l->count].number = number;
    l->at[l->count++].qos = qos;
    return dropped;
}

/* A line that was never used has no say, and credits are only counted where there is more than one. */
static uint32_t model_pop(struct model *m)
{
    unsigned lines_used = 0;
    uint32_t count = 0;

    for (unsigned k = 0; k < 4; k++) {
        lines_used += m->lines[k].used;
        count += m->lines[k].count;
    }
    if (count == 0)
        return 0;    /* an empty queue hands out no credits */
    for (int round = 0; round < 2; round++) {
        for (unsigned k = 4; k-- > 0;) {
            struct line *l = &m->lines[k];

            if (l->count > 0 && (l->credits > 0 || lines_used == 1)) {
                l->credits -= l->credits > 0;
                return line_take(l, 0);
            }
        }
        for (unsigned k = 0; k < 4; k++)
            m->lines[k].credits = m->lines[k].used ? (priorities[k] + 1u) * 2u : 0;
    }
    return 0;
}

static uint32_t model_pop_qos0(struct model *m)
{
    uint32_t number = 0;

    for (unsigned k = 4; k-- > 0 && !number;)
        number = line_take_qos0(&m->lines[k]);
    return number;
}

static bool model_holds(const struct model *m, bool qos0)
{
    for (unsigned k = 0; k < 4; k++) {
        for (uint32_t i = 0; i < m->lines[k].count; i++) {
            if ((m->lines[k].at[i].qos == 0) == qos0)
                return true;
        }
    }
    return false;
}

struct walk {
    const struct model *m;
    unsigned            line;
    uint32_t            i;
};

static void compare(const struct queued *q, void *arg)
{
    struct walk *w = arg;

    while (w->i == w->m->lines[w->line].count) {
        assert_true(w->line > 0);
        w->line--;
        w->i = 0;
    }
    assert_int_equal(q->subscription_id, w->m->lines[w->line].at[w->i].number);
    assert_int_equal(q->qos, w->m->lines[w->line].at[w->i].qos);
    w->i++;
}

static void assert_same(struct mqueue *q, struct model *m)
{
    struct walk          walk = { m, 3, 0 };
    uint32_t             count = 0;
    const struct queued *oldest = mqueue_peek_qos0(q);

    for (unsigned k = 0; k < 4; k++)
        count += m->lines[k].count;
    assert_int_equal(q->count, count);
    assert_int_equal(mqueue_holds(q, 0), model_holds(m, true));
    assert_int_equal(mqueue_holds(q, 1), model_holds(m, false));
    assert_int_equal(mqueue_holds(q, 2), model_holds(m, false));
    assert_int_equal(oldest != NULL, model_holds(m, true));
    mqueue_each(q, compare, &walk);
}

static void run(uint32_t seed, unsigned lines)
{
    struct model  *m = calloc(1, sizeof(*m));
    struct mqueue *q;

    rnd_state = seed;
    m->limit = 1 + rnd(seed % 3 == 0 ? 4 : 100);
    q = mqueue_new(m->limit);
    for (uint32_t step = 1; step <= 4000; step++) {
        /* Waves: it fills, then it empties. */
        bool filling = rnd(100) < (step / 256 % 2 ? 35 : 65);

        if (filling) {
            unsigned line = rnd(lines);
            uint8_t  qos = (uint8_t)(rnd(seed % 5 + 2) % 3);

            assert_int_equal(push(&q, priorities[line], step, qos), model_push(m, line, step, qos));
        } else if (rnd(4) == 0) {
            assert_int_equal(pop_qos0(q), model_pop_qos0(m));
        } else {
            uint32_t next = model_pop(m);

            if (next) {
                const struct queued *peeked = mqueue_peek(q);

                assert_non_null(peeked);
                assert_int_equal(peeked->subscription_id, next);
            }
            assert_int_equal(pop(q), next);
        }
        if (step % 50 == 0)
            assert_same(q, m);
    }
    mqueue_free(q);    /* with what is left in it */
    free(m);
}

static void test_one_priority_agrees_with_the_model(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= 60; seed++)
        run(seed, 1);
}

static void test_priorities_agree_with_the_model(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= 60; seed++)
        run(seed, 2 + seed % 3);
}

static void test_what_goes_when_it_is_full(void **state)
{
    static const struct { const char *qos; uint8_t pushed; uint32_t dropped; } cases[] = {
        { "111", 1, 1 },    /* the oldest */
        { "101", 1, 2 },    /* the oldest QoS 0 */
        { "100", 2, 2 },
        { "221", 0, 1 },    /* also for a QoS 0 message that comes */
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct mqueue *q = mqueue_new(3);

        for (uint32_t k = 0; k < 3; k++)
            assert_int_equal(push(&q, 0, k + 1, (uint8_t)(cases[i].qos[k] - '0')), 0);
        assert_int_equal(push(&q, 0, 4, cases[i].pushed), cases[i].dropped);
        assert_int_equal(q->count, 3);
        mqueue_free(q);
    }
}

/* A low priority gets its turn after (priority + 1) * 2 of the high one. */
static void test_a_low_priority_is_not_starved(void **state)
{
    struct mqueue *q = mqueue_new(UINT32_MAX);
    uint32_t       high = 0;

    (void)state;
    (void)push(&q, 0, 1000, 1);
    for (uint32_t i = 1; i <= 100; i++)
        (void)push(&q, 3, i, 1);
    while (pop(q) != 1000)
        high++;
    assert_int_equal(high, 8);
    mqueue_free(q);
}

/* QoS 0 messages taken out of the middle leave holes; a stuck QoS 1 message in front must not make them pile up. */
static void test_holes_do_not_grow_the_ring(void **state)
{
    struct mqueue *q = mqueue_new(100);

    (void)state;
    (void)push(&q, 0, 1, 1);
    for (uint32_t i = 2; i < 200000; i++) {
        assert_int_equal(push(&q, 0, i, 0), 0);
        assert_int_equal(pop_qos0(q), i);
    }
    assert_int_equal(q->count, 1);
    assert_true(q->ring[0].capacity <= 16);
    for (uint32_t i = 200000; i < 400000; i++)    /* the same by dropping */
        (void)push(&q, 0, i, 0);
    assert_int_equal(q->count, 100);
    assert_true(q->ring[0].capacity <= 256);
    assert_int_equal(pop(q), 1);
    assert_int_equal(pop(q), 400000 - 99);
    mqueue_free(q);
}

static void test_an_empty_queue_has_nothing(void **state)
{
    struct mqueue *q = mqueue_new(0);    /* 0: no limit */
    struct queued  out;

    (void)state;
    assert_false(mqueue_pop(q, &out));
    assert_false(mqueue_pop(NULL, &out));
    assert_false(mqueue_pop_qos0(q, &out));
    assert_null(mqueue_peek(q));
    assert_null(mqueue_peek_qos0(NULL));
    assert_false(mqueue_holds(NULL, 0));
    assert_int_equal(q->limit, UINT32_MAX);
    mqueue_free(q);
    mqueue_free(NULL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_one_priority_agrees_with_the_model),
        cmocka_unit_test(test_priorities_agree_with_the_model),
        cmocka_unit_test(test_what_goes_when_it_is_full),
        cmocka_unit_test(test_a_low_priority_is_not_starved),
        cmocka_unit_test(test_holes_do_not_grow_the_ring),
        cmocka_unit_test(test_an_empty_queue_has_nothing),
    };

    return cmocka_run_group_tests(tests, setup, teardown);
}
