#pragma once
/*
 * slow_subs.h - the subscriptions whose messages take longest, at most slow_subs.top_k_num.
 *
 *      publisher ── received ──────── sent ──────── acknowledged      (QoS 0 ends with "sent")
 *                      └── internal ──┘└── response ──┘
 *                      └──────────── whole ───────────┘
 *
 * Threads    any.
 */
#include "broker/lib/base/view.h"

struct slow_sub {
    struct view client_id;
    struct view topic;
    uint64_t    timespan_ms;
    uint64_t    updated_unix_ms;
};

/* Calls fn for each, the slowest first; views are good during the call. */
void slow_subs_each(void (*fn)(const struct slow_sub *s, void *arg), void *arg);
void slow_subs_clear(void);
