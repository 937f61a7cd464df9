/* test_group_member.c - a message of QoS 2 becomes one member's: the test is the log. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/durable/durable_parts.h"
#include "broker/core/durable/group/log_group_parts.h"
#include "broker/lib/mqtt/topic.h"
#include "tests/unit/broker/core/node.h"

static struct durable_request *proposed;

static void fake_propose(struct worker *w, struct durable_request *r)
{
    (void)w;
    proposed = r;
}

#define durable_propose fake_propose
#include "broker/core/durable/group/group_member.c"

static int setup(void **state)
{
    (void)state;
    node_start((const char *const[]){ "node.workers=1", "durable_sessions.enable=false", NULL });
    return 0;
}

static struct shared_group *new_group(void)
{
    struct topic_filter  f;
    struct shared_group *g;

    assert_true(topic_filter_parse(VIEW("$share/g/t"), &f));
    g = shared_group_apart(&f);
    g->log = mem_zalloc(sizeof(struct log_group));
    shared_log(g)->kind = GROUP_SERVED;
    list_init(&shared_log(g)->waiting);
    return g;
}

static uint8_t kind_proposed(void)
{
    return (uint8_t)buffer_view(&proposed->commands).p[COMMAND_HEAD];
}

/* The identifier is stored, and the answer was lost with a leader: the next one says that it is there. */
static void test_an_identifier_that_was_stored_twice_does_not_send_the_message_away(void **state)
{
    struct durable       several = { .membership = (struct membership *)&several };
    struct session      *s = node_session(VIEW("c"));
    struct shared_group *g = new_group();
    struct assignment   *a = mem_zalloc(sizeof(*a));
    uint8_t              then;

    (void)state;
    node->durable = &several;
    a->ds = durable_session_new(s, 1, 1, 0);
    a->ds->pending = 1;
    a->group = g;
    a->message = node_message("t", "x", 2);
    a->packet_id = 1;
    durable_request_init(&a->request, 0, wput_answered);
    a->request.answer.status = ST_EXISTS;
    wput_answered(&a->request, this_worker);
    then = proposed ? kind_proposed() : 0;
    if (proposed) {
        proposed->proposal.status = ST_CLOSED;
        gassign_answered(proposed, this_worker);
    }
    free(s->durable);
    s->durable = NULL;
    node->durable = NULL;
    assert_int_equal(then, CMD_GASSIGN);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_an_identifier_that_was_stored_twice_does_not_send_the_message_away, setup,
                                        node_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
