#pragma once
/*
 * zip.h - a zip archive with one file, made piece by piece.
 *
 *      zip_begin(&z, out, "node/trace.log");
 *      zip_add(&z, piece); ...
 *      zip_end(&z);
 *
 * Threads    any. Sizes below 4 GB.
 */
#include <zlib.h>

#include "broker/lib/base/buffer.h"

struct zip {
    struct buffer *out;
    const char    *name;
    size_t         start;    /* of the archive in `out` */
    z_stream       stream;
    uint32_t       crc;
};

/* False: no memory for the compressor. `name` is borrowed until the end. */
MUST_USE bool zip_begin(struct zip *z, struct buffer *out, const char *name);
void          zip_add(struct zip *z, struct view piece);
void          zip_end(struct zip *z);
