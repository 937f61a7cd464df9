/* queue_alarms.c - see queue_alarms.h. */
#include "bridge/federation/status/queue_alarms.h"

#include <inttypes.h>
#include <stdio.h>

#include "bridge/federation/lanes/queue_size.h"
#include "bridge/queue/disk_share.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"

enum {
    DROPPING_MS = 5 * 60 * 1000,
    SAMPLE_MS = 60 * 1000, /* growth is measured over one to two of these */
    SOON_S = 3600,
    HALF_PERCENT = 50,
    LOW_PERCENT = 10, /* below it a queue is never called filling */
};

#define FILLING_ALARM  "federation_queue_filling"
#define FULL_ALARM     "federation_queue_full"
#define DROPPING_ALARM "federation_dropping"

#define NOT_GROWING UINT64_MAX

struct lane_fill {
    enum lane lane;
    uint64_t  bytes, capacity, seconds_left;
    unsigned  percent;
};

struct alarm_name {
    char text[FED_NAME_MAX + 32];
};

static struct alarm_name alarm_name(const char *kind, const struct fed_peer *p)
{
    struct alarm_name name;

    (void)snprintf(name.text, sizeof(name.text), "%s/%s", kind, p->name);
    return name;
}

/* Returns `is_active`. Ends the alarm if it was active and is not any more. */
static bool follow_alarm(const char *kind, const struct fed_peer *p, bool *was_active, bool is_active)
{
    if (*was_active && !is_active)
        (void)alarm_deactivate(alarm_name(kind, p).text);
    *was_active = is_active;
    return is_active;
}

/* Bytes per second. It is measured from the last time that the lane was empty, if that is more recent. */
static double sample_growth(struct fed_queue_watch *watch, enum lane lane, uint64_t bytes, uint64_t now_ms)
{
    struct fed_size_sample now = { bytes, now_ms }, *older = &watch->older[lane], *newer = &watch->newer[lane];

    if (bytes == 0 || older->at_ms == 0 || older->bytes > bytes) {
        *older = *newer = now;
    } else if (now_ms - newer->at_ms >= SAMPLE_MS) {
        *older = *newer;
        *newer = now;
    }
    return now_ms > older->at_ms ? (double)(bytes - older->bytes) * 1000 / (double)(now_ms - older->at_ms) : 0;
}

/* Lanes that only the disk limits fill it together. */
static void measure_lanes(struct fed_peer *p, uint64_t now_ms, struct lane_fill fills[LANES])
{
    double growth[LANES], total = 0;

    for (unsigned i = 0; i < LANES; i++) {
        fills[i] = (struct lane_fill){ .lane = (enum lane)i, .bytes = atomic_load(&p->bytes[i]) };
        growth[i] = sample_growth(&p->queue_watch, (enum lane)i, fills[i].bytes, now_ms);
        total += growth[i];
        disk_share_note_queue(fills[i].bytes);
    }
    for (unsigned i = 0; i < LANES; i++) {
        struct lane_fill *f = &fills[i];
        double            rate, left_s;

        f->capacity = max_u64(fed_lane_capacity(p, f->lane), max_u64(f->bytes, 1));
        f->percent = (unsigned)((double)f->bytes * 100 / (double)f->capacity);
        rate = f->capacity < fed_lane_max_bytes(p, f->lane) ? total : growth[i];
        left_s = rate > 0 ? (double)(f->capacity - f->bytes) / rate : (double)UINT32_MAX;
        f->seconds_left = left_s < (double)UINT32_MAX ? (uint64_t)left_s : NOT_GROWING;
    }
}

static json_t *fill_details(const struct fed_peer *p, const struct lane_fill *f)
{
    return json_pack("{s:s, s:s, s:I, s:I}", fed_peer_kind(p), p->name, "priority", lane_name(f->lane), "backlog_bytes",
                     (json_int_t)f->bytes, "max_bytes", (json_int_t)min_u64(f->capacity, INT64_MAX));
}

static void describe_time_left(char *to, size_t size, uint64_t seconds)
{
    if (seconds == NOT_GROWING)
        (void)snprintf(to, size, "is not growing now");
    else if (seconds < 120)
        (void)snprintf(to, size, "will be full in about %" PRIu64 " s", seconds);
    else if (seconds < 2 * (uint64_t)SOON_S)
        (void)snprintf(to, size, "will be full in about %" PRIu64 " minutes", seconds / 60);
    else
        (void)snprintf(to, size, "will be full in about %" PRIu64 " hours", seconds / 3600);
}

static void raise_filling(const struct fed_peer *p, const struct lane_fill *f)
{
    json_t *details = fill_details(p, f);
    char    left[64], message[256];

    (void)json_object_set_new(details, "seconds_left",
                              f->seconds_left == NOT_GROWING ? json_null() : json_integer((json_int_t)f->seconds_left));
    describe_time_left(left, sizeof(left), f->seconds_left);
    (void)snprintf(message, sizeof(message), "the %s queue of %s %s is %u %% full and %s", lane_name(f->lane),
                   fed_peer_kind(p), p->name, f->percent, left);
    alarm_update(alarm_name(FILLING_ALARM, p).text, details, message);
}

static void raise_full(const struct fed_peer *p, const struct lane_fill *f, enum fed_room room)
{
    const char *effect = room == FED_HAS_ROOM         ? "old messages are dropped"
                         : fed_policy(p)->always_refuses[f->lane]
                             ? "publishers are refused"
                             : "new messages become gaps if they have other receivers, and are refused if not";
    char        message[320];

    (void)snprintf(message, sizeof(message), "the %s queue of %s %s %s: %s", lane_name(f->lane), fed_peer_kind(p),
                   p->name, room >= FED_AT_HEADROOM ? "has no more room on the disk" : "is full", effect);
    alarm_update(alarm_name(FULL_ALARM, p).text, fill_details(p, f), message);
}

static void watch_dropping(struct fed_peer *p, uint64_t now_ms)
{
    struct fed_queue_watch *watch = &p->queue_watch;
    uint64_t                dropped = atomic_load(&p->dropped);

    if (dropped > watch->dropped)
        watch->dropping_until_ms = now_ms + DROPPING_MS;
    watch->dropped = dropped;
    if (follow_alarm(DROPPING_ALARM, p, &watch->is_dropping, now_ms < watch->dropping_until_ms))
        (void)alarm_activate(alarm_name(DROPPING_ALARM, p).text, json_pack("{s:s}", fed_peer_kind(p), p->name),
                             "messages to or from %s %s have been dropped in the last 5 minutes; the receiver's gap events "
                             "say which",
                             fed_peer_kind(p), p->name);
}

/* An empty lane on a full disk is left to the alarm disk_reserve. */
static bool is_full(const struct fed_peer *p, const struct lane_fill *f, enum fed_room room)
{
    bool drops_old =
        fed_policy(p)->limits[f->lane].overflow != LANE_REJECT_NEW && p->queue_watch.is_dropping && f->percent >= 80;

    return f->bytes > 0 && (room != FED_HAS_ROOM || drops_old);
}

/* A small backlog may use the headroom of the disk, and then has no capacity to measure it by. */
static bool is_filling(const struct fed_peer *p, const struct lane_fill *f)
{
    return f->percent >= LOW_PERCENT && f->bytes < f->capacity &&
           (p->queue_watch.is_filling || f->percent >= HALF_PERCENT || f->seconds_left < SOON_S);
}

static void watch_peer(struct worker *w, struct fed_peer *p, uint64_t now_ms)
{
    struct lane_fill        fills[LANES];
    const struct lane_fill *full = NULL, *filling = NULL;

    watch_dropping(p, now_ms);
    measure_lanes(p, now_ms, fills);
    for (const struct lane_fill *f = fills; f < fills + LANES; f++) {
        if (is_full(p, f, fed_lane_room(w, p, f->lane)))
            full = full ? full : f;
        else if (is_filling(p, f) && (!filling || f->seconds_left < filling->seconds_left))
            filling = f;
    }
    (void)follow_alarm(FULL_ALARM, p, &p->queue_watch.is_full, full != NULL);
    (void)follow_alarm(FILLING_ALARM, p, &p->queue_watch.is_filling, filling != NULL);
    if (full)
        raise_full(p, full, fed_lane_room(w, p, full->lane));
    if (filling)
        raise_filling(p, filling);
}

void fed_queue_alarms_tick(struct worker *w)
{
    uint64_t now_ms = clock_monotonic_ms();

    FED_EACH_PEER(p)
    {
        watch_peer(w, p, now_ms);
    }
}
