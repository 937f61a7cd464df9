/* test_shard_far.c - three nodes, and a fourth that may come, of which the first has no shard: who is asked, and when he answers.
 * The test is the links. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/log_feed.h"
#include "broker/core/durable/shard_far.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/shard.h"

enum { NODES = 4, ASKER = 0, FOURTH = 3 };

struct handler {
    links_message_fn *fn;
    void             *context;
};

/* Its site is its place and one; so are its links and its cluster. */
struct end {
    struct durable durable;
    struct shard  *shards[1];
    struct mailbox state;
    struct handler handlers[LINK_KINDS];
    links_peer_fn *watcher;
    void          *watching;
    uint64_t       applied;
    unsigned       asked;       /* questions that came */
    bool           is_up;
};

static struct end ends[NODES];
static uint64_t   leader, seen;

static struct end *end_of(const void *links_or_cluster)
{
    return (struct end *)(uintptr_t)links_or_cluster;
}

static uint64_t site_of(const struct end *e)
{
    return (uint64_t)(e - ends) + 1;
}

/* ---- in place of what lies below (tests/CMakeLists.txt) ---- */

void __wrap_links_on(struct links *l, enum link_kind kind, links_message_fn *fn, void *context);
void __wrap_links_watch(struct links *l, links_peer_fn *fn, void *context);
bool __wrap_links_send(struct links *l, uint64_t site, enum link_lane lane, enum link_kind kind, struct view message);
bool __wrap_links_send_owed(struct links *l, uint64_t site, enum link_lane lane, enum link_kind kind,
                            struct view message);
unsigned __wrap_links_each_up(struct links *l, void (*fn)(void *context, const struct link_peer *peer), void *context);
bool __wrap_links_is_up(struct links *l, uint64_t site);
uint64_t __wrap_cluster_leader(const struct cluster *c, uint16_t group);
uint64_t __wrap_cluster_seen(const struct cluster *c, uint16_t group);
uint64_t __wrap_cluster_applied_here(const struct cluster *c, uint16_t group);
struct mailbox *__wrap_cluster_state_mailbox(struct cluster *c);
void __wrap_durable_post_state(struct durable *d, struct letter *l);
void __wrap_log_feed_peer(struct log_feed *f, uint64_t site, uint64_t connection);

void __wrap_links_on(struct links *l, enum link_kind kind, links_message_fn *fn, void *context)
{
    end_of(l)->handlers[kind] = (struct handler){ fn, context };
}

void __wrap_links_watch(struct links *l, links_peer_fn *fn, void *context)
{
    end_of(l)->watcher = fn;
    end_of(l)->watching = context;
}

bool __wrap_links_is_up(struct links *l, uint64_t site)
{
    return site != site_of(end_of(l)) && ends[site - 1].is_up && end_of(l)->is_up;
}

/* It comes with the other node's next turn: as between threads, no lock of the sender is held then. */
struct sent {
    struct letter  letter;
    uint64_t       from;
    struct end    *to;
    enum link_kind kind;
    size_t         len;
    char           bytes[];
};

static void open_sent(struct letter *l, void *owner)
{
    struct sent          *m = CONTAINER_OF(l, struct sent, letter);
    const struct handler *h = &m->to->handlers[m->kind];
    (void)owner;

    h->fn(h->context, m->from, (struct view){ m->bytes, m->len });
    free(m);
}

bool __wrap_links_send(struct links *l, uint64_t site, enum link_lane lane, enum link_kind kind, struct view message)
{
    struct end  *to = &ends[site - 1];
    struct sent *m;

    (void)lane;
    if (!__wrap_links_is_up(l, site))
        return false;
    to->asked += kind == LINK_FAR_QUESTION;
    m = mem_alloc(sizeof(*m) + message.len);
    *m = (struct sent){ .letter.open = open_sent, .from = site_of(end_of(l)), .to = to, .kind = kind, .len = message.len };
    if (message.len)
        memcpy(m->bytes, message.p, message.len);
    mailbox_post(&to->state, &m->letter);
    return true;
}

bool __wrap_links_send_owed(struct links *l, uint64_t site, enum link_lane lane, enum link_kind kind,
                            struct view message)
{
    return __wrap_links_send(l, site, lane, kind, message);
}

unsigned __wrap_links_each_up(struct links *l, void (*fn)(void *context, const struct link_peer *peer), void *context)
{
    unsigned count = 0;

    for (uint64_t site = 1; site <= NODES; site++) {
        if (!__wrap_links_is_up(l, site))
            continue;
        count++;
        if (fn)
            fn(context, &(struct link_peer){ .site = site });
    }
    return count;
}

uint64_t __wrap_cluster_leader(const struct cluster *c, uint16_t group)
{
    (void)c, (void)group;
    return leader;
}

uint64_t __wrap_cluster_seen(const struct cluster *c, uint16_t group)
{
    (void)c, (void)group;
    return seen;
}

uint64_t __wrap_cluster_applied_here(const struct cluster *c, uint16_t group)
{
    (void)group;
    return end_of(c)->applied;
}

struct mailbox *__wrap_cluster_state_mailbox(struct cluster *c)
{
    return &end_of(c)->state;
}

void __wrap_durable_post_state(struct durable *d, struct letter *l)
{
    mailbox_post(&end_of(d->cluster)->state, l);
}

void __wrap_log_feed_peer(struct log_feed *f, uint64_t site, uint64_t connection)
{
    (void)f, (void)site, (void)connection;
}

/* ---- the nodes ---- */

static int setup(void **state)
{
    (void)state;
    memset(ends, 0, sizeof(ends));
    leader = 2;
    seen = 0;
    for (unsigned i = 0; i < NODES; i++) {
        struct end *e = &ends[i];

        assert_true(mailbox_init(&e->state));
        e->is_up = i != FOURTH;
        e->shards[0] = i == ASKER ? NULL : (struct shard *)e;    /* nobody looks into it */
        e->durable.shards = e->shards;
        e->durable.placement.shards = 1;
        e->durable.cluster = (struct cluster *)e;
        atomic_store(&e->durable.running, true);
        e->durable.far = far_asks_new(&e->durable, (struct links *)e);
    }
    return 0;
}

/* All state threads until nothing is to do. */
static void run(void)
{
    bool more;

    do {
        more = false;
        for (unsigned i = 0; i < NODES; i++) {
            (void)mailbox_drain(&ends[i].state, NULL);
            far_turn_end(ends[i].durable.far);
        }
        for (unsigned i = 0; i < NODES; i++)
            more = more || mailbox_pending(&ends[i].state);
    } while (more);
}

static int teardown(void **state)
{
    (void)state;
    for (unsigned i = 0; i < NODES; i++)
        far_stop(ends[i].durable.far);
    run();
    for (unsigned i = 0; i < NODES; i++) {
        far_asks_free(ends[i].durable.far);
        mailbox_fini(&ends[i].state);
    }
    return 0;
}

static void set_up(uint64_t site, bool up)
{
    ends[site - 1].is_up = up;
    for (unsigned i = 0; i < NODES; i++) {
        if (i != site - 1)
            ends[i].watcher(ends[i].watching, &(struct link_peer){ .site = site, .connection = up }, up);
    }
}

struct asking {
    struct far_question question;
    unsigned            times;
};

static void on_done(struct far_question *q, struct worker *w)
{
    assert_null(w);
    CONTAINER_OF(q, struct asking, question)->times++;
}

static void ask(struct asking *a, unsigned node)
{
    *a = (struct asking){ .question = { .kind = FAR_ECHO, .done = on_done } };
    buffer_append_view(&a->question.bytes, VIEW("what?"));
    far_ask_from_state(&ends[node].durable, &a->question);
}

static void assert_answered(struct asking *a)
{
    run();
    assert_int_equal(a->times, 1);
    assert_int_equal(a->question.status, ST_OK);
    assert_true(view_eq(buffer_view(&a->question.bytes), VIEW("what?")));
    buffer_fini(&a->question.bytes);
}

static void assert_waits(struct asking *a)
{
    run();
    assert_int_equal(a->times, 0);
}

/* ---- tests ---- */

static void test_the_leader_is_asked(void **state)
{
    struct asking a;

    (void)state;
    leader = 3;
    ask(&a, ASKER);
    assert_answered(&a);
    assert_int_equal(ends[1].asked, 0);
    assert_int_equal(ends[2].asked, 1);
}

static void test_who_has_the_shard_asks_nobody(void **state)
{
    struct asking a;

    (void)state;
    ask(&a, 2);
    assert_answered(&a);
    assert_int_equal(ends[1].asked, 0);
}

static void test_when_the_leader_is_lost_before_it_answers_another_one_does(void **state)
{
    struct asking a;

    (void)state;
    ask(&a, ASKER);    /* its state thread has not seen it */
    set_up(2, false);
    assert_answered(&a);
    assert_int_equal(ends[2].asked, 1);
}

static void test_a_node_without_the_shard_is_no_end(void **state)
{
    struct asking a;

    (void)state;
    ends[1].shards[0] = NULL;
    ask(&a, ASKER);
    assert_answered(&a);
    assert_int_equal(ends[1].asked, 1);
    ends[2].shards[0] = NULL;
    ask(&a, ASKER);
    assert_waits(&a);    /* and nobody goes round in circles */
    ends[2].shards[0] = (struct shard *)&ends[2];
    far_tick(ends[ASKER].durable.far);
    assert_answered(&a);
}

static void test_all_are_asked_before_one_is_again(void **state)
{
    struct asking a;

    (void)state;
    ends[1].shards[0] = ends[2].shards[0] = NULL;
    set_up(FOURTH + 1, true);
    ask(&a, ASKER);
    assert_answered(&a);
    for (unsigned i = 1; i < NODES; i++)
        assert_int_equal(ends[i].asked, 1);
}

static void test_a_replica_answers_when_it_has_applied_what_the_asker_knows(void **state)
{
    struct asking a;

    (void)state;
    seen = 7;
    ends[1].applied = 6;
    ask(&a, ASKER);
    assert_waits(&a);
    ends[1].applied = 7;
    assert_answered(&a);
    assert_int_equal(ends[2].asked, 0);
}

static void test_who_does_not_answer_in_time_is_not_waited_for(void **state)
{
    struct asking a;
    long long     late = metric_get(METRIC_CLUSTER_QUESTIONS_LATE);

    (void)state;
    seen = 7;
    ends[2].applied = 7;
    ask(&a, ASKER);
    assert_waits(&a);
    far_tick(ends[ASKER].durable.far);
    assert_waits(&a);
    assert_int_equal(metric_get(METRIC_CLUSTER_QUESTIONS_LATE), late);
    a.question._asked_ms -= 3000;
    a.question._begun_ms -= 3000;
    far_tick(ends[ASKER].durable.far);
    far_tick(ends[ASKER].durable.far);
    assert_int_equal(metric_get(METRIC_CLUSTER_QUESTIONS_LATE), late + 1);
    assert_answered(&a);
    ends[1].applied = 7;    /* and says it now */
    run();
    assert_int_equal(a.times, 1);
}

static void test_where_nobody_is_it_waits_for_somebody(void **state)
{
    struct asking a;

    (void)state;
    set_up(2, false);
    set_up(3, false);
    ask(&a, ASKER);
    assert_waits(&a);
    set_up(3, true);
    assert_answered(&a);
}

static void test_who_stops_gets_his_questions_back(void **state)
{
    struct asking a;

    (void)state;
    seen = 7;
    ask(&a, ASKER);
    assert_waits(&a);
    far_stop(ends[ASKER].durable.far);
    run();
    assert_int_equal(a.times, 1);
    assert_int_equal(a.question.status, ST_CLOSED);
    buffer_fini(&a.question.bytes);
    ask(&a, ASKER);
    run();
    assert_int_equal(a.question.status, ST_CLOSED);
    buffer_fini(&a.question.bytes);
}

static void test_bytes_that_are_no_question_or_answer_change_nothing(void **state)
{
    struct asking a;

    (void)state;
    seen = 7;
    ask(&a, ASKER);
    for (size_t len = 0; len < 19; len++) {
        struct view bytes = { "\1\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0", len };

        (void)__wrap_links_send((struct links *)&ends[0], 2, LANE_FORWARD, LINK_FAR_QUESTION, bytes);
        if (len < 9)
            (void)__wrap_links_send((struct links *)&ends[1], 1, LANE_FORWARD, LINK_FAR_ANSWER, bytes);
    }
    assert_waits(&a);
    ends[1].applied = 7;
    assert_answered(&a);
}

int main(void)
{
#define CASE(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        CASE(test_the_leader_is_asked),
        CASE(test_who_has_the_shard_asks_nobody),
        CASE(test_when_the_leader_is_lost_before_it_answers_another_one_does),
        CASE(test_a_node_without_the_shard_is_no_end),
        CASE(test_all_are_asked_before_one_is_again),
        CASE(test_a_replica_answers_when_it_has_applied_what_the_asker_knows),
        CASE(test_who_does_not_answer_in_time_is_not_waited_for),
        CASE(test_where_nobody_is_it_waits_for_somebody),
        CASE(test_who_stops_gets_his_questions_back),
        CASE(test_bytes_that_are_no_question_or_answer_change_nothing),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
