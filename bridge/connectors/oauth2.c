/* oauth2.c - see oauth2.h. */
#include "bridge/connectors/oauth2.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/base64.h"
#include "broker/lib/base/clock.h"

enum { ANSWER_MAX = 64 * 1024, HOLDS_S = 300 };    /* a token of which nobody says how long it holds */

#define SETTINGS(F)                                                                                       \
    F(BOOL,     enable, "true",                    NULL, "Whether tokens are fetched.")                   \
    F(STRING, grant_type, "client_credentials", IS(.one_of = "client_credentials"),                                  \
      "Only client_credentials is supported.")                                                                       \
    F(STRING,   endpoint_uri, "",                  IS(.syntax = CONF_URL, .alternative = "endpoint"), "URL of the token endpoint.")                    \
    F(STRING, token_endpoint, "", IS(.syntax = CONF_URL, .alternative = "endpoint"), "EMQX's name of endpoint_uri.") \
    F(STRING,   client_id, "",                     IS(.scope = CONF_PER_NODE), "OAuth 2.0 client ID.")                          \
    F(SECRET,   client_secret, "",                 NULL, "Client secret; file://PATH reads it from a file.") \
    F(STRING,   scope, "",                         NULL, "Scope of the token.")                           \
    F(DURATION, timeout, "10s",                    NULL, "Timeout of a token request.")                  \
    F(TLS,      ssl, NULL,                         NULL, "TLS towards the token server; without it, the connector's applies.")
CONF_SECTION(oauth2_settings, SETTINGS)
CONF_RAW_FIELDS(http_server, oauth2, oauth2_settings)

static const struct oauth2_settings *settings_of(const struct oauth2 *o)
{
    return o->_settings.settings;
}

static const char *endpoint_of(const struct oauth2 *o)
{
    return *settings_of(o)->endpoint_uri ? settings_of(o)->endpoint_uri : settings_of(o)->token_endpoint;
}

bool oauth2_init(struct oauth2 *o, const struct conf *conf, const struct conf_value *settings,
                 const struct http_tls *tls, char *error, size_t error_size)
{
    struct buffer why;
    bool          ok = true;

    *o = (struct oauth2){ ._tls = tls };
    if (!settings || settings->type != CONF_V_OBJECT)
        return true;
    buffer_init(&why);
    if (conf_section_read(oauth2_settings_schema(), conf, settings, &o->_settings, &why) != ST_OK)
        ok = false;
    else if (settings_of(o)->enable &&
             (strcmp(settings_of(o)->grant_type, "client_credentials") != 0 || strncmp(endpoint_of(o), "http", 4) != 0))
        buffer_printf(&why, "oauth2 wants an endpoint_uri, and knows client_credentials");
    if (buffer_len(&why))
        (void)snprintf(error, error_size, "%.*s", VIEW_ARG(buffer_view(&why)));
    ok = ok && buffer_len(&why) == 0;
    if (ok && conf_value_get(settings, VIEW("ssl"))) {
        tls_files_init(&o->_own_tls, &settings_of(o)->ssl, (struct conf *)(uintptr_t)conf);
        o->_tls = &o->_own_tls.tls;
    }
    buffer_fini(&why);
    return ok;
}

void oauth2_fini(struct oauth2 *o)
{
    oauth2_forget(o);
    tls_files_fini(&o->_own_tls);
    conf_section_free(&o->_settings);
}

void oauth2_forget(struct oauth2 *o)
{
    free(o->_header);
    o->_header = NULL;
}

static void put_field(struct buffer *body, const char *name, const char *value)
{
    buffer_printf(body, "&%s=", name);
    http_escape(view_of(value), body);
}

static bool take_token(struct oauth2 *o, struct view answer)
{
    json_t     *j = json_loadb(answer.p ? answer.p : "", answer.len, 0, NULL);
    const char *token = json_string_value(json_object_get(j, "access_token"));
    json_int_t  holds_s = json_integer_value(json_object_get(j, "expires_in"));

    if (token && asprintf(&o->_header, "authorization: Bearer %s", token) < 0)
        abort();
    if (holds_s <= 0 || holds_s > 7 * 24 * 3600)
        holds_s = HOLDS_S;
    o->_renew_ms = clock_monotonic_ms() + (uint64_t)holds_s * 800;    /* at four fifths of its life */
    json_decref(j);
    return token != NULL;
}

/* RFC 6749, 2.3.1: name and secret are form-encoded before they are joined. */
static void put_basic_header(const struct oauth2_settings *s, struct buffer *out)
{
    struct buffer pair;

    buffer_init(&pair);
    http_escape(view_of(s->client_id), &pair);
    buffer_append(&pair, ":", 1);
    http_escape(view_of(s->client_secret), &pair);
    buffer_append_view(out, VIEW("authorization: Basic "));
    base64_write(buffer_view(&pair), out);
    buffer_append(out, "", 1);
    buffer_fini(&pair);
}

/* Returns the HTTP status, or 0. With a token, o->_header is set. */
static unsigned request_token(struct oauth2 *o, struct http_caller *http, char *error, size_t error_size)
{
    const char                   *headers[] = { "content-type: application/x-www-form-urlencoded", "accept: application/json", NULL };
    const struct oauth2_settings *s = settings_of(o);
    struct http_request           r = { .method = "POST",
                                        .url = endpoint_of(o),
                                        .headers = headers,
                                        .header_count = o->_uses_basic ? 3 : 2,
                                        .timeout_ms = (uint32_t)min_u64(s->timeout, 3600 * 1000),
                                        .connect_timeout_ms = (uint32_t)min_u64(s->timeout, 3600 * 1000),
                                        .answer_max = ANSWER_MAX,
                                        .tls = o->_tls };
    struct buffer                 body, basic;
    bool                          ok;

    buffer_init(&body);
    buffer_init(&basic);
    buffer_printf(&body, "grant_type=%s", s->grant_type);
    if (o->_uses_basic) {
        put_basic_header(s, &basic);
        headers[2] = buffer_view(&basic).p;
    } else {
        put_field(&body, "client_id", s->client_id);
        put_field(&body, "client_secret", s->client_secret);
    }
    if (*s->scope)
        put_field(&body, "scope", s->scope);
    r.body = buffer_view(&body);
    http_caller_ask(http, &r);
    ok = r.st == ST_OK && r.code == 200 && take_token(o, buffer_view(&r.answer));
    if (!ok)    /* an answer may have secrets: its status says enough */
        (void)snprintf(error, error_size, "no token: %s %u", r.st == ST_OK ? "HTTP" : r.error, r.code);
    http_request_fini(&r);
    buffer_fini(&body);
    buffer_fini(&basic);
    return r.code;
}

/* A token server must take the secret as Basic authentication and may take it in the body; some take only the body. */
static bool fetch(struct oauth2 *o, struct http_caller *http, char *error, size_t error_size)
{
    unsigned status = request_token(o, http, error, error_size);

    if (status == 400 || status == 401 || status == 403) {
        o->_uses_basic = !o->_uses_basic;
        (void)request_token(o, http, error, error_size);
    }
    return o->_header != NULL;
}

bool oauth2_header(struct oauth2 *o, struct http_caller *http, const char **header, char *error, size_t error_size)
{
    *header = NULL;
    if (!settings_of(o) || !settings_of(o)->enable)
        return true;
    if (!o->_header || clock_monotonic_ms() >= o->_renew_ms) {
        oauth2_forget(o);
        if (!fetch(o, http, error, error_size))
            return false;
    }
    *header = o->_header;
    return true;
}
