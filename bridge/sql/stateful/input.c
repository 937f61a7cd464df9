/* input.c - writes the records of input.h; engine.c and watermark.c read them. */
#include "bridge/sql/stateful/input.h"

#include "bridge/sql/record.h"
#include "bridge/sql/stateful/engine_parts.h"

const char *lack_name(unsigned bit)
{
    switch (bit) {
    case LACK_LATE: return "late";
    case LACK_MEMORY_FULL: return "memory_full";
    case LACK_QUEUE_FULL: return "queue_full";
    case LACK_SITE_MISSING: return "site_missing";
    case LACK_SITE_DROPPED: return "site_dropped";
    case LACK_RULE_CHANGED: return "rule_changed";
    case LACK_RULE_STOPPED: return "rule_stopped";
    case LACK_RESTART: return "restart";
    case LACK_CLOCK_STEP: return "clock_step";
    case LACK_ONE_NODE: return "one_node";
    case LACK_TABLE_MISSING: return "table_missing";
    case LACK_NOT_REPLAYED: return "not_replayed";
    case LACK_WRONG_TIME: return "wrong_time";
    case LACK_ADJUSTED: return "adjusted";
    case LACK_UNREADABLE: return "unreadable";
    case LACK_COUNTER_JUMP: return "counter_jump";
    case LACK_COLLECT_FULL: return "collect_full";
    default: return NULL;
    }
}

static void put_time(struct buffer *out, int64_t ms)
{
    put_le(out, (uint64_t)later(0, earlier(ms, PLAN_TIME_MAX_MS)), 6);
}

void input_begin_rows(struct buffer *out, uint32_t shape, struct input_origin origin)
{
    bool has_identity = origin.topic.p && origin.identity.time_ms > 0;

    put_le(out, origin.topic.p ? INPUT_READINGS : INPUT_ROWS, 1);
    put_le(out, shape, 4);
    put_le(out, origin.depth, 1);
    put_le(out, (origin.is_from_site ? ORIGIN_IS_SITE : 0u) | (has_identity ? ORIGIN_HAS_IDENTITY : 0u), 1);
    put_time(out, origin.arrived_ms);
    if (!origin.topic.p)
        return;
    put_time(out, origin.received_ms);
    put_le_view(out, (struct view){ origin.topic.p, min_size(origin.topic.len, UINT16_MAX) }, 2);
    if (origin.is_from_site)
        put_le(out, origin.site, 8);
    if (has_identity) {
        put_le(out, origin.identity.time_ms, 6);
        put_le(out, origin.identity.n, 8);
    }
}

bool input_add_row(struct buffer *out, unsigned side_and_flags, int64_t time_ms, const struct value *inputs)
{
    size_t at;

    put_le(out, side_and_flags, 1);
    put_time(out, time_ms);
    at = buffer_len(out);
    put_le(out, 0, 4);
    if (!record_put(out, VIEW(""), inputs))
        return false;
    (void)le_put((uint8_t *)out->data + out->start + at, buffer_len(out) - at - 4, 4);
    return true;
}

void input_begin_tick(struct buffer *out, uint32_t shape, const struct input_tick *tick)
{
    put_le(out, tick->is_for_0_3 ? INPUT_TICK : INPUT_DEVICE_TICK, 1);
    put_le(out, shape, 4);
    put_time(out, tick->reached_ms);
    put_time(out, tick->running_since_ms);
    put_le(out, (uint64_t)tick->late_ms, 4);
    put_le(out, tick->max_bytes, 8);
    put_le(out, tick->lacks, 2);
    if (!tick->is_for_0_3)
        put_le(out, tick->follows_sole_site ? 2 : tick->has_device_clocks, 1);
}

void input_add_site(struct buffer *out, uint64_t site, enum site_wait wait)
{
    put_le(out, site, 8);
    put_le(out, wait, 1);
}

void input_put_site(struct buffer *out, uint64_t site, int64_t until_ms, bool is_current)
{
    put_le(out, INPUT_SITE, 1);
    put_le(out, site, 8);
    put_time(out, until_ms);
    put_le(out, is_current, 1);
}

void input_add_waited(struct buffer *out, uint64_t site, uint64_t duration_ms)
{
    if (buffer_len(out) == 0)
        put_le(out, INPUT_WAITED, 1);
    put_le(out, site, 8);
    put_le(out, duration_ms, 6);
}

void input_put_gap(struct buffer *out, int64_t from_ms, int64_t to_ms, unsigned lacks)
{
    put_le(out, INPUT_GAP, 1);
    put_time(out, from_ms);
    put_time(out, to_ms);
    put_le(out, lacks, 2);
}

/* Release 0.3.0 ignores the last field. */
void input_put_site_gap(struct buffer *out, uint64_t site, int64_t from_ms, int64_t to_ms)
{
    input_put_gap(out, from_ms, to_ms, LACK_SITE_DROPPED);
    put_le(out, site, 8);
}

void input_put_pause(struct buffer *out, int64_t from_ms)
{
    put_le(out, INPUT_PAUSE, 1);
    put_time(out, from_ms);
}
