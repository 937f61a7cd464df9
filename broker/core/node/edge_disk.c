/* edge_disk.c - see edge_disk.h. */
#include "broker/core/node/edge_disk.h"

#include <fcntl.h>
#include <stdio.h>
#include <sys/auxv.h>
#include <sys/stat.h>
#include <unistd.h>

#include "broker/core/broker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/os/device_writes.h"
#include "broker/lib/base/os/disk_failure.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "storage/log/log_unwritten.h"

#define MEMORY_ALARM "disk_failed_memory"

enum {
    SPARE_SMALL_BYTES = 16 * MIB, /* with durable.small_footprint */
    SPARE_BYTES = 64 * MIB,
    SPARE_VOLUME_PARTS = 16,
    SPARE_FREE_PARTS = 4,
    CHECKPOINT_SPACE_LOGS = 5,
    LOOK_EVERY_MS = 60000,
};

static struct {
    uint64_t spare_wanted_bytes; /* 0: this is no edge broker */
    uint64_t next_look_ms;
    bool     has_alarm;
    unsigned unwritten_percent; /* as the alarm says it */
} edge;

/* Each stored message asks, so the answer is cached. */
static bool is_static_program(void)
{
    static _Thread_local bool is_known, is_static;

    if (UNLIKELY(!is_known)) {
        is_static = getauxval(AT_BASE) == 0;
        is_known = true;
    }
    return is_static;
}

bool edge_disk_has_gateway_settings(const struct conf *conf)
{
    return is_static_program() || conf->durable.small_footprint || conf->federation.links_count > 0;
}

bool edge_disk_is_gateway(const struct broker *b, const struct conf *conf)
{
    return !b->state->membership && edge_disk_has_gateway_settings(conf);
}

/* A cloud may read devices too, and its link to a standby does not make it a gateway. */
static bool is_redundant_gateway(const struct conf *conf)
{
    size_t standby_links = conf->federation.fleet.standby[0] ? 1 : 0;

    return conf->devices && conf->devices->count > 0 &&
           (is_static_program() || conf->durable.small_footprint || conf->federation.links_count > standby_links);
}

bool edge_disk_isolates_queues(const struct broker *b, const struct conf *conf)
{
    return conf->profile == CONF_PROFILE_LEGACY || edge_disk_is_gateway(b, conf) || is_redundant_gateway(conf);
}

static bool continues_after_write_error(const struct broker *b)
{
    enum conf_write_error choice = b->conf->durable.on_write_error;

    if (b->state->membership || choice != CONF_WRITE_ERROR_AUTO)
        return !b->state->membership && choice == CONF_WRITE_ERROR_CONTINUE;
    return edge_disk_is_gateway(b, b->conf);
}

static uint64_t spare_size(const struct broker *b, struct disk_space space)
{
    return min_u64(b->conf->durable.small_footprint ? SPARE_SMALL_BYTES : SPARE_BYTES,
                   space.total_bytes / SPARE_VOLUME_PARTS);
}

static void spare_path(const struct broker *b, char out[static FILE_PATH_MAX])
{
    (void)snprintf(out, FILE_PATH_MAX, "%s/spare", b->data_dir);
}

void edge_disk_make_room(const struct broker *b)
{
    char              path[FILE_PATH_MAX];
    struct disk_space space;

    spare_path(b, path);
    /* Some file systems free the blocks of a deleted file only with their next commit. */
    if (disk_space_of(b->data_dir, &space) && space.free_bytes < spare_size(b, space) && unlink(path) == 0 &&
        file_sync_folder(b->data_dir) == ST_OK)
        log_warn(NULL, "spare_space_used path=%s free_bytes=%llu", path, (unsigned long long)space.free_bytes);
}

/* A checkpoint writes its part of the log twice, to a write-ahead log and to a table, and each database allocates its next
 * write-ahead log in advance. */
static uint64_t checkpoint_space_bytes(const struct broker *b)
{
    size_t log_bytes = b->state->disk->log_memory;

    return (uint64_t)CHECKPOINT_SPACE_LOGS * (log_bytes ? log_bytes : CLUSTER_LOG_MEMORY);
}

/* On a nearly full disk it leaves most of the free space to the store, and at least that of a checkpoint. */
static void grow_spare(const struct broker *b)
{
    char              path[FILE_PATH_MAX];
    struct disk_space space;
    struct stat       file;
    uint64_t          bytes, room_bytes, possible_bytes;
    int               fd;

    spare_path(b, path);
    bytes = stat(path, &file) == 0 ? (uint64_t)file.st_size : 0;
    if (bytes >= edge.spare_wanted_bytes || !disk_space_of(b->data_dir, &space))
        return;
    room_bytes = space.free_bytes + bytes;
    possible_bytes =
        min_u64(room_bytes / SPARE_FREE_PARTS, room_bytes - min_u64(room_bytes, checkpoint_space_bytes(b)));
    possible_bytes = min_u64(possible_bytes, edge.spare_wanted_bytes);
    fd = possible_bytes > bytes ? open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600) : -1;
    if (fd < 0)
        return;
    (void)posix_fallocate(fd, 0, (off_t)possible_bytes); /* the next look tries again */
    (void)close(fd);
}

void edge_disk_start(const struct broker *b)
{
    struct disk_space space;

    device_writes_begin(b->data_dir);
    if (!continues_after_write_error(b))
        return;
    log_info(NULL, "write_error_policy on_write_error=continue");
    disk_failure_tolerate(true);
    if (disk_space_of(b->data_dir, &space))
        edge.spare_wanted_bytes = spare_size(b, space);
    grow_spare(b);
    edge.next_look_ms = clock_monotonic_ms() + LOOK_EVERY_MS;
}

static bool takes_writes(const struct broker *b, const char *database)
{
    char path[FILE_PATH_MAX];
    bool is_written;

    (void)snprintf(path, sizeof(path), "%s/%s/probe", b->state->disk->folder, database);
    is_written = file_replace(path, VIEW("probe\n"), 0600) == ST_OK;
    (void)unlink(path);
    return is_written;
}

/* A restart that failed would leave the plant without a broker. */
static bool disk_works_again(const struct broker *b)
{
    struct disk_space space;

    return disk_space_of(b->data_dir, &space) && space.free_bytes >= edge.spare_wanted_bytes &&
           takes_writes(b, "log") && takes_writes(b, "state");
}

static void watch_unwritten(void)
{
    enum { WARNING_PERCENT = 25 };
    uint64_t bytes = log_unwritten_bytes();
    unsigned percent = (unsigned)(bytes * 100 / LOG_UNWRITTEN_MAX_BYTES);
    char     message[200];

    if (percent < WARNING_PERCENT || percent == edge.unwritten_percent)
        return;
    edge.unwritten_percent = percent;
    (void)snprintf(message, sizeof(message),
                   "changes that the disk cannot take use %u %% of their memory; at 100 %% the process ends, so repair "
                   "the disk now",
                   percent);
    alarm_update(MEMORY_ALARM,
                 json_pack("{s:I, s:I}", "bytes", (json_int_t)bytes, "max_bytes", (json_int_t)LOG_UNWRITTEN_MAX_BYTES), message);
}

void edge_disk_tick(struct broker *b)
{
    uint64_t now_ms = clock_monotonic_ms();

    if (disk_has_failed() && !edge.has_alarm) {
        edge.has_alarm = true;
        edge.next_look_ms = now_ms + LOOK_EVERY_MS;
        (void)alarm_activate("disk_failed", json_pack("{s:s}", "path", b->state->disk->folder),
                             "the disk cannot be written: local clients are served from memory, messages that must be "
                             "stored are refused, and links are closed; the broker restarts when the disk works again");
    }
    if (edge.has_alarm)
        watch_unwritten();
    if (edge.next_look_ms == 0 || now_ms < edge.next_look_ms)
        return;
    edge.next_look_ms = now_ms + LOOK_EVERY_MS;
    if (!edge.has_alarm)
        grow_spare(b);
    else if (disk_works_again(b))
        broker_restart();
}
