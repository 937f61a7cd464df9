/*
 * fuzz_proxy_protocol.c - the first bytes of a connection as a PROXY header.
 *
 * The input is parsed at every length it can arrive in. Then
 *   - once a header is whole or refused, more bytes do not change that,
 *   - what was told lies inside the header, and is not told before it is whole,
 *   - a copy kept for the connection says the same when the input is gone.
 */
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/core/transport/peer.h"
#include "broker/core/transport/proxy_protocol.h"
#include "broker/core/transport/transport.h"
#include "broker/lib/base/mem.h"
#include "tests/fuzz/check.h"

static void check_inside(struct view part, struct view whole)
{
    CHECK(part.len == 0 || (part.p >= whole.p && part.p + part.len <= whole.p + whole.len));
}

static void check_told(const struct proxy_header *h, struct view whole)
{
    char text[PEER_TEXT_MAX];

    check_inside(h->tls_version, whole);
    check_inside(h->tls_cipher, whole);
    check_inside(h->common_name, whole);
    check_inside(h->sni, whole);
    CHECK(h->common_name.len == 0 || h->verified);
    peer_to_text(&h->source, text, sizeof(text));
    CHECK(h->local == (text[0] == '\0'));
}

static void check_kept(const struct proxy_header *h)
{
    struct transport_peer peer = { .address = { .ss_family = AF_UNSPEC } };
    struct proxied       *kept = proxied_new(h);

    CHECK((kept == NULL) == h->local);
    proxied_describe(kept, &peer);
    if (kept) {
        CHECK(memcmp(&peer.address, &h->source, sizeof(peer.address)) == 0);
        CHECK(view_eq(peer.cert_common_name, h->common_name));
        CHECK(view_eq(peer.sni, h->sni));
    }
    proxied_free(kept);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct view       all = { (const char *)data, size };
    enum proxy_result before = PROXY_MORE;
    size_t            length = 0;

    for (size_t n = 0; n <= size; n++) {
        struct proxy_header h = { .length = SIZE_MAX };
        char               *copy = mem_alloc(n + 1);    /* exactly n bytes may be read */
        enum proxy_result   now;

        if (n)
            memcpy(copy, data, n);
        now = proxy_header_parse((struct view){ copy, n }, &h);
        CHECK(before == PROXY_MORE || now == before);
        if (now == PROXY_DONE) {
            CHECK(h.length <= n && h.length <= PROXY_HEADER_MAX && (length == 0 || h.length == length));
            length = h.length;
            check_told(&h, (struct view){ copy, h.length });
            check_kept(&h);
        } else {
            CHECK(h.length == SIZE_MAX);
        }
        before = now;
        free(copy);
        if (n > PROXY_HEADER_MAX + 16)
            break;
    }
    if (before == PROXY_MORE)
        CHECK(all.len < PROXY_HEADER_MAX);
    return 0;
}
