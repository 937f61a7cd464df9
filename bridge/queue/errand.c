/* errand.c - see errand.h. A worker proposes it: that has a mailbox for the answer. */
#include "bridge/queue/errand.h"

#include <poll.h>
#include <semaphore.h>

#include "bridge/queue/sink.h"
#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "cluster/consensus/cluster.h"

enum { ELECTION_TRIES = 100, ELECTION_PAUSE_MS = 50 };

struct errand {
    struct proposal proposal;
    struct buffer   command;
    struct answer   answer;
    sem_t           done;
};

static void open_answered(struct letter *l, void *owner)
{
    (void)owner;
    (void)sem_post(&CONTAINER_OF(proposal_of(l), struct errand, proposal)->done);
}

static void propose(struct worker *w, void *arg)
{
    struct errand *e = arg;

    e->proposal.reply_to = &w->mailbox;
    cluster_propose(sinks_cluster(), &e->proposal);
}

enum status errand_run(const struct broker *b, errand_fn *put, const struct queue *q, uint64_t n, uint64_t *value)
{
    struct errand e = { .answer = { .status = ST_OK } };
    size_t        len;

    buffer_init(&e.command);
    put_le(&e.command, 0, COMMAND_HEAD);
    put(&e.command, q, n);
    len = buffer_len(&e.command) - COMMAND_HEAD;
    (void)le_put((uint8_t *)e.command.data + e.command.start, len, COMMAND_HEAD);
    e.proposal = (struct proposal){ .group = q->group,
                                    .count = 1,
                                    .commands = buffer_view(&e.command),
                                    .answers = &e.answer,
                                    .answered = open_answered };
    (void)sem_init(&e.done, 0, 0);
    for (unsigned tries = 1;; tries++) {
        worker_call(b->workers[0], propose, &e);
        while (sem_wait(&e.done) != 0) {}
        if (e.proposal.status != ST_AGAIN || tries == ELECTION_TRIES)
            break;
        (void)poll(NULL, 0, ELECTION_PAUSE_MS);
    }
    (void)sem_destroy(&e.done);
    buffer_fini(&e.command);
    if (value)
        *value = e.proposal.status == ST_OK ? e.answer.value : 0;
    return e.proposal.status;
}
