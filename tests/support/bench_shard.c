/*
 * bench_shard.c - what applying a PUB costs, and what a filter holds in memory.
 *
 *      bench_shard [MESSAGES]
 *
 * Batches of 64 messages of 256 bytes, over a store in memory. CPU of this thread alone, so that other work on the
 * machine counts for little; making the commands does not count.
 */
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "storage/shard/shard.h"
#include "storage/state/state_store.h"
#include "tests/unit/heap.h"

enum { PAYLOAD = 256, BATCH = 64, BATCHES_PER_FLOOR = 100, FIDS_MAX = 64 };

static struct {
    struct state_store *store;
    struct shard       *shard;
    struct buffer       command;
    struct buffer       more;
    uint64_t            index;
    uint64_t            fids[FIDS_MAX];
    size_t              fid_count;
} bench;

static uint64_t cpu_ns(void)
{
    struct timespec ts;

    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &ts);
    return (uint64_t)ts.tv_sec * 1000000000u + (uint64_t)ts.tv_nsec;
}

static void begin(void)
{
    bench.store = state_store_open_memory();
    bench.shard = shard_open(bench.store, &(struct shard_options){ .placement = { .shards = 16, .levels = 2 } });
    bench.index = 0;
    bench.fid_count = 0;
}

static void end(void)
{
    shard_close(bench.shard);
    state_store_close(bench.store);
}

static uint64_t apply(void)
{
    struct state_machine *sm = shard_machine(bench.shard);
    struct apply_context  at = { .index = ++bench.index, .time_ms = 1000 + bench.index / 10 };
    struct answer         out = { .more = &bench.more };

    buffer_clear(&bench.more);
    sm->ops->apply(sm, &at, buffer_view(&bench.command), &out);
    buffer_clear(&bench.command);
    return out.value;
}

static uint64_t want(uint8_t kind, const char *filter)
{
    iadd_put(&bench.command, &(struct iadd){ .kind = kind, .wants = WANTS_QOS12, .filter = view_of(filter) });
    return apply();
}

static void make_batch(uint64_t number)
{
    static char payload[PAYLOAD];

    pub_begin(&bench.command, (struct producer){ 1, 1, 0 }, number);
    for (int i = 0; i < BATCH; i++)
        pub_add(&bench.command, &(struct pub_item){ .message = { .flags = 1,
                                                                 .time_ms = 5,
                                                                 .topic = VIEW("plant/line7/oven/temp"),
                                                                 .payload = { payload, PAYLOAD } } });
}

static void raise_floors(void)
{
    floors_begin(&bench.command);
    for (size_t i = 0; i < bench.fid_count; i++)
        floors_add(&bench.command, &(struct floor_item){ bench.fids[i], 0, UINT64_MAX });
    (void)apply();
}

static void publish(const char *what, size_t messages, bool acknowledged)
{
    uint64_t spent = 0;

    for (uint64_t number = 1; number <= messages / BATCH; number++) {
        uint64_t began;

        make_batch(number);
        began = cpu_ns();
        (void)apply();
        if (acknowledged && number % BATCHES_PER_FLOOR == 0)
            raise_floors();
        spent += cpu_ns() - began;
    }
    printf("%-44s %5.0f ns a message\n", what, (double)spent / (double)(messages / BATCH * BATCH));
}

/* `filters` of them, from a format with one number. */
static void bench_publish(const char *what, const char *format, uint8_t kind, size_t filters, size_t messages,
                          bool acknowledged)
{
    char text[64];

    begin();
    for (size_t i = 0; i < filters; i++) {
        (void)snprintf(text, sizeof(text), format, (int)i);
        bench.fids[bench.fid_count++] = want(kind, text);
    }
    publish(what, messages, acknowledged);
    end();
}

static void no_more(void *arg)
{
    (void)arg;
}

/* After a checkpoint, when no rows are in memory. */
static void bench_memory(const char *format, size_t filters)
{
    struct state_machine *sm;
    size_t                texts = 0;
    size_t                before;
    size_t                with_store;
    char                  text[64];

    begin();
    for (size_t i = 0; i < filters; i++) {
        texts += (size_t)snprintf(text, sizeof(text), format, (int)i);
        (void)want(0, text);
    }
    sm = shard_machine(bench.shard);
    sm->ops->checkpoint(sm, bench.index, no_more, NULL);
    while (state_store_step(bench.store)) {}
    with_store = allocated();
    shard_close(bench.shard);
    before = allocated();
    printf("%zu filters like %-18s %5.0f bytes each beyond the text\n", filters, format,
           (double)(with_store - before - texts) / (double)filters);
    state_store_close(bench.store);
}

int main(int argc, char **argv)
{
    size_t n = argc > 1 ? strtoul(argv[1], NULL, 10) : 1000000;

    bench_publish("no filter wants it", "elsewhere/%d", 0, 1, n, true);
    bench_publish("one exact filter", "plant/line7/oven/temp", 0, 1, n, true);
    bench_publish("one wildcard filter", "plant/line7/#", 0, 1, n, true);
    bench_publish("one exact filter, nothing acknowledged", "plant/line7/oven/temp", 0, 1, n / 4, false);
    bench_publish("20 filters", "$share/g%d/plant/line7/#", 1, 20, n / 4, true);
    bench_memory("dev/%d/cmd", 100000);
    bench_memory("dev/%d/#", 100000);
    bench_memory("dev/%d/+/state", 100000);
    buffer_fini(&bench.command);
    buffer_fini(&bench.more);
    return 0;
}
