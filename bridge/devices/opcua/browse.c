/* browse.c - what an operator asks of a server: the children of a node, and single readings. */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/devices/opcua/session.h"
#include "broker/lib/base/mem.h"

static const uint32_t attributes[] = { UA_ATTRIBUTEID_DATATYPE, UA_ATTRIBUTEID_VALUERANK, UA_ATTRIBUTEID_USERACCESSLEVEL, UA_ATTRIBUTEID_DESCRIPTION };
#define ATTRIBUTES ARRAY_LEN(attributes)

/* Values are delivered between so many nodes. */
enum { NODES_PER_STEP = 100 };

static void finish_request(struct opcua_session *s, struct request *r, const char *problem)
{
    if (s->connection.is_broken)
        request_finish(r, COMMAND_OFFLINE, s->connection.failure.detail);
    else
        request_finish(r, problem ? COMMAND_FAILED : COMMAND_OK, problem);
}

/* ---- read ---- */

static void add_reading(struct opcua_session *s, struct request *r, uint32_t index, struct opcua_tag *t,
                        const UA_DataValue *results)
{
    struct buffer  storage = { 0 };
    struct reading reading = reading_bad(t->kind == OPCUA_METHOD ? "not_a_variable" : t->problem);

    for (uint32_t i = 0; i < t->item_count && t->kind != OPCUA_METHOD; i++) {
        struct opcua_data_value value = opcua_data_value_of(&results[i], &storage);

        if (t->kind == OPCUA_MEMBERS)
            (void)opcua_member_set(s, &t->items[i], &value);
        else
            reading = opcua_reading_of(s, t->items->type, &value);
    }
    if (t->kind == OPCUA_VARIABLE)
        reading.unit = t->items->unit;
    if (t->kind != OPCUA_MEMBERS || opcua_members_reading(t, &storage, &reading))
        request_add_reading(r, index, &reading);
    buffer_fini(&storage);
}

/* A variable that the session has resolved takes one call in place of three. NULL: the tag is no such one. */
static const struct opcua_tag *find_resolved(const struct opcua_session *s, const struct request *r, uint32_t index)
{
    const struct opcua_tag *t = r->indexes ? &s->tags[r->indexes[index]] : NULL;

    return t && t->kind == OPCUA_VARIABLE ? t : NULL;
}

static void read_some_tags(struct opcua_session *s, struct request *r, uint32_t first, uint32_t count)
{
    struct opcua_tag tags[NODES_PER_STEP] = { 0 };
    struct buffer    nodes = { 0 };
    size_t           node_count = 0, done = 0;
    UA_DataValue    *results;

    for (uint32_t i = 0; i < count; i++) {
        if (find_resolved(s, r, first + i))
            tags[i] = *find_resolved(s, r, first + i); /* borrowed */
    }
    opcua_resolve_tags(s, r->tags + first, tags, count);
    for (uint32_t i = 0; i < count; i++) {
        for (uint32_t k = 0; k < tags[i].item_count; k++, node_count++)
            buffer_append(&nodes, &tags[i].items[k].node, sizeof(struct opcua_node_id));
    }
    results = opcua_read_values(s, (const void *)nodes.data, node_count);
    for (uint32_t i = 0; i < count; i++) {
        add_reading(s, r, first + i, &tags[i], results + done);
        done += tags[i].item_count;
        if (!find_resolved(s, r, first + i))
            opcua_tag_fini(&tags[i]);
    }
    opcua_results_free(results, node_count);
    buffer_fini(&nodes);
}

void opcua_serve_read(struct opcua_session *s, struct request *r)
{
    for (uint32_t first = 0; first < r->tag_count; first += NODES_PER_STEP) {
        read_some_tags(s, r, first, min_u32(NODES_PER_STEP, r->tag_count - first));
        opcua_publish_serve(s);
    }
    finish_request(s, r, NULL);
}

/* ---- browse ---- */

/* Properties only describe a node. */
static bool is_listed(const UA_ReferenceDescription *reference)
{
    uint32_t kind = opcua_standard_number(opcua_id_of_ua(&reference->referenceTypeId));

    return reference->nodeClass & (UA_NODECLASS_OBJECT | UA_NODECLASS_VARIABLE | UA_NODECLASS_METHOD) &&
           kind != UA_NS0ID_HASPROPERTY && kind != UA_NS0ID_HASEVENTSOURCE && kind != UA_NS0ID_HASNOTIFIER;
}

/* To be freed; NULL if there is none. Only subtypes of BaseDataVariableType have one. */
static char *unit_of(struct opcua_session *s, const UA_ReferenceDescription *reference)
{
    UA_DataValue           *property;
    const UA_EUInformation *unit;
    char                   *text;

    if (opcua_standard_number(opcua_id_of_ua(&reference->typeDefinition.nodeId)) == UA_NS0ID_BASEDATAVARIABLETYPE)
        return NULL;
    property = opcua_read_property(s, opcua_id_of_ua(&reference->nodeId.nodeId), "EngineeringUnits");
    unit = opcua_scalar(property, UA_TYPE(EUINFORMATION));
    text = unit && unit->displayName.text.length ? mem_strndup(view_of_ua(unit->displayName.text)) : NULL;
    opcua_results_free(property, 1);
    return text;
}

static const char *text_in(struct buffer *b)
{
    buffer_append(b, "", 1);
    return buffer_len(b) > 1 ? buffer_view(b).p : NULL;
}

static void add_node(struct opcua_session *s, struct request *r, const UA_ReferenceDescription *reference,
                     const UA_DataValue *results)
{
    struct opcua_node_id    id = opcua_id_of_ua(&reference->nodeId.nodeId);
    const UA_NodeId        *type_id = opcua_scalar(&results[0], UA_TYPE(NODEID));
    const UA_Int32         *rank = opcua_scalar(&results[1], UA_TYPE(INT32));
    const UA_Byte          *access = opcua_scalar(&results[2], UA_TYPE(BYTE));
    const UA_LocalizedText *about = opcua_scalar(&results[3], UA_TYPE(LOCALIZEDTEXT));
    struct buffer           address = { 0 }, data_type = { 0 };
    char                   *name = mem_strndup(view_of_ua(reference->browseName.name));
    char                   *description = about && about->text.length ? mem_strndup(view_of_ua(about->text)) : NULL;
    char                   *unit = reference->nodeClass == UA_NODECLASS_VARIABLE ? unit_of(s, reference) : NULL;
    struct browse_node      node = { .name = name,
                                     .description = description,
                                     .unit = unit,
                                     .is_variable = reference->nodeClass == UA_NODECLASS_VARIABLE,
                                     .is_method = reference->nodeClass == UA_NODECLASS_METHOD,
                                     .has_children = reference->nodeClass == UA_NODECLASS_OBJECT,
                                     .is_writable = access && *access & UA_ACCESSLEVELMASK_WRITE };

    if (type_id) {
        const struct opcua_type *type = opcua_type_of(s, opcua_id_of_ua(type_id));
        int32_t dimensions = (rank ? *rank : 0) - (type->siemens == SIEMENS_DT && type->builtin == OPCUA_BYTE);

        node.has_children = type->builtin == OPCUA_EXTENSION_OBJECT && type->siemens == NOT_SIEMENS;
        buffer_printf(&data_type, "%s", type->name);
        for (int32_t i = 0; i < dimensions && i < OPCUA_MAX_DEPTH; i++)
            buffer_append_view(&data_type, VIEW("[]"));
    }
    opcua_address_print(&address, id, opcua_namespace_uri(s, id.namespace_index));
    node.address = text_in(&address);
    node.data_type = text_in(&data_type);
    request_add_node(r, &node);
    buffer_fini(&address);
    buffer_fini(&data_type);
    free(unit);
    free(description);
    free(name);
}

/* The root leaves out the standard objects, such as Server with its hundreds of variables. Their addresses can be browsed. */
static void add_some_nodes(struct opcua_session *s, struct request *r, const UA_ReferenceDescription *references,
                           size_t count, bool is_root)
{
    const UA_ReferenceDescription *listed[NODES_PER_STEP];
    struct opcua_node_id           nodes[NODES_PER_STEP] = { 0 };
    size_t                         listed_count = 0;
    UA_DataValue                  *results;

    for (size_t i = 0; i < count; i++) {
        nodes[listed_count] = opcua_id_of_ua(&references[i].nodeId.nodeId);
        if (is_listed(&references[i]) && !(is_root && nodes[listed_count].namespace_index == 0))
            listed[listed_count++] = &references[i];
    }
    results = opcua_read(s, nodes, listed_count, attributes, ATTRIBUTES);
    for (size_t i = 0; i < listed_count; i++)
        add_node(s, r, listed[i], &results[i * ATTRIBUTES]);
    opcua_results_free(results, listed_count * ATTRIBUTES);
}

void opcua_serve_browse(struct opcua_session *s, struct request *r)
{
    struct opcua_node_id node = opcua_standard_id(UA_NS0ID_OBJECTSFOLDER);
    const char          *problem = *r->address ? opcua_resolve_address(s, r->address, &node) : NULL;
    UA_BrowseResult      found = { 0 };
    char                 refusal[160];

    if (!problem)
        found = opcua_browse(s, node, UA_BROWSEDIRECTION_FORWARD, UA_NS0ID_HIERARCHICALREFERENCES);
    for (size_t first = 0; first < found.referencesSize && opcua_is_usable(s); first += NODES_PER_STEP) {
        add_some_nodes(s, r, found.references + first, min_size(NODES_PER_STEP, found.referencesSize - first),
                       !*r->address);
        opcua_publish_serve(s);
    }
    if (!problem && !opcua_is_usable(s))
        problem = "the session has ended";
    if (UA_StatusCode_isBad(found.statusCode)) {
        (void)snprintf(refusal, sizeof(refusal), "%s%s", opcua_status_name(found.statusCode),
                       node.kind == OPCUA_ID_STRING && view_find(node.bytes, '"') == node.bytes.len
                           ? "; in a Siemens CPU the quotes are part of the address, as in ns=3;s=\"Line\""
                           : "");
        problem = refusal;
    }
    finish_request(s, r, problem);
    UA_BrowseResult_clear(&found);
    opcua_node_id_free(&node);
}
