#pragma once
/*
 * log_feed.h - messages from the shards' indexes to the workers (sessions.md §7.6).
 *
 *   state thread                                   worker
 *   appended(fid, n, m) ── to workers that ──────► log_feed_open_push: each cursor of the filter
 *                          watch the filter         takes it when n is its next, else it is behind
 *   shard_read()        ◄── log_feed_read ───────  a cursor that is behind
 *                       ─── messages ────────────►
 *     └─ feed_reader.h: what lies on disk ───────►
 *
 * Ordinals say whether something is missing, so a push may be dropped anywhere. Of a shard that only other nodes have, one of
 * them pushes, and answers reads (feed_far.h): the workers see no difference.
 *
 * Threads    as the functions say.
 */
#include "broker/lib/base/mailbox.h"
#include "storage/shard/shard.h"

struct big_messages;
struct durable;
struct feed_reader;
struct log_feed;
struct message;
struct shard;
struct worker;

/* d->far is there. */
struct log_feed *log_feed_new(struct durable *d);
/* The state thread and the workers have ended: reads under way are in the workers' mailboxes when it returns. */
void log_feed_stop(struct log_feed *f);
void log_feed_free(struct log_feed *f);

/* ---- worker ---- */

/* From now on what is appended to the filter comes as a push; the newest ordinal so far comes at once. */
void log_feed_watch(struct log_feed *f, struct worker *w, uint16_t shard, uint64_t fid, bool on);
/* The client of a subscription to it has come and caught up. The worker watches it. */
void log_feed_come(struct log_feed *f, uint16_t shard, uint64_t fid);
/* The client of a subscription to it went (log_interest.h); `last`: the worker has no other, and watches no more. */
void log_feed_leave(struct log_feed *f, struct worker *w, uint16_t shard, uint64_t fid, bool last);

struct feed_message {
    uint64_t        n;
    struct message *message;    /* one reference */
    uint64_t        time_ms;    /* of its arrival, UTC; 0: a moment ago */
    /* A cursor sets these when it holds the message. Its merge looks far ahead, where the message is not in the cache. */
    uint64_t arrival;    /* its stamp, or one made from its time */
    uint8_t  qos;
};

/* Why a read ended before a big message, or without any. */
enum feed_big {
    FEED_BIG_NONE,
    FEED_BIG_NEXT,    /* no_big was set */
    FEED_BIG_LATER,   /* to be asked again in a second: clients have too many bytes they have not taken, or the disk failed */
};

/* Between nodes, it stands for `is_outdated` in the place of `trimmed_by`. Earlier releases take it for TRIM_QUEUE_FULL. */
#define FEED_READ_OUTDATED 0xFFu

/* A read and its answer. */
struct feed_read {
    struct letter        letter;
    struct log_feed     *feed;
    struct worker       *worker;
    uint16_t             shard;
    uint64_t             fid;
    uint64_t             from;
    size_t               max_bytes;
    unsigned             max_count;
    bool                 no_big;       /* not one whose payload lies in parts: `big` says that one is next */
    bool                 names_big;    /* ... or as it lies in the log, MESSAGE_IN_PARTS: for another node */
    bool                 alone;        /* another node is asked from here on: an answer on its way to others may be too old */
    enum feed_big        big;
    struct feed_message *messages;     /* in order; the answer's taker owns array and references */
    unsigned             count;
    unsigned             capacity;
    uint64_t             next;         /* to go on with; above `from` also when all in between was dropped */
    uint64_t             first;        /* the oldest that is kept, or `from`; behind it a limit has taken */
    uint64_t             dropped;      /* so many from between others */
    uint64_t             head;
    enum trim_reason     trimmed_by;   /* why ordinals between were dropped */
    bool                 is_outdated;  /* the stored cursors are past `from`: the reader's session has moved to another node */
    void (*done)(struct feed_read *r, struct worker *w);
    struct message      *_stub;        /* big, and number _stub_n: being put together */
    uint64_t             _stub_n;
    uint64_t             _stub_ms;
    struct shard        *_replica;     /* where it began; it finishes there (shard_release.h) */
    struct shard_reading _on_disk;
};
void log_feed_read(struct feed_read *r);
/* The first ordinal behind an answer. `next` is that of its last message if max_count ended the read. */
static inline uint64_t feed_read_end(const struct feed_read *r)
{
    return max_u64(max_u64(r->from, r->next), r->count ? r->messages[r->count - 1].n + 1 : 0);
}
/* Once a second, on the first worker; with other nodes. On a single node it only gives the state thread a turn. */
void log_feed_tick(struct log_feed *f);

/* ---- state thread ---- */

/* log_feed_read() for another node: done(r, NULL) follows on this thread, or on the reader's. */
void log_feed_serve(struct feed_read *r);
/* A read that another node answered: done() follows on its worker. `named`: a big message that it only names, and which is taken
 * over; or message NULL. Thread: any. */
void log_feed_answered(struct feed_read *r, const struct feed_message *named);
/* A link to another node came, or went: connection 0. */
void log_feed_peer(struct log_feed *f, uint64_t site, uint64_t connection);
/* Another node's shard: n was appended to the filter; m NULL: it is to be read. `is_newest`: n is the newest so far, which whoever
 * has begun to watch hears first. */
void log_feed_pushed(struct log_feed *f, uint16_t shard, uint64_t fid, uint64_t n, struct message *m, bool is_newest);
/* Calls fn for the filters of a shard that are watched here. */
void log_feed_each_watched(const struct log_feed *f, uint16_t shard, void (*fn)(void *arg, uint64_t fid), void *arg);

void log_feed_appended(struct log_feed *f, struct shard *s, uint64_t fid, uint64_t n, struct message *m);
/* shard_events.filter_added. Clients that are connected here may have read it before: where another replica's rows took the
 * place of ours, or the shard has come here, it hears who watches, and the workers how far the filter is. `is_new`: its interest is,
 * too, and they are to count again. */
void log_feed_added(struct log_feed *f, struct shard *s, uint64_t fid, bool is_new);
/* The same of another node's shard, when this one hears of the filter (interest_far.h). */
void log_feed_mirrored(struct log_feed *f, uint16_t shard, uint64_t fid);
/* Calls of log_feed_come() less those of log_feed_leave(), on a node that may lack shards. */
uint32_t log_feed_present(const struct log_feed *f, uint16_t shard, uint64_t fid);
/* The shard comes here: no other node is to push what is appended there any more. */
void log_feed_comes(struct log_feed *f, uint16_t shard);
/* The shard has been given up: its leader is to push what is watched. */
void log_feed_goes(struct log_feed *f, uint16_t shard);
/* Posts what was gathered. */
void log_feed_turn_end(struct log_feed *f);
/* For those who need a big message without reading for it. */
struct big_messages *log_feed_big(struct log_feed *f);
/* ... or to read from disk what other nodes ask for. */
struct feed_reader *log_feed_disk(struct log_feed *f);
