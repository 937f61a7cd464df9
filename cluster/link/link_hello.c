/* link_hello.c - hello as bytes, and what speaks against a peer. */
#include "cluster/link/link_hello.h"

#include "broker/lib/base/cursor.h"

enum { MAGIC = 0x4d534c4b };    /* "MSLK" */

static void put_number(struct buffer *out, uint64_t v, unsigned width)
{
    for (unsigned i = width; i > 0; i--) {
        uint8_t byte = (uint8_t)(v >> (8 * (i - 1)));

        buffer_append(out, &byte, 1);
    }
}

static void put_text(struct buffer *out, const char *text)
{
    put_number(out, strlen(text), 2);
    buffer_append(out, text, strlen(text));
}

void link_hello_put(struct buffer *out, const struct link_hello *h)
{
    put_number(out, WORD_HELLO, 1);
    put_number(out, MAGIC, 4);
    put_number(out, h->protocol, 2);
    put_number(out, h->feature, 2);
    put_number(out, h->feature_oldest, 2);
    put_number(out, h->site, 8);
    put_number(out, h->incarnation, 4);
    put_number(out, h->cluster, 8);
    put_text(out, h->cluster_name);
    put_text(out, h->name);
    put_text(out, h->address);
    put_text(out, h->release.version);
    put_text(out, h->release.commit);
}

static uint64_t read_u64(struct cursor *c)
{
    uint64_t high = read_u32(c);

    return high << 32 | read_u32(c);
}

static void read_text(struct cursor *c, char *out, size_t max)
{
    struct view v = read_lv(c);

    if (v.len > max || view_find(v, '\0') < v.len) {
        c->failed = true;
        return;
    }
    memcpy(out, v.p, v.len);
    out[v.len] = '\0';
}

enum status link_hello_get(struct view bytes, struct link_hello *out)
{
    struct cursor c = cursor_of(bytes);

    *out = (struct link_hello){ 0 };
    if (read_u32(&c) != MAGIC)
        return ST_CORRUPT;
    out->protocol = read_u16(&c);
    out->feature = read_u16(&c);
    out->feature_oldest = read_u16(&c);
    if (cursor_failed(&c))
        return ST_CORRUPT;
    if (out->protocol != LINK_PROTOCOL)
        return ST_OK;
    out->site = read_u64(&c);
    out->incarnation = read_u32(&c);
    out->cluster = read_u64(&c);
    read_text(&c, out->cluster_name, LINK_NAME_MAX);
    read_text(&c, out->name, LINK_NAME_MAX);
    read_text(&c, out->address, LINK_ADDRESS_MAX);
    if (cursor_left(&c) > 0) {
        read_text(&c, out->release.version, sizeof(out->release.version) - 1);
        read_text(&c, out->release.commit, sizeof(out->release.commit) - 1);
    }
    return cursor_failed(&c) || out->site == 0 ? ST_CORRUPT : ST_OK;    /* what follows is of later features */
}

const char *link_hello_refusal(const struct link_hello *ours, const struct link_hello *theirs)
{
    if (theirs->protocol != ours->protocol)
        return "the builds speak different protocols";
    if (theirs->feature < ours->feature_oldest)
        return "the dialling node is too old for the other: upgrade it, or remove its cluster.link.feature_level";
    if (ours->feature < theirs->feature_oldest)
        return "the dialled node is too old for the other: upgrade it, or remove its cluster.link.feature_level";
    if (strcmp(ours->cluster_name, theirs->cluster_name) != 0)
        return "cluster.name differs";
    if (ours->cluster && theirs->cluster && ours->cluster != theirs->cluster)
        return LINK_REFUSAL_FOREIGN;
    if (ours->site == theirs->site && ours->incarnation != theirs->incarnation)
        return "both have the same site identifier: one data folder is a copy of the other";
    return NULL;
}
