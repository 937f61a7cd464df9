/* server_types.c - reads a server's data types, and turns its values into readings. */
#include "bridge/devices/opcua/session.h"

/* Bounds on what a server can make the driver load. */
enum { MAX_TYPES = 10000, MAX_ENCODINGS_PER_VALUE = 16 };
/* The information bits of a status that say that the item's queue has overflowed (OPC 10000-4, 7.39.1). */
enum { STATUS_OVERFLOW = 0x480 };

static const struct opcua_type unknown_type = { .name = "unknown", .builtin = OPCUA_EXTENSION_OBJECT, .layout = OPCUA_UNDEFINED };

static const struct opcua_type *load_type(struct opcua_session *s, struct opcua_node_id id, unsigned depth);

static struct opcua_field      *add_field(struct opcua_session *s, struct opcua_type *t, struct view name,
                                          const UA_NodeId *type_id, int32_t rank, unsigned depth)
{
    const struct opcua_type *type = load_type(s, opcua_id_of_ua(type_id), depth + 1);

    if (type->layout == OPCUA_UNDEFINED)
        t->layout = OPCUA_UNDEFINED;
    return opcua_type_add_field(t, name, type, rank);
}

/* Servers need not define the types of namespace 0, and the library knows them. */
static const struct opcua_type *load_standard_type(struct opcua_session *s, const UA_DataType *known, unsigned depth)
{
    struct opcua_type *t = opcua_types_add(&s->types, opcua_id_of_ua(&known->typeId), view_of(known->typeName));

    t->layout = OPCUA_AS_BUILTIN;
    if (known->typeKind <= UA_DATATYPEKIND_DIAGNOSTICINFO) {
        t->builtin = (enum opcua_builtin)(known->typeKind + 1);
    } else if (known->typeKind == UA_DATATYPEKIND_ENUM) {
        t->builtin = OPCUA_INT32;
    } else if (known->typeKind == UA_DATATYPEKIND_STRUCTURE && known->membersSize > 0) {
        t->layout = OPCUA_STRUCTURE;
        t->encoding = opcua_node_id_copy(opcua_id_of_ua(&known->binaryEncodingId));
        for (size_t i = 0; i < known->membersSize; i++) {
            const UA_DataTypeMember *member = &known->members[i];

            (void)add_field(s, t, view_of(member->memberName), &member->memberType->typeId, member->isArray ? 1 : -1,
                            depth);
        }
    }
    return t;
}

static void take_definition(struct opcua_session *s, struct opcua_type *t, const UA_StructureDefinition *definition,
                            unsigned depth)
{
    /* By the value of StructureType. In the last two, IsOptional means that a field may hold a subtype. */
    static const enum opcua_layout layouts[] = { OPCUA_STRUCTURE, OPCUA_OPTIONAL_FIELDS, OPCUA_UNION, OPCUA_STRUCTURE, OPCUA_UNION };
    size_t                         kind = definition->structureType;

    if (kind >= ARRAY_LEN(layouts))
        return;
    t->layout = layouts[kind];
    if (opcua_node_id_is_null(t->encoding))
        t->encoding = opcua_node_id_copy(opcua_id_of_ua(&definition->defaultEncodingId));
    for (size_t i = 0; i < definition->fieldsSize; i++) {
        const UA_StructureField *theirs = &definition->fields[i];
        struct opcua_field      *field =
            add_field(s, t, view_of_ua(theirs->name), &theirs->dataType, theirs->valueRank, depth);

        field->is_optional = theirs->isOptional && layouts[kind] == OPCUA_OPTIONAL_FIELDS;
        field->allows_subtypes = theirs->isOptional && kind > UA_STRUCTURETYPE_UNION;
    }
}

/* Takes the built-in type from the supertype, and finds the binary encoding. */
static void take_references(struct opcua_session *s, struct opcua_type *t, unsigned depth)
{
    UA_BrowseResult found = opcua_browse(s, t->id, UA_BROWSEDIRECTION_BOTH, UA_NS0ID_REFERENCES);

    for (size_t i = 0; i < found.referencesSize; i++) {
        const UA_ReferenceDescription *reference = &found.references[i];
        uint32_t                       kind = opcua_standard_number(opcua_id_of_ua(&reference->referenceTypeId));
        struct opcua_node_id           target = opcua_id_of_ua(&reference->nodeId.nodeId);

        if (kind == UA_NS0ID_HASSUBTYPE && !reference->isForward) {
            const struct opcua_type *supertype = load_type(s, target, depth + 1);

            t->builtin = supertype->builtin;
            t->layout = t->builtin == OPCUA_EXTENSION_OBJECT ? OPCUA_UNDEFINED : OPCUA_AS_BUILTIN;
            t->siemens = t->builtin == OPCUA_EXTENSION_OBJECT ? NOT_SIEMENS : supertype->siemens;
        } else if (kind == UA_NS0ID_HASENCODING && reference->isForward && opcua_node_id_is_null(t->encoding) &&
                   view_eq(view_of_ua(reference->browseName.name), VIEW("Default Binary"))) {
            t->encoding = opcua_node_id_copy(target);
        }
    }
    UA_BrowseResult_clear(&found);
}

/* A modelled server interface has its own copies of Siemens' types, in the namespace of TIA Portal's add-in or in the user's. */
static bool may_be_siemens_type(const struct opcua_session *s, struct opcua_node_id id)
{
    struct view uri = opcua_namespace_uri(s, id.namespace_index);

    return memmem(uri.p, uri.len, "siemens.com", strlen("siemens.com")) ||
           view_eq(uri, VIEW("http://TIA.Add-In/ServerInterface")) || opcua_is_simatic(s);
}

static const struct opcua_type *load_server_type(struct opcua_session *s, struct opcua_node_id id, unsigned depth)
{
    static const uint32_t         attributes[] = { UA_ATTRIBUTEID_BROWSENAME, UA_ATTRIBUTEID_ISABSTRACT, UA_ATTRIBUTEID_DATATYPEDEFINITION };
    UA_DataValue                 *results = opcua_read(s, &id, 1, attributes, ARRAY_LEN(attributes));
    const UA_QualifiedName       *name = opcua_scalar(&results[0], UA_TYPE(QUALIFIEDNAME));
    const UA_Boolean             *is_abstract = opcua_scalar(&results[1], UA_TYPE(BOOLEAN));
    const UA_StructureDefinition *definition = opcua_scalar(&results[2], UA_TYPE(STRUCTUREDEFINITION));
    struct opcua_type            *t = opcua_types_add(&s->types, id, name ? view_of_ua(name->name) : view_of(unknown_type.name));

    take_references(s, t, depth);
    if (t->builtin == OPCUA_EXTENSION_OBJECT && is_abstract && *is_abstract)
        t->layout = OPCUA_AS_BUILTIN;
    else if (t->builtin == OPCUA_EXTENSION_OBJECT && definition)
        take_definition(s, t, definition, depth);
    if (may_be_siemens_type(s, id))
        opcua_type_recognize_siemens(t);
    t->zone = s->connection.settings->time_zone;
    if (s->connection.is_broken)
        opcua_give_up(s, "a data type was read only in part", NULL);
    opcua_results_free(results, ARRAY_LEN(attributes));
    return t;
}

static size_t count_types(const struct opcua_types *types)
{
    size_t count = 0;

    for (const struct opcua_type *t = types->first; t; t = t->_next)
        count++;
    return count;
}

static const struct opcua_type *load_type(struct opcua_session *s, struct opcua_node_id id, unsigned depth)
{
    uint32_t                 number = opcua_standard_number(id);
    UA_NodeId                library_id = opcua_id_to_ua(id);
    const struct opcua_type *loaded;
    const UA_DataType       *known;

    if (number > 0 && number < OPCUA_BUILTINS)
        return opcua_builtin_type((enum opcua_builtin)number);
    if (number == UA_NS0ID_NUMBER || number == UA_NS0ID_INTEGER || number == UA_NS0ID_UINTEGER ||
        opcua_node_id_is_null(id))
        return opcua_builtin_type(OPCUA_VARIANT);
    if (number == UA_NS0ID_ENUMERATION)
        return opcua_builtin_type(OPCUA_INT32);
    if ((loaded = opcua_types_find(&s->types, id)))
        return loaded;
    if (depth > OPCUA_MAX_DEPTH || s->connection.is_broken || count_types(&s->types) >= MAX_TYPES)
        return &unknown_type;
    known = number > 0 ? UA_findDataType(&library_id) : NULL;
    return known ? load_standard_type(s, known, depth) : load_server_type(s, id, depth);
}

const struct opcua_type *opcua_type_of(struct opcua_session *s, struct opcua_node_id id)
{
    return load_type(s, id, 0);
}

static void reload_type_of(struct opcua_session *s, struct opcua_item *item)
{
    if (!opcua_node_id_is_null(item->type->id)) /* the built-in types have none, and do not change */
        item->type = opcua_type_of(s, item->type->id);
}

void opcua_reload_types(struct opcua_session *s)
{
    struct opcua_types old = s->types;

    s->types = (struct opcua_types){ 0 };
    for (const struct opcua_tag *t = s->tags; t < s->tags + s->connection.settings->tag_count; t++) {
        for (uint32_t i = 0; i < t->item_count; i++)
            reload_type_of(s, &t->items[i]);
    }
    opcua_types_fini(&old);
    if (s->connection.is_broken)
        opcua_give_up(s, "the data types were read only in part", NULL);
}

/* For a value whose type is not its node's, such as a subtype. An encoding that leads to no type is remembered as undefined. */
static void load_type_of_encoding(struct opcua_session *s, struct opcua_node_id encoding)
{
    UA_BrowseResult found;

    for (size_t i = 0; i < UA_TYPES_COUNT && encoding.namespace_index == 0; i++) {
        if (opcua_node_id_equal(opcua_id_of_ua(&UA_TYPES[i].binaryEncodingId), encoding))
            (void)opcua_type_of(s, opcua_id_of_ua(&UA_TYPES[i].typeId));
    }
    if (opcua_types_find_encoding(&s->types, encoding))
        return;
    found = opcua_browse(s, encoding, UA_BROWSEDIRECTION_INVERSE, UA_NS0ID_HASENCODING);
    if (found.referencesSize > 0)
        (void)opcua_type_of(s, opcua_id_of_ua(&found.references[0].nodeId.nodeId));
    if (!s->connection.is_broken && !opcua_types_find_encoding(&s->types, encoding) &&
        count_types(&s->types) < MAX_TYPES)
        opcua_types_add(&s->types, encoding, view_of(unknown_type.name))->encoding = opcua_node_id_copy(encoding);
    UA_BrowseResult_clear(&found);
}

struct reading opcua_reading_of(struct opcua_session *s, const struct opcua_type *declared,
                                const struct opcua_data_value *value)
{
    uint32_t       code = value->status & 0xffff0000u;
    struct reading r = { .quality = QUALITY_BAD, .ts_ms = value->ts_ms };
    const char    *problem = NULL;

    r.gap = (value->status & STATUS_OVERFLOW) == STATUS_OVERFLOW || code == UA_STATUSCODE_GOODOVERLOAD;
    if (!UA_StatusCode_isBad(code)) {
        for (int i = 0; (problem = opcua_decode(&s->decoder, declared, &value->variant, &r.value)); i++) {
            if (opcua_node_id_is_null(s->decoder.unknown_encoding) || i == MAX_ENCODINGS_PER_VALUE)
                break;
            load_type_of_encoding(s, s->decoder.unknown_encoding);
        }
        if (!problem)
            r.quality = UA_StatusCode_isUncertain(code) ? QUALITY_UNCERTAIN : QUALITY_GOOD;
    }
    r.reason = problem ? problem : code == UA_STATUSCODE_GOOD ? NULL : opcua_status_name(code);
    return r;
}
