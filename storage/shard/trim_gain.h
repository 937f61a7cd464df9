#pragma once
/*
 * trim_gain.h - whether dropping a filter's oldest messages frees room. A message that several filters have is stored once, and
 * stays as long as one of them keeps it.
 *
 * Threads    the state thread.
 */
#include "storage/shard/backlog_scan.h"

/* Whether a stream, a queue or a filter with a connected reader keeps its messages on a short disk. */
typedef bool backlog_stays_fn(void *arg, const struct filter_backlog *other);

/* An estimate from evenly spaced messages. */
struct trim_gain {
    uint64_t last;  /* the ordinal up to which a trim is of use; 0: it frees nothing */
    double   share; /* of the messages up to there, those that would leave the disk */
};

/* For the filter's messages up to the ordinal `last`. */
struct trim_gain trim_gain_of(struct shard *s, uint64_t fid, uint64_t last, backlog_stays_fn *stays, void *arg);
