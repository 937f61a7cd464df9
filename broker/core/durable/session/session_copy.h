#pragma once
/*
 * session_copy.h - a session as it can be carried to another node: what it subscribes to, and what it is still owed.
 *
 * One that lives in memory alone is copied on its worker; one that lives on disk is read there, whether or not its
 * client is connected, and on whichever node its rows and its messages are:
 *
 *   session_copies_stored() ──► each: session_copy_open() ──► session_copy_list_all()
 *   some of a shard's, by name        subscriptions           its messages, a megabyte at a time
 *
 * What was acknowledged within the last second may be in it: progress is recorded once a second.
 *
 * Ownership  whoever holds it; it keeps references of messages and nothing of the session.
 * Threads    as said; reading its fields: its holder.
 */
#include "broker/core/session/session.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/mqtt/message.h"

struct broker;
struct durable;

struct copied_subscription {
    struct view        filter;      /* whole: "$share/g/a/b", "$exclusive/a"; with the mountpoint; owned */
    struct sub_options options;
    struct buffer      _group;      /* of a shared group in the log: t2 fid8 for each of its indexes */
};

struct copied_message {
    struct message *message;        /* one reference */
    uint8_t         qos;            /* as it would have been sent */
    bool            retain;
    uint32_t        subscription_id;
    uint16_t        packet_id;      /* it is in flight under this one; else 0 */
    uint64_t        n;              /* its ordinal, if it was read from an index */
};

struct copied_cursor;
struct copied_window;

struct session_copy {
    struct session_copy        *next;         /* of a list, its holder's */
    struct view                 client_id;    /* owned */
    struct view                 username;     /* owned; empty unless it was proved */
    uint8_t                     version;
    uint32_t                    expiry_s;
    uint64_t                    away_ms;      /* 0: connected */
    struct copied_subscription *subscriptions;
    size_t                      subscription_count;
    struct copied_message      *messages;     /* freed by the holder between two reads */
    size_t                      message_count;
    uint64_t                    owner;        /* session_owner.h */
    struct buffer               released;     /* packet identifiers, two bytes each, that wait for PUBCOMP */
    struct message             *will;         /* one that waits for its delay, with the mountpoint; or NULL */
    uint32_t                    will_delay_s; /* what is left of that */
    bool                        has_live_will;    /* its client is connected with a will, which is not copied */
    uint32_t                    unreleased;   /* not durable: QoS 2 publishes that wait for PUBREL; not copied */
    struct copied_window       *_windows;
    size_t                      _window_count;
    uint64_t                    _sid;
    uint16_t                    _shard;
    struct copied_cursor       *_cursors;
    size_t                      _cursor_count;
    bool                        _lacks_some;
    bool                        _has_row, _has_subscriptions;    /* read ahead */
};

/* Of a session that is not durable. Thread: its worker. */
struct session_copy *session_copy_new(struct session *s);

/* The following: any thread that may wait; not a worker, nor the state thread. */

/* Names, expiry and no more, of some in one client shard. `place` says from where on: empty for the first, and then as it was left.
 * ST_NOT_FOUND: these were the last. ST_CLOSED: there was no answer in time, or the node stops. */
MUST_USE enum status session_copies_stored(struct durable *d, uint16_t shard, struct buffer *place,
                                           struct session_copy **out);
/* Reads for the first few of a list at once what session_copy_open_row() would ask for each; `whole`: also what session_copy_open()
 * and session_copy_list_all() would, unless it is large. Returns the first copy behind those. */
struct session_copy *session_copies_read_ahead(struct session_copy *list, struct durable *d, bool whole);
/* Adds subscriptions, owner and will. False: the same. */
MUST_USE bool session_copy_open(struct session_copy *c, struct durable *d);
/* Adds only owner and will. */
MUST_USE bool session_copy_open_row(struct session_copy *c, struct durable *d);
/* The stored session `sid` of this client, opened. NULL: there was no answer in time. */
struct session_copy *session_copy_of(struct durable *d, struct view client_id, uint64_t sid);
/* Adds messages from the log. ST_NOT_FOUND: there are no more. ST_AGAIN: neither this node nor another could read them in time. */
MUST_USE enum status session_copy_read(struct session_copy *c, struct durable *d);

/* The backlog of a shared group belongs to no member. Returns a copy that session_copy_read() reads it from; NULL: there was
 * no answer in time. `member` is a subscription for which session_copy_has_group() holds. */
struct session_copy *session_copy_of_group(const struct copied_subscription *member, struct durable *d);
static inline bool session_copy_has_group(const struct copied_subscription *s)
{
    return buffer_len(&s->_group) > 0;
}
/* ST_OK: the log has a session of this client. ST_NOT_FOUND: it has none. ST_AGAIN: no answer in time. */
MUST_USE enum status session_is_stored(struct durable *d, struct view client_id);
/* QoS 2 publishes of durable sessions that wait for their PUBREL in a topic shard; 0 without an answer. */
uint64_t session_unreleased_in(struct durable *d, uint16_t shard);

/* What an opened copy is owed, and what limits have dropped of it since it was last told; reads one message of each index.
 * False: there was no answer in time. */
struct session_backlog {
    uint64_t waiting, inflight, dropped;
};
MUST_USE bool session_copy_backlog(const struct session_copy *c, struct durable *d, struct session_backlog *out);

/* The cursors of a durable session in memory, which are ahead of its rows; for session_copy_list(). Thread: its worker. */
struct session_copy *session_copy_of_cursors(const struct session *s);
/* Calls fn, oldest first, for the messages that are in flight or else for those that wait, until it returns false. It uses up the
 * copy. False: there was no answer in time. */
typedef bool  session_copy_list_fn(void *arg, const struct copied_message *m);
MUST_USE bool session_copy_list(struct session_copy *c, struct durable *d, bool inflight, session_copy_list_fn *fn,
                                void *arg);

void session_copy_free_messages(struct session_copy *c);
void session_copy_free(struct session_copy *c);    /* this one, not the list */
/* The same for both kinds, for an export: it also waits for a disk or a node that may recover. */
MUST_USE bool session_copy_list_all(struct session_copy *c, struct durable *d, session_copy_list_fn *fn, void *arg);
