/* withheld_commands.c - see withheld_commands.h. */
#include "bridge/federation/lanes/withheld_commands.h"

#include "bridge/federation/connection/session.h"
#include "bridge/federation/peer.h"
#include "bridge/federation/status/rollback.h"
#include "bridge/queue/sink.h"
#include "bridge/sql/record.h"
#include "broker/core/broker.h"
#include "broker/core/durable/progress_fence.h"
#include "broker/core/hook.h"
#include "broker/core/session/session.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/text/log_refusals.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/utf8.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"
#include "storage/shard/placement.h"

#define ROW_KEY VIEW("z") /* the time of the cluster's last restore */

#define RESTORED_REASON "withheld after a restore, because it may have run since the backup"

enum { TIME_BYTES = 6 };
enum { PART_BYTES = 256 * KIB }; /* a dead letter must fit into one log entry */

static bool is_link(uint64_t publisher)
{
    FED_EACH_PEER(p)
    {
        if (p->id == publisher)
            return p->role == FED_LINK;
    }
    return false;
}

static void put_record(struct buffer *out, struct view client_id, const struct message *m, size_t offset,
                       struct view payload, const char *encoding)
{
    struct member members[] = {
        { VIEW("clientid"), value_string(client_id) },
        { VIEW("topic"), value_string(message_topic(m)) },
        { VIEW("publish_received_at"), value_int((int64_t)message_published_unix_ms(m)) },
        { VIEW("payload"), value_string(payload) },
        { VIEW("payload_encoding"), value_string(view_of(encoding)) },
        { VIEW("payload_offset"), value_int((int64_t)offset) },
        { VIEW("payload_size"), value_int(m->payload_len) },
    };
    struct value map = { .type = VALUE_MAP, .members = members, .count = ARRAY_LEN(members) };
    UNUSED bool  fits = record_put(out, client_id, &map);

    assert(fits);
}

static void keep_part(struct worker *w, struct view client_id, const struct message *m, size_t offset,
                      const char *reason)
{
    struct view          part = { message_payload(m).p + offset, min_size(m->payload_len - offset, PART_BYTES) };
    struct buffer        encoded = { 0 }, record = { 0 };
    struct queue_failure letter = { .reason = view_of(reason) };

    if (utf8_valid(part, false)) {
        put_record(&record, client_id, m, offset, part, "plain");
    } else {
        base64_write(part, &encoded);
        put_record(&record, client_id, m, offset, buffer_view(&encoded), "base64");
    }
    letter.first_ms = letter.last_ms = clock_unix_ms();
    letter.record = buffer_view(&record);
    sink_take_aside(w, sink_of(VIEW(RESTORED_COMMANDS_QUEUE)), &letter);
    buffer_fini(&encoded);
    buffer_fini(&record);
}

static void keep_command(struct worker *w, struct view client_id, const struct message *m, const char *reason)
{
    for (size_t offset = 0; offset == 0 || offset < m->payload_len; offset += PART_BYTES)
        keep_part(w, client_id, m, offset, reason);
}

/* A command in flight comes here at every load of its session until the client answers. Its origin makes the queue take it once. */
bool fed_withheld_keep(struct session *s, const struct message *m, uint16_t packet_id)
{
    struct progress_fence fence; /* after a crash, the command is in its session or in the dead letters */

    if (!is_link(m->publisher))
        return false;
    fence = progress_fence_open(s->worker);
    if (packet_id)
        outbox_set_origin(hash_mix(stable_hash(session_client_id(s)), message_stored_ms(m) << 16 | packet_id) | 1, 1);
    keep_command(s->worker, session_client_id(s), m, RESTORED_REASON);
    if (packet_id)
        outbox_set_origin(0, 0);
    progress_fence_close(s->worker, fence);
    return true;
}

/* ---- both sides were restored ---- */

static uint64_t stored_restore_ms(void)
{
    struct buffer value = { 0 };
    uint64_t      restored_ms = 0;

    if (tables_get(fed.broker->state->tables, TABLES_FEDERATION, ROW_KEY, &value) && buffer_len(&value) >= TIME_BYTES)
        restored_ms = le_get((const uint8_t *)buffer_view(&value).p, TIME_BYTES);
    buffer_fini(&value);
    return restored_ms;
}

void fed_withheld_tick(struct worker *w)
{
    uint64_t restored_ms = restored_commands_cluster_started_ms();
    uint8_t  value[TIME_BYTES];

    if (restored_ms == 0 || restored_ms <= stored_restore_ms())
        return;
    (void)le_put(value, restored_ms, TIME_BYTES);
    fed_row_put(w, ROW_KEY, (struct view){ (const char *)value, sizeof(value) });
}

/* In ms since 1970 by the clock as it is now; 0: never. */
static uint64_t rollback_unix_ms(void)
{
    uint64_t stored_ms = fed_rollback_ms();
    int64_t  unix_ms = (int64_t)stored_ms + store_clock_offset_ms() - (int64_t)store_clock_downtime_ms(stored_ms);

    return stored_ms && unix_ms > 0 ? (uint64_t)unix_ms : 0;
}

void fed_withheld_announce_restore(struct fed_session *s)
{
    int64_t  own_ms = restored_commands_started_unix_ms();
    uint64_t restored_ms = max_u64(restored_commands_cluster_started_ms(), stored_restore_ms());
    uint8_t  body[2 * TIME_BYTES];

    if (own_ms > 0)
        restored_ms = (uint64_t)own_ms;
    if (s->peer->role == FED_LINK)
        restored_ms = max_u64(restored_ms, rollback_unix_ms());
    /* A disk image has no marker. */
    if (restored_ms == 0 && s->peer->role == FED_SITE && s->link.progress.notes.restored & LANES_RESTORED_HERE)
        restored_ms = store_clock_to_unix_ms(fed.started_ms);
    if (restored_ms == 0 || !fed_link_can(&s->link, fed_frame_needs(FED_RESTORED)))
        return;
    (void)le_put(body, restored_ms, TIME_BYTES);
    (void)le_put(body + TIME_BYTES, clock_unix_ms(), TIME_BYTES);
    fed_link_send(&s->link, &(struct fed_frame){ .type = FED_RESTORED, .bytes = { (const char *)body, sizeof(body) } });
}

/* The time of this broker's restore is converted to the peer's clock, so the two clocks need not agree. */
void fed_withheld_note_restore(struct fed_session *s, struct view body)
{
    struct cursor c = cursor_of(body);
    uint64_t      peer_restored_ms = read_le(&c, TIME_BYTES);
    int64_t       ahead_ms = (int64_t)read_le(&c, TIME_BYTES) - (int64_t)clock_unix_ms();
    int64_t       own_ms = restored_commands_started_unix_ms();

    if (cursor_failed(&c)) {
        fed_link_fail(&s->link, "frame has the wrong length");
        return;
    }
    fed_progress_note_restore(s, (int64_t)peer_restored_ms - ahead_ms);
    if (s->peer->role == FED_SITE)
        return;
    s->peer_restored_ms = peer_restored_ms;
    s->peer_ahead_ms = ahead_ms > 0 ? (uint64_t)ahead_ms : 0;
    if (own_ms != 0 && own_ms + ahead_ms > 0)
        s->withhold_before_ms = min_u64(peer_restored_ms, (uint64_t)(own_ms + ahead_ms));
}

static bool is_command(const struct message_parts *parts)
{
    return parts->qos == 2 && !(parts->flags & MESSAGE_RETAIN);
}

bool fed_withheld_take(struct worker *w, const struct message_parts *parts)
{
    struct message *m;

    if (!is_command(parts))
        return false;
    m = message_new(parts);
    keep_command(w, VIEW(""), m, RESTORED_REASON);
    log_refusal(REFUSAL_AT(DELIVERY, METRIC_DELIVERY_DROPPED_FEDERATION, .reason = "restored", .topic = parts->topic),
                "message_dropped reason=restored topic=\"%.*s\"", VIEW_ARG(parts->topic));
    hook_offline_delivery_dropped(w, VIEW(""), VIEW_NONE, m, "restored");
    message_unref(m);
    return true;
}

/* ---- a new gateway ---- */

void fed_withheld_keep_unreceived(struct worker *w, const struct message_parts *parts)
{
    struct message *m;

    if (!is_command(parts))
        return;
    m = message_new(parts);
    keep_command(w, VIEW(""), m, "it had waited for this new gateway, and arrived before any client had subscribed");
    message_unref(m);
}
