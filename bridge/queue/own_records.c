/* own_records.c - see own_records.h. */
#include "bridge/queue/own_records.h"

#include "bridge/queue/shipment.h"
#include "bridge/queue/sink_loss.h"
#include "bridge/sql/record.h"
#include "broker/lib/base/little_endian.h"

enum { RESERVE_BYTES_MAX = 4 * MIB }; /* for one action */

void own_records_expect(struct sink *s)
{
    atomic_store(&s->has_own_records, true);
}

/* With drop_oldest, the sender keeps the queue within its limits. */
static bool is_at_limit(const struct sink *s)
{
    return atomic_load(&s->overflow) != SINK_DROP_OLDEST &&
           (atomic_load(&s->queue->waiting) >= atomic_load(&s->max_records) ||
            atomic_load(&s->queue->bytes) >= atomic_load(&s->max_bytes));
}

/* What has been sent uses the reserve no longer. */
static uint64_t reserve_in_use(const struct sink *s)
{
    return min_u64(atomic_load(&s->own_reserve_bytes), atomic_load(&s->queue->bytes));
}

bool own_records_fit(struct sink *s, enum own_record_kind kind)
{
    uint64_t allowed_bytes = kind == OWN_ALARM ? RESERVE_BYTES_MAX : RESERVE_BYTES_MAX / 2;

    assert(s->queue);
    return !is_at_limit(s) && (!sink_local_queue_lacks_disk(s) || reserve_in_use(s) < allowed_bytes);
}

static void ship_record(struct worker *w, struct sink *s, struct view record)
{
    struct cargo *c = cargo_new(s, CARGO_RECORDS, 0);

    c->is_own = true;
    c->count = 1;
    put_le_view(&c->bytes, record, 4);
    cargo_join(w, c);
    shipments_add(w, c);
    if (sink_local_queue_lacks_disk(s))
        sink_count(&s->own_reserve_bytes, record.len);
    else
        atomic_store(&s->own_reserve_bytes, 0);
}

bool own_records_put(struct worker *w, struct sink *s, enum own_record_kind kind, struct view key,
                     const struct value *record)
{
    struct buffer bytes = { 0 };
    bool          is_taken = false;

    own_records_expect(s);
    sink_count(&s->matched, 1);
    if (!atomic_load(&s->in_service)) {
        sink_report_loss(s, atomic_load(&s->is_known) ? SINK_LOSS_DISABLED : SINK_LOSS_NOT_FOUND, 1);
    } else if (!own_records_fit(s, kind)) {
        sink_report_loss(s, SINK_LOSS_NEWEST, 1);
    } else if (!record_put(&bytes, key, record) || buffer_len(&bytes) + 4 > SHIPMENT_BYTES_MAX) {
        sink_report_loss(s, SINK_LOSS_TOO_LARGE, 1);
    } else {
        ship_record(w, s, buffer_view(&bytes));
        sink_count(&s->received, 1);
        is_taken = true;
    }
    buffer_fini(&bytes);
    return is_taken;
}
