/*
 * tags.c - finds the nodes behind tags.
 *
 * A variable is one item. An object, or a structure that the server does not define, becomes an item for each variable below it,
 * and their values are put together as one JSON object.
 */
#include <stdlib.h>

#include "bridge/devices/opcua/session.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"

enum { MAX_MEMBERS = 1000, MAX_MEMBER_DEPTH = 12 };

static const uint32_t attributes[] = { UA_ATTRIBUTEID_NODECLASS, UA_ATTRIBUTEID_DATATYPE, UA_ATTRIBUTEID_VALUERANK };
#define ATTRIBUTES ARRAY_LEN(attributes)

/* A tag whose members are being found. */
struct expansion {
    struct opcua_session *session;
    struct opcua_tag     *tag;
    struct buffer         json; /* since the last member */
    unsigned              nodes_seen;
};

static UA_NodeClass class_of(const UA_DataValue *results)
{
    const UA_Int32 *node_class = opcua_scalar(&results[0], UA_TYPE(INT32));

    return node_class ? (UA_NodeClass)*node_class : UA_NODECLASS_UNSPECIFIED;
}

static const struct opcua_type *type_of(struct opcua_session *s, const UA_DataValue *results)
{
    const UA_NodeId *id = opcua_scalar(&results[1], UA_TYPE(NODEID));

    return id ? opcua_type_of(s, opcua_id_of_ua(id)) : opcua_builtin_type(OPCUA_VARIANT);
}

static struct opcua_item *add_item(struct opcua_session *s, struct opcua_tag *t, struct opcua_node_id node,
                                   const UA_DataValue *results)
{
    const UA_Int32 *rank = opcua_scalar(&results[2], UA_TYPE(INT32));

    t->items = mem_realloc(t->items, (t->item_count + 1) * sizeof(*t->items));
    t->items[t->item_count] = (struct opcua_item){ .node = opcua_node_id_copy(node),
                                                   .type = type_of(s, results),
                                                   .rank = rank ? *rank : UA_VALUERANK_ANY };
    return &t->items[t->item_count++];
}

static bool is_member(const UA_ReferenceDescription *reference)
{
    return (reference->nodeClass == UA_NODECLASS_VARIABLE || reference->nodeClass == UA_NODECLASS_OBJECT) &&
           opcua_standard_number(opcua_id_of_ua(&reference->referenceTypeId)) != UA_NS0ID_HASPROPERTY;
}

static bool expand_node(struct expansion *e, struct opcua_node_id node, unsigned depth);

static void add_member(struct expansion *e, struct opcua_node_id node, const UA_DataValue *results, unsigned depth)
{
    bool               is_variable = class_of(results) == UA_NODECLASS_VARIABLE;
    struct opcua_item *item;

    e->tag->member_nodes = mem_realloc(e->tag->member_nodes, (e->tag->member_count + 1) * sizeof(node));
    e->tag->member_nodes[e->tag->member_count++] = opcua_node_id_copy(node);
    if ((!is_variable || type_of(e->session, results)->layout == OPCUA_UNDEFINED) && expand_node(e, node, depth + 1))
        return;
    if (!is_variable) {
        buffer_append_view(&e->json, VIEW("{}"));
        return;
    }
    item = add_item(e->session, e->tag, node, results);
    item->member = mem_zalloc(sizeof(*item->member));
    item->member->before = mem_strndup(buffer_view(&e->json));
    buffer_clear(&e->json);
}

/* False: the node has no members, and nothing was written. */
static bool expand_node(struct expansion *e, struct opcua_node_id node, unsigned depth)
{
    UA_BrowseResult       found = opcua_browse(e->session, node, UA_BROWSEDIRECTION_FORWARD, UA_NS0ID_HIERARCHICALREFERENCES);
    struct opcua_node_id *nodes = mem_alloc((found.referencesSize + 1) * sizeof(*nodes));
    size_t                count = 0;
    UA_DataValue         *results;

    for (size_t i = 0; i < found.referencesSize; i++) {
        if (is_member(&found.references[i]))
            nodes[count++] = opcua_id_of_ua(&found.references[i].nodeId.nodeId);
    }
    e->nodes_seen += (unsigned)count;
    if (UA_StatusCode_isBad(found.statusCode))
        e->tag->problem = UA_StatusCode_name(found.statusCode);
    else if (e->nodes_seen > MAX_MEMBERS || depth > MAX_MEMBER_DEPTH)
        e->tag->problem = "too_many_members";
    count = e->tag->problem ? 0 : count;
    results = opcua_read(e->session, nodes, count, attributes, ATTRIBUTES);
    for (size_t i = 0, n = 0; n < count && !e->tag->problem; i++) {
        if (is_member(&found.references[i])) {
            buffer_append_view(&e->json, n == 0 ? VIEW("{") : VIEW(","));
            json_put_string(&e->json, view_of_ua(found.references[i].browseName.name));
            buffer_append_view(&e->json, VIEW(":"));
            add_member(e, nodes[n], &results[n * ATTRIBUTES], depth);
            n++;
        }
    }
    buffer_append_view(&e->json, count ? VIEW("}") : VIEW(""));
    opcua_results_free(results, count * ATTRIBUTES);
    free(nodes);
    UA_BrowseResult_clear(&found);
    return count > 0;
}

static void forget_unit_node(struct opcua_item *item)
{
    if (item->unit_node)
        opcua_node_id_free(item->unit_node);
    free(item->unit_node);
}

void opcua_tag_fini(struct opcua_tag *t)
{
    for (uint32_t i = 0; i < t->item_count; i++) {
        struct opcua_member *member = t->items[i].member;

        opcua_node_id_free(&t->items[i].node);
        free(t->items[i].unit);
        forget_unit_node(&t->items[i]);
        if (member) {
            free(member->before);
            buffer_fini(&member->value);
            free(member);
        }
    }
    for (uint32_t i = 0; i < t->member_count; i++)
        opcua_node_id_free(&t->member_nodes[i]);
    free(t->member_nodes);
    free(t->name_hashes);
    free(t->items);
    free(t->after);
    *t = (struct opcua_tag){ .problem = t->problem };
}

/* A node can keep its ID and get another name, and its value would then be published under the old one. */
static void read_member_names(struct opcua_session *s, struct opcua_tag *t, uint32_t first, uint32_t count)
{
    const uint32_t attribute = UA_ATTRIBUTEID_BROWSENAME;
    UA_DataValue  *results = opcua_read(s, t->member_nodes + first, count, &attribute, 1);

    for (uint32_t i = 0; i < count; i++) {
        const UA_QualifiedName *name = opcua_scalar(&results[i], UA_TYPE(QUALIFIEDNAME));
        uint64_t               *known = &t->name_hashes[first + i];
        uint64_t                hash = name ? hash_view(view_of_ua(name->name)) : *known;

        if (*known != 0 && hash != *known)
            opcua_give_up(s, "the server has renamed a member of an object", NULL);
        *known = hash;
    }
    opcua_results_free(results, count);
}

void opcua_check_member_names(struct opcua_session *s)
{
    uint32_t tag_count = s->connection.settings->tag_count;

    for (uint32_t i = 0; tag_count > 0 && i <= tag_count; i++) {
        struct opcua_tag *t = &s->tags[s->name_check_tag % tag_count];

        if (t->kind == OPCUA_MEMBERS && s->name_check_member < t->member_count) {
            uint32_t count = min_u32(t->member_count - s->name_check_member, s->items_per_call);

            read_member_names(s, t, s->name_check_member, count);
            s->name_check_member += count;
            return;
        }
        s->name_check_tag = (s->name_check_tag + 1) % tag_count;
        s->name_check_member = 0;
    }
}

static void resolve_members(struct opcua_session *s, struct opcua_tag *t, struct opcua_node_id node)
{
    struct expansion e = { .session = s, .tag = t };

    if (expand_node(&e, node, 0) && t->item_count > 0) {
        t->kind = OPCUA_MEMBERS;
        t->after = mem_strndup(buffer_view(&e.json));
        t->name_hashes = mem_zalloc(t->member_count * sizeof(*t->name_hashes));
        read_member_names(s, t, 0, t->member_count);
    }
    buffer_fini(&e.json);
}

static void resolve_tag(struct opcua_session *s, struct opcua_tag *t, struct opcua_node_id node,
                        const UA_DataValue *results)
{
    UA_NodeClass node_class = class_of(results);

    if (node_class == UA_NODECLASS_OBJECT ||
        (node_class == UA_NODECLASS_VARIABLE && type_of(s, results)->layout == OPCUA_UNDEFINED))
        resolve_members(s, t, node);
    if (t->kind == OPCUA_UNRESOLVED && !t->problem) {
        if (node_class == UA_NODECLASS_VARIABLE || node_class == UA_NODECLASS_METHOD) {
            t->kind = node_class == UA_NODECLASS_METHOD ? OPCUA_METHOD : OPCUA_VARIABLE;
            (void)add_item(s, t, node, results);
        } else {
            t->problem = UA_StatusCode_isBad(results->status) ? UA_StatusCode_name(results->status) : "not_a_variable";
        }
    }
    if (s->connection.is_broken)
        t->problem = "no_answer";
    if (t->problem)
        opcua_tag_fini(t);
}

/* Moves the node that each path has led to into `found`, and its item to the same place. Returns how many there are. */
static size_t take_targets(const UA_TranslateBrowsePathsToNodeIdsResponse *response, struct opcua_item **items,
                           struct opcua_node_id *found)
{
    size_t count = 0;

    for (size_t i = 0; i < response->resultsSize; i++) {
        const UA_BrowsePathResult *result = &response->results[i];

        if (result->statusCode == UA_STATUSCODE_GOOD && result->targetsSize > 0) {
            found[count] = opcua_id_of_ua(&result->targets->targetId.nodeId);
            items[count++] = items[i];
        }
    }
    return count;
}

/* True: the property has another unit than the item had. */
static bool take_unit(struct opcua_item *item, const UA_DataValue *property)
{
    const UA_EUInformation *unit = opcua_scalar(property, UA_TYPE(EUINFORMATION));
    struct view             text = unit ? view_of_ua(unit->displayName.text) : VIEW("");
    char                   *before = item->unit;
    bool                    has_changed;

    if (!unit)
        return false;
    item->unit = text.len ? mem_strndup(text) : NULL;
    has_changed = strcmp(before ? before : "", item->unit ? item->unit : "") != 0;
    free(before);
    return has_changed;
}

/* One call finds the property EngineeringUnits of all items, and a second reads those that exist. Reorders `items`. */
static void read_some_units(struct opcua_session *s, struct opcua_item **items, size_t count)
{
    UA_RelativePathElement step = { .referenceTypeId = UA_NODEID_NUMERIC(0, UA_NS0ID_HASPROPERTY),
                                    .targetName = { 0, ua_of_view(VIEW("EngineeringUnits")) } };
    UA_TranslateBrowsePathsToNodeIdsRequest  request = { .browsePaths = mem_alloc(count * sizeof(UA_BrowsePath)),
                                                         .browsePathsSize = count };
    UA_TranslateBrowsePathsToNodeIdsResponse response;
    struct opcua_node_id                    *nodes = mem_alloc(count * sizeof(*nodes));
    UA_DataValue                            *results;
    UA_StatusCode                            status;

    for (size_t i = 0; i < count; i++)
        request.browsePaths[i] = (UA_BrowsePath){ opcua_id_to_ua(items[i]->node), { 1, &step } };
    status = opcua_call(&s->connection, &request, UA_TYPE(TRANSLATEBROWSEPATHSTONODEIDSREQUEST), &response,
                        UA_TYPE(TRANSLATEBROWSEPATHSTONODEIDSRESPONSE));
    if (status == UA_STATUSCODE_BADTOOMANYOPERATIONS && count > 1) {
        read_some_units(s, items, count / 2);
        read_some_units(s, items + count / 2, count - count / 2);
    }
    count = status == UA_STATUSCODE_GOOD && response.resultsSize == count ? take_targets(&response, items, nodes) : 0;
    results = opcua_read_values(s, nodes, count);
    for (size_t i = 0; i < count; i++) {
        forget_unit_node(items[i]);
        items[i]->unit_node = mem_alloc(sizeof(nodes[i]));
        *items[i]->unit_node = opcua_node_id_copy(nodes[i]);
        (void)take_unit(items[i], &results[i]);
    }
    if (s->connection.is_broken)
        opcua_give_up(s, "the units were read only in part", NULL);
    opcua_results_free(results, count);
    UA_TranslateBrowsePathsToNodeIdsResponse_clear(&response);
    free(request.browsePaths);
    free(nodes);
}

static void read_units(struct opcua_session *s, struct opcua_tag *tags, const size_t *indexes, size_t index_count)
{
    struct opcua_item **items = mem_alloc((index_count + 1) * sizeof(struct opcua_item *));
    size_t              count = 0;

    for (size_t i = 0; i < index_count; i++) {
        if (tags[indexes[i]].kind == OPCUA_VARIABLE)
            items[count++] = tags[indexes[i]].items;
    }
    if (count > 0)
        read_some_units(s, items, count);
    free((void *)items);
}

void opcua_check_units(struct opcua_session *s)
{
    enum { UNITS_PER_CHECK = 100 };
    struct opcua_item   *items[UNITS_PER_CHECK];
    struct opcua_node_id nodes[UNITS_PER_CHECK];
    size_t               count = 0;
    UA_DataValue        *results;

    for (uint32_t i = 0; i < s->item_count && count < UNITS_PER_CHECK; i++) {
        s->unit_check = (s->unit_check + 1) % s->item_count;
        items[count] = s->items[s->unit_check];
        if (items[count] && items[count]->unit_node && items[count]->subscription) {
            nodes[count] = *items[count]->unit_node;
            count++;
        }
    }
    if (count == 0)
        return;
    results = opcua_read_values(s, nodes, count);
    for (size_t i = 0; i < count; i++) {
        if (take_unit(items[i], &results[i]) && items[i]->subscription) {
            items[i]->is_stale = items[i]->subscription->has_stale_items = true;
            device_gap(s->device, items[i]->tag);
        }
    }
    opcua_results_free(results, count);
}

void opcua_refresh_item(struct opcua_session *s, struct opcua_item *item)
{
    UA_DataValue   *results = opcua_read(s, &item->node, 1, attributes, ATTRIBUTES);
    const UA_Int32 *rank = opcua_scalar(&results[2], UA_TYPE(INT32));

    if (!s->types_are_fresh)
        opcua_reload_types(s);
    s->types_are_fresh = true;
    if (class_of(results) == UA_NODECLASS_VARIABLE) {
        item->type = type_of(s, results);
        item->rank = rank ? *rank : UA_VALUERANK_ANY;
        if (!item->member)
            device_tag_type(s->device, item->tag, opcua_decoded_type(item->type, item->rank));
        read_some_units(s, &item, 1);
    }
    opcua_results_free(results, ATTRIBUTES);
}

void opcua_resolve_tags(struct opcua_session *s, const struct tag *tags, struct opcua_tag *out, size_t count)
{
    struct opcua_node_id *nodes = mem_alloc((count + 1) * sizeof(*nodes));
    size_t               *indexes = mem_alloc((count + 1) * sizeof(*indexes));
    size_t                wanted = 0;
    UA_DataValue         *results;

    for (size_t i = 0; i < count; i++) {
        if (out[i].kind == OPCUA_UNRESOLVED &&
            !(out[i].problem = opcua_resolve_tag_address(s, &tags[i], &nodes[wanted])))
            indexes[wanted++] = i;
    }
    results = opcua_read(s, nodes, wanted, attributes, ATTRIBUTES);
    for (size_t i = 0; i < wanted; i++) {
        resolve_tag(s, &out[indexes[i]], nodes[i], &results[i * ATTRIBUTES]);
        opcua_node_id_free(&nodes[i]);
    }
    opcua_results_free(results, wanted * ATTRIBUTES);
    read_units(s, out, indexes, wanted);
    free(indexes);
    free(nodes);
}

/* ---- the values of members ---- */

bool opcua_member_set(struct opcua_session *s, struct opcua_item *item, const struct opcua_data_value *value)
{
    struct opcua_member *member = item->member;
    struct reading       r = opcua_reading_of(s, item->type, value);

    member->status = value->status;
    member->ts_ms = value->ts_ms;
    member->is_changed = true;
    buffer_clear(&member->value);
    if (r.quality != QUALITY_BAD) {
        json_put_value(&member->value, &r.value);
    } else {
        buffer_append_view(&member->value, VIEW("null"));
        if (!UA_StatusCode_isBad(value->status))
            member->status = UA_STATUSCODE_BADDECODINGERROR;
    }
    return r.gap;
}

/* A bad member is null, and makes the structure uncertain. The reason is the worst status. */
bool opcua_members_reading(struct opcua_tag *t, struct buffer *json, struct reading *out)
{
    uint32_t worst = UA_STATUSCODE_GOOD, bad_count = 0;
    int64_t  ts_ms = 0;

    for (uint32_t i = 0; i < t->item_count; i++) {
        if (buffer_len(&t->items[i].member->value) == 0)
            return false;
    }
    buffer_clear(json);
    for (uint32_t i = 0; i < t->item_count; i++) {
        struct opcua_member *member = t->items[i].member;

        buffer_append_view(json, view_of(member->before));
        buffer_append_view(json, buffer_view(&member->value));
        worst = max_u32(worst, member->status & 0xffff0000u);
        bad_count += UA_StatusCode_isBad(member->status);
        ts_ms = member->is_changed && member->ts_ms > ts_ms ? member->ts_ms : ts_ms;
        member->is_changed = false;
    }
    buffer_append_view(json, view_of(t->after));
    *out = (struct reading){ .value = { .kind = TAG_VALUE_JSON, .text = buffer_view(json) }, .ts_ms = ts_ms,
                             .quality = bad_count == t->item_count ? QUALITY_BAD : worst >> 30 ? QUALITY_UNCERTAIN : QUALITY_GOOD,
                             .reason = worst ? opcua_status_name(worst) : NULL };
    return true;
}
