#pragma once
/*
 * json_schema.h - a table of settings as JSON Schema (draft 2020-12), from which the dashboard builds its forms.
 *
 * Keywords beyond the standard ones:
 *      x-kind      how a value is written: "duration", "bytes", "secret", "raw" and so on
 *      x-applies   "connect", "listener_restart" or "restart", if a change does not apply at once
 *
 * Ownership  the caller frees the document. Threads: any.
 */
#include <jansson.h>

#include "conf/schema.h"

/* `profile` selects the defaults that depend on `profile` and `compat`; NULL gives those of a new installation. */
MUST_USE json_t *conf_json_schema(const struct conf_schema *schema, const struct conf *profile);
