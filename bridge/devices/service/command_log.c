/* command_log.c - see command_log.h. */
#include "bridge/devices/service/command_log.h"

#include "bridge/devices/service/service.h"
#include "broker/core/broker.h"
#include "broker/core/session/restored_commands.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

enum { LAYOUT = 1, PENDING = 255, ROWS_MAX = 40000, ROWS_CROWDED = 20000, SWEEP_EVERY_S = 600, SWEEP_ROWS = 4000 };
enum { NODE_CLOCK_SKEW_MS = 60000 }; /* an id must outlast its exp by the clock of every later owner */
#define KEEP_MS      INT64_C(86400000)
#define RESTORED_KEY VIEW("restored")

static struct tables *tables(void)
{
    return service.broker->state->tables;
}

const char *command_log_problem(void)
{
    if (disk_has_failed())
        return "the disk has failed, so its id cannot be recorded";
    if (tables_count(tables(), TABLES_DEVICE_COMMANDS) >= ROWS_MAX)
        return "too many earlier commands have not expired yet; use an earlier exp";
    return NULL;
}

/* A row that cannot be read still says that the id was used. */
static struct command_row decode_row(struct view value, int64_t *recorded_ms)
{
    struct cursor      c = cursor_of(value);
    bool               is_known = read_u8(&c) == LAYOUT;
    unsigned           result = read_u8(&c);
    struct command_row row = { .is_pending = is_known && result == PENDING,
                               .result =
                                   is_known && result < COMMAND_RESULTS ? (enum command_result)result : COMMAND_UNKNOWN,
                               .exp_ms = (int64_t)read_le(&c, 8) };

    *recorded_ms = (int64_t)read_le(&c, 8);
    row.text = is_known ? read_bytes(&c, cursor_left(&c)) : VIEW("");
    return row;
}

bool command_log_find(struct view key, struct buffer *storage, struct command_row *out)
{
    int64_t recorded_ms;

    if (!tables_get(tables(), TABLES_DEVICE_COMMANDS, key, storage))
        return false;
    *out = decode_row(buffer_view(storage), &recorded_ms);
    return true;
}

static struct tables_request *request_for(struct view key, const struct command_row *row, enum tables_if condition)
{
    struct tables_request *r = tables_request_new();
    struct buffer          value = { 0 };

    put_le(&value, LAYOUT, 1);
    put_le(&value, row->is_pending ? PENDING : (unsigned)row->result, 1);
    put_le(&value, (uint64_t)row->exp_ms, 8);
    put_le(&value, clock_unix_ms(), 8);
    buffer_append_view(&value, row->text.len ? row->text : VIEW(""));
    tables_request_put(r, TABLES_DEVICE_COMMANDS, condition, key, buffer_view(&value));
    buffer_fini(&value);
    return r;
}

void command_log_put(struct view key, const struct command_row *row, tables_done_fn *done, void *arg)
{
    tables_commit(tables(), request_for(key, row, TABLES_ALWAYS), &service_worker()->mailbox, done, arg);
}

static struct view pending_key(struct view key, struct buffer *storage)
{
    buffer_append_view(storage, VIEW("p"));
    buffer_append_view(storage, key);
    return buffer_view(storage);
}

void command_log_begin(struct view key, const struct command_row *row, tables_done_fn *done, void *arg)
{
    struct tables_request *r = request_for(key, row, TABLES_IF_ABSENT);
    struct buffer          mark = { 0 };

    if (service_is_clustered()) {
        tables_request_persist(r);
        if (row->is_pending)
            tables_request_put(r, TABLES_DEVICE_INBOX, TABLES_ALWAYS, pending_key(key, &mark), VIEW(""));
    }
    tables_commit(tables(), r, &service_worker()->mailbox, done, arg);
    buffer_fini(&mark);
}

void command_log_settle(struct view key, const struct command_row *row, tables_done_fn *done, void *arg)
{
    struct tables_request *r = request_for(key, row, TABLES_ALWAYS);
    struct buffer          mark = { 0 };

    if (service_is_clustered()) {
        tables_request_persist(r);
        tables_request_delete(r, TABLES_DEVICE_INBOX, TABLES_IF_PRESENT, pending_key(key, &mark));
    }
    tables_commit(tables(), r, &service_worker()->mailbox, done, arg);
    buffer_fini(&mark);
}

bool command_log_is_unsettled(struct view key)
{
    struct buffer mark = { 0 }, value = { 0 };
    bool          found = tables_get(tables(), TABLES_DEVICE_INBOX, pending_key(key, &mark), &value);

    buffer_fini(&mark);
    buffer_fini(&value);
    return found;
}

static bool note_pending(void *keys, struct view key, struct view value)
{
    int64_t recorded_ms;

    if (decode_row(value, &recorded_ms).is_pending)
        (void)json_array_append_new(keys, json_stringn(key.p, key.len));
    return true;
}

json_t *command_log_pending(void)
{
    json_t *keys = json_array();

    tables_each(tables(), TABLES_DEVICE_COMMANDS, VIEW(""), NULL, note_pending, keys);
    return keys;
}

/* ---- after a restore ---- */

/* A store time, or 0. Only the restored node of a cluster knows it by itself. */
static uint64_t shared_restore_time(void)
{
    struct buffer value = { 0 };
    struct cursor c =
        cursor_of(tables_get(tables(), TABLES_DEVICE_INBOX, RESTORED_KEY, &value) ? buffer_view(&value) : VIEW(""));
    uint64_t      restored_ms = read_le(&c, 8);

    buffer_fini(&value);
    return restored_ms;
}

static void ignore_outcome(UNUSED void *arg, UNUSED enum status st, UNUSED void *worker) {}

static void share_restore_time(void)
{
    uint64_t restored_ms = restored_commands_cluster_started_ms();
    uint8_t  value[8];

    if (restored_ms == 0 || restored_ms <= shared_restore_time())
        return;
    (void)le_put(value, restored_ms, sizeof(value));
    tables_put(tables(), TABLES_DEVICE_INBOX, RESTORED_KEY, (struct view){ (const char *)value, sizeof(value) },
               &service_worker()->mailbox, ignore_outcome, NULL);
}

int64_t command_log_restored_ms(void)
{
    uint64_t restored_ms = max_u64(restored_commands_cluster_started_ms(), shared_restore_time());

    if (!service_is_clustered())
        return restored_commands_started_unix_ms();
    return restored_ms ? (int64_t)store_clock_to_unix_ms(restored_ms) : 0;
}

/* ---- deleting ---- */

struct sweep {
    struct tables_request *request;
    int64_t                now_ms, keep_ms;
    size_t                 count;
};

static bool is_sweeping;

static bool delete_if_old(void *arg, struct view key, struct view value)
{
    struct sweep      *s = arg;
    int64_t            recorded_ms;
    struct command_row row = decode_row(value, &recorded_ms);

    if (row.is_pending || row.exp_ms >= s->now_ms || recorded_ms >= s->now_ms - s->keep_ms)
        return true;
    if (!tables_request_has_room(s->request, key.len, 0))
        return false;
    tables_request_delete(s->request, TABLES_DEVICE_COMMANDS, TABLES_ALWAYS, key);
    return ++s->count < SWEEP_ROWS;
}

static void on_swept(UNUSED void *arg, UNUSED enum status st, UNUSED void *worker)
{
    is_sweeping = false;
}

/* In a crowded table the oldest rows go first: the age that is spared shrinks until some are found. */
void command_log_tick(void)
{
    static unsigned seconds;
    size_t          rows = tables_count(tables(), TABLES_DEVICE_COMMANDS);
    struct sweep    s = { .now_ms = (int64_t)clock_unix_ms(), .keep_ms = KEEP_MS };

    share_restore_time();
    if (service_is_clustered() && !tables_are_led_here(tables()))
        return;
    s.now_ms -= service_is_clustered() ? NODE_CLOCK_SKEW_MS : 0;
    if (is_sweeping || rows == 0 || (++seconds % SWEEP_EVERY_S != 0 && rows < ROWS_CROWDED))
        return;
    s.request = tables_request_new();
    do {
        tables_each(tables(), TABLES_DEVICE_COMMANDS, VIEW(""), NULL, delete_if_old, &s);
        s.keep_ms /= 16;
    } while (s.count == 0 && rows >= ROWS_CROWDED && s.keep_ms >= 1000);
    is_sweeping = s.count > 0;
    if (is_sweeping)
        tables_commit(tables(), s.request, &service_worker()->mailbox, on_swept, NULL);
    else
        tables_request_free(s.request);
}
