#pragma once
/*
 * shared_payloads.h - a payload that several sessions, groups, streams or queues hold is in an archive once. From format 8 on.
 *
 *   {"message":{"clientid":"a","topic":"x/1","payload":"...","payload_id":"7",...}}
 *   {"message":{"clientid":"b","topic":"x/1","same_payload":"7",...}}
 *
 * Short payloads are always written out. So are further ones once the writer has used its share of memory.
 *
 * Ownership  all zero is a new writer or reader.
 * Threads    one.
 */
#include <jansson.h>
#include <sys/types.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/name_map.h"

struct payload_writer {
    struct name_map ids; /* by digest */
};

/* Changes a line before it is written: its payload gets an ID, or is replaced by the ID of an equal one. */
void shared_payloads_pack(struct payload_writer *w, json_t *line);
void payload_writer_fini(struct payload_writer *w);

struct line_place {
    off_t  offset;
    size_t len;
};

struct payload_reader {
    struct name_map places; /* by ID: an offset into `lines` */
    struct buffer   lines;  /* struct line_place */
};

/* Gives a line, which was read from `place` in the file `fd`, its payload back. False: no earlier line has that payload. */
MUST_USE bool shared_payloads_unpack(struct payload_reader *r, int fd, struct line_place place, json_t *line);
void          payload_reader_fini(struct payload_reader *r);
