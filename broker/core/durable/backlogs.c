/* backlogs.c - see backlogs.h. */
#include "broker/core/durable/backlogs.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/backlog_holder.h"
#include "broker/core/durable/drops/stored_cursor.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/offline_watch.h"
#include "broker/core/durable/stream/collection.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/store/durable_store.h"
#include "cluster/consensus/cluster.h"
#include "storage/shard/backlog_scan.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/limits.h"
#include "storage/shard/trim_gain.h"

enum {
    LISTED_MAX = 32,
    OWNER_WORTH_BYTES = 64 * KIB,
    OWNER_KNOWN_MS = 10000,
    OWNER_SHARDS_MAX = 4,
    OWNER_SESSIONS_MAX = 256, /* of one client shard: no index leads from a filter to its sessions */
    OWNER_SUBSCRIPTIONS_MAX = 16,
    ROOM_EVERY_MS = 3000, /* the last drop has been applied and checkpointed by then */
    ROOM_ALARM_MS = 60000,
    VAIN_SEARCH_PAUSE_MS = 10000,
    QUEUE_UNREAD_MS = 60000,
    OLD_AFTER_SURVEYS = 5, /* after a stall or a start, shards first have to learn what has been read */
    OLD_UPDATE_SURVEYS = 60,
};

struct backlog {
    char    *filter;
    uint64_t bytes, messages, oldest_ms;
    uint64_t fid, part_bytes; /* of its largest part, which is in `shard` */
    uint16_t shard;
    bool     is_collection, is_read_here, is_qos0;
    bool     stays;           /* a stream or queue that does not give way */
    char    *client_id; /* of the holder that is furthest behind, an offline one if there is one; NULL: unknown */
    uint64_t position; /* of that holder */
    unsigned offline_holders, connected_holders; /* that the bounded search has found */
    uint64_t searched_ms; /* monotonic; 0: never */
};

struct backlogs {
    struct durable     *durable;
    pthread_mutex_t     lock; /* the state thread holds it while it changes `listed` */
    struct backlog      listed[LISTED_MAX];
    unsigned            count;
    atomic_ullong       made_room_ms; /* monotonic; 0: not lately */
    uint64_t            search_at_ms; /* the state thread's, monotonic: of the next search among all filters */
    atomic_bool         guards_gateway, is_crowded;
    uint64_t            protected_ms; /* the state thread's: of the last survey */
    uint64_t            oldest_ms;    /* the state thread's: of all backlogs; UINT64_MAX: there is none */
    bool                is_disk_low, lends_headroom; /* the state thread's */
    unsigned            old_surveys; /* the state thread's: in a row that have found an old backlog */
    struct offline_watch offline; /* the state thread's */
    struct backlog_scan scans[];      /* [shards] */
};

static void backlog_fini(struct backlog *x)
{
    free(x->filter);
    free(x->client_id);
}

struct backlogs *backlogs_new(struct durable *d)
{
    struct backlogs *b = mem_zalloc(sizeof(*b) + d->placement.shards * sizeof(b->scans[0]));

    b->durable = d;
    b->protected_ms = b->oldest_ms = UINT64_MAX;
    (void)pthread_mutex_init(&b->lock, NULL);
    return b;
}

void backlogs_free(struct backlogs *b)
{
    if (!b)
        return;
    for (unsigned i = 0; i < b->count; i++)
        backlog_fini(&b->listed[i]);
    offline_watch_fini(&b->offline);
    (void)pthread_mutex_destroy(&b->lock);
    free(b);
}

/* ---- whose it is ---- */

/* A holder has not read the older half of the backlog. A reader that keeps up is none, although its stored cursor lags a little. */
struct owner_search {
    struct backlog      *backlog;
    struct client_shard *clients;
    uint64_t             middle;    /* ordinal */
    uint64_t             position;  /* of the current session's cursor; UINT64_MAX: it has none */
    bool                 is_member; /* of the shared group whose backlog it is */
    bool                 is_suspended;
};

static void compare_subscription(void *search, struct subscription_row *row)
{
    struct owner_search  *s = search;
    struct stored_cursors cursors = { 0 };
    struct topic_filter   f;

    if (!view_eq_str(row->filter, s->backlog->filter))
        return;
    s->is_member = topic_filter_parse(row->filter, &f) && topic_filter_is_shared(&f);
    s->is_suspended = row->wants & WANTS_SUSPENDED;
    stored_cursors_add(&cursors, row);
    for (const struct stored_cursor *c = cursors.all; c && c < cursors.all + cursors.count; c++) {
        if (c->name.t == s->backlog->shard && c->name.fid == s->backlog->fid)
            s->position = c->base;
    }
    stored_cursors_fini(&cursors);
}

/* The members of a group hold its backlog together, so none of them is named. A suspended subscription counts as offline. */
static void compare_session(void *search, struct view client_id, const struct session_row *row)
{
    struct owner_search     *s = search;
    struct backlog          *x = s->backlog;
    struct subscription_mark at = { 0 };
    bool                     is_away, is_first_offline;

    s->position = UINT64_MAX;
    s->is_member = false;
    (void)client_some_subscriptions(s->clients, row->sid, &at, OWNER_SUBSCRIPTIONS_MAX, compare_subscription, s);
    is_away = session_row_is_away(row) || s->is_suspended;
    is_first_offline = is_away && x->offline_holders == 0;
    if ((!s->is_member && s->position >= s->middle) || (!is_away && x->client_id && x->offline_holders > 0))
        return;
    x->offline_holders += is_away;
    x->connected_holders += !is_away;
    if (s->is_member || (x->client_id && !is_first_offline && s->position >= x->position))
        return;
    free(x->client_id);
    x->client_id = mem_strndup(client_id);
    x->position = s->position;
}

static void find_owner(const struct durable *d, struct backlog *x)
{
    uint64_t floor, head;
    uint16_t c;

    free(x->client_id);
    x->client_id = NULL;
    x->offline_holders = x->connected_holders = 0;
    x->searched_ms = clock_monotonic_ms();
    if (x->is_collection || !shard_bounds(d->shards[x->shard], x->fid, &floor, &head))
        return;
    for (unsigned i = 0; i < OWNER_SHARDS_MAX && backlog_reader_shard(d->shards[x->shard], x->fid, i, &c); i++) {
        struct owner_search search = { .backlog = x, .middle = floor + (head - floor + 1) / 2 };
        struct session_mark at = { 0 };

        if (c >= d->placement.shards || !durable_has(d, c))
            continue;
        search.clients = shard_client(d->shards[c]);
        (void)!client_some_sessions(search.clients, &at, OWNER_SESSIONS_MAX, compare_session, &search);
        buffer_fini(&at.client_id);
    }
}

/* One search a second, for the backlog that has waited longest. */
static void find_next_owner(struct backlogs *b)
{
    struct backlog *next = NULL;

    for (struct backlog *x = b->listed; x < b->listed + b->count; x++) {
        if (!x->is_collection && x->bytes >= OWNER_WORTH_BYTES && (!next || x->searched_ms < next->searched_ms))
            next = x;
    }
    if (next && (!next->searched_ms || clock_monotonic_ms() - next->searched_ms >= OWNER_KNOWN_MS))
        find_owner(b->durable, next);
}

/* ---- the list ---- */

/* NULL: the list is full of larger ones. */
static struct backlog *entry_for(struct backlogs *b, const struct filter_backlog *part)
{
    struct backlog *x = b->listed;

    for (unsigned i = 0; i < b->count; i++) {
        if (view_eq_str(part->name.text, b->listed[i].filter))
            return &b->listed[i];
        if (b->listed[i].bytes < x->bytes)
            x = &b->listed[i];
    }
    if (b->count < LISTED_MAX)
        x = &b->listed[b->count++];
    else if (x->bytes < part->bytes)
        backlog_fini(x);
    else
        return NULL;
    *x = (struct backlog){ .filter = mem_strndup(part->name.text), .oldest_ms = UINT64_MAX };
    return x;
}

/* Readers on other nodes show only in the progress of a queue. */
static bool collection_stays(const struct durable *d, const struct filter_backlog *part)
{
    struct collection *c = collection_find_text(d->broker, part->name.text);
    bool               gives_way = c && c->gives_way;

    collection_unref(c);
    return !gives_way || part->is_read_here || part->job_done_ms + QUEUE_UNREAD_MS > store_clock_ms();
}

static void add_largest(struct backlogs *b, uint16_t t)
{
    for (unsigned i = 0; i < BACKLOG_SCAN_KEPT; i++) {
        uint64_t              fid = b->scans[t].largest[i];
        struct filter_backlog part;
        struct backlog       *x = backlog_of_filter(b->durable->shards[t], fid, &part) ? entry_for(b, &part) : NULL;

        if (!x)
            continue;
        x->bytes += part.bytes;
        x->messages += part.messages;
        x->oldest_ms = min_u64(x->oldest_ms, part.oldest_ms);
        if (part.bytes >= x->part_bytes) {
            x->part_bytes = part.bytes;
            x->fid = fid;
            x->shard = t;
        }
        x->is_collection = part.is_collection;
        x->stays |= part.is_collection && collection_stays(b->durable, &part);
        x->is_qos0 = part.is_qos0 && !part.is_collection;
        x->is_read_here |= part.is_read_here;
    }
}

/* A filter with many subscribers also keeps messages that all of them have read. */
static bool has_reader_behind(const struct durable *d, uint16_t t, uint64_t fid)
{
    uint64_t floor, head;
    uint16_t c;

    if (!shard_bounds(d->shards[t], fid, &floor, &head))
        return false;
    for (unsigned i = 0; backlog_reader_shard(d->shards[t], fid, i, &c); i++) {
        if (c >= d->placement.shards || !durable_has(d, c) ||
            client_has_reader_below(shard_client(d->shards[c]), t, fid, head))
            return true;
    }
    return false;
}

/* `oldest` becomes the shard's oldest backlog of QoS 1 and 2, if that is older. */
static uint64_t oldest_ms_in(struct backlogs *b, uint16_t t, struct backlog *oldest)
{
    uint64_t              oldest_ms = UINT64_MAX;
    struct filter_backlog part;

    for (unsigned i = 0; i < BACKLOG_SCAN_KEPT; i++) {
        if (!backlog_of_filter(b->durable->shards[t], b->scans[t].oldest[i], &part) || !part.oldest_ms)
            continue;
        oldest_ms = min_u64(oldest_ms, part.oldest_ms);
        if (!part.is_qos0 && part.oldest_ms < oldest->oldest_ms &&
            has_reader_behind(b->durable, t, b->scans[t].oldest[i]))
            *oldest = (struct backlog){ .oldest_ms = part.oldest_ms, .fid = b->scans[t].oldest[i], .shard = t };
    }
    return oldest_ms;
}

static int larger_first(const void *a, const void *b)
{
    const struct backlog *x = a, *y = b;

    return x->bytes != y->bytes ? (x->bytes < y->bytes ? 1 : -1)
                                : (x->messages < y->messages) - (x->messages > y->messages);
}

static uint64_t age_s(uint64_t since_ms)
{
    uint64_t now_ms = store_clock_ms();

    return since_ms ? (now_ms - min_u64(now_ms, since_ms)) / 1000 : 0;
}

static void set_gauge(enum metric gauge, uint64_t value)
{
    metric_add(gauge, (long long)value - metric_get(gauge));
}

static void raise_age_alarm(const char *filter, const char *client_id, uint64_t oldest_ms, const char *limit)
{
    char message[400];

    (void)snprintf(message, sizeof(message), "messages for %.80s%s%.80s %s", filter, client_id ? " of client " : "",
                   client_id ? client_id : "", limit);
    alarm_update(
        "backlog_old",
        json_pack("{s:s?, s:s?, s:I}", "filter", filter, "clientid", client_id, "age_s", (json_int_t)age_s(oldest_ms)),
        message);
}

static void report_old_backlog(const struct backlogs *b, struct backlog x)
{
    const struct durable *d = b->durable;
    struct filter_backlog part;

    if (!backlog_of_filter(d->shards[x.shard], x.fid, &part))
        return;
    x.filter = mem_strndup(part.name.text);
    find_owner(d, &x);
    raise_age_alarm(x.filter, x.client_id, x.oldest_ms,
                    b->protected_ms == UINT64_MAX
                        ? "have waited for more than half of durable_sessions.message_retention_period"
                        : "are old, and will be dropped if the disk becomes short");
    backlog_fini(&x);
}

static bool is_offline(const struct backlog *x)
{
    if (x->is_collection)
        return !x->stays;
    if (x->offline_holders + x->connected_holders == 0)
        return !x->is_read_here;
    return x->client_id ? x->offline_holders > 0 : x->connected_holders == 0;
}

/* Backlogs can share messages, so the sum may be too high. */
static uint64_t offline_bytes(const struct backlogs *b)
{
    uint64_t bytes = 0;

    for (const struct backlog *x = b->listed; x < b->listed + b->count; x++)
        bytes += is_offline(x) ? x->bytes : 0;
    return bytes;
}

/* The disk is near its headroom, or will be before the offline backlogs have tripled. */
static bool is_disk_at_risk(const struct backlogs *b)
{
    struct disk_account account = disk_reserve_account(&b->durable->disk->reserve);

    return account.room_bytes < account.near_bytes + 2 * offline_bytes(b);
}

static void watch_age(struct backlogs *b, struct backlog oldest, uint64_t retention_ms)
{
    bool is_old = age_s(oldest.oldest_ms) > retention_ms / 2000, is_at_risk;

    if (b->count > 0)
        offline_watch_step(&b->offline, b->durable, retention_ms);
    else
        offline_watch_fini(&b->offline);
    is_at_risk = is_old || b->offline.client_id;
    if (!is_at_risk && b->old_surveys >= OLD_AFTER_SURVEYS)
        (void)alarm_deactivate("backlog_old");
    b->old_surveys = is_at_risk ? b->old_surveys + 1 : 0;
    if (b->old_surveys % OLD_UPDATE_SURVEYS != OLD_AFTER_SURVEYS)
        return;
    if (is_old)
        report_old_backlog(b, oldest);
    else
        raise_age_alarm(b->offline.filter, b->offline.client_id, b->offline.oldest_ms,
                        "wait, and the client has been offline for more than half of its session expiry interval or "
                        "of the retention period");
}

void backlogs_survey(struct backlogs *b, uint64_t retention_ms, uint64_t protected_ms)
{
    struct backlog        oldest = { .oldest_ms = UINT64_MAX };
    const struct durable *d = b->durable;
    uint64_t              messages = 0, oldest_ms = UINT64_MAX;

    (void)pthread_mutex_lock(&b->lock);
    for (struct backlog *x = b->listed; x < b->listed + b->count; x++) {
        x->bytes = x->part_bytes = x->messages = 0;
        x->oldest_ms = UINT64_MAX;
        x->is_read_here = x->stays = false;
    }
    for (uint16_t t = 0; t < d->placement.shards; t++) {
        if (!durable_has(d, t))
            continue;
        backlog_scan_step(d->shards[t], &b->scans[t]);
        add_largest(b, t);
        if (!cluster_leads(d->cluster, t))
            continue;
        messages += b->scans[t].messages;
        oldest_ms = min_u64(oldest_ms, oldest_ms_in(b, t, &oldest));
    }
    qsort(b->listed, b->count, sizeof(b->listed[0]), larger_first);
    while (b->count > 0 && b->listed[b->count - 1].messages == 0)
        backlog_fini(&b->listed[--b->count]);
    find_next_owner(b);
    (void)pthread_mutex_unlock(&b->lock);
    set_gauge(METRIC_DURABLE_BACKLOG_MESSAGES, messages);
    set_gauge(METRIC_DURABLE_BACKLOG_AGE_SECONDS, age_s(oldest_ms));
    b->protected_ms = protected_ms;
    b->oldest_ms = oldest_ms;
    for (const struct backlog *x = b->listed; x < b->listed + b->count; x++) {
        b->oldest_ms = min_u64(b->oldest_ms, x->oldest_ms); /* also of shards that are led elsewhere */
        if (x->is_collection && !x->stays && protected_ms != UINT64_MAX && x->oldest_ms < oldest.oldest_ms &&
            cluster_leads(d->cluster, x->shard))
            oldest = (struct backlog){ .oldest_ms = x->oldest_ms, .fid = x->fid, .shard = x->shard, .is_collection = true };
    }
    watch_age(b, oldest, is_disk_at_risk(b) ? min_u64(retention_ms, protected_ms) : retention_ms);
    if (b->made_room_ms && clock_monotonic_ms() - b->made_room_ms >= ROOM_ALARM_MS) {
        b->made_room_ms = 0;
        (void)alarm_deactivate("disk_dropping");
    }
}

json_t *backlogs_list(struct broker *broker)
{
    struct backlogs *b = broker->durable ? broker->durable->backlogs : NULL;
    json_t *list = json_array();

    if (!b)
        return list;
    (void)pthread_mutex_lock(&b->lock);
    for (const struct backlog *x = b->listed; x < b->listed + b->count; x++) {
        json_t *row = json_pack("{s:o?, s:I, s:I, s:I}", "filter", json_string(x->filter), "bytes", (json_int_t)x->bytes,
                                "messages", (json_int_t)x->messages, "age_s", (json_int_t)age_s(x->oldest_ms));

        if (x->client_id && json_object_set_new(row, "clientid", json_string(x->client_id)) == 0)
            (void)json_object_set_new(row, "connected", json_boolean(x->offline_holders == 0));
        if (x->client_id && x->offline_holders > 1)
            (void)json_object_set_new(row, "other_offline_clients", json_integer(x->offline_holders - 1));
        backlog_holder_describe(row);
        (void)json_array_append_new(list, row);
    }
    (void)pthread_mutex_unlock(&b->lock);
    return list;
}

/* ---- making room ---- */

/* What the volume lacks although the checkpoints that are due have given their space back. */
static uint64_t bytes_to_drop(const struct backlogs *b)
{
    const struct durable *d = b->durable;
    struct disk_account   account = disk_reserve_account(&d->disk->reserve);
    uint64_t              bytes = disk_reserve_is_short(&d->disk->reserve) ? account.shortfall_bytes : 0;

    if (b->lends_headroom && account.level < DISK_AT_RESERVE)
        bytes -= min_u64(bytes, account.lendable_bytes);
    for (uint16_t t = 0; bytes > 0 && t < d->placement.shards; t++)
        bytes -= durable_has(d, t) ? min_u64(bytes, shard_dead_bytes(d->shards[t])) : 0;
    return bytes;
}

static void raise_backlog_alarm(const struct backlogs *b)
{
    const struct backlog *x = b->listed;
    char                  message[400];

    while (!is_offline(x))
        x++;
    assert(x < b->listed + b->count);
    (void)snprintf(message, sizeof(message),
                   "offline sessions fill the disk, so QoS 0 is no longer stored for them. Largest backlog: "
                   "%.80s%s%.80s (%llu MB)",
                   x->filter, x->client_id ? " of client " : "", x->client_id ? x->client_id : "",
                   (unsigned long long)(x->bytes / MIB));
    alarm_update("offline_backlog", json_pack("{s:s?, s:s?}", "filter", x->filter, "clientid", x->client_id), message);
}

/* Other files may have filled the volume, so this alarm does not wait for a backlog. */
static void warn_of_low_disk(struct backlogs *b, struct disk_account account)
{
    bool was_low = b->is_disk_low;
    char message[200];

    b->is_disk_low = b->guards_gateway && account.room_bytes < account.near_bytes + (was_low ? account.small_bytes : 0);
    if (b->is_disk_low) {
        (void)snprintf(message, sizeof(message),
                       "the disk has %llu MB left above its reserve. Near the reserve, offline sessions lose their "
                       "oldest messages",
                       (unsigned long long)(account.room_bytes / MIB));
        alarm_update("disk_low", json_pack("{s:I}", "free_bytes", (json_int_t)account.free_bytes), message);
    } else if (was_low) {
        (void)alarm_deactivate("disk_low");
    }
}

void backlogs_guard_gateway(struct backlogs *b, bool is_on, bool has_queues)
{
    struct disk_reserve *reserve = &b->durable->disk->reserve;
    struct disk_account  account = disk_reserve_account(reserve);
    uint64_t             bytes = offline_bytes(b);
    bool                 was_crowded = b->is_crowded, matters = is_on && bytes > account.small_bytes;
    uint64_t             allowed_bytes = account.room_bytes / (was_crowded ? 4 : 2); /* so that it does not flap */

    b->guards_gateway = is_on;
    b->lends_headroom = is_on && !has_queues;
    warn_of_low_disk(b, account);
    b->is_crowded = matters && (bytes > allowed_bytes || disk_reserve_is_short(reserve));
    disk_reserve_free_early(reserve, matters || age_s(b->oldest_ms) > b->protected_ms / 1000);
    if (b->is_crowded)
        raise_backlog_alarm(b);
    else if (was_crowded)
        (void)alarm_deactivate("offline_backlog");
}

/* A burst can fill the volume between two surveys. */
bool backlogs_shed_qos0(const struct backlogs *b)
{
    const struct disk_reserve *reserve = &b->durable->disk->reserve;

    return b->guards_gateway &&
           (b->is_crowded || (disk_reserve_is_short(reserve) && disk_reserve_account(reserve).shortfall_bytes > 0));
}

static void copy_trim(void *to, const struct trim_item *item)
{
    *(struct trim_item *)to = *item;
}

static void raise_dropping_alarm(struct backlogs *b, const char *filter, const char *client_id)
{
    b->made_room_ms = clock_monotonic_ms();
    (void)alarm_activate("disk_dropping", json_pack("{s:s?, s:s?}", "filter", filter, "clientid", client_id),
                         "the disk is nearly full, and the oldest messages of absent or stuck readers are dropped, first "
                         "those of %.80s%s%.80s",
                         filter, client_id ? " of client " : "", client_id ? client_id : "");
}

struct trim_output {
    struct backlogs *backlogs;
    void (*fn)(void *arg, uint16_t shard, const struct trim_item *item);
    void    *arg;
    uint64_t before_ms; /* store time: later messages stay; UINT64_MAX: none must */
    uint16_t shard;     /* of trim_whole() */
    bool     has_spared; /* trim_whole() has left old messages, because they would free nothing */
};

/* Without isolate, a stuck session gives way in the end. */
static bool keeps_its_messages(void *output, const struct filter_backlog *other)
{
    const struct trim_output *out = output;

    return other->is_collection ? collection_stays(out->backlogs->durable, other) : out->before_ms == UINT64_MAX;
}

/* Names the oldest messages of the backlog, at most about `bytes`, and returns how much that frees. A trim names an ordinal, so nodes
 * that make room at the same time do not drop twice as much. */
static uint64_t trim_backlog(struct trim_output *out, const struct backlog *x, uint64_t bytes)
{
    const struct durable *d = out->backlogs->durable;
    uint64_t              trimmed = 0;

    for (uint16_t t = 0; t < d->placement.shards; t++) {
        for (unsigned i = 0; durable_has(d, t) && i < BACKLOG_SCAN_KEPT; i++) {
            uint64_t              fid = out->backlogs->scans[t].largest[i], floor, head;
            struct filter_backlog part;
            struct trim_gain      gain;
            struct trim_item      item = { 0 }, old = { .n = out->before_ms == UINT64_MAX ? UINT64_MAX : 0 };

            if (!backlog_of_filter(d->shards[t], fid, &part) || !view_eq_str(part.name.text, x->filter) ||
                !shard_bounds(d->shards[t], fid, &floor, &head))
                continue;
            if (out->before_ms != UINT64_MAX)
                limits_find_old_of(d->shards[t], fid, out->before_ms, copy_trim, &old);
            limits_find_share(d->shards[t], fid, (double)bytes / (double)(x->bytes + 1), copy_trim, &item);
            gain = trim_gain_of(d->shards[t], fid, old.n, keeps_its_messages, out);
            item.n = min_u64(item.n, gain.last);
            if (item.n <= floor)
                continue;
            trimmed +=
                1 + (uint64_t)((double)part.bytes / (double)part.messages * (double)(item.n - floor) * gain.share);
            out->fn(out->arg, t, &item);
        }
    }
    if (trimmed > 0)
        raise_dropping_alarm(out->backlogs, x->filter, x->client_id);
    return trimmed;
}

/* Up to half of the largest backlog of the absent that frees room. False: there is none. */
static bool trim_largest(struct trim_output *out, uint64_t bytes, bool only_qos0)
{
    struct backlogs *b = out->backlogs;
    uint64_t         small_bytes = disk_reserve_account(&b->durable->disk->reserve).small_bytes;
    bool             has_trimmed = false;

    (void)pthread_mutex_lock(&b->lock);
    for (struct backlog *x = b->listed; x < b->listed + b->count && !has_trimmed; x++) {
        if (x->stays || (only_qos0 && (!x->is_qos0 || x->bytes <= small_bytes)))
            continue;
        find_owner(b->durable, x);
        has_trimmed = is_offline(x) && trim_backlog(out, x, min_u64(bytes, x->bytes / 2)) > 0;
    }
    (void)pthread_mutex_unlock(&b->lock);
    return has_trimmed;
}

/* On a gateway, the backlogs of QoS 0 subscriptions go first. */
static void trim_any_age(struct trim_output *out, uint64_t bytes)
{
    const struct backlogs *b = out->backlogs;

    if (!b->guards_gateway || (b->is_crowded && !trim_largest(out, bytes, true)))
        (void)trim_largest(out, bytes, false);
}

/* The list knows better whether a backlog is read, also on another node. */
static void trim_whole(void *output, const struct trim_item *old)
{
    struct trim_output   *out = output;
    struct backlogs      *b = out->backlogs;
    struct filter_backlog part;
    uint64_t              last;
    char                 *filter;

    if (!backlog_of_filter(b->durable->shards[out->shard], old->fid, &part))
        return;
    for (const struct backlog *x = b->listed; x < b->listed + b->count; x++) {
        if (view_eq_str(part.name.text, x->filter) && !is_offline(x))
            return;
    }
    last = trim_gain_of(b->durable->shards[out->shard], old->fid, old->n, keeps_its_messages, out).last;
    out->has_spared |= last == 0;
    if (last == 0)
        return;
    out->fn(out->arg, out->shard, &(struct trim_item){ .fid = old->fid, .n = last, .reason = TRIM_QUOTA });
    filter = mem_strndup(part.name.text);
    raise_dropping_alarm(b, filter, NULL);
    free(filter);
}

/* Trims the listed backlogs of the absent, or those of connected sessions. Returns how much that frees. */
static uint64_t trim_listed(struct trim_output *out, uint64_t bytes, bool of_offline)
{
    struct backlogs *b = out->backlogs;
    uint64_t         trimmed = 0;

    (void)pthread_mutex_lock(&b->lock);
    for (struct backlog *x = b->listed; x < b->listed + b->count && trimmed < bytes; x++) {
        /* `oldest_ms` can be too late. trim_unlisted() makes up for that, but not for streams and queues. */
        if (x->stays || (!x->is_collection && x->oldest_ms >= out->before_ms))
            continue;
        find_owner(b->durable, x);
        if (is_offline(x) == of_offline)
            trimmed += trim_backlog(out, x, min_u64(bytes - trimmed, x->bytes));
    }
    (void)pthread_mutex_unlock(&b->lock);
    return trimmed;
}

/* A fleet of forgotten devices has more backlogs than the list, each of them small. The search reads from each of them. */
static void trim_unlisted(struct trim_output *out)
{
    struct backlogs      *b = out->backlogs;
    const struct durable *d = b->durable;

    if (clock_monotonic_ms() < b->search_at_ms)
        return;
    for (out->shard = 0; out->shard < d->placement.shards; out->shard++) {
        if (durable_has(d, out->shard))
            limits_find_old_unwatched(d->shards[out->shard], &b->scans[out->shard].old_at, out->before_ms, trim_whole,
                                      out);
    }
    if (out->has_spared)
        b->search_at_ms = clock_monotonic_ms() + VAIN_SEARCH_PAUSE_MS;
}

static void trim_old(struct trim_output *out, uint64_t bytes)
{
    uint64_t last_trim_ms = out->backlogs->made_room_ms;

    if (trim_listed(out, bytes, true) < bytes / 2)
        trim_unlisted(out);
    if (out->backlogs->made_room_ms == last_trim_ms) /* a stuck subscriber must not stop the publishers either */
        (void)trim_listed(out, bytes, false);
}

void backlogs_make_room(struct backlogs *b, bool isolates,
                        void (*fn)(void *arg, uint16_t shard, const struct trim_item *item), void *arg)
{
    uint64_t           now_ms = store_clock_ms();
    uint64_t           bytes = clock_monotonic_ms() - b->made_room_ms >= ROOM_EVERY_MS ? bytes_to_drop(b) : 0;
    struct trim_output out = { .backlogs = b,
                               .fn = fn,
                               .arg = arg,
                               .before_ms = isolates ? UINT64_MAX : now_ms - min_u64(now_ms, b->protected_ms) };

    if (bytes == 0 || out.before_ms == 0)
        return;
    if (isolates)
        trim_any_age(&out, bytes);
    else
        trim_old(&out, bytes);
}

bool backlogs_have_made_room(const struct backlogs *b)
{
    return b->made_room_ms != 0;
}
