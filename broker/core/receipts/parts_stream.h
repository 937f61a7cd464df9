#pragma once
/*
 * parts_stream.h - the built-in stream that keeps every record of a part, from feature level 18 on.
 *
 *      a device, or a link ─► parts_stream_publish() ─┬─► publish_request() ─► sessions, rules, links
 *                                                     └─► the stream "_parts", in one shard
 *
 * The stream takes no published message (COLLECTION_PARTS), and no subscription can name it. The code is in durable/stream/parts_stream.c.
 *
 * A discardable stream drops its oldest records at its share of the volume (give_way.h). A record that nothing else has stored, or that
 * an action drops, pins it: an alarm is raised, and nothing is dropped until an operator clears that. A record counts as stored only
 * when these rows of TABLES_COLLECTIONS are committed:
 *
 *      "p"             the pin; the value is its cause, as a sentence
 *      "a" ACTION      this action has taken a record. Its queue does not mark them, so any later drop from it pins the stream.
 *
 * Threads    any, unless a function says otherwise.
 */
#include "broker/core/routing/publish.h"

/* In place of publish_request(), which it calls. For a part, a hold must be open; it notes the stream as a receiver.
 * `is_awaited`: its sender can repeat it. It is then refused while the stream is starting or the disk is at its reserve, and a connected
 * subscriber does not count as its receiver. Thread: w. */
struct publish_outcome parts_stream_publish(struct worker *w, struct publish_request *r, bool is_awaited);
/* A rule has offered a result to this action. It does nothing unless the current message is a part. Thread: w. */
void parts_stream_note_action(struct worker *w, const char *action, bool is_taken);
/* The action has dropped records from its queue. Its name must outlive the workers. */
void parts_stream_note_drop(const struct broker *b, const char *action);
/* Creates the stream before the first part needs it. */
void parts_stream_prepare(struct broker *b);
bool parts_stream_is_starting(const struct worker *w);
bool parts_stream_is_pinned(const struct broker *b);
/* When the part was recorded, in Unix milliseconds; 0: its payload does not say. */
uint64_t parts_stream_time_ms(const struct message *m);

/* Once a second. Thread: the first worker. */
void parts_stream_tick(struct worker *w);
