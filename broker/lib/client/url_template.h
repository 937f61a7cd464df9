#pragma once
/*
 * url_template.h - placeholders in the path and the query of a URL: "/devices/${clientid}?user=${username}".
 *
 * Values are escaped, '/' too: each stays within the segment, or the parameter, where its placeholder stands, whatever a
 * client calls itself.
 *
 * Threads    any.
 */
#include "broker/lib/expr/template.h"

/* Appends to `out`, which has the URL so far. A name without a value is nothing. False: a value made a segment "." or
 * "..", which lead to another place however they are escaped; it was left out. */
bool url_render(const struct text_template *t, placeholder_fn *lookup, void *arg, struct buffer *out);
/* The same, but a value in the path keeps its slashes, so that a topic's levels become segments. A value with a level "." or
 * ".." stays one segment. */
bool url_render_levels(const struct text_template *t, placeholder_fn *lookup, void *arg, struct buffer *out);
