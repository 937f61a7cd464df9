/* zip.c - see zip.h. The sizes stand behind the data, since they are not known before. */
#include "broker/admin/api/zip.h"

#define VERSION   20u
#define DEFLATED  8u
#define AFTERWARDS (1u << 3 | 1u << 11)    /* sizes follow the data; the name is UTF-8 */
#define MIDNIGHT  0x00210000u              /* 1980-01-01: the file says itself when it was written */
#define ROOM      (64u * KIB)

static void put_u16(struct buffer *out, unsigned v)
{
    unsigned char b[2] = { (unsigned char)v, (unsigned char)(v >> 8) };

    buffer_append(out, b, sizeof(b));
}

static void put_u32(struct buffer *out, uint32_t v)
{
    put_u16(out, v & 0xffff);
    put_u16(out, v >> 16);
}

/* What the local header and the directory share, from the version to the lengths. */
static void put_common(struct buffer *out, uint32_t crc, uint32_t packed, uint32_t size, size_t name_len)
{
    put_u16(out, VERSION);
    put_u16(out, AFTERWARDS);
    put_u16(out, DEFLATED);
    put_u32(out, MIDNIGHT);
    put_u32(out, crc);
    put_u32(out, packed);
    put_u32(out, size);
    put_u16(out, (unsigned)name_len);
    put_u16(out, 0);
}

bool zip_begin(struct zip *z, struct buffer *out, const char *name)
{
    *z = (struct zip){ .out = out, .name = name, .start = buffer_len(out), .crc = (uint32_t)crc32(0, NULL, 0) };
    if (deflateInit2(&z->stream, 6, Z_DEFLATED, -15, 8, Z_DEFAULT_STRATEGY) != Z_OK)
        return false;
    put_u32(out, 0x04034b50);
    put_common(out, 0, 0, 0, strlen(name));
    buffer_append_view(out, view_of(name));
    return true;
}

static void run(struct zip *z, int flush)
{
    do {
        z->stream.next_out = (Bytef *)buffer_reserve(z->out, ROOM);
        z->stream.avail_out = ROOM;
        (void)deflate(&z->stream, flush);
        buffer_commit(z->out, ROOM - z->stream.avail_out);
    } while (z->stream.avail_out == 0);
}

void zip_add(struct zip *z, struct view piece)
{
    z->crc = (uint32_t)crc32(z->crc, (const Bytef *)piece.p, (uInt)piece.len);
    z->stream.next_in = (Bytef *)piece.p;
    z->stream.avail_in = (uInt)piece.len;
    run(z, Z_NO_FLUSH);
}

void zip_end(struct zip *z)
{
    size_t   name_len = strlen(z->name);
    uint32_t packed;
    uint32_t size;
    size_t   directory;

    run(z, Z_FINISH);
    packed = (uint32_t)z->stream.total_out;
    size = (uint32_t)z->stream.total_in;
    (void)deflateEnd(&z->stream);
    put_u32(z->out, 0x08074b50);
    put_u32(z->out, z->crc);
    put_u32(z->out, packed);
    put_u32(z->out, size);

    directory = buffer_len(z->out) - z->start;
    put_u32(z->out, 0x02014b50);
    put_u16(z->out, VERSION);
    put_common(z->out, z->crc, packed, size, name_len);
    put_u16(z->out, 0);    /* comment, disk, attributes */
    put_u16(z->out, 0);
    put_u16(z->out, 0);
    put_u32(z->out, 0);
    put_u32(z->out, 0);    /* where the file begins */
    buffer_append_view(z->out, view_of(z->name));

    size = (uint32_t)(buffer_len(z->out) - z->start - directory);
    put_u32(z->out, 0x06054b50);
    put_u32(z->out, 0);    /* disks */
    put_u16(z->out, 1);
    put_u16(z->out, 1);
    put_u32(z->out, size);
    put_u32(z->out, (uint32_t)directory);
    put_u16(z->out, 0);
}
