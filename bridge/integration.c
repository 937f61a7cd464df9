/* integration.c - from the configuration to links that run. */
#include "bridge/integration.h"

#include <stdio.h>
#include <stdlib.h>

#include "bridge/delivery/receiver.h"
#include "bridge/delivery/sender.h"
#include "bridge/edge_node/edge_node.h"
#include "bridge/queue/sink.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"

enum { STOP_MS = 5000 };    /* for threads that wait for their servers */

struct entries {
    struct conf              *conf;     /* one reference: names and values point into it */
    struct integration_entry *items;
    size_t                    count;
};

static struct entries now;
static bool           running;

/* ---- one ---- */

static char *id_of(const struct integration_entry *e)
{
    char *id = NULL;

    if (asprintf(&id, "%s:%s", e->type, e->name) < 0)
        abort();
    return id;
}

static struct sink *sink_of_entry(const struct integration_entry *e)
{
    char        *id = id_of(e);
    struct sink *s = sink_of(view_of(id));

    free(id);
    return s;
}

static bool is_edge_node(const struct conf *conf, const struct integration_entry *e)
{
    return e->value == conf->sparkplug.edge_node;
}

static struct conduit *new_conduit(struct conf *conf, const struct integration_entry *e, const char *node,
                                   struct buffer *why)
{
    return is_edge_node(conf, e) ? edge_node_new_conduit(conf, node, why)
                                 : conduit_new(e->role, e->type, e->name, e->value, conf, node, why);
}

static void make_link(struct broker *b, struct conf *conf, struct integration_entry *e)
{
    struct buffer why;

    buffer_init(&why);
    e->link = new_conduit(conf, e, b->node_name, &why);
    if (!e->link) {
        e->wrong = mem_strndup(buffer_view(&why));
        log_error(NULL, "integration_settings_wrong in=%s.%s.%s line=%u reason=\"%s\"", conduit_roots[e->role], e->type,
                  e->name, e->value->line, e->wrong);
    }
    buffer_fini(&why);
}

/* For an action whose settings cannot be read as a whole. */
static bool wants_replication(const struct integration_entry *e)
{
    const struct connector_type *type = connector_type_find(view_of(e->type));
    const struct conf_value *v = conf_value_get(conf_value_get(e->value, VIEW("resource_opts")), VIEW("replicated"));

    return type && !type->is_local && (!conf_value_is_scalar(v) || strcmp(v->text, "false") != 0);
}

/* The edge node's default size applies only on a short disk. With drop_new, its queue could not give the space back. */
static bool has_elastic_queue(const struct conf *conf, const struct integration_entry *e,
                              const struct conduit_options *o)
{
    return is_edge_node(conf, e) && strcmp(o->overflow, "drop_oldest") == 0 &&
           !conf_value_get(conf_value_get(e->value, VIEW("resource_opts")), VIEW("max_buffer_bytes"));
}

/* `fill_ms` is the time that records wait for their batch to fill. */
static void set_queue_limits(struct sink *s, const struct conduit_options *o, uint64_t fill_ms, bool is_elastic)
{
    /* That wait is no delay; `infinity` stays as it is when the sum wraps around. */
    atomic_store(&s->stall_alarm_ms, max_u64(o->stall_alarm_after, o->stall_alarm_after + fill_ms));
    atomic_store(&s->age_alarm_ms, max_u64(o->age_alarm_after, o->age_alarm_after + fill_ms));
    atomic_store(&s->max_bytes, is_elastic ? UINT64_MAX : o->max_buffer_bytes);
    atomic_store(&s->short_disk_bytes, is_elastic ? o->max_buffer_bytes : 0);
    atomic_store(&s->max_records, o->max_buffer_records == CONF_INFINITY_U32 ? UINT64_MAX : o->max_buffer_records);
    atomic_store(&s->overflow, strcmp(o->overflow, "drop_oldest") == 0 ? SINK_DROP_OLDEST
                               : strcmp(o->overflow, "drop_new") == 0  ? SINK_DROP_NEW
                               : strcmp(o->overflow, "isolate") == 0   ? SINK_ISOLATE
                               : strcmp(o->overflow, "auto") == 0      ? SINK_AUTO
                                                                       : SINK_BACKPRESSURE);
}

/* Records still come, and wait for a secret or for corrected settings. Invalid resource_opts change no limit. */
static void set_up_sink_without_link(struct sink *s, const struct conf *conf, const struct integration_entry *e)
{
    const struct conf_value *value = conf_value_get(e->value, VIEW("resource_opts"));
    struct conf_section      options = { 0 };
    struct buffer            why = { 0 };

    if (conf_section_read(conduit_options_schema(), conf, value, &options, &why) == ST_OK) {
        if (is_edge_node(conf, e))
            edge_node_limit_queue(conf, options.settings);
        set_queue_limits(s, options.settings, 0, has_elastic_queue(conf, e, options.settings));
    }
    atomic_store(&s->may_replicate, wants_replication(e));
    conf_section_free(&options);
    buffer_fini(&why);
}

static void set_up_sink(const struct conf *conf, const struct integration_entry *e)
{
    struct sink *s = sink_of_entry(e);

    if (e->link) {
        const struct conduit_options *o = conduit_options(e->link);

        set_queue_limits(s, o, e->link->writes_segments ? e->link->segment_limits.interval_ms : o->batch_time,
                         has_elastic_queue(conf, e, o));
        atomic_store(&s->may_replicate, o->replicated && !e->link->type->is_local);
        atomic_store(&s->stores_points, e->link->type->stores_points);
    } else if (e->wrong) {
        set_up_sink_without_link(s, conf, e);
    }
    atomic_store(&s->is_known, true);
    atomic_store(&s->in_service, e->enable);
}

/* Its name is gone from the settings. */
static void end_sink(const struct integration_entry *e)
{
    struct sink *s = sink_of_entry(e);

    atomic_store(&s->in_service, false);
    atomic_store(&s->is_known, false);
}

static void start(struct broker *b, struct integration_entry *e)
{
    bool ok = true;

    if (!e->link || e->link->mailbox)
        return;
    switch (e->role) {
    case CONDUIT_ACTION: ok = conduit_start(e->link, sender_step, sink_of_entry(e)); break;
    case CONDUIT_SOURCE: ok = conduit_start(e->link, receiver_run, b); break;
    default: ok = conduit_start(e->link, conduit_watch, b); break;
    }
    if (!ok)
        log_error(NULL, "integration_not_started %s=%s reason=\"no thread\"", conduit_roots[e->role], e->link->id);
}

/* ---- all ---- */

static void add_entry(struct entries *all, enum conduit_role role, const char *type, const char *name,
                      const struct conf_value *value)
{
    if ((all->count & (all->count - 1)) == 0)    /* the array is full at each power of two */
        all->items = mem_realloc(all->items, max_size(2 * all->count, 1) * sizeof(*all->items));
    all->items[all->count++] = (struct integration_entry){
        .role = role, .type = type, .name = name, .value = value, .enable = conduit_entry_is_enabled(value)
    };
}

static void add_of_type(struct entries *all, enum conduit_role role, const char *type, const struct conf_value *names)
{
    for (uint32_t i = 0; names->type == CONF_V_OBJECT && i < names->count; i++)
        add_entry(all, role, type, names->keys[i], names->items[i]);
}

static const struct conf_value *root_of(const struct conf *conf, enum conduit_role role)
{
    const struct conf_value *const roots[CONDUIT_ROLES] = { conf->connectors, conf->actions, conf->sources };

    return roots[role];
}

static struct entries read_entries(struct conf *conf)
{
    struct entries all = { .conf = conf_ref(conf) };

    for (enum conduit_role role = 0; role < CONDUIT_ROLES; role++) {
        const struct conf_value *root = root_of(conf, role);

        for (uint32_t i = 0; root && root->type == CONF_V_OBJECT && i < root->count; i++)
            add_of_type(&all, role, root->keys[i], root->items[i]);
    }
    if (conf->sparkplug.edge_node)
        add_entry(&all, CONDUIT_ACTION, EDGE_NODE_TYPE, EDGE_NODE_NAME, conf->sparkplug.edge_node);
    return all;
}

/* The search begins near the position that the entry has in another snapshot. */
static struct integration_entry *find_in(const struct entries *all, const struct integration_entry *wanted, size_t near)
{
    for (size_t i = 0; i < all->count; i++) {
        struct integration_entry *e = &all->items[(near + all->count - 1 + i) % all->count];

        if (e->role == wanted->role && strcmp(e->name, wanted->name) == 0 && strcmp(e->type, wanted->type) == 0)
            return e;
    }
    return NULL;
}

/* It works, and only other actions or rules have changed: nothing else lets two snapshots share a value. */
static bool is_untouched(const struct integration_entry *e, const struct integration_entry *before)
{
    return before && before->link && before->value == e->value;
}

/* One that says what it said before goes on as it is. */
static void keep_link(struct integration_entry *fresh, struct integration_entry *before)
{
    if (!before || !before->link || !fresh->link || strcmp(before->link->text, fresh->link->text) != 0)
        return;
    conduit_free(fresh->link);
    fresh->link = before->link;
    before->link = NULL;
}

static void tell_to_stop(const struct entries *all)
{
    for (size_t i = 0; i < all->count; i++)
        if (all->items[i].link)
            conduit_tell_to_stop(all->items[i].link);
}

static void end(struct entries *all)
{
    tell_to_stop(all);
    for (size_t i = 0; i < all->count; i++) {
        conduit_free(all->items[i].link);
        free(all->items[i].wrong);
    }
    free(all->items);
    conf_unref(all->conf);
    *all = (struct entries){ 0 };
}

void integration_load(struct broker *b, struct conf *conf)
{
    struct entries before = now, fresh = read_entries(conf);

    sinks_follow_conf(conf);
    for (size_t i = 0; i < before.count; i++)
        if (before.items[i].role == CONDUIT_ACTION && !find_in(&fresh, &before.items[i], i))
            end_sink(&before.items[i]);
    for (size_t i = 0; i < fresh.count; i++) {
        struct integration_entry *e = &fresh.items[i], *old = find_in(&before, e, i);

        if (is_untouched(e, old)) {
            e->link = old->link;
            old->link = NULL;
            continue;
        }
        if (e->enable)
            make_link(b, conf, e);
        keep_link(e, old);
        if (e->role == CONDUIT_ACTION)
            set_up_sink(conf, e);
    }
    now = fresh;
    end(&before);    /* a queue has one reader: before another begins */
    if (running)
        integration_start(b);
}

/* What is no worse than now stands in nobody's way. */
static bool is_wrong_already(const struct integration_entry *before, struct view why)
{
    return before && before->wrong && view_eq_str(why, before->wrong);
}

void integration_check(struct conf *conf, void (*wrong)(void *arg, const char *key, const char *why), void *arg)
{
    struct entries all = read_entries(conf);

    for (size_t i = 0; i < all.count; i++) {
        struct integration_entry *e = &all.items[i], *before = find_in(&now, e, i);
        struct buffer             why;
        char                      key[400];

        buffer_init(&why);
        /* bridge_find_invalid() checks the edge node. */
        if (e->enable && !is_edge_node(conf, e) && !is_untouched(e, before))
            e->link = new_conduit(conf, e, "", &why);
        if (buffer_len(&why) && !is_wrong_already(before, buffer_view(&why))) {
            buffer_append(&why, "", 1);
            (void)snprintf(key, sizeof(key), "%s.%s.%s", conduit_roots[e->role], e->type, e->name);
            wrong(arg, key, buffer_view(&why).p);
        }
        buffer_fini(&why);
    }
    end(&all);
}

/* Nothing is thrown away because a name went from a file: it may have been a slip. */
static void note_orphan(void *names, struct queue *q)
{
    if (atomic_load(&q->waiting) + atomic_load(&q->failed) > 0 && !integration_find(CONDUIT_ACTION, view_of(q->name)))
        (void)json_array_append_new(names, json_string(q->name));
}

void integration_start(struct broker *b)
{
    json_t *orphans = json_array();

    running = true;
    queues_each(sinks_queues(), note_orphan, orphans);
    for (size_t i = 0; i < json_array_size(orphans); i++)    /* a sink gives such a queue its alarms */
        (void)sink_of(view_of(json_string_value(json_array_get(orphans, i))));
    json_decref(orphans);
    for (size_t i = 0; i < now.count; i++)
        start(b, &now.items[i]);
}

bool integration_stop(void)
{
    uint64_t deadline_ms = clock_monotonic_ms() + (MEM_FREED_AT_EXIT ? 60000 : STOP_MS);
    bool     all = true;

    running = false;
    tell_to_stop(&now);
    for (size_t i = 0; i < now.count; i++) {
        struct conduit *l = now.items[i].link;

        if (!l || conduit_join(l, deadline_ms))
            continue;
        log_warn(NULL, "integration_does_not_end %s=%s", conduit_roots[now.items[i].role], l->id);
        all = false;
    }
    if (all)
        end(&now);
    return all;
}

static bool has_id(const struct integration_entry *e, struct view id)
{
    size_t colon = strlen(e->type);

    return id.len > colon && id.p[colon] == ':' && view_starts_with(id, view_of(e->type)) &&
           view_eq_str(view_skip(id, colon + 1), e->name);
}

/* The settings have an index, so the scan compares pointers. The edge node is not in them. */
const struct integration_entry *integration_find(enum conduit_role role, struct view id)
{
    size_t                   colon = view_find(id, ':');
    const struct conf_value *names = now.conf ? conf_value_get(root_of(now.conf, role), (struct view){ id.p, colon }) : NULL;
    const struct conf_value *value = conf_value_get(names, view_skip(id, min_size(colon + 1, id.len)));

    for (size_t i = 0; i < now.count; i++) {
        const struct integration_entry *e = &now.items[i];

        if ((!value || e->value == value) && e->role == role && has_id(e, id))
            return e;
    }
    return NULL;
}

void integration_each(enum conduit_role role, void (*fn)(void *arg, const struct integration_entry *e), void *arg)
{
    for (size_t i = 0; i < now.count; i++)
        if (now.items[i].role == role)
            fn(arg, &now.items[i]);
}
