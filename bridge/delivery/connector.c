/* connector.c - the types of connectors, and what they all need. */
#include "bridge/delivery/connector.h"

#include <stdarg.h>
#include <stdio.h>

#include "bridge/rules/action_parts.h"

/* CONNECTOR_TYPES is CONNECTOR(http) CONNECTOR(mqtt) ...: CMakeLists.txt makes it of the files' names. */
#define CONNECTOR(name) extern const struct connector_type connector_##name;
CONNECTOR_TYPES
#undef CONNECTOR

const struct connector_type *const connector_types[] = {
#define CONNECTOR(name) &connector_##name,
    CONNECTOR_TYPES
#undef CONNECTOR
        NULL,
};

const struct connector_type *connector_type_find(struct view name)
{
    for (size_t i = 0; connector_types[i]; i++)
        if (view_eq_str(name, connector_types[i]->name))
            return connector_types[i];
    return NULL;
}

/* ---- a record ---- */

static struct action_call call_of(struct batch *d, const struct delivery_item *item)
{
    return (struct action_call){ .eval = d->eval, .selected = &item->selected, .rule_id = d->rule_id };
}

void delivery_text(struct batch *d, const struct delivery_item *item, const struct text_template *t, struct buffer *out)
{
    struct action_call call = call_of(d, item);

    action_render(t, &call, out);
}

bool delivery_url(struct batch *d, const struct delivery_item *item, const struct text_template *t, struct buffer *out)
{
    struct action_call call = call_of(d, item);

    return action_render_url(t, &call, out);
}

bool delivery_value(struct batch *d, const struct delivery_item *item, const struct text_template *t, size_t i,
                    struct value *out)
{
    struct view name = template_name(t, i);

    *out = item->selected;
    if (view_eq(name, VIEW(".")))
        return true;
    return value_find_path(d->eval, &item->selected, name, out) && out->type != VALUE_UNDEFINED;
}

bool delivery_parameters(struct batch *d, struct delivery_item *item, const struct text_template *t,
                         struct view *values)
{
    for (size_t i = 0; i < template_name_count(t); i++) {
        struct value v, text;

        values[i] = VIEW_NONE;
        if (!delivery_value(d, item, t, i, &v) || v.type == VALUE_NULL)
            continue;
        text_begin(d->eval);
        if (!text_add_value(d->eval, &v) || !text_add(d->eval, (struct view){ "", 1 }) || !text_keep(d->eval, &text)) {
            delivery_judge(d, item, DELIVERY_REFUSED, "a value is too large");
            return false;
        }
        values[i] = (struct view){ text.string.p, text.string.len - 1 };
    }
    return true;
}

void delivery_identity(const struct connector_place *p, const struct delivery_item *item, char *out, size_t size)
{
    (void)snprintf(out, size, "%s:%s:%llu:%llu", p->node, p->id, (unsigned long long)item->time_ms,
                   (unsigned long long)item->n);
}

void delivery_judge(struct batch *d, struct delivery_item *item, enum delivery_outcome outcome, const char *fmt, ...)
{
    char    text[200];
    va_list args;

    va_start(args, fmt);
    (void)vsnprintf(text, sizeof(text), fmt, args);
    va_end(args);
    item->outcome = outcome;
    item->why = arena_printf(&d->eval->arena, "%s", text).p;
}
