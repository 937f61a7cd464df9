/* entra.c - the settings of an identity, and the requests of its methods. token_cache.c decides when to ask. */
#include "bridge/azure/entra.h"

#include <openssl/sha.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/azure/arc_challenge.h"
#include "bridge/azure/client_assertion.h"
#include "bridge/azure/service_text.h"
#include "bridge/azure/token_cache.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/base/text/url.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/client/server.h"
#include "broker/lib/client/tls_files.h"

/* clang-format off */
#define SETTINGS(F)                                                                                                     \
    F(STRING,   method, "",               IS(.required = true, .one_of = "client_secret certificate workload_identity managed_identity azure_arc"), "client_secret, certificate, workload_identity, managed_identity or azure_arc. Required.") \
    F(STRING,   tenant_id, "",            NULL, "Directory (tenant) ID. workload_identity: empty means $AZURE_TENANT_ID.") \
    F(STRING,   client_id, "",            IS(.scope = CONF_PER_NODE), "Application (client) ID. workload_identity: empty means $AZURE_CLIENT_ID. managed_identity: empty means the system-assigned identity.") \
    F(SECRET,   client_secret, "",        IS(.when = "method=client_secret", .required = true), "client_secret: the secret's value.")                                   \
    F(STRING,   certfile, "",             IS(.file = CONF_FILE_CHAIN, .scope = CONF_PER_NODE, .when = "method=certificate", .required = true), "certificate: PEM file of the application's RSA certificate.")          \
    F(STRING,   keyfile, "",              IS(.file = CONF_FILE_KEY, .scope = CONF_PER_NODE, .when = "method=certificate"), "certificate: PEM file of its private key. Empty: certfile has the key.") \
    F(SECRET,   password, "",             IS(.when = "method=certificate"), "certificate: password of an encrypted key.")                           \
    F(STRING,   federated_token_file, "", IS(.file = CONF_FILE_OTHER, .scope = CONF_PER_NODE, .when = "method=workload_identity"), "workload_identity: file of the service account token. Empty: $AZURE_FEDERATED_TOKEN_FILE.") \
    F(STRING,   authority_host, "",       IS(.syntax = CONF_URL), "URL of the token service. Empty: https://login.microsoftonline.com, or for workload_identity $AZURE_AUTHORITY_HOST.") \
    F(STRING,   managed_identity_endpoint, "http://169.254.169.254", IS(.when = "method=managed_identity", .syntax = CONF_URL), "managed_identity: URL of the instance metadata service. It is never reached through a proxy.") \
    F(STRING,   arc_endpoint, "",         IS(.when = "method=azure_arc", .syntax = CONF_URL), "azure_arc: token URL of the agent, on a loopback address. Empty: $IDENTITY_ENDPOINT.") \
    F(STRING,   arc_key_dir, "/var/opt/azcmagent/tokens", IS(.file = CONF_FILE_OTHER, .scope = CONF_PER_NODE, .when = "method=azure_arc"), "azure_arc: folder of the agent's key files. No file elsewhere is read.") \
    F(STRING,   audience, "",             NULL, "Audience of the tokens, for sovereign clouds and Private Link. Empty: that of the service.") \
    F(DURATION, timeout, "10s",           NULL, "Timeout of a token request.")                                          \
    F(SECRET,   proxy, "",                IS(.secrecy = CONF_SHOWN_PROXY), "Proxy for the token service. Empty: that of the connector. none: a direct connection.") \
    F(TLS,      ssl, NULL,                NULL, "TLS towards the token service, whose certificate is always verified. Without it, the connector's cacertfile applies.")
/* clang-format on */
CONF_SECTION(entra_settings, SETTINGS)
CONF_RAW_FIELDS(any, entra, entra_settings)

#define PUBLIC_AUTHORITY "https://login.microsoftonline.com"

enum { ANSWER_MAX = 256 * 1024, LIFETIME_MAX_S = 7 * 24 * 3600, TIMEOUT_MAX_MS = 600000 };

enum method { BY_SECRET, BY_CERTIFICATE, BY_WORKLOAD_IDENTITY, BY_MANAGED_IDENTITY, BY_ARC, METHODS };
static const char *const method_names[METHODS] = { "client_secret", "certificate", "workload_identity",
                                                   "managed_identity", "azure_arc" };

struct entra {
    struct conf_section          section;
    const struct entra_settings *settings;
    enum method                  method;
    const char                  *client_id;
    char                        *audience, *url, *token_file;
    struct tls_files             credential;    /* certfile, keyfile and password */
    struct tls_files             own_tls;       /* of the block's `ssl` */
    struct http_tls              tls;
    struct proxy                 proxy;
    struct token_key             key;
};

/* ---- settings ---- */

/* These ask an endpoint of the machine itself, with GET and without a credential of their own. */
static bool is_managed(const struct entra *e)
{
    return e->method == BY_MANAGED_IDENTITY || e->method == BY_ARC;
}

/* Only workload identity reads these variables: Kubernetes injects them for this purpose. */
static const char *setting_or_variable(const struct entra *e, const char *setting, const char *variable)
{
    const char *value = !*setting && e->method == BY_WORKLOAD_IDENTITY ? getenv(variable) : NULL;

    return value ? value : setting;
}

static struct view without_final_slash(const char *text)
{
    struct view v = view_of(text);

    while (v.len > 0 && v.p[v.len - 1] == '/')
        v.len--;
    return v;
}

/* The following return NULL, or what is wrong. */

static const char *read_method(struct entra *e)
{
    for (unsigned m = 0; m < METHODS; m++) {
        e->method = (enum method)m;
        if (strcmp(e->settings->method, method_names[m]) == 0)
            return NULL;
    }
    return "method must be client_secret, certificate, workload_identity, managed_identity or azure_arc";
}

static const char *read_credential(struct entra *e, const struct conf *conf)
{
    const struct entra_settings *s = e->settings;
    const struct conf_tls_client files = {
        .cacertfile = (char[]){ "" }, .certfile = s->certfile, .keyfile = s->keyfile, .password = s->password
    };

    e->client_id = setting_or_variable(e, s->client_id, "AZURE_CLIENT_ID");
    e->token_file =
        conf_expand_path(conf, setting_or_variable(e, s->federated_token_file, "AZURE_FEDERATED_TOKEN_FILE"));
    tls_files_init(&e->credential, &files, (struct conf *)(uintptr_t)conf);
    if (!is_managed(e) && !*e->client_id)
        return "client_id is missing";
    if (e->method == BY_ARC && *e->client_id)
        return "azure_arc has only the machine's own identity; leave out client_id";
    if (e->method == BY_SECRET && !*s->client_secret)
        return "client_secret is missing";
    if (e->method == BY_CERTIFICATE && !*s->certfile)
        return "certfile is missing";
    if (e->method == BY_WORKLOAD_IDENTITY && !*e->token_file)
        return "federated_token_file is missing, and AZURE_FEDERATED_TOKEN_FILE is not set";
    return NULL;
}

static const char *write_managed_identity_url(const struct entra *e, struct buffer *url)
{
    struct view endpoint = without_final_slash(e->settings->managed_identity_endpoint);

    buffer_printf(url, "%.*s/metadata/identity/oauth2/token?api-version=2018-02-01&resource=", VIEW_ARG(endpoint));
    http_escape(view_of(e->audience), url);
    if (*e->client_id) {
        buffer_append_view(url, VIEW("&client_id="));
        http_escape(view_of(e->client_id), url);
    }
    if (!url_is_http(e->settings->managed_identity_endpoint))
        return "managed_identity_endpoint must be an http or https URL";
    return NULL;
}

static const char *write_arc_url(const struct entra *e, struct buffer *url)
{
    const char *endpoint = *e->settings->arc_endpoint ? e->settings->arc_endpoint : getenv("IDENTITY_ENDPOINT");

    if (!endpoint)
        return "arc_endpoint is missing, and IDENTITY_ENDPOINT is not set";
    buffer_printf(url, "%s?api-version=2020-06-01&resource=", endpoint);
    http_escape(view_of(e->audience), url);
    return arc_endpoint_is_local(endpoint)
               ? NULL
               : "arc_endpoint must begin with http://127.0.0.1:PORT or http://localhost:PORT";
}

static const char *write_token_url(const struct entra *e, struct buffer *url)
{
    const char *tenant = setting_or_variable(e, e->settings->tenant_id, "AZURE_TENANT_ID");
    const char *host = setting_or_variable(e, e->settings->authority_host, "AZURE_AUTHORITY_HOST");
    struct view authority = without_final_slash(*host ? host : PUBLIC_AUTHORITY);

    buffer_printf(url, "%.*s/", VIEW_ARG(authority));
    http_escape(view_of(tenant), url);
    buffer_append_view(url, VIEW("/oauth2/v2.0/token"));
    if (!*tenant)
        return "tenant_id is missing";
    return url_is_https(authority.p) ? NULL : "authority_host must be an https URL";
}

static const char *read_endpoint(struct entra *e, const char *service_audience)
{
    struct view   audience = without_final_slash(*e->settings->audience ? e->settings->audience : service_audience);
    struct buffer url;
    const char   *problem;

    if (audience.len > strlen("/.default") &&
        view_eq_str(view_skip(audience, audience.len - strlen("/.default")), "/.default"))
        audience.len -= strlen("/.default");
    e->audience = mem_strndup(audience);
    buffer_init(&url);
    if (e->method == BY_ARC)
        problem = write_arc_url(e, &url);
    else
        problem = is_managed(e) ? write_managed_identity_url(e, &url) : write_token_url(e, &url);
    e->url = mem_strndup(buffer_view(&url));
    buffer_fini(&url);
    return problem;
}

/* The connector's client certificate and server name are for the service, not for the token endpoint. */
static bool read_transport(struct entra *e, const struct entra_options *o, char *error, size_t error_size)
{
    e->tls = (struct http_tls){ .ca_file = o->tls ? o->tls->ca_file : NULL };
    if (conf_value_get(o->settings, VIEW("ssl"))) {
        tls_files_init(&e->own_tls, &e->settings->ssl, (struct conf *)(uintptr_t)o->conf);
        e->tls = e->own_tls.tls;
    }
    e->tls.verify = true;
    if (is_managed(e)) {
        e->proxy.kind = PROXY_NONE; /* its endpoint answers only this machine */
        return true;
    }
    if (o->proxy)
        e->proxy = *o->proxy;
    return !*e->settings->proxy || proxy_parse(e->settings->proxy, &e->proxy, error, error_size);
}

static void make_cache_key(struct entra *e)
{
    const char *const parts[] = { e->settings->method,
                                  e->url,
                                  e->client_id,
                                  e->audience,
                                  e->settings->client_secret,
                                  e->settings->password,
                                  e->credential.tls.cert_file,
                                  e->credential.tls.key_file,
                                  e->token_file };
    struct buffer     all;

    buffer_init(&all);
    for (size_t i = 0; i < ARRAY_LEN(parts); i++)
        buffer_append(&all, parts[i], strlen(parts[i]) + 1);
    (void)SHA256((const unsigned char *)buffer_view(&all).p, buffer_len(&all), e->key.digest);
    buffer_fini(&all);
}

static bool read_settings(struct entra *e, const struct entra_options *o, struct buffer *why)
{
    const char *problem;
    char        cause[160];

    if (conf_section_read(entra_settings_schema(), o->conf, o->settings, &e->section, why) != ST_OK)
        return false;
    e->settings = e->section.settings;
    problem = read_method(e);
    if (!problem)
        problem = read_credential(e, o->conf);
    if (!problem)
        problem = read_endpoint(e, o->audience);
    if (!problem && !read_transport(e, o, cause, sizeof(cause)))
        problem = cause;
    if (problem)
        buffer_append_view(why, view_of(problem));
    return !problem;
}

struct entra *entra_new(const struct entra_options *o, char *error, size_t error_size)
{
    struct entra *e = mem_zalloc(sizeof(*e));
    struct buffer why;

    buffer_init(&why);
    if (read_settings(e, o, &why)) {
        make_cache_key(e);
    } else {
        (void)snprintf(error, error_size, "entra: %.*s", VIEW_ARG(buffer_view(&why)));
        entra_free(e);
        e = NULL;
    }
    buffer_fini(&why);
    return e;
}

void entra_free(struct entra *e)
{
    if (!e)
        return;
    tls_files_fini(&e->credential);
    tls_files_fini(&e->own_tls);
    conf_section_free(&e->section);
    free(e->audience);
    free(e->url);
    free(e->token_file);
    free(e);
}

/* ---- the request ---- */

static void append_field(struct buffer *form, const char *name, struct view value)
{
    buffer_printf(form, "&%s=", name);
    http_escape(value, form);
}

/* Reads the file for each request, because the kubelet replaces it. */
static bool read_federated_token(const struct entra *e, struct buffer *out, struct token_grant *g)
{
    struct text_file f;
    struct view      line;
    bool             is_open = text_file_open(&f, e->token_file) == ST_OK;
    bool             ok = is_open && text_file_next_line(&f, &line);

    if (ok)
        buffer_append_view(out, text_trim(line));
    else
        (void)snprintf(g->error, sizeof(g->error), "entra: %.100s: %.80s", e->token_file,
                       is_open ? "the file is empty" : f.error);
    text_file_close(&f);
    return ok;
}

/* Appends what proves the identity: the secret, or an assertion. */
static bool read_proof(const struct entra *e, struct buffer *proof, struct token_grant *g)
{
    const char *problem = NULL;

    if (e->method == BY_WORKLOAD_IDENTITY)
        return read_federated_token(e, proof, g);
    if (e->method == BY_SECRET)
        buffer_append_view(proof, view_of(e->settings->client_secret));
    else if (e->method == BY_CERTIFICATE)
        problem = client_assertion_write(&e->credential.tls, e->client_id, e->url, proof);
    if (problem)
        (void)snprintf(g->error, sizeof(g->error), "entra: %s", problem);
    return !problem;
}

static void write_form(const struct entra *e, struct view proof, struct buffer *form)
{
    buffer_append_view(form, VIEW("grant_type=client_credentials"));
    append_field(form, "client_id", view_of(e->client_id));
    append_field(form, "scope", view_of(e->audience));
    http_escape(VIEW("/.default"), form);
    if (e->method != BY_SECRET)
        append_field(form, "client_assertion_type", VIEW("urn:ietf:params:oauth:client-assertion-type:jwt-bearer"));
    append_field(form, e->method == BY_SECRET ? "client_secret" : "client_assertion", proof);
}

/* The managed-identity endpoint writes numbers as strings. */
static int64_t number_of(const json_t *answer, const char *name)
{
    const json_t *v = json_object_get(answer, name);

    return json_is_string(v) ? strtoll(json_string_value(v), NULL, 10) : json_integer_value(v);
}

/* A token goes into header lines and SASL messages, so it may have only printable ASCII. */
static bool is_token_text(const char *text)
{
    for (const char *c = text; c && *c; c++) {
        if ((unsigned char)*c <= ' ' || (unsigned char)*c > '~')
            return false;
    }
    return text && *text;
}

/* The managed-identity endpoint serves cached tokens, so expires_on can come before expires_in ends. */
static void take_token(const json_t *answer, struct token_grant *g)
{
    const char *text = json_string_value(json_object_get(answer, "access_token"));
    int64_t     now_s = (int64_t)(clock_unix_ms() / 1000), end_s = number_of(answer, "expires_on");
    int64_t     lifetime_s = number_of(answer, "expires_in");

    if (end_s > now_s && (lifetime_s <= 0 || end_s - now_s < lifetime_s))
        lifetime_s = end_s - now_s;
    if (!is_token_text(text) || lifetime_s <= 0) {
        (void)snprintf(g->error, sizeof(g->error), "entra: the answer has no access_token with a lifetime");
        return;
    }
    g->text = mem_strdup(text);
    g->lifetime_ms = min_u64((uint64_t)lifetime_s, LIFETIME_MAX_S) * 1000;
}

/* The description's first line has the AADSTS code. Only the code is shown if the text repeats the credential. */
static void describe_refusal(unsigned status, const json_t *answer, struct view proof, struct token_grant *g)
{
    const char *text = json_string_value(json_object_get(answer, "error_description"));
    size_t      len;

    text = text ? text : "";
    len = strcspn(text, "\r\n");
    if (proof.len > 0 && memmem(text, strlen(text), proof.p, min_size(proof.len, 16)))
        len = strncmp(text, "AADSTS", 6) == 0 ? 6 + strspn(text + 6, "0123456789") : 0;
    (void)snprintf(g->error, sizeof(g->error), "entra: HTTP %u %.*s", status, (int)min_size(len, 170), text);
    unicode_repair(g->error);
}

/* The caller finishes *r. `proof` is empty for a managed identity, except in the answer to Azure Arc's challenge. */
static void perform_request(const struct entra *e, struct view proof, struct http_request *r)
{
    const char   *headers[2] = { is_managed(e) ? "Metadata: true" : "Content-Type: application/x-www-form-urlencoded" };
    uint32_t      timeout_ms = (uint32_t)min_u64(max_u64(e->settings->timeout, 1), TIMEOUT_MAX_MS);
    struct buffer text;

    *r = (struct http_request){ .method = is_managed(e) ? "GET" : "POST",
                                .url = e->url,
                                .headers = headers,
                                .header_count = 1,
                                .timeout_ms = timeout_ms,
                                .connect_timeout_ms = timeout_ms,
                                .answer_max = ANSWER_MAX,
                                .tls = &e->tls,
                                .proxy = &e->proxy,
                                .keeps_headers = e->method == BY_ARC,
                                .given_up = server_given_up() };
    buffer_init(&text);
    if (!is_managed(e)) {
        write_form(e, proof, &text);
        r->body = buffer_view(&text);
    } else if (proof.len > 0) {
        buffer_printf(&text, "Authorization: Basic %.*s%c", VIEW_ARG(proof), '\0');
        headers[r->header_count++] = buffer_view(&text).p;
    }
    http_request_perform(r);
    r->headers = NULL;
    r->body = VIEW_NONE;
    buffer_fini(&text);
}

static void read_answer(const struct entra *e, const struct http_request *r, struct view proof, struct token_grant *g)
{
    json_t *answer = json_loadb(buffer_view(&r->answer).p, buffer_len(&r->answer), 0, NULL);

    g->retry_after_ms = r->retry_after_ms;
    /* The instance metadata service answers 404 and 410 while it is being updated. */
    g->may_pass =
        service_failure_may_pass(r) || (e->method == BY_MANAGED_IDENTITY && (r->code == 404 || r->code == 410));
    if (r->st != ST_OK)
        (void)snprintf(g->error, sizeof(g->error), "entra: %s", r->error);
    else if (r->code == 200)
        take_token(answer, g);
    else
        describe_refusal(r->code, answer, proof, g);
    json_decref(answer);
}

static void request_token(const struct entra *e, struct buffer *proof, struct token_grant *g)
{
    struct http_request r;
    bool                ok = true;

    perform_request(e, buffer_view(proof), &r);
    if (e->method == BY_ARC && r.st == ST_OK && r.code == 401) {
        ok = arc_read_secret(http_answer_header(&r, "www-authenticate"), e->settings->arc_key_dir, proof, g->error,
                             sizeof(g->error));
        if (ok) {
            http_request_fini(&r);
            perform_request(e, buffer_view(proof), &r);
        }
    }
    if (ok)
        read_answer(e, &r, buffer_view(proof), g);
    http_request_fini(&r);
}

static void fetch_token(void *entra, struct token_grant *g)
{
    struct buffer proof;

    buffer_init(&proof);
    if (read_proof(entra, &proof, g))
        request_token(entra, &proof, g);
    buffer_fini(&proof);
}

bool entra_get_token(struct entra *e, struct entra_token *out, char *error, size_t error_size)
{
    return token_cache_get(&e->key, fetch_token, e, out, error, error_size);
}

void entra_token_fini(struct entra_token *t)
{
    free(t->text);
    t->text = NULL;
}

void entra_reject_token(struct entra *e, const struct entra_token *t)
{
    token_cache_reject(&e->key, t->text);
}
