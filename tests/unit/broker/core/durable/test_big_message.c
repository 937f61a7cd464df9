/* test_big_message.c - a payload in parts, of a shard that another node has: the test is that node. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/big_message.h"
#include "broker/core/durable/shard_far.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mailbox.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/command.h"

static struct durable       node;
static struct shard        *shards[1];
static struct big_messages *all;
static struct far_question *asked;       /* the last one */
static unsigned             asked_count;
static unsigned             woken;

/* In place of the links and the state thread (tests/CMakeLists.txt). */
void __wrap_far_ask_from_state(struct durable *d, struct far_question *q);
void __wrap_durable_post_state(struct durable *d, struct letter *l);

void __wrap_far_ask_from_state(struct durable *d, struct far_question *q)
{
    assert_ptr_equal(d, &node);
    asked = q;
    asked_count++;
}

void __wrap_durable_post_state(struct durable *d, struct letter *l)
{
    (void)d;
    l->open(l, NULL);
}

/* A replica here, whose parts are longer than what one turn reads. */
enum { PART = 8 * MIB };
static char part_bytes[PART];

uint16_t    __wrap_shard_group(const struct shard *s);
enum status __wrap_shard_read_part(const struct shard *s, uint64_t blob, uint32_t part, struct buffer *room);

uint16_t __wrap_shard_group(const struct shard *s)
{
    (void)s;
    return 0;
}

enum status __wrap_shard_read_part(const struct shard *s, uint64_t blob, uint32_t part, struct buffer *room)
{
    (void)s, (void)blob;
    part_bytes[0] = (char)('0' + part);
    buffer_clear(room);
    buffer_append(room, part_bytes, PART);
    return ST_OK;
}

static int setup(void **state)
{
    (void)state;
    node.shards = shards;
    asked_count = woken = 0;
    all = big_messages_new(&node, 10);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    big_messages_free(all);
    return 0;
}

static void answer(enum big_part what, struct view bytes)
{
    struct far_question *q = asked;

    buffer_clear(&q->bytes);
    put_le(&q->bytes, what, 1);
    buffer_append_view(&q->bytes, bytes);
    q->status = ST_OK;
    q->done(q, NULL);
}

/* As the log names it. */
static struct message *stub(uint64_t blob, uint32_t size)
{
    char room[BLOB_REF_MAX];

    return message_new(
        &(struct message_parts){ .topic = VIEW("t"),
                                 .payload = blob_ref_put((struct blob_ref){ .blob = blob, .size = size }, room),
                                 .qos = 1,
                                 .flags = MESSAGE_IN_PARTS });
}

static void wake(struct letter *l, void *owner)
{
    (void)l, (void)owner;
    woken++;
}

static void test_it_is_asked_for_part_by_part_and_once_for_all(void **state)
{
    struct message *m = stub(7, 8), *first = NULL, *second = NULL;
    struct letter   a = { .open = wake }, b = { .open = wake };

    (void)state;
    assert_int_equal(big_message_get(all, 0, m, &first, &a), ST_AGAIN);
    answer(BIG_PART, VIEW("12345"));
    assert_int_equal(big_message_get(all, 0, m, &second, &b), ST_AGAIN);
    assert_int_equal(woken, 0);
    answer(BIG_PART, VIEW("678"));
    assert_int_equal(woken, 2);
    assert_int_equal(big_message_get(all, 0, m, &first, &a), ST_OK);
    assert_int_equal(big_message_get(all, 0, m, &second, &b), ST_OK);
    assert_ptr_equal(first, second);
    assert_true(view_eq(message_payload(first), VIEW("12345678")));
    assert_false(first->flags & MESSAGE_IN_PARTS);
    assert_int_equal(asked_count, 2);
    message_unref(first);
    message_unref(second);
    message_unref(m);
}

static void test_it_is_finished_wherever_its_shard_is_by_then(void **state)
{
    struct message *m = stub(7, 3 * PART), *whole = NULL;
    struct letter   a = { .open = wake }, b = { .open = wake };
    struct shard   *replica = (struct shard *)(void *)&node;    /* nobody looks into it */

    (void)state;
    shards[0] = replica;
    assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_AGAIN);
    shards[0] = NULL;
    assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_AGAIN);    /* asks for part 1 */
    shards[0] = replica;
    assert_int_equal(big_message_get(all, 0, m, &whole, &b), ST_AGAIN);    /* and has it first */
    shards[0] = NULL;
    answer(BIG_PART, (struct view){ part_bytes, PART });
    part_bytes[0] = '2';
    answer(BIG_PART, (struct view){ part_bytes, PART });
    assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_OK);
    for (size_t i = 0; i < 3; i++)
        assert_int_equal(message_payload(whole).p[i * PART], '0' + i);
    message_unref(whole);
    message_unref(m);
}

static void test_who_waits_hears_that_it_cannot_be_had(void **state)
{
    static const struct {
        enum big_part what;
        const char   *bytes;
        enum status   st;
    } cases[] = {
        { BIG_PART_GONE, "", ST_NOT_FOUND },
        { BIG_PART_UNREADABLE, "", ST_IO },
        { BIG_PART, "longer than it is", ST_CORRUPT },
        { BIG_PART, "", ST_CORRUPT },
    };
    struct message *whole = NULL;
    struct letter   a = { .open = wake };

    (void)state;
    for (unsigned i = 0; i < ARRAY_LEN(cases); i++) {
        struct message *m = stub(i + 1, 8);

        assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_AGAIN);
        answer(cases[i].what, view_of(cases[i].bytes));
        assert_int_equal(woken, i + 1);
        assert_int_equal(big_message_get(all, 0, m, &whole, &a), cases[i].st);
        big_messages_tidy(all);
        big_messages_tidy(all);    /* from here on it may be asked for again */
        message_unref(m);
    }
}

/* Whoever waits for it asks each second, and says each time that it is wanted. */
static void test_what_could_not_be_read_is_asked_for_again(void **state)
{
    struct message *m = stub(1, 8), *whole = NULL;
    struct letter   a = { .open = wake };

    (void)state;
    assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_AGAIN);
    answer(BIG_PART_UNREADABLE, VIEW(""));
    assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_IO);
    big_messages_tidy(all);
    assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_AGAIN);
    answer(BIG_PART, VIEW("12345678"));
    assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_OK);
    message_unref(whole);
    message_unref(m);
}

static void test_what_a_subscribe_waits_for_comes_whatever_clients_have(void **state)
{
    struct message *m = stub(1, 8), *other = stub(2, 8), *whole = NULL, *retained = NULL;
    struct letter   a = { .open = wake };

    (void)state;
    assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_AGAIN);
    answer(BIG_PART, VIEW("12345678"));
    assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_OK);
    assert_int_equal(big_message_get(all, 0, other, &retained, &a), ST_BUSY);
    assert_int_equal(big_message_fetch(all, 0, other, &retained, &a), ST_AGAIN);
    answer(BIG_PART, VIEW("abcdefgh"));
    assert_int_equal(big_message_fetch(all, 0, other, &retained, &a), ST_OK);
    assert_true(view_eq(message_payload(retained), VIEW("abcdefgh")));
    message_unref(whole);
    message_unref(retained);
    message_unref(m);
    message_unref(other);
}

static void test_clients_that_take_nothing_bound_what_is_asked_for(void **state)
{
    struct message *m = stub(1, 8), *other = stub(2, 8), *whole = NULL, *later = NULL;
    struct letter   a = { .open = wake };

    (void)state;
    assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_AGAIN);
    big_messages_tidy(all);
    big_messages_tidy(all);    /* it is on its way: it stays */
    assert_int_equal(big_message_get(all, 0, other, &later, &a), ST_BUSY);
    answer(BIG_PART, VIEW("12345678"));
    assert_int_equal(big_message_get(all, 0, m, &whole, &a), ST_OK);
    assert_int_equal(big_message_get(all, 0, other, &later, &a), ST_BUSY);
    message_unref(whole);
    assert_int_equal(big_message_get(all, 0, other, &later, &a), ST_AGAIN);
    answer(BIG_PART, VIEW("abcdefgh"));
    message_unref(m);
    message_unref(other);
}

static void test_what_stays_open_leaves_room_for_others_up_to_a_share_of_memory(UNUSED void **state)
{
    struct message *m = stub(1, 8), *other = stub(2, 10), *open = NULL, *later = NULL;
    struct letter   a = { .open = wake };

    assert_int_equal(big_message_get(all, 0, m, &open, &a), ST_AGAIN);
    answer(BIG_PART, VIEW("12345678"));
    assert_int_equal(big_message_get(all, 0, m, &open, &a), ST_OK);
    for (unsigned seconds = 0; seconds < 3; seconds++) {
        assert_int_equal(big_message_get(all, 0, other, &later, &a), ST_BUSY);
        big_messages_tidy(all);
    }
    memory_set_limit(63);
    assert_int_equal(big_message_get(all, 0, other, &later, &a), ST_BUSY);
    memory_set_limit(64);
    assert_int_equal(big_message_get(all, 0, other, &later, &a), ST_AGAIN);
    answer(BIG_PART, VIEW("abcdefghij"));
    memory_set_limit(0);
    message_unref(open);
    message_unref(m);
    message_unref(other);
}

int main(void)
{
#define CASE(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        CASE(test_it_is_asked_for_part_by_part_and_once_for_all),
        CASE(test_it_is_finished_wherever_its_shard_is_by_then),
        CASE(test_who_waits_hears_that_it_cannot_be_had),
        CASE(test_what_could_not_be_read_is_asked_for_again),
        CASE(test_what_a_subscribe_waits_for_comes_whatever_clients_have),
        CASE(test_clients_that_take_nothing_bound_what_is_asked_for),
        CASE(test_what_stays_open_leaves_room_for_others_up_to_a_share_of_memory),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
