/* withheld_commands.c - see withheld_commands.h. */
#include "bridge/federation/withheld_commands.h"

#include "bridge/federation/peer.h"
#include "bridge/queue/sink.h"
#include "bridge/sql/record.h"
#include "broker/core/durable/progress_fence.h"
#include "broker/core/session/session.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/utf8.h"
#include "storage/shard/placement.h"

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

static void keep_part(struct session *s, const struct message *m, size_t offset)
{
    struct view          part = { message_payload(m).p + offset, min_size(m->payload_len - offset, PART_BYTES) };
    struct buffer        encoded = { 0 }, record = { 0 };
    struct queue_failure letter = { .reason = VIEW("withheld after a restore, because it may have run since the backup") };

    if (utf8_valid(part, false)) {
        put_record(&record, session_client_id(s), m, offset, part, "plain");
    } else {
        base64_write(part, &encoded);
        put_record(&record, session_client_id(s), m, offset, buffer_view(&encoded), "base64");
    }
    letter.first_ms = letter.last_ms = clock_unix_ms();
    letter.record = buffer_view(&record);
    sink_take_aside(s->worker, sink_of(VIEW(RESTORED_COMMANDS_QUEUE)), &letter);
    buffer_fini(&encoded);
    buffer_fini(&record);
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
    for (size_t offset = 0; offset == 0 || offset < m->payload_len; offset += PART_BYTES)
        keep_part(s, m, offset);
    if (packet_id)
        outbox_set_origin(0, 0);
    progress_fence_close(s->worker, fence);
    return true;
}
