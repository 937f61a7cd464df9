/* iot_settings.c - see iot_settings.h. */
#include "bridge/azure/iot_hub/iot_settings.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>

#include "bridge/azure/mqtt_service.h"
#include "bridge/azure/service_text.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/client/tls_check.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/features/bundles.h"

enum { KEEPALIVE_MAX_MS = 1177000, LIFETIME_MIN_MS = 5000, IDENTITIES_MAX = 100000 };
#define LIFETIME_MAX_MS (365ull * 24 * 3600 * 1000)

/* clang-format off */
#define IOT_HUB_IDENTITY(F)                                                                                            \
    F(SECRET, connection_string, "", NULL, "Connection string of the device or module, at the connector's hub.")       \
    F(STRING, device_id, "",         NULL, "The device. With dps: its registration ID.")                               \
    F(STRING, module_id, "",         NULL, "A module of that device.")                                                 \
    F(SECRET, shared_access_key, "", NULL, "Its key. Without a key or certfile, the connector's policy, group_key or certificate_dir is used.") \
    F(STRING, certfile, "",          IS(.file = CONF_FILE_CHAIN, .scope = CONF_PER_NODE), "Its X.509 certificate.")                                                   \
    F(STRING, keyfile, "",           IS(.file = CONF_FILE_KEY, .scope = CONF_PER_NODE), "Private key of that certificate; the connector's ssl.password opens it.")  \
    F(STRING, node, "",              NULL, "Only this cluster node uses the entry. The first such entry is the node's own identity if the connector has no device_id.")
/* clang-format on */
CONF_SECTION(iot_hub_identity, IOT_HUB_IDENTITY)
CONF_SECTION_SCHEMA(iot_hub_server, IOT_HUB_SERVER)
CONF_SECTION_SCHEMA(iot_hub_dps, IOT_HUB_DPS)
CONF_RAW_FIELDS(iot_hub_server, dps, iot_hub_dps)
CONF_RAW_FIELDS(iot_hub_server, identities[], iot_hub_identity)

static bool PRINTF_LIKE(2, 3) reject(struct buffer *why, const char *fmt, ...)
{
    char    text[400];
    va_list args;

    va_start(args, fmt);
    (void)vsnprintf(text, sizeof(text), fmt, args);
    va_end(args);
    buffer_append_view(why, view_of(text));
    return false;
}

struct iot_origin iot_origin_of(const struct connector_place *p)
{
    const char *connector = mqtt_service_connector_name(p);

    return (struct iot_origin){ (struct conf *)(uintptr_t)p->conf, mqtt_service_connector_entry(p), connector, p->node };
}

/* ---- accounts ---- */

static char *part_of(const char *connection_string, const char *name, const char *otherwise)
{
    struct view value = service_connection_field(connection_string, name);

    return mem_strndup(value.p ? value : text_trim(view_of(otherwise ? otherwise : "")));
}

/* A connection string overrules the single settings. */
static struct iot_account account_of(const char *text, const struct iot_account *single)
{
    return (struct iot_account){ .hostname = part_of(text, "HostName", single->hostname),
                                 .gateway = part_of(text, "GatewayHostName", NULL),
                                 .device_id = part_of(text, "DeviceId", single->device_id),
                                 .module_id = part_of(text, "ModuleId", single->module_id),
                                 .key = part_of(text, "SharedAccessKey", single->key),
                                 .policy = part_of(text, "SharedAccessKeyName", single->policy) };
}

static void account_fini(struct iot_account *a)
{
    free(a->hostname);
    free(a->gateway);
    free(a->device_id);
    free(a->module_id);
    free(a->key);
    free(a->policy);
}

static bool is_key(const char *key)
{
    struct buffer signature = { 0 };
    bool          ok = iot_sign(key, VIEW(""), &signature);

    buffer_fini(&signature);
    return ok;
}

static bool check_account(const struct iot_account *a, const char *connection_string, bool uses_dps, struct buffer *why)
{
    char name[IOT_NAME_SIZE];

    if (*connection_string && !strcasestr(connection_string, "HostName"))
        return reject(why, "connection_string: expected HostName=...;DeviceId=...;SharedAccessKey=...");
    if (strcasestr(connection_string, "SharedAccessSignature"))
        return reject(why, "connection_string: a SharedAccessSignature cannot be renewed; use SharedAccessKey");
    if (*a->key && !is_key(a->key))
        return reject(why, "the shared access key is not Base64");
    if ((*a->device_id || *a->module_id) && !iot_name_join(view_of(a->device_id), view_of(a->module_id), name))
        return reject(why, "device_id and module_id: expected " IOT_ID_RULE);
    if (uses_dps && (*a->module_id || *a->policy || *a->hostname))
        return reject(why, "dps assigns devices to a hub: remove hostname, connection_string, module_id and "
                           "shared_access_key_name");
    return true;
}

/* ---- the connector ---- */

static bool check_dps(const struct iot_hub_dps *dps, struct buffer *why)
{
    json_t *payload = *dps->payload ? json_text_read(view_of(dps->payload), JSON_DECODE_ANY, NULL) : json_null();

    if (!payload)
        return reject(why, "dps.payload is not JSON");
    json_decref(payload);
    if (!iot_id_is_valid(view_of(dps->id_scope)))
        return reject(why, "dps.id_scope: expected the ID scope of the DPS instance, such as 0ne00012345");
    return mqtt_service_address_is_valid(dps->endpoint) || reject(why, "dps.endpoint: expected HOST[:PORT]");
}

static bool check_limits(struct iot_settings *s, struct buffer *why)
{
    const struct iot_hub_server *v = s->server;

    if (v->units == 0 || !iot_rates_of_tier(v->tier, v->units, s->rates))
        return reject(why, "tier and units: expected F1, B1 to B3 or S1 to S3, and at least one unit");
    s->rates[IOT_RATE_SENDS] = v->max_send_rate ? v->max_send_rate : s->rates[IOT_RATE_SENDS];
    s->rates[IOT_RATE_CONNECTS] = v->max_connect_rate ? v->max_connect_rate : s->rates[IOT_RATE_CONNECTS];
    if (v->token_lifetime < LIFETIME_MIN_MS || v->token_lifetime > LIFETIME_MAX_MS)
        return reject(why, "token_lifetime: expected 5s to 365d");
    if (v->keepalive < 1000 || v->keepalive > KEEPALIVE_MAX_MS)
        return reject(why, "keepalive: IoT Hub accepts 1s to 1177s");
    if (v->max_identities == 0 || v->max_identities > IDENTITIES_MAX)
        return reject(why, "max_identities: expected 1 to %d", IDENTITIES_MAX);
    return true;
}

static bool check_server(struct iot_settings *s, struct buffer *why)
{
    const struct iot_hub_server *v = s->server;

    if (!check_account(&s->account, v->connection_string, s->dps != NULL, why) || (s->dps && !check_dps(s->dps, why)))
        return false;
    if (!s->dps && !iot_host_is_valid(view_of(s->account.hostname)))
        return reject(why, "expected connection_string, dps, or a hostname such as plant.azure-devices.net");
    if (!mqtt_service_address_is_valid(iot_settings_address(s, "hub")))
        return reject(why, "endpoint: expected HOST[:PORT]");
    if (*s->account.policy && !*s->account.key)
        return reject(why, "shared_access_key_name needs shared_access_key");
    if (*s->account.key && !*s->account.policy && !*s->account.device_id)
        return reject(why, "shared_access_key needs device_id, or shared_access_key_name if it is a policy's key");
    if (*s->group_key && !is_key(s->group_key))
        return reject(why, "group_key is not Base64");
    return check_limits(s, why);
}

bool iot_settings_read(struct iot_settings *s, const struct iot_origin *origin, struct buffer *why)
{
    const struct iot_hub_server *v;
    struct conf_tls_client       ssl;

    *s = (struct iot_settings){ .origin = origin };
    if (conf_section_read(iot_hub_server_schema(), origin->conf, origin->entry, &s->_server, why) != ST_OK)
        return false;
    v = s->server = s->_server.settings;
    if (v->dps && conf_section_read(iot_hub_dps_schema(), origin->conf, v->dps, &s->_dps, why) != ST_OK)
        return false;
    s->dps = s->_dps.settings;
    s->account = account_of(v->connection_string, &(struct iot_account){ .hostname = v->hostname,
                                                                         .device_id = v->device_id,
                                                                         .module_id = v->module_id,
                                                                         .key = v->shared_access_key,
                                                                         .policy = v->shared_access_key_name });
    s->group_key = mem_strndup(text_trim(view_of(v->group_key)));
    ssl = mqtt_service_tls(&v->ssl, origin->entry);
    tls_files_init(&s->tls, &ssl, origin->conf);
    return check_server(s, why);
}

void iot_settings_fini(struct iot_settings *s)
{
    account_fini(&s->account);
    free(s->group_key);
    tls_files_fini(&s->tls);
    conf_section_free(&s->_dps);
    conf_section_free(&s->_server);
}

/* DPS has the hub's path. */
void iot_settings_write_url(const struct iot_settings *s, const char *address, char url[static IOT_URL_SIZE])
{
    (void)snprintf(url, IOT_URL_SIZE, s->server->websocket ? "wss://%.270s/$iothub/websocket" : "%.270s", address);
}

void iot_settings_write_first_url(const struct iot_settings *s, char url[static IOT_URL_SIZE])
{
    iot_settings_write_url(s, s->dps ? s->dps->endpoint : iot_settings_address(s, s->account.hostname), url);
}

const char *iot_settings_address(const struct iot_settings *s, const char *hub)
{
    return *s->server->endpoint ? s->server->endpoint : *s->account.gateway ? s->account.gateway : hub;
}

bool iot_settings_cover_any_identity(const struct iot_settings *s)
{
    return *s->account.policy || *s->group_key || *s->server->certificate_dir;
}

/* ---- listed identities ---- */

struct listed {
    struct conf_section            section;
    const struct iot_hub_identity *settings;
    struct iot_account             account;
};

static bool listed_read(struct listed *l, const struct iot_settings *s, const struct conf_value *entry,
                        struct buffer *why)
{
    const struct iot_hub_identity *v;

    *l = (struct listed){ 0 };
    if (conf_section_read(iot_hub_identity_schema(), s->origin->conf, entry, &l->section, why) != ST_OK)
        return false;
    v = l->settings = l->section.settings;
    l->account = account_of(
        v->connection_string,
        &(struct iot_account){ .device_id = v->device_id, .module_id = v->module_id, .key = v->shared_access_key });
    if (!check_account(&l->account, v->connection_string, s->dps != NULL, why))
        return false;
    if (!*l->account.device_id || *l->account.policy)
        return reject(why, "expected device_id, or the connection string of a device or module");
    if (*l->account.hostname && strcasecmp(l->account.hostname, s->account.hostname) != 0)
        return reject(why, "the connection string is for another hub than the connector");
    if (!*v->certfile != !*v->keyfile)
        return reject(why, "certfile and keyfile are needed together");
    return *l->account.key || *v->certfile || iot_settings_cover_any_identity(s) ||
           reject(why, "expected shared_access_key or certfile");
}

static void listed_fini(struct listed *l)
{
    account_fini(&l->account);
    conf_section_free(&l->section);
}

const char *iot_settings_node_of(const struct conf_value *entry)
{
    const struct conf_value *node = conf_value_get(entry, VIEW("node"));

    return conf_value_is_scalar(node) ? node->text : "";
}

/* Entries of other nodes are not read, because their key files need not exist here. */
static bool is_for_node(const struct conf_value *entry, const char *node)
{
    return !*iot_settings_node_of(entry) || strcmp(iot_settings_node_of(entry), node) == 0;
}

bool iot_settings_list(const struct iot_settings *s, iot_listed_fn *fn, void *arg, struct buffer *why)
{
    const struct conf_value *all = s->server->identities;
    char                     name[IOT_NAME_SIZE];
    bool has_own = iot_name_join(view_of(s->account.device_id), view_of(s->account.module_id), name);
    bool ok = true;

    if (has_own && !*s->account.key && !conf_client_names_certificate(&s->server->ssl) &&
        !iot_settings_cover_any_identity(s))
        return reject(why, "device_id needs shared_access_key, group_key, certificate_dir or ssl.certfile");
    if (!has_own && !all && !iot_settings_cover_any_identity(s))
        return reject(why, "there is no identity: set device_id, identities, shared_access_key_name, group_key or "
                           "certificate_dir");
    if (all && all->type != CONF_V_ARRAY)
        return reject(why, "identities: expected a list");
    if (has_own)
        fn(arg, name, NULL, true);
    for (uint32_t i = 0; ok && all && i < all->count; i++) {
        struct listed l;

        if (!is_for_node(all->items[i], s->origin->node))
            continue;
        ok = listed_read(&l, s, all->items[i], why) &&
             iot_name_join(view_of(l.account.device_id), view_of(l.account.module_id), name);
        if (ok) {
            fn(arg, name, all->items[i], !has_own && *l.settings->node);
            has_own |= *l.settings->node != '\0';
        } else {
            buffer_printf(why, " (entry %u of identities)", i + 1);
        }
        listed_fini(&l);
    }
    return ok;
}

/* ---- credentials ---- */

/* A key that does not belong to its certificate, as in the middle of a renewal, is the fault of one identity. */
static bool check_key_pair(const struct iot_settings *s, struct conf_tls_client ssl, struct buffer *why)
{
    struct conf_report report;
    bool               ok;

    ssl.verify = CONF_VERIFY_NONE;    /* the CA file is that of all identities */
    conf_report_init(&report);
    tls_check_client_files(s->origin->conf, &ssl, "ssl", &report);
    ok = report.count == 0 || reject(why, "%s", report.items[0].message);
    conf_report_fini(&report);
    return ok;
}

static bool use_certificate(struct iot_credential *c, const struct iot_settings *s, char *certfile, char *keyfile,
                            struct buffer *why)
{
    struct conf_tls_client ssl = mqtt_service_tls(&s->server->ssl, s->origin->entry);
    char                  *bundle_ca = conf_client_bundle_path(&ssl, BUNDLE_CA);

    if (certfile != s->server->ssl.certfile) { /* an identity's own certificate goes before the connector's bundle */
        ssl.managed_certs = NULL;
        ssl.cacertfile = bundle_ca ? bundle_ca : ssl.cacertfile;
    }
    ssl.certfile = certfile;
    ssl.keyfile = keyfile;
    tls_files_init(&c->tls, &ssl, s->origin->conf);
    ssl.cacertfile = s->server->ssl.cacertfile;
    free(bundle_ca);
    if (*certfile && access(c->tls.tls.cert_file, R_OK) != 0)
        return reject(why, "certificate %s: %s", c->tls.tls.cert_file, strerror(errno));
    if (*certfile && access(c->tls.tls.key_file, R_OK) != 0)
        return reject(why, "private key %s: %s", c->tls.tls.key_file, strerror(errno));
    return !*certfile || check_key_pair(s, ssl, why);
}

/* ssl.certfile is still presented, for a gateway that asks for one. */
static bool use_key(struct iot_credential *c, const struct iot_settings *s, struct view key, struct buffer *why)
{
    c->key = mem_strndup(key);
    return use_certificate(c, s, s->server->ssl.certfile, s->server->ssl.keyfile, why);
}

static bool use_group_key(struct iot_credential *c, const struct iot_settings *s, const char *name, struct buffer *why)
{
    struct buffer key = { 0 };
    bool          ok = iot_sign(s->group_key, iot_name_device(name), &key) && use_key(c, s, buffer_view(&key), why);

    buffer_fini(&key);
    return ok;
}

static bool use_certificate_dir(struct iot_credential *c, const struct iot_settings *s, const char *name,
                                struct buffer *why)
{
    char *certfile = NULL, *keyfile = NULL;
    bool  ok;

    if (asprintf(&certfile, "%s/%s.pem", s->server->certificate_dir, name) < 0 ||
        asprintf(&keyfile, "%s/%s.key", s->server->certificate_dir, name) < 0)
        abort();
    ok = use_certificate(c, s, certfile, keyfile, why);
    free(certfile);
    free(keyfile);
    return ok;
}

static bool use_connector_credential(struct iot_credential *c, const struct iot_settings *s, const char *name,
                                     struct buffer *why)
{
    bool is_own = view_eq_str(iot_name_device(name), s->account.device_id) &&
                  view_eq_str(iot_name_module(name), s->account.module_id);

    if (*s->account.policy || (is_own && *s->account.key)) {
        c->policy = s->account.policy;
        return use_key(c, s, view_of(s->account.key), why);
    }
    if (*s->group_key)
        return use_group_key(c, s, name, why);
    if (is_own && conf_client_names_certificate(&s->server->ssl))
        return use_certificate(c, s, s->server->ssl.certfile, s->server->ssl.keyfile, why);
    if (*s->server->certificate_dir)
        return use_certificate_dir(c, s, name, why);
    return reject(why, "the connector has no credential for this identity");
}

bool iot_credential_read(struct iot_credential *c, const struct iot_settings *s, const char *name,
                         const struct conf_value *entry, struct buffer *why)
{
    struct listed l = { 0 };
    bool          ok = !entry || listed_read(&l, s, entry, why);

    *c = (struct iot_credential){ .policy = "" };
    if (ok && entry && *l.account.key)
        ok = use_key(c, s, view_of(l.account.key), why);
    else if (ok && entry && *l.settings->certfile)
        ok = use_certificate(c, s, l.settings->certfile, l.settings->keyfile, why);
    else if (ok)
        ok = use_connector_credential(c, s, name, why);
    listed_fini(&l);
    return ok;
}

void iot_credential_fini(struct iot_credential *c)
{
    free(c->key);
    tls_files_fini(&c->tls);
}
