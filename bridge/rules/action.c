/* action.c - the kinds of actions, and templates over what was selected. */
#include "bridge/rules/action.h"

#include <stdio.h>
#include <stdlib.h>

#include "bridge/rules/action_parts.h"
#include "bridge/sql/sql_parts.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/url_template.h"
#include "conf/settings/conf.h"

static const struct action_kind *const kinds[] = { &action_republish, &action_console, &action_relay, &action_command };

struct action {
    const struct action_kind *kind;    /* NULL: out of service */
    void                     *state;
    atomic_uint               refs;
};

static const struct action_kind *kind_find(const struct conf_value *args)
{
    const struct conf_value *function = conf_value_get(args, VIEW("function"));

    function = function ? function : conf_value_get(args, VIEW("kind"));    /* as fallback_actions say it */
    for (size_t i = 0; conf_value_is_scalar(function) && i < ARRAY_LEN(kinds); i++)
        if (strcmp(kinds[i]->function, function->text) == 0)
            return kinds[i];
    return NULL;
}

struct action *action_new(const struct conf_value *args, char *error, size_t error_size)
{
    struct action *a = mem_zalloc(sizeof(*a));

    atomic_init(&a->refs, 1);
    error[0] = '\0';
    if (conf_value_is_scalar(args)) {    /* "TYPE:NAME" */
        a->kind = &action_sink;
        a->state = a->kind->create(args, error, error_size);
        return a;
    }
    a->kind = kind_find(args);
    if (!a->kind) {
        (void)snprintf(error, error_size, "this function is not built in");
        return a;
    }
    a->state =
        a->kind->create(a->kind == &action_command ? args : conf_value_get(args, VIEW("args")), error, error_size);
    if (!a->state)
        a->kind = NULL;
    return a;
}

const char *action_name(const struct action *a)
{
    if (a->kind == &action_sink)
        return ((const struct sink *)a->state)->id;
    return a->kind ? a->kind->function : "";
}

struct action *action_ref(struct action *a)
{
    (void)atomic_fetch_add_explicit(&a->refs, 1, memory_order_relaxed);
    return a;
}

void action_free(struct action *a)
{
    if (!a || atomic_fetch_sub_explicit(&a->refs, 1, memory_order_acq_rel) != 1)
        return;
    if (a->kind)
        a->kind->destroy(a->state);
    free(a);
}

enum sink_room action_room(const struct action *a)
{
    return a->kind && a->kind->room ? a->kind->room(a->state) : SINK_TAKES_NOTHING;
}

void action_count_refusal(const struct action *a)
{
    if (a->kind == &action_sink)
        (void)sink_holds_back(a->state);
}

bool action_has_queue(const struct action *a)
{
    return strchr(action_name(a), ':') != NULL;
}

bool action_commands(const struct action *a, uint64_t *expiry_ms)
{
    if (a->kind == &action_command && expiry_ms)
        *expiry_ms = command_expiry_ms(a->state);
    return a->kind == &action_command;
}

size_t action_published_bytes(const struct action *a, const struct action_call *call)
{
    const struct value *payload = map_find(call->selected, VIEW("payload"));

    if (a->kind == &action_republish)
        return republish_payload_bytes(a->state, call);
    return a->kind == &action_relay && payload && payload->type == VALUE_STRING ? payload->string.len : 0;
}

enum action_outcome action_run(const struct action *a, const struct action_call *call)
{
    if (!a->kind) {
        (void)eval_fail(call->eval, "an action is out of service");
        return ACTION_OUT_OF_SERVICE;
    }
    return a->kind->run(a->state, call);
}

/* ---- templates ---- */

/* In the standard dialect, a damaged payload does not pass for one that lacks all its members. */
static bool check_payload(const struct action_call *call, struct view path)
{
    const struct value *payload;
    struct value        unused;

    if (!call->eval->is_strict || !view_starts_with(path, VIEW("payload.")))
        return true;
    payload = map_find(call->selected, VIEW("payload"));
    return !payload || payload->type != VALUE_STRING || payload->string.len == 0 ||
           value_open_payload(call->eval, payload, &unused);
}

bool action_find(const struct action_call *call, struct view name, struct value *out)
{
    const struct value *found = call->selected;

    if (!view_eq(name, VIEW(".")) && view_find(name, '.') < name.len)
        return check_payload(call, name) && value_find_path(call->eval, call->selected, name, out);
    if (!view_eq(name, VIEW(".")))
        found = map_find(call->selected, name);
    *out = found ? *found : (struct value){ .type = VALUE_UNDEFINED };
    return true;
}

static bool put(void *arg, struct view name, struct buffer *out)
{
    const struct action_call *call = arg;
    struct value              v;

    if (!action_find(call, name, &v))
        return false;
    if (v.type == VALUE_STRING) {    /* a payload: of any size, and not copied twice */
        buffer_append_view(out, v.string);
        return true;
    }
    text_begin(call->eval);
    if (!text_add_value(call->eval, &v))
        return false;
    buffer_append_view(out, buffer_view(&call->eval->text));
    return true;
}

bool action_fill(const struct text_template *t, placeholder_fn *lookup, void *arg, enum template_escape escape,
                 struct eval *e, struct buffer *out)
{
    enum status st = template_render_escaped(t, lookup, arg, e->is_strict ? escape : TEMPLATE_ESCAPE_NONE, out);

    if (st == ST_INVALID)
        return eval_fail(e, "a value is not UTF-8; encode it in the rule, for instance with base64_encode()");
    if (st == ST_UNSUPPORTED)
        return eval_fail(e, "a placeholder is part of a number in the JSON template, and its value is no number");
    return st == ST_OK;
}

void action_render(const struct text_template *t, const struct action_call *call, struct buffer *out)
{
    UNUSED bool ok = action_fill(t, put, (void *)call, TEMPLATE_ESCAPE_JSON, call->eval, out);

    assert(ok || call->eval->status != ST_OK);
}

void action_render_form(const struct text_template *t, const struct action_call *call, struct buffer *out)
{
    UNUSED bool ok = action_fill(t, put, (void *)call, TEMPLATE_ESCAPE_FORM, call->eval, out);

    assert(ok || call->eval->status != ST_OK);
}

bool action_render_url(const struct text_template *t, const struct action_call *call, struct buffer *out)
{
    return url_render_levels(t, put, (void *)call, out);
}

/* Straight into the evaluation's text. */
static bool put_text(void *arg, struct view name, struct buffer *out)
{
    const struct action_call *call = arg;
    struct value              v;

    (void)out;
    return action_find(call, name, &v) && text_add_value(call->eval, &v);
}

bool action_value(const struct text_template *t, const struct action_call *call, struct value *out)
{
    struct view text = template_text(t);

    if (view_find(text, '$') == text.len)
        return give_string(text, out);
    if (template_name_count(t) == 1 && view_starts_with(text, VIEW("${")) && view_find(text, '}') == text.len - 1)
        return action_find(call, template_name(t, 0), out);
    text_begin(call->eval);
    return action_fill(t, put_text, (void *)(uintptr_t)call, TEMPLATE_ESCAPE_JSON, call->eval, &call->eval->text) &&
           text_keep(call->eval, out);
}

bool action_text(const struct text_template *t, const struct action_call *call, struct view *out)
{
    struct value v;

    if (!action_value(t, call, &v))
        return false;
    if (v.type != VALUE_STRING) {
        text_begin(call->eval);
        if (!text_add_value(call->eval, &v) || !text_keep(call->eval, &v))
            return false;
    }
    *out = v.string;
    return true;
}
