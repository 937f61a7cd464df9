#pragma once
/*
 * logical.h - the logical state of a shard: all rows but table I, and the messages above their floors.
 *
 * Where a message lies (tail, frozen tail, generation) is this replica's own
 * affair and enters neither the hash nor what is sent to another replica.
 *
 *      saved:  layout1 time6 | rows: key_len4 key value_len4 value ... | key_len4 = 0
 *              | messages: fid8 n8 seq8 message ... | fid8 = 0, the end
 *
 * A copy may be larger than memory: it is saved through an outlet, and restored
 * in portions, each of them written before the next. A crash between two leaves
 * an image that says so (state_image.h), and the restore must begin anew.
 *
 * Threads: the state thread. A copy of the image is made of a shard that was opened for it, on the thread that did.
 */
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct buffer;
struct rows_outlet;
struct rows_source;
struct shard;

uint64_t logical_hash(struct shard *s);
void     logical_save(struct shard *s, struct buffer *out, const struct rows_outlet *outlet);
/* In place of all there is, durable on return. ST_CORRUPT: nothing has changed. */
MUST_USE enum status logical_restore(struct shard *s, uint64_t index, struct rows_source *rows);
