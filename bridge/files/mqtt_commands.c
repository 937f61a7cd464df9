/* mqtt_commands.c - see mqtt_commands.h. */
#include "bridge/files/mqtt_commands.h"

#include <stdlib.h>

#include "auth/authorize.h"
#include "bridge/files/metadata.h"
#include "bridge/files/transfer.h"
#include "broker/core/protocol/ack_queue.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/lib/base/decimal.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/lib/mqtt/utf8.h"

#define SYNC_PREFIX     "$file/"
#define ASYNC_PREFIX    "$file-async/"
#define RESPONSE_PREFIX "$file-response/"

enum { QUEUED_MAX = 4 * MIB, LEVELS_MAX = 5 };

struct client_command {
    struct ft_command   command;
    struct worker      *worker;
    struct pending_ack *ack; /* NULL: it has been sent */
    uint16_t            packet_id;
    bool                is_async;
    bool                pauses; /* its connection is not read until it is done */
    struct view         topic, response_topic, response_props;
    size_t              bytes;
    char                data[];
};

static atomic_size_t queued_bytes; /* of all clients of this node */

/* ---- the topic ---- */

/* Returns the number of levels, or LEVELS_MAX if there are more. */
static unsigned split_levels(struct view topic, struct view levels[LEVELS_MAX])
{
    unsigned count = 0;

    for (bool has_more = true; has_more && count < LEVELS_MAX; count++) {
        levels[count] = (struct view){ topic.p, view_find(topic, '/') };
        has_more = levels[count].len < topic.len;
        topic = view_skip(topic, levels[count].len + has_more);
    }
    return count;
}

/* NUMBER[/CHECKSUM] */
static bool parse_arguments(struct ft_command *c, const struct view *levels, unsigned count)
{
    if (!decimal_read(levels[0], 18, &c->number))
        return c->kind == FT_FIN
                   ? ft_fail(&c->error, "invalid_size", "the size must be a decimal number of bytes")
                   : ft_fail(&c->error, "invalid_offset", "expected init, fin, abort or a decimal offset");
    c->has_checksum = count == 2;
    return count == 1 || ft_hex_read(levels[1], &c->checksum, sizeof(c->checksum)) ||
           ft_fail(&c->error, "invalid_checksum", "the checksum must be a SHA-256 in 64 hexadecimal digits");
}

/* `rest` follows the prefix. */
static bool parse_command(struct ft_command *c, struct view rest)
{
    struct view levels[LEVELS_MAX] = { { NULL, 0 } };
    unsigned    count = split_levels(rest, levels);

    c->origin.file_id = levels[0];
    if (levels[0].len == 0 || levels[0].len > FT_ID_MAX || !utf8_valid(levels[0], false))
        return ft_fail(&c->error, "invalid_fileid", "the file ID must be 1 to %d bytes of UTF-8", FT_ID_MAX);
    if (c->origin.client_id.len == 0 || c->origin.client_id.len > FT_ID_MAX || !utf8_valid(c->origin.client_id, false))
        return ft_fail(&c->error, "invalid_clientid", "the client ID must be 1 to %d bytes of UTF-8", FT_ID_MAX);
    c->kind = view_eq_str(levels[1], "init")    ? FT_INIT
              : view_eq_str(levels[1], "abort") ? FT_ABORT
              : view_eq_str(levels[1], "fin")   ? FT_FIN
                                                : FT_SEGMENT;
    if (c->kind == FT_SEGMENT && (count == 2 || count == 3))
        return parse_arguments(c, levels + 1, count - 1);
    if (c->kind == FT_FIN && (count == 3 || count == 4))
        return parse_arguments(c, levels + 2, count - 2);
    return ((c->kind == FT_INIT || c->kind == FT_ABORT) && count == 2) ||
           ft_fail(&c->error, "invalid_file_command",
                   "expected ID/init, ID/OFFSET[/CHECKSUM], ID/fin/SIZE[/CHECKSUM] or ID/abort");
}

/* ---- the result ---- */

static void publish_response(struct worker *w, const struct client_command *cc)
{
    const struct ft_command *c = &cc->command;
    json_t *response = json_pack("{s:s, s:s%, s:i, s:i, s:s, s:s*}", "vsn", "0.1", "topic", cc->topic.p, cc->topic.len, "packet_id",
                                 cc->packet_id, "reason_code", c->is_ok ? RC_SUCCESS : RC_UNSPECIFIED_ERROR, "reason_description",
                                 c->is_ok ? "success" : c->error.code, "detail", c->is_ok ? NULL : c->error.text);
    char   *text = json_dumps(response, JSON_COMPACT);
    /* A client need not subscribe to its responses. `matched` keeps one without subscribers from counting as dropped. */
    struct publish_request r = {
        .parts = { .topic = cc->response_topic, .payload = view_of(text), .props = cc->response_props, .qos = 1, .now_ms = w->now_ms },
        .matched = true,
    };

    if (text && topic_name_valid(cc->response_topic))
        (void)publish_imported(w, &r);
    free(text);
    json_decref(response);
}

/* MQTT 3 has no PUBACK that refuses, and the client of $file/ would take the one it has for success. */
static void acknowledge(struct client_command *cc, bool is_unanswered)
{
    struct connection *connection = cc->ack->connection;
    bool               closes = connection && !cc->command.is_ok && !cc->is_async && connection->version != MQTT_5_0;

    if (connection && cc->pauses)
        connection_disk_has_room(connection);
    if (is_unanswered || closes)
        ack_abandon(cc->ack);
    else
        ack_answer(cc->ack, cc->command.is_ok ? RC_SUCCESS : RC_UNSPECIFIED_ERROR);
    if (closes && !is_unanswered) {
        connection_note_fatal_publish(connection, cc->topic, "file_transfer_failed");
        connection_close(connection, RC_UNSPECIFIED_ERROR, "file_transfer_failed");
    }
}

/* A node that stops leaves the command unacknowledged, so that the client sends it again. */
static void report_result(struct worker *w, void *arg)
{
    struct client_command   *cc = arg;
    const struct ft_command *c = &cc->command;
    bool                     is_unanswered = !c->is_ok && strcmp(c->error.code, FT_STOPPING) == 0;

    if (!c->is_ok && !is_unanswered)
        log_limited(LOG_WARN, NULL, "file_command_failed clientid=\"%.*s\" topic=\"%.*s\" reason=%s detail=\"%s\"",
                    VIEW_ARG(c->origin.client_id), VIEW_ARG(cc->topic), c->error.code, c->error.text);
    if (!w->stopping && (!is_unanswered || !cc->ack))
        publish_response(w, cc);
    if (cc->ack)
        acknowledge(cc, is_unanswered);
    (void)atomic_fetch_sub(&queued_bytes, cc->bytes);
    free(cc);
}

static void on_done(struct ft_command *c)
{
    struct client_command *cc = CONTAINER_OF(c, struct client_command, command);

    worker_call(cc->worker, report_result, cc);
}

/* ---- the command ---- */

static struct property find_property(struct view props, enum property_id id)
{
    struct property p;

    while (props_next(&props, &p)) {
        if (p.id == id)
            return p;
    }
    return (struct property){ .id = 0 };
}

/* The broker publishes the response, so a Response Topic must not take a client where it may not publish. */
static struct view choose_response_topic(struct worker *w, const struct publish_request *r)
{
    struct view own = arena_printf(&w->arena, RESPONSE_PREFIX "%.*s", VIEW_ARG(r->client->client_id));
    struct view wanted = find_property(r->parts.props, PROP_RESPONSE_TOPIC).value;

    if (wanted.len == 0 || view_eq(wanted, own))
        return own;
    if (auth_review_locally(r->client, &(struct auth_access){ AUTH_PUBLISH, wanted, 1, false, w->now_ms, &w->mailbox }) == REVIEW_ALLOWED)
        return wanted;
    log_limited(LOG_WARN, client_info_log(r->client), "file_response_topic_refused topic=\"%.*s\"", VIEW_ARG(wanted));
    return own;
}

static struct view keep_bytes(char **at, struct view bytes)
{
    struct view copy = { *at, bytes.len };

    if (bytes.len > 0)
        memcpy(*at, bytes.p, bytes.len);
    *at += bytes.len;
    return copy;
}

static struct client_command *command_new(struct worker *w, const struct publish_request *r)
{
    struct view response_topic = publish_mounted(w, r->mountpoint, choose_response_topic(w, r));
    struct view props = find_property(r->parts.props, PROP_CORRELATION_DATA).encoded;
    size_t      bytes = sizeof(struct client_command) + r->parts.topic.len + response_topic.len + props.len +
                   r->client->client_id.len + r->parts.payload.len;
    struct client_command *cc = mem_alloc(bytes);
    char                  *at = cc->data;

    *cc = (struct client_command){
        .command = { .connection = (uintptr_t)r->client ^
                                   hash_mix(client_info_connected_ms(r->client), UINT64_C(0x9e3779b97f4a7c15)),
                     .done = on_done },
        .worker = w,
        .packet_id = r->packet_id,
        .is_async = view_starts_with(r->parts.topic, VIEW(ASYNC_PREFIX)),
        .bytes = bytes,
    };
    cc->topic = keep_bytes(&at, r->parts.topic);
    cc->response_topic = keep_bytes(&at, response_topic);
    cc->response_props = keep_bytes(&at, props);
    cc->command.origin.client_id = keep_bytes(&at, r->client->client_id);
    cc->command.payload = keep_bytes(&at, r->parts.payload);
    return cc;
}

static void take_command(struct worker *w, struct publish_request *r)
{
    struct connection     *connection = r->session->connection;
    struct client_command *cc = command_new(w, r);
    struct ft_command     *c = &cc->command;
    bool                   is_valid = parse_command(c, view_skip(cc->topic, view_find(cc->topic, '/') + 1));

    r->handled = r->matched = true;
    cc->pauses = atomic_fetch_add(&queued_bytes, cc->bytes) + cc->bytes > QUEUED_MAX;
    r->deferred = !is_valid || !cc->is_async || c->kind != FT_FIN || cc->pauses;
    if (r->deferred) {
        cc->ack = ack_defer(connection, PACKET_PUBACK, r->packet_id);
        cc->ack->has_own_timeout = true;
    }
    if (cc->pauses)
        connection_await_disk(connection);
    if (!is_valid) {
        ft_refuse(c);
        return;
    }
    c->transfer = ft_transfer_id_of(&c->origin, 0);
    ft_submit(c, w->conf);
}

static bool refuse_publish(struct publish_request *r)
{
    metric_inc(METRIC_FILE_TRANSFER_COMMANDS_FAILED);
    r->note =
        drop_note("file_transfer_needs_a_client_at_qos_1", r->parts.topic, "publish_refused reason=%s topic=\"%.*s\"",
                  "file_transfer_needs_a_client_at_qos_1", VIEW_ARG(r->parts.topic));
    if (r->client_qos == 2 && r->session && r->session->connection && r->session->connection->version != MQTT_5_0)
        r->disconnect = "file_transfer_failed";
    return publish_refuse(r, DROPPED_MALFORMED, RC_IMPLEMENTATION_SPECIFIC_ERROR);
}

static bool on_arriving(struct worker *w, struct publish_request *r)
{
    struct view topic = r->parts.topic;

    if (LIKELY(topic.p[0] != '$') || !w->conf->file_transfer.enable ||
        (!view_starts_with(topic, VIEW(SYNC_PREFIX)) && !view_starts_with(topic, VIEW(ASYNC_PREFIX))))
        return true;
    if (!r->session || !r->session->connection || !r->packet_id || r->client_qos != 1)
        return refuse_publish(r);
    take_command(w, r);
    return false;
}

void ft_mqtt_add_hooks(void)
{
    hook_add_message_arriving(on_arriving);
}
