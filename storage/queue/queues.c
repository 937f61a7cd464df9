/* queues.c - the queues' group: names, life, and what a start finds. */
#include "storage/queue/queues.h"

#include <stdlib.h>

#include "broker/lib/base/fnv.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "storage/queue/queue_damage.h"
#include "storage/queue/queue_memory.h"
#include "storage/queue/queues_parts.h"
#include "storage/state/state_store.h"

/* ---- by name ---- */

/* FNV-1a: it lies on disk, so it is the same in every process. */
static uint64_t id_of(struct view name)
{
    return fnv_add(FNV_BASIS, name);
}

static bool has_name(const struct table_item *item, const void *name)
{
    return view_eq_str(*(const struct view *)name, CONTAINER_OF(item, struct queue, _item)->name);
}

void queue_init_address(struct queue *q, const char *name, uint16_t shards)
{
    uint64_t id = id_of(view_of(name));

    *q = (struct queue){ .name = name, .id = id, .group = (uint16_t)((id ^ id >> 32) % shards), .replicated = true };
}

/* The state of a queue that has no row. */
static void reset_queue(void *unused, struct queue *q)
{
    (void)unused;
    q->_head = q->_next = q->_first = 1;
    q->_plan_end = q->_first_failed = 0;
    free(q->_sources);
    q->_sources = NULL;
    atomic_store(&q->has_open_plan, false);
    atomic_store(&q->has_owner, false);
    q->_next_failed = q->replicated ? QUEUE_FIRST_REPLICATED_FAILURE : 1;
    queue_count(&q->waiting, 0);
    queue_count(&q->bytes, 0);
    queue_count(&q->oldest_ms, 0);
    queue_count(&q->failed, 0);
    queue_count(&q->failed_bytes, 0);
}

struct queue *queues_get(struct queues *all, struct view name)
{
    uint64_t           id = id_of(name);
    struct table_item *item;
    struct queue      *q;

    (void)pthread_mutex_lock(&all->lock);
    item = table_find(&all->by_id, id, has_name, &name);
    if (item) {
        q = CONTAINER_OF(item, struct queue, _item);
    } else {
        q = mem_zalloc(sizeof(*q));
        q->name = mem_strndup(name);
        q->id = id;
        q->owner = all;
        q->group = all->machine.group;
        q->replicated = !all->store;
        reset_queue(NULL, q);
        table_add(&all->by_id, &q->_item, id);
    }
    (void)pthread_mutex_unlock(&all->lock);
    return q;
}

void queues_each(struct queues *all, void (*fn)(void *arg, struct queue *q), void *arg)
{
    (void)pthread_mutex_lock(&all->lock);
    for (size_t i = 0; i < all->by_id.bucket_count; i++)
        for (struct table_item *item = all->by_id.buckets[i]; item; item = item->next)
            fn(arg, CONTAINER_OF(item, struct queue, _item));
    (void)pthread_mutex_unlock(&all->lock);
}

static void add_to_count(void *count, struct queue *q)
{
    constexpr uint64_t FLOOD_COUNT = 1000;    /* dead letters move one at a time */
    bool is_flood = queue_is_of_failed_inputs(view_of(q->name)) && queue_counted(&q->failed) > FLOOD_COUNT;

    if (!queue_is_of_rule(view_of(q->name)) && !is_flood)
        *(uint64_t *)count += queue_counted(&q->waiting) + queue_counted(&q->failed);
}

uint64_t queues_count(struct queues *all)
{
    uint64_t count = 0;

    queues_each(all, add_to_count, &count);
    return count;
}

/* ---- on disk ---- */

void queue_save(struct queues *all, const struct queue *q)
{
    struct state_key key = queue_prefix(all, TABLE_Q, q);
    struct buffer    row;

    buffer_init(&row);
    put_le(&row, STATE_LAYOUT, 1);
    put_le(&row, q->_head, 8);
    put_le(&row, q->_next, 8);
    put_le(&row, q->_first, 8);
    put_le(&row, queue_counted(&q->bytes), 8);
    put_le(&row, queue_counted(&q->failed), 8);
    put_le(&row, q->_next_failed, 8);
    put_le_view(&row, view_of(q->name), 2);
    if (queue_gaps(q) > 0 || queue_is_of_failed_inputs(view_of(q->name)))
        put_le(&row, queue_gaps(q), 8);
    if (queue_is_of_failed_inputs(view_of(q->name)))
        put_le(&row, queue_counted(&q->failed_bytes), 8);
    rows_put(all->rows, state_key_view(&key), buffer_view(&row));
    buffer_fini(&row);
}

/* Among many, the newest count more, because whole bytes cannot hold a smaller step. */
void queue_note_failure_size(struct queue *q, const struct queue_failure *f, uint64_t count)
{
    enum { WEIGHT_MAX = 63 };
    uint64_t weight = min_u64(count, WEIGHT_MAX);

    queue_count(&q->failed_size,
                (queue_counted(&q->failed_size) * weight + f->reason.len + f->record.len) / (weight + 1));
}

struct failure_sample {
    struct queue *queue;
    unsigned      count;
};

static bool sample_failure(void *sample, UNUSED uint64_t n, const struct queue_failure *f)
{
    enum { SAMPLE_COUNT = 8 };
    struct failure_sample *s = sample;

    queue_note_failure_size(s->queue, f, s->count);
    return ++s->count < SAMPLE_COUNT;
}

bool queue_outruns_checkpoint(const struct queue *q)
{
    enum { AHEAD_BYTES = 4 * MIB };

    return rows_is_frozen(q->owner->rows) && rows_dirty_bytes(q->owner->rows) >= AHEAD_BYTES;
}

static bool load_queue(struct queues *all, struct view value)
{
    struct cursor c = cursor_of(value);
    bool          known = read_u8(&c) == STATE_LAYOUT;
    uint64_t      numbers[6];
    struct queue *q;

    for (size_t i = 0; i < ARRAY_LEN(numbers); i++)
        numbers[i] = read_le(&c, 8);
    q = queues_get(all, read_le_view(&c, 2));
    if (!known || cursor_failed(&c))
        return false;
    q->_head = numbers[0];
    q->_next = numbers[1];
    q->_first = numbers[2];
    q->_next_failed = numbers[5];
    queue_count(&q->bytes, numbers[3]);
    queue_count(&q->failed, numbers[4]);
    queue_count(&q->waiting, q->_next - q->_head - (cursor_left(&c) >= 8 ? read_le(&c, 8) : 0));
    if (queue_counted(&q->failed) > 0)
        queue_each_failure(all, q, 0, sample_failure, &(struct failure_sample){ .queue = q });
    queue_count(&q->failed_bytes, cursor_left(&c) >= 8 ? read_le(&c, 8) : numbers[4] * queue_counted(&q->failed_size));
    queue_load_plan(all, q);
    queue_load_checkpoint(q);
    return queue_load_sources(q);
}

static void find_oldest(void *arg, struct queue *q)
{
    struct queues    *all = arg;
    struct rows_iter *it;
    struct queue_run  run;

    if (q->_head == q->_next)
        return;
    it = queue_runs(all, q, q->_first);
    if (queue_next_run(it, &run))
        queue_count(&q->oldest_ms, run.time_ms);
    rows_iter_close(it);
    queue_wake(q);
}

void queues_unload(struct queues *all)
{
    queues_each(all, reset_queue, NULL);
}

bool queues_load(struct queues *all)
{
    struct state_key  prefix = key_table(TABLE_Q, all->machine.group);
    struct rows_iter *it = rows_iter_open(all->rows, state_key_view(&prefix));
    struct view       key, value;
    bool              good = true;

    queues_each(all, reset_queue, NULL);
    while (good && rows_iter_next(it, &key, &value))
        good = load_queue(all, value);
    rows_iter_close(it);
    if (good)
        queues_each(all, find_oldest, all);
    else
        log_error(NULL, "queues_damaged group=%u", all->machine.group);
    return good;
}

/* ---- the machine ---- */

static void apply(struct state_machine *sm, const struct apply_context *at, struct view command, struct answer *out)
{
    if (UNLIKELY(queues_apply_damage(queues_of(sm), command)))
        *out = (struct answer){ .status = ST_OK, .more = out->more };
    else
        queues_apply(queues_of(sm), at, command, out);
}

static uint64_t image_index(const struct state_machine *sm)
{
    return queues_of(sm)->checkpoint.index;
}

static void checkpoint(struct state_machine *sm, uint64_t index, void (*done)(void *arg), void *arg)
{
    struct queues     *all = queues_of(sm);
    struct state_image image = { .index = index, .time_ms = all->time_ms };

    rows_checkpoint_start(&all->checkpoint, all->store, all->rows, &image, all->reply, done, arg);
}

static size_t memory(const struct state_machine *sm)
{
    return rows_dirty_bytes(queues_of(sm)->rows);
}

/* No hash, save and restore: no other node ever has this group. */
static const struct state_machine_ops queues_ops = {
    .apply = apply,
    .image_index = image_index,
    .checkpoint = checkpoint,
    .memory = memory,
};

/* ---- life ---- */

struct queues *queues_open(struct state_store *store, uint16_t group, struct mailbox *state_thread)
{
    struct queues     *all = mem_zalloc(sizeof(*all));
    struct state_image image = { 0 };

    all->machine = (struct state_machine){ &queues_ops, group };
    all->store = store;
    all->reply = state_thread;
    all->rows = rows_new(state_store_db(store), group);
    (void)pthread_mutex_init(&all->lock, NULL);
    if (state_store_image(store, group, &image) != ST_OK || !queues_load(all)) {
        queues_close(all);
        return NULL;
    }
    all->checkpoint.index = image.index;
    all->time_ms = image.time_ms;
    return all;
}

struct queues *queues_in_shard(struct rows *rows)
{
    struct queues *all = mem_zalloc(sizeof(*all));

    all->machine.group = rows_shard(rows);
    all->rows = rows;
    (void)pthread_mutex_init(&all->lock, NULL);
    return all;
}

static void free_queue(struct table_item *item)
{
    struct queue *q = CONTAINER_OF(item, struct queue, _item);

    free((char *)(uintptr_t)q->name);
    free(q->_sources);
    free(q);
}

void queues_close(struct queues *all)
{
    if (!all)
        return;
    assert(!all->checkpoint.running);
    table_drain(&all->by_id, free_queue);
    (void)pthread_mutex_destroy(&all->lock);
    if (all->store)
        rows_free(all->rows);
    free(all);
}

struct state_machine *queues_machine(struct queues *all)
{
    return &all->machine;
}
