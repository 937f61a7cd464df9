#pragma once
/*
 * pace.h - how fast a counter grows: in the last second, in the fastest one, and over the last five minutes or so.
 *
 * Threads    pace_sample(): one, once a second; the rest: any.
 */
#include "broker/lib/base/base.h"

struct pace {
    _Atomic double now, most, last5m;    /* each second */
    uint64_t       _count;               /* a second ago */
};

static inline void pace_sample(struct pace *p, uint64_t count)
{
    double now = count > p->_count ? (double)(count - p->_count) : 0;    /* it may begin at 0 again */
    double last5m = atomic_load(&p->last5m);

    p->_count = count;
    atomic_store(&p->now, now);
    atomic_store(&p->last5m, last5m + (now - last5m) / 300);
    if (now > atomic_load(&p->most))
        atomic_store(&p->most, now);
}

struct pace_seen {
    double now, most, last5m;
};

static inline struct pace_seen pace_see(const struct pace *p)
{
    return (struct pace_seen){ atomic_load(&p->now), atomic_load(&p->most), atomic_load(&p->last5m) };
}

static inline void pace_reset(struct pace *p)
{
    atomic_store(&p->now, 0);
    atomic_store(&p->most, 0);
    atomic_store(&p->last5m, 0);
}
