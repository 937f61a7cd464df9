#pragma once
/*
 * window_messages.h - what was in flight to a session that comes out of its rows, with its messages, wherever the log has them.
 *
 *   rows ──► state thread: those of shards that are here ──► the others, from nodes that have them ──► found()
 *                  ▲                                             │
 *                  └── catches up first, with a shard that lacks what was committed for this session ◄──┘
 *
 * That is messages of the log, and large retained ones, which rows only name (durable_retained.c).
 *
 * What a replica lacks would be taken for something that is gone.
 *
 * Ownership  embedded in what loads the session; `all` and its references are the holder's once they are found.
 * Threads    the session's worker.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/list.h"
#include "broker/lib/base/mailbox.h"
#include "storage/shard/client/client_command.h"

struct message;
struct worker;

struct loaded_window {
    struct window_row row;        /* without its message */
    struct message   *message;    /* NULL once released, or when a limit took it */
    uint16_t          _shard;     /* that has it */
    bool              lost;       /* of a shared group, and another member's; with other nodes that is still to be asked */
    uint8_t           _needs;     /* enum of window_messages.c */
};

struct window_messages {
    struct letter         letter;
    struct worker        *worker;
    uint64_t              sid;
    struct buffer         rows;        /* struct window_row, one behind the other */
    struct loaded_window *all;
    unsigned              count;
    bool                  failed;      /* the node stops: they are not all there */
    void                (*found)(struct window_messages *m);
    bool                 *_caught_up;  /* [shards], or NULL: replicas have what was committed before the claim */
    struct node           _later;      /* durable_worker.finding_later */
};

/* worker, sid and rows are set. found() follows, maybe at once. */
void window_messages_find(struct window_messages *m, void (*found)(struct window_messages *m));
/* Once a second: big messages that there was no room for are read again. */
void window_messages_tick(struct worker *w);
/* The node stops: they fail. */
void window_messages_stop(struct worker *w);
/* With what `all` still has. */
void window_messages_fini(struct window_messages *m);
