#pragma once
/*
 * registry.h - schemas that others keep: schema_registry.external, Confluent's and what speaks like it.
 *
 *   GET  URL/schemas/ids/7                 the schema of a number
 *   POST URL/subjects/SUBJECT/versions     the number of a schema, which is new there or not
 *
 * The last REGISTRY_KNOWN answers are remembered: numbers and schemas never change there.
 *
 * Ownership  the registry's own; a schema stays until the thread's schemas_release() at least.
 * Threads    registries_load, registries_end, registries_close: main. The rest: any that may wait, and is known to qsbr.h.
 */
#include "bridge/sql/schema/schema.h"

struct conf;

enum { REGISTRY_KNOWN = 1000 };

void registries_load(const struct conf *conf);
/* Who asks from now on, or waits, gets no answer. */
void registries_end(void);
/* When nobody asks any more. */
void registries_close(void);

/* Avro's schema of that number. NULL: the evaluation says why. */
const struct schema *registry_schema(struct eval *e, struct view registry, int64_t number);
/* The number that our schema `name` has below a subject. False: the evaluation says why. */
MUST_USE bool registry_number(struct eval *e, struct view registry, struct view subject, struct view name,
                              int64_t *number);
