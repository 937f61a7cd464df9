/* channel.c - both ends of channel.h: on the session's worker, and on the fleet thread. */
#include "bridge/fleet/channel.h"

#include <stdlib.h>

#include "bridge/federation/connection/session.h"
#include "bridge/fleet/service.h"
#include "broker/core/broker.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

enum { WAITING_MAX = 1 * MIB }; /* of one peer's messages; a correct peer waits for answers long before */

struct channel_event {
    struct fleet_task       task;
    struct fleet_connection connection;
    size_t                  len;
    char                    bytes[];
};

static struct fleet_connection *connections; /* the fleet thread's */

/* ---- on the fleet thread ---- */

struct fleet_connection *fleet_connections(void)
{
    return connections;
}

static struct fleet_connection **find_connection(uint64_t id)
{
    struct fleet_connection **at = &connections;

    while (*at && (*at)->id != id)
        at = &(*at)->next;
    return at;
}

static void on_connected(struct fleet_task *t)
{
    struct fleet_connection *c = mem_alloc(sizeof(*c));

    *c = CONTAINER_OF(t, struct channel_event, task)->connection;
    c->next = connections;
    connections = c;
    c->role->connected(c);
}

static void on_message(struct fleet_task *t)
{
    struct channel_event    *e = CONTAINER_OF(t, struct channel_event, task);
    struct fleet_connection *c = *find_connection(e->connection.id);
    struct fleet_message     m;

    (void)atomic_fetch_sub(&e->connection.peer->control_bytes, sizeof(*e) + e->len);
    if (!c || !fleet_message_get((struct view){ e->bytes, e->len }, &m))
        return;
    c->role->received(c, &m);
    json_decref(m.head);
}

static void remove_connection(struct fleet_connection **at)
{
    struct fleet_connection *c = *at;

    if (!c)
        return;
    *at = c->next;
    c->role->lost(c);
    free(c);
}

static void on_lost(struct fleet_task *t)
{
    remove_connection(find_connection(CONTAINER_OF(t, struct channel_event, task)->connection.id));
}

void fleet_connections_close(void)
{
    while (connections)
        remove_connection(&connections);
}

/* ---- on the worker ---- */

static const struct fleet_role *role_of(const struct fed_session *s)
{
    if (s->policy->shares_fleet)
        return &fleet_standby_role;
    return s->peer->role == FED_SITE ? &fleet_cloud_role : &fleet_gateway_role;
}

static void post_event(struct fed_session *s, void (*run)(struct fleet_task *t), struct view bytes)
{
    struct channel_event *e = mem_alloc(sizeof(*e) + bytes.len);

    *e = (struct channel_event){ .task.run = run,
                                 .connection = { .peer = s->peer,
                                                 .role = role_of(s),
                                                 .id = s->control.id,
                                                 .heartbeat_ms = s->link.heartbeat_ms,
                                                 .login = s->control.login },
                                 .len = bytes.len };
    memcpy(e->bytes, bytes.p, bytes.len);
    fleet_post(&e->task);
}

bool fleet_channel_is_offered(const struct fed_session *s)
{
    return s->policy->shares_fleet || s->peer->role == FED_SITE || s->policy->is_managed;
}

/* A trial must also see a connection to a cloud that has no fleet management, so the managed link is always announced. */
void fleet_channel_start(struct fed_session *s)
{
    static atomic_ullong last_id;

    if (s->peer->role == FED_SITE ? !fed_link_can(&s->link, FED_CAN_CONTROL) : !fleet_channel_is_offered(s))
        return;
    s->control.id = atomic_fetch_add(&last_id, 1) + 1;
    post_event(s, on_connected, VIEW(""));
}

void fleet_channel_received(struct fed_session *s, struct view message)
{
    size_t bytes = sizeof(struct channel_event) + message.len;

    if (message.len > FLEET_MESSAGE_MAX || atomic_load(&s->peer->control_bytes) > WAITING_MAX) {
        fed_link_fail(&s->link, "too many or too large CONTROL frames");
        return;
    }
    (void)atomic_fetch_add(&s->peer->control_bytes, bytes);
    post_event(s, on_message, message);
}

void fleet_channel_run(struct fed_session *s)
{
    struct fleet_channel *c = &s->control;

    if (UNLIKELY(c->login.generation && clock_unix_ms() >= c->login.expires_ms))
        fed_link_close(&s->link, "the site's certificate has expired");
    if (LIKELY(buffer_len(&c->bulk) == 0) || !fed_link_has_spare_capacity(&s->link))
        return;
    fed_link_send(&s->link, &(struct fed_frame){ .type = FED_CONTROL, .bytes = buffer_view(&c->bulk) });
    buffer_clear(&c->bulk);
    buffer_release_if_empty(&c->bulk);
}

void fleet_channel_end(struct fed_session *s)
{
    if (s->control.id)
        post_event(s, on_lost, VIEW(""));
    s->control.id = 0;
}

/* ---- from any thread to the worker ---- */

struct outgoing {
    struct fed_peer *peer;
    uint64_t         id;
    bool             is_bulk;
    struct buffer    bytes;
};

static void send_on_worker(struct worker *w, void *arg)
{
    struct outgoing    *o = arg;
    struct fed_session *s = !w->stopping && atomic_load(&o->peer->worker) == w ? o->peer->session : NULL;

    if (s && s->control.id == o->id && fed_link_can(&s->link, FED_CAN_CONTROL)) {
        fed_session_touch(s);
        if (o->is_bulk) {
            buffer_clear(&s->control.bulk);
            buffer_append_view(&s->control.bulk, buffer_view(&o->bytes));
        } else {
            fed_link_send(&s->link, &(struct fed_frame){ .type = FED_CONTROL, .bytes = buffer_view(&o->bytes) });
        }
    }
    buffer_fini(&o->bytes);
    free(o);
}

static void send_message(struct outgoing message, json_t *head, struct view data)
{
    struct worker   *w = atomic_load(&message.peer->worker);
    struct outgoing *o;

    if (!w) {
        json_decref(head);
        return;
    }
    o = mem_alloc(sizeof(*o));
    *o = message;
    fleet_message_put(&o->bytes, head, data);
    worker_call(w, send_on_worker, o);
}

void fleet_send(struct fed_peer *p, uint64_t id, json_t *head, struct view data)
{
    send_message((struct outgoing){ .peer = p, .id = id }, head, data);
}

void fleet_send_bulk(struct fed_peer *p, uint64_t id, json_t *head, struct view data)
{
    send_message((struct outgoing){ .peer = p, .id = id, .is_bulk = true }, head, data);
}
