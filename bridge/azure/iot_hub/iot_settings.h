#pragma once
/*
 * iot_settings.h - the settings of an azure_iot_hub connector, and the credential of each identity.
 *
 * Each login reads them anew, so a key file or certificate that was replaced takes effect without a restart.
 *
 * Ownership  iot_settings_fini() and iot_credential_fini(), also after a failed read. The origin must outlive both.
 * Threads    any.
 */
#include "bridge/azure/iot_hub/iot_rates.h"
#include "bridge/azure/iot_hub/iot_wire.h"
#include "bridge/delivery/connector.h"
#include "broker/lib/client/tls_files.h"

/* clang-format off */
#define IOT_HUB_SERVER(F)                                                                                              \
    F(SECRET,     connection_string, "",      NULL, "Connection string of a device, a module or a shared access policy. It replaces hostname, device_id, module_id and the shared access keys.") \
    F(STRING,     hostname, "",               IS(.alternative = "hub"), "The hub, such as plant.azure-devices.net. Not with dps.")         \
    F(STRING,     endpoint, "",               NULL, "HOST[:PORT] to connect to in place of the hub's name and port 8883, or 443 with websocket.") \
    F(BOOL,       websocket, "false",         NULL, "Whether the hub and DPS are reached over WebSocket on port 443, in place of MQTT on port 8883.") \
    F(STRING,     device_id, "",              NULL, "The connector's own identity. With dps: its registration ID.")    \
    F(STRING,     module_id, "",              NULL, "A module of that device.")                                        \
    F(SECRET,     shared_access_key, "",      NULL, "Key of the connector's own identity, or of the policy.")          \
    F(STRING,     shared_access_key_name, "", NULL, "Shared access policy with the DeviceConnect permission. Its key signs for every identity.") \
    F(SECRET,     group_key, "",              NULL, "Key of a DPS enrollment group. Each device's key is derived from it.") \
    F(STRING,     certificate_dir, "",        IS(.file = CONF_FILE_OTHER, .scope = CONF_PER_NODE), "Folder with DEVICE.pem and DEVICE.key for each X.509 identity.")  \
    F(RAW,        identities, NULL,           NULL, "A list of further identities.")                                   \
    F(RAW,        dps, NULL,                  IS(.alternative = "hub"), "Asks the Device Provisioning Service for each device's hub.")     \
    F(DURATION,   token_lifetime, "1h",       NULL, "Lifetime of SAS tokens, from 5s to 365d. Each is renewed after 75 to 85 % of it.") \
    F(STRING,     tier, "S1",                 IS(.one_of = "F1 B1 B2 B3 S1 S2 S3"), "The hub's tier, which sets the rate limits: F1, B1 to B3, or S1 to S3.") \
    F(UINT,       units, "1",                 NULL, "The hub's number of units.")                                      \
    F(UINT,       max_send_rate, "0",         NULL, "Device-to-cloud messages per second and node. 0: the tier's limit.") \
    F(UINT,       max_connect_rate, "0",      NULL, "New connections per second and node. 0: the tier's limit.")       \
    F(UINT,       daily_budget, "0",          NULL, "Messages per UTC day for all nodes together, counted as the hub's quota is: one for each 4 KiB. 0: no limit.") \
    F(PERCENT,    daily_reserve, "10%",       NULL, "The part of daily_budget that only actions with use_reserve may use.") \
    F(UINT,       max_identities, "1000",     NULL, "Most identities that templates keep connected. The least recently used one makes room.") \
    F(DURATION,   idle_timeout, "1h",   "infinity", "An identity that a template chose is disconnected after this long without a record.") \
    F(DURATION_S, keepalive, "180s",          NULL, "Keep alive, from 1s to 1177s. An idle connection is pinged after half of it.") \
    F(DURATION,   connect_timeout, "10s",     NULL, "Timeout of connecting, and of the answer to CONNECT.")            \
    F(UINT,       max_inflight, "16",         NULL, "Unacknowledged messages per identity.")                           \
    PROXY_ROW(F)                                                                                                       \
    F(TLS,        ssl, NULL,                  NULL, "TLS is always used. certfile and keyfile are the X.509 credential of the connector's own identity.")

#define IOT_HUB_DPS(F)                                                                                                 \
    F(STRING,   id_scope, "",                 IS(.required = true), "ID scope of the DPS instance.")                                   \
    F(STRING,   endpoint, "global.azure-devices-provisioning.net", NULL, "HOST[:PORT] of DPS.")                        \
    F(STRING,   payload, "",                  NULL, "JSON text for a custom allocation policy.")                       \
    F(DURATION, reprovision_interval, "5m",   NULL, "When a login at the assigned hub fails, DPS is asked again if its last answer is older than this.")
/* clang-format on */

struct iot_hub_server {
    IOT_HUB_SERVER(CONF_SECTION_FIELD)
};
conf_schema_fn iot_hub_server_schema;

struct iot_hub_dps {
    IOT_HUB_DPS(CONF_SECTION_FIELD)
};
conf_schema_fn iot_hub_dps_schema;

/* Where a connector's settings are read from. */
struct iot_origin {
    struct conf             *conf;
    const struct conf_value *entry;    /* connectors.azure_iot_hub.NAME */
    const char              *connector;
    const char              *node;     /* "": any, while settings are only checked */
};

struct iot_origin iot_origin_of(const struct connector_place *p);

/* The parts of a connection string, or the settings that stand for them; "" where there is none. */
struct iot_account {
    char *hostname, *gateway, *device_id, *module_id, *key, *policy;
};

struct iot_settings {
    const struct iot_origin     *origin;
    const struct iot_hub_server *server;
    const struct iot_hub_dps    *dps;    /* NULL: not used */
    struct iot_account           account;
    char                        *group_key;    /* without white space */
    uint32_t                     rates[IOT_RATES];
    struct tls_files             tls;
    struct conf_section          _server, _dps;
};

/* False: `why` says what is wrong. Does not look into `identities`. */
MUST_USE bool iot_settings_read(struct iot_settings *s, const struct iot_origin *origin, struct buffer *why);
void          iot_settings_fini(struct iot_settings *s);
/* HOST[:PORT] at which a hub is reached. */
const char *iot_settings_address(const struct iot_settings *s, const char *hub);
enum { IOT_URL_SIZE = 300 };
/* Writes the address in mqtt_address.h's form for the HOST[:PORT] of a hub or of DPS. */
void iot_settings_write_url(const struct iot_settings *s, const char *address, char url[static IOT_URL_SIZE]);
/* The same for the service that a connector contacts first. */
void iot_settings_write_first_url(const struct iot_settings *s, char url[static IOT_URL_SIZE]);

/* `entry` is the item of `identities`, or NULL for the connector's device_id. `is_own`: actions use it by default. */
typedef void iot_listed_fn(void *arg, const char *name, const struct conf_value *entry, bool is_own);
/* Checks the identities that the settings name for this node, and calls fn for each. False: `why` says what is wrong. */
MUST_USE bool iot_settings_list(const struct iot_settings *s, iot_listed_fn *fn, void *arg, struct buffer *why);
/* The node that an item of `identities` is bound to; "" if there is none, or `entry` is NULL. */
const char *iot_settings_node_of(const struct conf_value *entry);
/* Whether there is a credential for identities that the settings do not name. */
bool iot_settings_cover_any_identity(const struct iot_settings *s);

struct iot_credential {
    char            *key;       /* NULL: the certificate is the credential */
    const char      *policy;    /* "": the key is the identity's own */
    struct tls_files tls;
};

/* `entry` as iot_listed_fn got it, or NULL. False: `why` says what is missing. */
MUST_USE bool iot_credential_read(struct iot_credential *c, const struct iot_settings *s, const char *name,
                                  const struct conf_value *entry, struct buffer *why);
void          iot_credential_fini(struct iot_credential *c);
