/* mqtt_names.c - see mqtt_names.h. */
#include "bridge/connectors/mqtt_names.h"

#include <stdio.h>
#include <stdlib.h>

#include "bridge/connectors/mqtt_link.h"
#include "broker/lib/base/mem.h"

static const struct conf_value *ids_of_node(const struct conf_value *all, const char *name)
{
    for (size_t i = 0; all && all->type == CONF_V_ARRAY && i < all->count; i++) {
        const struct conf_value *node = conf_value_get(all->items[i], VIEW("node"));
        const struct conf_value *ids = conf_value_get(all->items[i], VIEW("ids"));

        if (conf_value_is_scalar(node) && strcmp(node->text, name) == 0 && ids && ids->type == CONF_V_ARRAY)
            return ids;
    }
    return NULL;
}

/* The actions of a connector, then its sources: each takes its turn. */
static void find_turn(struct mqtt_names *n)
{
    const struct connector_place  *p = n->_place;
    const struct conf_value *const roots[] = { conf_value_get(p->conf->actions, VIEW("mqtt")),
                                               conf_value_get(p->conf->sources, VIEW("mqtt")) };
    const struct conf_value       *own = conf_value_get(roots[p->is_source], view_of(p->id + strlen("mqtt:")));
    const struct conf_value       *connector = conf_value_get(own, VIEW("connector"));

    for (size_t r = 0; r < ARRAY_LEN(roots); r++) {
        for (size_t i = 0; roots[r] && roots[r]->type == CONF_V_OBJECT && i < roots[r]->count; i++) {
            const struct conf_value *its = conf_value_get(roots[r]->items[i], VIEW("connector"));

            if (roots[r]->items[i] == own)
                n->_first = n->_step;
            n->_step +=
                conf_value_is_scalar(its) && conf_value_is_scalar(connector) && strcmp(its->text, connector->text) == 0;
        }
    }
    n->_step = max_size(n->_step, 1);
}

static bool are_texts(const struct conf_value *ids)
{
    for (size_t i = 0; i < ids->count; i++)
        if (!conf_value_is_scalar(ids->items[i]))
            return false;
    return true;
}

bool mqtt_names_read(struct mqtt_names *n, const struct connector_place *place, char *error, size_t error_size)
{
    const struct mqtt_server *s = place->server;

    *n = (struct mqtt_names){ ._place = place, ._ids = ids_of_node(s->static_clientids, place->node) };
    if (!n->_ids) {
        n->count = place->parameters ? max_size(s->pool_size, 1) : 1;
        return true;
    }
    if (!place->parameters)
        return true;
    find_turn(n);
    if (are_texts(n->_ids) && n->_first < n->_ids->count) {
        n->count = (n->_ids->count - n->_first + n->_step - 1) / n->_step;
        return true;
    }
    (void)snprintf(error, error_size,
                   "static_clientids should have a text for each action and source of the connector");
    return false;
}

char *mqtt_name(const struct mqtt_names *n, size_t i)
{
    const struct connector_place *p = n->_place;
    const char                   *prefix = ((const struct mqtt_server *)p->server)->clientid_prefix;
    char                          number[24] = "", *id = NULL;

    if (n->_ids)
        return mem_strdup(n->_ids->items[n->_first + i * n->_step]->text);
    if (i > 0)
        (void)snprintf(number, sizeof(number), ":%zu", i + 1);
    if (asprintf(&id, "%s%s%s:%s%s%s", prefix, *prefix ? ":" : "", p->id + strlen("mqtt:"), p->node,
                 !p->parameters ? ":check"
                 : p->is_source ? ":source"
                                : "",
                 number) < 0)
        abort();
    return id;
}
