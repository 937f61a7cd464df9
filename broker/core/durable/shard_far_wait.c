/* shard_far_wait.c - see shard_far_wait.h. */
#include "broker/core/durable/shard_far_wait.h"

#include "broker/core/durable/durable_parts.h"

static void on_answer(struct far_question *q, UNUSED struct worker *w)
{
    (void)awaited_answer(&CONTAINER_OF(q, struct awaited_question, question)->awaited);
}

struct errand {
    struct letter   letter;
    struct durable *durable;
    void (*ask)(struct durable *d, void *arg);
    void           *arg;
    struct awaited  awaited;
};

static void open_errand(struct letter *l, UNUSED void *owner)
{
    struct errand *e = CONTAINER_OF(l, struct errand, letter);

    e->ask(e->durable, e->arg);
    (void)awaited_answer(&e->awaited);
}

void far_ask_together(struct durable *d, void (*ask)(struct durable *d, void *arg), void *arg)
{
    struct errand e = { .letter.open = open_errand, .durable = d, .ask = ask, .arg = arg };

    awaited_init(&e.awaited, "state thread");
    durable_post_state(d, &e.letter);
    awaited_wait(&e.awaited);
}

void far_ask_ahead(struct durable *d, struct awaited_question *a)
{
    a->question.done = on_answer;
    awaited_init(&a->awaited, a->question.kind == FAR_SESSION ? "stored session" : "stored messages");
    far_ask_from_state(d, &a->question);
}

void far_await(struct durable *d, struct awaited_question *a)
{
    if (awaited_in_time(&a->awaited))
        return;
    far_give_up(d->far, &a->question);
    awaited_wait(&a->awaited);
}

enum status far_ask_and_wait(struct durable *d, uint16_t shard, enum far_kind kind, struct buffer *bytes)
{
    struct awaited_question a = { .question = { .shard = shard, .kind = (uint8_t)kind, .bytes = *bytes } };

    far_ask_ahead(d, &a);
    far_await(d, &a);
    *bytes = a.question.bytes;
    if (a.question.status != ST_OK)
        buffer_clear(bytes);
    return a.question.status;
}
