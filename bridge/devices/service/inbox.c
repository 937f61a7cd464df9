/* inbox.c - see inbox.h. */
#include "bridge/devices/service/inbox.h"

#include <inttypes.h>
#include <stdlib.h>

#include "bridge/devices/service/commands.h"
#include "bridge/devices/service/ownership.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/property.h"
#include "broker/store/node_state.h"

enum { LAYOUT = 1, ROWS_MAX = 10000, ANSWER_WAIT_MS = 60000 };
#define KIND "c"
#define ANSWER_KIND "a"

struct inbox_row {
    struct node       link; /* of inbox.taken, or of a search */
    struct table_item item; /* of inbox.taken_by_key */
    size_t            key_len;
    char              key[];
};

/* A receiver for a command that this node has put. */
struct awaited_answer {
    struct node            link; /* of inbox.awaited */
    struct buffer          key;
    int64_t                until_unix_ms;
    struct answer_receiver receiver;
};

struct arrived_answer {
    struct buffer key;
    json_t       *answer;
};

static struct {
    struct list   awaited; /* the oldest first */
    atomic_uint   awaited_count;
    struct list   taken;
    struct table  taken_by_key;
    struct letter news;
    atomic_bool   wants_news; /* the worker runs, and `news` is not in its mailbox */
    bool          has_started;
} inbox = { .awaited = LIST_INIT(inbox.awaited), .taken = LIST_INIT(inbox.taken) };

static struct tables *tables(void)
{
    return service.broker->state->tables;
}

static struct view key_of(const struct inbox_row *row)
{
    return (struct view){ row->key, row->key_len };
}

static const char *device_of(const struct inbox_row *row)
{
    return row->key + strlen(KIND);
}

struct view inbox_sender_node(const struct inbox_row *row)
{
    constexpr size_t arrival_digits = 32;

    return view_skip(key_of(row), strlen(row->key) + 1 + arrival_digits);
}

/* ---- on the node that has received the command ---- */

const char *inbox_problem(void)
{
    return tables_count(tables(), TABLES_DEVICE_INBOX) >= ROWS_MAX ? "too many commands are under way" : NULL;
}

static void await_answer(struct intake *in, struct view key, int64_t due_unix_ms)
{
    struct awaited_answer *a = mem_zalloc(sizeof(*a));

    buffer_append_view(&a->key, key);
    a->until_unix_ms = (int64_t)max_u64((uint64_t)due_unix_ms, clock_unix_ms()) + ANSWER_WAIT_MS;
    a->receiver = in->receiver;
    in->receiver.answered = NULL;
    list_push_back(&inbox.awaited, &a->link);
    (void)atomic_fetch_add(&inbox.awaited_count, 1);
}

static void end_wait(struct awaited_answer *a)
{
    intake_give_unknown(&a->receiver, "no answer came from the device's owner");
    (void)atomic_fetch_sub(&inbox.awaited_count, 1);
    list_remove(&a->link);
    buffer_fini(&a->key);
    free(a);
}

static void end_waits_until(int64_t unix_ms)
{
    LIST_FOREACH(n, &inbox.awaited) {
        if (NODE_OWNER(n, struct awaited_answer, link)->until_unix_ms <= unix_ms)
            end_wait(NODE_OWNER(n, struct awaited_answer, link));
    }
}

static void receive_answer(UNUSED struct worker *w, void *arrived_answer)
{
    struct arrived_answer *arrived = arrived_answer;

    LIST_FOREACH(n, &inbox.awaited) {
        struct awaited_answer *a = NODE_OWNER(n, struct awaited_answer, link);

        if (!arrived->answer || !view_eq(buffer_view(&a->key), buffer_view(&arrived->key)))
            continue;
        intake_give_answer(&a->receiver, json_incref(arrived->answer));
        end_wait(a);
        break;
    }
    json_decref(arrived->answer);
    buffer_fini(&arrived->key);
    free(arrived);
}

/* Thread: the state thread. */
static void post_answer(struct view key, struct view json)
{
    struct arrived_answer *arrived = mem_zalloc(sizeof(*arrived));

    buffer_append_view(&arrived->key, key);
    arrived->answer = json_text_read(json, 0, NULL);
    worker_call(service_worker(), receive_answer, arrived);
}

/* The log index orders the commands of different nodes without their clocks. A resent one must follow its first copy. */
void inbox_put(struct intake *in, int64_t due_unix_ms, tables_done_fn *done, void *arg)
{
    static uint64_t        number;
    const char *const      texts[] = { in->sender, in->proof, in->client_id, in->peer_host, in->response_topic };
    struct tables_request *r = tables_request_new();
    struct buffer          key = { 0 }, value = { 0 }, props = { 0 };

    assert(in->is_verified);
    if (intake_correlation_data(in).p)
        props_put_view(&props, PROP_CORRELATION_DATA, intake_correlation_data(in));
    number = max_u64(number + 1, 1000 * clock_unix_ms());
    buffer_printf(&key, KIND "%s%c%016" PRIx64 "%016" PRIx64 "%s", in->device, '\0',
                  in->is_resent ? UINT64_MAX : tables_index(tables()), number, service.broker->node_name);
    if (in->receiver.answered)
        await_answer(in, buffer_view(&key), due_unix_ms);
    put_le(&value, LAYOUT, 1);
    put_le(&value, (uint64_t)due_unix_ms, 8);
    put_le(&value, message_published_unix_ms(in->message), 8);
    put_le(&value, (in->message->flags & MESSAGE_RETAIN) != 0, 1);
    put_le(&value, in->is_link, 1);
    put_le(&value, in->is_resent, 1);
    put_le_view(&value, message_topic(in->message), 4);
    put_le_view(&value, message_payload(in->message), 4);
    put_le_view(&value, buffer_view(&props), 4);
    for (size_t i = 0; i < ARRAY_LEN(texts); i++)
        put_le_view(&value, view_of(texts[i] ? texts[i] : ""), 4);
    tables_request_put(r, TABLES_DEVICE_INBOX, TABLES_ALWAYS, buffer_view(&key), buffer_view(&value));
    tables_request_persist(r);
    tables_commit(tables(), r, &service_worker()->mailbox, done, arg);
    buffer_fini(&key);
    buffer_fini(&props);
    buffer_fini(&value);
}

/* ---- on the node that takes it ---- */

static char *read_text(struct cursor *c)
{
    struct view text = read_le_view(c, 4);

    return text.len ? mem_strndup(text) : NULL;
}

static struct intake *read_intake(struct inbox_row *row, struct view value)
{
    struct cursor        c = cursor_of(view_skip(value, 1));
    struct intake       *in = mem_zalloc(sizeof(*in));
    struct message_parts parts = { .now_ms = service_worker()->now_ms };

    in->row = row;
    in->device = mem_strdup(device_of(row));
    in->is_command = in->is_verified = true;
    in->due_unix_ms = (int64_t)read_le(&c, 8);
    parts.published_unix_ms = read_le(&c, 8);
    parts.flags = read_u8(&c) ? MESSAGE_RETAIN : 0;
    in->is_link = read_u8(&c);
    in->is_resent = read_u8(&c);
    parts.topic = read_le_view(&c, 4);
    parts.payload = read_le_view(&c, 4);
    parts.props = read_le_view(&c, 4);
    in->message = message_new(&parts);
    in->sender = mem_strndup(read_le_view(&c, 4));
    in->proof = read_text(&c);
    in->client_id = read_text(&c);
    in->peer_host = read_text(&c);
    in->response_topic = read_text(&c);
    return in;
}

static void take_row(struct inbox_row *row)
{
    struct buffer value = { 0 };

    if (tables_get(tables(), TABLES_DEVICE_INBOX, key_of(row), &value)) {
        list_push_back(&inbox.taken, &row->link);
        table_add(&inbox.taken_by_key, &row->item, hash_view(key_of(row)));
        commands_receive(read_intake(row, buffer_view(&value)));
    } else {
        free(row);
    }
    buffer_fini(&value);
}

static void forget_row(void *arg, UNUSED enum status st, UNUSED void *worker)
{
    struct inbox_row *row = arg;

    list_remove(&row->link);
    table_remove(&inbox.taken_by_key, &row->item);
    free(row);
}

static void on_answer_sent(UNUSED void *arg, UNUSED enum status st, UNUSED void *worker) {}

void inbox_send_answer(const struct inbox_row *row, const json_t *answer)
{
    struct tables_request *r = tables_request_new();
    struct buffer          key = { 0 };
    char                  *json = json_dumps(answer, JSON_COMPACT);

    buffer_append_view(&key, VIEW(ANSWER_KIND));
    buffer_append_view(&key, key_of(row));
    tables_request_put(r, TABLES_DEVICE_INBOX, TABLES_ALWAYS, buffer_view(&key), view_of(json ? json : ""));
    tables_request_delete(r, TABLES_DEVICE_INBOX, TABLES_ALWAYS, buffer_view(&key));
    tables_request_persist(r);
    tables_commit(tables(), r, &service_worker()->mailbox, on_answer_sent, NULL);
    buffer_fini(&key);
    free(json);
}

void inbox_finish(struct inbox_row *row, bool is_answered)
{
    struct tables_request *r;

    if (!is_answered || service.is_stopped) {
        forget_row(row, ST_OK, NULL);
        return;
    }
    r = tables_request_new();
    tables_request_delete(r, TABLES_DEVICE_INBOX, TABLES_ALWAYS, key_of(row));
    tables_request_persist(r);
    tables_commit(tables(), r, &service_worker()->mailbox, forget_row, row);
}

bool inbox_has_taken(const char *device)
{
    LIST_FOREACH(n, &inbox.taken) {
        if (!device || strcmp(device_of(NODE_OWNER(n, struct inbox_row, link)), device) == 0)
            return true;
    }
    return false;
}

/* ---- finding rows ---- */

struct search {
    struct list found;
    int64_t     due_by_ms;
};

static bool has_key(const struct table_item *item, const void *key)
{
    return view_eq(key_of(CONTAINER_OF((uintptr_t)item, struct inbox_row, item)), *(const struct view *)key);
}

static bool note_row(void *search, struct view key, struct view value)
{
    struct search    *s = search;
    struct cursor     c = cursor_of(value);
    struct inbox_row *row;

    if (read_u8(&c) != LAYOUT || (int64_t)read_le(&c, 8) > s->due_by_ms ||
        table_find(&inbox.taken_by_key, hash_view(key), has_key, &key))
        return true;
    row = mem_zalloc(sizeof(*row) + key.len + 1);
    row->key_len = key.len;
    memcpy(row->key, key.p, key.len);
    list_push_back(&s->found, &row->link);
    return true;
}

static bool is_to_answer(const char *device)
{
    const struct live_device *d = service_find(device);
    struct device_owner       owner;

    if (d && d->role == ROLE_OWNER)
        return ownership_is_held(d);
    return tables_are_led_here(tables()) && !ownership_find(device, &owner);
}

static void take_rows(struct view prefix, int64_t due_by_ms)
{
    struct search s = { .found = LIST_INIT(s.found), .due_by_ms = due_by_ms };

    tables_each(tables(), TABLES_DEVICE_INBOX, prefix, NULL, note_row, &s);
    LIST_FOREACH(n, &s.found) {
        struct inbox_row *row = NODE_OWNER(n, struct inbox_row, link);

        list_remove(n);
        if (is_to_answer(device_of(row)))
            take_row(row);
        else
            free(row);
    }
}

/* A new owner first finds out whether it reaches the device. */
static void take_rows_of_own_devices(void)
{
    struct buffer prefix = { 0 };

    for (size_t i = 0; i < service.count && !service.is_closing; i++) {
        const struct live_device *d = service.devices[i];

        if (d->role != ROLE_OWNER || d->model->state == DEVICE_CONNECTING)
            continue;
        buffer_clear(&prefix);
        buffer_printf(&prefix, KIND "%s%c", d->settings->name, '\0');
        take_rows(buffer_view(&prefix), INT64_MAX);
    }
    buffer_fini(&prefix);
}

static void open_news(UNUSED struct letter *l, UNUSED void *worker)
{
    atomic_store(&inbox.wants_news, !service.is_closing);
    take_rows_of_own_devices();
}

static void on_row_changed(UNUSED void *arg, struct view key, const struct view *value)
{
    if (value && view_starts_with(key, VIEW(ANSWER_KIND)) && atomic_load(&inbox.awaited_count) > 0)
        post_answer(view_skip(key, strlen(ANSWER_KIND)), *value);
    if (!value || !view_starts_with(key, VIEW(KIND)) || !atomic_exchange(&inbox.wants_news, false))
        return;
    inbox.news.open = open_news;
    mailbox_post(&service_worker()->mailbox, &inbox.news);
}

void inbox_tick(void)
{
    if (!inbox.has_started)
        atomic_store(&inbox.wants_news, true);
    inbox.has_started = true;
    end_waits_until((int64_t)clock_unix_ms());
    if (tables_count(tables(), TABLES_DEVICE_INBOX) == 0)
        return;
    take_rows_of_own_devices();
    take_rows(VIEW(KIND), (int64_t)clock_unix_ms());
}

void inbox_stop(void)
{
    end_waits_until(INT64_MAX);
}

void inbox_watch(struct broker *b)
{
    tables_watch(b->state->tables, TABLES_DEVICE_INBOX, on_row_changed, NULL);
}
