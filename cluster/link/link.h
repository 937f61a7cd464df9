#pragma once
/*
 * link.h - one connection to another node: messages in pieces over a socket, with or without TLS. Private to links*.c.
 *
 *   piece:  length u32  kind u8  lane u8 (0x80: more of this message follows)  0 u16  bytes        big-endian
 *
 * A message is cut so that an urgent one never waits for more than a piece of a
 * large one. Bulk goes only as far as the receiver has taken it: what lies in the
 * socket's buffers lies in front of everything urgent.
 *
 * Nothing calls back from inside a call: a connection that failed says so in the
 * next turn of the loop.
 *
 * Ownership  link_new() takes over the socket; link_free() closes it.
 * Threads    that of the event loop. link_queue() and link_try_flush(): any, while the owner keeps that thread in woken().
 */
#include <event2/event_struct.h>
#include <openssl/ssl.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/mailbox.h"
#include "cluster/link/links.h"

enum { LINK_PIECE_MAX = 32 * 1024, LINK_HEAD = 8 };

/* A message on its way out; heap. */
struct link_message {
    struct letter        letter;        /* links_send.c's */
    struct link_message *next;
    uint64_t             site;          /* links_send.c's, as the next */
    uint64_t             connection;    /* 0: a word of the links themselves */
    enum link_lane       lane;
    enum link_kind       kind;
    size_t               len;
    size_t               sent;          /* bytes in pieces already */
    char                 bytes[];
};

struct link_message *link_message_new(enum link_lane lane, enum link_kind kind, struct view bytes);

struct link;

struct link_ops {
    /* An event has come, and nothing of the link was touched yet. */
    void (*woken)(struct link *l);
    /* Connected, and the handshake of TLS is over. */
    void (*opened)(struct link *l);
    void (*received)(struct link *l, enum link_kind kind, enum link_lane lane, struct view message);
    /* It is over, for `reason`; the owner calls link_free(). */
    void (*lost)(struct link *l, const char *reason);
    /* A message was sent, or never will be: for who counts what waits. */
    void (*gone)(struct link *l, const struct link_message *m);
};

struct link_queue {
    struct link_message *first;
    struct link_message *last;
};

struct link {
    const struct link_ops *ops;
    void                  *owner;
    struct event_base     *base;
    int                    fd;
    SSL                   *ssl;               /* NULL: plain text */
    struct event           readable;
    struct event           writable;
    struct event           read_more;
    bool                   connecting;
    bool                   open;
    bool                   known;             /* the owner's: who it is was checked; until then messages are short */
    const char            *failed;            /* why; NULL: it lives */
    struct buffer          in;
    struct buffer          out;
    struct link_queue      lanes[LINK_LANES];
    struct buffer          partial[LINK_LANES];    /* messages of which more follows */
    enum link_kind         partial_kind[LINK_LANES];
    size_t                 credit;            /* bytes of bulk the receiver has room for */
    size_t                 taken;             /* bytes of bulk received since it was told */
    unsigned               pieces;            /* sent, for the turn of the slow lane */
};

/* A socket that connects (dialled) or is connected; ssl may be NULL and is the link's now. */
struct link *link_new(struct event_base *base, int fd, SSL *ssl, bool dialled, const struct link_ops *ops, void *owner);
void link_free(struct link *l);

/* Takes over the message; it leaves with the next link_flush(). */
void link_queue(struct link *l, struct link_message *m);
void link_flush(struct link *l);
/* Writes a little, and does not touch the event loop. False: link_flush() must follow. */
MUST_USE bool link_try_flush(struct link *l);
/* ops->lost() follows in a turn of its own. `reason`: static text. A last word is queued and flushed before. */
void link_fail(struct link *l, const char *reason);
