/*
 * disk_watch.c - gauges and alarms about the store's volume.
 *
 *   disk_filling      stored messages fill it: the time that is left, the largest backlogs, and the command that frees one
 *   disk_reserve      the store raises it; the same details are added here
 *   disk_copy_waits   a copy of a shard does not fit
 *   store_damaged     something has been restored or set aside, until an operator deletes its folder
 *
 * Threads    node_tick.
 */
#include "broker/core/node/disk_watch.h"

#include "broker/core/broker.h"
#include "broker/core/durable/backlogs.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/metrics.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/catch_up_budget.h"
#include "storage/db/damage.h"

enum {
    WINDOW_MS = 300000, /* the rate is that of the last one or two */
    RATE_AFTER_MS = 2000,
    WAITING_MIN_BYTES = 16 * MIB,
    HELD_MIN_BYTES = 64 * MIB, /* a store without backlogs has tens of MB between its checkpoints and compactions */
    SOON_S = 6 * 3600,
    LATER_S = 7 * 86400,
    NAMED_MAX = 3,
    FILES_EVERY_MS = 5000,
    COPY_ALARM_MS = 45000, /* a leader offers a snapshot again every 30 s */
};

static struct {
    struct disk_trend trend;
    bool              is_filling;
    uint64_t          file_bytes, files_listed_ms;
    uint64_t          refused_copy_ms; /* 0: the alarm is off */
    uint64_t          damage_seen;     /* damage_count() at the last tick */
    bool              is_undamaged;    /* so the folder need not be looked for */
} watch;

uint64_t disk_trend_seconds_left(struct disk_trend *t, struct disk_account account, uint64_t now_ms)
{
    const struct disk_sample now = { now_ms, account.held_bytes };
    double                   seconds;

    if (t->newer.at_ms == 0 || now.held_bytes < t->older.held_bytes)
        t->older = t->newer = now;
    if (now_ms - t->newer.at_ms >= WINDOW_MS) {
        t->older = t->newer;
        t->newer = now;
    }
    if (now_ms - t->older.at_ms < RATE_AFTER_MS || now.held_bytes <= t->older.held_bytes)
        return UINT64_MAX;
    seconds = (double)account.room_bytes / (double)(now.held_bytes - t->older.held_bytes) *
              (double)(now_ms - t->older.at_ms) / 1000;
    return seconds < UINT32_MAX ? (uint64_t)seconds : UINT64_MAX;
}

/* An active alarm has limits twice as wide, so that it does not flap. */
bool disk_is_filling(struct disk_account account, uint64_t waiting_bytes, uint64_t seconds_left, bool was_filling)
{
    uint64_t slack = was_filling ? 2 : 1, held = account.held_bytes * slack;

    return (held >= HELD_MIN_BYTES || waiting_bytes * slack >= WAITING_MIN_BYTES) &&
           ((held >= account.room_bytes / 9 && seconds_left <= SOON_S * slack) ||
            (held >= account.room_bytes && seconds_left <= LATER_S * slack));
}

static void describe_backlogs(const json_t *backlogs, struct buffer *out)
{
    const json_t *first = json_array_get(backlogs, 0);

    for (size_t i = 0; i < json_array_size(backlogs); i++) {
        const json_t *row = json_array_get(backlogs, i);
        const char   *name =
            json_string_value(json_object_get(row, json_object_get(row, "holder") ? "holder" : "filter"));
        const char   *client = json_string_value(json_object_get(row, "clientid"));
        long long     others = json_integer_value(json_object_get(row, "other_offline_clients"));

        buffer_printf(out, "%s%.80s", i == 0 ? ". Largest backlogs: " : ", ", name ? name : "");
        if (client)
            buffer_printf(out, " of client %.80s", client);
        if (others > 0)
            buffer_printf(out, " and at least %lld more", others);
        buffer_printf(out, " (%lld MB)", (long long)json_integer_value(json_object_get(row, "bytes")) / MIB);
    }
    if (json_object_get(first, "other_offline_clients"))
        buffer_printf(out, ". The first stays until `ctl clients kick` has ended each of its sessions");
    else if (json_object_get(first, "clientid") || json_object_get(first, "holder"))
        buffer_printf(out, ". `%.300s` deletes the first", json_string_value(json_object_get(first, "freed_by")));
    buffer_printf(out, ". `ctl data backlogs` lists them");
}

static uint64_t largest_bytes(const json_t *backlogs)
{
    return (uint64_t)json_integer_value(json_object_get(json_array_get(backlogs, 0), "bytes"));
}

/* Backlogs can share messages, so the sum may be too high. */
static uint64_t waiting_bytes_of(struct broker *b)
{
    json_t  *backlogs = backlogs_list(b);
    uint64_t bytes = watch.file_bytes;

    for (size_t i = 0; i < json_array_size(backlogs); i++)
        bytes += (uint64_t)json_integer_value(json_object_get(json_array_get(backlogs, i), "bytes"));
    json_decref(backlogs);
    return bytes;
}

/* Takes over `message`. */
static void update_alarm(struct broker *b, const char *name, struct buffer *message, uint64_t seconds_left)
{
    const struct durable_store *disk = b->state->disk;
    json_t                     *backlogs = backlogs_list(b);
    struct disk_space           space = { 0 };
    uint64_t                    state_bytes = disk_reserve_account(&disk->reserve).held_bytes, other_bytes;

    (void)!disk_space_of(disk->folder, &space);
    other_bytes = space.total_bytes - min_u64(space.total_bytes, space.free_bytes + state_bytes + watch.file_bytes);
    while (json_array_size(backlogs) > NAMED_MAX)
        (void)json_array_remove(backlogs, NAMED_MAX);
    if (largest_bytes(backlogs) >= MIB) /* deleting a smaller one loses messages and frees nothing */
        describe_backlogs(backlogs, message);
    if (watch.file_bytes >= MIB)
        buffer_printf(message, ". Transferred files hold %llu MB", (unsigned long long)(watch.file_bytes / MIB));
    if (other_bytes > state_bytes + watch.file_bytes)
        buffer_printf(message, ". Other files, such as backups, hold %llu MB", (unsigned long long)(other_bytes / MIB));
    buffer_append(message, "", 1);
    alarm_update(name,
                 json_pack("{s:s, s:I, s:I, s:I, s:I, s:I, s:I, s:o}", "path", disk->folder, "state_bytes", (json_int_t)state_bytes,
                           "file_bytes", (json_int_t)watch.file_bytes, "other_bytes", (json_int_t)other_bytes, "free_bytes", (json_int_t)space.free_bytes, "total_bytes",
                           (json_int_t)space.total_bytes, "seconds_left", (json_int_t)seconds_left, "backlogs", backlogs),
                 buffer_view(message).p);
    buffer_fini(message);
}

static void watch_room(struct broker *b, struct disk_account account)
{
    const struct disk_reserve *reserve = &b->state->disk->reserve;
    uint64_t                   left_s = disk_trend_seconds_left(&watch.trend, account, clock_monotonic_ms());
    bool                       is_low = disk_reserve_is_low(reserve);
    struct buffer              message = { 0 };

    watch.is_filling =
        !is_low && left_s != UINT64_MAX && disk_is_filling(account, waiting_bytes_of(b), left_s, watch.is_filling);
    if (watch.is_filling) {
        buffer_printf(&message, "stored messages fill the disk: durable messages will be refused in about %llu %s",
                      (unsigned long long)(left_s < 7200 ? left_s / 60 + 1 : left_s / 3600),
                      left_s < 7200 ? "min" : "h");
        update_alarm(b, "disk_filling", &message, left_s);
    } else {
        (void)alarm_deactivate("disk_filling");
    }
    if (!is_low)
        return;
    buffer_printf(&message, "durable messages are refused: %llu MB are free",
                  (unsigned long long)(account.free_bytes / MIB));
    update_alarm(b, "disk_reserve", &message, 0);
    if (!disk_reserve_is_low(reserve)) /* the store has ended the alarm meanwhile */
        (void)alarm_deactivate("disk_reserve");
}

static void watch_copies(struct durable_store *disk)
{
    uint64_t bytes = disk_reserve_take_refused_copy(&disk->reserve), now_ms = clock_monotonic_ms();

    if (bytes > 0) {
        watch.refused_copy_ms = now_ms;
        (void)alarm_activate("disk_copy_waits", json_pack("{s:s, s:I}", "path", disk->folder, "needed_bytes", (json_int_t)bytes),
                             "a copy of a shard does not fit on this node, so the shard has fewer replicas: enlarge the volume, or "
                             "delete a backlog");
    } else if (watch.refused_copy_ms && now_ms - watch.refused_copy_ms >= COPY_ALARM_MS) {
        watch.refused_copy_ms = 0;
        (void)alarm_deactivate("disk_copy_waits");
    }
}

static atomic_bool has_seen_lost_folder;

bool disk_watch_has_seen_damage(void)
{
    return damage_count() > 0 || atomic_load(&has_seen_lost_folder);
}

/* The folder appears a moment after the count has risen, so it is looked for at the next tick too. */
static void watch_damage(const struct durable_store *disk)
{
    uint64_t         count = damage_count();
    struct file_path lost;

    if (watch.is_undamaged && count == watch.damage_seen)
        return;
    lost = file_join(disk->folder, "state/" DAMAGE_FOLDER);
    if (file_exists(lost.text)) {
        watch.is_undamaged = false;
        atomic_store(&has_seen_lost_folder, true);
        (void)alarm_activate("store_damaged", json_pack("{s:s}", "path", lost.text),
                             "parts of the store were damaged. What had no spare copy was set aside, and is lost. Check the disk, "
                             "then delete %s",
                             lost.text);
    } else {
        watch.is_undamaged = count == watch.damage_seen;
        (void)alarm_deactivate("store_damaged");
    }
    watch.damage_seen = count;
}

void disk_watch_tick(struct broker *b)
{
    struct durable_store *disk = b->state->disk;
    struct disk_account   account;
    uint64_t              state_bytes = durable_store_state_bytes(disk);

    catch_up_budget_note_store(disk_reserve_is_short(&disk->reserve) ? 0 : state_bytes);
    disk_reserve_set_held(&disk->reserve, state_bytes);
    account = disk_reserve_account(&disk->reserve);
    metric_add(METRIC_DURABLE_DISK_FREE_BYTES,
               (long long)account.free_bytes - metric_get(METRIC_DURABLE_DISK_FREE_BYTES));
    metric_add(METRIC_DURABLE_DISK_ROOM_BYTES,
               (long long)account.room_bytes - metric_get(METRIC_DURABLE_DISK_ROOM_BYTES));
    if (clock_monotonic_ms() - watch.files_listed_ms >= FILES_EVERY_MS) {
        watch.files_listed_ms = clock_monotonic_ms();
        watch.file_bytes = durable_store_file_bytes(disk);
    }
    account.held_bytes += watch.file_bytes;
    watch_room(b, account);
    watch_copies(disk);
    watch_damage(disk);
}
