/* connection.c - a secure channel to a server with an activated session. */
#include "bridge/devices/opcua/connection.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <open62541/util.h>
#include <poll.h>
#include <stdlib.h>

#include "bridge/devices/opcua/endpoints.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

enum { CONNECTING_SLICE_MS = 100, CLOSE_SESSION_MS = 1000 };

const char *opcua_status_name(UA_StatusCode status)
{
    static _Thread_local char number[12];
    const char               *name = UA_StatusCode_name(status & 0xffff0000u);

    if (*name && !strchr(name, ' '))
        return name;
    (void)snprintf(number, sizeof(number), "0x%08X", status & 0xffff0000u);
    return number;
}

bool opcua_endpoint_host(const char *endpoint, struct view *host)
{
    UA_String url = ua_of_view(view_of(endpoint)), name = UA_STRING_NULL, path = UA_STRING_NULL;
    UA_UInt16 port = 4840;

    if (!view_starts_with(view_of(endpoint), VIEW("opc.tcp://")) || strpbrk(endpoint, " \t@") ||
        UA_parseEndpointUrl(&url, &name, &port, &path) != UA_STATUSCODE_GOOD || name.length == 0 || port == 0)
        return false;
    *host = view_of_ua(name);
    return true;
}

void opcua_connection_init(struct opcua_connection *c, struct device *d)
{
    *c = (struct opcua_connection){ .device = d, .settings = device_settings(d), .is_broken = true, ._fd = -1 };
}

void opcua_connection_fini(struct opcua_connection *c)
{
    assert(!c->_client);
    UA_NodeId_clear(&c->_token);
    UA_ByteString_clear(&c->_nonce);
    buffer_fini(&c->offered);
    buffer_fini(&c->_requests);
}

/* ---- failures ---- */

static bool is_transport_failure(UA_StatusCode status)
{
    switch (status) {
    case UA_STATUSCODE_BADCONNECTIONCLOSED:
    case UA_STATUSCODE_BADCONNECTIONREJECTED:
    case UA_STATUSCODE_BADDISCONNECT:
    case UA_STATUSCODE_BADNOTCONNECTED:
    case UA_STATUSCODE_BADSECURECHANNELCLOSED:
    case UA_STATUSCODE_BADSECURECHANNELIDINVALID:
    case UA_STATUSCODE_BADSERVERHALTED:
    case UA_STATUSCODE_BADSERVERNOTCONNECTED:
    case UA_STATUSCODE_BADSHUTDOWN:
        return true;
    default:
        return false;
    }
}

static bool is_session_failure(UA_StatusCode status)
{
    return status == UA_STATUSCODE_BADSESSIONIDINVALID || status == UA_STATUSCODE_BADSESSIONCLOSED ||
           status == UA_STATUSCODE_BADSESSIONNOTACTIVATED;
}

static void break_connection(struct opcua_connection *c, UA_StatusCode status)
{
    const char *endpoint = c->settings->endpoint;

    if (c->is_broken)
        return;
    c->is_broken = true;
    c->has_session &= !is_session_failure(status);
    if (is_session_failure(status))
        (void)device_fail(&c->failure, "session_lost", "%s has ended the session (%s)", endpoint,
                          opcua_status_name(status));
    else if (status == UA_STATUSCODE_BADTIMEOUT)
        (void)device_fail(&c->failure, "no_answer", "%s has not answered for %u ms", endpoint, c->settings->timeout_ms);
    else if (c->_fd < 0)
        (void)device_fail(&c->failure, "no_answer",
                          "%s cannot be reached: the name is unknown, or the connection is refused", endpoint);
    else if (is_transport_failure(status))
        (void)device_fail(&c->failure, "no_answer", "the connection to %s was closed", endpoint);
    else
        (void)device_fail(&c->failure, "protocol_error", "the connection to %s failed with %s", endpoint,
                          opcua_status_name(status));
    c->failure.was_closed = status != UA_STATUSCODE_BADTIMEOUT;
}

void opcua_check_result(struct opcua_connection *c, UA_StatusCode result)
{
    if (is_transport_failure(result) || is_session_failure(result))
        break_connection(c, result);
}

/* ---- waiting ---- */

static void on_socket(UA_ConnectionManager *manager, uintptr_t id, void *client, void **context,
                      UA_ConnectionState state, const UA_KeyValueMap *parameters, UA_ByteString received)
{
    struct opcua_connection *c = UA_Client_getContext(client);

    if (state == UA_CONNECTIONSTATE_ESTABLISHED) {
        c->heard_ms = clock_monotonic_ms();
        if (c->_fd < 0) {
            /* The library's send() waits for room without a limit. */
            unsigned limit_ms = (unsigned)min_u64((uint64_t)c->settings->timeout_ms * 2, INT32_MAX);

            c->_fd = (int)id;
            (void)setsockopt(c->_fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &limit_ms, sizeof(limit_ms));
        }
    }
    c->_on_socket(manager, id, client, context, state, parameters, received);
}

/* The library's event loop cannot wait for other descriptors, so the driver learns the socket and does the waiting. */
static UA_StatusCode open_socket(UA_ConnectionManager *manager, const UA_KeyValueMap *parameters, void *client,
                                 void *context, UA_ConnectionManager_connectionCallback callback)
{
    struct opcua_connection *c = UA_Client_getContext(client);

    c->_on_socket = callback;
    return c->_open_socket(manager, parameters, client, context, on_socket);
}

static void run_library(struct opcua_connection *c, uint32_t wait_ms)
{
    UA_SecureChannelState channel;
    UA_StatusCode         status;

    errno = 0; /* after an old EAGAIN, the library would not notice the end of the stream */
    (void)UA_Client_run_iterate(c->_client, wait_ms);
    UA_Client_getState(c->_client, &channel, NULL, &status);
    c->_channel_was_open |= channel == UA_SECURECHANNELSTATE_OPEN;
    if (status != UA_STATUSCODE_GOOD)
        break_connection(c, status);
    else if (channel == UA_SECURECHANNELSTATE_CLOSED || channel == UA_SECURECHANNELSTATE_CLOSING)
        break_connection(c, UA_STATUSCODE_BADCONNECTIONCLOSED);
}

static void collect_requests(struct opcua_connection *c)
{
    for (struct request *r; (r = device_next_request(c->device));)
        buffer_append(&c->_requests, &r, sizeof(r));
}

void opcua_wait(struct opcua_connection *c, uint64_t until_ms)
{
    if (c->is_broken) {
        (void)device_wait(c->device, -1, until_ms);
    } else if (c->_fd < 0) {
        run_library(c, CONNECTING_SLICE_MS);
    } else {
        if (c->_is_closing) /* device_wait() does not wait once the device is stopping */
            (void)poll(&(struct pollfd){ .fd = c->_fd, .events = POLLIN }, 1, CONNECTING_SLICE_MS);
        else
            (void)device_wait(c->device, c->_fd, until_ms);
        run_library(c, 0);
    }
    collect_requests(c);
}

struct request *opcua_next_request(struct opcua_connection *c)
{
    struct request *r;

    if (buffer_len(&c->_requests) == 0)
        collect_requests(c);
    if (buffer_len(&c->_requests) == 0)
        return NULL;
    memcpy(&r, buffer_view(&c->_requests).p, sizeof(r));
    buffer_consume(&c->_requests, sizeof(r));
    return r;
}

/* False: the connection is broken. The time counts from the server's last bytes, so a long response on a slow line is no failure. */
static bool await(struct opcua_connection *c, bool (*is_done)(const struct opcua_connection *))
{
    uint64_t began_ms = clock_monotonic_ms();

    while (!c->is_broken && !is_done(c)) {
        uint64_t deadline_ms =
            c->_is_closing ? began_ms + CLOSE_SESSION_MS : max_u64(began_ms, c->heard_ms) + c->settings->timeout_ms;
        bool     is_late = clock_monotonic_ms() >= deadline_ms;
        uint64_t heard_ms = c->heard_ms;

        if (device_is_stopping(c->device) && !c->_is_closing)
            return false;
        opcua_wait(c, deadline_ms); /* also when it is late: this thread may have been the slow one */
        if (is_late && !is_done(c) && (c->heard_ms == heard_ms || c->_is_closing))
            break_connection(c, UA_STATUSCODE_BADTIMEOUT);
    }
    return is_done(c);
}

/* ---- services ---- */

bool opcua_send(struct opcua_connection *c, const void *request, const UA_DataType *request_type,
                const UA_DataType *response_type, UA_ClientAsyncServiceCallback callback, void *arg)
{
    UA_StatusCode status;

    if (c->is_broken)
        return false;
    status = __UA_Client_AsyncService(c->_client, request, request_type, callback, response_type, arg,
                                      c->_awaited ? &c->_awaited_id : NULL);
    if (status != UA_STATUSCODE_GOOD)
        break_connection(c, status);
    return !c->is_broken;
}

static void on_response(UNUSED UA_Client *client, void *arg, UA_UInt32 id, void *response)
{
    struct opcua_connection *c = arg;

    if (c->_awaited && id == c->_awaited_id) {
        memcpy(c->_awaited, response, c->_awaited_type->memSize);
        UA_init(response, c->_awaited_type); /* now the caller's */
        c->_awaited = NULL;
    }
}

static bool has_response(const struct opcua_connection *c)
{
    return !c->_awaited;
}

UA_StatusCode opcua_call(struct opcua_connection *c, const void *request, const UA_DataType *request_type,
                         void *response, const UA_DataType *response_type)
{
    UA_ResponseHeader *header = response;

    assert(!c->_awaited);
    UA_init(response, response_type);
    c->_awaited = response;
    c->_awaited_type = response_type;
    c->_awaited_id = 0;
    if (!opcua_send(c, request, request_type, response_type, on_response, c) || !await(c, has_response)) {
        c->_awaited = NULL;
        header->serviceResult = UA_STATUSCODE_BADNOCOMMUNICATION;
    }
    opcua_check_result(c, header->serviceResult);
    return header->serviceResult;
}

/* ---- connecting ---- */

static bool fail_to_connect(struct opcua_connection *c, const char *reason, const struct buffer *why)
{
    c->is_broken = true;
    return device_fail(&c->failure, reason, "%.*s", VIEW_ARG(buffer_view(why)));
}

/* Takes over `config`, whether it `is_complete` or not. */
static bool create_client(struct opcua_connection *c, UA_ClientConfig *config, bool is_complete)
{
    config->clientContext = c;
    c->_client = is_complete ? UA_Client_newWithConfig(config) : NULL;
    if (!c->_client) {
        UA_ClientConfig_clear(config);
        return device_fail(&c->failure, "certificate_invalid", "open62541 cannot use the client's certificate");
    }
    for (UA_EventSource *source = config->eventLoop->eventSources; source; source = source->next) {
        UA_ConnectionManager *manager = (UA_ConnectionManager *)source;

        if (source->eventSourceType == UA_EVENTSOURCETYPE_CONNECTIONMANAGER &&
            view_eq(view_of_ua(manager->protocol), VIEW("tcp"))) {
            c->_open_socket = manager->openConnection;
            manager->openConnection = open_socket;
        }
    }
    c->is_broken = c->_channel_was_open = c->_is_closing = false;
    c->_fd = -1;
    return true;
}

static void start_client(struct opcua_connection *c)
{
    UA_StatusCode status = __UA_Client_connect(c->_client, true);

    if (status != UA_STATUSCODE_GOOD)
        break_connection(c, status);
}

static bool has_channel(const struct opcua_connection *c)
{
    return c->_channel_was_open;
}

static bool discover_endpoints(struct opcua_connection *c, UA_GetEndpointsResponse *offer)
{
    UA_GetEndpointsRequest request = { .endpointUrl = ua_of_view(view_of(c->settings->endpoint)) };
    UA_ClientConfig        config;
    UA_StatusCode          status = UA_STATUSCODE_BADNOCOMMUNICATION;

    if (!create_client(c, &config, opcua_configure_discovery(&config, c->settings)))
        return false;
    start_client(c);
    if (await(c, has_channel))
        status = opcua_call(c, &request, UA_TYPE(GETENDPOINTSREQUEST), offer, UA_TYPE(GETENDPOINTSRESPONSE));
    if (status != UA_STATUSCODE_GOOD)
        break_connection(c, status);
    opcua_disconnect(c, false);
    return status == UA_STATUSCODE_GOOD;
}

static bool is_activated(const struct opcua_connection *c)
{
    UA_SessionState state;

    UA_Client_getState(c->_client, NULL, &state, NULL);
    return state == UA_SESSIONSTATE_ACTIVATED;
}

/* If a server sends its certificate with a chain, the library wants the whole chain for the session and only the first certificate
 * for the channel's header. It has copied the chain for the former by now, so its endpoint is cut down for the latter. */
static void cut_chain_of_endpoint(UA_Client *client)
{
    UA_Variant server;

    if (UA_Client_getConnectionAttribute(client, UA_QUALIFIEDNAME(0, "serverDescription"), &server) ==
        UA_STATUSCODE_GOOD) {
        UA_ByteString *chain = &CONTAINER_OF(server.data, UA_EndpointDescription, server)->serverCertificate;

        chain->length = opcua_certificate_leaf(view_of_ua(*chain)).len;
    }
}

/* Gives a refusal of the server the reason that says what to do about it. */
static void explain_refusal(struct opcua_connection *c, UA_StatusCode status, const struct opcua_identity *id)
{
    const char *name = opcua_status_name(status);

    if (strstr(name, "BadUser") || strstr(name, "BadIdentityToken"))
        (void)device_fail(&c->failure, "login_refused", "the server refuses %s%s (%s)",
                          c->settings->username ? "the user " : "anonymous clients",
                          c->settings->username ? c->settings->username : "", name);
    else if (strstr(name, "BadCertificate") || status == UA_STATUSCODE_BADSECURITYCHECKSFAILED)
        (void)device_fail(&c->failure, "certificate_refused",
                          "%s: make the server trust the client's certificate %s, and check its clock", name, id->path);
    else if (c->_channel_was_open && !is_transport_failure(status))
        (void)device_fail(&c->failure, "session_refused", "the server refuses a session (%s)", name);
    else if (!c->_channel_was_open && c->_fd >= 0 && !c->has_session && strcmp(c->settings->security_mode, "none") != 0)
        (void)device_fail(
            &c->failure, "certificate_refused",
            "the server has just answered, but closes a secure channel (%s): make it trust the client's certificate %s",
            name, id->path);
}

/* Resumes the session if there is one. If the server refuses that, there is none any more. */
static bool open_session(struct opcua_connection *c, const struct opcua_identity *id,
                         const UA_EndpointDescription *endpoint, const UA_UserTokenPolicy *login)
{
    UA_EndpointDescription without_chain = *endpoint;
    UA_ClientConfig        config;
    UA_StatusCode          status;

    if (!create_client(c, &config,
                       opcua_configure_discovery(&config, c->settings) &&
                           opcua_configure_session(&config, c->settings, id, endpoint, login)))
        return false;
    if (c->has_session) /* without a channel this only hands over the token, and the client activates it once it has one */
        (void)UA_Client_activateSessionAsync(c->_client, c->_token, c->_nonce);
    start_client(c);
    cut_chain_of_endpoint(c->_client);
    if (await(c, is_activated)) {
        UA_NodeId_clear(&c->_token);
        UA_ByteString_clear(&c->_nonce);
        c->has_session =
            UA_Client_getSessionAuthenticationToken(c->_client, &c->_token, &c->_nonce) == UA_STATUSCODE_GOOD;
        return true;
    }
    UA_Client_getState(c->_client, NULL, NULL, &status);
    if (status != UA_STATUSCODE_GOOD) {
        c->has_session &= !c->_channel_was_open || is_transport_failure(status);
        explain_refusal(c, status, id);
    }
    opcua_disconnect(c, false);
    /* A server may send its chain in the endpoint and only its own certificate for the session. The library compares the two. */
    without_chain.serverCertificate.length = opcua_certificate_leaf(view_of_ua(endpoint->serverCertificate)).len;
    return status == UA_STATUSCODE_BADCERTIFICATEINVALID &&
           without_chain.serverCertificate.length < endpoint->serverCertificate.length &&
           open_session(c, id, &without_chain, login);
}

static void report_server_certificate(struct opcua_connection *c, struct view chain)
{
    int64_t end_ms;
    json_t *description = opcua_certificate_describe(chain, &end_ms);

    buffer_clear(&c->offered);
    if (description) {
        buffer_append_view(&c->offered, chain);
        device_certificate_end(c->device, "server", end_ms);
    }
    device_fact(c->device, "server_certificate", description);
}

/* Without security there is no certificate to check, unless a password is encrypted for one and the operator has named it. */
static bool connect_to_endpoint(struct opcua_connection *c, const char *folder, const struct opcua_identity *id,
                                const UA_EndpointDescription *endpoint, bool *is_resumed, struct buffer *why)
{
    const struct device_settings *s = c->settings;
    bool                          checks_server =
        endpoint->securityMode != UA_MESSAGESECURITYMODE_NONE || (s->username && !opcua_trust_is_empty(s, folder));
    const UA_UserTokenPolicy *login;
    struct view               host = VIEW("");

    if (checks_server || s->username)
        report_server_certificate(c, view_of_ua(endpoint->serverCertificate));
    if (checks_server) {
        char *name = mem_strndup(opcua_endpoint_host(s->endpoint, &host) ? host : VIEW(""));
        bool  is_trusted = opcua_trust_check(s, folder, name, buffer_view(&c->offered), why);

        free(name);
        if (!is_trusted)
            return fail_to_connect(c, "certificate_untrusted", why);
    }
    login = opcua_choose_login(
        s, endpoint, !checks_server || endpoint->securityMode == UA_MESSAGESECURITYMODE_SIGNANDENCRYPT, &c->failure);
    if (!login)
        return false;
    *is_resumed = c->has_session;
    if (open_session(c, id, endpoint, login))
        return true;
    if (!*is_resumed || c->has_session)
        return false;
    *is_resumed = false;
    return open_session(c, id, endpoint, login);
}

bool opcua_connect(struct opcua_connection *c, bool *is_resumed)
{
    const char                   *folder = device_folder(c->device);
    const UA_EndpointDescription *endpoint;
    UA_GetEndpointsResponse       offer = { 0 };
    struct opcua_identity         id;
    struct buffer                 why = { 0 };
    bool                          is_connected = false;

    assert(!c->_client);
    if (!folder)
        return device_fail(&c->failure, "certificate_invalid", "the folder for certificates cannot be created: %s",
                           strerror(errno));
    if (!opcua_identity_load(&id, c->settings, folder, &why)) {
        (void)fail_to_connect(c, "certificate_invalid", &why);
        goto out;
    }
    device_fact(c->device, "client_certificate", json_string(id.path));
    device_certificate_end(c->device, "client", id.end_ms);
    if (discover_endpoints(c, &offer) && (endpoint = opcua_choose_endpoint(c->settings, &offer, &c->failure)))
        is_connected = connect_to_endpoint(c, folder, &id, endpoint, is_resumed, &why);
out:
    UA_GetEndpointsResponse_clear(&offer);
    opcua_identity_fini(&id);
    buffer_fini(&why);
    return is_connected;
}

void opcua_disconnect(struct opcua_connection *c, bool ends_session)
{
    if (ends_session && !c->is_broken && c->has_session) {
        struct device_failure   cause = c->failure;
        UA_CloseSessionRequest  request = { .deleteSubscriptions = true };
        UA_CloseSessionResponse response;

        c->_is_closing = true;
        (void)opcua_call(c, &request, UA_TYPE(CLOSESESSIONREQUEST), &response, UA_TYPE(CLOSESESSIONRESPONSE));
        UA_CloseSessionResponse_clear(&response);
        c->failure = cause;
    }
    c->has_session &= !ends_session;
    c->is_broken = true;
    if (c->_client) {
        (void)UA_Client_disconnectSecureChannel(c->_client); /* or deleting the client would close the session */
        UA_Client_delete(c->_client);
        c->_client = NULL;
    }
}
