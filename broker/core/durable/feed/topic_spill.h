#pragma once
/*
 * topic_spill.h - topic names in a temporary file, partitioned into buckets for an external distribution sort.
 *
 * The caller adds all topics, writes the rest, and then reads buckets as often as it likes. The file lies on the store's volume.
 * It has no name and is never synced. It holds no payloads, and like the store's keys it is not encrypted.
 *
 * Ownership  the caller's. A spill that is freed while it is busy goes when its I/O has ended.
 * Threads    one worker. All I/O runs on the thread that reads retained messages.
 */
#include "broker/lib/base/view.h"

struct topic_spill;
struct worker;

enum { TOPIC_SPILL_BUCKET_BITS = 8 };

/* done(w, arg) follows each topic_spill_start_io(). NULL: the node has too many spills, or its disk is short. */
struct topic_spill *topic_spill_new(struct worker *w, void (*done)(struct worker *w, void *arg), void *arg);
/* NULL does nothing. */
void topic_spill_free(struct topic_spill *s);

/* Writes what was added, or else reads the next part of the selected bucket. Does nothing while the spill is busy. */
void topic_spill_start_io(struct topic_spill *s);
/* True until done() is called. The functions below need a spill that is not busy. */
bool topic_spill_is_busy(const struct topic_spill *s);
/* An I/O has failed, which is logged, or the store needs the space. The caller must free the spill. */
bool topic_spill_is_unusable(const struct topic_spill *s);

/* Copies the topic and the size of its message into memory. */
void   topic_spill_add(struct topic_spill *s, unsigned bucket, struct view topic, size_t message_bytes);
size_t topic_spill_unwritten_bytes(const struct topic_spill *s);

/* Begins to read a bucket. All topics must have been written. */
void topic_spill_select(struct topic_spill *s, unsigned bucket);
/* The bucket's next topic, in no order, and valid until the next I/O. False: the part in memory has no more. */
MUST_USE bool topic_spill_next(struct topic_spill *s, struct view *topic, size_t *message_bytes);
/* The file has another part of the selected bucket. */
bool topic_spill_has_more(const struct topic_spill *s);
