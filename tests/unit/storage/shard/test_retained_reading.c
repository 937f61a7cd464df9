/*
 * test_retained_reading.c - retained messages by their topics, half of them on disk: random changes, checkpoints under way,
 * crashes and copies against a plain array, for filters of every kind.
 */
#include "storage/shard/retained_reading.h"

#include "tests/unit/model.h"
#include "tests/unit/storage/shard/topic_fixture.h"

static const char *const topics[] = { "a",      "a!", "a!/b", "a/",     "a/b",     "a/b/c", "a/b/d",
                                      "a/bb/c", "a0", "aa/b", "b/a/c",  "b/b",     "b/b/",  "b/b/c",
                                      "/",      "/a", "$x/a", "$x/b/c", "a/b/c/d", "b" };
static const char *const filters[] = { "",    "#",     "a",      "a/#",         "a/b/#", "a/+",  "a/+/c",
                                       "+/b", "+/+/c", "+",      "b/b",         "b/b/+", "$x/#", "/#",
                                       "/+",  "a!",    "a/b/c",  "never/there", "+/b/#", "+/#",  "+/+/+",
                                       "+/",  "a/+/d", "+/bb/c", "+/b/+/d",     "+/+/",  "+/a/#" };

struct model {
    unsigned value[ARRAY_LEN(topics)];    /* 0: none */
};

static void change(struct bench *b, struct model *m, uint64_t number)
{
    unsigned        which = rnd(ARRAY_LEN(topics));
    char            text[16];
    struct pub_item item;

    m->value[which] = rnd(3) ? (unsigned)number : 0;
    (void)snprintf(text, sizeof(text), "%u", m->value[which]);
    item = (struct pub_item){ .message = text_message(topics[which], m->value[which] ? text : "") };
    item.message.flags |= STORED_RETAIN;
    assert_int_equal(publish_item(b, (struct producer){ 1, 1, 0 }, number, &item), m->value[which] ? PUB_STORED : PUB_NOBODY);
}

/* ---- what comes, beside what should ---- */

struct taken {
    const struct model *model;
    const char         *filter;
    char                last[32];
    char                before[32];    /* the one before it */
    unsigned            count;
};

static void take(void *arg, const struct stored_message *m)
{
    struct taken *t = arg;
    char          topic[32];
    char          value[16];

    (void)snprintf(topic, sizeof(topic), "%.*s", VIEW_ARG(m->topic));
    (void)snprintf(value, sizeof(value), "%.*s", VIEW_ARG(m->payload));
    assert_true(strcmp(t->last, topic) < 0);    /* in order, and once */
    memcpy(t->before, t->last, sizeof(t->before));
    (void)snprintf(t->last, sizeof(t->last), "%s", topic);
    for (size_t i = 0; i < ARRAY_LEN(topics); i++) {
        if (strcmp(topics[i], topic) == 0)
            assert_int_equal(t->model->value[i], strtoul(value, NULL, 10));
    }
    assert_true(!*t->filter || model_match(t->filter, topic));
    t->count++;
}

/* The last one was lost on the way: it is read again, and nothing before it. */
static void lose_last(struct retained_reading *r, struct taken *t)
{
    buffer_clear(&r->at);
    buffer_append_view(&r->at, view_of(t->last));
    r->with_at = true;
    r->ended = false;
    memcpy(t->last, t->before, sizeof(t->last));
    t->count--;
}

static void check(struct bench *b, const struct model *m, const char *filter)
{
    struct taken            t = { .model = m, .filter = filter };
    struct retained_reading r = { .filter = view_of(filter), .rows = 1 + rnd(6), .bytes = 1 + rnd(400), .take = take, .arg = &t };
    unsigned                wanted = 0;

    for (size_t i = 0; i < ARRAY_LEN(topics); i++)
        wanted += m->value[i] && (!*filter || model_match(filter, topics[i]));
    for (unsigned turns = 0; !r.ended; turns++) {
        assert_true(turns < 1000);
        retained_reading_begin(b->shard, &r);
        for (unsigned steps = rnd(4); steps > 0; steps--)    /* rows reach the disk between the two */
            (void)state_store_step(b->store);
        assert_int_equal(retained_reading_go(&r), ST_OK);
        if (rnd(5) == 0 && strcmp(t.last, t.before) != 0)
            lose_last(&r, &t);
    }
    assert_int_equal(t.count, wanted);
    retained_reading_fini(&r);
}

static void run(uint32_t seed)
{
    struct bench *b = bench_new(NULL, NULL);
    struct bench *other = bench_new(NULL, NULL);
    struct model  m = { { 0 } };

    rnd_state = seed;
    b->done = true;
    for (uint64_t number = 1; number < 300; number++) {
        change(b, &m, number);
        if (rnd(8) == 0 && b->done)
            bench_checkpoint_start(b);
        if (rnd(3) == 0)
            (void)state_store_step(b->store);
        if (rnd(40) == 0) {
            bench_crash(b);
            b->done = true;
        }
        check(b, &m, filters[rnd(ARRAY_LEN(filters))]);
    }
    while (state_store_step(b->store)) {}
    change(other, &(struct model){ { 0 } }, 1);    /* rows of its own, which another replica's state replaces */
    bench_checkpoint(other);
    bench_take_over(other, b);
    for (size_t i = 0; i < ARRAY_LEN(filters); i++)
        check(other, &m, filters[i]);
    bench_free(other);
    bench_free(b);
}

static void test_each_is_found_once_wherever_it_lies(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= 40; seed++)
        run(seed);
}

static void count_taken(void *count, UNUSED const struct stored_message *m)
{
    ++*(unsigned *)count;
}

/* Names that sort just before and behind a slash, and an empty level. */
static const char *const names[] = { "", "a", "a!", "a0", "b", "+", "#" };
enum { NAMES = 5, DEEP_TOPICS = NAMES * NAMES * NAMES * NAMES };

static const char *four_levels(unsigned number, unsigned base, char out[32])
{
    (void)snprintf(out, 32, "%s/%s/%s/%s", names[number % base], names[number / base % base],
                   names[number / base / base % base], names[number / base / base / base]);
    return out;
}

/* One portion must be enough, although it may look at only a few rows for each match. */
static void check_skip_scan(struct bench *b, const char *filter)
{
    unsigned                taken = 0, wanted = 0;
    char                    topic[32];
    struct retained_reading r = { .filter = view_of(filter), .bytes = SIZE_MAX, .take = count_taken, .arg = &taken };

    for (unsigned i = 0; i < DEEP_TOPICS; i++)
        wanted += model_match(filter, four_levels(i, NAMES, topic));
    r.rows = 10 * wanted + 10;
    retained_reading_begin(b->shard, &r);
    assert_int_equal(retained_reading_go(&r), ST_OK);
    assert_true(r.ended);
    assert_int_equal(taken, wanted);
    retained_reading_fini(&r);
}

static void test_branches_that_cannot_match_are_skipped(UNUSED void **state)
{
    struct bench *b = bench_new(NULL, NULL);
    char          text[32];

    for (unsigned i = 0; i < DEEP_TOPICS; i++) {
        struct pub_item item = { .message = text_message(four_levels(i, NAMES, text), "x") };

        item.message.flags |= STORED_RETAIN;
        assert_int_equal(publish_item(b, (struct producer){ 1, 1, 0 }, i + 1, &item), PUB_STORED);
    }
    for (unsigned pass = 0; pass < 2; pass++) {
        for (unsigned i = 0; i < 6 * 6 * 6 * 7; i++) /* # only as the last level */
            check_skip_scan(b, four_levels(i, 6, text));
        bench_checkpoint(b);
    }
    bench_free(b);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_each_is_found_once_wherever_it_lies),
                                        cmocka_unit_test(test_branches_that_cannot_match_are_skipped) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
