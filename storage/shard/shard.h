#pragma once
/*
 * shard.h - one group's replicated state: owner of topics and of client ids (sessions.md §2).
 *
 *                      ┌── topic shard ──────────────────┐  ┌── client shard ──────────────┐
 *   committed entries  │ filters.c    F N   who wants what │  │ sessions.c      S Z K Y      │
 *   ─── shard.c ─────► │ index.c      I     what they get  │  │ subscriptions.c U V          │
 *       (dispatch)     │ receipts.c   R     QoS 2 in       │  │ windows.c       W  QoS 2 out │
 *                      │ producers.c  P     once per batch │  │ interest.c      X  floors    │
 *                      │ retained.c T  delayed.c D  blobs.c B│ └──────────────────────────────┘
 *                      └────────────────┬────────────────┘
 *                                       └── rows.h (dirty, frozen, database), body_store.h
 *
 * A message is indexed once per filter that wants it: ordinals 1, 2, 3 … without
 * gaps. A subscription is a cursor in that index. Newest messages lie in the
 * filter's tail in memory until a checkpoint writes those still wanted.
 *
 * Ownership  shard_open() makes it, shard_close() frees it; the store outlives it.
 * Threads    everything: the state thread, but for what the store's checkpoint thread does with frozen rows.
 */
#include "storage/shard/command.h"
#include "storage/shard/placement.h"
#include "storage/state/state_machine.h"

struct client_events;
struct client_shard;
struct mailbox;
struct message;
struct queues;
struct shard;
struct state_store;

/* No two filters of a shard have the same kind and text. Borrowed. */
struct filter_name {
    struct view text;
    uint8_t     kind;    /* enum filter_row_kind */
    bool        wide;    /* it lies in each shard */
};

/* Upward calls of the state machine, on the state thread. They change nothing in the shard. NULL: nobody listens. */
struct shard_events {
    /* A filter exists from now on, also at open for each there is. `wants` may change later; that is also said when somebody
     * more has asked for the filter, and they are what they were. */
    void (*filter_added)(void *owner, struct shard *s, uint64_t fid, uint8_t wants, struct filter_name name);
    void (*filter_changed)(void *owner, struct shard *s, uint64_t fid, uint8_t wants, struct filter_name name);
    void (*filter_removed)(void *owner, struct shard *s, uint64_t fid, struct filter_name name);
    /* Message n of a filter that shard_watch() named has been applied. Borrowed. */
    void (*appended)(void *owner, struct shard *s, uint64_t fid, uint64_t n, struct message *m, uint64_t deadline_ms);
    /* A row of the retained store changed; m NULL: it went. Also called at open for each there is. Borrowed. */
    void (*retained)(void *owner, struct shard *s, struct view topic, struct message *m, uint64_t time_ms);
    /* A delayed message is waiting, or has fired (m: to be routed to transient subscribers, too; borrowed). */
    void (*delayed_waits)(void *owner, struct shard *s, uint64_t due_ms);
    void (*delayed_fired)(void *owner, struct shard *s, struct message *m, uint64_t deadline_ms);
    /* So many more wait, or fewer; also at open, and at close. */
    void (*delayed_counted)(void *owner, struct shard *s, long long by);
    /* A lane of this federation peer has new records. */
    void (*lane_appended)(void *owner, struct shard *s, uint64_t peer);
    /* The index of a shared group is about to be removed; it can still be read. */
    void (*group_ending)(void *owner, struct shard *s, uint64_t fid);
    /* A limit is about to drop these ordinals of a filter; they can still be read. */
    void (*dropping)(void *owner, struct shard *s, uint64_t fid, uint64_t from, uint64_t to, enum trim_reason why);
    /* Messages dropped on purpose. */
    void (*dropped)(void *owner, struct shard *s, enum trim_reason why, uint64_t count);
    /* The same of a queue or its dead letters; of a stream only for TRIM_QUOTA. `text` is that of the index. */
    void (*collection_dropped)(void *owner, struct shard *s, struct view text, bool is_queue, enum trim_reason why,
                               uint64_t count);
    /* shard_collection_news() has something. */
    void (*collection_has_news)(void *owner, struct shard *s);
    /* Another replica's state has taken the place of ours: what happened in between was told to nobody. shard_watch() was
     * forgotten before its filters were added. */
    void (*replaced)(void *owner, struct shard *s);
};

struct shard_options {
    uint16_t                   group;
    struct placement           placement;
    const struct shard_events *events;
    const struct client_events *client_events;    /* client_shard.h; NULL: nobody listens */
    void                      *owner;
    struct mailbox            *reply;     /* the state thread's, for checkpoints that are done; NULL: a stepwise store */
    size_t                     restore_memory;    /* what a restore may hold before it writes; 0: 32 MiB */
};

/* Loads the headers of filters and interest from the image. NULL: the store is damaged; the reason is logged. The image of
 * a restore that was cut off is not read: image_index() is 0, and nothing but restore() may follow. */
struct shard *shard_open(struct state_store *store, const struct shard_options *options);
/* One that was opened without listeners has them from now on. They are told what they would have been at its open, but for the
 * retained messages there are. */
void shard_listen(struct shard *s, const struct shard_events *events, const struct client_events *client_events,
                  void *owner);
/* Its listeners hear nothing more, not even that what they know has gone. */
void shard_unlisten(struct shard *s);
/*
 * For a replica that is given up and may come back. shard_vacate() frees all that it has in memory, written or not; it has no
 * listeners, and no checkpoint is under way. Only its queues, which are empty, and shard_close() may then be used, until
 * shard_reopen() loads what the store has by then. False: damaged; logged.
 */
void          shard_vacate(struct shard *s);
MUST_USE bool shard_reopen(struct shard *s);
/* No checkpoint is under way, unless the store is stepwise and crashes or closes. */
void shard_close(struct shard *s);
struct state_machine *shard_machine(struct shard *s);
uint16_t shard_group(const struct shard *s);
/* The same group in its other role. */
struct client_shard *shard_client(struct shard *s);
/* Its replicated action queues, which live as long as the shard, also across a restore. Thread: any. */
struct queues *shard_queues(const struct shard *s);

/* Says filter_removed for all filters: before shard_close(), where a listener has something for each. */
void shard_forget_filters(struct shard *s);
/* False: there is no such filter. */
MUST_USE bool shard_find_filter(const struct shard *s, uint64_t fid, uint8_t *wants, struct filter_name *name);
/* The fids of all filters, in no order; to be freed. Never NULL. */
uint64_t *shard_fids(const struct shard *s, size_t *count);

/* The first call reads all of them. From then on each change of a retained message costs one more look-up. */
uint64_t shard_retained_count(struct shard *s);
/* Messages that this replica has applied since it was opened. */
uint64_t shard_published_count(const struct shard *s);

/* Of the last entry: UTC. */
uint64_t shard_time_ms(const struct shard *s);
/* The newest arrival stamp that the shard has applied; 0: none. */
uint64_t shard_arrival(const struct shard *s);

/* A client shard wants a filter. */
struct wanted_filter {
    uint64_t fid;
    uint64_t token;           /* what a removal must carry */
    uint64_t floor;           /* the client shard needs nothing up to here */
    uint16_t client_shard;
    bool     has_left;        /* ILEAVE */
};

/* Calls fn for who wants a filter, of up to `max` filters from *at on, a place in no order. False: that were all, and *at
 * is 0 again. */
bool shard_some_wants(const struct shard *s, size_t *at, unsigned max,
                      void (*fn)(void *arg, const struct wanted_filter *wanted), void *arg);

/* Memory of dirty rows and tails, which a checkpoint would free. */
size_t shard_dirty_bytes(const struct shard *s);

/* ---- readers of a filter's index ---- */

/* Messages these calls and the events above hand out may have MESSAGE_IN_PARTS: a payload too large for an entry is
 * named, not there (blob_ref_of()). A part of one, in place of what is in `room`. ST_NOT_FOUND, ST_CORRUPT, ST_IO. */
MUST_USE enum status shard_read_part(const struct shard *s, uint64_t blob, uint32_t part, struct buffer *room);
/* The same in two steps, so that the state thread does not wait for the disk. ST_AGAIN: memory has not got it;
 * shard_part_go(), on any thread while the store is open. */
struct shard_part {
    struct state_db *db;
    uint64_t         blob;
    uint32_t         part;
    uint16_t         t;
};
MUST_USE enum status shard_part_begin(const struct shard *s, uint64_t blob, uint32_t part, struct buffer *room,
                                      struct shard_part *out);
MUST_USE enum status shard_part_go(const struct shard_part *p, struct buffer *room);

/* Newest ordinal and the floor below which nothing is kept. False: no such filter. */
MUST_USE bool shard_bounds(const struct shard *s, uint64_t fid, uint64_t *floor, uint64_t *head);
/* Messages above the floor, from ordinal `from` on, that a limit took from between others (qos0.h). */
uint64_t shard_dropped_from(const struct shard *s, uint64_t fid, uint64_t from);
/* Which limit took messages of it last. */
enum trim_reason shard_trimmed_by(const struct shard *s, uint64_t fid);
/* True: the stored cursors of all readers have reached the floor, so nobody has lost what lies below it. */
bool shard_floor_is_reached(const struct shard *s, uint64_t fid);
/* `appended` is called for it (counted: each on wants an off). */
void shard_watch(struct shard *s, uint64_t fid, bool on);
/* Calls fn for the messages from ordinal `from` on, oldest first, until max_bytes were seen or fn answers false.
 * Ordinals below the floor, and of messages that were dropped, are skipped. Returns the ordinal to go on with. */
typedef bool shard_read_fn(void *arg, uint64_t n, struct message *m, uint64_t deadline_ms);
uint64_t shard_read(struct shard *s, uint64_t fid, uint64_t from, size_t max_bytes, shard_read_fn *fn, void *arg);
/* The same; fn is told when the message came (UTC) in place of its deadline. */
uint64_t shard_read_arrivals(struct shard *s, uint64_t fid, uint64_t from, size_t max_bytes, shard_read_fn *fn,
                             void *arg);

/*
 * The same for what lies on disk, in two steps, so that only a look at rows is the state thread's:
 *
 *      shard_reading_begin ──► shard_reading_go, on any thread while the store is open
 *
 * fn is told when the message came. False: the next message is in memory, or there is none; shard_read() has it.
 * And what was dropped, moved or damaged meanwhile ends the second step early: if nothing came, shard_read() says why.
 */
struct body_span {
    uint64_t from;
    uint64_t to;
    uint32_t generation;
};
struct shard_reading {
    struct state_db *db;
    uint64_t         fid;
    uint16_t         t;
    uint16_t         count;
    uint64_t         qos0_gone;
    struct body_span spans[6];    /* of one read, as a rule; what lies behind them is for the next */
};
MUST_USE bool shard_reading_begin(struct shard *s, uint64_t fid, uint64_t from, struct shard_reading *out);
uint64_t      shard_reading_go(const struct shard_reading *r, size_t max_bytes, shard_read_fn *fn, void *arg);

/* ---- shared groups (groups.h, assignments.h) ---- */

struct group_state {
    uint64_t token;                    /* its IDEL with client shard FFFF must carry it */
    bool     is_empty;                 /* no client shard has a member of it */
    uint64_t base;                     /* all up to here are done or stragglers; base + 1 + i is done for each set bit i */
    uint8_t  bits[GROUP_AHEAD / 8];
};
/* On any thread. Also true for a straggler up to the base: shard_group_stragglers() lists those. */
bool group_state_has_passed(const struct group_state *g, uint64_t n);
/* Counts the stragglers from `first` to `last`, up to `most`, and writes them to `out` in ascending order unless that is NULL. */
size_t shard_group_stragglers(struct shard *s, uint64_t fid, uint64_t first, uint64_t last, uint64_t *out, size_t most);
/* False: no such group. */
MUST_USE bool shard_group_state(struct shard *s, uint64_t fid, struct group_state *out);
/* Is message n of the group this session's for good? Also when the group has gone, and nobody else can get it. */
/* packet_id (0: any) must be the assigned one: a window may still have the row of a second, refused attempt. */
MUST_USE bool shard_is_assigned(struct shard *s, uint64_t fid, uint64_t n, uint64_t sid, uint16_t packet_id);
/* Whose it is; 0: nobody's. */
uint64_t shard_assigned_to(struct shard *s, uint64_t fid, uint64_t n);
/* Calls fn for all of them. */
void shard_each_group(struct shard *s, void (*fn)(void *arg, uint64_t fid, struct view text), void *arg);
/* Calls fn for the groups that no client shard has a member of. */
void shard_each_empty_group(struct shard *s, void (*fn)(void *arg, uint64_t fid, uint64_t token), void *arg);
/* How many QoS 2 publishes of durable sessions wait for their PUBREL. Reads all receipts. */
uint64_t shard_unreleased(struct shard *s);
