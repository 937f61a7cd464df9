/* commands.c - see commands.h. */
#include "bridge/devices/service/commands.h"

#include <math.h>
#include <stdlib.h>

#include "bridge/devices/service/command_log.h"
#include "bridge/devices/service/command_writes.h"
#include "bridge/devices/service/inbox.h"
#include "bridge/devices/service/ownership.h"
#include "bridge/devices/service/process.h"
#include "bridge/devices/service/triggers.h"
#include "bridge/devices/writer_name.h"
#include "broker/core/broker.h"
#include "broker/core/receipts/hold.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/base/thread_pool.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/property.h"
#include "broker/lib/mqtt/utf8.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"

enum {
    ID_MAX = 128,
    PAYLOAD_MAX = 256 * KIB,
    KEPT_OUTPUT_MAX = 4 * KIB,
    AUDITED_VALUE_MAX = 4 * KIB,
    UNDER_WAY_MAX = 10000,
    QUEUED_MAX_MS = 60000, /* at the device or in the inbox, however late its exp is */
    UNDATED_LIFE_MAX_MS = 15 * 60000, /* how far ahead the exp of a command without iat may be */
    CLOCK_SKEW_MAX_MS = 5000, /* how far ahead an iat may be */
};

struct command {
    struct job          job;  /* for the audit log */
    struct table_item   item; /* of `open`, while it is the first with its id and has no recorded result */
    struct command     *next_repeat;
    struct intake      *in; /* NULL: it is from before the start */
    struct conf        *conf;
    json_t             *body;   /* or NULL */
    json_t             *record; /* the "command" of the audit record */
    struct buffer       key;    /* of command_log.h; empty: it has no valid id */
    int64_t             exp_ms, iat_ms; /* 0: none */
    uint64_t            began_ms;
    bool                is_repeat, is_recorded; /* the latter: its row is pending */
    bool                is_answered;
    bool                has_lost_receiver; /* the broker whose rule awaited the answer has ended */
    bool                is_refused; /* by the first check, so its reason does not come from the device */
    enum command_result result;
    char               *detail, *output;
};

static struct {
    struct table        open;
    size_t              count;
    struct thread_pool *auditor;
    bool                has_recovered;
} commands;

static const char *field_of(const struct command *c, const char *name)
{
    const char *text = json_string_value(json_object_get(c->record, name));

    return text ? text : "";
}

static json_t *repaired_string(const char *text)
{
    char   *copy = text ? mem_strdup(text) : NULL;
    json_t *string;

    if (!copy)
        return NULL;
    unicode_repair(copy);
    string = json_string(copy);
    free(copy);
    return string;
}

static void set_result(struct command *c, enum command_result result, const char *detail, struct view output)
{
    free(c->detail);
    free(c->output);
    c->result = result;
    c->detail = mem_strdup(detail ? detail : "");
    c->output = output.len ? mem_strndup(output) : NULL;
}

static bool is_from_inbox(const struct command *c)
{
    return c->in && c->in->row;
}

/* NULL: it is an MQTT message. A client may have any user name. */
static const char *interface_of(const struct command *c)
{
    return json_object_get(c->record, "clientid") ? NULL : writer_interface(view_of(field_of(c, "sender")));
}

static bool is_from_rule(const struct command *c)
{
    return interface_of(c) && view_starts_with(view_of(field_of(c, "sender")), VIEW(WRITER_RULE));
}

static void free_command(struct command *c)
{
    if (is_from_inbox(c))
        inbox_finish(c->in->row, c->is_answered);
    if (c->in)
        intake_free(c->in);
    commands.count--;
    conf_unref(c->conf);
    json_decref(c->body);
    json_decref(c->record);
    buffer_fini(&c->key);
    free(c->detail);
    free(c->output);
    free(c);
}

static struct command *new_command(void)
{
    struct command *c = mem_zalloc(sizeof(*c));

    commands.count++;
    c->conf = conf_ref(service_worker()->conf);
    c->began_ms = clock_monotonic_ms();
    return c;
}

/* ---- the audit log and the answer ---- */

static void write_audit_record(struct job *job)
{
    struct command *c = CONTAINER_OF(job, struct command, job);
    json_t         *command = json_deep_copy(c->record);

    if (c->output && *c->output == '{')
        (void)json_object_update_new(command, json_text_read(view_of(c->output), 0, nullptr));
    (void)json_object_set_new(command, "result", json_string(command_result_name(c->result)));
    (void)json_object_set_new(command, "repeated", json_boolean(c->is_repeat));
    service.audit(c->conf, json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:I, s:s, s:o}", "from", interface_of(c) ? interface_of(c) : "mqtt", "source",
                                     field_of(c, "sender"), "source_ip", field_of(c, "peer_host"), "operation_type",
                                     "devices", "operation_id", "devices command", "operation_result",
                                     c->result == COMMAND_OK ? "success" : "failure", "duration_ms",
                                     (json_int_t)(clock_monotonic_ms() - c->began_ms), "failure",
                                     c->result == COMMAND_OK ? "" : c->detail, "command", command));
}

/* The reasons for the other results would tell every subscriber about the broker's settings and the device's address. */
static bool has_public_reason(const struct command *c)
{
    return c->result != COMMAND_OK && c->result != COMMAND_DENIED && c->result != COMMAND_OFFLINE &&
           (c->result != COMMAND_UNKNOWN || c->is_refused) && *c->detail && strlen(c->detail) <= KIB &&
           utf8_valid(view_of(c->detail), true);
}

/* The writers of writers.h may know every reason. */
static void answer_writer(const struct command *c, struct view json)
{
    json_t *answer = json_text_read(json, 0, NULL);

    if (c->result != COMMAND_OK)
        (void)json_object_set_new(answer, "reason", repaired_string(c->detail));
    if (is_from_inbox(c))
        inbox_send_answer(c->in->row, answer);
    if (c->has_lost_receiver && is_from_rule(c))
        writers_answer_rule(field_of(c, "sender") + strlen(WRITER_RULE), answer);
    if (c->in)
        intake_give_answer(&c->in->receiver, answer);
    else
        json_decref(answer);
}

static void publish_answer(const struct command *c)
{
    const json_t         *id = json_object_get(c->record, "id");
    struct view           correlation = c->in ? intake_correlation_data(c->in) : VIEW_NONE;
    const char           *response_topic = field_of(c, "response_topic");
    struct buffer         json = { 0 }, topic = { 0 }, props = { 0 };
    struct device_message answer = { .qos = 2, .cannot_wait = true };

    buffer_append_view(&json, VIEW("{\"id\":"));
    json_put_value(&json, &(struct tag_value){ .kind = id ? TAG_VALUE_STRING : TAG_VALUE_NONE, .text = json_string_view(id) });
    buffer_printf(&json, ",\"result\":\"%s\"", command_result_name(c->result));
    command_writes_put_members(&json, json_object_get(c->record, "writes"), c->result,
                               view_of(c->output ? c->output : ""));
    buffer_append_view(&json, VIEW("}"));
    if (interface_of(c))
        answer_writer(c, buffer_view(&json));
    buffer_printf(&topic, "%s/cmd_resp", field_of(c, "topic"));
    if (correlation.p)
        props_put_view(&props, PROP_CORRELATION_DATA, correlation);
    if (has_public_reason(c))
        props_put_pair(&props, VIEW("reason"), view_of(c->detail));
    answer.payload = buffer_view(&json);
    answer.topic = buffer_view(&topic);
    if (!service_publish(&answer, buffer_view(&props)))
        metric_inc(METRIC_DEVICES_REFUSED);
    answer.topic = view_of(response_topic);
    if (*response_topic && !view_eq(answer.topic, buffer_view(&topic)) &&
        !service_publish(&answer, buffer_view(&props)))
        metric_inc(METRIC_DEVICES_REFUSED);
    buffer_fini(&json);
    buffer_fini(&topic);
    buffer_fini(&props);
}

static void on_answer_stored(void *command, bool stored)
{
    struct command *c = command;

    c->is_answered = stored || !service.is_closing;
    free_command(c);
}

static void on_audited(struct letter *l, UNUSED void *worker)
{
    struct command *c = CONTAINER_OF(l, struct command, job.letter);
    struct hold    *h;

    if (c->job.expired) /* the workers have ended */
        write_audit_record(&c->job);
    if (service.is_stopped) {
        free_command(c);
        return;
    }
    hold_open(service_worker());
    publish_answer(c);
    h = hold_close(service_worker());
    if (h)
        hold_then(h, on_answer_stored, c);
    else
        on_answer_stored(c, true);
}

static void count_result(const struct command *c)
{
    metric_inc(c->is_repeat                   ? METRIC_DEVICES_COMMANDS_REPEATED
               : c->result == COMMAND_OK      ? METRIC_DEVICES_COMMANDS_OK
               : c->result == COMMAND_DENIED  ? METRIC_DEVICES_COMMANDS_DENIED
               : c->result == COMMAND_UNKNOWN ? METRIC_DEVICES_COMMANDS_UNKNOWN
                                              : METRIC_DEVICES_COMMANDS_FAILED);
    if (c->result != COMMAND_OK && !c->is_repeat)
        log_limited(LOG_WARN, NULL, "device_command_failed device=%s id=\"%s\" sender=\"%s\" result=%s reason=\"%s\"",
                    field_of(c, "device"), field_of(c, "id"), field_of(c, "sender"), command_result_name(c->result),
                    c->detail);
}

static void conclude(struct command *c)
{
    if (c->is_repeat && c->in->is_resent && !is_from_inbox(c)) { /* its first copy gets the answer */
        free_command(c);
        return;
    }
    count_result(c);
    c->job = (struct job){ .letter.open = on_audited, .home = &service_worker()->mailbox, .run = write_audit_record };
    c->job.expired = service.is_stopped;
    if (!commands.auditor && !service.is_stopped)
        commands.auditor = thread_pool_new(
            &(struct thread_pool_options){ .name = "device-audit", .threads = 1, .waiting = 2 * UNDER_WAY_MAX });
    if (!service.is_stopped && thread_pool_post(commands.auditor, &c->job))
        return;
    if (!service.is_stopped)
        metric_inc(METRIC_AUDIT_LEFT_OUT);
    on_audited(&c->job.letter, NULL);
}

static void conclude_with(struct command *c, enum command_result result, const char *detail)
{
    set_result(c, result, detail, VIEW(""));
    conclude(c);
}

/* ---- recording ---- */

/* Whoever takes it next goes by what the command log has then. */
static void return_to_inbox(struct command *c)
{
    table_remove(&commands.open, &c->item);
    for (struct command *next; c; c = next) {
        next = c->next_repeat;
        free_command(c);
    }
}

/* If a single broker could not store the result, the row stays pending, which reads as `unknown`. */
static void on_result_recorded(void *command, enum status st, UNUSED void *worker)
{
    struct command *c = command, *repeat = c->next_repeat;
    struct buffer   output = { 0 };
    enum command_result result = c->result;

    if (st != ST_OK && is_from_inbox(c)) {
        return_to_inbox(c);
        return;
    }
    table_remove(&commands.open, &c->item);
    buffer_append_view(&output, view_of(c->output ? c->output : ""));
    conclude(c);
    for (c = repeat; c; c = repeat) {
        repeat = c->next_repeat;
        set_result(c, result, "the id was used before", buffer_view(&output));
        conclude(c);
    }
    buffer_fini(&output);
}

static void record_result(struct command *c, enum command_result result, const char *detail, struct view output)
{
    struct command_row row = { .result = result, .exp_ms = c->exp_ms };

    set_result(c, result, detail, output);
    row.text = output.len > 0 && output.len <= KEPT_OUTPUT_MAX ? output : VIEW("");
    if (result != COMMAND_OK && result != COMMAND_UNKNOWN) /* a far exp must not keep the row of a refusal for ever */
        row.exp_ms = (int64_t)min_u64((uint64_t)c->exp_ms, clock_unix_ms() + 30 * UINT64_C(86400000));
    if (service.is_stopped)
        on_result_recorded(c, ST_CLOSED, NULL);
    else if (c->is_recorded)
        command_log_settle(buffer_view(&c->key), &row, on_result_recorded, c);
    else
        command_log_begin(buffer_view(&c->key), &row, on_result_recorded, c);
}

static void on_written(void *command, enum command_result result, const char *detail, struct view answer)
{
    struct command *c = command;
    struct buffer   output = { 0 };

    command_writes_put_output(c->body, answer, &output);
    record_result(c, result, detail, buffer_view(&output));
    buffer_fini(&output);
}

/* ---- checks ---- */

static bool is_writer(const struct live_device *d, const struct intake *in)
{
    if (in->is_withheld || d->is_outdated || !intake_has_proved_sender(in))
        return false;
    for (size_t i = 0; i < d->settings->writers.count; i++) {
        if (strcmp(d->settings->writers.items[i], in->sender) == 0)
            return true;
    }
    return false;
}

static const char *why_denied(const struct live_device *d, const struct intake *in)
{
    if (d && d->is_outdated)
        return "the device's settings are wrong, so it takes no commands";
    if (in->is_altered)
        return "a rewrite rule, a transformation or an ExHook server has changed the message, so it has no proved "
               "sender";
    if (in->client_id && !in->is_verified)
        return "the broker has not verified the sender's user name: no authenticator has checked its password or token";
    if (!in->client_id && view_starts_with(view_of(in->sender), VIEW(WRITER_RULE)))
        return "writers must name the rule as rule:ID, and the proved user or the link that has published its message";
    if (!in->client_id && writer_interface(view_of(in->sender)))
        return "writers does not name the caller as api_key:NAME, dashboard:USER or ctl:local";
    return "the sender is not in writers";
}

static enum command_result refuse(const char **detail, enum command_result result, const char *why)
{
    *detail = why;
    return result;
}

/* A backup lacks the ids of later commands. One of those can come again from a queue, where it has kept its time, or from its
 * sender. The limits on iat and exp give the earliest time at which this broker can have accepted it. */
static bool may_predate_restore(const struct command *c)
{
    int64_t restored_ms = command_log_restored_ms();
    int64_t earliest_ms = c->iat_ms ? c->iat_ms - CLOCK_SKEW_MAX_MS : c->exp_ms - UNDATED_LIFE_MAX_MS;

    return restored_ms &&
           (earliest_ms <= restored_ms || (int64_t)message_published_unix_ms(c->in->message) < restored_ms);
}

/* COMMAND_OK: `out` is the request, whose text lies in `raw`. A refusal may have an `output`. */
static enum command_result check_command(const struct command *c, struct live_device *d, struct process_request *out,
                                         struct buffer *raw, const char **detail, struct buffer *output)
{
    int64_t             left_ms = c->exp_ms - (int64_t)clock_unix_ms();
    enum command_result result;

    *out = (struct process_request){ .kind = REQUEST_WRITE, .valid_ms = min_u64((uint64_t)left_ms, QUEUED_MAX_MS) };
    if (c->in->message->flags & MESSAGE_RETAIN)
        return refuse(detail, COMMAND_INVALID, "a command must not be retained");
    if (c->exp_ms == 0)
        return refuse(detail, COMMAND_INVALID, "a command needs exp, in milliseconds since 1970");
    if (is_from_inbox(c) && !c->is_recorded && c->in->due_unix_ms <= (int64_t)clock_unix_ms())
        return refuse(detail, COMMAND_EXPIRED, "no owner of the device took it before its exp, or within a minute");
    if (!d)
        return refuse(detail, COMMAND_OFFLINE, "the device has been removed");
    if (!is_writer(d, c->in))
        return refuse(detail, COMMAND_DENIED, why_denied(d, c->in));
    if (c->in->is_resent) /* its first copy may have been answered without a record */
        return refuse(detail, COMMAND_FAILED, "the first copy of this QoS 2 message was refused or lost; use a new id");
    if (left_ms <= 0)
        return refuse(detail, COMMAND_EXPIRED, "its exp, which counts milliseconds since 1970, has passed");
    if (store_clock_age_is_unknown(1))
        return refuse(detail, COMMAND_FAILED, "the broker's clock has not been set, so exp cannot be checked");
    if (!c->iat_ms && left_ms > UNDATED_LIFE_MAX_MS)
        return refuse(detail, COMMAND_INVALID,
                      "an exp more than 15 minutes ahead needs iat, the time at which the command was made");
    if (c->iat_ms > (int64_t)clock_unix_ms() + CLOCK_SKEW_MAX_MS)
        return refuse(detail, COMMAND_INVALID, "its iat is more than 5 seconds ahead of the broker's clock");
    result = command_writes_check(c->body, d, out, raw, detail, output);
    if (result != COMMAND_OK)
        return result;
    if (may_predate_restore(c))
        return refuse(
            detail, COMMAND_UNKNOWN,
            "the broker was restored from a backup, and may have executed it before; a new command needs a new "
            "id, and an iat more than 5 seconds after the restored broker's first start");
    if (!ownership_is_held(d))
        return refuse(detail, COMMAND_OFFLINE, "this node no longer owns the device");
    if (d->model->state == DEVICE_OFFLINE)
        return refuse(detail, COMMAND_OFFLINE, d->model->detail);
    return COMMAND_OK;
}

/* The record names the node and the epoch. */
static bool has_own_pending_row(const struct command *c)
{
    char              *record = json_dumps(c->record, JSON_COMPACT);
    struct buffer      storage = { 0 };
    struct command_row row;
    bool               is_own =
        command_log_find(buffer_view(&c->key), &storage, &row) && row.is_pending && view_eq_str(row.text, record);

    buffer_fini(&storage);
    free(record);
    return is_own;
}

/* Time has passed since the first check, and the settings may have changed. */
static void on_id_recorded(void *command, enum status st, UNUSED void *worker)
{
    struct command        *c = command;
    struct live_device    *d = service_find(field_of(c, "device"));
    struct process_request request;
    struct buffer          raw = { 0 }, output = { 0 };
    const char            *detail = "its id could not be recorded";
    enum command_result    result = COMMAND_FAILED;

    c->is_recorded = st == ST_OK || (st == ST_EXISTS && has_own_pending_row(c));
    if (!c->is_recorded && st != ST_LIMIT && is_from_inbox(c)) { /* a row that is too large stays so */
        return_to_inbox(c);
        return;
    }
    for (struct command *same = c; same; same = same->next_repeat)
        intake_release(same->in, c->is_recorded);
    if (c->is_recorded && !disk_has_failed())
        result = check_command(c, d, &request, &raw, &detail, &output);
    if (result == COMMAND_OK && is_from_rule(c))
        triggers_note_writes(d, c->body);
    if (result == COMMAND_OK)
        process_ask(d, &request, on_written, c);
    else
        record_result(c, result, detail, buffer_view(&output));
    buffer_fini(&output);
    buffer_fini(&raw);
}

static void open_command(struct command *c)
{
    table_add(&commands.open, &c->item, hash_view(buffer_view(&c->key)));
}

/* A number beyond 64 bits is shown as its digits. */
static json_t *audited_value(const json_t *value, size_t max_bytes)
{
    char   *text = value ? json_text_write(value, JSON_COMPACT | JSON_ENCODE_ANY) : NULL;
    json_t *shown = NULL;

    if (text && strlen(text) > max_bytes)
        shown = json_sprintf("%zu bytes", strlen(text));
    else if (text)
        shown = json_text_read(view_of(text), JSON_DECODE_ANY, NULL);
    free(text);
    return shown;
}

/* A member that the command lacks is left out. */
static void audit_values(struct command *c, size_t list_max_bytes)
{
    (void)json_object_set_new(c->record, "value", audited_value(json_object_get(c->body, "value"), AUDITED_VALUE_MAX));
    (void)json_object_set_new(c->record, "writes", audited_value(json_object_get(c->body, "writes"), list_max_bytes));
}

static void begin_command(struct command *c, struct live_device *d)
{
    struct process_request request;
    struct buffer          raw = { 0 }, output = { 0 };
    const char            *detail = NULL;
    enum command_result    result;
    char                  *record;

    command_writes_resolve(c->body, d);
    result = check_command(c, d, &request, &raw, &detail, &output);
    audit_values(c, result == COMMAND_OK ? PAYLOAD_MAX : AUDITED_VALUE_MAX);
    buffer_fini(&raw);
    open_command(c);
    if (result != COMMAND_OK) {
        c->is_refused = true;
        record_result(c, result, detail, buffer_view(&output));
        buffer_fini(&output);
        return;
    }
    if (is_from_inbox(c))
        (void)json_object_set_new(c->record, "owner",
                                  json_sprintf("%s/%llu", service.broker->node_name, (unsigned long long)d->epoch));
    record = json_dumps(c->record, JSON_COMPACT);
    command_log_begin(buffer_view(&c->key),
                      &(struct command_row){ .is_pending = true, .exp_ms = c->exp_ms, .text = view_of(record) },
                      on_id_recorded, c);
    free(record);
}

/* ---- a new message ---- */

/* 0: the field is no number. */
static int64_t read_time(const json_t *body, const char *name)
{
    const json_t *time = json_object_get(body, name);

    return json_is_number(time) ? (int64_t)fmin(fmax(json_number_value(time), 1), 9e15) : 0;
}

static void read_message(struct command *c)
{
    struct view payload = message_payload(c->in->message), topic = intake_device_topic(c->in), id;

    if (payload.len <= PAYLOAD_MAX)
        c->body = json_text_read(payload, JSON_REJECT_DUPLICATES | JSON_TEXT_KEEP_NUMBERS, NULL);
    id = json_string_view(json_object_get(c->body, "id"));
    if (id.len > 0 && id.len <= ID_MAX && strlen(id.p) == id.len)
        buffer_printf(&c->key, "%s%c%s", c->in->device, '\0', id.p);
    c->exp_ms = read_time(c->body, "exp");
    c->iat_ms = read_time(c->body, "iat");
    c->record = json_pack("{s:s, s:s%, s:s*, s:o*, s:o*, s:o*, s:s*, s:o*}", "device", c->in->device, "topic",
                          topic.p, topic.len, "id", buffer_len(&c->key) ? id.p : NULL, "tag",
                          audited_value(json_object_get(c->body, "tag"), AUDITED_VALUE_MAX), "sender", repaired_string(c->in->sender),
                          "clientid", repaired_string(c->in->client_id), "peer_host", c->in->peer_host,
                          "response_topic", repaired_string(c->in->response_topic));
    audit_values(c, AUDITED_VALUE_MAX);
    if (is_from_rule(c))
        (void)json_object_set(c->record, "publisher", json_object_get(c->body, "publisher"));
    if (c->in->proof)
        (void)json_object_set_new(c->record, "sender_proved_by", json_string(c->in->proof));
}

static bool has_key(const struct table_item *item, const void *key)
{
    return view_eq(buffer_view(&CONTAINER_OF((uintptr_t)item, struct command, item)->key), *(const struct view *)key);
}

static void conclude_as_repeat(struct command *c, const struct command_row *row)
{
    c->is_repeat = true;
    set_result(c, row->result, "the id was used before", row->is_pending ? VIEW("") : row->text);
    conclude(c);
}

static void give_up_result(struct command *c, const char *why)
{
    c->is_repeat = false;
    c->is_recorded = true;
    open_command(c);
    record_result(c, COMMAND_UNKNOWN, why, VIEW(""));
}

/* Whether the node that has put the command in the inbox is the owner that has left it unfinished. */
static bool is_from_former_owner(const struct command *c, const struct command_row *pending)
{
    json_t     *record = json_text_read(pending->text, 0, nullptr);
    struct view owner = json_view_at(record, "owner"), node = inbox_sender_node(c->in->row);
    bool        is_same = view_starts_with(owner, node) && view_starts_with(view_skip(owner, node.len), VIEW("/"));

    json_decref(record);
    return is_same;
}

/* True: the id is known, and the command gets its first result. */
static bool repeat_command(struct command *c)
{
    struct view        key = buffer_view(&c->key);
    struct table_item *first = table_find(&commands.open, hash_view(key), has_key, &key);
    struct buffer      storage = { 0 };
    struct command_row row;
    bool               is_known = first || command_log_find(key, &storage, &row);

    c->is_repeat = is_known;
    if (first) {
        struct command *leader = CONTAINER_OF(first, struct command, item);

        c->next_repeat = leader->next_repeat;
        leader->next_repeat = c;
        if (leader->is_recorded) /* its sender's later acknowledgements must not wait for the device */
            intake_release(c->in, true);
    } else if (is_known && row.is_pending && is_from_inbox(c) && command_log_is_unsettled(key)) {
        c->has_lost_receiver = is_from_former_owner(c, &row);
        give_up_result(c, "the device's owner changed before the result was known");
    } else if (is_known) {
        conclude_as_repeat(c, &row);
    }
    buffer_fini(&storage);
    return is_known;
}

/* The broker ended between recording these ids and their results. In a cluster, their commands are still in the inbox. */
static void recover_commands(void)
{
    json_t       *keys = service_is_clustered() ? NULL : command_log_pending();
    struct buffer storage = { 0 };

    commands.has_recovered = true;
    for (size_t i = 0; i < json_array_size(keys); i++) {
        struct view        key = json_string_view(json_array_get(keys, i));
        struct command_row row;
        struct command    *c;

        if (!command_log_find(key, &storage, &row))
            continue;
        c = new_command();
        c->record = json_text_read(row.text, 0, NULL);
        c->exp_ms = row.exp_ms;
        c->has_lost_receiver = true;
        buffer_append_view(&c->key, key);
        give_up_result(c, "the broker ended before the result was known");
    }
    buffer_fini(&storage);
    json_decref(keys);
}

static void on_put_in_inbox(void *command, enum status st, UNUSED void *worker)
{
    struct command *c = command;

    intake_release(c->in, st == ST_OK || st == ST_LIMIT);
    if (st == ST_LIMIT)
        conclude_with(c, COMMAND_FAILED, "its id could not be recorded");
    else
        free_command(c);
}

static const char *why_no_room(void)
{
    return commands.count > UNDER_WAY_MAX ? "too many commands are under way" : command_log_problem();
}

/* A result is the same on every node. Everything else is the owner's to decide. */
static void pass_to_owner(struct command *c)
{
    int64_t            due_ms = (int64_t)min_u64((uint64_t)c->exp_ms, clock_unix_ms() + QUEUED_MAX_MS);
    const char        *problem = inbox_problem() ? inbox_problem() : why_no_room();
    struct buffer      storage = { 0 };
    struct command_row row;
    bool               is_known = command_log_find(buffer_view(&c->key), &storage, &row);

    if (is_known && (!row.is_pending || c->in->is_resent || problem))
        conclude_as_repeat(c, &row);
    else if (problem) /* the first copy of a resent one may be in the inbox */
        conclude_with(c, c->in->is_resent ? COMMAND_UNKNOWN : COMMAND_FAILED, problem);
    else
        inbox_put(c->in, due_ms, on_put_in_inbox, c);
    buffer_fini(&storage);
}

/* A sender who is denied neither uses up an id nor learns its result. A command in the inbox has passed the first checks, and its
 * device may be gone. Any other may be for a device of another node. */
void commands_receive(struct intake *in)
{
    struct live_device *d = service_find(in->device);
    struct command     *c;
    const char         *problem;

    if (!commands.has_recovered)
        recover_commands();
    c = new_command();
    c->in = in;
    read_message(c);
    if (!in->row && intake_is_denied(in)) {
        conclude_with(c, COMMAND_DENIED, why_denied(d, in));
    } else if (buffer_len(&c->key) == 0) {
        c->is_repeat = in->is_resent;
        conclude_with(c, COMMAND_INVALID, "a command is a JSON object of at most 256 KB, with an id of 1 to 128 bytes");
    } else if (!in->row && interface_of(c) && !node_state_all_know(service.broker->state, LINK_FEATURE_0_9)) {
        conclude_with(c, COMMAND_FAILED, "commands of rules and operators need feature level 18");
    } else if (!in->row && service_is_clustered()) {
        pass_to_owner(c);
    } else if (!repeat_command(c)) {
        problem = in->row ? NULL : why_no_room();
        if (problem)
            conclude_with(c, COMMAND_FAILED, problem);
        else
            begin_command(c, d);
    }
}

void commands_tick(void)
{
    if (!commands.has_recovered)
        recover_commands();
    command_log_tick();
    if (service_is_clustered())
        inbox_tick();
}

bool commands_are_done(void)
{
    return commands.count == 0 && !inbox_has_taken(NULL);
}

bool commands_are_done_with(const struct live_device *d)
{
    return !inbox_has_taken(d->settings->name);
}

void commands_stop(void)
{
    thread_pool_free(commands.auditor);
    commands.auditor = NULL;
}
