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

/* The file is { ACTION: { ID: value } }. This member has feed.short_keys in the same form. */
#define SHORT_KEYS ""

/* A trigger or a resolve that is to be queued. */
struct change {
    struct node link;
    char       *action, *id;
    json_t     *record;
    uint64_t    activated_us;    /* 0: a resolve */
};

enum handover { IDLE, AT_WORKER, STORED, NOT_STORED };

static struct {
    pthread_mutex_t lock;
    bool            worker_is_up;    /* under lock */
    atomic_int      handover;        /* enum handover */
    /* The following are the tick's; while AT_WORKER, the worker reads `changes`. */
    struct name_map
        incidents; /* the open ones, by put_key(); activated_us if this process has queued the trigger, else 0 */
    struct name_map short_keys;      /* "ACTION ID" of the open incidents whose keys have no installation ID */
    bool            knows_short_keys;
    struct list     changes;
    struct name_map waits;           /* of incidents_wanted() */
    struct name_map peer_names;      /* incidents_add_names() of the other nodes, by their last answers */
    bool            needs_peers;
    uint64_t        next_ask_ms;
    char           *path;
    uint64_t        started_ms;      /* monotonic */
    uint64_t        started_store_ms;
    bool            all_taken;       /* the worker's */
} feed = { .lock = PTHREAD_MUTEX_INITIALIZER, .changes = LIST_INIT(feed.changes) };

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
    LIST_FOREACH(n, &feed.changes) {
        const struct change *c = NODE_OWNER(n, struct change, link);

        feed.all_taken &=
            node_feed_put(w, sink_of(view_of(c->action)), OWN_ALARM, json_view_at(c->record, "name"), c->record);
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

    return state->membership ? sending_node_cluster_id() : state->disk->node.site;
}

/* In feed.incidents the separator is NUL, so an entry's name is the action, and its ID follows. */
static struct view put_key(struct buffer *key, const char *action, char separator, const char *id)
{
    buffer_printf(key, "%s%c%s", action, separator, id);
    return buffer_view(key);
}

static const char *id_of_incident(const struct name_entry *incident)
{
    return incident->name + strlen(incident->name) + 1;
}

/* NULL: it is not open. */
static struct name_entry *find_incident(const char *action, const char *id)
{
    struct buffer      key = { 0 };
    struct name_entry *incident = name_map_find(&feed.incidents, put_key(&key, action, '\0', id));

    buffer_fini(&key);
    return incident;
}

static void put_incident(const char *action, const char *id, uint64_t activated_us)
{
    struct buffer key = { 0 };

    name_map_put(&feed.incidents, put_key(&key, action, '\0', id))->value = activated_us;
    buffer_fini(&key);
}

static bool has_short_key(const char *action, const char *id)
{
    struct buffer key = { 0 };
    bool          is_listed = name_map_find(&feed.short_keys, put_key(&key, action, ' ', id)) != NULL;

    buffer_fini(&key);
    return is_listed;
}

/* Incidents that were opened below feature level 17 keep their key, which has no ID, until they are resolved. */
static void update_short_keys(void)
{
    if (feed.knows_short_keys && name_map_count(&feed.short_keys) == 0)
        return;
    NAME_MAP_FOREACH(incident, &feed.incidents) {
        struct buffer key = { 0 };

        if (!feed.knows_short_keys || has_short_key(incident->name, id_of_incident(incident)))
            name_map_put(&feed.short_keys, put_key(&key, incident->name, ' ', id_of_incident(incident)))->value = true;
        buffer_fini(&key);
    }
    NAME_MAP_FOREACH(e, &feed.short_keys) { /* the value marks those that are still open */
        if (e->value)
            e->value = false;
        else
            name_map_remove(&feed.short_keys, e);
    }
    feed.knows_short_keys = true;
}

/* ---- the comparison ---- */

struct comparison {
    struct incident_input input;          /* `alarms` is NULL until an action needs them */
    bool                  knows_peers;    /* all have answered in this tick */
    bool                  needs_peers;
};

/* A drained node has put triggers into the replicated queue. A resolve must not overtake those. */
static bool has_older_replicated_records(struct sink *sink)
{
    const struct queue *q = sink_wants_replication(sink) ? sink_replica(sink) : NULL;

    return q && atomic_load(&q->waiting) > 0 && atomic_load(&q->oldest_ms) <= feed.started_store_ms;
}

/* Takes over the record. */
static void append_change(const char *action, const char *id, json_t *record)
{
    struct change *c = mem_alloc(sizeof(*c));

    *c = (struct change){ .action = mem_strndup(view_of(action)),
                          .id = mem_strndup(view_of(id)),
                          .record = record,
                          .activated_us = (uint64_t)json_integer_at(record, "activated_at") };
    node_init(&c->link);
    list_push_back(&feed.changes, &c->link);
}

static void clear_changes(void)
{
    for (struct node *n; (n = list_pop_front(&feed.changes)) != NULL;) {
        struct change *c = NODE_OWNER(n, struct change, link);

        json_decref(c->record);
        free(c->action);
        free(c->id);
        free(c);
    }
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
            append_change(sink->id, id, json_copy(record));
        (void)json_object_set_new(record, "incident_key", json_string("short"));
    }
    append_change(sink->id, id, record);
}

/* A loss for a further receiver activates this node's alarm again, or for the first time while another node has it. */
static bool is_further_loss(struct comparison *c, const char *id, const json_t *trigger, const struct name_entry *open)
{
    if (strcmp(incident_name(id), "messages_lost") != 0)
        return false;
    if (open && open->value)
        return open->value != (uint64_t)json_integer_at(trigger, "activated_at");
    if (open || !incident_is_shared(id))
        return false;
    c->knows_peers = ask_peers(sinks_broker());
    return incidents_is_further_loss(trigger, &feed.peer_names);
}

static void trigger_if_new(struct comparison *c, const struct sink *sink, const char *id, json_t *trigger)
{
    const struct name_entry *open = find_incident(sink->id, id);
    bool                     pages_again = is_further_loss(c, id, trigger, open);

    if (pages_again) /* PagerDuty pages only for a new incident */
        add_change(sink, id, NULL);
    if (pages_again || !open || !open->value)
        add_change(sink, id, trigger);
}

static void resolve_if_over(struct comparison *c, struct sink *sink, const char *id, bool is_own_trigger)
{
    bool may_come_back = !is_own_trigger && c->input.now_ms - feed.started_ms < GRACE_MS;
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
    json_t            *wanted, *value;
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
            trigger_if_new(c, sink, id, value);
    }
    NAME_MAP_FOREACH(open, &feed.incidents) {
        if (strcmp(open->name, sink->id) == 0 && !json_object_get(wanted, id_of_incident(open)))
            resolve_if_over(c, sink, id_of_incident(open), open->value != 0);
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

static json_t *object_at(json_t *parent, const char *name)
{
    if (!json_object_get(parent, name))
        (void)json_object_set_new(parent, name, json_object());
    return json_object_get(parent, name);
}

static void save_incidents(void)
{
    json_t *saved = json_object(), *short_keys = feed.knows_short_keys ? object_at(saved, SHORT_KEYS) : NULL;

    NAME_MAP_FOREACH(e, &feed.incidents)
        (void)json_object_set_new(object_at(saved, e->name), id_of_incident(e),
                                  e->value ? json_integer((json_int_t)e->value) : json_false());
    NAME_MAP_FOREACH(e, &feed.short_keys)
        (void)json_object_set_new(short_keys, e->name, json_false());
    if (json_text_save(feed.path, saved) != ST_OK)
        log_limited(LOG_ERROR, NULL, "incidents_not_saved path=%s reason=\"%s\"", feed.path, strerror(errno));
    json_decref(saved);
}

/* Nobody knows whether the last process has queued the triggers. */
static void load_incidents(void)
{
    json_t     *saved = json_load_file(feed.path, 0, NULL), *open, *value;
    const char *action, *name;

    feed.knows_short_keys = json_object_get(saved, SHORT_KEYS) != NULL;
    json_object_foreach(saved, action, open) {
        json_object_foreach(open, name, value) {
            if (strcmp(action, SHORT_KEYS) == 0)
                (void)name_map_put(&feed.short_keys, view_of(name));
            else
                put_incident(action, name, 0);
        }
    }
    json_decref(saved);
}

/* Before the changes are stored, their incidents are listed as unsure. */
static void note_changes(bool are_stored)
{
    LIST_FOREACH(n, &feed.changes) {
        const struct change *c = NODE_OWNER(n, struct change, link);

        if (c->activated_us)
            put_incident(c->action, c->id, are_stored ? c->activated_us : 0);
        else if (are_stored)
            name_map_remove(&feed.incidents, find_incident(c->action, c->id));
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
    clear_changes();
    update_short_keys();
    compare_actions(b);
    if (list_empty(&feed.changes))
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
    intake_set_server(INTAKE_ALARMS, answer_peer);
    hook_add_worker_started(on_worker_started);
    hook_add_worker_stopped(on_worker_stopped);
    hook_add_node_tick(on_node_tick);
}

void alarm_feed_stop(void)
{
    clear_changes();
    name_map_clear(&feed.incidents);
    name_map_clear(&feed.short_keys);
    name_map_clear(&feed.waits);
    name_map_clear(&feed.peer_names);
    free(feed.path);
    feed.path = NULL;
}
