/* intake.c - see intake.h. */
#include "bridge/devices/service/intake.h"

#include <pthread.h>
#include <stdlib.h>

#include "auth/authorize.h"
#include "bridge/devices/service/commands.h"
#include "bridge/devices/service/gateway.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/routing/publish.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/property.h"
#include "broker/lib/mqtt/topic.h"

#define COMMAND_LEVEL "/cmd"

static struct {
    pthread_rwlock_t lock;
    json_t          *device_topics GUARDED_BY(lock); /* topic: {"name", "writers": {sender: true}} */
    json_t          *source_filters GUARDED_BY(lock);
    atomic_bool      has_sources;
    bool             is_watching;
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
    json_t *topics = service.count ? json_object() : NULL, *filters = service.count ? json_array() : NULL;

    for (size_t i = 0; i < service.count; i++) {
        const struct device_settings *s = service.devices[i]->settings;

        (void)json_object_set_new(topics, s->topic, route_of(service.devices[i]));
        if (s->source_topic)
            (void)json_array_append_new(filters, json_string_nocheck(s->source_topic));
    }
    (void)pthread_rwlock_wrlock(&routes.lock);
    json_decref(routes.device_topics);
    json_decref(routes.source_filters);
    routes.device_topics = topics;
    routes.source_filters = filters;
    (void)pthread_rwlock_unlock(&routes.lock);
    atomic_store(&routes.has_sources, json_array_size(filters) > 0);
    if (routes.is_watching != (service.count > 0))
        hook_watch_message_routed(service.count > 0);
    routes.is_watching = service.count > 0;
    publish_set_interceptor(service.count > 0 ? intercept_denied : NULL);
    service.observer.devices_changed();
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

void intake_free(struct intake *in)
{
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
    return in->is_verified && in->is_link == view_starts_with(view_of(in->sender), VIEW("link:"));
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
    if (service.is_stopped || (in->is_command && !name))
        intake_free(in);
    else if (in->is_command)
        commands_receive(in);
    else
        gateways_receive(in);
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
        buffer_printf(&name, "link:%s", r->link);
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
    if (is_a_command)
        name_sender(in, r);
    return in;
}

static void post_intake(struct worker *w, struct publish_request *r, struct intake *in)
{
    in->_hold = delay_acknowledgement(w, r);
    if (in->is_command)
        in->response_topic = response_topic_of(w, r, in->message);
    (void)atomic_fetch_add(&service_worker()->backlog, 1);
    mailbox_post(&service_worker()->mailbox, &in->letter);
}

static bool is_denied(const struct intake *in)
{
    const json_t *writers;
    bool          denied;

    (void)pthread_rwlock_rdlock(&routes.lock);
    writers = json_object_get(route_of_command(message_topic(in->message)), "writers");
    denied = writers && !(intake_has_proved_sender(in) && json_object_get(writers, in->sender));
    (void)pthread_rwlock_unlock(&routes.lock);
    return denied;
}

/* A repeated QoS 2 command is not routed again. If it is denied, its first copy has been answered. Otherwise that copy's
 * id may not be on disk yet, and the node that has it may fail. */
static bool intercept_denied(struct worker *w, struct publish_request *r, struct message *m)
{
    struct intake *in;
    bool           denied;

    if (!is_for_service(r, m) || !is_command(message_topic(m)))
        return service.observer.intercept(w, r, m);
    in = new_intake(w, r, m, true);
    in->is_withheld = denied = is_denied(in);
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
    in->is_withheld = is_denied(in);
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

void intake_add_hook(void)
{
    hook_add_message_routed(on_routed);
}
