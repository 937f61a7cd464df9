/* change_effects.c - see change_effects.h. */
#include "broker/admin/settings/change_effects.h"

#include <assert.h>

#include "bridge/lookup_admin.h"
#include "bridge/rule_faults.h"
#include "broker/admin/settings/changed_keys.h"
#include "broker/admin/settings/obstacles.h"
#include "broker/core/durable/stream/collection_spec.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/features/anonymous_access.h"
#include "conf/settings/schema.h"

struct comparison {
    const struct conf *before, *after;
    json_t            *sentences;
    json_t            *listeners; /* { effect: "id, id" } */
};

static void say(struct comparison *c, json_t *sentence)
{
    (void)json_array_append_new(c->sentences, sentence);
}

/* ---- listeners and logins ---- */

/* In the order of openness. */
enum admission : uint8_t { ADMITS_NOBODY, ADMITS_LOGINS, ADMITS_LOCAL_CLIENTS, ADMITS_ANYBODY };

struct chain {
    const struct conf_authenticator *rows;
    size_t                           count;
    bool                             is_own;
};

static struct chain chain_of(const struct conf *conf, const struct conf_listener *l)
{
    if (l->enable_authn == CONF_AUTHN_OFF)
        return (struct chain){};
    return l->authentication_count ? (struct chain){ l->authentication, l->authentication_count, true }
                                   : (struct chain){ conf->authentication, conf->authentication_count, false };
}

static enum admission admission_of(const struct conf *conf, const struct conf_listener *l)
{
    struct chain chain = chain_of(conf, l);

    if (l->enable_authn == CONF_AUTHN_OFF)
        return ADMITS_ANYBODY;
    for (size_t i = 0; i < chain.count; i++) {
        if (chain.rows[i].enable)
            return ADMITS_LOGINS;
    }
    switch (conf_anonymous_access(conf, l)) {
    case CONF_ADMITS_ANYBODY: return ADMITS_ANYBODY;
    case CONF_ADMITS_LOCAL:   return ADMITS_LOCAL_CLIENTS;
    default:                  return obstacles_has_login(conf, l) ? ADMITS_LOGINS : ADMITS_NOBODY;
    }
}

/* The default TLS listeners are enabled, and stay closed without a certificate. */
static bool is_listening(const struct conf *conf, const struct conf_listener *l)
{
    return l && l->enable && !obstacles_lacks_certificate(conf, l);
}

/* Takes `effect` over. */
static void say_of_listener(struct comparison *c, const struct conf_listener *l, json_t *effect)
{
    const char *others = json_text_at(c->listeners, json_string_value(effect));

    (void)json_object_set_new(
        c->listeners, json_string_value(effect),
        json_sprintf("%s%s%s:%s", others, *others ? ", " : "", conf_listener_type_name(l->type), l->name));
    json_decref(effect);
}

static const char *choice_name(const char *key, unsigned value)
{
    const struct conf_word *w = conf_schema_find(conf_schema_authenticator(), view_of(key))->words;

    while (w->word && w->value != value)
        w++;
    assert(w->word);
    return w->word;
}

/* A listener's own authenticator has other users than the global one of the same kind. */
static const struct conf_authenticator *find_successor(struct chain before, struct chain after,
                                                       const struct conf_authenticator *a)
{
    for (const struct conf_authenticator *b = after.rows;
         before.is_own == after.is_own && b && b < after.rows + after.count; b++) {
        if (b->enable && b->mechanism == a->mechanism && b->backend == a->backend)
            return b;
    }
    return nullptr;
}

static void compare_logins(struct comparison *c, const struct conf_listener *old, const struct conf_listener *l)
{
    struct chain before = chain_of(c->before, old), after = chain_of(c->after, l);

    for (size_t i = 0; i < before.count; i++) {
        const struct conf_authenticator *a = &before.rows[i], *next = find_successor(before, after, a);

        if (a->enable && !next)
            say_of_listener(c, l,
                            json_sprintf("the logins of the authenticator %s%s%s no longer work",
                                         choice_name("mechanism", a->mechanism),
                                         a->backend == CONF_BACKEND_NONE ? "" : ":",
                                         a->backend == CONF_BACKEND_NONE ? "" : choice_name("backend", a->backend)));
        else if (a->enable && a->backend == CONF_BACKEND_BUILT_IN && next->user_id_type != a->user_id_type)
            say_of_listener(
                c, l,
                json_sprintf("stored users are then looked up by %s, so clients that log in by %s are refused",
                             choice_name("user_id_type", next->user_id_type),
                             choice_name("user_id_type", a->user_id_type)));
    }
}

static void compare_admission(struct comparison *c, const struct conf_listener *l, enum admission before)
{
    enum admission after = admission_of(c->after, l);

    if (after == before)
        return;
    if (after == ADMITS_NOBODY)
        say_of_listener(c, l, json_string("every client is then refused"));
    else if (after > before && after != ADMITS_LOGINS)
        say_of_listener(c, l,
                        json_sprintf("%s then connect without a login",
                                     after == ADMITS_ANYBODY ? "anybody can" : "clients of this machine can"));
    else if (after < before)
        say_of_listener(c, l,
                        json_sprintf("clients%s without a login are then refused",
                                     after == ADMITS_LOGINS ? "" : " of other hosts"));
}

static void compare_listeners(struct comparison *c)
{
    const char *effect;
    json_t     *ids;

    for (size_t i = 0; i < c->before->listeners_count; i++) {
        const struct conf_listener *old = &c->before->listeners[i],
                                   *l = conf_listener_find(c->after, old->type, old->name);

        if (!is_listening(c->before, old))
            continue;
        if (!is_listening(c->after, l) || l->bind.port != old->bind.port || strcmp(l->bind.host, old->bind.host) != 0)
            say_of_listener(c, old,
                            json_sprintf("clients can no longer connect to %s%s%u", old->bind.host,
                                         old->bind.host[0] ? ":" : "port ", old->bind.port));
        if (!is_listening(c->after, l))
            continue;
        compare_logins(c, old, l);
        if (conf_listener_requires_certificate(old) && !conf_listener_requires_certificate(l))
            say_of_listener(c, l, json_string("clients then need no certificate"));
    }
    for (const struct conf_listener *l = c->after->listeners; l < c->after->listeners + c->after->listeners_count;
         l++) {
        const struct conf_listener *old = conf_listener_find(c->before, l->type, l->name);

        if (is_listening(c->after, l))
            compare_admission(c, l, is_listening(c->before, old) ? admission_of(c->before, old) : ADMITS_LOGINS);
    }
    json_object_foreach(c->listeners, effect, ids)
        say(c, json_sprintf("Listener %s: %s.", json_string_value(ids), effect));
}

/* ---- what is deleted ---- */

/* The names of the entries at `key` that only the settings before have. */
static json_t *deleted_names(const struct comparison *c, const char *key)
{
    const struct conf_value *before = conf_value_at(c->before->_tree, key),
                            *after = conf_value_at(c->after->_tree, key);
    json_t                  *names = json_array();

    for (uint32_t i = 0; before && before->type == CONF_V_OBJECT && i < before->count; i++) {
        if (!conf_value_get(after, view_of(before->keys[i])))
            (void)json_array_append_new(names, json_text(view_of(before->keys[i])));
    }
    return names;
}

static void for_each_deleted(struct comparison *c, const char *key,
                             void (*tell)(struct comparison *c, const char *name))
{
    json_t *names = deleted_names(c, key);

    for (size_t i = 0; i < json_array_size(names); i++)
        tell(c, json_string_value(json_array_get(names, i)));
    json_decref(names);
}

static void tell_of_rule(struct comparison *c, const char *name)
{
    say(c, json_sprintf("The rule %s is deleted, so its actions get no more records.", name));
}

static void tell_of_role(struct comparison *c, const char *name)
{
    say(c, json_sprintf("The role %s is deleted, so what it allows or denies no longer holds.", name));
}

static void tell_of_device(struct comparison *c, const char *name)
{
    say(c, json_sprintf("The device %s is deleted, so it is no longer read.", name));
}

static void tell_of_table(struct comparison *c, const char *name)
{
    json_t *rules = lookup_admin_rules(&(struct lookup_request){ .conf = c->after, .name = view_of(name) });

    for (size_t i = 0; i < json_array_size(rules); i++)
        say(c, json_sprintf("The rule %s fails without the lookup table %s.",
                            json_string_value(json_array_get(rules, i)), name));
    json_decref(rules);
}

/* ---- declared streams and queues ---- */

static struct collection *declared_collection(const struct declaration *d)
{
    struct buffer      why = {};
    struct collection *made = d->fields ? collection_from_declaration(d, nullptr, &why) : nullptr;

    buffer_fini(&why);
    return made;
}

/* The built-in stream keeps the retention that it has, unless its entry gives one. */
static uint64_t retention_ms(const struct declaration *d, const struct collection *made)
{
    if (strcmp(d->name, PARTS_STREAM) == 0 && !conf_value_get(d->fields, VIEW("data_retention_period")))
        return UINT64_MAX;
    return collection_retention_ms(made, d->conf);
}

static void compare_declaration(void *comparison, const struct declaration *d)
{
    struct comparison *c = comparison;
    struct declaration earlier = *d;
    const char        *kind = collection_kind_name(d->kind);
    struct collection *old, *made = declared_collection(d);

    earlier.conf = c->before;
    earlier.fields = conf_value_get(d->kind == COLLECTION_STREAM ? c->before->streams.declared : c->before->mq.declared,
                                    view_of(d->name));
    old = declared_collection(&earlier);
    if (made && (old || strcmp(d->name, PARTS_STREAM) == 0) &&
        retention_ms(d, made) < (old ? retention_ms(&earlier, old) : UINT64_MAX))
        say(c, json_sprintf("The %s %s deletes the messages that are older than its new retention.", kind, d->name));
    if (made && old && (made->rules.max_count < old->rules.max_count || made->rules.max_bytes < old->rules.max_bytes))
        say(c, json_sprintf("The %s %s deletes the oldest messages beyond its new limits.", kind, d->name));
    if (made && old && !view_eq(made->filter, old->filter))
        say(c, json_sprintf("The %s %s keeps its topic filter until you delete it with its messages.", kind, d->name));
    collection_unref(old);
    collection_unref(made);
}

/* ---- access rules ---- */

static void compare_sources(struct comparison *c)
{
    const struct conf_authorization *before = &c->before->authorization, *after = &c->after->authorization;

    for (size_t i = 0; i < before->sources_count; i++) {
        bool stays = !before->sources[i].enable;

        for (size_t k = 0; k < after->sources_count; k++)
            stays |= after->sources[k].enable && strcmp(after->sources[k].type, before->sources[i].type) == 0;
        if (!stays)
            say(c, json_sprintf("The access rules of the source %s no longer apply.", before->sources[i].type));
    }
}

static void compare_no_match(struct comparison *c)
{
    bool denies = c->after->authorization.no_match == CONF_NO_MATCH_DENY;

    if (denies != (c->before->authorization.no_match == CONF_NO_MATCH_DENY))
        say(c, json_sprintf("What no access rule covers is then %s.", denies ? "denied" : "allowed"));
}

/* ---- rules ---- */

/* { sentence: true } */
static json_t *faults_of_rules(const struct conf *conf)
{
    json_t            *faults = json_object();
    struct conf_report report;

    conf_report_init(&report);
    rule_faults_find(conf, &report);
    for (size_t i = 0; i < report.count; i++) {
        const struct conf_issue *issue = &report.items[i];
        json_t *sentence = json_sprintf("Rule %s: %s.", issue->key + strlen("rule_engine.rules."), issue->message);

        if (sentence && issue->severity != CONF_NOTICE)
            (void)json_object_set_new(faults, json_string_value(sentence), json_true());
        json_decref(sentence);
    }
    conf_report_fini(&report);
    return faults;
}

static void compare_rules(struct comparison *c)
{
    json_t     *changed = json_object(), *before = nullptr, *after = nullptr, *unused;
    const char *sentence;

    changed_keys(c->before, c->after, changed);
    if (changed_keys_touch(changed, "rule_engine") || changed_keys_touch(changed, "actions") ||
        changed_keys_touch(changed, "sources") || changed_keys_touch(changed, "schema_registry"))
        after = faults_of_rules(c->after);
    if (json_object_size(after) > 0)
        before = faults_of_rules(c->before);
    json_object_foreach(after, sentence, unused) {
        if (!json_object_get(before, sentence))
            say(c, json_string(sentence));
    }
    json_decref(after);
    json_decref(before);
    json_decref(changed);
}

void change_effects(const struct conf *before, const struct conf *after, bool is_deletion, json_t *sentences)
{
    struct comparison c = { before, after, sentences, json_object() };

    compare_listeners(&c);
    compare_no_match(&c);
    if (!is_deletion) {
        compare_sources(&c);
        for_each_deleted(&c, "authorization.roles", tell_of_role);
        for_each_deleted(&c, "rule_engine.rules", tell_of_rule);
        for_each_deleted(&c, "devices", tell_of_device);
    }
    for_each_deleted(&c, "rule_engine.lookup_tables", tell_of_table);
    compare_rules(&c);
    declarations_each(after, compare_declaration, &c);
    json_decref(c.listeners);
}
