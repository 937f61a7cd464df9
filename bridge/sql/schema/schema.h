#pragma once
/*
 * schema.h - the schemas of schema_registry.schemas: what payloads look like, by name.
 *
 *   json       JSON Schema; data is text                schema_json.c
 *   protobuf   the text of one .proto file; data is one message of it     schema_proto_text.c, schema_protobuf.c
 *   avro       Avro's JSON; data is the binary form, without a container   schema_avro.c
 *
 * A schema turns data into a value and back, and refuses what does not fit. All three read what peers send: data is
 * checked before it is believed, and an evaluation's bounds hold.
 *
 * Ownership  the registry's. What is decoded lies in the evaluation's arena, and strings may point into the data.
 * Threads    schemas_load, schemas_unload: main. schema_find: a thread that is registered with qsbr.h; what it returns is
 *            good until that thread is next quiescent, or until schemas_release().
 */
#include "broker/lib/expr/expression.h"

struct conf;

/* A kind of schema: a row in schema.c and a file of its own. */
struct schema_type {
    const char *name;
    /* NULL: `error` says what is wrong with the source. */
    void *(*create)(struct view source, char *error, size_t error_size);
    void (*destroy)(void *state);
    /* `message` names one of several types; empty: the only one. False: the evaluation says why. */
    bool (*decode)(const void *state, struct eval *e, struct view message, struct view data, struct value *out);
    bool (*encode)(const void *state, struct eval *e, struct view message, const struct value *v, struct value *out);
};
extern const struct schema_type schema_json, schema_protobuf, schema_avro;

struct schema;

MUST_USE struct schema *schema_new(struct view name, const char *type, struct view source, char *error,
                                   size_t error_size);
void schema_free(struct schema *s);    /* when nobody keeps it any more */
bool schema_decode(const struct schema *s, struct eval *e, struct view message, struct view data, struct value *out);
bool schema_encode(const struct schema *s, struct eval *e, struct view message, const struct value *v,
                   struct value *out);

/* Those of the configuration take the place of those before; one that cannot be read is logged and left out. */
void schemas_load(const struct conf *conf);
void schemas_unload(void);
/* For an evaluation that waits in the middle (qsbr_offline()): what it has decoded points into the schemas it found. Both while
 * the thread is registered. */
void schemas_hold(void);
void schemas_release(void);
/* One that is not of the configuration stays until this thread's schemas_release(), too. */
void schema_keep(struct schema *s);
/* NULL: there is none of this name. "$sparkplug" is Eclipse Tahu's, always there, and for any thread. */
const struct schema *schema_find(struct view name);
