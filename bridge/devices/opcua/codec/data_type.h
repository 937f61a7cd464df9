#pragma once
/*
 * data_type.h - what is known of a server's data types: enough to decode and encode their values.
 *
 * Ownership  a struct opcua_types owns its types, which stay where they are until opcua_types_fini(). All zero is empty.
 * Threads    its owner.
 */
#include "bridge/devices/opcua/codec/node_id.h"
#include "bridge/devices/value.h"

/* The built-in types, by their numbers (OPC 10000-6, 5.1.2). */
enum opcua_builtin {
    OPCUA_NULL,
    OPCUA_BOOLEAN,
    OPCUA_SBYTE,
    OPCUA_BYTE,
    OPCUA_INT16,
    OPCUA_UINT16,
    OPCUA_INT32,
    OPCUA_UINT32,
    OPCUA_INT64,
    OPCUA_UINT64,
    OPCUA_FLOAT,
    OPCUA_DOUBLE,
    OPCUA_STRING,
    OPCUA_DATE_TIME,
    OPCUA_GUID,
    OPCUA_BYTE_STRING,
    OPCUA_XML_ELEMENT,
    OPCUA_NODE_ID,
    OPCUA_EXPANDED_NODE_ID,
    OPCUA_STATUS_CODE,
    OPCUA_QUALIFIED_NAME,
    OPCUA_LOCALIZED_TEXT,
    OPCUA_EXTENSION_OBJECT,
    OPCUA_DATA_VALUE,
    OPCUA_VARIANT,
    OPCUA_DIAGNOSTIC_INFO,
    OPCUA_BUILTINS
};

/* The first byte of a Variant has the built-in type, and these. */
enum { OPCUA_VARIANT_HAS_DIMENSIONS = 0x40, OPCUA_VARIANT_IS_ARRAY = 0x80 };

enum opcua_layout {
    OPCUA_AS_BUILTIN, /* no structure, or an abstract one */
    OPCUA_STRUCTURE,
    OPCUA_OPTIONAL_FIELDS,
    OPCUA_UNION,
    OPCUA_UNDEFINED, /* a structure whose definition, or that of a field, the server does not give */
};

/* Types of an S7 that are published as what they mean, and not as the integers or bytes that carry them. */
enum opcua_siemens { NOT_SIEMENS, SIEMENS_DATE, SIEMENS_TOD, SIEMENS_LTOD, SIEMENS_S5TIME, SIEMENS_DT, SIEMENS_DTL, SIEMENS_CHAR, SIEMENS_WCHAR };

/* A DateTime counts 100 ns since 1601. */
#define OPCUA_TICKS_PER_S    10000000
#define OPCUA_UNIX_EPOCH_S   11644473600
/* Of nested values, and of the dimensions of a matrix. */
enum { OPCUA_MAX_DEPTH = 32 };

struct opcua_type;

struct opcua_field {
    char                    *name;
    const struct opcua_type *type;
    int32_t                  rank; /* below 1: a scalar */
    bool                     is_optional;
    bool                     allows_subtypes; /* so a structure is wrapped in an ExtensionObject */
};

struct opcua_type {
    const char          *name;
    enum opcua_builtin   builtin; /* that carries its values */
    enum opcua_layout    layout;
    enum opcua_siemens   siemens;
    const char          *zone; /* of such a type, as in siemens_time.h */
    struct opcua_node_id id, encoding; /* `encoding` names a structure in an ExtensionObject */
    struct opcua_field  *fields;
    size_t               field_count;
    struct opcua_type   *_next;
};

struct opcua_types {
    struct opcua_type *first;
};

const struct opcua_type *opcua_builtin_type(enum opcua_builtin builtin);
/* The tag type with the same bits. False: the type is neither a boolean nor a number. */
MUST_USE bool      opcua_number_type(enum opcua_builtin builtin, enum tag_type *out);
enum opcua_builtin opcua_builtin_of_tag_type(enum tag_type type);

/* The new type is an undefined structure until the caller has filled it in. */
struct opcua_type *opcua_types_add(struct opcua_types *types, struct opcua_node_id id, struct view name);
/* The pointer is valid until the next field is added. */
struct opcua_field *opcua_type_add_field(struct opcua_type *t, struct view name, const struct opcua_type *type,
                                         int32_t rank);
/* For a complete type of Siemens' namespace: sets `siemens` if the name and the built-in type are those of such a type. */
void opcua_type_recognize_siemens(struct opcua_type *t);

struct opcua_type       *opcua_types_find(const struct opcua_types *types, struct opcua_node_id id);
const struct opcua_type *opcua_types_find_encoding(const struct opcua_types *types, struct opcua_node_id encoding);
void                     opcua_types_fini(struct opcua_types *types);
