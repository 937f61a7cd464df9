#pragma once
/* action_parts.h - a kind of action, for action.c and the files of each; nobody else includes it. */
#include "bridge/rules/action.h"
#include "broker/lib/expr/template.h"

struct action_kind {
    const char *function;
    /* NULL: `error` says what is wrong with the arguments. */
    void *(*create)(const struct conf_value *args, char *error, size_t error_size);
    enum action_outcome (*run)(const void *state, const struct action_call *call);
    void (*destroy)(void *state);
    enum sink_room (*room)(const void *state);    /* NULL: SINK_TAKES_NOTHING */
};

extern const struct action_kind action_republish, action_console, action_sink, action_command;
uint64_t command_expiry_ms(const void *state);
/* 0 if the payload cannot be made. */
size_t republish_payload_bytes(const void *state, const struct action_call *call);

/* The value of a placeholder, which may be undefined; "." is everything. False: the evaluation has failed. */
MUST_USE bool action_find(const struct action_call *call, struct view name, struct value *out);
/* Appends the text with ${names} taken from what was selected. If the evaluation fails, nothing is appended. */
void action_render(const struct text_template *t, const struct action_call *call, struct buffer *out);
/* The same for the body of a form. */
void action_render_form(const struct text_template *t, const struct action_call *call, struct buffer *out);
/* What these share: values come from `lookup`, and are escaped in the standard dialect. False: the evaluation has failed. */
MUST_USE bool action_fill(const struct text_template *t, placeholder_fn *lookup, void *arg, enum template_escape escape,
                          struct eval *e, struct buffer *out);
/* The same behind a URL; false: a value leads to another place (url_template.h). */
MUST_USE bool action_render_url(const struct text_template *t, const struct action_call *call, struct buffer *out);
/* The value of a template that is one name alone, else its text. It lies in the evaluation, or in the template. */
bool action_value(const struct text_template *t, const struct action_call *call, struct value *out);
/* The same as text, as action_render() writes it; false: the evaluation has no room for it. */
bool action_text(const struct text_template *t, const struct action_call *call, struct view *out);

extern const struct action_kind action_relay;
/* Whether the message that rules see now was relayed from the bridge that this action sends to. Thread: a worker. */
bool action_relay_came_from(const char *action_id);
/* Whether it is a result that loop_guard.h withholds from this action. Thread: a worker. */
bool action_relay_loops_through(const char *action_id);

struct message_parts;
/* Publishes a rule's result. ACTION_FAILED, with the cause in call->eval, if the broker refuses it. `direct`: only to subscribers. */
enum action_outcome action_publish(const struct action_call *call, const struct message_parts *parts, bool direct);
/* The same for a new message, which may go back over the bridge that brought its cause. */
enum action_outcome action_publish_new(const struct action_call *call, const struct message_parts *parts, bool direct);
