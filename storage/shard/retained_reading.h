#pragma once
/*
 * retained_reading.h - the retained messages of a shard, by the order of their topics, read beside the state thread.
 *
 *      retained_reading_begin ──────► retained_reading_go
 *      state thread: copies what      any thread while the store is open: takes what
 *      no checkpoint has written      the disk has, with the newer rows in their places
 *
 * The disk comes second. So a row that is written between the two is there twice, and none is missed.
 *
 * Both seek past the branches that the filter cannot match (a skip scan): a + costs two seeks for each name at its level.
 *
 * Ownership  the reader's; what it points to is borrowed.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"
#include "storage/shard/command.h"

struct shard;
struct state_db;

struct retained_reading {
    struct view   filter;       /* without $share/group/; empty: every topic */
    unsigned      rows;         /* to be looked at in one go, */
    size_t        bytes;        /* or to be taken, about */
    struct buffer at;           /* the topic it has got to; empty: none yet. Goes on behind it, */
    bool          with_at;      /* or with it */
    bool          ended;        /* there are no more */
    /* Of one that the filter matches, on either thread. NULL: all of them. */
    bool        (*wants)(const void *arg, struct view topic);
    void        (*take)(void *arg, const struct stored_message *m);
    void         *arg;

    struct state_db *_db;
    struct buffer    _newer;    /* topic, value or nothing, ... */
    struct buffer    _until;    /* what is newer is known up to this topic; empty: all of it */
    uint16_t         _t;
    bool             _hidden;   /* the disk's rows are no more */
};

/* Those of which begin was not called since are not to be read. */
void retained_reading_begin(struct shard *s, struct retained_reading *r);
/* ST_OK: so much for now. Else the disk failed at r->at: it may be called again. A row that is damaged is logged and left
 * out. */
MUST_USE enum status retained_reading_go(struct retained_reading *r);
void                 retained_reading_fini(struct retained_reading *r);
