#pragma once
/*
 * plan.h - the requests that read a device's tags.
 *
 * Tags of one period and table are read together if their addresses touch, or if the hole between them is at most `max_hole`
 * registers. A device may refuse or ignore a read of a hole. The plan finds such holes, and does not read them again.
 *
 * Threads    its owner.
 */
#include "bridge/devices/modbus/codec.h"
#include "broker/lib/base/list.h"

/* What is known of the addresses between a tag and the one before it. */
enum hole { HOLE_UNTRIED, HOLE_READ, HOLE_UNANSWERED, HOLE_AVOIDED };

struct planned_tag {
    struct modbus_point point;
    uint32_t            tag, period_ms;
    uint32_t            group;      /* only tags of one group are merged; for polls, it is the period */
    uint8_t             hole;       /* enum hole */
    bool                is_failing; /* its last read failed, so it is not merged with healthy neighbours */
};

/* One request. */
struct block {
    struct node         link;
    struct modbus_range range;
    uint32_t            first, count; /* of the plan's tags */
    uint32_t            period_ms;
    uint64_t            due_ms;
    uint64_t            cycle;     /* the last that it was read in */
    bool                was_answered; /* RTU: so it can serve as a marker */
    bool                is_busy;   /* its request is under way */
    bool                is_silent; /* the device answers others, but not this one */
};

struct plan {
    struct planned_tag *tags; /* by group, table and address */
    uint32_t            tag_count, max_hole;
    struct list         blocks;
};

/* The tags have passed modbus_point_of(). */
void plan_init(struct plan *p, const struct device_settings *s, uint64_t now_ms);
/* For reading `tags` once. Only tags that lie in one block of `polls` are merged, so no request is larger than a poll, or reads a
 * hole or a failing tag that the polls avoid. */
void plan_init_read(struct plan *p, const struct plan *polls, const struct tag *tags, uint32_t count);
/* The settings have other tags now; `old_indexes` is as in struct request. All blocks are new, and due. What is known of the
 * failures of unchanged tags stays, so that they do not disturb their neighbours again. */
void plan_change(struct plan *p, const struct device_settings *s, const uint32_t *old_indexes, uint64_t now_ms);
void plan_fini(struct plan *p);
/* Merges again what has been split and works. No block may be busy. Each is due when its first tag was. */
void plan_merge(struct plan *p);
/* Whether its tags lie in more than one range. */
bool plan_can_split(const struct plan *p, const struct block *b);
/* Into two, which are due when `b` is. If `b` has holes that were never read, it is split at one of them for good. */
void plan_split(struct plan *p, struct block *b);
/* The block has been read. */
void plan_note_read(struct plan *p, const struct block *b);
/* The device answers, but has not answered this block. True: holes that were never read may be the cause. The first time, the
 * block stays as it is. The second time, it is split at all of them for good, because each further attempt costs a timeout. */
bool plan_blame_holes(struct plan *p, struct block *b);
