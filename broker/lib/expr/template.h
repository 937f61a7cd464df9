#pragma once
/*
 * template.h - text with placeholders: "devices/${clientid}/${client_attrs.site}".
 *
 * Parsed once, rendered often. A placeholder is "${" name "}" with names of
 * letters, digits, '_', '-', '.' and a leading '.' that says nothing ("${.a.b}"
 * is a.b; "${.}" is the name "."). "${$}" is a dollar sign. Everything else,
 * a lone '$' too, is text.
 *
 * Ownership  template_new() copies the text and returns it, template_free() ends it.
 * Threads    immutable: any number of threads may render at once.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

/* Appends the value of a name; false when it has none (and then nothing was appended). */
typedef bool placeholder_fn(void *arg, struct view name, struct buffer *out);

/* What a placeholder without a value becomes. */
enum template_missing {
    TEMPLATE_KEEP,     /* stays as written: "${x}" (mount points, auto-subscribe) */
    TEMPLATE_EMPTY,    /* nothing */
    TEMPLATE_FAIL,     /* rendering fails (authorization: the rule does not match) */
};

/* How a value is written, so that it cannot change the structure of the text around it. */
enum template_escape : uint8_t {
    TEMPLATE_ESCAPE_NONE,
    TEMPLATE_ESCAPE_JSON,    /* in a JSON template: escaped inside quotes; outside, a string unless it is one JSON value */
    TEMPLATE_ESCAPE_FORM,    /* likewise in a JSON template; in any other, unless it is one placeholder, percent-encoded */
};

struct text_template;

/* Cannot fail: what is not a placeholder is text. */
struct text_template *template_new(struct view text);
void template_free(struct text_template *t);

struct view template_text(const struct text_template *t);    /* as given */
/* The placeholders in their order, for checking them when configuration is read. */
size_t      template_name_count(const struct text_template *t);
struct view template_name(const struct text_template *t, size_t i);
/* Whether it has placeholders, and is a JSON object or array when each is a digit. */
bool template_is_json(const struct text_template *t);
/* Whether placeholder i is inside a string of such a template. */
bool template_name_is_quoted(const struct text_template *t, size_t i);

/* Whether `name` is among `names`, which spaces separate; "client_attrs.*" stands for every name with that prefix. */
bool template_has_name(const char *names, struct view name);
/* False: a "${" in the text starts neither "${$}" nor a placeholder among `names`, and `why` (may be NULL) says so. */
MUST_USE bool template_check_names(struct view text, const char *names, struct buffer *why);

/* Appends the text with its placeholders filled in. False only with TEMPLATE_FAIL; then nothing was appended. */
MUST_USE bool template_render(const struct text_template *t, placeholder_fn *lookup, void *arg,
                              enum template_missing missing, struct buffer *out);
/* As template_render() with TEMPLATE_FAIL. ST_NOT_FOUND: a name has no value. ST_INVALID: a value for a JSON string is not UTF-8.
 * ST_UNSUPPORTED: a value for a part of a JSON number is other text. Then nothing was appended. */
MUST_USE enum status template_render_escaped(const struct text_template *t, placeholder_fn *lookup, void *arg,
                                             enum template_escape escape, struct buffer *out);
