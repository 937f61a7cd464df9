/* rest.c - the server of REST v4: socket, authentication and routes. */
#include "broker/edge/rest.h"

#include <errno.h>
#include <openssl/crypto.h>
#include <pthread.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>

#include "auth/authn/jwt.h"
#include "broker/admin/admin.h"
#include "broker/admin/http/dry_run_request.h"
#include "broker/admin/http/http_server.h"
#include "broker/core/broker.h"
#include "broker/core/transport/peer.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/store/data_dir.h"

#define BASE "/api/v4"
#define ADDRESS_FILE "rest_v4"

enum { CONNECTIONS_MAX = 64, TOKEN_LEEWAY_S = 200 };

static rest_handler rest_routes;

enum route_kind { READS, TAKES_JSON, CHANGES, CHANGES_BY_JSON };

/* clang-format off */
static const struct route {
    enum http_method method;
    enum route_kind  kind;
    const char      *path, *name;
    rest_handler    *handle;
    const char      *text;
} routes[] = {
    { HTTP_GET,    READS,           "",                    "list_endpoints",       rest_routes,             "The routes of this API." },
    { HTTP_GET,    READS,           "/brokers",            "list_brokers",         rest_brokers,            "Version and uptime." },
    { HTTP_GET,    READS,           "/nodes",              "list_nodes",           rest_nodes,              "Connections and uptime." },
    { HTTP_GET,    READS,           "/metrics",            "get_metrics",          rest_metrics,            "Bridges, processor and memory." },
    { HTTP_GET,    READS,           "/prometheus",         "get_prometheus",       rest_prometheus,         "Metrics for Prometheus." },
    { HTTP_GET,    READS,           "/clients",            "list_clients",         rest_clients,            "All clients." },
    { HTTP_GET,    READS,           "/clients/username/*", "lookup_client_via_username", rest_clients_of_user, "The clients of a user." },
    { HTTP_GET,    READS,           "/clients/*",          "lookup_client",        rest_clients,            "One client." },
    { HTTP_DELETE, CHANGES,         "/clients/*",          "kick_client",          rest_client_disconnect,  "Closes a client's connection." },
    { HTTP_GET,    READS,           "/subscriptions",      "list_subscriptions",   rest_subscriptions,      "All subscriptions." },
    { HTTP_GET,    READS,           "/subscriptions/*",    "lookup_client_subscriptions", rest_subscriptions, "The subscriptions of a client." },
    { HTTP_GET,    READS,           "/topic-tree",         "list_topic-tree",      rest_topic_tree,         "Subscriptions by topic level." },
    { HTTP_POST,   TAKES_JSON,      "/mqtt/publish",       "mqtt_publish",         rest_publish,            "Publishes a message." },
    { HTTP_POST,   TAKES_JSON,      "/mqtt/publish_batch", "mqtt_publish_batch",   rest_publish_batch,      "Publishes several messages." },
    { HTTP_GET,    READS,           "/rules",              "list_rules",           rest_rules,              "All repub rules." },
    { HTTP_GET,    READS,           "/rules/*",            "show_rule",            rest_rules,              "One rule." },
    { HTTP_POST,   CHANGES_BY_JSON, "/rules",              "create_rule",          rest_rule_put,           "Adds a repub rule." },
    { HTTP_PUT,    CHANGES_BY_JSON, "/rules/*",            "update_rule",          rest_rule_put,           "Changes a rule." },
    { HTTP_DELETE, CHANGES,         "/rules/*",            "delete_rule",          rest_rule_delete,        "Removes a rule." },
    { HTTP_GET,    READS,           "/reload",             "get_reload",           rest_reload_get,         "Settings that can change at run time." },
    { HTTP_POST,   CHANGES_BY_JSON, "/reload",             "set_reload",           rest_reload_set,         "Changes them." },
    { HTTP_GET,    READS,           "/configuration",      "get_configuration",    rest_configuration,      "The settings, without secrets." },
    { HTTP_GET,    READS,           "/configuration/*",    "get_configuration_part", rest_configuration,    "One part of them." },
    { HTTP_POST,   CHANGES,         "/config_update",      "config_update",        rest_config_update,      "Replaces the configuration file." },
    { HTTP_GET,    READS,           "/bridges",            "list_bridges",         rest_bridges,            "All bridges." },
    { HTTP_GET,    READS,           "/bridges/*",          "get_bridge",           rest_bridges,            "One bridge." },
    { HTTP_POST,   CHANGES_BY_JSON, "/bridges/switch/*",   "switch_bridge",        rest_bridge_switch,      "Stops or starts a bridge." },
    { HTTP_POST,   CHANGES_BY_JSON, "/bridges/sub/*",      "bridge_subscribe",     rest_bridge_subscribe,   "Adds subscriptions to a bridge." },
    { HTTP_PUT,    CHANGES_BY_JSON, "/bridges/sub/*",      "bridge_subscribe",     rest_bridge_subscribe,   "Adds subscriptions to a bridge." },
    { HTTP_POST,   CHANGES_BY_JSON, "/bridges/unsub/*",    "bridge_unsubscribe",   rest_bridge_unsubscribe, "Removes subscriptions from a bridge." },
    { HTTP_PUT,    CHANGES_BY_JSON, "/bridges/unsub/*",    "bridge_unsubscribe",   rest_bridge_unsubscribe, "Removes subscriptions from a bridge." },
    { HTTP_PUT,    CHANGES_BY_JSON, "/bridges/*",          "put_bridge",           rest_bridge_put,         "Replaces a bridge." },
    { HTTP_POST,   CHANGES,         "/ctrl/*",             "ctrl_broker",          rest_ctrl,               "stop or restart." },
};
/* clang-format on */

static struct {
    struct http_server *server;
    const char         *data_dir;    /* NULL: it has no ADDRESS_FILE */
    pthread_mutex_t     changing;    /* one change of the settings at a time */
} rest = { .changing = PTHREAD_MUTEX_INITIALIZER };

/* ---- answers ---- */

void rest_reply_document(struct rest_call *c, int status, json_t *document)
{
    char *text = json_dumps(document, JSON_COMPACT | JSON_REAL_PRECISION(15));

    c->response->status = status;
    buffer_append_view(&c->response->body, view_of(text));
    free(text);
    json_decref(document);
}

void rest_reply(struct rest_call *c, json_t *data)
{
    rest_reply_document(c, 200, json_pack("{s:i, s:o*}", "code", REST_OK, "data", data));
}

void rest_refuse(struct rest_call *c, int status, enum rest_code code, const char *message)
{
    rest_reply_document(c, status, json_pack("{s:i, s:o*}", "code", code, "message", json_string(message)));
}

static void rest_routes(struct rest_call *c)
{
    json_t *list = json_array();

    for (size_t i = 0; i < ARRAY_LEN(routes); i++)
        (void)json_array_append_new(list, json_pack("{s:s, s:s, s:s, s:s}", "path", *routes[i].path ? routes[i].path : "/", "name", routes[i].name,
                                                    "method", http_method_name(routes[i].method), "descr", routes[i].text));
    rest_reply(c, list);
}

/* ---- authentication ---- */

static bool is_login_of(struct view given, const char *username, const char *password)
{
    struct buffer wanted = {};
    bool          is;

    buffer_printf(&wanted, "%s:%s", username, password);
    is =
        *password && given.len == buffer_len(&wanted) && CRYPTO_memcmp(given.p, buffer_view(&wanted).p, given.len) == 0;
    buffer_fini(&wanted);
    return is;
}

static enum rest_code check_password(const struct conf_edge_rest *conf, struct view encoded)
{
    struct buffer given = {};
    bool          ok = false;

    if (base64_read(encoded, &given)) {
        ok = is_login_of(buffer_view(&given), conf->username, conf->password);
        for (size_t i = 0; i < conf->users_count; i++)
            ok |= is_login_of(buffer_view(&given), conf->users[i].username, conf->users[i].password);
    }
    buffer_fini(&given);
    return ok ? REST_OK : REST_WRONG_PASSWORD;
}

static struct jwt_keys *read_keys(const char *path)
{
    char             pem[16 * KIB];
    FILE            *f = fopen(path, "re");
    size_t           len = f ? fread(pem, 1, sizeof(pem), f) : 0;
    struct jwt_keys *keys = NULL;

    if (f)
        (void)fclose(f);
    if (len == 0 || jwt_keys_of_pem((struct view){ pem, len }, &keys) != ST_OK)
        log_limited(LOG_ERROR, NULL, "rest_v4_key_unusable path=%s", path);
    return keys;
}

static enum rest_code check_token(const struct conf_edge_rest *conf, struct view token)
{
    struct jwt_keys *keys = read_keys(conf->jwt_public_keyfile);
    const char      *slash = strrchr(conf->jwt_public_keyfile, '/');
    json_t          *claims = NULL;
    enum rest_code   code = REST_WRONG_PASSWORD;

    if (keys && jwt_verify(token, keys, &claims) == JWT_VERIFIED &&
        view_eq_str(view_of(json_string_value(json_object_get(claims, "iss"))),
                    slash ? slash + 1 : conf->jwt_public_keyfile)) {
        double now_s = (double)clock_unix_ms() / 1000;

        code = json_number_value(json_object_get(claims, "exp")) + TOKEN_LEEWAY_S < now_s   ? REST_TOKEN_EXPIRED
               : json_number_value(json_object_get(claims, "nbf")) - TOKEN_LEEWAY_S > now_s ? REST_WRONG_PASSWORD
                                                                                            : REST_OK;
    }
    json_decref(claims);
    jwt_keys_unref(keys);
    return code;
}

static enum rest_code authenticate(const struct conf_edge_rest *conf, const struct http_head *head)
{
    struct view header = http_header_get(head, "authorization");
    struct view scheme = conf->auth_type == CONF_EDGE_AUTH_JWT ? VIEW("Bearer ") : VIEW("Basic ");

    if (conf->auth_type == CONF_EDGE_AUTH_NONE)
        return REST_OK;
    if (header.len <= scheme.len || strncasecmp(header.p, scheme.p, scheme.len) != 0)
        return REST_EMPTY_PASSWORD;
    return (conf->auth_type == CONF_EDGE_AUTH_JWT ? check_token : check_password)(conf, view_skip(header, scheme.len));
}

/* ---- routes ---- */

static bool route_matches(const struct route *r, struct view path, struct view *name)
{
    struct view fixed = { r->path, strcspn(r->path, "*") };

    if (!view_starts_with(path, fixed))
        return false;
    *name = view_skip(path, fixed.len);
    return r->path[fixed.len] == '*' ? name->len > 0 : name->len == 0;
}

static void run_route(struct rest_call *c, const struct route *r, struct view name)
{
    bool          wants_json = r->kind == TAKES_JSON || r->kind == CHANGES_BY_JSON;
    struct buffer decoded;

    buffer_init(&decoded);
    if (wants_json && c->request->body.len > 0)
        c->body =
            json_loadb(c->request->body.p, c->request->body.len, r->kind == TAKES_JSON ? JSON_ALLOW_NUL : 0, NULL);
    if (!http_decode(name, false, &decoded)) {
        rest_refuse(c, 400, REST_BAD_PARAMETER, "the path is not well-formed");
    } else if (wants_json && !c->body) {
        rest_refuse(c, 400, REST_BAD_JSON, "the body is not JSON");
    } else if (dry_run_asked_for(c->request, c->body).len > 0) {
        rest_refuse(c, 400, REST_BAD_PARAMETER, "this API has no dry run; nothing was changed");
    } else {
        buffer_append(&decoded, "", 1);
        c->name = buffer_view(&decoded).p;
        if (r->kind >= CHANGES)
            (void)pthread_mutex_lock(&rest.changing);
        r->handle(c);
        if (r->kind >= CHANGES)
            (void)pthread_mutex_unlock(&rest.changing);
    }
    json_decref(c->body);
    buffer_fini(&decoded);
}

static void dispatch(struct rest_call *c)
{
    struct view path = c->request->head.path, name;
    bool        is_ours = view_starts_with(path, VIEW(BASE)), other_method = false;

    path = view_skip(path, is_ours ? strlen(BASE) : 0);
    path.len -= path.len > 0 && path.p[path.len - 1] == '/';
    for (size_t i = 0; is_ours && i < ARRAY_LEN(routes); i++) {
        if (!route_matches(&routes[i], path, &name))
            continue;
        if (routes[i].method == c->request->head.method) {
            run_route(c, &routes[i], name);
            return;
        }
        other_method = true;
    }
    rest_refuse(c, other_method ? 405 : 404, REST_UNKNOWN, other_method ? "wrong method" : "no such route");
}

static void answer(void *admin, struct http_request *request, struct http_response *response)
{
    struct conf     *conf = broker_conf(admin_broker(admin));
    struct rest_call c = { .admin = admin, .broker = admin_broker(admin), .conf = conf, .request = request, .response = response };
    enum rest_code   code = authenticate(&conf->edge.rest, &request->head);

    if (code == REST_OK)
        dispatch(&c);
    else
        rest_refuse(&c, 401, code, "not authorized");
    conf_unref(conf);
}

/* ---- the server ---- */

static int open_socket(const struct conf_addr *bind_to, struct sockaddr_storage *address)
{
    socklen_t len = sizeof(*address);
    int       fd, error;

    errno = EADDRNOTAVAIL;
    if (!peer_parse_host(view_of(*bind_to->host ? bind_to->host : "0.0.0.0"), bind_to->port, address))
        return -1;
    fd = socket(address->ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0 || (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){ 1 }, sizeof(int)) == 0 &&
                   bind(fd, (struct sockaddr *)address, peer_length(address)) == 0 &&
                   listen(fd, CONNECTIONS_MAX) == 0 && getsockname(fd, (struct sockaddr *)address, &len) == 0))
        return fd;
    error = errno;
    (void)close(fd);
    errno = error;
    return -1;
}

static void write_address(const char *data_dir, const struct sockaddr_storage *address)
{
    char          text[PEER_TEXT_MAX];
    struct buffer line = { 0 };

    peer_to_text(address, text, sizeof(text));
    log_info(NULL, "rest_v4_started bind=%s", text);
    buffer_printf(&line, "%s\n", text);
    if (data_dir_write(data_dir, ADDRESS_FILE, &line))
        rest.data_dir = data_dir;
    buffer_fini(&line);
}

void rest_start(struct admin *a, const struct conf_edge_rest *conf)
{
    struct http_listen      l = { .name = "rest_v4", .max_connections = CONNECTIONS_MAX, .max_body = clamp_to_size(conf->max_body) };
    struct sockaddr_storage address;

    if (!conf->enable)
        return;
    rest.server = http_server_new(answer, a);
    l.fd = rest.server ? open_socket(&conf->bind, &address) : -1;
    if (l.fd >= 0 && http_server_listen(rest.server, &l) && http_server_start(rest.server))
        write_address(admin_broker(a)->data_dir, &address);
    else
        log_error(NULL, "rest_v4_failed bind=%s:%u reason=\"%s\"", conf->bind.host, conf->bind.port, strerror(errno));
}

bool rest_is_started(void)
{
    return rest.server != NULL;
}

void rest_stop(void)
{
    http_server_stop(rest.server);
    rest.server = NULL;
    if (rest.data_dir)
        data_dir_remove(rest.data_dir, ADDRESS_FILE);
    rest.data_dir = NULL;
}
