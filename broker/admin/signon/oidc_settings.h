#pragma once
/*
 * oidc_settings.h - dashboard.sso.oidc, read and checked. Settings with any fault let nobody in.
 *
 * Ownership  oidc_fini(). The snapshot outlives it.
 * Threads    any that may wait: a secret may be in a file or a vault.
 */
#include "broker/lib/client/proxy.h"
#include "conf/settings/section.h"

/* clang-format off */
#define OIDC_SETTINGS(F) \
    F(BOOL, enable, "false", NULL, "Whether users can sign on with this provider.") \
    F(STRING, backend, "oidc", IS(.one_of = "oidc"), "Accepted; it is always oidc.") \
    F(STRING, issuer, "", IS(.required = true, .syntax = CONF_URL), "URL of the provider. For Entra ID: https://login.microsoftonline.com/TENANT/v2.0.") \
    F(STRING, clientid, "", IS(.required = true), "Client ID of this application at the provider.") \
    F(SECRET, secret, "", NULL, "Client secret.") \
    F(STRING, dashboard_addr, "http://127.0.0.1:18083", IS(.syntax = CONF_URL), "The dashboard's URL as browsers see it. Register it with /api/v5/sso/oidc/callback appended as the redirect URI.") \
    F(STRINGS, scopes, "openid", NULL, "Scopes that are requested from the provider.") \
    F(STRING, name_var, "${sub}", NULL, "Template of the user name, over the claims.") \
    F(STRING, name_var_source, "userinfo", IS(.one_of = "userinfo id_token"), "Where the claims for name_var come from.") \
    F(STRING, role_expr, "", NULL, "jq program that turns the claims into administrator or viewer; any other result refuses the user. Empty: only users who have signed on before get in; with profile = legacy, every user of the provider does, a new one as a viewer.") \
    F(STRING, role_source, "userinfo", IS(.one_of = "userinfo id_token"), "Where the claims for role_expr come from. Entra ID has roles in the id_token.") \
    F(BOOL, force_mfa, "false", NULL, "Whether users also need a TOTP code that Mainspring checks.") \
    F(DURATION_S, session_expiry, "5m", NULL, "Time that a user has for logging in at the provider.") \
    F(DURATION_S, max_session_time, "12h", NULL, "Time after which a user must sign on again, even if active. Not in EMQX.") \
    F(STRINGS, preferred_auth_methods, "client_secret_post, client_secret_basic, none", IS(.one_of = "private_key_jwt client_secret_jwt client_secret_post client_secret_basic none"), "How Mainspring logs in at the token endpoint: the first method that the provider offers and that has its credential.") \
    F(RAW, client_jwks, NULL, IS(.one_of = "none"), "none, or the private key for private_key_jwt.") \
    F(RAW, api_tokens, NULL, NULL, "Access tokens of the provider as credentials for the REST API. Not in EMQX.") \
    F(TLS, ssl, NULL, NULL, "TLS towards the provider, whose certificate is always verified.") \
    PROXY_ROW(F) \
    F(BOOL, require_pkce, "true", NULL, "Accepted; PKCE is always used.") \
    F(STRING, provider, "generic", IS(.one_of = "generic okta"), "Accepted; all providers are treated alike.") \
    F(STRINGS, fallback_methods, "RS256", NULL, "Accepted; the provider's keys decide the algorithm.") \
    F(STRING, namespace_source, "userinfo", NULL, "Accepted; there are no namespaces.") \
    F(STRING, namespace_expr, "", NULL, "Accepted only if empty: there are no namespaces.")

#define OIDC_API_TOKENS(F) \
    F(BOOL, enable, "false", NULL, "Whether the REST API accepts the provider's access tokens.") \
    F(STRINGS, audiences, "", NULL, "Accepted values of aud. Empty: clientid.") \
    F(STRINGS, issuers, "", NULL, "Accepted values of iss. Empty: issuer. Entra ID's version 1 tokens have https://sts.windows.net/TENANT/.") \
    F(STRING, name_var, "${sub}", NULL, "Template of the caller's name in logs, over the token's claims.") \
    F(STRING, role_expr, "", NULL, "jq program that turns the claims into administrator, viewer or publisher; any other result refuses the token. Empty: the role_expr of sign-on.") \
    F(STRING, scopes_expr, "", NULL, "jq program that turns the claims into a list of scopes. Empty: only the role limits the caller.") \
    F(BOOL, allow_users, "false", NULL, "Whether tokens that were issued to persons are accepted too. They are never asked for a TOTP code.")

#define OIDC_CLIENT_JWKS(F) \
    F(STRING, type, "file", IS(.one_of = "file"), "Accepted; it is always file.") \
    F(STRING, file, "", IS(.file = CONF_FILE_OTHER, .scope = CONF_PER_NODE, .required = true), "Path of a JWK or JWKS with an RSA private key.")
/* clang-format on */

struct oidc_settings {
    OIDC_SETTINGS(CONF_SECTION_FIELD)
};
struct oidc_api_tokens {
    OIDC_API_TOKENS(CONF_SECTION_FIELD)
};
conf_schema_fn oidc_settings_schema;

struct oidc {
    struct conf                  *conf;
    const struct oidc_settings   *settings;
    const struct oidc_api_tokens *api_tokens;
    struct view                   dashboard; /* dashboard_addr without a final slash */
    struct proxy                  proxy;
    struct conf_section           _settings, _api_tokens;
};

/* Cheap, and true also for settings that oidc_read() refuses. */
bool oidc_is_enabled(const struct conf *conf);
/* ST_NOT_FOUND: it is not enabled. ST_INVALID: `why` has the cause. Call oidc_fini() whatever the result. */
MUST_USE enum status oidc_read(struct conf *conf, struct oidc *out, struct buffer *why);
void                 oidc_fini(struct oidc *o);

/* Whether the text is an http or https URL that can stand in a header. */
bool oidc_is_url(const char *text);
/* Equal but for a final slash. */
bool oidc_is_same_issuer(struct view a, const char *b);
