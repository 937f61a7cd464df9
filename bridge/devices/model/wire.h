#pragma once
/*
 * wire.h - what the broker and a driver process send each other. Both are the same program, so nothing here has a version.
 *
 *   frame    length:4 (of the rest) | type:1 | device:4 | body            integers are little-endian; a text is length:4 | bytes
 *
 *   to the driver      START    data folder | notes | settings
 *                      STOP
 *                      CONFIRM  cycle:8
 *                      REQUEST  id:4 | kind:1 | deadline:8 (clock_steady_us) | number of writes:4 | text | tags
 *                      LEASE    end:8 (clock_boottime_ms); only in a cluster. The process ends at that time
 *   to the broker      ALIVE    once a second
 *                      CYCLE    cycle:8 | items
 *                      ANSWER   id:4 | result:1 | detail | output (JSON; for REQUEST_READ, items)
 *                               For REQUEST_WRITE, the output ends with written:4 | failed_write:4
 *                      ONLINE   the device answers; for a probe, whose cycles are ignored
 *
 * A device has a new number each time that it is started, so late frames of its predecessor are ignored.
 *
 * Threads    any.
 */
#include "bridge/devices/driver.h"
#include "broker/lib/base/little_endian.h"

#define WIRE_FRAME_MAX (256u * MIB)
enum { WIRE_WORD_MAX = 63 };

/* Room for the short texts of a reading. */
struct wire_words {
    char reason[WIRE_WORD_MAX + 1], unit[WIRE_WORD_MAX + 1];
};

enum wire_type { WIRE_START, WIRE_STOP, WIRE_CONFIRM, WIRE_REQUEST, WIRE_LEASE, WIRE_ALIVE, WIRE_CYCLE, WIRE_ANSWER, WIRE_ONLINE };

/* An item is kind:1 | tag:4 | the rest. */
enum wire_item {
    ITEM_READING, /* wire_put_reading() */
    ITEM_SAMPLES, /* wire_put_samples() */
    ITEM_ALARM,   /* text */
    ITEM_GAP,
    ITEM_MISSED,
    ITEM_PERIOD, /* ms:4 */
    ITEM_TYPE,   /* enum tag_type:1 */
    ITEM_ONLINE,
    ITEM_OFFLINE, /* has_gap:1 | reason | detail */
    ITEM_RESUMED,
    ITEM_FACT, /* name | JSON, or nothing */
    ITEM_NOTE, /* key | text, or nothing */
    ITEM_MODE, /* enum device_mode:1 */
    ITEM_TAGS_CHANGED, /* later items have the indexes of the next REQUEST_CHANGE */
};

/* Two facts that raise alarms. The second is a prefix, of "client" and "server". */
#define FACT_CLOCK_OFFSET    "clock_offset_ms"
#define FACT_CERTIFICATE_END "certificate_end_"

struct wire_frame {
    enum wire_type type;
    uint32_t       device;
    struct cursor  body;
};

/* Returns what wire_end() needs when the body has been appended. */
size_t wire_begin(struct buffer *out, enum wire_type type, uint32_t device);
void   wire_end(struct buffer *out, size_t begun);
/* Takes the first frame off `in`; its body is valid until `in` grows. ST_AGAIN: it is incomplete. ST_CORRUPT: it is none. */
MUST_USE enum status wire_take(struct buffer *in, struct wire_frame *out);

void wire_put_item(struct buffer *out, enum wire_item kind, uint32_t tag);
void wire_put_reading(struct buffer *out, uint32_t tag, const struct reading *r);
/* After the item's kind and tag. The reading borrows from the cursor and from `words`. */
void wire_read_reading(struct cursor *c, struct reading *out, struct wire_words *words);
void wire_put_samples(struct buffer *out, uint32_t tag, const struct samples *s);
/* Leaves out->values NULL, and returns the doubles or, with is_single, the floats, which are not aligned. */
struct view wire_read_samples(struct cursor *c, struct samples *out, struct wire_words *words);

/* Appends to the text of a REQUEST_WRITE: raw value | struct rounding, if the tag is scaled | tag:4. The result is that of
 * scaled_to_raw(), with the limits that hold now, which the driver's copy of the tag may lack. */
MUST_USE enum command_result wire_put_write(struct buffer *out, const struct device_settings *s, uint32_t tag,
                                            const json_t *value);

/* Bytes that differ if a reload has to start the device again, whatever its tags; or the tag. */
void wire_put_device_identity(struct buffer *out, const struct device_settings *s);
void wire_put_tag_identity(struct buffer *out, const struct tag *t);

/* An object of strings; NULL is an empty one. A member that is null is left out. */
void    wire_put_notes(struct buffer *out, json_t *notes);
json_t *wire_read_notes(struct cursor *c);

void wire_put_settings(struct buffer *out, const struct device_settings *s);
struct device_settings *wire_read_settings(struct cursor *c, const struct driver *driver);
void                    wire_put_tags(struct buffer *out, const struct tag *tags, uint32_t count);
/* The array is to be freed; its texts lie in the arena. */
struct tag *wire_read_tags(struct cursor *c, struct conf_arena *arena, uint32_t *count);
