#pragma once
/*
 * schema.h - what a JSON value looks like, in a line: checked when it comes in, and described in the API's document.
 *
 *   type    "string" "int" "number" "bool" "any" "object" "time" (RFC 3339), "a|b|c" one of these words,
 *           "int|infinity" a number or that word, "[type]" a list, "@name" a row of schemas.def,
 *           "{ name:type  other?:type  third=default:type }" an object: name must be there, others may
 *
 *      "{ topic:string payload:string qos=0:int retain=false:bool }"
 *
 * Threads    any.
 */
#include <jansson.h>

#include "broker/lib/base/buffer.h"

/* False: `why` says where and what. An object must not have other fields than those named. */
MUST_USE bool schema_check(const char *schema, const json_t *value, struct buffer *why);
/* As OpenAPI 3.0 has it; a reference to be freed. "@name" becomes #/components/schemas/name. */
json_t *schema_describe(const char *schema);
/* All rows of schemas.def, by name. */
json_t *schema_describe_all(void);
