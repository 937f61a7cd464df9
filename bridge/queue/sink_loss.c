/* sink_loss.c - see sink_loss.h. The counters rise last, so that a counted loss already has its record. */
#include "bridge/queue/sink_loss.h"

#include "bridge/queue/sink.h"
#include "broker/core/receipts/parts_stream.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/loss/message_loss.h"

void sink_report_loss(struct sink *s, enum sink_loss why, uint64_t count)
{
    const struct {
        const char    *reason;
        atomic_ullong *counter;
    } losses[] = {
        [SINK_LOSS_DISABLED] = { "action_disabled", &s->dropped_resource_stopped },
        [SINK_LOSS_NOT_FOUND] = { "action_not_found", &s->dropped_resource_not_found },
        [SINK_LOSS_TOO_LARGE] = { "too_large", &s->dropped_other },
        [SINK_LOSS_NEWEST] = { "queue_full", &s->dropped_queue_full },
        [SINK_LOSS_OLDEST] = { "queue_full", &s->dropped_queue_full },
        [SINK_LOSS_EXPIRED] = { "expired", &s->dropped_expired },
        [SINK_LOSS_EVENT] = { "no_room_for_events", &s->dropped_queue_full },
    };

    assert(why < ARRAY_LEN(losses));
    if (count > 0 && !s->is_rule_input)
        log_drop(why == SINK_LOSS_OLDEST || why == SINK_LOSS_EXPIRED,
                 REFUSAL_AT(ACTION, NO_COUNTER, .count = count, .reason = losses[why].reason,
                            .client_id = view_of(s->id), .is_quiet = why <= SINK_LOSS_NEWEST),
                 "action_records_dropped action=%s count=%llu reason=%s", s->id, (unsigned long long)count,
                 losses[why].reason);
    if (count > 0 && (why == SINK_LOSS_OLDEST || why == SINK_LOSS_EXPIRED))
        parts_stream_note_drop(sinks_broker(), s->id);
    sink_count(&s->dropped, count);
    sink_count(losses[why].counter, count);
}

void sink_report_refusal(struct sink *s, uint64_t n, unsigned attempts, const char *error)
{
    log_refusal(REFUSAL_AT(ACTION, NO_COUNTER, .reason = "refused_by_target", .client_id = view_of(s->id)),
                "action_record_refused action=%s record=%llu attempts=%u reason=\"%s\"", s->id, (unsigned long long)n,
                attempts, error);
    sink_count(&s->failed, 1);
    sink_count(&s->retried_failed, attempts > 1);
}
