#pragma once
/*
 * snapshots_parts.h - what snapshots.c and snapshots_fetch.c are to one another. Nobody else includes it.
 *
 * Threads    snapshots, but for what says otherwise.
 */
#include <pthread.h>

#include "broker/lib/base/mailbox.h"
#include "cluster/consensus/deltas.h"
#include "cluster/consensus/snapshots.h"

enum {
    GIVE_UP_MS = 60000,       /* nothing came, or nobody asked, for so long */
    DIGESTED_BLOCKS = 16,     /* answered at once; on the wire: never change it */
};

/* On the wire. */
enum snapshots_word {
    SNAPSHOTS_READ = 1,       /* a block; behind the last one: keep them, there is more to do here first */
    SNAPSHOTS_ROWS,
    SNAPSHOTS_GONE,           /* to who offers: there is no room for them */
    SNAPSHOTS_DIGEST,         /* part4: digests of DIGESTED_BLOCKS from that block on */
    SNAPSHOTS_DIGESTS,
    SNAPSHOTS_PICK,           /* slices8 of a block */
    SNAPSHOTS_PICKED,         /* slices8 bytes */
};

/* What this node has for others. */
struct offered {
    uint64_t      id;
    struct spool *rows;        /* NULL: nothing */
    uint64_t      asked_ms;
    bool          is_fetched;
};

/*            ┌── nothing to compare with ────────────────────────────┐
 *   NOTHING ─┴─► COPYING ──► LEARNING ──► SEARCHING ──► TAKING ◄─────┘ ──► WHOLE ──► NOTHING
 *      ▲                                                   │
 *      └───────── given up, or gone there: what came stays here a while, to be compared with what is offered next */
enum fetch_phase {
    FETCH_NOTHING,
    FETCH_COPYING,       /* this node's rows into a file */
    FETCH_LEARNING,      /* the digests of theirs */
    FETCH_SEARCHING,     /* what of theirs lies here */
    FETCH_TAKING,        /* block after block, what is lacking from there */
    FETCH_WHOLE,         /* raft was told */
};

/* Rows to compare with. */
enum { HERE_FETCHED, HERE_COPIED };
_Static_assert(HERE_COPIED + 1 == DELTAS_SOURCES, "deltas_new() takes both");

/* What this node lacks. */
struct fetching {
    enum fetch_phase phase;
    uint64_t         id;
    uint64_t         from;
    uint32_t         blocks;
    struct spool    *rows;                     /* until they are whole */
    struct spool    *here[DELTAS_SOURCES];     /* files without a name; NULL: nothing */
    struct deltas   *deltas;                   /* NULL: all blocks are taken as they are there */
    uint64_t         bytes;                    /* that came */
    uint64_t         claimed_bytes;            /* of the volume, and not written yet */
    struct buffer    frame;
    uint64_t         begun_ms;
    uint64_t         heard_ms;
    uint64_t         asked_ms;                 /* for what comes next; 0: not yet */
    uint64_t         said_ms;                  /* anything */
};

struct snapshots {
    struct snapshots_config config;
    struct links           *links;
    struct mailbox          mailbox;
    pthread_t               thread;
    bool                    running;        /* main's */
    atomic_bool             stopping;
    atomic_ullong          *wanted_ms;      /* [groups]: any thread */
    atomic_bool            *has_rows;       /* likewise */
    struct offered         *offered;        /* [groups], as the next */
    struct fetching        *fetching;
    uint64_t               *told;           /* [groups]: calls of config.fetched */
    uint64_t                free_us;        /* when the rate allows the next block, */
    uint16_t                first;          /* and whose it is, if that group wants one */
    bool                    at_work;        /* there is more to do that waits for nobody */
    struct buffer           room;
};

/* A word of another node. */
struct heard {
    uint64_t    from;
    unsigned    word;         /* enum snapshots_word, or of a build to come */
    uint16_t    group;
    uint64_t    id;
    uint32_t    block;
    struct view bytes;
};

/* A letter to the thread, of another one of this node or of another node. */
struct note {
    struct letter letter;
    void (*read)(struct snapshots *s, struct note *n);
    uint16_t      group;
    uint64_t      from;
    uint64_t      id;
    uint32_t      blocks;
    struct spool *rows;
    size_t        len;
    char          bytes[];
};

/* Thread: any, as the next two. */
struct note *snapshots_note(void (*read)(struct snapshots *s, struct note *n), uint16_t group, struct view bytes);
void         snapshots_post(struct snapshots *s, struct note *n);
void         snapshots_in_folder(const struct snapshots_config *c, char path[static FILE_PATH_MAX], uint16_t group,
                                 uint64_t number, const char *what);
void         snapshots_remove(const struct snapshots *s, uint16_t group, uint64_t number, const char *what);
/* False: the other node is not there, or too much waits for it. */
bool         snapshots_say(struct snapshots *s, uint64_t to, enum snapshots_word word, uint16_t group, uint64_t id,
                   uint32_t block, struct view bytes);

/* ---- snapshots_fetch.c ---- */

/* An answer of the node that has the rows. */
void         snapshots_hear(struct snapshots *s, const struct heard *h);
/* A step, where one is due. */
void         snapshots_go_on(struct snapshots *s, uint16_t group, uint64_t now_ms);
/* What an earlier process had fetched is there to compare with, though its file loses its name. Thread: main, at the start. */
void         snapshots_find_fetched(struct snapshots *s, uint16_t group);
/* Leaves the file for the next process. Thread: main, at the end. */
void         snapshots_close(struct snapshots *s, uint16_t group);
