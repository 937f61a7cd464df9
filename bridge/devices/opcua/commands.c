/* commands.c - writes variables, and calls methods. Neither is ever sent twice. */
#include <stdlib.h>

#include "bridge/devices/opcua/codec/encode.h"
#include "bridge/devices/opcua/session.h"
#include "broker/lib/base/mem.h"

/* A command while it is served. */
struct command {
    struct opcua_session *session;
    struct request       *request;
    UA_WriteValue        *values;   /* one for each write; that of a method is empty */
    uint32_t              position; /* of the write at hand */
    struct buffer         why;
};

static const struct opcua_tag *tag_at(const struct command *c, uint32_t position)
{
    return &c->session->tags[c->request->writes[position].tag];
}

static enum command_result refuse_command(struct command *c, enum command_result result, const char *why)
{
    buffer_printf(&c->why, "%s", why);
    return result;
}

/* The caller clears *out. */
static enum command_result variant_of(struct command *c, const struct opcua_type *type, int32_t rank,
                                      const json_t *value, UA_Variant *out)
{
    struct buffer       binary = { 0 };
    enum command_result result =
        opcua_encode(type, rank, value, c->request->writes[c->position].rounding, &binary, &c->why);
    UA_ByteString       bytes = ua_of_view(buffer_view(&binary));

    if (result == COMMAND_OK && UA_decodeBinary(&bytes, out, UA_TYPE(VARIANT), NULL) != UA_STATUSCODE_GOOD)
        result = refuse_command(c, COMMAND_INVALID, "the value cannot be sent, such as an empty matrix");
    buffer_fini(&binary);
    return result;
}

static enum command_result check_before_sending(struct command *c)
{
    if (!opcua_is_usable(c->session))
        return refuse_command(c, COMMAND_OFFLINE, "the connection was lost before the command was sent");
    return request_has_expired(c->request) ? COMMAND_EXPIRED : COMMAND_OK;
}

/* `status` is that of the service, or else of its only operation. */
static enum command_result result_of(struct command *c, UA_StatusCode status)
{
    if (status != UA_STATUSCODE_GOOD)
        buffer_printf(&c->why, "%s", opcua_status_name(status));
    switch (status & 0xffff0000u) {
    case UA_STATUSCODE_BADNOTWRITABLE:
    case UA_STATUSCODE_BADNOTEXECUTABLE:
        return COMMAND_NOT_WRITABLE;
    case UA_STATUSCODE_BADOUTOFRANGE:
        return COMMAND_OUT_OF_RANGE;
    case UA_STATUSCODE_BADTIMEOUT:
    case UA_STATUSCODE_BADNOCOMMUNICATION:
    case UA_STATUSCODE_BADCOMMUNICATIONERROR:
    case UA_STATUSCODE_BADUNKNOWNRESPONSE:
    case UA_STATUSCODE_BADRESPONSETOOLARGE:
        return COMMAND_UNKNOWN;
    default:
        if (UA_StatusCode_isGood(status))
            return COMMAND_OK;
        return c->session->connection.is_broken || UA_StatusCode_isUncertain(status) ? COMMAND_UNKNOWN : COMMAND_FAILED;
    }
}

/* A node of an abstract type, such as Number, takes the tag's `type`. An S7 refuses a write that has a status or a time. */
static enum command_result encode_variable(struct command *c, const struct opcua_item *item)
{
    const struct tag_write  *w = &c->request->writes[c->position];
    const char              *type_word = c->session->connection.settings->tags[w->tag].type;
    const struct opcua_type *type = item->type;
    UA_WriteValue           *what = &c->values[c->position];
    enum tag_type            wanted;

    *what = (UA_WriteValue){ .nodeId = opcua_id_to_ua(item->node), .attributeId = UA_ATTRIBUTEID_VALUE, .value.hasValue = true };
    if (type->builtin == OPCUA_VARIANT && type_word && tag_type_parse(type_word, &wanted))
        type = opcua_builtin_type(opcua_builtin_of_tag_type(wanted));
    return variant_of(c, type, item->rank, w->value, &what->value.value);
}

/* A server may do the writes of one request in any order, so no node is in it twice. */
static uint32_t batch_size(const struct command *c)
{
    const UA_WriteValue *values = &c->values[c->position];
    uint32_t             limit = min_u32(request_batch_limit(c->request), c->session->writes_per_call), count;

    for (count = 1; count < limit && tag_at(c, c->position + count)->kind == OPCUA_VARIABLE; count++) {
        for (uint32_t i = 0; i < count; i++) {
            if (UA_NodeId_equal(&values[i].nodeId, &values[count].nodeId))
                return count;
        }
    }
    return count;
}

/* Each write of a request has its own status. The first failure is the result. */
static enum command_result take_statuses(struct command *c, const UA_StatusCode *statuses, uint32_t count)
{
    uint32_t first = c->position, failed = 0;
    bool     has_reloaded_types = false;

    while (failed + 1 < count && UA_StatusCode_isGood(statuses[failed]))
        failed++;
    c->position = first + failed;
    for (uint32_t i = 0; i < count; i++) {
        c->request->written += UA_StatusCode_isGood(statuses[i]);
        if ((statuses[i] & 0xffff0000u) == UA_STATUSCODE_BADTYPEMISMATCH) { /* for the next command */
            c->session->types_are_fresh = has_reloaded_types;
            has_reloaded_types = true;
            opcua_refresh_item(c->session, tag_at(c, first + i)->items);
        }
    }
    return result_of(c, statuses[failed]);
}

/* A server that refuses a request for its size has done none of its writes, so those go again in smaller ones. */
static enum command_result write_variables(struct command *c)
{
    uint32_t            count = batch_size(c);
    UA_WriteRequest     request = { .nodesToWrite = &c->values[c->position], .nodesToWriteSize = count };
    UA_WriteResponse    response;
    UA_StatusCode    status =
        opcua_call(&c->session->connection, &request, UA_TYPE(WRITEREQUEST), &response, UA_TYPE(WRITERESPONSE));
    enum command_result result = COMMAND_OK;

    if (status == UA_STATUSCODE_GOOD && response.resultsSize == count)
        result = take_statuses(c, response.results, count);
    else if (count > 1 && (status == UA_STATUSCODE_BADTOOMANYOPERATIONS || status == UA_STATUSCODE_BADREQUESTTOOLARGE))
        c->session->writes_per_call = count / 2;
    else
        result = result_of(c, UA_StatusCode_isGood(status) ? UA_STATUSCODE_BADUNKNOWNRESPONSE : status);
    UA_WriteResponse_clear(&response);
    return result;
}

/* ---- methods ---- */

struct arguments {
    const UA_Argument *list;
    size_t             count;
};

static struct arguments arguments_in(const UA_DataValue *property)
{
    if (property->value.type != UA_TYPE(ARGUMENT))
        return (struct arguments){ NULL, 0 };
    return (struct arguments){ property->value.data, UA_Variant_isScalar(&property->value) ? 1 : property->value.arrayLength };
}

/* The arguments are an array in their order, or an object with their names. A single one may also stand alone, unless it could be
 * taken for either. NULL: the command lacks it. */
static const json_t *given_argument(const json_t *value, struct arguments declared, size_t i)
{
    struct view name = view_of_ua(declared.list[i].name);

    if (json_is_array(value))
        return json_array_size(value) == declared.count ? json_array_get(value, i) : NULL;
    if (json_is_object(value))
        return json_object_size(value) == declared.count ? json_object_getn(value, name.p, name.len) : NULL;
    return declared.count == 1 ? value : NULL;
}

static enum command_result refuse_arguments(struct command *c, struct arguments declared)
{
    buffer_printf(&c->why, "the method takes %s",
                  declared.count ? "an array or an object with these arguments:" : "no arguments");
    for (size_t i = 0; i < declared.count; i++)
        buffer_printf(&c->why, "%s %.*s", i ? "," : "", VIEW_ARG(view_of_ua(declared.list[i].name)));
    return COMMAND_INVALID;
}

static enum command_result fill_in_arguments(struct command *c, struct arguments declared, UA_Variant *out)
{
    const json_t       *value = c->request->writes[c->position].value;
    enum command_result result = COMMAND_OK;

    if (declared.count == 0 && !json_is_null(value) &&
        !((json_is_array(value) || json_is_object(value)) && json_array_size(value) + json_object_size(value) == 0))
        return refuse_arguments(c, declared);
    for (size_t i = 0; i < declared.count && result == COMMAND_OK; i++) {
        const UA_Argument *argument = &declared.list[i];
        const json_t      *given = given_argument(value, declared, i);

        if (!given)
            return refuse_arguments(c, declared);
        result = variant_of(c, opcua_type_of(c->session, opcua_id_of_ua(&argument->dataType)), argument->valueRank,
                            given, &out[i]);
        if (result != COMMAND_OK)
            buffer_printf(&c->why, ", in the argument %.*s", VIEW_ARG(view_of_ua(argument->name)));
    }
    return result;
}

/* An array, in the order of the method's output arguments. */
static void report_outputs(struct command *c, const UA_CallMethodResult *result, struct arguments declared)
{
    struct buffer json = { 0 }, storage = { 0 };

    for (size_t i = 0; i < result->outputArgumentsSize; i++) {
        struct opcua_data_value  value = opcua_data_value_of(&(UA_DataValue){ .hasValue = true, .value = result->outputArguments[i] }, &storage);
        const struct opcua_type *type = i < declared.count ? opcua_type_of(c->session, opcua_id_of_ua(&declared.list[i].dataType)) : NULL;
        struct reading           r = opcua_reading_of(c->session, type, &value);

        buffer_append_view(&json, i ? VIEW(",") : VIEW("["));
        if (r.quality == QUALITY_BAD)
            buffer_append_view(&json, VIEW("null"));
        else
            json_put_value(&json, &r.value);
    }
    buffer_append_view(&json, VIEW("]"));
    if (result->outputArgumentsSize > 0)
        request_set_output(c->request, buffer_view(&json));
    buffer_fini(&json);
    buffer_fini(&storage);
}

static enum command_result send_call(struct command *c, UA_CallMethodRequest *call, struct arguments outputs)
{
    UA_CallRequest      request = { .methodsToCall = call, .methodsToCallSize = 1 };
    UA_CallResponse     response;
    UA_StatusCode   status =
        opcua_call(&c->session->connection, &request, UA_TYPE(CALLREQUEST), &response, UA_TYPE(CALLRESPONSE));
    enum command_result result = result_of(c, status                      ? status
                                              : response.resultsSize == 1 ? response.results->statusCode
                                                                          : UA_STATUSCODE_BADUNKNOWNRESPONSE);

    c->request->written += result == COMMAND_OK;
    if (result == COMMAND_OK && response.resultsSize == 1)
        report_outputs(c, response.results, outputs);
    UA_CallResponse_clear(&response);
    return result;
}

/* A method is called on the object that it belongs to. If it belongs to several, the address does not say which is meant. */
static enum command_result find_owner(struct command *c, const UA_BrowseResult *above, UA_NodeId *owner)
{
    size_t count = 0;

    for (size_t i = 0; i < above->referencesSize; i++) {
        if (above->references[i].nodeClass == UA_NODECLASS_OBJECT) {
            *owner = above->references[i].nodeId.nodeId;
            count++;
        }
    }
    return count == 1 ? COMMAND_OK
                      : refuse_command(c, COMMAND_FAILED, "the method does not belong to exactly one object");
}

static enum command_result call_method(struct command *c, struct opcua_node_id method, bool only_checks)
{
    UA_BrowseResult      above = opcua_browse(c->session, method, UA_BROWSEDIRECTION_INVERSE, UA_NS0ID_HASCOMPONENT);
    UA_DataValue        *inputs = opcua_read_property(c->session, method, "InputArguments");
    UA_DataValue        *outputs = opcua_read_property(c->session, method, "OutputArguments");
    struct arguments     declared = arguments_in(inputs);
    UA_CallMethodRequest call = { .methodId = opcua_id_to_ua(method),
                                  .inputArgumentsSize = declared.count,
                                  .inputArguments = mem_zalloc((declared.count + 1) * sizeof(UA_Variant)) };
    enum command_result  result = check_before_sending(c);

    if (result == COMMAND_OK && (result = find_owner(c, &above, &call.objectId)) == COMMAND_OK &&
        (result = fill_in_arguments(c, declared, call.inputArguments)) == COMMAND_OK &&
        (result = check_before_sending(c)) == COMMAND_OK && !only_checks)
        result = send_call(c, &call, arguments_in(outputs));
    for (size_t i = 0; i < declared.count; i++)
        UA_Variant_clear(&call.inputArguments[i]);
    free(call.inputArguments);
    opcua_results_free(outputs, 1);
    opcua_results_free(inputs, 1);
    UA_BrowseResult_clear(&above);
    return result;
}

/* ---- the whole command ---- */

/* The first write is checked anyway when it is sent. */
static enum command_result prepare_write(struct command *c)
{
    const struct opcua_tag *t = tag_at(c, c->position);

    if (t->kind == OPCUA_VARIABLE)
        return encode_variable(c, t->items);
    if (t->kind == OPCUA_METHOD)
        return c->position == 0 ? COMMAND_OK : call_method(c, t->items->node, true);
    if (t->kind == OPCUA_MEMBERS)
        return refuse_command(c, COMMAND_NOT_WRITABLE,
                              "the tag is read member by member; give the member a tag of its own");
    return refuse_command(c, COMMAND_FAILED, t->problem ? t->problem : "no_answer");
}

static enum command_result run_command(struct command *c)
{
    struct request     *r = c->request;
    enum command_result result = COMMAND_OK;

    opcua_read_mode(c->session);
    if (mode_is_halted(c->session->mode))
        return refuse_command(c, COMMAND_OFFLINE, "the CPU is not in RUN");
    for (uint32_t i = 0; i < r->write_count && result == COMMAND_OK; i++) {
        c->position = i;
        result = prepare_write(c);
    }
    while (result == COMMAND_OK && r->written < r->write_count && (result = check_before_sending(c)) == COMMAND_OK) {
        const struct opcua_tag *t = tag_at(c, c->position = r->written);

        result = t->kind == OPCUA_METHOD ? call_method(c, t->items->node, false) : write_variables(c);
    }
    if (result != COMMAND_OK && result != COMMAND_OFFLINE && result != COMMAND_EXPIRED)
        r->failed_write = c->position;
    return result;
}

void opcua_serve_write(struct opcua_session *s, struct request *r)
{
    struct command      c = { .session = s, .request = r, .values = mem_zalloc(r->write_count * sizeof(*c.values)) };
    enum command_result result = run_command(&c);

    for (uint32_t i = 0; i < r->write_count; i++)
        UA_Variant_clear(&c.values[i].value.value);
    free(c.values);
    buffer_append(&c.why, "", 1);
    request_finish(r, result, buffer_len(&c.why) > 1 ? buffer_view(&c.why).p : NULL);
    buffer_fini(&c.why);
}
