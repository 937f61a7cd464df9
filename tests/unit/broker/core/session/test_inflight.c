/* test_inflight.c - the send window against an array with one place per Packet Identifier. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/session/inflight.h"
#include "broker/lib/mqtt/message.h"
#include "tests/unit/model.h"

#define IDS 65535u

static uint16_t push(struct inflight *f)
{
    uint16_t              id = 0;
    struct inflight_slot *slot = inflight_push(f, &id);

    assert_non_null(slot);
    assert_int_not_equal(id, 0);
    slot->state = INFLIGHT_QOS1_SENT;
    slot->subscription_id = id;
    return id;
}

/* ---- the model: what is in flight, in the order it was sent ---- */

struct model {
    uint16_t ids[IDS];
    uint32_t count;
};

static uint32_t model_find(const struct model *m, uint16_t id)
{
    uint32_t i = 0;

    while (i < m->count && m->ids[i] != id)
        i++;
    return i;
}

static void model_remove(struct model *m, uint32_t at)
{
    memmove(&m->ids[at], &m->ids[at + 1], (m->count - at - 1) * sizeof(m->ids[0]));
    m->count--;
}

static void assert_same(struct inflight *f, const struct model *m)
{
    uint32_t n = 0;

    assert_int_equal(f->count, m->count);
    for (uint32_t i = 0; i < f->span; i++) {
        uint16_t              id;
        struct inflight_slot *slot = inflight_at(f, i, &id);

        if (slot->state == INFLIGHT_FREE)
            continue;
        assert_ptr_equal(inflight_find(f, id), slot);
        assert_int_equal(id, m->ids[n]);
        assert_int_equal(slot->subscription_id, id);
        n++;
    }
    assert_int_equal(n, m->count);
}

static void test_random_traffic_agrees_with_the_model(void **state)
{
    struct model *m = malloc(sizeof(*m));

    (void)state;
    for (uint32_t seed = 1; seed <= 60; seed++) {
        struct inflight f;
        uint32_t        window = 1 + seed * 7 % 200;

        rnd_state = seed;
        inflight_init(&f);
        f.next = seed % 2 ? (uint16_t)(IDS - rnd(300)) : 1;    /* every other one goes round soon */
        m->count = 0;
        for (int step = 0; step < 3000; step++) {
            uint32_t what = rnd(16);

            if (what < 8 && m->count < window) {
                uint16_t id = push(&f);

                assert_int_equal(model_find(m, id), m->count);    /* not one in use [MQTT-2.2.1-4] */
                m->ids[m->count++] = id;
            } else if (what < 15 && m->count > 0) {
                uint32_t at = what < 11 ? 0 : rnd(m->count);

                inflight_remove(&f, m->ids[at]);
                assert_null(inflight_find(&f, m->ids[at]));
                model_remove(m, at);
            } else if (what == 15) {
                uint16_t id = (uint16_t)rnd(65536);

                assert_int_equal(inflight_find(&f, id) != NULL, model_find(m, id) < m->count);
                inflight_trim(&f);
            }
            if (step % 64 == 0)
                assert_same(&f, m);
        }
        assert_same(&f, m);
        inflight_fini(&f);
    }
    free(m);
}

static void test_identifiers_go_from_65535_to_1(void **state)
{
    struct inflight f;

    (void)state;
    inflight_init(&f);
    for (uint32_t i = 0; i < 3 * IDS; i++) {
        uint16_t id = push(&f);

        assert_int_equal(id, i % IDS + 1);
        inflight_remove(&f, id);
        assert_null(inflight_find(&f, id));
    }
    assert_true(f.capacity <= 8);
    inflight_fini(&f);
}

static void test_messages_that_stay_open_cost_one_slot_each(UNUSED void **state)
{
    static const uint16_t loaded[] = { 40000, 65535, 1, 2, 39999 };
    struct model         *m = calloc(1, sizeof(*m));
    struct inflight       f;
    uint32_t              open = ARRAY_LEN(loaded);

    inflight_init(&f);
    for (; m->count < open; m->count++) {
        struct inflight_slot *slot = inflight_push_at(&f, loaded[m->count]);

        slot->state = INFLIGHT_QOS1_SENT;
        slot->subscription_id = m->ids[m->count] = loaded[m->count];
    }
    for (uint32_t i = 0; i < 3 * IDS; i++) {
        uint16_t id = push(&f);

        assert_int_equal(model_find(m, id), m->count);
        m->ids[m->count++] = id;
        open += i % 20000 == 0;
        if (m->count > open + 8) {
            uint32_t at = i % 50000 == 1 ? rnd(open) : open + rnd(8);

            inflight_remove(&f, m->ids[at]);
            model_remove(m, at);
        }
        if (i % 61 == 0)
            assert_same(&f, m);
    }
    assert_true(f.capacity <= 128);
    inflight_fini(&f);
    free(m);
}

static void test_many_open_messages_outlast_all_identifiers(UNUSED void **state)
{
    static const uint32_t counts[] = { 1024, 1025, 40000, INFLIGHT_PACKED_MAX };

    for (size_t k = 0; k < ARRAY_LEN(counts); k++) {
        struct inflight f;

        inflight_init(&f);
        for (uint32_t i = 0; i < counts[k]; i++)
            (void)push(&f);
        for (uint32_t i = 0, free_ids = IDS - counts[k]; i < free_ids + 2000; i++) {
            uint16_t id = push(&f);

            assert_int_equal(id, counts[k] + 1 + i % free_ids);
            inflight_remove(&f, id);
        }
        for (uint16_t id = 1; id <= counts[k]; id++) {
            assert_int_equal(inflight_oldest_id(&f), id);
            assert_int_equal(inflight_find(&f, id)->subscription_id, id);
            inflight_remove(&f, id);
            assert_null(inflight_find(&f, id));
        }
        assert_int_equal(f.span, 0);
        inflight_fini(&f);
    }
}

static void test_too_many_open_messages_to_pack_end_at_the_last_identifier(UNUSED void **state)
{
    struct inflight f;
    uint16_t        id;

    inflight_init(&f);
    for (uint32_t i = 0; i < IDS; i++) {
        id = push(&f);
        if (i > INFLIGHT_PACKED_MAX)
            inflight_remove(&f, id);
    }
    assert_true(inflight_full(&f));
    assert_null(inflight_push(&f, &id));
    inflight_remove(&f, 500);
    assert_int_equal(push(&f), 500);
    inflight_fini(&f);
}

static void test_65535_may_be_in_flight(void **state)
{
    struct inflight f;

    (void)state;
    inflight_init(&f);
    f.next = 1234;
    for (uint32_t i = 0; i < IDS; i++)
        (void)push(&f);
    assert_true(inflight_full(&f));
    for (uint32_t id = 1; id <= IDS; id++)
        assert_int_equal(inflight_find(&f, (uint16_t)id)->subscription_id, id);
    assert_null(inflight_find(&f, 0));
    for (uint32_t id = IDS; id >= 1; id--)
        inflight_remove(&f, (uint16_t)id);
    assert_int_equal(f.span, 0);
    inflight_trim(&f);
    assert_null(f.ring);
    inflight_fini(&f);
}

static void test_the_end_releases_messages(void **state)
{
    struct message_parts parts = { .topic = VIEW("t"), .qos = 1 };
    struct message      *m = message_new(&parts);
    struct inflight      f;
    uint16_t             id;

    (void)state;
    inflight_init(&f);
    for (int i = 0; i < 20; i++) {
        struct inflight_slot *slot = inflight_push(&f, &id);

        slot->state = INFLIGHT_QOS1_SENT;
        slot->message = message_ref(m);
    }
    inflight_fini(&f);
    assert_int_equal(atomic_load(&m->refs), 1);
    message_unref(m);
}

static void test_when_it_was_sent_is_known_to_the_millisecond_for_a_minute(void **state)
{
    static const struct { uint64_t sent_ms, now_ms, said_ms; } cases[] = {
        { 1000000, 1000000, 1000000 },
        { 1000999, 1065999, 1000999 },
        { 1000999, 1070000, 1000000 },    /* longer ago: whole seconds */
    };

    (void)state;
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct inflight_slot slot = { .sent_s = (uint32_t)(cases[i].sent_ms / 1000), .sent_ms = (uint16_t)cases[i].sent_ms };

        assert_int_equal(inflight_sent_ms(&slot, cases[i].now_ms), cases[i].said_ms);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_random_traffic_agrees_with_the_model),
        cmocka_unit_test(test_identifiers_go_from_65535_to_1),
        cmocka_unit_test(test_messages_that_stay_open_cost_one_slot_each),
        cmocka_unit_test(test_many_open_messages_outlast_all_identifiers),
        cmocka_unit_test(test_too_many_open_messages_to_pack_end_at_the_last_identifier),
        cmocka_unit_test(test_65535_may_be_in_flight),
        cmocka_unit_test(test_the_end_releases_messages),
        cmocka_unit_test(test_when_it_was_sent_is_known_to_the_millisecond_for_a_minute),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
