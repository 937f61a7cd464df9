/* feeds.c - see feeds.h. */
#include "bridge/rules/feeds/feeds.h"

#include <stdlib.h>

#include "bridge/queue/replication.h"
#include "broker/lib/base/mem.h"
#include "conf/settings/conf.h"
#include "storage/shard/placement.h"

/* One `republish` of a rule. */
struct republisher {
    struct feed_rule         rule;
    const struct conf_value *args;
    struct buffer            filter;    /* matches all that it can publish */
    bool                     is_delayed;
};

struct republishers {
    struct republisher *items;
    size_t              count;
};

/* ---- hashes ---- */

static uint64_t hash_after(uint64_t hash, uint64_t more)
{
    return hash_mix(hash ^ UINT64_C(0x9e3779b97f4a7c15), more | 1) + more;
}

static uint64_t hash_text(uint64_t hash, const char *text)
{
    return hash_after(hash, stable_hash(view_of(text)));
}

static const char *text_at(const struct conf_value *object, const char *key)
{
    const struct conf_value *v = conf_value_get(object, view_of(key));

    return conf_value_is_scalar(v) ? v->text : "";
}

static uint64_t hash_transformation(uint64_t hash, const struct conf_transformation *t)
{
    for (size_t i = 0; i < t->topics.count; i++)
        hash = hash_text(hash, t->topics.items[i]);
    for (size_t i = 0; i < t->operations_count; i++)
        hash = hash_text(hash_text(hash, t->operations[i].key), t->operations[i].value);
    return hash;
}

static uint64_t hash_intake(const struct conf *conf)
{
    uint64_t hash = 0;

    for (const struct conf_rewrite_rule *r = conf->rewrite; r && r < conf->rewrite + conf->rewrite_count; r++)
        hash = hash_text(hash_text(hash_text(hash_after(hash, r->action), r->source_topic), r->re), r->dest_topic);
    for (size_t i = 0; i < conf->message_transformation.transformations_count; i++) {
        if (conf->message_transformation.transformations[i].enable)
            hash = hash_transformation(hash, &conf->message_transformation.transformations[i]);
    }
    return hash;
}

uint64_t feed_source_of_rule(const char *rule_id)
{
    return hash_text(hash_text(0, QUEUE_OF_RULE), rule_id) | 1;
}

uint64_t feed_source_of_rule_for_site(const char *rule_id, uint64_t site)
{
    return hash_after(feed_source_of_rule(rule_id), site) | 1;
}

/* ---- members ---- */

const struct feed *feeds_find(const struct feeds *all, struct view action)
{
    for (size_t i = 0; i < all->count; i++) {
        if (view_eq_str(action, all->items[i].sink->id))
            return &all->items[i];
    }
    return NULL;
}

const struct feed_rule *feed_find_rule(const struct feed *f, const char *rule_id)
{
    for (size_t i = 0; i < f->rule_count; i++) {
        if (strcmp(f->rules[i].settings->id, rule_id) == 0)
            return &f->rules[i];
    }
    return NULL;
}

static struct feed *find_or_add_feed(struct feeds *all, struct view action)
{
    const struct feed *found = feeds_find(all, action);

    if (found)
        return &all->items[found - all->items];
    all->items = mem_realloc(all->items, (all->count + 1) * sizeof(*all->items));
    all->items[all->count] = (struct feed){ .sink = sink_of(action) };
    return &all->items[all->count++];
}

static struct feed_rule *find_or_add_rule(struct feed *f, struct feed_rule rule)
{
    for (size_t i = 0; i < f->rule_count; i++) {
        if (f->rules[i].settings == rule.settings)
            return &f->rules[i];
    }
    f->rules = mem_realloc(f->rules, (f->rule_count + 1) * sizeof(*f->rules));
    f->rules[f->rule_count] = rule;
    return &f->rules[f->rule_count++];
}

/* ---- chains of rules ---- */

static bool reads_topics(const struct rule *r, struct view filter)
{
    for (size_t i = 0; i < sql_from_count(r->sql); i++) {
        struct view from = sql_from(r->sql, i);

        if (rule_from_is_topic(from) && (!filter.p || topic_filters_overlap(from, filter)))
            return true;
    }
    return false;
}

bool feed_rule_reads(const struct feed_rule *r, struct view filter)
{
    return r->running && reads_topics(r->running, filter);
}

/* A placeholder may stand for any number of levels. */
static void add_republisher(struct republishers *all, struct feed_rule rule, const struct conf_value *args)
{
    struct view        rest = view_of(text_at(args, "topic")), level;
    struct republisher r = { .rule = rule, .args = args, .is_delayed = view_starts_with(rest, VIEW("$delayed/")) };
    const char        *separator = "";
    bool               is_open = false;

    for (unsigned n = 0; !is_open && topic_next_level(&rest, &level); n++) {
        if (r.is_delayed && n < 2)
            continue;
        is_open = level.len > 0 && memmem(level.p, level.len, "${", 2) != NULL;
        level = is_open ? VIEW("#") : level;
        buffer_printf(&r.filter, "%s%.*s", separator, VIEW_ARG(level));
        separator = "/";
    }
    all->items = mem_realloc(all->items, (all->count + 1) * sizeof(*all->items));
    all->items[all->count++] = r;
}

static bool is_upstream_of(const struct republisher *r, const struct feed_rule *reader)
{
    return reader->settings != r->rule.settings && buffer_len(&r->filter) > 0 &&
           feed_rule_reads(reader, buffer_view(&r->filter));
}

/* The list grows while it is read, so this follows chains of any length. */
static void add_upstream_rules(struct feed *f, const struct republishers *all)
{
    for (size_t i = 0; i < f->rule_count; i++) {
        for (size_t k = 0; k < all->count; k++) {
            const struct republisher *r = &all->items[k];

            if (!is_upstream_of(r, &f->rules[i]))
                continue;
            find_or_add_rule(f, r->rule)->is_upstream = true;
            f->hash += hash_text(hash_text(0, text_at(r->args, "topic")), text_at(r->args, "payload"));
            if (r->is_delayed)
                f->obstacle = "one of its rules reads delayed messages of another rule";
        }
    }
}

/* ---- all feeds ---- */

static void add_actions_of(struct feeds *all, struct republishers *republishers, struct feed_rule rule)
{
    const struct conf_value *list = rule.settings->actions;
    bool                     may_read_sites = !rule.running || reads_topics(rule.running, VIEW_NONE);

    for (size_t i = 0; list && list->type == CONF_V_ARRAY && i < list->count; i++) {
        const struct conf_value *action = list->items[i], *args = conf_value_get(action, VIEW("args"));

        if (conf_value_is_scalar(action) && !queue_is_of_rule(view_of(action->text)))
            find_or_add_rule(find_or_add_feed(all, view_of(action->text)), rule)->is_direct = true;
        else if (may_read_sites && *text_at(args, "topic"))
            add_republisher(republishers, rule, args);
    }
}

/* The hash is a sum, because the order of the rules changes no record. */
static void summarise_feed(struct feed *f)
{
    unsigned with_state = 0;
    bool     has_upstream_state = false;

    for (const struct feed_rule *r = f->rules; r < f->rules + f->rule_count; r++) {
        f->hash += hash_text(r->is_direct, r->settings->sql);
        with_state += feed_rule_has_state(r);
        has_upstream_state |= feed_rule_has_state(r) && r->is_upstream;
        if (!r->running && !f->stopped)
            f->stopped = r->settings;
    }
    if (has_upstream_state && with_state > 1)
        f->obstacle = "one of its rules with state may read the results of another";
    if (!sink_has_markers(f->sink))
        f->obstacle = "its queue is not replicated";
    f->hash = f->obstacle ? 0 : f->hash | 1;
}

static struct feeds *feeds_new(const struct rule_set *set)
{
    struct feeds       *all = mem_zalloc(sizeof(*all));
    struct republishers republishers = { NULL, 0 };

    for (size_t i = 0, running = 0; i < set->conf->rule_engine.rules_count; i++) {
        struct feed_rule rule = { .settings = &set->conf->rule_engine.rules[i] };

        if (running < set->count && set->rules[running].id == rule.settings->id)    /* both have the same order */
            rule.running = &set->rules[running++];
        add_actions_of(all, &republishers, rule);
    }
    all->version = all->intake = hash_intake(set->conf);
    for (size_t i = 0; i < all->count; i++) {
        struct feed *f = &all->items[i];

        add_upstream_rules(f, &republishers);
        summarise_feed(f);
        all->version += hash_text(f->hash + (f->stopped != NULL), f->sink->id);
    }
    all->version |= 1;
    for (size_t i = 0; i < republishers.count; i++)
        buffer_fini(&republishers.items[i].filter);
    free(republishers.items);
    return all;
}

void feeds_free(struct feeds *all)
{
    if (!all)
        return;
    for (size_t i = 0; i < all->count; i++)
        free(all->items[i].rules);
    free(all->items);
    free(all);
}

const struct feeds *feeds_of(const struct rule_set *set)
{
    struct feeds *known = atomic_load_explicit(&set->feeds, memory_order_acquire), *made;

    if (LIKELY(known != NULL))
        return known;
    made = feeds_new(set);
    if (atomic_compare_exchange_strong(&((struct rule_set *)(uintptr_t)set)->feeds, &known, made))
        return made;
    feeds_free(made);
    return known;
}
