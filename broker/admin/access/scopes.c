/* scopes.c - see scopes.h. */
#include "broker/admin/access/scopes.h"

#include "broker/lib/expr/json_text.h"

#define BIT(scope) (UINT32_C(1) << SCOPE_##scope)
#define ALL_SCOPES ((UINT32_C(1) << SCOPE_COUNT) - 1)
#define KEY_SCOPES (BIT(USER_MANAGEMENT) - 1)
#define ADMINISTRATORS_ONLY (BIT(USER_MANAGEMENT) | BIT(SSO_MANAGEMENT) | BIT(API_KEY_MANAGEMENT))
#define PRIVILEGES (ADMINISTRATORS_ONLY | BIT(SYSTEM))

static const struct {
    const char *name, *text;
} catalog[SCOPE_COUNT] = {
    [SCOPE_CONNECTIONS] = { "connections", "Clients, subscriptions, topics, bans, stored messages, files, streams and queues" },
    [SCOPE_PUBLISH] = { "publish", "Publishing messages" },
    [SCOPE_DATA_INTEGRATION] = { "data_integration", "Rules, connectors, actions, sources, schemas, devices, and "
                                                     "ExHook servers, which can decide logins" },
    [SCOPE_ACCESS_CONTROL] = { "access_control", "Authentication and authorization of MQTT clients" },
    [SCOPE_GATEWAYS] = { "gateways", "The list of gateways, which is empty" },
    [SCOPE_MONITORING] = { "monitoring", "Metrics, alarms, traces and slow subscriptions" },
    [SCOPE_CLUSTER_OPERATIONS] = { "cluster_operations", "Nodes, the cluster, rebalancing and the state of federation" },
    [SCOPE_SYSTEM] = { "system", "All settings, listeners, certificates, backups and changes of sites" },
    [SCOPE_AUDIT] = { "audit", "The audit log" },
    [SCOPE_LICENSE] = { "license", "Nothing: Mainspring needs no licence" },
    [SCOPE_USER_MANAGEMENT] = { "user_management", "Dashboard users" },
    [SCOPE_MFA_MANAGEMENT] = { "mfa_management", "Second factors" },
    [SCOPE_SSO_MANAGEMENT] = { "sso_management", "The settings of single sign-on" },
    [SCOPE_API_KEY_MANAGEMENT] = { "api_key_management", "API keys" },
};

/* Open to every caller who has logged in. Handlers that concern the caller's own account check the rest. */
#define ANY_SCOPE SCOPE_COUNT

/* A prefix covers whole segments, and the longest one counts. Prefixes are separated by spaces. */
static const struct {
    enum scope  to_read, to_change;
    const char *prefixes;
} areas[] = {
    { ANY_SCOPE, ANY_SCOPE,
      "/logout /whoami /user_scopes /api_key_scopes /users/{username}/change_pwd /users/{username}/mfa "
      "/settings_schema /health "
      "/configs_locked /configs_parse" },
    { SCOPE_CONNECTIONS, SCOPE_CONNECTIONS,
      "/clients /clients_v2 /sessions_count /subscriptions /topics /topic_explorer /banned /mqtt/retainer "
      "/mqtt/delayed "
      "/mqtt/topic_rewrite /mqtt/auto_subscribe /streams /stream /message_streams /queues /queue /message_queues" },
    { SCOPE_PUBLISH, SCOPE_PUBLISH, "/publish" },
    /* The settings name a folder of the node. */
    { SCOPE_CONNECTIONS, SCOPE_SYSTEM, "/file_transfer" },
    { SCOPE_CONNECTIONS, SCOPE_CONNECTIONS, "/file_transfer/file" },
    { SCOPE_DATA_INTEGRATION, SCOPE_DATA_INTEGRATION,
      "/rules /rule_engine /rule_functions /rule_test /rule_events /lookup_tables /schema_registry "
      "/schema_registry_external "
      "/schema_validations /message_transformations /connectors /connectors_probe /connector_types /actions "
      "/actions_probe /actions_summary /action_types /orphaned_queues /sources /sources_probe /sources_summary "
      "/source_types /nodes/{node}/connectors /nodes/{node}/actions /nodes/{node}/sources /bridges /bridges_probe /ai "
      "/exhooks /devices /devices_import /lookup_tables /stream/{name}/replays /stream_replays" },
    { SCOPE_ACCESS_CONTROL, SCOPE_ACCESS_CONTROL, "/authentication /authorization /listeners/{listener_id}/authentication" },
    { SCOPE_GATEWAYS, SCOPE_GATEWAYS, "/gateways" },
    { SCOPE_MONITORING, SCOPE_MONITORING,
      "/stats /metrics /monitor /monitor_current /alarms /slow_subscriptions /mqtt/topic_metrics /trace /tracing "
      "/refusals /diagnosis /telemetry /error_codes /prometheus/stats /prometheus/auth /prometheus/topic_metrics "
      "/prometheus/data_integration "
      "/prometheus/schema_validation /prometheus/message_transformation" },
    { SCOPE_CLUSTER_OPERATIONS, SCOPE_CLUSTER_OPERATIONS, "/nodes /cluster /load_rebalance /node_eviction" },
    /* A change of a site can replace all of its settings. */
    { SCOPE_CLUSTER_OPERATIONS, SCOPE_SYSTEM, "/federation /sites" },
    { SCOPE_SYSTEM, SCOPE_SYSTEM,
      "/configs /configs_reset /cluster/settings /listeners /listeners_status /data /certs /prometheus /opentelemetry "
      "/plugins /admit" },
    { SCOPE_AUDIT, SCOPE_AUDIT, "/audit" },
    { SCOPE_LICENSE, SCOPE_LICENSE, "/license" },
    { SCOPE_USER_MANAGEMENT, SCOPE_USER_MANAGEMENT, "/users" },
    { SCOPE_SSO_MANAGEMENT, SCOPE_SSO_MANAGEMENT, "/sso" },
    { SCOPE_API_KEY_MANAGEMENT, SCOPE_API_KEY_MANAGEMENT, "/api_key" },
};

/* ---- names ---- */

bool scopes_add(struct scopes *s, struct view name)
{
    s->is_limited = true;
    for (unsigned i = 0; i < SCOPE_COUNT; i++) {
        if (view_eq_str(name, catalog[i].name)) {
            s->bits |= UINT32_C(1) << i;
            return true;
        }
    }
    return false;
}

struct scopes scopes_of_json(const json_t *list)
{
    struct scopes s = { .is_limited = list && !view_eq_str(json_string_view(list), "unset") };

    for (size_t i = 0; i < json_array_size(list); i++)
        (void)scopes_add(&s, json_string_view(json_array_get(list, i)));
    return s;
}

json_t *scopes_as_json(struct scopes s)
{
    json_t *list = s.is_limited ? json_array() : json_string("unset");

    for (unsigned i = 0; s.is_limited && i < SCOPE_COUNT; i++) {
        if (scopes_have(s, (enum scope)i))
            (void)json_array_append_new(list, json_string(catalog[i].name));
    }
    return list;
}

json_t *scopes_catalog(bool for_users)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < (for_users ? SCOPE_COUNT : SCOPE_USER_MANAGEMENT); i++) {
        json_t *row = json_pack("{s:s, s:s}", "name", catalog[i].name, "desc", catalog[i].text);

        if (i >= SCOPE_USER_MANAGEMENT)
            (void)json_object_set_new(row, "admin_only", json_boolean(ADMINISTRATORS_ONLY >> i & 1u));
        (void)json_array_append_new(list, row);
    }
    return list;
}

/* ---- who may hold what ---- */

struct scopes scopes_simplified(struct scopes s, enum scope_holder holder)
{
    uint32_t everything = holder == HOLDER_KEY             ? KEY_SCOPES
                          : holder == HOLDER_PUBLISHER_KEY ? BIT(PUBLISH)
                                                           : ALL_SCOPES;

    return s.bits == everything ? (struct scopes){ .is_limited = false } : s;
}

const char *scopes_misfit(struct scopes s, enum scope_holder holder)
{
    if (holder == HOLDER_PUBLISHER_KEY && (s.bits & ~BIT(PUBLISH)))
        return "a publisher can have only the scope publish";
    if (holder == HOLDER_KEY && (s.bits & ~KEY_SCOPES))
        return "an API key cannot have the scopes that manage users, second factors, sign-on or keys";
    if (holder == HOLDER_VIEWER && (s.bits & ADMINISTRATORS_ONLY))
        return "only an administrator can have user_management, sso_management or api_key_management";
    return NULL;
}

bool scopes_mix_privileges(struct scopes s)
{
    return (s.bits & PRIVILEGES) && (s.bits & ~(PRIVILEGES | BIT(MFA_MANAGEMENT))) && s.bits != KEY_SCOPES;
}

/* ---- routes ---- */

/* The length of the longest of `prefixes` that covers the path; 0: none does. */
static size_t longest_prefix(const char *prefixes, const char *path)
{
    size_t longest = 0;

    while (*prefixes) {
        size_t len = strcspn(prefixes, " ");

        if (strncmp(path, prefixes, len) == 0 && (path[len] == '\0' || path[len] == '/'))
            longest = max_size(longest, len);
        prefixes += len + (prefixes[len] == ' ');
    }
    return longest;
}

bool scopes_allow_route(struct scopes s, const char *route_path, bool is_change)
{
    size_t longest = 0;
    bool   is_allowed = !s.is_limited;

    for (size_t i = 0; s.is_limited && i < ARRAY_LEN(areas); i++) {
        size_t     len = longest_prefix(areas[i].prefixes, route_path);
        enum scope needed = is_change ? areas[i].to_change : areas[i].to_read;

        if (len > longest) {
            longest = len;
            is_allowed = needed == ANY_SCOPE || scopes_have(s, needed);
        }
    }
    return is_allowed;
}
