/* test_peer.c - addresses as text and back, and which network holds which address. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/transport/peer.h"

static void test_an_address_reads_back_as_it_was_written(void **state)
{
    static const struct {
        const char *host;
        uint16_t    port;
        const char *text;
        const char *plain;
    } cases[] = {
        { "127.0.0.1", 1883, "127.0.0.1:1883", "127.0.0.1" },
        { "0.0.0.0", 0, "0.0.0.0:0", "0.0.0.0" },
        { "::1", 8883, "[::1]:8883", "::1" },
        { "[fe80::1:2]", 65535, "[fe80::1:2]:65535", "fe80::1:2" },
        { "2001:0db8:0000:0000:0000:0000:0000:0001", 1, "[2001:db8::1]:1", "2001:db8::1" },
        { "::ffff:10.0.0.7", 5, "10.0.0.7:5", "10.0.0.7" },    /* an IPv4 client of an IPv6 socket */
        { "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff", 65535, "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:65535",
          "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff" },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct sockaddr_storage a;
        char                    text[PEER_TEXT_MAX];

        assert_true(peer_parse_host(view_of(cases[i].host), cases[i].port, &a));
        peer_to_text(&a, text, sizeof(text));
        assert_string_equal(text, cases[i].text);
        peer_host_to_text(&a, text, sizeof(text));
        assert_string_equal(text, cases[i].plain);
        assert_int_equal(peer_port(&a), cases[i].port);
    }
}

static void test_nobody_is_local_because_a_header_says_so(void **state)
{
    static const struct {
        const char *list;
        const char *host;    /* NULL: there is none */
    } cases[] = {
        { "203.0.113.7", "203.0.113.7" },
        { " 203.0.113.7 , 10.0.0.1", "203.0.113.7" },
        { "127.0.0.1, 203.0.113.7", "203.0.113.7" },
        { "unknown,::ffff:127.0.0.1,::1,[2001:db8::7]", "2001:db8::7" },
        { "127.0.0.1", NULL },
        { "me, myself", NULL },
        { ",, ,", NULL },
        { "", NULL },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct sockaddr_storage a;
        char                    text[PEER_TEXT_MAX];

        assert_int_equal(peer_parse_forwarded(view_of(cases[i].list), &a), cases[i].host != NULL);
        if (!cases[i].host)
            continue;
        peer_host_to_text(&a, text, sizeof(text));
        assert_string_equal(text, cases[i].host);
    }
}

static void test_the_last_hop_is_whom_the_proxy_saw(void **state)
{
    static const struct {
        const char *list;
        const char *host;    /* NULL: there is none */
    } cases[] = {
        { "203.0.113.7", "203.0.113.7" },
        { "127.0.0.1, 10.0.0.1 , 203.0.113.7 ", "203.0.113.7" },
        { "10.0.0.1,203.0.113.7:4711", "203.0.113.7" },
        { "[2001:db8::7]:4711", "2001:db8::7" },
        { "[2001:db8::7]", "2001:db8::7" },
        { "2001:db8::7", "2001:db8::7" },
        { "::ffff:203.0.113.7", "203.0.113.7" },
        { "203.0.113.7, unknown", NULL },
        { ":", NULL },
        { ", ,", NULL },
        { "", NULL },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct sockaddr_storage a;
        char                    text[PEER_TEXT_MAX];

        assert_int_equal(peer_parse_last_hop(view_of(cases[i].list), &a), cases[i].host != NULL);
        if (!cases[i].host)
            continue;
        peer_host_to_text(&a, text, sizeof(text));
        assert_string_equal(text, cases[i].host);
    }
}

static void test_what_is_no_numeric_address_is_refused(void **state)
{
    static const char *const cases[] = {
        "",
        "localhost",
        "256.0.0.1",
        "1.2.3",
        "1.2.3.4.5",
        "[]",
        "[::1",
        ":::",
        "1.2.3.4 ",
        "::1%lo",
        "1111:2222:3333:4444:5555:6666:7777:8888:9999",
        "00000000000000000000000000000000000000000000000000000",
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct sockaddr_storage a = { .ss_family = AF_UNIX };

        assert_false(peer_parse_host(view_of(cases[i]), 1, &a));
        assert_int_equal(a.ss_family, AF_UNIX);
    }
    struct sockaddr_storage a;

    assert_false(peer_parse_host(VIEW("127.0.0.1\0junk"), 1, &a));
}

static void test_an_unknown_family_has_no_text(void **state)
{
    struct sockaddr_storage a = { .ss_family = AF_UNSPEC };
    char                    text[PEER_TEXT_MAX] = "x";

    (void)state;
    peer_to_text(&a, text, sizeof(text));
    assert_string_equal(text, "");
    assert_int_equal(peer_port(&a), 0);
    assert_false(peer_is_loopback(&a));
}

static void test_a_network_holds_what_shares_its_prefix(void **state)
{
    static const struct {
        const char *network;
        const char *address;
        bool        inside;
    } cases[] = {
        { "all", "10.1.2.3", true },
        { "all", "::1", true },
        { "10.0.0.0/8", "10.255.0.1", true },
        { "10.0.0.0/8", "11.0.0.1", false },
        { "10.0.0.7", "10.0.0.7", true },
        { "10.0.0.7", "10.0.0.8", false },
        { "192.168.1.64/26", "192.168.1.127", true },
        { "192.168.1.64/26", "192.168.1.128", false },
        { "0.0.0.0/0", "203.0.113.9", true },
        { "0.0.0.0/0", "::1", false },
        { "::/0", "10.0.0.1", false },
        { "10.0.0.0/8", "::ffff:10.1.1.1", true },
        { "fd00::/8", "fdab::1", true },
        { "fd00::/8", "fe00::1", false },
        { "2001:db8::/33", "2001:db8:7fff::1", true },
        { "2001:db8::/33", "2001:db8:8000::1", false },
        { "::1", "::1", true },
        { "::1", "::2", false },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct peer_network     n;
        struct sockaddr_storage a;

        assert_true(peer_network_parse(view_of(cases[i].network), &n));
        assert_true(peer_parse_host(view_of(cases[i].address), 1, &a));
        if (peer_network_contains(&n, &a) != cases[i].inside)
            fail_msg("%s in %s", cases[i].address, cases[i].network);
    }
}

static void test_a_network_that_is_none_is_refused(void **state)
{
    static const char *const cases[] = { "",          "10.0.0.0/33", "::/129",
                                         "10.0.0.0/", "10.0.0.0/-1", "10.0.0.0/8x",
                                         "everybody", "/8",          "10.0.0.0/0008" };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct peer_network n;

        assert_false(peer_network_parse(view_of(cases[i]), &n));
    }
}

static void test_loopback_and_any_are_recognised(void **state)
{
    static const struct {
        const char *address;
        bool        loopback;
        bool        any;
    } cases[] = {
        { "127.0.0.1", true, false },        { "127.9.9.9", true, false }, { "::1", true, false },
        { "::ffff:127.0.0.1", true, false }, { "0.0.0.0", false, true },   { "::", false, true },
        { "10.0.0.1", false, false },        { "::2", false, false },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct sockaddr_storage a;

        assert_true(peer_parse_host(view_of(cases[i].address), 1, &a));
        assert_int_equal(peer_is_loopback(&a), cases[i].loopback);
        assert_int_equal(peer_is_any(&a), cases[i].any);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_an_address_reads_back_as_it_was_written),
        cmocka_unit_test(test_nobody_is_local_because_a_header_says_so),
        cmocka_unit_test(test_the_last_hop_is_whom_the_proxy_saw),
        cmocka_unit_test(test_what_is_no_numeric_address_is_refused),
        cmocka_unit_test(test_an_unknown_family_has_no_text),
        cmocka_unit_test(test_a_network_holds_what_shares_its_prefix),
        cmocka_unit_test(test_a_network_that_is_none_is_refused),
        cmocka_unit_test(test_loopback_and_any_are_recognised),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
