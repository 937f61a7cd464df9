/*
 * driver_opcua.c - the OPC UA driver: checks its settings, and keeps one device connected.
 *
 *   connect ─┬─ a new session: limits, namespaces, types, subscriptions; every tag has a gap ─┬─► serve ─► disconnect ─┐
 *      ▲     └─ the old session: Republish what the cut has lost ────────────────────────────┘                        │
 *      └──────────────────────── at once after a connection that had lasted; otherwise offline, and pause ◄───────────┘
 */
#include <stdlib.h>

#include "bridge/devices/opcua/certificates.h"
#include "bridge/devices/opcua/session.h"
#include "bridge/devices/reconnect.h"
#include "bridge/devices/siemens_time.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

enum { PROBE_MS = 2000, RETRY_TAGS_MS = 10000 };

/* ---- settings ---- */

static bool refuse_key(const char **key, const char *name, struct buffer *why, const char *problem)
{
    *key = name;
    buffer_printf(why, "%s", problem);
    return false;
}

static bool check_files(const struct device_settings *s, const char **key, struct buffer *why)
{
    struct opcua_identity id = { 0 };
    bool                  is_loaded = !s->certfile || opcua_identity_load(&id, s, NULL, why);

    opcua_identity_fini(&id);
    if (!is_loaded)
        return refuse_key(key, "certfile", why, "");
    if (s->server_certfile && !opcua_certificate_file_check(s->server_certfile, why))
        return refuse_key(key, "server_certfile", why, "");
    if (s->cacertfile && !opcua_certificate_file_check(s->cacertfile, why))
        return refuse_key(key, "cacertfile", why, "");
    return true;
}

static bool check_device(const struct device_settings *s, const char **key, struct buffer *why)
{
    bool        is_unsecured = strcmp(s->security_policy, "None") == 0;
    struct view host;

    if (!s->endpoint || !opcua_endpoint_host(s->endpoint, &host))
        return refuse_key(key, "endpoint", why, "expected opc.tcp://HOST:PORT, such as \"opc.tcp://192.0.2.10:4840\"");
    if (is_unsecured != (strcmp(s->security_mode, "none") == 0))
        return refuse_key(key, "security_mode", why,
                          "security_mode = none and security_policy = None only go together");
    if (s->keyfile && !s->certfile)
        return refuse_key(key, "keyfile", why,
                          "certfile and keyfile are needed together; without both, a certificate is generated");
    if (s->password && !s->username)
        return refuse_key(key, "password", why, "a password needs a username");
    if (is_unsecured && !s->username && (s->server_certfile || s->cacertfile))
        return refuse_key(key, s->server_certfile ? "server_certfile" : "cacertfile", why,
                          "with security_policy = None the server proves nothing, so this file would not be used; "
                          "choose another policy, or remove the key");
    return siemens_check_zone(s->time_zone, key, why) && check_files(s, key, why);
}

static bool check_tag(UNUSED const struct device_settings *s, const struct tag *t, const char **key, struct buffer *why)
{
    struct buffer        storage = { 0 };
    struct opcua_node_id id;
    struct view          uri;
    enum tag_type        type;
    const char          *problem = opcua_address_parse(view_of(t->address), &storage, &id, &uri);

    buffer_fini(&storage);
    if (problem)
        return refuse_key(key, "address", why, problem);
    if (t->type && !tag_type_parse(t->type, &type))
        return refuse_key(key, "type", why, "the server tells the type, so leave it out; or one of: " TAG_TYPE_WORDS);
    if (t->blocks_ms)
        return refuse_key(key, "blocks", why, "OPC UA gives an array no sample rate, which a block needs");
    return true;
}

/* ---- requests ---- */

static bool has_fingerprint(const struct request *r, const json_t *certificate)
{
    const char *offered = json_string_value(json_object_get(certificate, "fingerprint"));

    return !*r->fingerprint || (offered && strcmp(r->fingerprint, offered) == 0);
}

static const char *trust_problem(const struct opcua_session *s, const struct request *r, const json_t *certificate)
{
    const struct device_settings *settings = s->connection.settings;

    if (settings->server_certfile || settings->cacertfile)
        return "the device's server_certfile or cacertfile decides which server is trusted; change that file, or "
               "remove the key";
    if (!certificate)
        return "the server has not offered a certificate";
    if (!has_fingerprint(r, certificate))
        return "the server offers a certificate with another fingerprint";
    return device_folder(s->device) ? NULL : "the folder for certificates cannot be created";
}

/* A server that is in use and needs no pin can still be trusted with new namespaces. */
static bool finish_trust(struct opcua_session *s, struct request *r, bool is_connected)
{
    struct view   offered = buffer_view(&s->connection.offered);
    json_t       *certificate = opcua_certificate_describe(offered, NULL);
    const char   *problem = trust_problem(s, r, certificate);
    struct buffer why = { 0 };

    if (problem && is_connected && device_has_notes(s->device) && has_fingerprint(r, certificate)) {
        problem = nullptr;
    } else if (!problem && !opcua_trust_pin(s->connection.settings, device_folder(s->device), offered, &why)) {
        buffer_append(&why, "", 1);
        problem = buffer_view(&why).p;
    }
    if (!problem) {
        char *text = json_dumps(certificate, JSON_COMPACT);

        request_set_output(r, view_of(text ? text : "{\"fingerprint\":\"\",\"subject\":\"\"}"));
        free(text);
        opcua_forget_namespaces(s);
    }
    request_finish(r, problem ? COMMAND_FAILED : COMMAND_OK, problem);
    json_decref(certificate);
    buffer_fini(&why);
    return !problem;
}

/* While the device is offline. True: a certificate was pinned. */
static bool serve_trust(void *session, struct request *r)
{
    return finish_trust(session, r, false);
}

static void serve_request(struct opcua_session *s, struct request *r)
{
    switch (r->kind) {
    case REQUEST_WRITE: opcua_serve_write(s, r); break;
    case REQUEST_READ: opcua_serve_read(s, r); break;
    case REQUEST_BROWSE: opcua_serve_browse(s, r); break;
    case REQUEST_TRUST: (void)finish_trust(s, r, true); break;
    case REQUEST_CHANGE: opcua_change_tags(s, r); break;
    }
}

static void change_tags(void *session, struct request *r)
{
    opcua_change_tags(session, r);
}

static struct request *next_request(void *session)
{
    return opcua_next_request(&((struct opcua_session *)session)->connection);
}

/* ---- the session ---- */

static void forget_session(struct opcua_session *s)
{
    opcua_publish_discard(s);
    buffer_fini(&s->inbox);
    while (s->subscriptions) {
        struct opcua_subscription *sub = s->subscriptions;

        s->subscriptions = sub->next;
        buffer_fini(&sub->unacknowledged);
        buffer_fini(&sub->removed_ids);
        free(sub);
    }
    for (uint32_t i = 0; s->tags && i < s->connection.settings->tag_count; i++)
        opcua_tag_fini(&s->tags[i]);
    free(s->tags);
    free(s->items);
    opcua_types_fini(&s->types);
    buffer_fini(&s->decoder.json);
    UA_Variant_clear(&s->namespaces);
    *s = (struct opcua_session){ .connection = s->connection, .device = s->device };
}

static bool begin_session(struct opcua_session *s, bool is_resumed)
{
    if (!is_resumed) {
        forget_session(s);
        s->tags = mem_zalloc((s->connection.settings->tag_count + 1) * sizeof(*s->tags));
        s->decoder.types = &s->types;
        s->max_publish_requests = UINT32_MAX;
        device_gap(s->device, DEVICE_ALL_TAGS);
        opcua_read_limits(s);
    }
    if (!opcua_is_usable(s) || !opcua_probe(s) || !opcua_is_usable(s))
        return false;
    device_online(s->device);
    if (is_resumed)
        opcua_publish_resume(s);
    return true;
}

static bool has_caught_up(const struct opcua_session *s)
{
    for (const struct opcua_subscription *sub = s->subscriptions; sub; sub = sub->next) {
        if (sub->is_behind || sub->has_stale_items)
            return false;
    }
    return true;
}

/* The probes notice a cut cable, keep a session without tags alive, and tell a silent subscription from a silent server. */
static void serve_session(struct opcua_session *s, bool is_catching_up)
{
    uint64_t probe_ms = clock_monotonic_ms() + PROBE_MS, retry_ms = 0, refresh_ms = 0;

    while (opcua_is_usable(s)) {
        uint64_t        now_ms = clock_monotonic_ms();
        struct request *r;

        if (now_ms >= retry_ms || s->has_new_tags) {
            opcua_subscribe(s);
            retry_ms = clock_monotonic_ms() + RETRY_TAGS_MS;
        } else if (s->alarms_need_refresh && s->alarms.subscription && now_ms >= refresh_ms) {
            opcua_refresh_alarms(s);
            refresh_ms = clock_monotonic_ms() + PROBE_MS;
        } else if (now_ms >= probe_ms) {
            /* One probe after the start of the program, the values that it has set have arrived. */
            is_catching_up |= s->has_started;
            s->has_started = false;
            if (opcua_probe(s)) {
                opcua_publish_check_silence(s);
                opcua_check_units(s);
                opcua_check_member_names(s);
            }
            probe_ms = clock_monotonic_ms() + PROBE_MS;
        } else if ((r = opcua_next_request(&s->connection))) {
            serve_request(s, r);
        } else if (buffer_len(&s->inbox) == 0) {
            opcua_wait(&s->connection, probe_ms);
        }
        opcua_publish_serve(s);
        opcua_renew_stale_items(s);
        if (is_catching_up && opcua_is_usable(s) && has_caught_up(s)) {
            device_resumed(s->device);
            is_catching_up = false;
        }
    }
}

static enum connection_end serve_connection(void *session, struct device_failure *f)
{
    struct opcua_session    *s = session;
    struct opcua_connection *c = &s->connection;
    bool                     is_resumed = false, has_lasted = false, is_silent;

    if (opcua_connect(c, &is_resumed) && begin_session(s, is_resumed)) {
        uint64_t online_ms = clock_monotonic_ms();

        serve_session(s, is_resumed);
        has_lasted = clock_monotonic_ms() - online_ms >= DEVICE_RETRY_MAX_MS;
    }
    is_silent = c->is_broken && !c->failure.was_closed;
    /* A session that has to end is resumed for that if need be, because a controller has few of them. */
    opcua_disconnect(c, device_is_stopping(s->device) || (s->must_end && !c->is_broken));
    *f = c->failure;
    f->keeps_values = c->has_session && !s->must_end;
    if (!has_lasted)
        return CONNECTION_FAILED;
    return is_silent ? CONNECTION_WORKED : CONNECTION_RENEWED;
}

static void run(struct device *d)
{
    static const struct reconnect_ops ops = { serve_connection, change_tags, serve_trust, next_request };
    struct opcua_session              s = { .device = d };

    opcua_connection_init(&s.connection, d);
    reconnect_run(d, &ops, &s);
    forget_session(&s);
    opcua_connection_fini(&s.connection);
}

static void init(void)
{
    opcua_publish_init();
    opcua_alarms_init();
}

const struct driver driver_opcua = {
    .name = "opcua",
    .takes_samples = true,
    .can_write = true,
    .can_browse = true,
    .can_trust = true,
    .subscribes = true,
    .needs_confirmations = true,
    .check_device = check_device,
    .check_tag = check_tag,
    .init = init,
    .run = run,
};
