#pragma once
/*
 * json_schema.h - a table of settings as JSON Schema (draft 2020-12), from which the dashboard builds its forms.
 *
 * Keywords beyond the standard ones:
 *      x-kind      how a value is written: "duration", "bytes", "secret", "raw" and so on
 *      x-applies   "connect", "listener_restart" or "restart", if a change does not apply at once
 *      x-syntax    what a text must be: "topic", "topic_filter", "ldap_filter", "url" and so on
 *      x-placeholders   the names that a template may use; "client_attrs.*" stands for any attribute
 *      x-when      { selector: { enum } }: the alternatives of a union to which the field belongs
 *      x-alternative    fields with the same name here exclude each other
 *      x-file, x-fixed  true: it names a file or folder; it cannot change on an existing store
 *      x-new-item  of a list: what a form starts a new item with
 *      x-fields, x-keys, x-words   of a free-form value: its schema, its keys, and the texts that it may be or contain
 *
 * Ownership  the caller frees the document. Threads: any.
 */
#include <jansson.h>

#include "conf/settings/schema.h"

/* `profile` selects the defaults that depend on `profile` and `compat`; NULL gives those of a new installation. */
MUST_USE json_t *conf_json_schema(const struct conf_schema *schema, const struct conf *profile);
