/* role_origin.c - see role_origin.h. */
#include "broker/admin/api/role_origin.h"

#include <fnmatch.h>
#include <stdio.h>

#include "conf/settings/hocon/edit.h"

/* A value that is no list counts as a list of one. */
static uint32_t count_choices(const struct conf_value *v)
{
    return v && v->type == CONF_V_ARRAY ? v->count : 1;
}

/* Beyond the end of a list it is the last. */
static const struct conf_value *choice_at(const struct conf_value *v, uint32_t i)
{
    if (!v || v->type != CONF_V_ARRAY)
        return v;
    return v->count > 0 ? v->items[min_u32(i, v->count - 1)] : nullptr;
}

/* Raises *choices to the number of the condition's values. */
static const char *text_at(const struct conf_value *match, const char *key, uint32_t i, uint32_t *choices)
{
    const struct conf_value *v = choice_at(conf_member(match, key), i);

    *choices = max_u32(*choices, count_choices(conf_member(match, key)));
    return conf_value_is_scalar(v) && strcmp(v->text, "*") != 0 ? v->text : nullptr;
}

static void find_listener(const struct conf *conf, struct role_origin *origin)
{
    for (const struct conf_listener *l = conf->listeners; l < conf->listeners + conf->listeners_count; l++) {
        (void)snprintf(origin->example_listener, sizeof(origin->example_listener), "%s:%s",
                       conf_listener_type_name(l->type), l->name);
        if (fnmatch(origin->listener, origin->example_listener, 0) == 0)
            return;
    }
    origin->example_listener[0] = '\0';
}

static const char *find_zone(const struct conf *conf, const char *pattern)
{
    for (size_t i = 0; i < conf->zones_count; i++) {
        if (fnmatch(pattern, conf->zones[i].name, 0) == 0)
            return conf->zones[i].name;
    }
    return pattern;
}

static void add_origins(struct role_origins *all, const struct conf *conf, const struct conf_value *match)
{
    for (uint32_t i = 0, choices = 1; i < choices && all->count < ROLE_ORIGINS_MAX; i++) {
        struct role_origin *origin = &all->items[all->count++];

        origin->listener = text_at(match, "listener", i, &choices);
        origin->zone = text_at(match, "zone", i, &choices);
        origin->client_id = text_at(match, "clientid", i, &choices);
        origin->network = text_at(match, "ipaddr", i, &choices);
        if (origin->listener)
            find_listener(conf, origin);
        if (origin->zone)
            origin->example_zone = find_zone(conf, origin->zone);
        if (origin->network)
            (void)snprintf(origin->example_address, sizeof(origin->example_address), "%.*s",
                           (int)strcspn(origin->network, "/"), origin->network);
    }
}

struct role_origins role_origins_of(const struct conf *conf, const struct conf_role *role)
{
    struct role_origins all = {};

    for (uint32_t i = 0; i < max_u32(count_choices(role->match), 1); i++)
        add_origins(&all, conf, choice_at(role->match, i));
    assert(all.count > 0);
    return all;
}

bool role_origin_is_any(const struct role_origin *origin)
{
    return !origin->listener && !origin->zone && !origin->client_id && !origin->network;
}

void role_origin_describe(const struct role_origin *origin, struct buffer *out)
{
    if (origin->client_id)
        buffer_printf(out, " with the client ID %s", origin->client_id);
    if (origin->listener)
        buffer_printf(out, " on the listener %s", origin->listener);
    if (origin->zone)
        buffer_printf(out, " in the zone %s", origin->zone);
    if (origin->network)
        buffer_printf(out, " from %s", origin->network);
}

/* All conditions of an object must hold, and any one of a list. */
static bool matches_everybody(const struct conf_value *v)
{
    bool is_list = v->type == CONF_V_ARRAY;

    if (conf_value_is_scalar(v))
        return strcmp(v->text, "*") == 0 || strcmp(v->text, "0.0.0.0/0") == 0;
    for (uint32_t i = 0; i < v->count; i++) {
        if (matches_everybody(v->items[i]) == is_list)
            return is_list;
    }
    return !is_list;
}

bool role_is_for_everybody(const struct conf_role *role)
{
    return !role->match || matches_everybody(role->match);
}
