#pragma once
/* schema_proto_parts.h - a .proto file in memory, for schema_proto_text.c, which reads it, and schema_protobuf.c. */
#include "bridge/sql/schema/schema.h"
#include "broker/lib/base/arena.h"

enum proto_type {
    PROTO_DOUBLE,
    PROTO_FLOAT,
    PROTO_INT32,
    PROTO_INT64,
    PROTO_UINT32,
    PROTO_UINT64,
    PROTO_SINT32,
    PROTO_SINT64,
    PROTO_FIXED32,
    PROTO_FIXED64,
    PROTO_SFIXED32,
    PROTO_SFIXED64,
    PROTO_BOOL,
    PROTO_STRING,
    PROTO_BYTES,
    PROTO_NAMED,      /* until it is known which: ENUM or MESSAGE */
    PROTO_ENUM,
    PROTO_MESSAGE,
};

struct proto_constant {
    struct view            name;
    int32_t                number;
    struct proto_constant *next;
};

/* A message or an enum. */
struct proto_definition {
    struct view              name;         /* whole: "plant.Reading.Quality" */
    bool                     is_enum;
    bool                     is_pair;      /* { key, value } of a map<>: neither is ever missing */
    struct proto_constant   *constants;    /* in their order */
    struct proto_field      *fields;       /* in their order */
    uint32_t                 field_count;
    struct proto_definition *next;
};

struct proto_field {
    struct view              name;
    uint32_t                 number;
    uint32_t                 index;        /* among the fields of its message */
    enum proto_type          type;
    bool                     repeated;
    bool                     packed;       /* when written; read is both */
    bool                     required;
    bool                     is_map;       /* its type is the message { key = 1, value = 2 } */
    bool                     has_default;  /* proto3 without `optional`: zero is not sent */
    struct view              type_name;    /* NAMED: as written */
    struct proto_definition *type_of;      /* ENUM, MESSAGE */
    struct proto_field      *next;
};

struct proto_file {
    struct arena             arena;        /* the text, and all of this */
    struct proto_definition *all;
    struct proto_definition *first;        /* the first message of the file */
    bool                     proto3;
};

/* False: `error` says what is wrong, and in which line. The arena is to be freed in either case. */
bool proto_read_text(struct view text, struct proto_file *out, char *error, size_t error_size);
/* By its whole name, or the end of it; name empty: the first message. */
const struct proto_definition *proto_message_find(const struct proto_file *f, struct view name);
