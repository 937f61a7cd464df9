#pragma once
/*
 * sparkplug_birth.h - what rules need of a Sparkplug B birth: the name and data type of each metric.
 *
 * An index is stored in the table SPARKPLUG under the birth's topic. Its integers are little-endian:
 *
 *      version 1 (u8) | since (u64) | count (u32) | count entries, sorted by is_alias and key | names
 *      entry: key (u64) | offset of the name (u32) | its length (u16) | data type (u8) | is_alias (u8)
 *
 * The key is the metric's alias, or the FNV-1a hash of its name. A metric with an alias has both entries. `since` is the Unix time
 * in milliseconds of the first birth in a row with these metrics. A member of a template has an entry without a name, and the key
 * of sparkplug_metric_key(). A birth that would be too large to store with those entries has none.
 *
 * Threads    any.
 */
#include "broker/lib/expr/expression.h"

/* The column of an sql_input that has the index for its message. Where it is undefined, the current birth counts. */
#define SPARKPLUG_BIRTH_COLUMN "$sparkplug birth"

enum { SPARKPLUG_BIRTHS_MAX_BYTES = 64 * 1024 * 1024 };

struct message;
struct sparkplug_index;
struct sql;

struct sparkplug_metric {
    struct view name; /* in the index */
    uint8_t     datatype;
};

/* The topic is that of an NBIRTH or DBIRTH, possibly behind a mountpoint or a site's prefix. */
bool sparkplug_is_birth_topic(struct view topic);
/* Appends the topic of the birth that describes the messages of `topic`. False: it is no topic of data or commands. */
bool sparkplug_birth_topic(struct view topic, struct buffer *out);

/* Decodes a Payload, or the one that it holds in compressed form. False: the evaluation says why. */
bool sparkplug_read_payload(struct eval *e, struct view data, struct value *out);

/* Appends what spb_encode() makes of JSON whose metrics have only `value`. False: `error` says why not. */
bool sparkplug_write_payload(struct view json, struct buffer *out, char *error, size_t error_size);
/* Appends the `value` of a metric of sparkplug_read_payload() as JSON, or null. `datatype` counts if the metric has none. */
void sparkplug_write_value(struct eval *e, const struct value *metric, uint8_t datatype, struct buffer *out);

/* Appends the index of a birth, or nothing if no metric has a name. False: it cannot be decoded, and `error` says why. */
bool sparkplug_index_write(const struct message *birth, struct buffer *out, char *error, size_t error_size);
bool sparkplug_index_has_same_metrics(struct view a, struct view b);
/* Looks up a decoded metric by its alias, or else by its name. */
bool sparkplug_index_find(struct view index, const struct value *metric, struct sparkplug_metric *out);
/* `outer_key` is that of the metric whose template has this one as a member; 0: there is none. */
uint64_t sparkplug_metric_key(uint64_t outer_key, const struct value *metric);
/* 0: the birth has no such member. */
uint8_t sparkplug_index_member_type(struct view index, uint64_t key);

/* An immutable copy with a reference count. NULL stands for the empty index. */
struct sparkplug_index *sparkplug_index_new(struct view bytes);
struct sparkplug_index *sparkplug_index_ref(struct sparkplug_index *index);
void                    sparkplug_index_unref(struct sparkplug_index *index);
struct view             sparkplug_index_bytes(const struct sparkplug_index *index);
uint64_t                sparkplug_index_since_ms(const struct sparkplug_index *index);

/* Returns a reference to the index of the newest birth, or NULL. */
typedef struct sparkplug_index *sparkplug_source_fn(struct view birth_topic);

/* The data on this topic has a metric that no known birth describes. */
typedef void sparkplug_unknown_fn(struct view topic);

/* Where spb_decode() finds births, and whom it tells of a missing one. Thread: main, before workers run. */
void sparkplug_set_source(sparkplug_source_fn *source, sparkplug_unknown_fn *unknown);
/* What the source has for the messages of this topic. */
struct sparkplug_index *sparkplug_current_birth(struct view topic);
/* Whether the statement calls a function that reads births. */
bool sparkplug_needs_births(const struct sql *s);

/* The SQL functions. */
bool sparkplug_decode_metrics(struct eval *e, const struct call *c, struct value *out);
bool sparkplug_encode_metrics(struct eval *e, const struct call *c, struct value *out);
bool sparkplug_zip(struct eval *e, const struct call *c, struct value *out);
