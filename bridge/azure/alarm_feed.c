/* alarm_feed.c - see alarm_feed.h. */
#include "bridge/azure/alarm_feed.h"

#include <errno.h>
#include <fnmatch.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "bridge/azure/node_feed.h"
#include "bridge/queue/replication.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/expr/json_text.h"

/* After a start, an alarm whose cause has lasted needs time to be raised again; until then its incident stays open. */
enum { GRACE_MS = 120000 };

enum handover { IDLE, AT_WORKER, STORED, NOT_STORED };

static struct {
    pthread_mutex_t lock;
    bool            worker_is_up;    /* under lock */
    atomic_int      handover;        /* enum handover */
    /* The following are the tick's; while AT_WORKER, the worker reads `changes`. */
    json_t         *incidents;       /* { action: { alarm: true if this process has queued the trigger } } */
    json_t         *changes;         /* [[action, record]] */
    char           *path;
    uint64_t        started_ms;      /* monotonic */
    uint64_t        started_store_ms;
    bool            all_taken;       /* the worker's */
} feed = { .lock = PTHREAD_MUTEX_INITIALIZER };

/* ---- worker 0 ---- */

static void on_changes_stored(void *unused, bool stored)
{
    (void)unused;
    atomic_store(&feed.handover, stored && feed.all_taken ? STORED : NOT_STORED);
}

static void queue_changes(struct worker *w, void *unused)
{
    struct hold *h;

    feed.all_taken = true;
    hold_open(w);
    for (size_t i = 0; i < json_array_size(feed.changes); i++) {
        const json_t *change = json_array_get(feed.changes, i), *record = json_array_get(change, 1);
        struct sink  *sink = sink_of(view_of(json_string_value(json_array_get(change, 0))));

        feed.all_taken &= node_feed_put(w, sink, OWN_ALARM, json_view_at(record, "name"), record);
    }
    h = hold_close(w);
    if (h)
        hold_then(h, on_changes_stored, unused);
    else
        on_changes_stored(unused, true);
}

static void set_worker_up(const struct worker *w, bool is_up)
{
    if (w->index != 0)
        return;
    (void)pthread_mutex_lock(&feed.lock);
    feed.worker_is_up = is_up;
    (void)pthread_mutex_unlock(&feed.lock);
}

static void on_worker_started(struct worker *w)
{
    set_worker_up(w, true);
}

static void on_worker_stopped(struct worker *w)
{
    set_worker_up(w, false);
}

/* ---- the comparison ---- */

struct comparison {
    const char *node;
    json_t     *active;    /* { name: record }; NULL until an action needs it */
};

static json_t *new_record(const char *event, const char *node, const char *name, const char *message)
{
    return json_pack("{s:s, s:o, s:o, s:o}", "event", event, "node", node_feed_text(view_of(node)), "name",
                     node_feed_text(view_of(name)), "message", node_feed_text(view_of(message)));
}

static void add_active_alarm(const struct alarm *a, void *comparison)
{
    struct comparison *c = comparison;
    json_t            *record = new_record("alarm.activated", c->node, a->name, a->message);

    (void)json_object_set_new(record, "details", json_deep_copy(a->details));
    (void)json_object_set_new(record, "activated_at", json_integer((json_int_t)a->activated_us));
    (void)json_object_set_new(c->active, json_string_value(json_object_get(record, "name")), record);
}

/* `patterns` is a list, or one text with commas. */
static bool is_wanted(const struct conf_value *patterns, const char *name)
{
    bool found = false;

    for (uint32_t i = 0; patterns->type == CONF_V_ARRAY && i < patterns->count && !found; i++)
        found = is_wanted(patterns->items[i], name);
    for (struct view rest = view_of(conf_value_is_scalar(patterns) ? patterns->text : ""); rest.len > 0 && !found;) {
        size_t comma = view_find(rest, ',');
        char  *pattern = mem_strndup(text_trim((struct view){ rest.p, comma }));

        /* federation_site_alarms/SITE stands for all alarms of that site. */
        found = fnmatch(pattern, name,
                        view_starts_with(view_of(name), VIEW("federation_site_alarms/")) ? FNM_LEADING_DIR : 0) == 0;
        free(pattern);
        rest = view_skip(rest, min_size(comma + 1, rest.len));
    }
    return found;
}

/* Release 0.6.0 and a drained node put triggers into the replicated queue. A resolve must not overtake those. */
static bool has_older_replicated_records(struct sink *sink)
{
    const struct queue *q = sink_wants_replication(sink) ? sink_replica(sink) : NULL;

    return q && atomic_load(&q->waiting) > 0 && atomic_load(&q->oldest_ms) <= feed.started_store_ms;
}

static void compare_action(void *comparison, struct sink *sink, const struct conf_value *patterns)
{
    struct comparison *c = comparison;
    json_t            *open = json_object_get(feed.incidents, sink->id), *value;
    const char        *name;

    if (!c->active) {
        c->active = json_object();
        alarms_each(true, add_active_alarm, c);
    }
    if (!own_records_fit(sink, OWN_ALARM))    /* it must not hold up the other actions; the difference is found again */
        return;
    json_object_foreach(c->active, name, value) {
        if (!json_is_true(json_object_get(open, name)) && is_wanted(patterns, name))
            (void)json_array_append_new(feed.changes, json_pack("[s, O]", sink->id, value));
    }
    json_object_foreach(open, name, value) {
        bool has_ended = !json_object_get(c->active, name) || !is_wanted(patterns, name);

        if (has_ended && !has_older_replicated_records(sink) &&
            (json_is_true(value) || clock_monotonic_ms() - feed.started_ms >= GRACE_MS))
            (void)json_array_append_new(
                feed.changes, json_pack("[s, o]", sink->id, new_record("alarm.deactivated", c->node, name, "ended")));
    }
}

/* ---- the file ---- */

static void save_incidents(void)
{
    if (json_text_save(feed.path, feed.incidents) != ST_OK)
        log_limited(LOG_ERROR, NULL, "incidents_not_saved path=%s reason=\"%s\"", feed.path, strerror(errno));
}

/* Nobody knows whether the last process has queued the triggers. */
static void load_incidents(void)
{
    json_t     *saved = json_load_file(feed.path, 0, NULL), *open, *value;
    const char *action, *name;

    feed.incidents = json_object();
    json_object_foreach(saved, action, open) {
        json_t *unsure = json_object();

        json_object_foreach(open, name, value)
            (void)json_object_set_new(unsure, name, json_false());
        (void)json_object_set_new(feed.incidents, action, unsure);
    }
    json_decref(saved);
}

/* Before the changes are stored, their incidents are listed as unsure. */
static void note_changes(bool are_stored)
{
    for (size_t i = 0; i < json_array_size(feed.changes); i++) {
        const json_t *change = json_array_get(feed.changes, i), *record = json_array_get(change, 1);
        const char   *action = json_string_value(json_array_get(change, 0));
        const char   *name = json_string_value(json_object_get(record, "name"));
        bool          triggers = json_object_get(record, "activated_at") != NULL;

        if (!json_object_get(feed.incidents, action))
            (void)json_object_set_new(feed.incidents, action, json_object());
        if (triggers)
            (void)json_object_set_new(json_object_get(feed.incidents, action), name, json_boolean(are_stored));
        else if (are_stored)
            (void)json_object_del(json_object_get(feed.incidents, action), name);
    }
    save_incidents();
}

/* ---- life ---- */

static void on_node_tick(struct broker *b)
{
    int               handover = atomic_load(&feed.handover);
    struct comparison c = { .node = b->node_name };
    struct conf      *conf;

    if (feed.started_store_ms == 0)
        feed.started_store_ms = store_clock_ms();
    if (handover == AT_WORKER)
        return;
    if (handover == STORED)
        note_changes(true);
    atomic_store(&feed.handover, IDLE);
    (void)json_array_clear(feed.changes);
    conf = broker_conf(b);
    node_feed_each_action(conf, "pagerduty", "alarms", compare_action, &c);
    conf_unref(conf);
    json_decref(c.active);
    if (json_array_size(feed.changes) == 0)
        return;
    note_changes(false);
    (void)pthread_mutex_lock(&feed.lock);
    if (feed.worker_is_up) {
        atomic_store(&feed.handover, AT_WORKER);
        worker_call(b->workers[0], queue_changes, NULL);
    }
    (void)pthread_mutex_unlock(&feed.lock);
}

static void expect_alarms(void *unused, struct sink *sink, const struct conf_value *patterns)
{
    (void)unused;
    if (conf_value_is_scalar(patterns) ? patterns->text[0] != 0 : patterns->count > 0)
        own_records_expect(sink);
}

void alarm_feed_start(struct broker *b)
{
    node_feed_each_action(b->conf, "pagerduty", "alarms", expect_alarms, NULL);
    if (asprintf(&feed.path, "%s/incidents.json", b->data_dir) < 0)
        abort();
    load_incidents();
    feed.started_ms = clock_monotonic_ms();
    feed.changes = json_array();
    hook_add_worker_started(on_worker_started);
    hook_add_worker_stopped(on_worker_stopped);
    hook_add_node_tick(on_node_tick);
}

void alarm_feed_stop(void)
{
    json_decref(feed.incidents);
    json_decref(feed.changes);
    free(feed.path);
    feed.incidents = feed.changes = NULL;
    feed.path = NULL;
}
