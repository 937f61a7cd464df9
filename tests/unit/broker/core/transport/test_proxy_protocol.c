/* test_proxy_protocol.c - PROXY headers of both versions, whole, in pieces and broken. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "broker/core/transport/peer.h"
#include "broker/core/transport/proxy_protocol.h"
#include "broker/core/transport/transport.h"
#include "broker/lib/base/buffer.h"

#define SIGNATURE "\r\n\r\n\0\r\nQUIT\n"
#define V4 "\xc0\x00\x02\x01" "\xc6\x33\x64\x01" "\xdc\x04" "\x07\x5b"    /* 192.0.2.1:56324 to 198.51.100.1:1883 */
#define V6 "\x20\x01\x0d\xb8\0\0\0\0\0\0\0\0\0\0\0\x01" "\x20\x01\x0d\xb8\0\0\0\0\0\0\0\0\0\0\0\x02" "\xdc\x04" "\x22\xb3"

static void assert_address(const struct sockaddr_storage *a, const char *text)
{
    char found[PEER_TEXT_MAX];

    peer_to_text(a, found, sizeof(found));
    assert_string_equal(found, text);
}

static void test_headers_that_are_whole(void **state)
{
    static const struct {
        struct view bytes;
        size_t      length;
        bool        local;
        const char *source;
        const char *destination;
    } cases[] = {
        { VIEW("PROXY TCP4 192.0.2.1 198.51.100.1 56324 1883\r\n\x10"), 46, false, "192.0.2.1:56324", "198.51.100.1:1883" },
        { VIEW("PROXY TCP6 2001:db8::1 2001:db8::2 1 65535\r\n"), 44, false, "[2001:db8::1]:1", "[2001:db8::2]:65535" },
        { VIEW("PROXY UNKNOWN\r\n"), 15, true, "", "" },
        { VIEW("PROXY UNKNOWN ffff::1 ffff::2 65535 65535\r\n"), 43, true, "", "" },
        { VIEW(SIGNATURE "\x21\x11\x00\x0c" V4 "\x10\x00"), 28, false, "192.0.2.1:56324", "198.51.100.1:1883" },
        { VIEW(SIGNATURE "\x21\x21\x00\x24" V6), 52, false, "[2001:db8::1]:56324", "[2001:db8::2]:8883" },
        { VIEW(SIGNATURE "\x20\x00\x00\x00"), 16, true, "", "" },                   /* LOCAL: a health check */
        { VIEW(SIGNATURE "\x20\x11\x00\x0c" V4), 28, true, "", "" },
        { VIEW(SIGNATURE "\x21\x00\x00\x03xyz"), 19, true, "", "" },                /* unspecified family */
        { VIEW(SIGNATURE "\x21\x31\x00\x01x"), 17, true, "", "" },                  /* a UNIX socket */
        { VIEW(SIGNATURE "\x21\x12\x00\x0c" V4), 28, true, "", "" },                /* UDP */
        { VIEW(SIGNATURE "\x21\x11\x00\x10" V4 "\x04\x00\x01x"), 32, false, "192.0.2.1:56324", "198.51.100.1:1883" },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct proxy_header h;

        assert_int_equal(proxy_header_parse(cases[i].bytes, &h), PROXY_DONE);
        assert_int_equal(h.length, cases[i].length);
        assert_int_equal(h.local, cases[i].local);
        assert_address(&h.source, cases[i].source);
        assert_address(&h.destination, cases[i].destination);
        assert_int_equal(h.common_name.len, 0);

        /* Every shorter piece is a header that is not yet whole, and nothing of it is told. */
        for (size_t n = 0; n < cases[i].length; n++) {
            struct proxy_header untouched = { .length = 4711 };

            assert_int_equal(proxy_header_parse((struct view){ cases[i].bytes.p, n }, &untouched), PROXY_MORE);
            assert_int_equal(untouched.length, 4711);
        }
    }
}

static void test_what_is_no_header(void **state)
{
    static const struct view cases[] = {
        VIEW("\x10"),                                       /* MQTT's CONNECT */
        VIEW("GET / HTTP/1.1\r\n"),
        VIEW("PROXX"),
        VIEW("PROXY \r\n"),
        VIEW("PROXY TCP4 192.0.2.1 198.51.100.1 56324 1883\n"),
        VIEW("PROXY TCP4 192.0.2.1 198.51.100.1 56324\r\n"),
        VIEW("PROXY TCP4 192.0.2.1 198.51.100.1 56324 1883 \r\n"),
        VIEW("PROXY TCP4 192.0.2.1  198.51.100.1 56324 1883\r\n"),
        VIEW("PROXY TCP4 192.0.2.1 198.51.100.1 65536 1883\r\n"),
        VIEW("PROXY TCP4 192.0.2.1 198.51.100.1 056 1883\r\n"),
        VIEW("PROXY TCP4 192.0.2.1 198.51.100.1 -1 1883\r\n"),
        VIEW("PROXY TCP4 ::1 ::1 1 1883\r\n"),
        VIEW("PROXY TCP6 192.0.2.1 198.51.100.1 1 1883\r\n"),
        VIEW("PROXY TCP5 192.0.2.1 198.51.100.1 1 1883\r\n"),
        VIEW("PROXY tcp4 192.0.2.1 198.51.100.1 1 1883\r\n"),
        VIEW("PROXY TCP4 localhost 198.51.100.1 1 1883\r\n"),
        VIEW(SIGNATURE "\x11\x11\x00\x0c" V4),              /* version 1 in binary */
        VIEW(SIGNATURE "\x22\x11\x00\x0c" V4),              /* no such command */
        VIEW(SIGNATURE "\x21\x11\x00\x0b"
                       "\xc0\x00\x02\x01"
                       "\xc6\x33\x64\x01"
                       "\xdc\x04"
                       "\x07"),
        VIEW(SIGNATURE "\x21\x21\x00\x0c" V4),              /* too short for IPv6 */
        VIEW(SIGNATURE "\x21\x11\x10\x00"),                 /* over PROXY_HEADER_MAX, said at once */
        VIEW(SIGNATURE "\x21\x11\x00\x0f" V4 "\x02\x00\x05"),    /* a value that is not there */
        VIEW(SIGNATURE "\x21\x11\x00\x0e" V4 "\x02\x00"),        /* half a length */
        VIEW(SIGNATURE "\x21\x11\x00\x10" V4 "\x20\x00\x01\x01"),    /* SSL without verify */
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct proxy_header h = { .length = 4711 };

        if (proxy_header_parse(cases[i], &h) != PROXY_BAD)
            fail_msg("row %zu", i);
        assert_int_equal(h.length, 4711);
    }
}

static void test_a_v1_line_ends_by_107_bytes(void **state)
{
    char                line[120] = "PROXY UNKNOWN ";
    struct proxy_header h;

    (void)state;
    memset(line + 14, 'x', sizeof(line) - 14);
    assert_int_equal(proxy_header_parse((struct view){ line, 106 }, &h), PROXY_MORE);
    assert_int_equal(proxy_header_parse((struct view){ line, 107 }, &h), PROXY_BAD);
    line[105] = '\r';
    line[106] = '\n';
    assert_int_equal(proxy_header_parse((struct view){ line, sizeof(line) }, &h), PROXY_DONE);
    assert_int_equal(h.length, 107);
}

static void put_tlv(struct buffer *b, uint8_t type, struct view value)
{
    const char head[3] = { (char)type, (char)(value.len >> 8), (char)value.len };

    buffer_append(b, head, sizeof(head));
    buffer_append_view(b, value);
}

/* A v2 header over IPv4 with an authority and what the balancer says of TLS. */
static void make_tls_header(struct buffer *b, uint8_t client, uint32_t verify, struct view common_name)
{
    struct buffer ssl;
    const char    fixed[5] = { (char)client, (char)(verify >> 24), (char)(verify >> 16), (char)(verify >> 8), (char)verify };
    size_t        length;

    buffer_init(&ssl);
    buffer_append(&ssl, fixed, sizeof(fixed));
    put_tlv(&ssl, 0x21, VIEW("TLSv1.3"));
    put_tlv(&ssl, 0x22, common_name);
    put_tlv(&ssl, 0x23, VIEW("TLS_AES_128_GCM_SHA256"));
    put_tlv(&ssl, 0x25, VIEW("RSA2048"));

    buffer_append(b, SIGNATURE "\x21\x11\0\0" V4, 28);
    put_tlv(b, 0x01, VIEW("mqtt"));
    put_tlv(b, 0xEA, VIEW("vpce-08d2bf15fac5001c9"));
    put_tlv(b, 0x02, VIEW("broker.example"));
    put_tlv(b, 0x20, buffer_view(&ssl));
    put_tlv(b, 0x04, VIEW(""));
    length = buffer_len(b) - 16;
    b->data[14] = (char)(length >> 8);
    b->data[15] = (char)length;
    buffer_fini(&ssl);
}

static void test_the_balancers_word_on_tls_is_heard(void **state)
{
    static const struct {
        uint8_t     client;
        uint32_t    verify;
        const char *common_name;
        bool        tls;
    } cases[] = {
        { 0x07, 0, "device-7", true },
        { 0x05, 0, "device-7", true },    /* certificate of a resumed session */
        { 0x03, 1, "", true },            /* presented, not verified */
        { 0x01, 0, "", true },            /* no certificate at all */
        { 0x00, 0, "", false },
    };
    (void)state;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct buffer         b;
        struct proxy_header   h;
        struct proxied       *kept;
        struct transport_peer peer = { .sni = VIEW("own.example") };

        buffer_init(&b);
        make_tls_header(&b, cases[i].client, cases[i].verify, VIEW("device-7"));
        assert_int_equal(proxy_header_parse(buffer_view(&b), &h), PROXY_DONE);
        assert_int_equal(h.length, buffer_len(&b));
        assert_int_equal(h.tls, cases[i].tls);
        assert_true(view_eq_str(h.common_name, cases[i].common_name));
        assert_true(view_eq_str(h.sni, "broker.example"));

        kept = proxied_new(&h);
        buffer_fini(&b);    /* what is kept does not lie in the input */
        proxied_describe(kept, &peer);
        assert_address(&peer.address, "192.0.2.1:56324");
        assert_address(&peer.local, "198.51.100.1:1883");
        assert_true(view_eq_str(peer.cert_common_name, cases[i].common_name));
        assert_true(view_eq_str(peer.tls_version, "TLSv1.3"));
        assert_true(view_eq_str(peer.tls_cipher, "TLS_AES_128_GCM_SHA256"));
        assert_true(view_eq_str(peer.sni, "own.example"));    /* TLS with us speaks for itself */
        proxied_free(kept);
    }
}

static void test_a_local_header_leaves_the_addresses_alone(void **state)
{
    struct proxy_header h;

    (void)state;
    assert_int_equal(proxy_header_parse(VIEW("PROXY UNKNOWN\r\n"), &h), PROXY_DONE);
    assert_null(proxied_new(&h));
    proxied_describe(NULL, NULL);
    proxied_free(NULL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_headers_that_are_whole),
        cmocka_unit_test(test_what_is_no_header),
        cmocka_unit_test(test_a_v1_line_ends_by_107_bytes),
        cmocka_unit_test(test_the_balancers_word_on_tls_is_heard),
        cmocka_unit_test(test_a_local_header_leaves_the_addresses_alone),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
