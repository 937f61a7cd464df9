/* emqx_session.c - creates and takes over sessions on EMQX by MQTT, because its REST API can do neither. */
#include <signal.h>
#include <stdlib.h>

#include "broker/lib/client/mqtt_client.h"
#include "broker/lib/mqtt/property.h"
#include "broker/program/migrate/steps.h"

static bool add_subscription(struct mqtt_client *c, json_t *row)
{
    struct subscription_request wanted = { .filter = json_view_at(row, "topic"),
                                           .qos = (uint8_t)json_integer_value(json_at(row, "qos")),
                                           .no_local = json_integer_value(json_at(row, "nl")) != 0,
                                           .retain_as_published = json_integer_value(json_at(row, "rap")) != 0,
                                           .retain_handling = 2 }; /* the client has had the retained messages */

    return mqtt_client_subscribe(c, &wanted, 1, VIEW("")) && mqtt_client_await_suback(c);
}

/* An interrupted copy would lack subscriptions, and a repeated step would keep it. */
static void defer_interrupts(sigset_t *before)
{
    sigset_t signals;

    (void)sigemptyset(&signals);
    (void)sigaddset(&signals, SIGINT);
    (void)sigaddset(&signals, SIGTERM);
    (void)sigaddset(&signals, SIGHUP);
    (void)pthread_sigmask(SIG_BLOCK, &signals, before);
}

void move_open_emqx_session(struct move *m, const char *client_id, uint32_t expiry_s, const json_t *subscriptions)
{
    const char        *colon = strrchr(m->mqtt_address, ':');
    int                brackets = m->mqtt_address[0] == '[';
    struct buffer      props = { 0 };
    struct mqtt_client c;
    struct mqtt_client_options o = {
        .host = move_text(m, "%.*s", (int)(colon - m->mqtt_address) - 2 * brackets, m->mqtt_address + brackets),
        .port = (uint16_t)strtoul(colon + 1, NULL, 10),
        .tls = m->mqtt_has_tls ? &m->tls : NULL,
        .connect = { .version = MQTT_5_0,
                     .client_id = view_of(client_id),
                     .has_username = true,
                     .username = view_of(m->user),
                     .has_password = true,
                     .password = view_of(m->password) },
    };
    sigset_t mask;
    bool ok;

    if (m->failure)
        return;
    props_put_u32(&props, PROP_SESSION_EXPIRY, expiry_s);
    o.props = buffer_view(&props);
    defer_interrupts(&mask);
    ok = mqtt_client_connect(&c, &o);
    for (size_t i = 0; ok && i < json_array_size(subscriptions); i++)
        ok = add_subscription(&c, json_array_get(subscriptions, i));
    mqtt_client_close(&c, ok);
    buffer_fini(&props);
    if (!ok && subscriptions) /* a client that finds a session does not subscribe again */
        (void)move_try(m, EMQX, "DELETE", move_text(m, "/clients/%s", move_escape(m, client_id)));
    if (!ok)
        move_fail(m, "The session of %s could not be opened on EMQX: %s", client_id, c.error);
    (void)pthread_sigmask(SIG_SETMASK, &mask, NULL);
}
