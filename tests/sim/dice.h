#pragma once
/*
 * dice.h - all chance of a run: one seed, one sequence (SplitMix64).
 *
 * Every part of the world has dice of its own, split off the seed, so that a
 * change in how one part draws leaves the others' draws as they were.
 */
#include "broker/lib/base/base.h"

struct dice {
    uint64_t state;
};

struct dice dice_new(uint64_t seed, uint64_t stream);
uint64_t dice_u64(struct dice *d);
/* 0 <= result < n; n > 0. */
uint64_t dice_below(struct dice *d, uint64_t n);
/* low <= result <= high. */
uint64_t dice_between(struct dice *d, uint64_t low, uint64_t high);
/* True in `per_mille` of a thousand throws. */
bool dice_chance(struct dice *d, unsigned per_mille);
/* Mostly near `low`, seldom near `high`: as delays are. */
uint64_t dice_skewed(struct dice *d, uint64_t low, uint64_t high);
