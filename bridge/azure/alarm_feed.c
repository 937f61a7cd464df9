/* alarm_feed.c - see alarm_feed.h. */
#include "bridge/azure/alarm_feed.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "bridge/azure/incidents.h"
#include "bridge/azure/node_feed.h"
#include "bridge/queue/handover.h"
#include "bridge/queue/replication.h"
#include "bridge/queue/sending_node.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/peers/node_ask.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/worker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/expr/json_text.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/membership/membership.h"

/* After a start, an alarm whose cause has lasted needs time to be raised again; until then its incident stays open. */
enum { GRACE_MS = 120000 };
enum { ASK_EVERY_MS = 3000, ASK_TIMEOUT_MS = 1000 };

/* The member of feed.incidents that has { "ACTION ID": false } for the open incidents whose keys have no installation ID. */
#define SHORT_KEYS ""

enum handover { IDLE, AT_WORKER, STORED, NOT_STORED };

static struct {
    pthread_mutex_t lock;
    bool            worker_is_up;    /* under lock */
    atomic_int      handover;        /* enum handover */
    /* The following are the tick's; while AT_WORKER, the worker reads `changes`. */
    json_t         *incidents;       /* { action: { ID: activated_at if this process has queued the trigger, else false } } */
    json_t         *changes;         /* [[action, record, ID]] */
    struct name_map waits;           /* of incidents_wanted() */
    struct name_map peer_names;      /* incidents_add_names() of the other nodes, by their last answers */
    bool            needs_peers;
    uint64_t        next_ask_ms;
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

/* ---- the alarms of this node and of the others ---- */

static json_t *new_record(const char *event, const char *node, const char *name, const char *message)
{
    return json_pack("{s:s, s:o, s:o, s:o}", "event", event, "node", node_feed_text(view_of(node)), "name",
                     node_feed_text(view_of(name)), "message", node_feed_text(view_of(message)));
}

static void add_active_alarm(const struct alarm *a, void *active)
{
    json_t *record = new_record("alarm.activated", sinks_broker()->node_name, a->name, a->message);

    (void)json_object_set_new(record, "details", json_deep_copy(a->details));
    (void)json_object_set_new(record, "activated_at", json_integer((json_int_t)a->activated_us));
    (void)json_object_set_new(active, json_text_at(record, "name"), record);
}

/* { name: record } */
static json_t *active_alarms(void)
{
    json_t *active = json_object();

    alarms_each(true, add_active_alarm, active);
    return active;
}

/* Thread: links. */
static void answer_peer(void *broker, uint64_t from, uint64_t number, struct view question)
{
    json_t         *active = active_alarms(), *answer = json_object();
    struct name_map names = { 0 };
    char           *text;

    (void)question;
    incidents_add_names(active, clock_unix_ms() / 1000, &names);
    NAME_MAP_FOREACH(e, &names)
        (void)json_object_set_new(answer, e->name, json_true());
    text = json_dumps(answer, JSON_COMPACT);
    node_answer(((struct broker *)broker)->record_asks, from, number, view_of(text ? text : ""));
    free(text);
    name_map_clear(&names);
    json_decref(answer);
    json_decref(active);
}

struct peer_questions {
    struct node_question *items;
    size_t                count;
};

static void add_peer(void *questions, const struct member_node *node)
{
    static const char      request = INTAKE_ALARMS;
    struct peer_questions *q = questions;

    if (node->is_self || !node->up)
        return;
    q->items = mem_realloc(q->items, (q->count + 1) * sizeof(*q->items));
    q->items[q->count++] = (struct node_question){ .site = node->site, .bytes = { &request, 1 } };
}

/* Replaces feed.peer_names. False: a connected node did not answer. */
static bool ask_peers(struct broker *b)
{
    struct peer_questions q = { 0 };
    bool                  have_answered = true;

    membership_each(b->state->membership, add_peer, &q);
    if (q.count > 0)
        node_ask(b->record_asks, q.items, q.count, ASK_TIMEOUT_MS);
    name_map_clear(&feed.peer_names);
    for (size_t i = 0; i < q.count; i++) {
        struct view answer = buffer_view(&q.items[i].answer);
        json_t     *names = answer.len > 0 ? json_loadb(answer.p, answer.len, 0, NULL) : NULL;

        have_answered &= q.items[i].answered || q.items[i].gone;
        for (void *member = json_object_iter(names); member; member = json_object_iter_next(names, member))
            (void)name_map_put(&feed.peer_names, view_of(json_object_iter_key(member)));
        json_decref(names);
        buffer_fini(&q.items[i].answer);
    }
    free(q.items);
    return have_answered;
}

/* ---- the keys ---- */

uint64_t alarm_feed_installation_id(void)
{
    const struct node_state *state = sinks_broker()->state;

    if (!node_state_all_know(state, LINK_FEATURE_0_8))
        return 0;
    return state->membership ? sending_node_cluster_id() : state->disk->node.site;
}

static bool has_short_key(const char *action, const char *id)
{
    json_t *name = json_sprintf("%s %s", action, id);
    bool    is_listed = json_object_get(json_object_get(feed.incidents, SHORT_KEYS), json_string_value(name)) != NULL;

    json_decref(name);
    return is_listed;
}

/* The incidents that are open when the keys get their ID keep the short key until they are resolved. */
static void update_short_keys(void)
{
    json_t     *listed = json_object_get(feed.incidents, SHORT_KEYS), *kept, *open, *state;
    const char *action, *id;

    if (alarm_feed_installation_id() == 0 || (listed && json_object_size(listed) == 0))
        return;
    kept = json_object();
    json_object_foreach(feed.incidents, action, open) {
        json_object_foreach(open, id, state) {
            json_t *name = json_sprintf("%s %s", action, id);

            if (!listed || has_short_key(action, id))
                (void)json_object_set_new(kept, json_string_value(name), json_false());
            json_decref(name);
        }
    }
    (void)json_object_set_new(feed.incidents, SHORT_KEYS, kept);
}

/* ---- the comparison ---- */

struct comparison {
    struct incident_input input;          /* `alarms` is NULL until an action needs them */
    bool                  knows_peers;    /* all have answered in this tick */
    bool                  needs_peers;
};

/* Release 0.6.0 and a drained node put triggers into the replicated queue. A resolve must not overtake those. */
static bool has_older_replicated_records(struct sink *sink)
{
    const struct queue *q = sink_wants_replication(sink) ? sink_replica(sink) : NULL;

    return q && atomic_load(&q->waiting) > 0 && atomic_load(&q->oldest_ms) <= feed.started_store_ms;
}

/* Without a trigger, the change is a resolve. */
static void add_change(const struct sink *sink, const char *id, json_t *trigger)
{
    json_t *record = trigger ? json_copy(trigger)
                             : new_record("alarm.deactivated", sinks_broker()->node_name, incident_name(id), "ended");

    if (incident_is_shared(id))
        (void)json_object_set_new(record, "incident_scope", json_string("cluster"));
    if (has_short_key(sink->id, id)) {
        if (!trigger) /* a trigger that waited in the queue has been sent with the ID */
            (void)json_array_append_new(feed.changes, json_pack("[s, o, s]", sink->id, json_copy(record), id));
        (void)json_object_set_new(record, "incident_key", json_string("short"));
    }
    (void)json_array_append_new(feed.changes, json_pack("[s, o, s]", sink->id, record, id));
}

/* A loss for a further receiver activates this node's alarm again, or for the first time while another node has it. */
static bool is_further_loss(struct comparison *c, const char *id, const json_t *trigger, const json_t *state)
{
    if (strcmp(incident_name(id), "messages_lost") != 0)
        return false;
    if (json_is_integer(state))
        return !json_equal(state, json_object_get(trigger, "activated_at"));
    if (state || !incident_is_shared(id))
        return false;
    c->knows_peers = ask_peers(sinks_broker());
    return incidents_is_further_loss(trigger, &feed.peer_names);
}

/* `state` is the incident's value in feed.incidents, or NULL. */
static void trigger_if_new(struct comparison *c, const struct sink *sink, const char *id, json_t *trigger,
                           const json_t *state)
{
    bool pages_again = is_further_loss(c, id, trigger, state);

    if (pages_again) /* PagerDuty pages only for a new incident */
        add_change(sink, id, NULL);
    if (pages_again || !json_is_integer(state))
        add_change(sink, id, trigger);
}

static void resolve_if_over(struct comparison *c, struct sink *sink, const char *id, const json_t *state)
{
    bool may_come_back = !json_is_integer(state) && c->input.now_ms - feed.started_ms < GRACE_MS;
    bool asks_peers = incident_is_shared(id) && c->input.is_shared;

    if (may_come_back || has_older_replicated_records(sink))
        return;
    if (asks_peers && (!c->knows_peers || name_map_find(&feed.peer_names, view_of(incident_name(id)))))
        c->needs_peers = true;
    else
        add_change(sink, id, NULL);
}

static void compare_action(void *comparison, struct sink *sink, const struct conf_value *patterns)
{
    struct comparison *c = comparison;
    json_t            *open = json_object_get(feed.incidents, sink->id), *wanted, *value;
    const char        *id;

    if (!own_records_fit(sink, OWN_ALARM)) /* it must not hold up the other actions; the difference is found again */
        return;
    if (!c->input.alarms)
        c->input.alarms = active_alarms();
    c->input.action = sink->id;
    c->input.patterns = patterns;
    wanted = incidents_wanted(&c->input, &feed.waits);
    json_object_foreach(wanted, id, value) {
        if (json_is_null(value))
            c->needs_peers = true;
        else
            trigger_if_new(c, sink, id, value, json_object_get(open, id));
    }
    json_object_foreach(open, id, value) {
        if (!json_object_get(wanted, id))
            resolve_if_over(c, sink, id, value);
    }
    json_decref(wanted);
}

/* Fills feed.changes. The other nodes are asked only while their alarms can decide something. */
static void compare_actions(struct broker *b)
{
    struct conf      *conf = broker_conf(b);
    struct comparison c = { .input = { .peer_names = &feed.peer_names,
                                       .actions = conf->actions,
                                       .is_shared = b->record_asks != NULL,
                                       .now_ms = clock_monotonic_ms(),
                                       .unix_s = clock_unix_ms() / 1000 } };

    if (!feed.needs_peers || !c.input.is_shared) {
        name_map_clear(&feed.peer_names);
    } else if (c.input.now_ms >= feed.next_ask_ms) {
        c.knows_peers = ask_peers(b);
        feed.next_ask_ms = c.input.now_ms + ASK_EVERY_MS;
    }
    node_feed_each_action(conf, "pagerduty", "alarms", compare_action, &c);
    feed.needs_peers = c.needs_peers;
    json_decref(c.input.alarms);
    conf_unref(conf);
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
        const char   *id = json_string_value(json_array_get(change, 2));
        json_t       *activated_at = json_object_get(record, "activated_at");

        if (!json_object_get(feed.incidents, action))
            (void)json_object_set_new(feed.incidents, action, json_object());
        if (activated_at)
            (void)json_object_set(json_object_get(feed.incidents, action), id,
                                  are_stored ? activated_at : json_false());
        else if (are_stored)
            (void)json_object_del(json_object_get(feed.incidents, action), id);
    }
    save_incidents();
}

/* ---- life ---- */

static void on_node_tick(struct broker *b)
{
    int handover = atomic_load(&feed.handover);

    if (feed.started_store_ms == 0)
        feed.started_store_ms = store_clock_ms();
    if (handover == AT_WORKER)
        return;
    if (handover == STORED)
        note_changes(true);
    atomic_store(&feed.handover, IDLE);
    (void)json_array_clear(feed.changes);
    update_short_keys();
    compare_actions(b);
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
    intake_set_server(INTAKE_ALARMS, answer_peer);
    hook_add_worker_started(on_worker_started);
    hook_add_worker_stopped(on_worker_stopped);
    hook_add_node_tick(on_node_tick);
}

void alarm_feed_stop(void)
{
    json_decref(feed.incidents);
    json_decref(feed.changes);
    name_map_clear(&feed.waits);
    name_map_clear(&feed.peer_names);
    free(feed.path);
    feed.incidents = feed.changes = NULL;
    feed.path = NULL;
}
