/* proxy_protocol.c - see proxy_protocol.h. The format: haproxy's doc/proxy-protocol.txt, revision 2020/03/05. */
#include "broker/core/transport/proxy_protocol.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <stdlib.h>

#include "broker/core/transport/peer.h"
#include "broker/core/transport/transport.h"
#include "broker/lib/base/cursor.h"
#include "broker/lib/base/decimal.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/pack.h"

#define V1_LINE_MAX 107    /* with CR LF */
#define V2_FIXED    16     /* signature, version and command, family, length */

static const char v1_start[] = "PROXY ";
static const char v2_signature[] = { '\r', '\n', '\r', '\n', '\0', '\r', '\n', 'Q', 'U', 'I', 'T', '\n' };

enum { PP2_LOCAL = 0x20, PP2_PROXY = 0x21 };
enum { PP2_TCP4 = 0x11, PP2_TCP6 = 0x21 };
enum tlv_type {
    PP2_TYPE_AUTHORITY = 0x02,
    PP2_TYPE_SSL = 0x20,
    PP2_SUBTYPE_SSL_VERSION = 0x21,
    PP2_SUBTYPE_SSL_CN = 0x22,
    PP2_SUBTYPE_SSL_CIPHER = 0x23,
};
enum { PP2_CLIENT_SSL = 0x01, PP2_CLIENT_CERT_CONN = 0x02, PP2_CLIENT_CERT_SESS = 0x04 };

/* ---- version 1: a line of text ---- */

/* The next word of *line; words are parted by exactly one space. */
static struct view next_word(struct view *line)
{
    size_t      end = view_find(*line, ' ');
    struct view word = { line->p, end };

    *line = view_skip(*line, end < line->len ? end + 1 : end);
    return word;
}

static bool parse_port(struct view text, uint16_t *out)
{
    uint64_t port;

    if (!decimal_read(text, 5, &port) || port > UINT16_MAX || (text.len > 1 && text.p[0] == '0'))
        return false;
    *out = (uint16_t)port;
    return true;
}

static bool parse_v1_line(struct view line, struct proxy_header *out)
{
    struct view family = next_word(&line);
    struct view source;
    struct view destination;
    uint16_t    source_port;
    uint16_t    destination_port;
    sa_family_t want;

    if (view_eq_str(family, "UNKNOWN")) {
        out->local = true;
        return true;
    }
    if (view_eq_str(family, "TCP4"))
        want = AF_INET;
    else if (view_eq_str(family, "TCP6"))
        want = AF_INET6;
    else
        return false;
    source = next_word(&line);
    destination = next_word(&line);
    if (!parse_port(next_word(&line), &source_port) || !parse_port(line, &destination_port))
        return false;
    return peer_parse_host(source, source_port, &out->source) && out->source.ss_family == want &&
           peer_parse_host(destination, destination_port, &out->destination) && out->destination.ss_family == want;
}

static enum proxy_result parse_v1(struct view bytes, struct proxy_header *out)
{
    struct view seen = { bytes.p, min_size(bytes.len, V1_LINE_MAX) };
    size_t      lf = view_find(seen, '\n');
    size_t      start = sizeof(v1_start) - 1;

    if (lf == seen.len)
        return seen.len < V1_LINE_MAX ? PROXY_MORE : PROXY_BAD;
    if (lf <= start || seen.p[lf - 1] != '\r')
        return PROXY_BAD;
    if (!parse_v1_line((struct view){ seen.p + start, lf - 1 - start }, out))
        return PROXY_BAD;
    out->length = lf + 1;
    return PROXY_DONE;
}

/* ---- version 2: binary ---- */

static void read_in4(struct cursor *c, struct sockaddr_storage *out)
{
    struct sockaddr_in a = { .sin_family = AF_INET };
    struct view        bytes = read_bytes(c, 4);

    if (bytes.len == 4)
        memcpy(&a.sin_addr, bytes.p, 4);
    memset(out, 0, sizeof(*out));
    memcpy(out, &a, sizeof(a));
}

static void read_in6(struct cursor *c, struct sockaddr_storage *out)
{
    struct sockaddr_in6 a = { .sin6_family = AF_INET6 };
    struct view         bytes = read_bytes(c, 16);

    if (bytes.len == 16)
        memcpy(&a.sin6_addr, bytes.p, 16);
    memset(out, 0, sizeof(*out));
    memcpy(out, &a, sizeof(a));
}

/* client (8 bits), verify (32 bits, 0 means verified), then more of type, length, value. */
static bool read_ssl(struct view value, struct proxy_header *out)
{
    struct cursor c = cursor_of(value);
    uint8_t       client = read_u8(&c);
    uint32_t      verify = read_u32(&c);

    while (cursor_left(&c) > 0 && !cursor_failed(&c)) {
        uint8_t     type = read_u8(&c);
        struct view text = read_lv(&c);

        if (cursor_failed(&c))
            break;
        if (type == PP2_SUBTYPE_SSL_VERSION)
            out->tls_version = text;
        else if (type == PP2_SUBTYPE_SSL_CN)
            out->common_name = text;
        else if (type == PP2_SUBTYPE_SSL_CIPHER)
            out->tls_cipher = text;
    }
    out->tls = client & PP2_CLIENT_SSL;
    out->verified = (client & (PP2_CLIENT_CERT_CONN | PP2_CLIENT_CERT_SESS)) && verify == 0;
    if (!out->verified)
        out->common_name = VIEW_NONE;    /* a name nobody vouched for is no name */
    return !cursor_failed(&c);
}

static bool read_tlvs(struct cursor *c, struct proxy_header *out)
{
    while (cursor_left(c) > 0 && !cursor_failed(c)) {
        uint8_t     type = read_u8(c);
        struct view value = read_lv(c);

        if (cursor_failed(c))
            break;
        if (type == PP2_TYPE_AUTHORITY)
            out->sni = value;
        else if (type == PP2_TYPE_SSL && !read_ssl(value, out))
            return false;
        /* ALPN, CRC32C, NOOP, UNIQUE_ID, NETNS and what clouds add: nothing here needs them */
    }
    return !cursor_failed(c);
}

static enum proxy_result parse_v2(struct view bytes, struct proxy_header *out)
{
    struct cursor c;
    uint8_t       command;
    uint8_t       family;
    size_t        length;

    if (bytes.len < V2_FIXED)
        return PROXY_MORE;
    c = cursor_of(view_skip(bytes, sizeof(v2_signature)));
    command = read_u8(&c);
    family = read_u8(&c);
    length = V2_FIXED + (size_t)read_u16(&c);
    if ((command != PP2_LOCAL && command != PP2_PROXY) || length > PROXY_HEADER_MAX)
        return PROXY_BAD;
    if (bytes.len < length)
        return PROXY_MORE;

    out->length = length;
    if (command == PP2_LOCAL || (family != PP2_TCP4 && family != PP2_TCP6)) {
        out->local = true;    /* a health check, UDP or a UNIX socket: "the receiver must use the real connection" */
        return PROXY_DONE;
    }
    c = cursor_of((struct view){ bytes.p + V2_FIXED, length - V2_FIXED });
    if (family == PP2_TCP4) {
        read_in4(&c, &out->source);
        read_in4(&c, &out->destination);
    } else {
        read_in6(&c, &out->source);
        read_in6(&c, &out->destination);
    }
    peer_set_port(&out->source, read_u16(&c));
    peer_set_port(&out->destination, read_u16(&c));
    return !cursor_failed(&c) && read_tlvs(&c, out) ? PROXY_DONE : PROXY_BAD;
}

/* ---- both ---- */

/* Does `bytes` begin as `start`, as far as either goes? */
static bool could_be(struct view bytes, const char *start, size_t len)
{
    return memcmp(bytes.p, start, min_size(bytes.len, len)) == 0;
}

enum proxy_result proxy_header_parse(struct view bytes, struct proxy_header *out)
{
    struct proxy_header h = { .length = 0 };
    enum proxy_result   result = PROXY_BAD;

    if (bytes.len == 0)
        return PROXY_MORE;
    if (could_be(bytes, v2_signature, sizeof(v2_signature)))
        result = parse_v2(bytes, &h);
    else if (could_be(bytes, v1_start, sizeof(v1_start) - 1))
        result = parse_v1(bytes, &h);
    if (result == PROXY_DONE)
        *out = h;
    return result;
}

/* ---- kept ---- */

struct proxied {
    struct sockaddr_storage source;
    struct sockaddr_storage destination;
    struct view             tls_version;    /* into text[] */
    struct view             tls_cipher;
    struct view             common_name;
    struct view             sni;
    bool                    is_from_http;
    char                    text[];
};

struct proxied *proxied_new(const struct proxy_header *h)
{
    struct proxied *p;
    char           *at;

    if (h->local)
        return NULL;
    p = mem_alloc(sizeof(*p) + h->tls_version.len + h->tls_cipher.len + h->common_name.len + h->sni.len);
    at = p->text;
    p->is_from_http = h->is_from_http;
    p->source = h->source;
    p->destination = h->destination;
    p->tls_version = pack_view(&at, h->tls_version);
    p->tls_cipher = pack_view(&at, h->tls_cipher);
    p->common_name = pack_view(&at, h->common_name);
    p->sni = pack_view(&at, h->sni);
    return p;
}

void proxied_free(struct proxied *p)
{
    free(p);
}

/* The client's own TLS with us, if any, speaks for itself; the balancer's word only fills gaps. */
static void fill(struct view *field, struct view with)
{
    if (field->len == 0)
        *field = with;
}

void proxied_describe(const struct proxied *p, struct transport_peer *out)
{
    if (!p)
        return;
    out->address = p->source;
    out->address_proof = p->is_from_http ? PROOF_HTTP_HEADER : PROOF_PROXY;
    out->local = p->destination;
    fill(&out->tls_version, p->tls_version);
    fill(&out->tls_cipher, p->tls_cipher);
    fill(&out->sni, p->sni);
    fill(&out->cert_common_name, p->common_name);
    fill(&out->cert_subject, p->common_name); /* the header has no subject; EMQX does the same */
}
