/*
 * time_zone.c - see time_zone.h. A file (RFC 8536):
 *
 *   "TZif" version1 15 unused, six counts of 4 bytes: isut, isstd, leap, changes, types, letters
 *   times of the changes, the type after each (1 byte), types (offset4 summer1 letters1), ...
 *
 * twice: with times of 4 bytes, then, from version 2 on, of 8. Big-endian. Then a rule between two line feeds.
 */
#include "broker/lib/base/time_zone.h"

#include <ctype.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/cursor.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/file_io.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/time_zone_rule.h"

#define FOLDER   "/usr/share/zoneinfo"
#define FILE_MAX (64 * KIB)

struct zone {
    struct zone *next;
    char        *name;
    uint32_t     changes;
    int64_t     *times;      /* of the changes, ascending */
    int32_t     *offsets;    /* [changes + 1]: before the first, then after each */
    bool         has_rule;
    struct time_zone_rule rule; /* from the last change on */
};

static struct {
    pthread_mutex_t lock;
    struct zone    *first;    /* GUARDED_BY(lock); they stay: no more than there are files */
} zones = { .lock = PTHREAD_MUTEX_INITIALIZER };

/* ---- files ---- */

/* Each file has one. */
static bool is_name(struct view name)
{
    for (size_t i = 0; i < name.len; i++)
        if (!isalnum((unsigned char)name.p[i]) && !strchr("_+-/", name.p[i]))
            return false;
    return name.len > 0 && name.len < 64 && isalpha((unsigned char)name.p[0]) && !memmem(name.p, name.len, "//", 2);
}

/* Nothing, where there is none. */
static void read_file(const char *name, struct buffer *out)
{
    const char *folder = getenv("TZDIR");

    if (file_read_quietly(file_join(folder && *folder ? folder : FOLDER, name).text, FILE_MAX, out) != ST_OK)
        buffer_clear(out);
}

struct counts {
    uint32_t isut, isstd, leap, changes, types, letters;
};

static bool read_head(struct cursor *c, struct counts *n)
{
    if (!view_eq(read_bytes(c, 4), VIEW("TZif")))
        return false;
    (void)read_bytes(c, 16);
    n->isut = read_u32(c);
    n->isstd = read_u32(c);
    n->leap = read_u32(c);
    n->changes = read_u32(c);
    n->types = read_u32(c);
    n->letters = read_u32(c);
    return !cursor_failed(c) && n->changes < FILE_MAX && n->types > 0 && n->types <= 256;
}

static bool read_zone(struct cursor *c, struct zone *z)
{
    struct counts n;
    struct view   after, types, rule;

    if (!read_head(c, &n))
        return false;
    (void)read_bytes(c, n.changes * 5 + n.types * 6 + n.letters + n.leap * 8 + n.isstd + n.isut);    /* with short times */
    if (!read_head(c, &n))
        return false;
    z->changes = n.changes;
    z->times = mem_zalloc((n.changes + 1) * sizeof(*z->times));
    z->offsets = mem_zalloc((n.changes + 1) * sizeof(*z->offsets));
    for (uint32_t i = 0; i < n.changes; i++) {
        uint64_t high = read_u32(c);

        z->times[i] = (int64_t)(high << 32 | read_u32(c));
    }
    after = read_bytes(c, n.changes);
    types = read_bytes(c, n.types * 6);
    for (uint32_t i = 0; !cursor_failed(c) && i <= n.changes; i++) {
        uint8_t       type = i ? (uint8_t)after.p[i - 1] : 0;
        struct cursor at = cursor_of(type < n.types ? view_skip(types, type * 6u) : VIEW(""));

        z->offsets[i] = (int32_t)read_u32(&at);
    }
    (void)read_bytes(c, n.letters + n.leap * 12 + n.isstd + n.isut + 1);
    rule = read_bytes(c, cursor_left(c));
    if (cursor_failed(c))
        return false;
    rule.len = view_find(rule, '\n');
    z->has_rule = rule.len > 0;
    return !z->has_rule || time_zone_rule_parse(rule, &z->rule);
}

/* NULL: there is none. */
static struct zone *zone_new(struct view name)
{
    struct zone  *z = mem_zalloc(sizeof(*z));
    struct buffer file;
    struct cursor c;
    bool          known;

    z->name = mem_strndup(name);
    buffer_init(&file);
    read_file(z->name, &file);
    c = cursor_of(buffer_view(&file));
    known = read_zone(&c, z);
    buffer_fini(&file);
    if (known)
        return z;
    free(z->times);
    free(z->offsets);
    free(z->name);
    free(z);
    return NULL;
}

static const struct zone *zone_of(struct view name)
{
    struct zone *z;

    (void)pthread_mutex_lock(&zones.lock);
    for (z = zones.first; z && !view_eq_str(name, z->name); z = z->next) {}
    if (!z && (z = zone_new(name))) {
        z->next = zones.first;
        zones.first = z;
    }
    (void)pthread_mutex_unlock(&zones.lock);
    return z;
}

bool time_zone_offset(struct view name, int64_t at_s, int64_t *offset_s)
{
    const struct zone *z = is_name(name) ? zone_of(name) : NULL;
    uint32_t           low = 0, high;

    if (!z)
        return false;
    for (high = z->changes; low < high;) {    /* changes that are past */
        uint32_t middle = (low + high) / 2;

        if (z->times[middle] <= at_s)
            low = middle + 1;
        else
            high = middle;
    }
    *offset_s = low == z->changes && z->has_rule ? time_zone_rule_offset(&z->rule, at_s) : z->offsets[low];
    return true;
}
