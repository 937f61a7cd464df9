/* test_on_disk.c - a shard over RocksDB and its checkpoint thread: applying and reading go on meanwhile. */
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>

#include "broker/lib/base/mailbox.h"
#include "tests/unit/storage/fixture.h"
#include "tests/unit/storage/shard/topic_fixture.h"

struct disk_bench {
    struct mailbox      mailbox;    /* the state thread's: this one */
    struct state_store *store;
    struct bench        bench;      /* its store and shard are the node's */
};

static void disk_bench_open(struct disk_bench *n)
{
    struct state_store_options o = { .db = { .path = in_folder("state"), .edge = true } };
    struct shard_options       s = { .group = SHARD, .placement = { .shards = 16, .levels = 2 }, .reply = &n->mailbox };

    assert_int_equal(state_store_open(&o, &n->store), ST_OK);
    n->bench.shard = shard_open(n->store, &s);
    assert_non_null(n->bench.shard);
}

static void disk_bench_close(struct disk_bench *n)
{
    shard_close(n->bench.shard);
    state_store_close(n->store);
}

static void disk_bench_init(struct disk_bench *n)
{
    *n = (struct disk_bench){ .bench = { .time_ms = 1000000 } };
    assert_true(mailbox_init(&n->mailbox));
    disk_bench_open(n);
}

static void disk_bench_fini(struct disk_bench *n)
{
    disk_bench_close(n);
    mailbox_fini(&n->mailbox);
    bench_forget_log(&n->bench, UINT64_MAX);
    free(n->bench.log);
    buffer_fini(&n->bench.command);
    buffer_fini(&n->bench.more);
}

static void wait_done(struct disk_bench *n)
{
    while (!n->bench.done) {
        struct pollfd p = { .fd = n->mailbox.event_fd, .events = POLLIN };

        if (mailbox_may_sleep(&n->mailbox)) {
            assert_int_equal(poll(&p, 1, 60000), 1);
            mailbox_clear_event(&n->mailbox);
            mailbox_woken(&n->mailbox);
        }
        (void)mailbox_drain(&n->mailbox, NULL);
    }
}

static void publish_some(struct disk_bench *n, const uint64_t *fids, size_t count, uint64_t *number, int messages)
{
    char topic[32];
    char payload[32];

    for (int i = 0; i < messages; i++) {
        (void)snprintf(topic, sizeof(topic), "dev/%llu", (unsigned long long)(*number % count));
        (void)snprintf(payload, sizeof(payload), "payload %llu", (unsigned long long)*number);
        assert_int_equal(publish(&n->bench, ++*number, topic, payload), PUB_STORED);
        if (i % 16 == 0)
            set_floor(&n->bench, fids[*number % count], 1, *number / count / 2);
    }
}

enum { FILTERS = 50 };

static void add_filters(struct disk_bench *n, uint64_t fids[FILTERS])
{
    for (int i = 0; i < FILTERS; i++) {
        char filter[32];

        (void)snprintf(filter, sizeof(filter), "dev/%d/#", i);
        fids[i] = add_interest(&n->bench, filter, 1, NULL);
    }
}

static void test_checkpoints_run_beside_applying_and_reading(void **state)
{
    uint64_t    fids[FILTERS];
    uint64_t    number = 0;
    uint64_t    hash;
    struct disk_bench n;
    (void)state;

    disk_bench_init(&n);
    add_filters(&n, fids);
    for (int round = 0; round < 12; round++) {
        publish_some(&n, fids, FILTERS, &number, 300);
        bench_checkpoint_start(&n.bench);
        publish_some(&n, fids, FILTERS, &number, 100);
        for (int i = 0; i < FILTERS; i++)
            (void)list_filter(&n.bench, fids[i]);
        wait_done(&n);
    }
    bench_checkpoint_start(&n.bench);
    wait_done(&n);
    hash = bench_hash(&n.bench);
    assert_int_equal(bench_image(&n.bench), n.bench.index);
    disk_bench_close(&n);
    disk_bench_open(&n);
    assert_int_equal(bench_image(&n.bench), n.bench.index);
    assert_true(bench_hash(&n.bench) == hash);
    assert_int_equal(publish(&n.bench, number, "dev/0", "x"), 100 + PUB_ALREADY);
    disk_bench_fini(&n);
}

static void test_what_was_not_written_comes_from_the_log(void **state)
{
    uint64_t    number = 0;
    uint64_t    hash;
    uint64_t    fid;
    struct disk_bench n;
    (void)state;

    disk_bench_init(&n);
    fid = add_interest(&n.bench, "#", 1, NULL);
    publish_some(&n, &fid, 1, &number, 100);
    bench_checkpoint_start(&n.bench);
    wait_done(&n);
    publish_some(&n, &fid, 1, &number, 100);
    hash = bench_hash(&n.bench);
    disk_bench_close(&n);
    disk_bench_open(&n);
    replay(&n.bench);
    assert_true(bench_hash(&n.bench) == hash);
    disk_bench_fini(&n);
}

static void test_a_copy_of_another_replica_is_durable_on_return(void **state)
{
    struct bench     *from = bench_new(NULL, NULL);
    uint64_t          fid = add_interest(from, "#", 1, NULL);
    struct disk_bench n;
    (void)state;

    for (uint64_t i = 1; i < 100; i++)
        assert_int_equal(publish(from, i, "a", "x"), PUB_STORED);
    set_floor(from, fid, 1, 50);
    disk_bench_init(&n);
    (void)add_interest(&n.bench, "other", 1, NULL);
    bench_take_over(&n.bench, from);
    disk_bench_close(&n);
    disk_bench_open(&n);
    assert_int_equal(bench_image(&n.bench), from->index);
    assert_true(bench_hash(&n.bench) == bench_hash(from));
    disk_bench_fini(&n);
    bench_free(from);
}

/* ---- an image is copied on another thread while entries are applied ---- */

struct image_copy {
    struct state_machine *of;
    struct buffer         rows;
    atomic_bool           is_done;
};

static void *copy_image(void *arg)
{
    struct image_copy *c = arg;

    c->of->ops->save_image(c->of, &c->rows, NULL);
    atomic_store(&c->is_done, true);
    return NULL;
}

static void test_an_image_is_copied_while_entries_are_applied(void **state)
{
    uint64_t          fids[FILTERS];
    uint64_t          number = 0;
    struct disk_bench n;
    (void)state;

    disk_bench_init(&n);
    add_filters(&n, fids);
    for (int round = 0; round < 3; round++) {
        struct state_machine *sm = shard_machine(n.bench.shard);
        struct image_copy     copy = { .of = sm };
        struct buffer         then = { 0 };
        pthread_t             thread;

        publish_some(&n, fids, FILTERS, &number, 1000);
        sm->ops->save(sm, &then, NULL);
        bench_checkpoint_start(&n.bench);
        wait_done(&n);
        assert_int_equal(pthread_create(&thread, NULL, copy_image, &copy), 0);
        for (int i = 0; i < 20 && !atomic_load(&copy.is_done); i++)    /* no more: it would be more to copy each time */
            publish_some(&n, fids, FILTERS, &number, 50);
        assert_int_equal(pthread_join(thread, NULL), 0);
        assert_true(view_eq(buffer_view(&copy.rows), buffer_view(&then)));
        buffer_fini(&copy.rows);
        buffer_fini(&then);
    }
    disk_bench_fini(&n);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_checkpoints_run_beside_applying_and_reading, folder_setup,
                                        folder_teardown),
        cmocka_unit_test_setup_teardown(test_what_was_not_written_comes_from_the_log, folder_setup, folder_teardown),
        cmocka_unit_test_setup_teardown(test_a_copy_of_another_replica_is_durable_on_return, folder_setup,
                                        folder_teardown),
        cmocka_unit_test_setup_teardown(test_an_image_is_copied_while_entries_are_applied, folder_setup,
                                        folder_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
