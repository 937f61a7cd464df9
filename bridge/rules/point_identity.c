/* point_identity.c - see point_identity.h. */
#include "bridge/rules/point_identity.h"

#include "bridge/rules/rule_event.h"
#include "bridge/sql/record.h"
#include "broker/lib/base/text/hex.h"
#include "broker/lib/mqtt/message_stamp.h"

static constexpr uint64_t NANOSECONDS_PER_MS = 1'000'000;
static constexpr uint64_t OWN_TIME_BIT = UINT64_C(1) << 63;
static constexpr uint64_t POINT_BIT = UINT64_C(1) << 62;    /* other identities are below it */
/* No divisor of a million, so all rows differ; and more than the messages of a worker in one millisecond. */
static constexpr uint64_t ROW_STRIDE = 1009;

/* An ID is a time in microseconds and a nonce. One of them counts up, so the messages of a worker get distinct, rising digits. */
static uint64_t number_of_id(struct view id)
{
    uint64_t halves[2] = { 0, 0 };

    for (size_t i = 0; i < min_size(id.len, 32); i++)
        halves[i / 16] = halves[i / 16] << 4 | ((unsigned)hex_digit_value(id.p[i]) & 15);
    return halves[0] % 1000 + halves[1] % NANOSECONDS_PER_MS;
}

bool point_identity_of(const struct action_call *call, uint64_t *time_ms, uint64_t *n)
{
    struct rule_event *event = call->event;
    struct value       id, timestamp;
    uint64_t           number;
    bool               is_in_stream = event->type == EVENT_MESSAGE_PUBLISH && event->identity.time_ms != 0;

    if (!rule_event_column(call->eval, event, VIEW("id"), &id) ||
        !rule_event_column(call->eval, event, VIEW("timestamp"), &timestamp))
        return false;
    assert(timestamp.type == VALUE_INT);    /* every event has this column */
    if (id.type == VALUE_STRING)
        number = number_of_id(id.string) + ROW_STRIDE * (event->results - 1);
    else
        number = message_stamp_new(0).nonce;
    *time_ms = is_in_stream ? event->identity.time_ms : (uint64_t)timestamp.number;    /* the same in a replay */
    *n = (sql_has_own_time(call->sql) ? OWN_TIME_BIT : 0) | POINT_BIT | number % NANOSECONDS_PER_MS;
    return true;
}

struct point_time point_time_of(struct view record, uint64_t queued_ms, uint64_t queue_number)
{
    uint64_t time_ms, n;

    if (record.len == 0 || !record_identity(record, &time_ms, &n) || !(n & POINT_BIT))
        return (struct point_time){ queued_ms, (uint32_t)(queue_number % NANOSECONDS_PER_MS), true };
    return (struct point_time){ time_ms, (uint32_t)(n % POINT_BIT % NANOSECONDS_PER_MS), (n & OWN_TIME_BIT) != 0 };
}
