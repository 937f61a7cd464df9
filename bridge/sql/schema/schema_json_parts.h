#pragma once
/* schema_json_parts.h - a JSON Schema in memory, for schema_json.c, which makes it, and schema_json_check.c. */
#include "bridge/sql/schema/schema.h"

#define SCHEMA_DEPTH 64          /* schemas within each other, and references that are followed */
#define SCHEMA_STEPS 2000000u    /* comparisons for one value: what is beyond does not fit */

struct part;
struct checking;

/* What stands behind a keyword. */
enum holds { HOLDS_VALUE, HOLDS_SCHEMA, HOLDS_SCHEMAS, HOLDS_NAMED, HOLDS_PATTERNS, HOLDS_PATTERN, HOLDS_REFERENCE };

struct schema_keyword {
    const char *name;
    enum holds  holds;
    uint32_t    types;    /* the value has one of them: 1 << VALUE_... */
    bool (*fits)(struct checking *c, const struct part *p, const struct value *v);    /* NULL: checks nothing by itself */
};
/* Ends with a row without name. */
extern const struct schema_keyword schema_keywords[];

/* One {...} of the schema. */
struct schema_node {
    struct part        *parts;
    const struct value *source;
    bool                never;    /* the schema `false` */
};

/* One keyword in it. */
struct part {
    const struct schema_keyword *keyword;
    const struct value          *value;
    const struct schema_node    *owner;
    struct schema_node         **nodes;      /* HOLDS_SCHEMA to HOLDS_PATTERNS, HOLDS_REFERENCE: in their order */
    struct regex               **regexes;    /* HOLDS_PATTERN, HOLDS_PATTERNS */
    size_t                       count;
    struct part                 *next;
};

struct checking {
    struct eval *e;
    unsigned     steps, depth;
    const char  *keyword;    /* what did not fit; NULL: all did so far */
    struct view  member;     /* ... of which member; p NULL: of no one */
};

/* False: c->keyword says why not. */
bool schema_json_fits(struct checking *c, const struct schema_node *n, const struct value *v);
