#pragma once
/*
 * log_rows.h - rows of the log as bytes and back; log_keys.h draws them.
 *
 * Decoders trust nothing: a length, a layout or a check that does not fit is
 * ST_CORRUPT, and the caller, who knows group and index, says so.
 * Decoded views point into the value. Thread: any.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"
#include "storage/log/log.h"
#include "storage/log/log_keys.h"

/* An entry's value in the three pieces it is written in, so that its data is copied once. */
struct log_entry_row {
    uint8_t     head[LOG_ENTRY_HEAD_LEN];
    struct view data;
    uint8_t     check[LOG_CHECK_LEN];
};

/* `data` is entry->data, or what that was sealed to (flags says which). Borrowed by *out. */
void log_row_encode_entry(const struct log_key *key, const struct log_entry *entry, uint8_t flags, struct view data,
                          struct log_entry_row *out);
MUST_USE enum status log_row_decode_entry(struct view key, struct view value, struct log_entry *out, uint8_t *flags);

void log_row_encode_term(const struct log_key *key, uint64_t term, uint64_t vote, uint8_t out[LOG_TERM_LEN]);
MUST_USE enum status log_row_decode_term(struct view key, struct view value, uint64_t *term, uint64_t *vote);

/* Appends to `out`, which is empty. */
void log_row_encode_snapshot(const struct log_key *key, const struct log_snapshot *s, struct buffer *out);
MUST_USE enum status log_row_decode_snapshot(struct view key, struct view value, struct log_snapshot *out);
