/* nodes.c - Read and Browse within the server's limits, and its namespaces. */
#include <stdlib.h>

#include "bridge/devices/opcua/session.h"
#include "bridge/devices/siemens_mode.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

/* An S7-1500 takes 1,000 items in a call, but a small one needs seconds for so many. */
enum { FIRST_ITEMS_PER_CALL = 100, MAX_ITEMS_PER_SUBSCRIPTION = 1000, MAX_REFERENCES = 200000 };
/* OPC UA 1.05; the library's list of namespace 0 may be older. */
enum { NS0_MAX_MONITORED_ITEMS_PER_SUBSCRIPTION = 24104 };

#define SIMATIC_NAMESPACE "http://www.siemens.com/simatic-s7-opcua"
#define MODE_ADDRESS      "nsu=" SIMATIC_NAMESPACE ";s=OperatingMode"

_Static_assert(sizeof(UA_Guid) == OPCUA_GUID_SIZE, "a UA_Guid is laid out like its binary form");

struct opcua_node_id opcua_id_of_ua(const UA_NodeId *id)
{
    struct opcua_node_id ours = { .namespace_index = id->namespaceIndex };

    if (id->identifierType == UA_NODEIDTYPE_NUMERIC) {
        ours.number = id->identifier.numeric;
    } else if (id->identifierType == UA_NODEIDTYPE_GUID) {
        ours.kind = OPCUA_ID_GUID;
        ours.bytes = (struct view){ (const char *)&id->identifier.guid, OPCUA_GUID_SIZE };
    } else {
        ours.kind = id->identifierType == UA_NODEIDTYPE_STRING ? OPCUA_ID_STRING : OPCUA_ID_BYTES;
        ours.bytes = view_of_ua(id->identifier.string);
    }
    return ours;
}

UA_NodeId opcua_id_to_ua(struct opcua_node_id id)
{
    UA_NodeId theirs = UA_NODEID_NUMERIC(id.namespace_index, id.number);

    if (id.kind == OPCUA_ID_GUID) {
        theirs.identifierType = UA_NODEIDTYPE_GUID;
        memcpy(&theirs.identifier.guid, id.bytes.p, OPCUA_GUID_SIZE);
    } else if (id.kind != OPCUA_ID_NUMBER) {
        theirs.identifierType = id.kind == OPCUA_ID_STRING ? UA_NODEIDTYPE_STRING : UA_NODEIDTYPE_BYTESTRING;
        theirs.identifier.string = ua_of_view(id.bytes);
    }
    return theirs;
}

void opcua_give_up(struct opcua_session *s, const char *what, const char *status_name)
{
    if (!s->must_end && !s->connection.is_broken)
        (void)device_fail(&s->connection.failure, "session_lost", "%s%s%s", what, status_name ? ": " : "",
                          status_name ? status_name : "");
    s->must_end = true;
}

bool opcua_retries_with_fewer(struct opcua_session *s, UA_StatusCode result, size_t count)
{
    if (count < 2 || (result != UA_STATUSCODE_BADTOOMANYOPERATIONS && result != UA_STATUSCODE_BADREQUESTTOOLARGE &&
                      result != UA_STATUSCODE_BADRESPONSETOOLARGE && result != UA_STATUSCODE_BADENCODINGLIMITSEXCEEDED))
        return false;
    s->items_per_call = (uint32_t)(count / 2);
    return true;
}

/* ---- Read ---- */

/* Returns how many of `results` it has filled. */
static size_t read_some(struct opcua_session *s, UA_ReadValueId *what, UA_DataValue *results, size_t count)
{
    UA_ReadRequest  request = { .timestampsToReturn = UA_TIMESTAMPSTORETURN_BOTH,
                                .nodesToRead = what,
                                .nodesToReadSize = min_size(count, s->items_per_call) };
    UA_ReadResponse response;
    UA_StatusCode   status = opcua_call(&s->connection, &request, UA_TYPE(READREQUEST), &response, UA_TYPE(READRESPONSE));

    count = opcua_retries_with_fewer(s, status, request.nodesToReadSize) ? 0 : request.nodesToReadSize;
    for (size_t i = 0; i < count; i++) {
        if (status == UA_STATUSCODE_GOOD && response.resultsSize == count) {
            results[i] = response.results[i];
            UA_DataValue_init(&response.results[i]); /* now the caller's */
        } else {
            results[i] = (UA_DataValue){ .hasStatus = true, .status = status ? status : UA_STATUSCODE_BADUNKNOWNRESPONSE };
        }
    }
    UA_ReadResponse_clear(&response);
    return count;
}

UA_DataValue *opcua_read(struct opcua_session *s, const struct opcua_node_id *nodes, size_t node_count,
                         const uint32_t *attributes, size_t attribute_count)
{
    size_t          count = node_count * attribute_count;
    UA_ReadValueId *what = mem_zalloc((count + 1) * sizeof(*what));
    UA_DataValue   *results = mem_zalloc((count + 1) * sizeof(*results));

    for (size_t i = 0; i < count; i++) {
        what[i].nodeId = opcua_id_to_ua(nodes[i / attribute_count]);
        what[i].attributeId = attributes[i % attribute_count];
    }
    for (size_t done = 0; done < count;)
        done += read_some(s, what + done, results + done, count - done);
    free(what);
    return results;
}

UA_DataValue *opcua_read_values(struct opcua_session *s, const struct opcua_node_id *nodes, size_t node_count)
{
    return opcua_read(s, nodes, node_count, (const uint32_t[]){ UA_ATTRIBUTEID_VALUE }, 1);
}

void opcua_results_free(UA_DataValue *results, size_t count)
{
    for (size_t i = 0; i < count; i++)
        UA_DataValue_clear(&results[i]);
    free(results);
}

const void *opcua_scalar(const UA_DataValue *result, const UA_DataType *type)
{
    return !UA_StatusCode_isBad(result->status) && UA_Variant_hasScalarType(&result->value, type) ? result->value.data
                                                                                                  : NULL;
}

struct opcua_data_value opcua_data_value_of(const UA_DataValue *result, struct buffer *storage)
{
    size_t                  size = UA_calcSizeBinary(result, UA_TYPE(DATAVALUE));
    UA_ByteString           binary = { size, NULL };
    struct opcua_data_value value = { .status = UA_STATUSCODE_BADDECODINGERROR };

    buffer_clear(storage);
    binary.data = (UA_Byte *)buffer_reserve(storage, size + 1);
    if (size > 0 && UA_encodeBinary(result, UA_TYPE(DATAVALUE), &binary) == UA_STATUSCODE_GOOD) {
        struct cursor c = cursor_of(view_of_ua(binary));

        value = opcua_read_data_value(&c);
        if (cursor_failed(&c))
            value.status = UA_STATUSCODE_BADDECODINGERROR;
    }
    return value;
}

/* ---- Browse ---- */

/* Moves the references of a response's only result to `all`, whose continuation point becomes that result's. */
static void take_references(UA_BrowseResult *all, UA_StatusCode status, UA_BrowseResult *results, size_t result_count)
{
    UA_ByteString_clear(&all->continuationPoint);
    all->statusCode = status ? status : result_count == 1 ? results->statusCode : UA_STATUSCODE_BADUNKNOWNRESPONSE;
    if (UA_StatusCode_isBad(all->statusCode))
        return;
    all->continuationPoint = results->continuationPoint;
    UA_ByteString_init(&results->continuationPoint);
    all->references =
        mem_realloc(all->references, (all->referencesSize + results->referencesSize + 1) * sizeof(*all->references));
    for (size_t i = 0; i < results->referencesSize; i++) {
        UA_ReferenceDescription *reference = &results->references[i];

        if (UA_ExpandedNodeId_isLocal(&reference->nodeId)) {
            all->references[all->referencesSize++] = *reference;
            UA_ReferenceDescription_init(reference);
        }
    }
}

UA_BrowseResult opcua_browse(struct opcua_session *s, struct opcua_node_id node, UA_BrowseDirection direction,
                             uint32_t reference_type)
{
    UA_BrowseDescription what = { .nodeId = opcua_id_to_ua(node),
                                  .browseDirection = direction,
                                  .includeSubtypes = true,
                                  .referenceTypeId = UA_NODEID_NUMERIC(0, reference_type),
                                  .resultMask = UA_BROWSERESULTMASK_ALL };
    UA_BrowseRequest     request = { .nodesToBrowse = &what,
                                     .nodesToBrowseSize = 1,
                                     .requestedMaxReferencesPerNode = 1000 };
    UA_BrowseResponse    response;
    UA_BrowseResult      all = { 0 };
    UA_StatusCode        status =
        opcua_call(&s->connection, &request, UA_TYPE(BROWSEREQUEST), &response, UA_TYPE(BROWSERESPONSE));

    take_references(&all, status, response.results, response.resultsSize);
    UA_BrowseResponse_clear(&response);
    for (size_t calls = 1; all.continuationPoint.length > 0; calls++) {
        UA_BrowseNextRequest  next = { .continuationPoints = &all.continuationPoint,
                                       .continuationPointsSize = 1,
                                       .releaseContinuationPoints = all.referencesSize + calls > MAX_REFERENCES };
        UA_BrowseNextResponse more;

        status = opcua_call(&s->connection, &next, UA_TYPE(BROWSENEXTREQUEST), &more, UA_TYPE(BROWSENEXTRESPONSE));
        take_references(&all, next.releaseContinuationPoints ? UA_STATUSCODE_BADTOOMANYMATCHES : status, more.results,
                        more.resultsSize);
        UA_BrowseNextResponse_clear(&more);
    }
    return all;
}

UA_DataValue *opcua_read_property(struct opcua_session *s, struct opcua_node_id node, const char *name)
{
    UA_BrowseResult properties = opcua_browse(s, node, UA_BROWSEDIRECTION_FORWARD, UA_NS0ID_HASPROPERTY);
    UA_DataValue   *value = NULL;

    for (size_t i = 0; i < properties.referencesSize && !value; i++) {
        struct opcua_node_id property = opcua_id_of_ua(&properties.references[i].nodeId.nodeId);

        if (view_eq_str(view_of_ua(properties.references[i].browseName.name), name))
            value = opcua_read_values(s, &property, 1);
    }
    if (!value) {
        value = mem_zalloc(sizeof(*value));
        value->status = properties.statusCode;
    }
    UA_BrowseResult_clear(&properties);
    return value;
}

/* ---- the server ---- */

struct view opcua_namespace_uri(const struct opcua_session *s, uint16_t index)
{
    return index > 0 && index < s->namespaces.arrayLength ? view_of_ua(((const UA_String *)s->namespaces.data)[index])
                                                          : VIEW("");
}

const char *opcua_resolve_address(const struct opcua_session *s, const char *address, struct opcua_node_id *out)
{
    struct buffer        storage = { 0 };
    struct opcua_node_id id;
    struct view          uri;
    const char          *problem = opcua_address_parse(view_of(address), &storage, &id, &uri) ? "BadNodeIdInvalid" : NULL;

    if (!problem && uri.len > 0) {
        problem = "namespace_unknown";
        for (size_t i = 0; problem && i < min_size(s->namespaces.arrayLength, UINT16_MAX); i++) {
            id.namespace_index = (uint16_t)i;
            if (opcua_namespace_matches(uri, view_of_ua(((const UA_String *)s->namespaces.data)[i])))
                problem = NULL;
        }
    }
    if (!problem)
        *out = opcua_node_id_copy(id);
    buffer_fini(&storage);
    return problem;
}

static uint32_t within_limit(uint32_t ours, const UA_DataValue *limit)
{
    const UA_UInt32 *theirs = opcua_scalar(limit, UA_TYPE(UINT32));

    return theirs && *theirs > 0 ? min_u32(ours, *theirs) : ours;
}

void opcua_read_limits(struct opcua_session *s)
{
    const struct opcua_node_id nodes[] = {
        opcua_standard_id(UA_NS0ID_SERVER_SERVERCAPABILITIES_OPERATIONLIMITS_MAXNODESPERREAD),
        opcua_standard_id(UA_NS0ID_SERVER_SERVERCAPABILITIES_OPERATIONLIMITS_MAXMONITOREDITEMSPERCALL),
        opcua_standard_id(NS0_MAX_MONITORED_ITEMS_PER_SUBSCRIPTION),
        opcua_standard_id(UA_NS0ID_SERVER_SERVERCAPABILITIES_OPERATIONLIMITS_MAXNODESPERWRITE)
    };
    UA_DataValue              *limits;

    s->items_per_call = FIRST_ITEMS_PER_CALL;
    limits = opcua_read_values(s, nodes, ARRAY_LEN(nodes));
    s->items_per_call = within_limit(within_limit(s->items_per_call, &limits[0]), &limits[1]);
    s->items_per_subscription = within_limit(MAX_ITEMS_PER_SUBSCRIPTION, &limits[2]);
    s->writes_per_call = within_limit(FIRST_ITEMS_PER_CALL, &limits[3]);
    opcua_results_free(limits, ARRAY_LEN(nodes));
}

/* Namespaces may be added during a session. */
static void take_namespaces(struct opcua_session *s, UA_Variant *namespaces)
{
    const UA_String *old = s->namespaces.data, *new = namespaces->data;

    for (size_t i = 0; i < s->namespaces.arrayLength; i++) {
        if (i >= namespaces->arrayLength || !UA_String_equal(&old[i], &new[i]))
            opcua_give_up(s, "the server has changed its namespaces", NULL);
    }
    UA_Variant_clear(&s->namespaces);
    s->namespaces = *namespaces;
    UA_Variant_init(namespaces); /* now the session's */
}

bool opcua_is_simatic(const struct opcua_session *s)
{
    for (size_t i = 1; i < min_size(s->namespaces.arrayLength, UINT16_MAX); i++) {
        if (view_eq(opcua_namespace_uri(s, (uint16_t)i), VIEW(SIMATIC_NAMESPACE)))
            return true;
    }
    return false;
}

/* A CPU in STOP goes on serving its last values as good. `result` NULL: the server has no such node. */
static void take_mode(struct opcua_session *s, const UA_DataValue *result)
{
    const UA_Int32  *number = result ? opcua_scalar(result, UA_TYPE(INT32)) : NULL;
    enum device_mode mode = number ? siemens_mode((uint32_t)*number) : MODE_UNKNOWN;

    if (s->connection.is_broken)
        return;
    s->has_started |= mode_is_halted(s->mode) && !mode_is_halted(mode);
    s->mode = mode;
    device_mode(s->device, mode);
}

void opcua_read_mode(struct opcua_session *s)
{
    struct opcua_node_id node;
    UA_DataValue        *result;

    if (opcua_resolve_address(s, MODE_ADDRESS, &node)) {
        take_mode(s, NULL);
        return;
    }
    result = opcua_read_values(s, &node, 1);
    take_mode(s, result);
    opcua_results_free(result, 1);
    opcua_node_id_free(&node);
}

/* The mode's node is not known before the namespaces are. */
bool opcua_probe(struct opcua_session *s)
{
    struct opcua_node_id nodes[3] = { opcua_standard_id(UA_NS0ID_SERVER_SERVERSTATUS_CURRENTTIME),
                                      opcua_standard_id(UA_NS0ID_SERVER_NAMESPACEARRAY) };
    size_t               count = opcua_resolve_address(s, MODE_ADDRESS, &nodes[2]) ? 2 : 3;
    uint64_t             asked_ms = clock_monotonic_ms();
    UA_DataValue        *results = opcua_read_values(s, nodes, count);
    uint64_t                   took_ms = clock_monotonic_ms() - asked_ms;
    const UA_DateTime         *now = opcua_scalar(&results[0], UA_TYPE(DATETIME));

    if (now && *now >= 0 && took_ms < 1000)
        device_clock_offset(s->device, *now / UA_DATETIME_MSEC - OPCUA_UNIX_EPOCH_S * 1000 -
                                           (int64_t)(clock_unix_ms() - took_ms / 2));
    if (UA_Variant_hasArrayType(&results[1].value, UA_TYPE(STRING)))
        take_namespaces(s, &results[1].value);
    if (count == 3)
        take_mode(s, &results[2]);
    else
        opcua_read_mode(s);
    opcua_results_free(results, count);
    opcua_node_id_free(&nodes[2]);
    return !s->connection.is_broken;
}
