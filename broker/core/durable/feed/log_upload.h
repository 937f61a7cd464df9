#pragma once
/*
 * log_upload.h - a payload too large for an entry, on its way into a shard's log in parts (sessions.md §7.12).
 *
 *   part 0 ‖ its number ─► parts 1, 2 ... up to eight on their way ‖ ─► done(): the message may name it
 *
 * Its publisher is not read meanwhile, so what it sends next comes behind it. A
 * worker has two uploads under way; others wait, in the order they came.
 *
 * Ownership  log_upload_start() gives it to the worker until done().
 * Threads    the worker's.
 */
#include "broker/lib/base/list.h"
#include "storage/shard/command.h"

struct connection;
struct log_upload;
struct worker;

/* blob.size is 0 when it did not get there: the node stops, or the publisher has gone and will send it again. */
typedef void log_uploaded_fn(void *arg, struct worker *w, struct blob_ref blob);

struct upload_options {
    uint16_t           shard;
    bool               sent_again;    /* the publisher waits for an acknowledgement: without it nobody needs the rest */
    struct view        payload;       /* good until done() */
    struct connection *publisher;     /* NULL: not a client */
    log_uploaded_fn   *done;
    void              *arg;
};
void log_upload_start(struct worker *w, const struct upload_options *o);
/* The connection ends. NULL does nothing. */
void log_upload_publisher_left(struct log_upload *u);
/* The node stops. */
void log_uploads_stop(struct worker *w);
