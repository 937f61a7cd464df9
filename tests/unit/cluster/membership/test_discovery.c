/* test_discovery.c - where other nodes may be: seeds, and a DNS of the test's own on loopback. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/lib/base/buffer.h"
#include "cluster/membership/discovery.h"

#include <arpa/inet.h>
#include <arpa/nameser.h>
#include <netdb.h>
#include <nss.h>
#include <pthread.h>
#include <resolv.h>
#include <sys/socket.h>
#include <unistd.h>

enum { HEAD = 12, QUESTION_TAIL = 4 };    /* type2 class2 */

/* ---- a DNS ---- */

static const struct {
    const char *name;
    int         type;
    struct view data;
} records[] = {
    { "nodes.example", ns_t_a, VIEW("\12\0\0\1") },
    { "nodes.example", ns_t_a, VIEW("\12\0\0\2") },
    { "nodes.example", ns_t_aaaa, VIEW("\xfd\0\0\0\0\0\0\0\0\0\0\0\0\0\0\1") },
    { "srv.example", ns_t_srv, VIEW("\0\0\0\0\x07\x5b\2n1\7example\0") },    /* port 1883 */
    { "srv.example", ns_t_srv, VIEW("\0\0\0\0\x07\x5b\2n2\7example\0") },
    { "emqx.default.svc.cluster.local", ns_t_a, VIEW("\12\1\0\1") },
    { "broker.plant.svc.north", ns_t_a, VIEW("\12\1\0\2") },
};

static int dns = -1;

static void put_record(struct buffer *out, int type, struct view data)
{
    const unsigned char head[] = { 0xc0, HEAD, 0, (unsigned char)type, 0, ns_c_in, 0, 0, 0, 1, 0, (unsigned char)data.len };

    buffer_append(out, head, sizeof(head));    /* the name is that of the question */
    buffer_append_view(out, data);
}

/* An empty datagram ends it. */
static void *answer_questions(void *context)
{
    unsigned char      question[512];
    char               name[256];
    struct sockaddr_in from;
    socklen_t          len = sizeof(from);
    ssize_t            size;

    while ((size = recvfrom(dns, question, sizeof(question), 0, (struct sockaddr *)&from, &len)) > HEAD) {
        int           name_len = dn_expand(question, question + size, question + HEAD, name, sizeof(name));
        int           type = name_len > 0 ? question[HEAD + name_len + 1] : 0;
        unsigned char head[HEAD] = { question[0], question[1], 0x81, 0x80, 0, 1 };
        struct buffer out;

        buffer_init(&out);
        for (size_t i = 0; i < ARRAY_LEN(records); i++)
            head[7] = (unsigned char)(head[7] + (records[i].type == type && strcasecmp(records[i].name, name) == 0));
        buffer_append(&out, head, HEAD);
        buffer_append(&out, question + HEAD, (size_t)name_len + QUESTION_TAIL);
        for (size_t i = 0; i < ARRAY_LEN(records); i++) {
            if (records[i].type == type && strcasecmp(records[i].name, name) == 0)
                put_record(&out, type, records[i].data);
        }
        (void)sendto(dns, buffer_view(&out).p, buffer_len(&out), 0, (struct sockaddr *)&from, len);
        buffer_fini(&out);
        len = sizeof(from);
    }
    return context;
}

static pthread_t          answers;
static struct sockaddr_in dns_address = { .sin_family = AF_INET };

/* This thread asks nobody else from now on. */
static int begin_dns(void **state)
{
    socklen_t len = sizeof(dns_address);

    (void)state;
    dns_address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    dns = socket(AF_INET, SOCK_DGRAM, 0);
    if (bind(dns, (struct sockaddr *)&dns_address, len) != 0 ||
        getsockname(dns, (struct sockaddr *)&dns_address, &len) != 0)
        return -1;
    if (res_init() != 0 || __nss_configure_lookup("hosts", "dns") != 0)
        return -1;
    _res.options |= RES_NORELOAD;
    _res.nscount = 1;
    _res.nsaddr_list[0] = dns_address;
    _res.retrans = 30;    /* a machine under load answers late */
    return pthread_create(&answers, NULL, answer_questions, NULL);
}

static int end_dns(void **state)
{
    (void)state;
    (void)sendto(dns, "", 0, 0, (struct sockaddr *)&dns_address, sizeof(dns_address));
    (void)pthread_join(answers, NULL);
    return close(dns);
}

/* ---- what is found ---- */

static void note(void *context, const char *address, const char *name)
{
    struct buffer *found = context;

    buffer_printf(found, "%s%s%s ", address, name ? "=" : "", name ? name : "");
}

/* Each address, with the name its certificate must have, and a blank behind it. */
static void assert_found(const char *const *overrides, size_t count, const char *wanted)
{
    struct conf_source source = { .overrides = overrides, .override_count = count };
    struct conf_report report;
    struct conf       *conf = NULL;
    struct buffer      found;

    conf_report_init(&report);
    assert_int_equal(conf_load(&source, &conf, &report), ST_OK);
    conf_report_fini(&report);
    buffer_init(&found);
    discovery_each(&conf->cluster, note, &found);
    buffer_append(&found, "", 1);
    assert_string_equal(buffer_view(&found).p, wanted);
    assert_int_equal(discovery_is_wanted(&conf->cluster), *wanted != '\0');
    buffer_fini(&found);
    conf_unref(conf);
}

#define ASSERT_FOUND(wanted, ...)                                              \
    do {                                                                       \
        const char *const overrides[] = { __VA_ARGS__ };                       \
        assert_found(overrides, ARRAY_LEN(overrides), wanted);                 \
    } while (0)

static void test_seeds_are_hosts_addresses_or_names_of_nodes(void **state)
{
    (void)state;
    ASSERT_FOUND("a:4370 b:99 c.example:4370 [fd00::1]:4370 ", "cluster.discovery_strategy=static",
                 "cluster.static.seeds=[\"a\", \"b:99\", \"emqx@c.example\", \"fd00::1\"]");
}

static void test_a_name_in_the_dns_stands_for_nodes(void **state)
{
    (void)state;
    ASSERT_FOUND("10.0.0.1:4370=nodes.example 10.0.0.2:4370=nodes.example ", "cluster.discovery_strategy=dns",
                 "cluster.dns.name=nodes.example");
    ASSERT_FOUND("[fd00::1]:99=nodes.example ", "cluster.discovery_strategy=dns", "cluster.dns.name=nodes.example",
                 "cluster.dns.record_type=aaaa", "cluster.link.bind=99");
    ASSERT_FOUND("n1.example:4370 n2.example:4370 ", "cluster.discovery_strategy=dns", "cluster.dns.name=srv.example",
                 "cluster.dns.record_type=srv");
}

static void test_a_headless_service_has_the_pods(void **state)
{
    (void)state;
    ASSERT_FOUND("10.1.0.1:4370=emqx.default.svc.cluster.local ", "cluster.discovery_strategy=k8s");
    ASSERT_FOUND("10.1.0.2:4370=broker.plant.svc.north ", "cluster.discovery_strategy=k8s",
                 "cluster.k8s.namespace=plant", "cluster.k8s.service_name=broker", "cluster.k8s.suffix=svc.north");
}

static void test_who_is_alone_looks_for_nobody(void **state)
{
    (void)state;
    ASSERT_FOUND("", "cluster.static.seeds=[\"a\"]");
    ASSERT_FOUND("", "cluster.discovery_strategy=singleton", "cluster.static.seeds=[\"a\"]");
}

static void test_etcd_is_refused_by_name(void **state)
{
    static const char *const overrides[] = { "cluster.discovery_strategy=etcd" };
    struct conf_source       source = { .overrides = overrides, .override_count = 1 };
    struct conf_report       report;
    struct conf             *conf = NULL;

    (void)state;
    conf_report_init(&report);
    assert_int_equal(conf_load(&source, &conf, &report), ST_INVALID);
    assert_int_equal(report.errors, 1);
    assert_non_null(strstr(report.items[0].message, "etcd is not supported"));
    conf_report_fini(&report);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_seeds_are_hosts_addresses_or_names_of_nodes),
        cmocka_unit_test(test_a_name_in_the_dns_stands_for_nodes),
        cmocka_unit_test(test_a_headless_service_has_the_pods),
        cmocka_unit_test(test_who_is_alone_looks_for_nobody),
        cmocka_unit_test(test_etcd_is_refused_by_name),
    };

    return cmocka_run_group_tests(tests, begin_dns, end_dns);
}
