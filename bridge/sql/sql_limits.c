/*
 * sql_limits.c - bounds on the CPU time of an evaluation, and on the depth and size of the values that it builds.
 *
 * The memory limit of an evaluation bounds neither. Values share their parts, so "[a, a] AS a" doubles the size of a
 * with 48 bytes, and comparing or encoding a value takes stack for each level and time for each shared part.
 */
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/clock.h"

enum {
    ITEM_BYTES = 16,                  /* charged for each item; less than it takes unshared, so decoded input always passes */
    RESULT_BYTES = 4 * 1024,          /* a row of about 50 columns */
    RESULTS_PER_MS = 8,
    ALLOWED_RESULTS_MAX = 16 * 1024,  /* more readings than a packet of 1 MB holds */
    EXTRA_BYTES = 16 * 1024 * 1024,    /* for sharing, beyond the memory limit of the evaluation */
};

/* The thread's clock takes a system call, and cannot advance further than the monotonic one. */
bool run_check_clock(struct eval *e)
{
    struct run *run = run_of(e);
    uint64_t    before_ms = run->checked_ms, now_ms;

    run->checked_ms = clock_monotonic_ms();
    if (run->until_ms != 0 && run->checked_ms == before_ms)
        return true;
    now_ms = clock_thread_ms();
    if (run->until_ms == 0)
        run->until_ms = now_ms + SQL_CPU_MS;
    if (now_ms <= run->until_ms)
        return true;
    e->status = ST_LIMIT;
    return eval_fail(e, "takes more than %d ms", SQL_CPU_MS);
}

bool run_check_clock_if_due(struct eval *e)
{
    struct run *run = run_of(e);

    if (run->checked_ms == 0)
        run->checked_ms = clock_monotonic_ms();
    return run->checked_ms == clock_monotonic_ms() || run_check_clock(e);
}

/* A row is much larger than the item that it is made of, so the size of the payload is no measure for a batch. */
void run_allow_for_result(struct eval *e, size_t number, size_t spent_before)
{
    struct run *run = run_of(e);

    if (number > ALLOWED_RESULTS_MAX)
        return;
    e->spent -= min_size(e->spent - min_size(e->spent, spent_before), RESULT_BYTES);
    if (run->until_ms != 0 && number % RESULTS_PER_MS == 0)
        run->until_ms++;
}

bool value_fail_too_deep(struct eval *e)
{
    e->status = ST_LIMIT;
    return eval_fail(e, "a value is nested deeper than %d", SQL_VALUE_DEPTH);
}

static bool charge_bytes(struct eval *e, size_t bytes, size_t *left_bytes)
{
    if (bytes <= *left_bytes) {
        *left_bytes -= bytes;
        return true;
    }
    e->status = ST_LIMIT;
    return eval_fail(e, "a value is larger than %zu bytes", e->allowed + EXTRA_BYTES);
}

static bool charge_value(struct eval *e, const struct value *v, unsigned depth, size_t *left_bytes)
{
    bool is_map = v->type == VALUE_MAP;

    if (v->type == VALUE_STRING)
        return charge_bytes(e, v->string.len, left_bytes);
    if (!is_map && v->type != VALUE_LIST)
        return !value_is_long(v) || charge_bytes(e, v->digit_count, left_bytes);
    if (depth == SQL_VALUE_DEPTH)
        return value_fail_too_deep(e);
    for (size_t i = 0; i < v->count; i++) {
        size_t bytes = ITEM_BYTES;

        if (is_map)
            bytes += v->members[i].key.len;
        if (!charge_bytes(e, bytes, left_bytes) ||
            !charge_value(e, is_map ? &v->members[i].value : &v->items[i], depth + 1, left_bytes))
            return false;
    }
    return true;
}

bool value_check_limits(struct eval *e, const struct value *v)
{
    size_t left_bytes = e->allowed + EXTRA_BYTES;

    return v->type < VALUE_LIST || charge_value(e, v, 0, &left_bytes);
}
