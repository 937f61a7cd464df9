/* connector.c - the types of connectors, and what they all need. */
#include "bridge/delivery/connector.h"

#include <stdarg.h>
#include <stdio.h>

#include "bridge/queue/replication.h"
#include "bridge/rules/action_parts.h"
#include "bridge/sql/record.h"
#include "broker/lib/base/text/unicode.h"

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

/* Moves a failure of the evaluation to the item, so that the next item begins without one. */
static bool has_failed(struct batch *d, const struct delivery_item *item)
{
    if (UNLIKELY(d->eval->status != ST_OK)) {
        d->failure.n = item->n;
        d->failure.why = arena_printf(&d->eval->arena, "%s", d->eval->error).p;
        d->eval->status = ST_OK;
    }
    return UNLIKELY(d->failure.why) && d->failure.n == item->n;
}

bool delivery_is_rendered(struct batch *d, struct delivery_item *item)
{
    if (!has_failed(d, item))
        return true;
    item->outcome = DELIVERY_REFUSED;
    item->why = d->failure.why;
    return false;
}

void delivery_text(struct batch *d, const struct delivery_item *item, const struct text_template *t, struct buffer *out)
{
    struct action_call call = call_of(d, item);

    action_render(t, &call, out);
    (void)has_failed(d, item);
}

void delivery_form(struct batch *d, const struct delivery_item *item, const struct text_template *t, struct buffer *out)
{
    struct action_call call = call_of(d, item);

    action_render_form(t, &call, out);
    (void)has_failed(d, item);
}

bool delivery_url(struct batch *d, const struct delivery_item *item, const struct text_template *t, struct buffer *out)
{
    struct action_call call = call_of(d, item);
    bool               ok = action_render_url(t, &call, out);

    return !has_failed(d, item) && ok;
}

bool delivery_value(struct batch *d, const struct delivery_item *item, const struct text_template *t, size_t i,
                    struct value *out)
{
    struct action_call call = call_of(d, item);

    if (action_find(&call, template_name(t, i), out))
        return out->type != VALUE_UNDEFINED;
    (void)has_failed(d, item);
    return false;
}

struct json_values {
    struct batch               *batch;
    const struct delivery_item *item;
    const struct text_template *template;
    size_t                      next;    /* placeholders are rendered in order */
};

static bool put_json_value(void *arg, struct view name, struct buffer *out)
{
    struct json_values *j = arg;
    struct value        v;
    bool                is_text = j->batch->eval->is_strict && template_name_is_quoted(j->template, j->next);

    (void)name;
    if (!delivery_value(j->batch, j->item, j->template, j->next++, &v))
        v = (struct value){ .type = VALUE_NULL };
    text_begin(j->batch->eval);
    if (is_text ? !text_add_value(j->batch->eval, &v) : !text_add_json(j->batch->eval, &v))
        return false;
    buffer_append_view(out, buffer_view(&j->batch->eval->text));
    return true;
}

bool delivery_json(struct batch *d, const struct delivery_item *item, const struct text_template *t, struct buffer *out)
{
    size_t before = buffer_len(out);
    bool   ok = action_fill(t, put_json_value, &(struct json_values){ d, item, t, 0 }, TEMPLATE_ESCAPE_JSON, d->eval, out);

    if (!has_failed(d, item))
        return ok;
    out->end = out->start + before;
    return false;
}

bool delivery_parameter(struct batch *d, struct delivery_item *item, const struct value *v, struct view *out)
{
    struct value text;

    *out = VIEW_NONE;
    if (v->type == VALUE_UNDEFINED || v->type == VALUE_NULL)
        return true;
    text_begin(d->eval);
    if (!text_add_value(d->eval, v) || !text_keep(d->eval, &text))
        return delivery_is_rendered(d, item);
    *out = text.string;
    return true;
}

void delivery_identity(const struct connector_place *p, const struct delivery_item *item, char *out, size_t size)
{
    const char *node = item->node ? item->node : p->node;
    uint64_t    time_ms = item->stored_ms, n = item->n;

    if (item->record.len && record_identity(item->record, &time_ms, &n))
        node = REPLICATED_QUEUE_NODE;
    (void)snprintf(out, size, "%s:%s:%llu:%llu", node, p->id, (unsigned long long)time_ms, (unsigned long long)n);
}

void delivery_judge(struct batch *d, struct delivery_item *item, enum delivery_outcome outcome, const char *fmt, ...)
{
    char    text[200];
    va_list args;

    if (outcome == DELIVERY_REFUSED && !delivery_is_rendered(d, item))    /* that is the first cause */
        return;
    va_start(args, fmt);
    (void)vsnprintf(text, sizeof(text), fmt, args);
    va_end(args);
    unicode_repair(text);
    item->outcome = outcome;
    item->why = arena_printf(&d->eval->arena, "%s", text).p;
}
