#pragma once
/*
 * topic_fixture.h - a shard over a store in memory, to which a test gives commands one entry at a time.
 *
 * It keeps the entries since the image, so that it can crash: what was not
 * written is forgotten, and applied again.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "storage/shard/shard.h"
#include "storage/state/state_store.h"

enum { SHARD = 3 };

struct entry {
    uint64_t      index;
    uint64_t      time_ms;
    struct buffer commands;    /* as in state_machine.h, behind version and time */
};

struct bench {
    struct state_store        *store;
    struct shard              *shard;
    const struct shard_events *events;
    void                      *owner;
    size_t                     restore_memory;
    uint64_t                   index;
    uint64_t                   time_ms;
    struct entry              *log;        /* above the image */
    size_t                     log_count;
    struct buffer              command;    /* being made */
    struct buffer              more;
    struct answer              answer;     /* of the last command */
    bool                       done;       /* the last checkpoint is */
};

UNUSED static void bench_reopen(struct bench *b)
{
    b->shard = shard_open(b->store, &(struct shard_options){ .group = SHARD,
                                                             .placement = { .shards = 16, .levels = 2 },
                                                             .events = b->events,
                                                             .owner = b->owner,
                                                             .restore_memory = b->restore_memory });
    assert_non_null(b->shard);
}

UNUSED static struct bench *bench_new(const struct shard_events *events, void *owner)
{
    struct bench *b = mem_zalloc(sizeof(*b));

    b->store = state_store_open_memory();
    b->events = events;
    b->owner = owner;
    b->time_ms = 1000000000;
    bench_reopen(b);
    return b;
}

UNUSED static void bench_forget_log(struct bench *b, uint64_t up_to)
{
    size_t kept = 0;

    for (size_t i = 0; i < b->log_count; i++) {
        if (b->log[i].index <= up_to)
            buffer_fini(&b->log[i].commands);
        else
            b->log[kept++] = b->log[i];
    }
    b->log_count = kept;
}

UNUSED static void bench_free(struct bench *b)
{
    shard_close(b->shard);
    state_store_close(b->store);
    bench_forget_log(b, UINT64_MAX);
    free(b->log);
    buffer_fini(&b->command);
    buffer_fini(&b->more);
    free(b);
}

/* ---- applying ---- */

UNUSED static void apply_command(struct bench *b, const struct apply_context *at, struct view command)
{
    struct state_machine *sm = shard_machine(b->shard);

    buffer_clear(&b->more);
    b->answer = (struct answer){ .more = &b->more };
    sm->ops->apply(sm, at, command, &b->answer);
}

/* The next entry; its commands are added by bench_apply(). */
UNUSED static void bench_entry(struct bench *b)
{
    b->log = mem_realloc(b->log, (b->log_count + 1) * sizeof(*b->log));
    b->log[b->log_count++] = (struct entry){ .index = ++b->index, .time_ms = b->time_ms };
}

/* What is in b->command, as one more command of the entry that was begun last. */
UNUSED static void bench_apply_more(struct bench *b, uint16_t position)
{
    struct entry *e = &b->log[b->log_count - 1];

    put_le_view(&e->commands, buffer_view(&b->command), 4);
    apply_command(b, &(struct apply_context){ e->index, position, e->time_ms }, buffer_view(&b->command));
    buffer_clear(&b->command);
}

/* As an entry of its own. */
UNUSED static void bench_apply(struct bench *b)
{
    bench_entry(b);
    bench_apply_more(b, 0);
}

/* ---- checkpoints and crashes ---- */

UNUSED static void mark_done(void *arg)
{
    *(bool *)arg = true;
}

UNUSED static void bench_checkpoint_start(struct bench *b)
{
    struct state_machine *sm = shard_machine(b->shard);

    b->done = false;
    sm->ops->checkpoint(sm, b->index, mark_done, &b->done);
}

UNUSED static void bench_checkpoint(struct bench *b)
{
    bench_checkpoint_start(b);
    while (state_store_step(b->store)) {}
    assert_true(b->done);
}

UNUSED static uint64_t bench_image(struct bench *b)
{
    struct state_machine *sm = shard_machine(b->shard);

    return sm->ops->image_index(sm);
}

UNUSED static void replay(struct bench *b)
{
    for (size_t i = 0; i < b->log_count; i++) {
        struct entry *e = &b->log[i];
        struct cursor c = cursor_of(buffer_view(&e->commands));

        for (uint16_t position = 0; e->index > bench_image(b) && cursor_left(&c) > 0; position++)
            apply_command(b, &(struct apply_context){ e->index, position, e->time_ms }, read_le_view(&c, 4));
    }
}

/* Power goes: memory and checkpoints under way are lost. Then the log is applied above the image. */
UNUSED static void bench_crash(struct bench *b)
{
    shard_close(b->shard);
    state_store_crash(b->store);
    bench_reopen(b);
    replay(b);
}

/* As another replica whose state takes the place of its own. */
UNUSED static void bench_take_over(struct bench *b, struct bench *from)
{
    struct state_machine *theirs = shard_machine(from->shard), *own = shard_machine(b->shard);
    struct buffer         saved = { 0 };

    theirs->ops->save(theirs, &saved, NULL);
    assert_int_equal(own->ops->restore(own, from->index, ROWS_IN_MEMORY(buffer_view(&saved))), ST_OK);
    buffer_fini(&saved);
    bench_forget_log(b, UINT64_MAX);
    b->index = from->index;
    b->time_ms = from->time_ms;
}

UNUSED static uint64_t bench_hash(struct bench *b)
{
    struct state_machine *sm = shard_machine(b->shard);

    return sm->ops->hash(sm);
}

/* ---- commands ---- */

UNUSED static uint64_t add_interest(struct bench *b, const char *filter, uint16_t c, uint64_t *token)
{
    struct cursor more;

    iadd_put(&b->command, &(struct iadd){ .wants = WANTS_QOS12, .client_shard = c, .filter = view_of(filter) });
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
    more = cursor_of(buffer_view(&b->more));
    if (token)
        *token = read_le(&more, 8);
    return b->answer.value;
}

UNUSED static void drop_interest(struct bench *b, uint64_t fid, uint16_t c, uint64_t token)
{
    idel_put(&b->command, &(struct idel){ fid, c, token });
    bench_apply(b);
}

UNUSED static void set_floor(struct bench *b, uint64_t fid, uint16_t c, uint64_t n)
{
    floors_begin(&b->command);
    floors_add(&b->command, &(struct floor_item){ fid, c, n });
    bench_apply(b);
}

UNUSED static struct stored_message text_message(const char *topic, const char *payload)
{
    return (struct stored_message){ .flags = 1, .time_ms = 5, .topic = view_of(topic), .payload = view_of(payload) };
}

/* One batch of one item. The item's result, or 100 + what became of the batch. */
UNUSED static int publish_item(struct bench *b, struct producer p, uint64_t number, const struct pub_item *item)
{
    pub_begin(&b->command, p, number);
    pub_add(&b->command, item);
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
    if (b->answer.value != PUB_APPLIED)
        return 100 + (int)b->answer.value;
    assert_int_equal(buffer_len(&b->more), 1);
    return buffer_view(&b->more).p[0];
}

UNUSED static int publish(struct bench *b, uint64_t number, const char *topic, const char *payload)
{
    return publish_item(b, (struct producer){ 1, 1, 0 }, number,
                        &(struct pub_item){ .message = text_message(topic, payload) });
}

/* ---- reading ---- */

struct listing {
    char     text[4096];    /* "n:payload n:payload" */
    unsigned left;          /* fn answers false before the one after these */
};

UNUSED static bool list_one(void *arg, uint64_t n, struct message *m, uint64_t deadline_ms)
{
    struct listing *l = arg;
    size_t          at = strlen(l->text);
    (void)deadline_ms;

    if (l->left-- == 0)
        return false;
    (void)snprintf(l->text + at, sizeof(l->text) - at, "%s%llu:%.*s", at ? " " : "", (unsigned long long)n,
                   VIEW_ARG(message_payload(m)));
    return true;
}

UNUSED static const char *list_filter(struct bench *b, uint64_t fid)
{
    static struct listing l;

    l = (struct listing){ .left = UINT32_MAX };
    (void)shard_read(b->shard, fid, 0, SIZE_MAX, list_one, &l);
    return l.text;
}
