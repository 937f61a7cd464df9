/* test_durable_session.c - what follows from the log's answers, in the order in which it was asked. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#include "broker/core/hook.h"    /* has parameters named as what node.h declares */
#include "tests/unit/broker/core/node.h"

#include "broker/core/durable/durable_parts.h"

enum { REQUESTS = 3 };

/* The log: it has what was proposed, and answers when the test says so. */
static struct durable_request *proposed[REQUESTS];
static unsigned                proposed_count;

static void fake_propose(struct worker *w, struct durable_request *r)
{
    (void)w;
    assert_true(proposed_count < REQUESTS);
    proposed[proposed_count++] = r;
}

#define durable_propose fake_propose
#include "broker/core/durable/session/durable_session.c"

static int setup(void **state)
{
    static const char *const settings[] = { "node.workers=1", "durable_sessions.enable=false", NULL };

    (void)state;
    node_start(settings);
    return 0;
}

static void answer(unsigned i)
{
    proposed[i]->proposal.status = ST_OK;
    proposed[i]->done(proposed[i], this_worker);
}

/* A message of QoS 2 out of the log: its identifier is to be stored first. */
static void prepare(struct session *s, const char *payload)
{
    struct delivery         d = { .message = node_message("t", payload, 2), .qos = 2 };
    struct session_request *r = session_request_new(s->durable, durable_identifier_stored);

    assert_int_equal(session_send_logged(s, &d, false, &r->packet_id), LOG_SENT);
    session_request_send(r);
}

/* What the client was sent so far: each payload is one letter. */
static void read_sent(const struct connection *c, char letters[REQUESTS + 1])
{
    uint32_t count = node_sent_count(c);

    for (uint32_t i = 0; i < count; i++)
        letters[i] = message_payload(node_sent(c, i)->message).p[0];
    letters[count] = '\0';
}

/* Its requests are answered, and the log has nothing of it. Before what may fail: node_stop() would free what is ours. */
static void forget(struct session *s, struct connection *c)
{
    free(s->durable);
    s->durable = NULL;
    node->durable = NULL;
    proposed_count = 0;
    node_disconnect(c, SESSION_NEVER_EXPIRES);
}

static void test_messages_leave_in_their_order_when_answers_of_two_leaders_do_not(void **state)
{
    struct durable     several = { .membership = (struct membership *)&several };
    struct session    *s = node_session(VIEW("c"));
    struct connection *c = node_connect(s, MQTT_5_0);
    char               early[REQUESTS + 1], then[REQUESTS + 1], all[REQUESTS + 1];

    (void)state;
    node->durable = &several;
    (void)durable_session_new(s, 1, 1, 0);
    prepare(s, "a");
    prepare(s, "b");
    prepare(s, "c");
    answer(1);
    read_sent(c, early);
    answer(0);
    read_sent(c, then);
    answer(2);
    read_sent(c, all);
    forget(s, c);
    assert_string_equal(early, "");
    assert_string_equal(then, "ab");
    assert_string_equal(all, "abc");
}

static void test_a_lone_node_keeps_no_list_of_what_it_asked(void **state)
{
    struct durable     alone = { .membership = NULL };
    struct session    *s = node_session(VIEW("c"));
    struct connection *c = node_connect(s, MQTT_5_0);
    char               all[REQUESTS + 1];
    bool               listed;

    (void)state;
    node->durable = &alone;
    (void)durable_session_new(s, 1, 1, 0);
    prepare(s, "a");
    listed = !list_empty(&s->durable->asked);
    answer(0);
    read_sent(c, all);
    forget(s, c);
    assert_false(listed);
    assert_string_equal(all, "a");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_messages_leave_in_their_order_when_answers_of_two_leaders_do_not, setup,
                                        node_teardown),
        cmocka_unit_test_setup_teardown(test_a_lone_node_keeps_no_list_of_what_it_asked, setup, node_teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
