/* schema.c - schemas by name, and the one of Sparkplug B. */
#include "bridge/sql/schema/schema.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/bridge.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/qsbr.h"
#include "conf/settings/conf.h"

static const struct schema_type *const types[] = { &schema_json, &schema_protobuf, &schema_avro };

struct schema {
    atomic_uint               refs;
    char                     *name;
    const struct schema_type *type;
    void                     *state;
};

struct schema_set {
    struct qsbr_item gone;
    atomic_uint      refs;    /* one while it is in force, and one of each schemas_hold() */
    size_t           count;
    struct schema   *schemas[];
};

static _Atomic(struct schema_set *) current;
static _Thread_local struct schema_set *held;
static _Thread_local struct {    /* of a registry, each once */
    struct schema **schemas;
    size_t          count, room;
} kept;

/* Eclipse Sparkplug 3.0, payload B, without what extends it. */
static const char sparkplug[] =
    "syntax = \"proto2\"; package org.eclipse.tahu.protobuf;\n"
    "message Payload {\n"
    "  message Template {\n"
    "    message Parameter { optional string name = 1; optional uint32 type = 2;\n"
    "      oneof value { uint32 int_value = 3; uint64 long_value = 4; float float_value = 5; double double_value = 6;\n"
    "                    bool boolean_value = 7; string string_value = 8; } }\n"
    "    optional string version = 1; repeated Metric metrics = 2; repeated Parameter parameters = 3;\n"
    "    optional string template_ref = 4; optional bool is_definition = 5; }\n"
    "  message DataSet {\n"
    "    message DataSetValue {\n"
    "      oneof value { uint32 int_value = 1; uint64 long_value = 2; float float_value = 3; double double_value = 4;\n"
    "                    bool boolean_value = 5; string string_value = 6; } }\n"
    "    message Row { repeated DataSetValue elements = 1; }\n"
    "    optional uint64 num_of_columns = 1; repeated string columns = 2; repeated uint32 types = 3; repeated Row rows "
    "= 4; }\n"
    "  message PropertyValue { optional uint32 type = 1; optional bool is_null = 2;\n"
    "    oneof value { uint32 int_value = 3; uint64 long_value = 4; float float_value = 5; double double_value = 6;\n"
    "                  bool boolean_value = 7; string string_value = 8; PropertySet propertyset_value = 9;\n"
    "                  PropertySetList propertysets_value = 10; } }\n"
    "  message PropertySet { repeated string keys = 1; repeated PropertyValue values = 2; }\n"
    "  message PropertySetList { repeated PropertySet propertyset = 1; }\n"
    "  message MetaData { optional bool is_multi_part = 1; optional string content_type = 2; optional uint64 size = "
    "3;\n"
    "    optional uint64 seq = 4; optional string file_name = 5; optional string file_type = 6; optional string md5 = "
    "7;\n"
    "    optional string description = 8; }\n"
    "  message Metric { optional string name = 1; optional uint64 alias = 2; optional uint64 timestamp = 3;\n"
    "    optional uint32 datatype = 4; optional bool is_historical = 5; optional bool is_transient = 6;\n"
    "    optional bool is_null = 7; optional MetaData metadata = 8; optional PropertySet properties = 9;\n"
    "    oneof value { uint32 int_value = 10; uint64 long_value = 11; float float_value = 12; double double_value = "
    "13;\n"
    "                  bool boolean_value = 14; string string_value = 15; bytes bytes_value = 16; DataSet "
    "dataset_value = 17;\n"
    "                  Template template_value = 18; } }\n"
    "  optional uint64 timestamp = 1; repeated Metric metrics = 2; optional uint64 seq = 3; optional string uuid = 4;\n"
    "  optional bytes body = 5; }\n";

/* ---- one ---- */

struct schema *schema_new(struct view name, const char *type, struct view source, char *error, size_t error_size)
{
    struct schema *s = mem_zalloc(sizeof(*s));

    atomic_init(&s->refs, 1);
    for (size_t i = 0; i < ARRAY_LEN(types); i++)
        if (strcmp(types[i]->name, type) == 0)
            s->type = types[i];
    s->name = mem_strndup(name);
    if (!s->type)
        (void)snprintf(error, error_size, "no schema is of type %s", type);
    else if ((s->state = s->type->create(source, error, error_size)))
        return s;
    schema_free(s);
    return NULL;
}

void schema_free(struct schema *s)
{
    if (!s || atomic_fetch_sub_explicit(&s->refs, 1, memory_order_acq_rel) != 1)
        return;
    if (s->state)
        s->type->destroy(s->state);
    free(s->name);
    free(s);
}

bool schema_decode(const struct schema *s, struct eval *e, struct view message, struct view data, struct value *out)
{
    return s->type->decode(s->state, e, message, data, out);
}

bool schema_encode(const struct schema *s, struct eval *e, struct view message, const struct value *v,
                   struct value *out)
{
    return s->type->encode(s->state, e, message, v, out);
}

enum status bridge_schema_check(const struct conf_registered_schema *c, char *error, size_t size)
{
    struct schema *s = schema_new(view_of(c->name), conf_schema_type_word(c->type), view_of(c->source), error, size);

    schema_free(s);
    return s ? ST_OK : ST_INVALID;
}

/* ---- all ---- */

static void set_unref(struct schema_set *set)
{
    if (atomic_fetch_sub_explicit(&set->refs, 1, memory_order_acq_rel) != 1)
        return;
    for (size_t i = 0; i < set->count; i++)
        schema_free(set->schemas[i]);
    free(set);
}

static void free_gone(struct qsbr_item *item)
{
    set_unref(CONTAINER_OF(item, struct schema_set, gone));
}

static void publish_set(struct schema_set *set)
{
    set = atomic_exchange_explicit(&current, set, memory_order_acq_rel);
    if (set)
        qsbr_defer(&set->gone, free_gone);
}

static struct schema *sparkplug_schema;

static void create_sparkplug_schema(void)
{
    char error[300];

    sparkplug_schema = schema_new(VIEW("$sparkplug"), "protobuf", view_of(sparkplug), error, sizeof(error));
    assert(sparkplug_schema);
}

void schemas_load(const struct conf *conf)
{
    size_t             count = conf->schema_registry.schemas_count;
    struct schema_set *set = mem_zalloc(sizeof(*set) + count * sizeof(struct schema *));
    char               error[300];

    atomic_init(&set->refs, 1);
    for (size_t i = 0; i < count; i++) {
        const struct conf_registered_schema *c = &conf->schema_registry.schemas[i];
        struct schema                       *s =
            schema_new(view_of(c->name), conf_schema_type_word(c->type), view_of(c->source), error, sizeof(error));

        if (s)
            set->schemas[set->count++] = s;
        else
            log_error(NULL, "schema_invalid schema=%s reason=\"%s\"", c->name, error);
    }
    publish_set(set);
}

void schemas_unload(void)
{
    publish_set(NULL);
}

void schemas_hold(void)
{
    held = atomic_load_explicit(&current, memory_order_acquire);
    if (held)
        (void)atomic_fetch_add_explicit(&held->refs, 1, memory_order_relaxed);
}

void schema_keep(struct schema *s)
{
    for (size_t i = 0; i < kept.count; i++)
        if (kept.schemas[i] == s)
            return;
    if (kept.count == kept.room) {
        kept.room = max_size(8, 2 * kept.room);
        kept.schemas = mem_realloc(kept.schemas, kept.room * sizeof(struct schema *));
    }
    (void)atomic_fetch_add_explicit(&s->refs, 1, memory_order_relaxed);
    kept.schemas[kept.count++] = s;
}

void schemas_release(void)
{
    if (held)
        set_unref(held);
    held = NULL;
    while (kept.count > 0)
        schema_free(kept.schemas[--kept.count]);
    free(kept.schemas);
    kept.schemas = NULL;
    kept.room = 0;
}

const struct schema *schema_find(struct view name)
{
    static pthread_once_t    once = PTHREAD_ONCE_INIT;
    const struct schema_set *set = held ? held : atomic_load_explicit(&current, memory_order_acquire);

    if (view_eq(name, VIEW("$sparkplug"))) {
        (void)pthread_once(&once, create_sparkplug_schema);
        return sparkplug_schema;
    }
    for (size_t i = 0; set && i < set->count; i++)
        if (view_eq_str(name, set->schemas[i]->name))
            return set->schemas[i];
    return NULL;
}
