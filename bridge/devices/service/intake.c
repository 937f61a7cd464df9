/* intake.c - see intake.h. */
#include "bridge/devices/service/intake.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "auth/authorize.h"
#include "bridge/devices/service/commands.h"
#include "bridge/devices/service/gateway.h"
#include "bridge/devices/service/triggers.h"
#include "bridge/devices/writer_name.h"
#include "broker/core/broker.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/routing/publish.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/property.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/store/node_state.h"
#include "cluster/membership/membership.h"
#include "cluster/tables/tables.h"

#define COMMAND_LEVEL "/cmd"

static struct {
    pthread_rwlock_t lock;
    json_t          *device_topics GUARDED_BY(lock); /* topic: {"name", "writers": {sender: true}} */
    json_t          *source_filters GUARDED_BY(lock);
    atomic_bool      has_sources;
    bool             is_watching, is_sharing; /* the latter: own_row is being stored, or is too large */
    char            *own_row;                 /* NULL: this node has no devices */
    json_t          *other_rows;              /* as strings; the first that has a topic counts */
} routes = { .lock = PTHREAD_RWLOCK_INITIALIZER };

static bool intercept_denied(struct worker *w, struct publish_request *r, struct message *m);

static json_t *route_of(const struct live_device *d)
{
    json_t *writers = json_object();

    for (size_t i = 0; i < d->settings->writers.count && !d->is_outdated; i++)
        (void)json_object_set_new_nocheck(writers, d->settings->writers.items[i], json_true());
    return json_pack("{s:s, s:o}", "name", d->settings->name, "writers", writers);
}

void intake_follow_devices(void)
{
    bool    has_any = !service.is_stopped && service.count + json_array_size(routes.other_rows) > 0;
    json_t *topics = has_any ? json_object() : NULL, *filters = has_any ? json_array() : NULL;

    for (size_t i = 0; i < service.count; i++) {
        const struct device_settings *s = service.devices[i]->settings;

        (void)json_object_set_new(topics, s->topic, route_of(service.devices[i]));
        if (s->source_topic)
            (void)json_array_append_new(filters, json_string_nocheck(s->source_topic));
    }
    free(routes.own_row);
    routes.own_row = service.count > 0 ? json_dumps(topics, JSON_COMPACT) : NULL;
    routes.is_sharing = false;
    for (size_t i = 0; i < json_array_size(routes.other_rows); i++)
        (void)json_object_update_missing_new(
            topics, json_loads(json_string_value(json_array_get(routes.other_rows, i)), 0, NULL));
    (void)pthread_rwlock_wrlock(&routes.lock);
    json_decref(routes.device_topics);
    json_decref(routes.source_filters);
    routes.device_topics = topics;
    routes.source_filters = filters;
    (void)pthread_rwlock_unlock(&routes.lock);
    atomic_store(&routes.has_sources, json_array_size(filters) > 0);
    if (routes.is_watching != has_any)
        hook_watch_message_routed(has_any);
    routes.is_watching = has_any;
    publish_set_interceptor(has_any ? intercept_denied : NULL);
    service.observer.devices_changed();
}

static void on_shared(UNUSED void *arg, enum status st, UNUSED void *worker)
{
    routes.is_sharing = st == ST_LIMIT;
}

/* The row of a node that is down may be outdated, so it comes last. A removed node stays in the list of members. */
static void exchange_row(void *tables, const struct member_node *node)
{
    struct view   own = view_of(routes.own_row ? routes.own_row : "");
    struct buffer key = { 0 }, row = { 0 };

    if (node->leaves && !node->up)
        return;
    buffer_printf(&key, ".routes/%s", node->name);
    if (tables_get(tables, TABLES_DEVICE_STATES, buffer_view(&key), &row) && buffer_len(&row) > 0 && !node->is_self)
        (void)json_array_insert_new(routes.other_rows, node->up ? 0 : json_array_size(routes.other_rows),
                                    json_stringn_nocheck(buffer_view(&row).p, buffer_len(&row)));
    if (node->is_self && !routes.is_sharing && !view_eq(buffer_view(&row), own)) {
        routes.is_sharing = true;
        tables_put(tables, TABLES_DEVICE_STATES, buffer_view(&key), own, &service_worker()->mailbox, on_shared, NULL);
    }
    buffer_fini(&key);
    buffer_fini(&row);
}

bool intake_exchange_routes(void)
{
    json_t *before = routes.other_rows;

    routes.other_rows = json_array();
    membership_each(service.broker->state->membership, exchange_row, service.broker->state->tables);
    if (!json_equal(before, routes.other_rows))
        intake_follow_devices();
    json_decref(before);
    return routes.is_watching;
}

/* ---- on the service's worker ---- */

static void leave_stored(UNUSED struct worker *w, void *hold)
{
    hold_leave(hold, true);
}

static void leave_unstored(UNUSED struct worker *w, void *hold)
{
    hold_leave(hold, false);
}

void intake_release(struct intake *in, bool stored)
{
    if (in->_hold)
        worker_call(in->_from, stored ? leave_stored : leave_unstored, in->_hold);
    in->_hold = NULL;
}

static void free_unposted(struct intake *in)
{
    message_unref(in->message);
    free(in->device);
    free(in->proof);
    free(in->sender);
    free(in->client_id);
    free(in->peer_host);
    free(in->response_topic);
    free(in);
}

void intake_give_answer(struct answer_receiver *receiver, json_t *answer)
{
    if (receiver->answered)
        receiver->answered(receiver->arg, answer);
    receiver->answered = NULL;
    json_decref(answer);
}

void intake_give_unknown(struct answer_receiver *receiver, const char *reason)
{
    if (receiver->answered)
        intake_give_answer(receiver, json_pack("{s:s, s:s}", "result", "unknown", "reason", reason));
}

void intake_free(struct intake *in)
{
    intake_give_unknown(&in->receiver, "the broker is stopping, or the device has been removed");
    intake_release(in, !service.is_stopped);
    free_unposted(in);
}

static struct view find_property(const struct message *m, enum property_id id)
{
    struct view     rest = message_props(m);
    struct property p;

    while (props_next(&rest, &p)) {
        if (p.id == id)
            return p.value;
    }
    return VIEW_NONE;
}

struct view intake_correlation_data(const struct intake *in)
{
    return find_property(in->message, PROP_CORRELATION_DATA);
}

struct view intake_device_topic(const struct intake *in)
{
    struct view topic = message_topic(in->message);

    return (struct view){ topic.p, topic.len - strlen(COMMAND_LEVEL) };
}

bool intake_has_proved_sender(const struct intake *in)
{
    return in->is_verified && in->is_link == view_starts_with(view_of(in->sender), VIEW(WRITER_LINK)) &&
           !(in->client_id && writer_interface(view_of(in->sender)));
}

void intake_copy_proved_sender(const struct intake *in, char *name, size_t size)
{
    (void)snprintf(name, size, "%s", intake_has_proved_sender(in) && strlen(in->sender) < size ? in->sender : "");
}

/* With the lock held, or on the service's worker. NULL: it is no device's topic for commands. */
static const json_t *route_of_command(struct view topic)
{
    return json_object_getn(routes.device_topics, topic.p, topic.len - strlen(COMMAND_LEVEL));
}

static const char *device_of_command(struct view topic)
{
    return json_string_value(json_object_get(route_of_command(topic), "name"));
}

static void open_intake(struct letter *l, void *worker)
{
    struct intake *in = CONTAINER_OF(l, struct intake, letter);
    const char    *name = in->is_command ? device_of_command(message_topic(in->message)) : NULL;

    (void)atomic_fetch_sub(&((struct worker *)worker)->backlog, 1);
    in->device = name ? mem_strdup(name) : NULL;
    if (service.is_stopped || (in->is_command && !name)) {
        intake_free(in);
    } else if (in->is_command) {
        commands_receive(in);
    } else {
        triggers_set_gateway_message(in);
        gateways_receive(in);
        triggers_set_gateway_message(NULL);
    }
}

/* ---- on the worker that routes the message ---- */

static bool is_command(struct view topic)
{
    size_t len = strlen(COMMAND_LEVEL);
    bool   found;

    if (topic.len <= len || memcmp(topic.p + topic.len - len, COMMAND_LEVEL, len) != 0)
        return false;
    (void)pthread_rwlock_rdlock(&routes.lock);
    found = device_of_command(topic) != NULL;
    (void)pthread_rwlock_unlock(&routes.lock);
    return found;
}

static bool is_from_gateway(struct view topic)
{
    bool found = false;

    if (!atomic_load_explicit(&routes.has_sources, memory_order_relaxed))
        return false;
    (void)pthread_rwlock_rdlock(&routes.lock);
    for (size_t i = 0; i < json_array_size(routes.source_filters) && !found; i++)
        found = topic_matches(view_of(json_string_value(json_array_get(routes.source_filters, i))), topic);
    (void)pthread_rwlock_unlock(&routes.lock);
    return found;
}

/* The broker publishes the answer, so it must not reach a topic that the sender has nothing to do with. */
static bool may_use_topic(const struct worker *w, const struct client_info *client, struct view topic)
{
    struct auth_access access = { .action = AUTH_SUBSCRIBE, .topic = topic, .now_ms = w->now_ms };

    if (auth_review_locally(client, &access) != REVIEW_DENIED)
        return true;
    access.action = AUTH_PUBLISH;
    return auth_review_locally(client, &access) != REVIEW_DENIED;
}

static char *response_topic_of(struct worker *w, const struct publish_request *r, const struct message *m)
{
    struct view topic = find_property(m, PROP_RESPONSE_TOPIC);

    if (!r || topic.len == 0 || *topic.p == '$' || !topic_name_valid(topic))
        return NULL;
    if (r->origin == ORIGIN_CLIENT && r->client && !may_use_topic(w, r->client, topic))
        return NULL;
    return mem_strndup(publish_mounted(w, r->mountpoint, topic));
}

static void name_sender(struct intake *in, const struct publish_request *r)
{
    const struct client_info *client = r && r->origin == ORIGIN_CLIENT ? r->client : NULL;
    struct buffer             name = { 0 };
    char                      host[64];

    if (client) {
        buffer_append_view(&name, client_info_shown_name(client));
        in->is_verified = client->proved.username != PROOF_NONE;
        in->proof = mem_strdup(proof_name(client->proved.username));
        in->client_id = mem_strndup(client->client_id);
        in->peer_host = mem_strndup((struct view){ host, client_info_peer_host(client, host, sizeof(host)) });
    } else if (r && r->link) {
        buffer_printf(&name, WRITER_LINK "%s", r->link);
        in->is_verified = in->is_link = true;
    } else {
        buffer_printf(&name, "(%s)",
                      !r                         ? "delayed"
                      : r->origin == ORIGIN_REST ? "rest"
                      : r->origin == ORIGIN_RULE ? "rule"
                                                 : "broker");
    }
    if (r && r->is_altered) {
        buffer_clear(&name);
        buffer_printf(&name, "(altered)");
        in->is_altered = true;
        in->is_verified = false;
        free(in->proof);
        in->proof = NULL;
    }
    in->sender = mem_strndup(buffer_view(&name));
    buffer_fini(&name);
}

void intake_copy_proved_publisher(const struct publish_request *r, char *name, size_t size)
{
    struct intake *in = mem_zalloc(sizeof(*in));

    name_sender(in, r);
    intake_copy_proved_sender(in, name, size);
    free_unposted(in);
}

/* A client's acknowledgement waits for r->hold. A link or a source has a hold open. */
static struct hold *delay_acknowledgement(struct worker *w, struct publish_request *r)
{
    struct hold *h;

    if (!r || w->holding || !(r->packet_id || r->will))
        return hold_join(w);
    hold_resume(w, r->hold);
    h = hold_join(w);
    r->hold = hold_close(w);
    return h;
}

static bool is_for_service(const struct publish_request *r, const struct message *m)
{
    bool is_deletion = m->flags & MESSAGE_RETAIN && m->payload_len == 0;

    return !is_deletion && !(r && (r->origin == ORIGIN_DEVICE || r->imported));
}

static struct intake *new_intake(struct worker *w, const struct publish_request *r, struct message *m,
                                 bool is_a_command)
{
    struct intake *in = mem_zalloc(sizeof(*in));

    in->letter.open = open_intake;
    in->message = message_ref(m);
    in->is_command = is_a_command;
    in->_from = w;
    name_sender(in, r);
    return in;
}

static void post_intake(struct worker *w, struct publish_request *r, struct intake *in)
{
    /* QoS 2 commands. A resumed session has no receipts in memory, and the log has none of a denied command. */
    static _Atomic uint64_t recent[4096];

    if (in->is_command && r && r->client_qos == 2 && in->client_id) {
        uint64_t digest = hash_view(view_of(in->client_id)) + hash_view(message_topic(in->message)) +
                          hash_view(message_payload(in->message)) + r->packet_id;

        in->is_resent |= atomic_exchange(&recent[digest % ARRAY_LEN(recent)], digest) == digest && r->dup;
    }
    in->_hold = w ? delay_acknowledgement(w, r) : NULL;
    if (in->is_command)
        in->response_topic = response_topic_of(w, r, in->message);
    (void)atomic_fetch_add(&service_worker()->backlog, 1);
    mailbox_post(&service_worker()->mailbox, &in->letter);
}

bool intake_is_denied(const struct intake *in)
{
    const json_t *writers;
    bool          denied;

    (void)pthread_rwlock_rdlock(&routes.lock);
    writers = json_object_get(route_of_command(message_topic(in->message)), "writers");
    denied = writers && !(intake_has_proved_sender(in) && json_object_get(writers, in->sender));
    (void)pthread_rwlock_unlock(&routes.lock);
    return denied || in->is_withheld;
}

/* A repeated QoS 2 command is not routed again. If it is denied, its first copy gets the answer. Otherwise that copy's
 * id may not be on disk yet, and the node that has it may fail. */
static bool intercept_denied(struct worker *w, struct publish_request *r, struct message *m)
{
    struct intake *in;
    bool           denied;

    if (!is_for_service(r, m) || !is_command(message_topic(m)))
        return service.observer.intercept(w, r, m);
    if (r)
        r->is_command = true;
    in = new_intake(w, r, m, true);
    in->is_withheld = denied = intake_is_denied(in);
    in->is_resent = r && r->again;
    if (denied != in->is_resent)
        post_intake(w, r, in);
    else
        free_unposted(in);
    return denied;
}

/* This hook costs nothing while there are no devices. route() reads r->hold and r->matched after it. */
static void on_routed(struct worker *w, const struct publish_request *request, struct message *m)
{
    struct publish_request *r = (struct publish_request *)(uintptr_t)request;
    bool                    is_a_command;

    if (!is_for_service(r, m))
        return;
    is_a_command = is_command(message_topic(m));
    if (!is_a_command && !is_from_gateway(message_topic(m)))
        return;
    publish_count_receiver(r);
    post_intake(w, r, new_intake(w, r, m, is_a_command));
}

static struct intake *new_carried_command(struct worker *w, const struct publish_request *r, struct view device_topic,
                                          struct view json)
{
    struct buffer   topic = { 0 };
    struct message *m;
    struct intake  *in;

    buffer_printf(&topic, "%.*s" COMMAND_LEVEL, VIEW_ARG(device_topic));
    m = message_new(&(struct message_parts){ .topic = buffer_view(&topic), .payload = json, .now_ms = w->now_ms });
    in = new_intake(w, r, m, true);
    in->is_withheld = intake_is_denied(in);
    message_unref(m);
    buffer_fini(&topic);
    return in;
}

bool intake_denies(struct worker *w, const struct publish_request *r, struct view device_topic)
{
    struct intake *in = new_carried_command(w, r, device_topic, VIEW(""));
    bool           denied = in->is_withheld;

    free_unposted(in);
    return denied;
}

bool intake_submit_command(struct worker *w, struct publish_request *r, struct view device_topic, struct view json)
{
    struct intake *in = new_carried_command(w, r, device_topic, json);
    bool           denied = in->is_withheld;

    post_intake(w, r, in);
    return !denied;
}

bool intake_submit_for_writer(const struct writer_command *command, struct answer_receiver receiver)
{
    struct buffer  topic = { 0 };
    const char    *device_topic, *publisher = command->publisher;
    json_t        *route;
    struct intake *in;
    bool           names_publisher = !publisher;

    (void)pthread_rwlock_rdlock(&routes.lock);
    json_object_foreach(routes.device_topics, device_topic, route) {
        if (strcmp(json_text_at(route, "name"), command->device) != 0)
            continue;
        buffer_printf(&topic, "%s" COMMAND_LEVEL, device_topic);
        names_publisher |= publisher && *publisher && json_object_get(json_object_get(route, "writers"), publisher);
        break;
    }
    (void)pthread_rwlock_unlock(&routes.lock);
    if (buffer_len(&topic) == 0)
        return false;
    in = mem_alloc(sizeof(*in));
    *in =
        (struct intake){ .letter.open = open_intake,
                         .message = message_new(&(struct message_parts){
                             .topic = buffer_view(&topic), .payload = command->json, .now_ms = clock_monotonic_ms() }),
                         .is_command = true,
                         .is_verified = true,
                         .is_withheld = !names_publisher,
                         .sender = mem_strdup(command->writer),
                         .peer_host = command->peer_host ? mem_strdup(command->peer_host) : NULL,
                         .receiver = receiver,
                         ._from = this_worker };
    post_intake(this_worker, NULL, in);
    buffer_fini(&topic);
    return true;
}

void intake_add_hook(void)
{
    hook_add_message_routed(on_routed);
}
