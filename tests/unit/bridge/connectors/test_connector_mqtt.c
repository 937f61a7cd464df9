/* test_connector_mqtt.c - another broker that goes at an unlucky moment. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "bridge/delivery/conduit.h"
#include "bridge/connectors/mqtt_link.h"
#include "broker/lib/base/clock.h"
#include "conf/conf.h"

/* In place of the other broker (tests/CMakeLists.txt), which takes every CONNECT. */
static struct mqtt_link taken;
static enum status      heard;           /* what becomes of packets to it */
static bool             acknowledges;    /* its SUBACK comes next */

struct mqtt_link *__wrap_mqtt_link_open(const struct mqtt_server *s, const struct tls_files *tls, const char *client_id,
                                        bool clean, uint64_t timeout_ms, char *error, size_t error_size);
struct mqtt_link *__wrap_mqtt_link_open(const struct mqtt_server *s, const struct tls_files *tls, const char *client_id,
                                        bool clean, uint64_t timeout_ms, char *error, size_t error_size)
{
    (void)tls;
    (void)client_id;
    (void)clean;
    (void)timeout_ms;
    (void)error;
    (void)error_size;
    taken = (struct mqtt_link){ .server = s, .version = 4, .spoken_ms = clock_monotonic_ms() };
    return &taken;
}

enum status __wrap_mqtt_link_write(struct mqtt_link *l, struct buffer *packets);
enum status __wrap_mqtt_link_write(struct mqtt_link *l, struct buffer *packets)
{
    (void)l;
    (void)packets;
    return heard;
}

enum status __wrap_mqtt_link_read(struct mqtt_link *l, uint64_t until_ms, struct frame *f, struct view *body);
enum status __wrap_mqtt_link_read(struct mqtt_link *l, uint64_t until_ms, struct frame *f, struct view *body)
{
    (void)l;
    (void)until_ms;
    if (!acknowledges)
        return ST_AGAIN;
    acknowledges = false;
    *f = (struct frame){ .type = PACKET_SUBACK };
    *body = VIEW("\0\1\1");    /* packet identifier 1, QoS 1 */
    return ST_OK;
}

void __wrap_mqtt_link_close(struct mqtt_link *l);
void __wrap_mqtt_link_close(struct mqtt_link *l)
{
    (void)l;
}

bool __wrap_streams_wait(struct stream *const *streams, size_t count, uint64_t deadline_ms);
bool __wrap_streams_wait(struct stream *const *streams, size_t count, uint64_t deadline_ms)
{
    (void)streams;
    (void)count;
    (void)deadline_ms;
    return false;
}

/* There are no rules. */
bool __wrap_inflow_settle(struct inflow *to);
bool __wrap_inflow_settle(struct inflow *to)
{
    (void)to;
    return true;
}

static struct conduit *new_source(void)
{
    static const char *const settings[] = { "connectors.mqtt.a.server=\"127.0.0.1:1\"", "sources.mqtt.a.connector=a",
                                            "sources.mqtt.a.parameters.topic=to" };
    struct conf_source       source = { .overrides = settings, .override_count = ARRAY_LEN(settings) };
    struct conf_report       report;
    struct conf             *conf;
    struct conduit          *l;
    struct buffer            why;

    conf_report_init(&report);
    assert_int_equal(conf_load(&source, &conf, &report), ST_OK);
    conf_report_fini(&report);
    buffer_init(&why);
    l = conduit_new(CONDUIT_SOURCE, "mqtt", "a", conf_value_get(conf_value_get(conf->sources, VIEW("mqtt")), VIEW("a")),
                    conf, "n", &why);
    assert_non_null(l);
    buffer_fini(&why);
    conf_unref(conf);
    return l;
}

static void test_a_source_says_why_it_has_no_subscription(void **state)
{
    static const atomic_bool never;
    struct conduit          *l = new_source();
    char                     error[200] = "";

    (void)state;
    heard = ST_CLOSED;
    assert_int_equal(conduit_probe(l, &never, error, sizeof(error)), ST_IO);
    assert_string_equal(error, "SUBSCRIBE: the other broker ended the connection");
    conduit_free(l);
}

/* What its turn of receiving makes of it. */
static enum conduit_state state_after_receiving(struct conduit *l)
{
    char text[200];

    assert_true(l->type->receive(l->handle, NULL, text, sizeof(text)));
    conduit_worked(l);
    return conduit_status(l, text, sizeof(text));
}

static void test_a_source_is_connected_when_its_subscription_is_acknowledged(void **state)
{
    struct conduit    *l = new_source();
    enum conduit_state after = CONDUIT_CONNECTING;
    char               why[200];

    (void)state;
    heard = ST_OK;
    assert_true(conduit_up(l));
    assert_int_equal(conduit_status(l, why, sizeof(why)), CONDUIT_CONNECTING);
    assert_int_equal(state_after_receiving(l), CONDUIT_CONNECTING);
    acknowledges = true;
    for (unsigned turns = 0; acknowledges && turns < 10; turns++)    /* where the machine stands still, one may read nothing */
        after = state_after_receiving(l);
    assert_int_equal(after, CONDUIT_CONNECTED);
    l->type->close(l->handle);
    conduit_free(l);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_source_says_why_it_has_no_subscription),
        cmocka_unit_test(test_a_source_is_connected_when_its_subscription_is_acknowledged),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
