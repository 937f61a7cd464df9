/* summary.c - see summary.h. */
#include "bridge/devices/service/summary.h"

#include <pthread.h>

#include "broker/core/broker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/metrics.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

enum { LAYOUT = 1 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static json_t *summary GUARDED_BY(lock);

static struct {
    uint64_t  digest;
    long long gauges[3];
    bool      is_sharing;
} last;

static struct tables *tables(void)
{
    return service.broker->state->tables;
}

/* ---- the table ---- */

static void read_row(const char *device, struct device_status *out)
{
    struct buffer value = { 0 };
    bool          found = tables_get(tables(), TABLES_DEVICE_STATES, view_of(device), &value);
    struct cursor c = cursor_of(found ? buffer_view(&value) : VIEW(""));

    out->is_known = read_u8(&c) == LAYOUT && read_le(&c, 8) == out->owner.epoch;
    if (out->is_known) {
        out->state = (enum device_state)read_u8(&c);
        out->bad_tags = (uint32_t)read_le(&c, 4);
        (void)snprintf(out->reason, sizeof(out->reason), "%.*s", (int)cursor_left(&c), (const char *)c.p);
    }
    buffer_fini(&value);
}

/* False: the table has it so already. */
static bool put_row(struct tables_request *r, const struct live_device *d)
{
    struct view   key = view_of(d->settings->name);
    struct buffer value = { 0 }, stored = { 0 };
    bool          is_news;

    put_le(&value, LAYOUT, 1);
    put_le(&value, d->epoch, 8);
    put_le(&value, d->model->state, 1);
    put_le(&value, d->model->bad_tags, 4);
    buffer_append_view(&value, view_of(d->model->state == DEVICE_OFFLINE ? d->model->reason : ""));
    is_news = !(tables_get(tables(), TABLES_DEVICE_STATES, key, &stored) &&
                view_eq(buffer_view(&stored), buffer_view(&value))) &&
              tables_request_has_room(r, key.len, buffer_len(&value));
    if (is_news)
        tables_request_put(r, TABLES_DEVICE_STATES, TABLES_ALWAYS, key, buffer_view(&value));
    buffer_fini(&value);
    buffer_fini(&stored);
    return is_news;
}

static void on_shared(UNUSED void *arg, UNUSED enum status st, UNUSED void *worker)
{
    last.is_sharing = false;
}

/* What fails, or is overwritten by an earlier owner, is put again a second later. */
static void share_states(void)
{
    struct tables_request *r = tables_request_new();

    for (size_t i = 0; i < service.count; i++)
        last.is_sharing |= ownership_is_held(service.devices[i]) && put_row(r, service.devices[i]);
    if (last.is_sharing)
        tables_commit(tables(), r, &service_worker()->mailbox, on_shared, NULL);
    else
        tables_request_free(r);
}

bool summary_is_first_hand(const struct live_device *d)
{
    return service_reads(d) && ownership_is_current();
}

struct device_status summary_status_of(const struct live_device *d)
{
    struct device_status s = { 0 };

    if (summary_is_first_hand(d)) {
        s = (struct device_status){ .is_known = true, .state = d->model->state, .bad_tags = d->model->bad_tags };
        (void)snprintf(s.reason, sizeof(s.reason), "%s", s.state == DEVICE_OFFLINE ? d->model->reason : "");
        (void)snprintf(s.owner.node, sizeof(s.owner.node), "%s",
                       service_is_clustered() ? service.broker->node_name : "");
    } else if (ownership_is_current() && ownership_find(d->settings->name, &s.owner)) {
        read_row(d->settings->name, &s);
    }
    return s;
}

/* ---- for other threads ---- */

static void set_summary(json_t *list)
{
    json_t *old;

    (void)pthread_mutex_lock(&lock);
    old = summary;
    summary = list;
    (void)pthread_mutex_unlock(&lock);
    json_decref(old);
}

static json_t *summarize(void)
{
    json_t *list = json_array();

    for (size_t i = 0; i < service.count; i++) {
        const struct device_settings *d = service.devices[i]->settings;
        struct device_status          s = summary_status_of(service.devices[i]);

        (void)json_array_append_new(
            list, json_pack("{s:s, s:s, s:s, s:s*, s:s, s:s*, s:I, s:I}", "name", d->name, "driver", d->driver->name,
                            "topic", d->topic, "node", *s.owner.node ? s.owner.node : NULL, "state",
                            s.is_known ? device_state_name(s.state) : "unknown", "reason", *s.reason ? s.reason : NULL,
                            "tags", (json_int_t)d->tag_count, "bad_tags", (json_int_t)s.bad_tags));
    }
    return list;
}

static void set_gauges(long long count, long long offline, long long bad_tags)
{
    static const enum metric metrics[] = { METRIC_DEVICES_COUNT, METRIC_DEVICES_OFFLINE, METRIC_DEVICES_BAD_TAGS };
    const long long          now[] = { count, offline, bad_tags };

    for (size_t i = 0; i < ARRAY_LEN(metrics); i++) {
        metric_add(metrics[i], now[i] - last.gauges[i]);
        last.gauges[i] = now[i];
    }
}

/* Alarms and gauges are the owner's, so that the cluster's list and sums have each device once. */
void summary_update(uint64_t now_ms)
{
    long long count = 0, offline = 0, bad_tags = 0;
    uint64_t  digest = 0;

    for (size_t i = 0; i < service.count; i++) {
        struct live_device *d = service.devices[i];
        const uint64_t      facts[] = { d->id, d->model->state, (uintptr_t)d->model->reason, d->model->bad_tags, d->digests.all };

        device_alarms_update(d, now_ms);
        if (!service_reads(d))
            continue;
        count++;
        offline += d->model->state == DEVICE_OFFLINE && d->settings->enable;
        bad_tags += d->settings->enable ? d->model->bad_tags : 0;
        digest = hash_bytes_seeded(facts, sizeof(facts), digest);
    }
    set_gauges(count, offline, bad_tags);
    if (service_is_clustered() && !last.is_sharing)
        share_states();
    if (service_is_clustered() || digest != last.digest)
        set_summary(summarize());
    last.digest = digest;
}

void summary_clear(void)
{
    set_summary(NULL);
}

json_t *devices_summary(void)
{
    json_t *copy;

    (void)pthread_mutex_lock(&lock);
    copy = summary ? json_deep_copy(summary) : json_array();
    (void)pthread_mutex_unlock(&lock);
    return copy;
}
