#pragma once
/* sql_statement.h - a statement with ${placeholders} as one with parameters: $1, $2 ... or ?. */
#include "broker/lib/expr/template.h"

/* Appends the statement. Quotes around a placeholder go, as EMQX takes them away: '${username}' is a parameter too. */
void sql_statement_render(const struct text_template *t, bool numbered, struct buffer *out);
