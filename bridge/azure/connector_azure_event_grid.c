/*
 * connector_azure_event_grid.c - the MQTT broker of an Event Grid namespace.
 *
 * It is the MQTT connector with TLS always on, the service's limits, and Entra tokens. A token goes into CONNECT
 * as enhanced authentication, and each newer one into an AUTH packet, so a renewal needs no new connection.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/azure/entra.h"
#include "bridge/azure/mqtt_service.h"
#include "bridge/connectors/mqtt_pool.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/client/mqtt_address.h"
#include "conf/settings/features/bundles.h"

enum { PACKET_MAX = 512 * 1024, TOPIC_MAX = 256, KEEPALIVE_MAX_MS = 1160000 };

/* clang-format off */
#define EVENT_GRID_SERVER(F)                                                                                           \
    F(STRING,     server, "",             IS(.required = true), "HOST[:PORT], such as plant.westeurope-1.ts.eventgrid.azure.net. wss://HOST uses WebSocket on port 443.") \
    F(STRING,     proto_ver, "v5",        IS(.one_of = "v5 v4", .means = "4=v4 5=v5 3.1.1=v4 v3.1.1=v4 5.0=v5 v5.0=v5"), "v5 or v4. entra needs v5.")                                           \
    F(STRING,     username, "",           NULL, "With X.509: the client's authentication name.")                       \
    F(SECRET,     password, "",           NULL, "Only for a namespace with webhook authentication.")                   \
    ENTRA_ROW(F)                                                                                                       \
    F(STRING,     clientid_prefix, "",    IS(.scope = CONF_PER_NODE), "Prefix of generated client IDs, which are the session names.")        \
    F(RAW,        static_clientids, NULL, NULL, "As in the mqtt connector. With one ID per node, all actions and sources share one session.") \
    F(BOOL,       clean_start, "true",    NULL, "Unless this is written, a source keeps its session on the server, except in the legacy profile.") \
    F(DURATION_S, keepalive, "160s",      NULL, "Keep alive, from 1s to 1160s. An idle connection is pinged after half of it.") \
    F(DURATION,   connect_timeout, "10s", NULL, "Timeout of connecting.")                                              \
    F(UINT,       max_inflight, "32",     NULL, "Unacknowledged messages per connection.")                             \
    F(UINT,       max_send_rate, "0",       NULL, "Messages per second of each action. 0: no limit until the server reports its quota.") \
    F(UINT,       pool_size, "1",         NULL, "Sessions of each action. With X.509, the namespace limits the sessions per authentication name.") \
    F(RAW,        will, NULL,             NULL, "{ topic, payload, qos, retain, properties }: the will of each connection.") \
    F(BOOL,       bridge_mode, "false",   NULL, "No effect: Event Grid does not know the bridge bit.")                 \
    F(DURATION,   retry_interval, "15s",  NULL, "No effect: a message that is not acknowledged in time is sent over a new connection.") \
    PROXY_ROW(F)                                                                                                       \
    MQTT_EMQX_ROWS(F) \
    F(TLS,        ssl, NULL,              NULL, "TLS is always used. certfile and keyfile are the X.509 credential.")
/* clang-format on */
CONF_SECTION(event_grid_server, EVENT_GRID_SERVER)

struct grid_link {
    struct connector_place place;    /* as the MQTT connector gets it */
    struct mqtt_server     server;
    struct mqtt_provider   provider;
    struct tls_files       tls;
    struct entra          *entra;    /* NULL: X.509 */
    struct entra_token     token;    /* that the connections have */
    uint64_t               retry_after_ms;
    void                  *pool;     /* NULL: the connector by itself, which opens no session */
};

/* ---- settings ---- */

static struct mqtt_server as_mqtt_server(const struct connector_place *p)
{
    const struct event_grid_server *s = p->server;

    return (struct mqtt_server){ .server = s->server + (strncmp(s->server, "mqtts://", 8) == 0 ? 8 : 0),
                                 .clientid_prefix = s->clientid_prefix,
                                 .static_clientids = s->static_clientids,
                                 .proto_ver = s->proto_ver,
                                 .username = s->username,
                                 .password = s->password,
                                 .clean_start = s->clean_start,
                                 .keepalive = s->keepalive,
                                 .connect_timeout = s->connect_timeout,
                                 .max_inflight = s->max_inflight,
                                 .max_send_rate = s->max_send_rate,
                                 .pool_size = s->pool_size,
                                 .will = s->will,
                                 .proxy = s->proxy,
                                 .ssl = mqtt_service_tls(&s->ssl, mqtt_service_connector_entry(p)) };
}

/* NULL: nothing is wrong. */
static const char *find_mistake(const struct mqtt_server *s, bool has_entra)
{
    struct mqtt_address to;

    if (strchr(s->server, ' ') || !mqtt_address_parse(s->server, true, &to) || !to.has_tls)
        return "server: expected HOST[:PORT] or wss://HOST[:PORT]";
    if (strcmp(s->proto_ver, "v5") != 0 && (has_entra || strcmp(s->proto_ver, "v4") != 0))
        return "proto_ver: expected v5, or v4 without entra";
    if (s->keepalive < 1000 || s->keepalive > KEEPALIVE_MAX_MS)
        return "keepalive: Event Grid accepts 1s to 1160s";
    if (mqtt_setting_number(s->will, "qos", 0) > 1)
        return "will.qos: Event Grid has no QoS 2";
    if (has_entra && s->ssl.verify != CONF_VERIFY_PEER)
        return "ssl.verify: an Entra token is sent only to a verified server";
    if (!has_entra && !conf_client_names_certificate(&s->ssl) && !*s->password)
        return "there is no credential: set entra, or ssl.certfile and ssl.keyfile";
    return NULL;
}

/* The session would count against the limit of its authentication name until it expires. MQTT 3.1.1 cannot end it this way. */
static void end_session_of_removed_source(const struct pool *pool)
{
    struct buffer props = { 0 }, out = { 0 };

    if (!pool->names.has_default_session || pool->names.key_prefix || pool->names.is_probe ||
        !mqtt_names_are_removed(&pool->names))
        return;
    props_put_u32(&props, PROP_SESSION_EXPIRY, 0);
    for (size_t i = 0; i < pool->count; i++) {
        if (!pool->lanes[i].link || mqtt_link_limits(pool->lanes[i].link)->version != MQTT_5_0)
            continue;
        encode_disconnect(&out, MQTT_5_0, RC_SUCCESS, buffer_view(&props));
        (void)!mqtt_link_write(pool->lanes[i].link, &out);
    }
    buffer_fini(&props);
    buffer_fini(&out);
}

static void close_link(void *link)
{
    struct grid_link *l = link;

    if (l->pool) {
        end_session_of_removed_source(l->pool);
        connector_mqtt.close(l->pool);
    }
    entra_token_fini(&l->token);
    entra_free(l->entra);
    tls_files_fini(&l->tls);
    free(l);
}

static bool read_settings(struct grid_link *l, const struct connector_place *p, char *error, size_t error_size)
{
    const struct event_grid_server *s = p->server;
    const char                     *mistake;

    l->server = as_mqtt_server(p);
    l->place = *p;
    l->place.server = &l->server;
    l->provider =
        (struct mqtt_provider){ .lacks_qos2 = true, .max_packet_bytes = PACKET_MAX, .max_topic_bytes = TOPIC_MAX };
    mistake = find_mistake(&l->server, entra_is_configured(s->entra));
    if (mistake) {
        (void)snprintf(error, error_size, "%s", mistake);
        return false;
    }
    tls_files_init(&l->tls, &l->server.ssl, (struct conf *)(uintptr_t)p->conf);
    if (!entra_is_configured(s->entra))
        return true;
    l->provider.auth_method = VIEW("OAUTH2-JWT");
    l->entra = entra_new(&(struct entra_options){ .conf = p->conf,
                                                  .settings = s->entra,
                                                  .audience = ENTRA_AUDIENCE_EVENT_GRID,
                                                  .tls = &l->tls.tls,
                                                  .proxy = &p->proxy },
                         error, error_size);
    return l->entra != NULL;
}

static bool validate(const struct connector_place *p, struct buffer *why)
{
    struct grid_link *l = mem_zalloc(sizeof(*l));
    char              error[200];
    bool              ok = read_settings(l, p, error, sizeof(error));

    if (!ok)
        buffer_append_view(why, view_of(error));
    ok = ok && connector_mqtt.validate(&l->place, why);
    close_link(l);
    return ok;
}

/* ---- tokens ---- */

/* If the service refuses the token, it ends the connection with its reason, which the next read reports. */
static void reauthenticate(const struct grid_link *l)
{
    const struct pool *pool = l->pool;
    struct buffer      props = { 0 }, out = { 0 };

    props_put_view(&props, PROP_AUTH_METHOD, l->provider.auth_method);
    props_put_view(&props, PROP_AUTH_DATA, l->provider.auth_data);
    for (size_t i = 0; pool && i < pool->count; i++) {
        if (!pool->lanes[i].link)
            continue;
        encode_auth(&out, RC_RE_AUTHENTICATE, buffer_view(&props));
        (void)!mqtt_link_write(pool->lanes[i].link, &out);
    }
    buffer_fini(&props);
    buffer_fini(&out);
}

static bool keep_token_fresh(struct grid_link *l, char *error, size_t error_size)
{
    struct entra_token newest;
    bool               ok;

    if (!l->entra)
        return true;
    ok = entra_get_token(l->entra, &newest, error, error_size);
    l->retry_after_ms = ok ? 0 : newest.retry_after_ms;
    if (ok && strlen(newest.text) > UINT16_MAX) {
        (void)snprintf(error, error_size, "entra: the token is too long for MQTT");
        ok = false;
    }
    if (!ok || view_eq_str(l->provider.auth_data, newest.text)) {
        entra_token_fini(&newest);
        return ok;
    }
    entra_token_fini(&l->token);
    l->token = newest;
    l->provider.auth_data = view_of(newest.text);
    reauthenticate(l);
    return true;
}

static void note_refusal(struct grid_link *l)
{
    if (l->entra && (l->provider.refusal == RC_NOT_AUTHORIZED || l->provider.refusal == RC_BAD_USERNAME_OR_PASSWORD))
        entra_reject_token(l->entra, &l->token);
}

/* ---- the connector type ---- */

static bool check(void *link, char *error, size_t error_size)
{
    struct grid_link *l = link;

    if (!keep_token_fresh(l, error, error_size))
        return false;
    if (l->pool)
        return connector_mqtt.check(l->pool, error, error_size);
    return mqtt_service_listens(&l->server, &l->tls, error, error_size);
}

static enum status connect_link(struct grid_link *l, char *error, size_t error_size)
{
    enum status st;

    if (!l->place.parameters)
        return check(l, error, error_size) ? ST_OK : ST_IO;
    if (!keep_token_fresh(l, error, error_size))
        return ST_IO;
    st = mqtt_pool_open(&l->place, &l->provider, &l->pool, error, error_size);
    note_refusal(l);
    if (st != ST_OK && !l->entra && l->provider.refusal == RC_QUOTA_EXCEEDED)
        (void)snprintf(error + strlen(error), error_size - strlen(error),
                       "; another session of this authentication name may exist: wait for its expiry, or allow more");
    return st;
}

static enum status open_link(const struct connector_place *p, void **out, char *error, size_t error_size)
{
    const struct event_grid_server *s = p->server;
    struct grid_link               *l = mem_zalloc(sizeof(*l));
    enum status                     st;

    if (!read_settings(l, p, error, error_size))
        st = ST_INVALID;
    else if (p->is_dry_run)
        st = mqtt_service_check_tls_files(p, &s->ssl, error, error_size) ? ST_IO : ST_INVALID;
    else
        st = connect_link(l, error, error_size);
    if (st == ST_OK)
        *out = l;
    else
        close_link(l);
    return st;
}

static bool is_ready(const void *link)
{
    const struct grid_link *l = link;

    return !l->pool || mqtt_pool_is_ready(l->pool);
}

static bool send_batch(void *link, struct batch *d)
{
    struct grid_link *l = link;

    if (keep_token_fresh(l, d->error, sizeof(d->error)))
        return mqtt_pool_send(l->pool, d);
    d->wait_ms = l->retry_after_ms;
    d->reconnect = true;
    return false;
}

static bool confirm_records(void *link, char *error, size_t error_size)
{
    struct grid_link *l = link;

    return connector_mqtt.confirm(l->pool, error, error_size);
}

static bool receive(void *link, struct inflow *to, char *error, size_t error_size)
{
    struct grid_link *l = link;

    return keep_token_fresh(l, error, error_size) && mqtt_pool_receive(l->pool, to, error, error_size);
}

static bool is_shared(const void *link)
{
    const struct grid_link *l = link;

    return connector_mqtt.is_shared(l->pool);
}

static bool stand_by(void *link, uint64_t until_ms, char *error, size_t error_size)
{
    struct grid_link *l = link;

    return keep_token_fresh(l, error, error_size) && mqtt_pool_stand_by(l->pool, until_ms, error, error_size);
}

const struct connector_type connector_azure_event_grid = {
    .name = "azure_event_grid",
    .title = "Azure Event Grid (MQTT)",
    .server = event_grid_server_schema,
    .action = mqtt_action_schema,
    .source = mqtt_source_schema,
    .inflight = 100,
    .validate = validate,
    .open = open_link,
    .close = close_link,
    .is_ready = is_ready,
    .check = check,
    .send = send_batch,
    .confirm = confirm_records,
    .receive = receive,
    .is_shared = is_shared,
    .stand_by = stand_by,
};
