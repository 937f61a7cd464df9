/* role_origin.c - see role_origin.h. */
#include "broker/admin/api/role_origin.h"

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
static const char *literal_at(const struct conf_value *match, const char *key, uint32_t i, uint32_t *choices)
{
    const struct conf_value *v = choice_at(conf_member(match, key), i);

    *choices = max_u32(*choices, count_choices(conf_member(match, key)));
    return conf_value_is_scalar(v) && !strchr(v->text, '*') ? v->text : nullptr;
}

static void add_origins(struct role_origins *all, const struct conf_value *match)
{
    for (uint32_t i = 0, choices = 1; i < choices && all->count < ROLE_ORIGINS_MAX; i++) {
        struct role_origin *origin = &all->items[all->count++];

        origin->listener = literal_at(match, "listener", i, &choices);
        origin->zone = literal_at(match, "zone", i, &choices);
        origin->client_id = literal_at(match, "clientid", i, &choices);
        origin->network = literal_at(match, "ipaddr", i, &choices);
        if (origin->network)
            (void)snprintf(origin->address, sizeof(origin->address), "%.*s", (int)strcspn(origin->network, "/"),
                           origin->network);
    }
}

struct role_origins role_origins_of(const struct conf_role *role)
{
    struct role_origins all = {};

    for (uint32_t i = 0; i < max_u32(count_choices(role->match), 1); i++)
        add_origins(&all, choice_at(role->match, i));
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

bool role_is_for_everybody(const struct conf_role *role)
{
    for (uint32_t i = 0; role->match && i < role->match->count; i++) {
        if (!conf_value_is_scalar(role->match->items[i]) || strcmp(role->match->items[i]->text, "*") != 0)
            return false;
    }
    return true;
}
