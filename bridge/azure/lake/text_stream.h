#pragma once
/*
 * text_stream.h - the lines of a text file on their way to a sink, with or without gzip.
 *
 * Ownership  embedded; text_stream_fini() also after an init that failed.
 * Threads    its owner.
 */
#include "bridge/azure/lake/file_format.h"

struct z_stream_s;

struct text_stream {
    struct byte_sink  *_out;
    struct z_stream_s *_gzip;    /* NULL: no compression */
    struct buffer      _pending;
};

/* False: `why` says what is wrong with the spec's compression. */
MUST_USE bool text_stream_init(struct text_stream *t, const json_t *spec, struct byte_sink *out, struct buffer *why);
void          text_stream_write_line(struct text_stream *t, struct view line);
void          text_stream_finish(struct text_stream *t);
void          text_stream_fini(struct text_stream *t);
