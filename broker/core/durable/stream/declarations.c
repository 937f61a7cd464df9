/* declarations.c - reads the entries of streams.declared and mq.declared (collection_spec.h). */
#include <stdio.h>

#include "broker/core/durable/stream/collection_spec.h"
#include "conf/settings/conf.h"

/* The broker creates it when it needs it, so its entry has only limits. */
static bool is_built_in(const struct declaration *d)
{
    return d->kind == COLLECTION_STREAM && strcmp(d->name, PARTS_STREAM) == 0;
}

static const char *find_problem(const struct declaration *d, const json_t *fields)
{
    size_t limits = (size_t)(json_object_get(fields, "data_retention_period") != nullptr) +
                    (json_object_get(fields, "limits") != nullptr);

    if (!json_is_object(fields))
        return "must be a section in { }";
    if (is_built_in(d))
        return json_object_size(fields) > limits ? "is built in, and takes only data_retention_period and limits"
                                                 : nullptr;
    if (collections_are_off(d->conf, d->kind))
        return d->kind == COLLECTION_STREAM ? "streams.enable is false" : "mq.enable is false";
    return json_object_get(fields, "name") ? "name: the key of the entry is its name" : nullptr;
}

static struct collection *read_fields(const struct declaration *d, const struct collection *old, struct buffer *why)
{
    struct buffer      text = { 0 };
    struct collection *made = nullptr;
    json_t            *fields;

    conf_value_print(d->fields, &text, false);
    fields = json_loadb(buffer_view(&text).p, buffer_len(&text), 0, nullptr);
    if (find_problem(d, fields)) {
        buffer_printf(why, "%s", find_problem(d, fields));
    } else {
        json_t *implied = !is_built_in(d) ? json_pack("{s:s, s:b}", "name", d->name, "is_lastvalue", false)
                          : old           ? collection_to_json(old)
                                          : json_pack("{s:s, s:s}", "name", PARTS_STREAM, "topic_filter", PARTS_FILTER);

        (void)json_object_update_missing_new(fields, implied);
        made = collection_from_request(d->conf, d->kind, old, fields, why);
    }
    json_decref(fields);
    buffer_fini(&text);
    return made;
}

struct collection *collection_from_declaration(const struct declaration *d, const struct collection *old,
                                               struct buffer *why)
{
    struct collection *c = read_fields(d, old, why);
    bool               has_retention = c && conf_value_get(d->fields, VIEW("data_retention_period"));

    if (has_retention && c->rules.retention_ms < 1000)
        buffer_printf(why, "data_retention_period: must be at least 1s. Give a unit, as in 30d.");
    else if (has_retention && collection_retention_ms(c, d->conf) < c->rules.retention_ms)
        buffer_printf(why, "data_retention_period: must be at most %s.regular_%s_retention_period", d->section,
                      collection_kind_name(d->kind));
    else
        return c;
    collection_unref(c);
    return nullptr;
}

static const char *section_of(enum collection_kind kind)
{
    return kind == COLLECTION_STREAM ? "streams" : "mq";
}

static const struct conf_value *entries_of(const struct conf *conf, enum collection_kind kind)
{
    return kind == COLLECTION_STREAM ? conf->streams.declared : conf->mq.declared;
}

bool collection_is_declared(const struct conf *conf, const struct collection *c)
{
    return conf_value_get(entries_of(conf, c->kind), c->name) != nullptr;
}

void declarations_each(const struct conf *conf, void (*fn)(void *arg, const struct declaration *d), void *arg)
{
    for (enum collection_kind kind = 0; kind < COLLECTION_KINDS; kind++) {
        const struct conf_value *entries = entries_of(conf, kind);

        for (uint32_t i = 0; entries && entries->type == CONF_V_OBJECT && i < entries->count; i++)
            fn(arg, &(struct declaration){ conf, kind, section_of(kind), entries->keys[i], entries->items[i] });
    }
}

static void check_declaration(void *report, const struct declaration *d)
{
    struct buffer      why = { 0 };
    struct collection *c = collection_from_declaration(d, nullptr, &why);
    char               key[300];

    (void)snprintf(key, sizeof(key), "%s.declared.%s", d->section, d->name);
    if (!c)
        conf_report_at(report, d->conf, CONF_INVALID, key, "%.*s", VIEW_ARG(buffer_view(&why)));
    collection_unref(c);
    buffer_fini(&why);
}

void declarations_find_invalid(const struct conf *conf, struct conf_report *report)
{
    for (enum collection_kind kind = 0; kind < COLLECTION_KINDS; kind++) {
        const char *key = kind == COLLECTION_STREAM ? "streams.declared" : "mq.declared";

        if (entries_of(conf, kind) && entries_of(conf, kind)->type != CONF_V_OBJECT)
            conf_report_at(report, conf, CONF_INVALID, key, "must have the form %s.NAME { ... }", key);
    }
    declarations_each(conf, check_declaration, report);
}
