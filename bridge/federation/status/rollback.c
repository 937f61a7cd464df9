/* rollback.c - see rollback.h. */
#include "bridge/federation/status/rollback.h"

#include "bridge/federation/peer.h"
#include "broker/core/broker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/store/node_state.h"
#include "broker/store/store_origin.h"
#include "cluster/tables/tables.h"

enum { TIME_BYTES = 6 };

static atomic_ullong copied_ms; /* of this node's store */

static uint64_t stored_rollback_ms(void)
{
    struct buffer value = { 0 };
    uint64_t      rollback_ms = 0;

    if (tables_get(fed.broker->state->tables, TABLES_FEDERATION, FED_ROLLBACK_ROW, &value) &&
        buffer_len(&value) >= TIME_BYTES)
        rollback_ms = le_get((const uint8_t *)buffer_view(&value).p, TIME_BYTES);
    buffer_fini(&value);
    return rollback_ms;
}

void fed_rollback_start(const struct broker *b)
{
    atomic_store(&copied_ms, store_origin_check(b->data_dir));
}

void fed_rollback_tick(struct worker *w)
{
    uint64_t own_ms = atomic_load(&copied_ms);
    uint8_t  value[TIME_BYTES];

    if (own_ms == 0 || own_ms <= stored_rollback_ms())
        return;
    (void)le_put(value, own_ms, TIME_BYTES);
    fed_row_put(w, FED_ROLLBACK_ROW, (struct view){ (const char *)value, sizeof(value) });
}

enum status fed_rollback_note_import(struct broker *b)
{
    uint8_t value[TIME_BYTES];

    (void)le_put(value, store_clock_ms(), TIME_BYTES);
    return tables_put_wait(b->state->tables, TABLES_FEDERATION, FED_ROLLBACK_ROW,
                           (struct view){ (const char *)value, sizeof(value) });
}

uint64_t fed_rollback_ms(void)
{
    return max_u64(atomic_load(&copied_ms), stored_rollback_ms());
}
