/*
 * subscriptions.c - creates subscriptions and monitored items within the server's limits.
 *
 * A controller allows few subscriptions, so items with different periods share one: each has its own sampling interval, and the
 * subscription publishes as often as its fastest item samples. Items that the server refuses, or whose node it deletes,
 * are tried again later.
 */
#include <math.h>
#include <stdlib.h>

#include "bridge/devices/opcua/session.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

enum { MAX_PUBLISHING_MS = 1000, KEEP_ALIVE_MS = 2000, NOTIFICATIONS_PER_MESSAGE = 2000, EVENT_QUEUE_SIZE = 1000 };
/* Values are delivered between so many tags, because resolving thousands takes a controller longer than its queues last. */
enum { TAGS_PER_STEP = 100 };

static uint32_t period_of(const struct opcua_session *s, const struct opcua_item *item)
{
    const struct device_settings *settings = s->connection.settings;

    return item->tag == OPCUA_ALARMS_TAG ? settings->period_ms : settings->tags[item->tag].period_ms;
}

static uint32_t milliseconds_of(double revised)
{
    return revised >= 1 ? (uint32_t)fmin(revised + 0.5, INT32_MAX) : 0;
}

/* If the connection broke during a call that creates or deletes, nobody knows what the server has now. */
static UA_StatusCode change_server(struct opcua_session *s, const void *request, const UA_DataType *request_type,
                                   void *response, const UA_DataType *response_type)
{
    bool          was_connected = !s->connection.is_broken;
    UA_StatusCode status = opcua_call(&s->connection, request, request_type, response, response_type);

    if ((was_connected && s->connection.is_broken) || status == UA_STATUSCODE_BADTIMEOUT ||
        status == UA_STATUSCODE_BADSUBSCRIPTIONIDINVALID)
        opcua_give_up(s, "a subscription could not be changed", opcua_status_name(status));
    return status;
}

static UA_StatusCode create_subscription(struct opcua_session *s, uint32_t publishing_ms,
                                         struct opcua_subscription **out)
{
    UA_CreateSubscriptionRequest  request = { .requestedPublishingInterval = publishing_ms,
                                              .requestedLifetimeCount = OPCUA_SESSION_TIMEOUT_MS / publishing_ms,
                                              .requestedMaxKeepAliveCount = KEEP_ALIVE_MS / publishing_ms,
                                              .maxNotificationsPerPublish = NOTIFICATIONS_PER_MESSAGE,
                                              .publishingEnabled = true };
    UA_CreateSubscriptionResponse response;
    UA_StatusCode                 status =
        change_server(s, &request, UA_TYPE(CREATESUBSCRIPTIONREQUEST), &response, UA_TYPE(CREATESUBSCRIPTIONRESPONSE));

    if (status == UA_STATUSCODE_GOOD) {
        struct opcua_subscription **end = &s->subscriptions;

        while (*end)
            end = &(*end)->next;
        *out = *end = mem_alloc(sizeof(**end));
        **end = (struct opcua_subscription){ .id = response.subscriptionId,
                                             .requested_ms = publishing_ms,
                                             .next_number = 1,
                                             .publishing_ms = milliseconds_of(response.revisedPublishingInterval),
                                             .keep_alive_ms = milliseconds_of(response.revisedPublishingInterval *
                                                                              response.revisedMaxKeepAliveCount),
                                             .heard_ms = clock_monotonic_ms() };
    }
    UA_CreateSubscriptionResponse_clear(&response);
    return status;
}

/* One that publishes often enough and has room; or a new one; or a slower one. */
static UA_StatusCode find_room(struct opcua_session *s, uint32_t period_ms, struct opcua_subscription **out)
{
    uint32_t      publishing_ms = max_u32(min_u32(period_ms, MAX_PUBLISHING_MS), 1);
    UA_StatusCode status;

    *out = NULL;
    for (struct opcua_subscription *sub = s->subscriptions; sub; sub = sub->next) {
        if (sub->is_full && sub->item_count == 0) /* so the limit is that of the whole server */
            return UA_STATUSCODE_BADTOOMANYMONITOREDITEMS;
        if (!sub->is_full && sub->item_count < s->items_per_subscription) {
            *out = sub;
            if (sub->requested_ms <= publishing_ms)
                return UA_STATUSCODE_GOOD;
        }
    }
    status = create_subscription(s, publishing_ms, out);
    return *out ? UA_STATUSCODE_GOOD : status;
}

static UA_MonitoredItemCreateRequest request_for(const struct opcua_session *s, const struct opcua_item *item)
{
    UA_MonitoredItemCreateRequest request = {
        .itemToMonitor = { .nodeId = opcua_id_to_ua(item->node), .attributeId = UA_ATTRIBUTEID_VALUE },
        .monitoringMode = UA_MONITORINGMODE_REPORTING,
        .requestedParameters = { .clientHandle = item->handle,
                                 .samplingInterval = period_of(s, item),
                                 .discardOldest = true,
                                 .queueSize = (UA_UInt32)s->connection.settings->queue_size },
    };

    if (item->tag == OPCUA_ALARMS_TAG) {
        request.itemToMonitor.attributeId = UA_ATTRIBUTEID_EVENTNOTIFIER;
        request.requestedParameters.samplingInterval = 0;
        request.requestedParameters.queueSize = max_u32(request.requestedParameters.queueSize, EVENT_QUEUE_SIZE);
        request.requestedParameters.filter = opcua_alarms_filter();
    }
    return request;
}

static void accept_item(struct opcua_session *s, struct opcua_subscription *sub, struct opcua_item *item,
                        const UA_MonitoredItemCreateResult *result)
{
    uint32_t sampling_ms = milliseconds_of(result->revisedSamplingInterval);

    sub->item_count++;
    item->subscription = sub;
    item->server_id = result->monitoredItemId;
    if (item->tag == OPCUA_ALARMS_TAG) {
        s->alarms_have_gap = s->alarms_need_refresh = true;
        return;
    }
    device_gap(s->device, item->tag); /* also after a refusal, whose bad reading has taken the first one */
    sub->has_windows |= s->connection.settings->tags[item->tag].window_ms != 0;
    item->has_no_queue = result->revisedQueueSize <= 1;
    item->skips_values = item->has_no_queue && sampling_ms < sub->publishing_ms;
    if (sampling_ms > period_of(s, item))
        device_revised_period(s->device, item->tag, sampling_ms);
}

/* Returns how many of the items are settled. Those for which the subscription has no room are moved behind them. */
static size_t monitor_some(struct opcua_session *s, struct opcua_subscription *sub, struct opcua_item **items,
                           size_t count)
{
    UA_CreateMonitoredItemsRequest  request = { .subscriptionId = sub->id,
                                                .timestampsToReturn = UA_TIMESTAMPSTORETURN_BOTH,
                                                .itemsToCreateSize = count,
                                                .itemsToCreate = mem_alloc(count * sizeof(*request.itemsToCreate)) };
    UA_CreateMonitoredItemsResponse response;
    UA_StatusCode                   status;
    size_t                          settled = count;

    for (size_t i = 0; i < count; i++)
        request.itemsToCreate[i] = request_for(s, items[i]);
    status = change_server(s, &request, UA_TYPE(CREATEMONITOREDITEMSREQUEST), &response,
                           UA_TYPE(CREATEMONITOREDITEMSRESPONSE));
    if (status == UA_STATUSCODE_GOOD && response.resultsSize != count)
        opcua_give_up(s, "the server has answered for other items than it was asked for", NULL);
    /* A server may refuse the whole call because some of its items do not fit. */
    if (!opcua_is_usable(s) ||
        opcua_retries_with_fewer(
            s, status == UA_STATUSCODE_BADTOOMANYMONITOREDITEMS ? UA_STATUSCODE_BADTOOMANYOPERATIONS : status, count))
        settled = count = 0;
    for (size_t i = count; i-- > 0;) {
        UA_StatusCode result = status ? status : response.results[i].statusCode;

        if (result == UA_STATUSCODE_BADTOOMANYMONITOREDITEMS) {
            sub->is_full = true;
            items[--settled] = items[i];
        } else if (UA_StatusCode_isBad(result)) {
            opcua_report_refused(s, items[i], result);
        } else {
            accept_item(s, sub, items[i], &response.results[i]);
        }
    }
    UA_CreateMonitoredItemsResponse_clear(&response);
    free(request.itemsToCreate);
    return settled;
}

static int compare_periods(const void *a, const void *b, void *session)
{
    const struct opcua_item *x = *(struct opcua_item *const *)a, *y = *(struct opcua_item *const *)b;
    uint64_t                 x_key = (uint64_t)period_of(session, x) << 32 | x->handle,
             y_key = (uint64_t)period_of(session, y) << 32 | y->handle;

    return (x_key > y_key) - (x_key < y_key);
}

static void report_subscriptions(struct opcua_session *s)
{
    json_t *list = json_array();

    for (const struct opcua_subscription *sub = s->subscriptions; sub; sub = sub->next)
        (void)json_array_append_new(list, json_pack("{s:I,s:I}", "items", (json_int_t)sub->item_count, "publishing_ms", (json_int_t)sub->publishing_ms));
    device_fact(s->device, "subscriptions", list);
}

static void monitor_waiting_items(struct opcua_session *s)
{
    struct opcua_item **waiting = mem_alloc((s->item_count + 1) * sizeof(*waiting));
    size_t              count = 0;

    for (uint32_t i = 0; i < s->item_count; i++) {
        if (s->items[i] && !s->items[i]->subscription)
            waiting[count++] = s->items[i];
    }
    qsort_r(waiting, count, sizeof(*waiting), compare_periods, s);
    for (struct opcua_subscription *sub = s->subscriptions; sub; sub = sub->next)
        sub->is_full = false;
    for (size_t done = 0; done < count && opcua_is_usable(s);) {
        struct opcua_subscription *sub;
        UA_StatusCode              status = find_room(s, period_of(s, waiting[done]), &sub);

        if (status == UA_STATUSCODE_GOOD) {
            done += monitor_some(
                s, sub, waiting + done,
                min_size(count - done, min_u32(s->items_per_call, s->items_per_subscription - sub->item_count)));
            opcua_publish_serve(s);
        }
        while (status != UA_STATUSCODE_GOOD && done < count && opcua_is_usable(s))
            opcua_report_refused(s, waiting[done++], status);
    }
    free(waiting);
    report_subscriptions(s);
    (void)device_commit(s->device);
}

static void register_item(struct opcua_session *s, struct opcua_item *item, uint32_t tag)
{
    if ((s->item_count & (s->item_count - 1)) == 0)
        s->items = mem_realloc(s->items, max_size(1, (size_t)s->item_count * 2) * sizeof(*s->items));
    item->tag = tag;
    item->handle = s->item_count;
    s->items[s->item_count++] = item;
}

/* A method has no value. Its reading says that it exists. */
static void register_tag(struct opcua_session *s, uint32_t index)
{
    struct opcua_tag *t = &s->tags[index];
    struct reading    r = { .value = { .kind = TAG_VALUE_JSON, .text = VIEW("null") } };

    opcua_remember_namespace(s, &s->connection.settings->tags[index], t->kind != OPCUA_UNRESOLVED);
    if (t->kind == OPCUA_UNRESOLVED)
        r = reading_bad(t->problem);
    if (t->kind == OPCUA_VARIABLE || t->kind == OPCUA_MEMBERS)
        device_tag_type(s->device, index,
                        t->kind == OPCUA_MEMBERS ? TAG_COMPOUND : opcua_decoded_type(t->items->type, t->items->rank));
    if (t->kind == OPCUA_UNRESOLVED || t->kind == OPCUA_METHOD)
        device_reading(s->device, index, &r);
    for (uint32_t i = 0; i < t->item_count && t->kind != OPCUA_METHOD; i++)
        register_item(s, &t->items[i], index);
}

static void resolve_some_tags(struct opcua_session *s, uint32_t first, uint32_t count)
{
    bool was_resolved[TAGS_PER_STEP];

    for (uint32_t i = 0; i < count; i++)
        was_resolved[i] = s->tags[first + i].kind != OPCUA_UNRESOLVED;
    opcua_resolve_tags(s, s->connection.settings->tags + first, s->tags + first, count);
    for (uint32_t i = 0; i < count; i++) {
        if (!was_resolved[i] && (s->tags[first + i].kind != OPCUA_UNRESOLVED || opcua_is_usable(s)))
            register_tag(s, first + i);
    }
}

/* ---- deleting ---- */

/* Notifications that are still on their way have the old handle, and are ignored. */
static void forget_item(struct opcua_item *item)
{
    item->subscription->item_count--;
    item->subscription = NULL;
    item->handle += 1u << OPCUA_HANDLE_INDEX_BITS;
    item->is_stale = false;
}

static void delete_items(struct opcua_session *s, uint32_t subscription_id, const UA_UInt32 *ids, size_t count)
{
    for (size_t done = 0; done < count && opcua_is_usable(s); done += s->items_per_call) {
        UA_DeleteMonitoredItemsRequest  request = { .subscriptionId = subscription_id,
                                                    .monitoredItemIds = (UA_UInt32 *)ids + done,
                                                    .monitoredItemIdsSize = min_size(count - done, s->items_per_call) };
        UA_DeleteMonitoredItemsResponse response;
        UA_StatusCode status = change_server(s, &request, UA_TYPE(DELETEMONITOREDITEMSREQUEST), &response,
                                             UA_TYPE(DELETEMONITOREDITEMSRESPONSE));

        if (status != UA_STATUSCODE_GOOD)
            opcua_give_up(s, "monitored items could not be deleted", opcua_status_name(status));
        UA_DeleteMonitoredItemsResponse_clear(&response);
    }
}

void opcua_drop_item(struct opcua_session *s, struct opcua_item *item)
{
    uint32_t subscription_id = item->subscription->id;

    forget_item(item);
    delete_items(s, subscription_id, &item->server_id, 1);
}

void opcua_renew_stale_items(struct opcua_session *s)
{
    bool has_renewed = false;

    for (struct opcua_subscription *sub = s->subscriptions; sub && opcua_is_usable(s); sub = sub->next) {
        UA_UInt32 *ids;
        size_t     count = 0;

        if (!sub->has_stale_items || sub->is_behind)
            continue;
        ids = mem_alloc((sub->item_count + 1) * sizeof(*ids));
        for (uint32_t i = 0; i < s->item_count; i++) {
            if (s->items[i] && s->items[i]->subscription == sub && s->items[i]->is_stale) {
                ids[count++] = s->items[i]->server_id;
                forget_item(s->items[i]);
            }
        }
        delete_items(s, sub->id, ids, count);
        free(ids);
        sub->has_stale_items = false;
        sub->is_behind = count > 0;
        has_renewed |= count > 0;
    }
    if (has_renewed)
        monitor_waiting_items(s);
}

/* ---- following the settings ---- */

/* opcua_subscribe() tells the server. */
static void retire_item(struct opcua_item *item)
{
    if (!item->subscription)
        return;
    buffer_append(&item->subscription->removed_ids, &item->server_id, sizeof(item->server_id));
    forget_item(item);
}

static void remove_tag(struct opcua_session *s, struct opcua_tag *t)
{
    for (struct opcua_item *item = t->items; t->kind != OPCUA_METHOD && item && item < t->items + t->item_count;
         item++) {
        s->items[item->handle & ((1u << OPCUA_HANDLE_INDEX_BITS) - 1)] = NULL;
        retire_item(item);
    }
    opcua_tag_fini(t);
}

static void move_tags(struct opcua_session *s, const struct request *r)
{
    struct opcua_tag *tags = request_remap(r, s->tags, sizeof(*tags));

    for (uint32_t i = 0; i < r->tag_count; i++) {
        if (r->old_indexes[i] != DEVICE_NEW_TAG)
            s->tags[r->old_indexes[i]] = (struct opcua_tag){ 0 };
        for (uint32_t k = 0; k < tags[i].item_count; k++)
            tags[i].items[k].tag = i;
    }
    for (uint32_t i = 0; i < s->connection.settings->tag_count; i++)
        remove_tag(s, &s->tags[i]);
    free(s->tags);
    s->tags = tags;
    s->has_new_tags = true;
}

void opcua_change_tags(struct opcua_session *s, struct request *r)
{
    if (s->tags) /* there has been a session */
        move_tags(s, r);
    request_finish_change(s->device, r);
}

void opcua_subscribe(struct opcua_session *s)
{
    const struct device_settings *settings = s->connection.settings;

    s->has_new_tags = false;
    /* A monitored item does not follow its address to a node that a download has created again. */
    for (uint32_t i = 0; i < s->item_count; i++) {
        if (s->items[i] && s->items[i]->is_deleted)
            retire_item(s->items[i]);
    }
    for (struct opcua_subscription *sub = s->subscriptions; sub && opcua_is_usable(s); sub = sub->next) {
        delete_items(s, sub->id, (const void *)sub->removed_ids.data,
                     buffer_len(&sub->removed_ids) / sizeof(UA_UInt32));
        buffer_clear(&sub->removed_ids);
    }
    if (settings->alarms && s->item_count == 0) {
        s->alarms.node = opcua_standard_id(UA_NS0ID_SERVER);
        register_item(s, &s->alarms, OPCUA_ALARMS_TAG);
    }
    for (uint32_t first = 0; first < settings->tag_count && opcua_is_usable(s); first += TAGS_PER_STEP) {
        resolve_some_tags(s, first, min_u32(TAGS_PER_STEP, settings->tag_count - first));
        opcua_publish_serve(s);
    }
    monitor_waiting_items(s);
}
