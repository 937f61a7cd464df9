#pragma once
/*
 * payload.h - the signals, and the payloads that carry them. No I/O.
 *
 * Every JSON payload begins {"v":1,"boot":B,"seq":N, and a waveform block has the same two numbers in its header. With
 * the topic they identify a message.
 */
#include "broker/lib/base/buffer.h"
#include "loadtest/plantsim/plant.h"

struct payload_context {
    unsigned boot;          /* counts the runs that wrote to the ledger folder, from 1 */
    uint64_t start_unix_us; /* when plant time was 0 */
    double   noise;         /* standard deviation, as a fraction of a signal's range */
};

/* Replaces `out` by the message that is due, and moves the stream's signals on. An answer names the command `answers`. */
void payload_write(struct buffer *out, struct stream *s, const struct payload_context *c, uint64_t answers);
/* False if the payload has no sequence number, as a will has none. */
bool payload_identify(const void *payload, size_t len, unsigned *boot, uint64_t *seq);
