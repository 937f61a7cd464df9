#pragma once
/*
 * durable_will.h - a Will Message in the row of its session, published once
 * whatever happens (sessions.md §7.10):
 *
 *   PUB, with the receipt (sid, epoch, identifier 0) ‖ ─► routed to transient subscribers, if it was new ─► WDONE ‖
 *
 * A crash between repeats the PUB, which the receipt drops.
 *
 * Threads    the worker that publishes it.
 */
#include "broker/core/protocol/ack_queue.h"
#include "broker/lib/base/table.h"
#include "broker/lib/base/view.h"

struct buffer;
struct claim;
struct connect_will;
struct durable_session;
struct log_publish;
struct publish_request;
struct session;
struct session_row;
struct worker;

/* As the session's row keeps it, where the deadline is the Message Expiry Interval plus one (it counts from when the
 * will is published). */
void will_put_stored(struct buffer *b, const struct connect_will *from);

/* A will on its way into the log. */
struct will_receipt {
    struct pending_ack      ack;
    struct table_item       item;         /* will_order.h, while `ordered` */
    struct claim           *next_claim;   /* ... and the connection that waits for it, or NULL */
    uint16_t                topic_shard;
    bool                    ordered;
    struct worker          *worker;
    struct durable_session *ds;           /* waits for it; NULL: the session is not in memory */
    void                  (*then)(void *arg);
    void                   *arg;
    uint64_t                sid;          /* 0: the will is in no row */
    uint64_t                publisher;    /* as stored_message has it */
    uint32_t                epoch;
    uint16_t                shard;        /* of its client */
    bool                    taken;        /* the log will tell */
    bool                    alone;
    size_t                  client_id_len;
    char                    client_id[];
};
static inline bool will_is_in_row(const struct will_receipt *r)
{
    return r && r->sid != 0;
}
/* For the will of a session, which is about to leave it. NULL: the node has no log. */
struct will_receipt *will_receipt_of(struct session *s);
/* Publishes on its worker, and frees it when the log has told or nobody will. */
void will_receipt_publish(struct will_receipt *r, struct publish_request *request);
/* As if it had been published and stored. Frees it. */
void will_receipt_done(struct will_receipt *r);
/* Whom the log tells; publish.c's. */
struct pending_ack *will_receipt_wait(struct will_receipt *r, struct log_publish *p);

/* The will of a session that is rows only; copied. */
struct row_will;
struct row_will *row_will_new(uint16_t shard, struct view client_id, const struct session_row *row);
/* Frees w. then(arg), unless it is NULL, follows on this worker when the will is on disk, or need not be; maybe at once. */
void row_will_publish(struct worker *worker, struct row_will *w, void (*then)(void *arg), void *arg);
/* The client is back, but its old node is out of reach and may still publish the will. Stores the receipt without the
 * message, so that a late copy is dropped. Frees w. */
void row_will_cancel(struct worker *worker, struct row_will *w);
