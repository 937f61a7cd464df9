/* identity.c - see identity.h. */
#include "bridge/fleet/gateway/identity.h"

#include <inttypes.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <poll.h>
#include <stdlib.h>

#include "bridge/federation/peer.h"
#include "bridge/fleet/gateway/cluster_files.h"
#include "bridge/fleet/gateway/renewal.h"
#include "broker/core/broker.h"
#include "broker/core/transport/tls_sites.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/client/server.h"
#include "broker/lib/expr/json_text.h"

enum { ANSWER_MS = 60000, WRITE_MS = 20000, PASSWORD_SIZE = 200 };

/* ---- TLS ---- */

struct pins {
    const char *hashes;
    bool        has_failed;
};

/* The server sends its authority along. The chain is verified against that, if its hash is pinned. */
static int verify_server(X509_STORE_CTX *context, void *arg)
{
    struct pins    *pins = arg;
    STACK_OF(X509) *sent = X509_STORE_CTX_get0_untrusted(context), *trusted = sk_X509_new_null();
    bool            is_valid;

    for (int i = 0; trusted && i < sk_X509_num(sent); i++) {
        struct fleet_hash hash = pki_hash_certificate(sk_X509_value(sent, i));

        if (hash.text[0] && strstr(pins->hashes, hash.text))
            (void)sk_X509_push(trusted, sk_X509_value(sent, i));
    }
    X509_STORE_CTX_set0_trusted_stack(context, trusted);
    X509_STORE_CTX_set_flags(context, X509_V_FLAG_NO_CHECK_TIME);
    is_valid = X509_verify_cert(context) == 1;
    X509_STORE_CTX_set0_trusted_stack(context, NULL);
    sk_X509_free(trusted);
    pins->has_failed = !is_valid;
    return is_valid;
}

/* `identity` may be empty. OpenSSL demands the key usage serverAuth, which no site's certificate has. */
static SSL_CTX *new_context(struct pins *pins, struct view identity)
{
    static const unsigned char protocols[] = "\x0f" TLS_SITES_PROTOCOL "\x08http/1.1";
    SSL_CTX                   *context = SSL_CTX_new(TLS_client_method());
    EVP_PKEY                  *key = pki_key_read(identity);
    X509                      *cert = pki_certificate_read(identity);
    bool                       is_made = context && SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION) == 1 &&
                   SSL_CTX_set_alpn_protos(context, protocols, sizeof(protocols) - 1) == 0 &&
                   (identity.len == 0 || (key && cert && SSL_CTX_use_cert_and_key(context, cert, key, NULL, 1) == 1));

    _Static_assert(sizeof(TLS_SITES_PROTOCOL) - 1 == 0x0f, "its length stands before it");
    X509_free(cert);
    EVP_PKEY_free(key);
    ERR_clear_error();
    if (!is_made) {
        SSL_CTX_free(context);
        return NULL;
    }
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
    SSL_CTX_set_cert_verify_callback(context, verify_server, pins);
    return context;
}

static bool fail_unopened(struct fed_uplink *u, const char *reason)
{
    *u = (struct fed_uplink){ .stream = NULL };
    (void)snprintf(u->error, sizeof(u->error), "%s", reason);
    return false;
}

static bool open_pinned(struct fed_uplink *u, struct fed_dial dial, const char *authorities, struct view identity)
{
    struct pins pins = { authorities, false };
    bool        is_open;

    dial.context = new_context(&pins, identity);
    if (!dial.context)
        return fail_unopened(u, "the gateway's key or certificate is damaged; invite the site and join again");
    is_open = fed_uplink_open(u, &dial);
    if (pins.has_failed)
        (void)snprintf(
            u->error, sizeof(u->error),
            "the server's certificate is not from the pinned authority: it is another cluster, a proxy ends TLS, "
            "or the listener is not in federation.fleet.listeners");
    SSL_CTX_free(dial.context);
    return is_open;
}

/* The passwords are those of cloud/admission.h. */
static bool open_with_key(struct fed_uplink *u, struct fed_dial dial, const char *purpose, const char *authorities,
                          struct view identity)
{
    json_t *head = fleet_first_line(identity);
    char    password[PASSWORD_SIZE];

    (void)snprintf(password, sizeof(password), "%s %.64s %" PRIu64 " %.64s", purpose, json_text_at(head, "site"),
                   fleet_number(head, "generation"), json_text_at(head, "proof"));
    json_decref(head);
    dial.password = password;
    return open_pinned(u, dial, authorities, identity);
}

/* ---- the link ---- */

uint64_t fleet_identity_stamp(void)
{
    const char *dir = fed.broker->data_dir;

    return text_file_stamp(fleet_path_of(dir, FLEET_NEXT_FILE).text,
                           text_file_stamp(fleet_path_of(dir, FLEET_IDENTITY_FILE).text, 0));
}

/* An expired certificate is refused only after its key has been recognised. */
static bool is_recognised(const struct fed_uplink *u, bool is_open)
{
    return is_open || u->refusal == FED_RC_EXPIRED;
}

/* The cloud gives up the old key only when the new one has a running link, so the file must be safe before. */
static bool adopt(struct view next)
{
    if (!fleet_store_on_all_nodes(fed.broker->data_dir, FLEET_IDENTITY_FILE, next))
        return false;
    (void)!fleet_store_on_all_nodes(fed.broker->data_dir, FLEET_NEXT_FILE, VIEW_NONE);
    fleet_remove_file(fed.broker->data_dir, FLEET_JOIN_KEY_FILE);
    log_info(NULL, "federation_certificate_renewed");
    return true;
}

static bool connect_with_files(struct fed_uplink *u, struct fed_dial dial, const char *authorities,
                               struct view identity, struct view next)
{
    char problem[sizeof(u->error)] = "";
    bool is_open;

    if (next.len > 0) {
        is_open = open_with_key(u, dial, "link", authorities, next);
        if (is_recognised(u, is_open) && adopt(next))
            return is_open;
        (void)snprintf(problem, sizeof(problem), "%s", is_open ? "it cannot be stored" : u->error);
        fed_uplink_close(u);
    }
    is_open = open_with_key(u, dial, "link", authorities, identity);
    if (next.len > 0 && is_recognised(u, is_open)) {
        fleet_renewal_failed(problem);
        (void)!fleet_store_on_all_nodes(fed.broker->data_dir, FLEET_NEXT_FILE, VIEW_NONE);
    }
    return is_open;
}

bool fleet_identity_connect(struct fed_uplink *u, struct fed_dial dial, uint64_t *stamp)
{
    const char   *dir = fed.broker->data_dir;
    struct buffer authorities = { 0 }, identity = { 0 }, next = { 0 };
    bool          is_open, has_next;

    *stamp = fleet_identity_stamp();
    has_next = fleet_read_file(dir, FLEET_NEXT_FILE, &next);
    if (fleet_read_file(dir, FLEET_AUTHORITIES_FILE, &authorities) &&
        fleet_read_file(dir, FLEET_IDENTITY_FILE, &identity)) {
        buffer_append(&authorities, "", 1);
        is_open = connect_with_files(u, dial, buffer_view(&authorities).p, buffer_view(&identity), buffer_view(&next));
    } else {
        is_open = fail_unopened(
            u, "the link is `enrolled`, but the data folder has no key; run `mainspring-edge join TOKEN`");
    }
    if (has_next)
        *stamp = fleet_identity_stamp();
    if (u->refusal == FED_RC_EXPIRED)
        fleet_renewal_note_expired();
    buffer_fini(&authorities);
    buffer_fini(&identity);
    buffer_fini(&next);
    return is_open;
}

/* ---- certificates ---- */

static bool open_for_application(struct fed_uplink *u, const struct fleet_application *a)
{
    char            client_id[40], password[PASSWORD_SIZE];
    struct fed_dial dial = { .server = a->server, .proxy = a->proxy, .client_id = client_id, .password = password, .timeout_ms = WRITE_MS };

    fed_client_id_make(client_id);
    if (!a->secret)
        return open_with_key(u, dial, "renew", a->authorities, a->identity);
    (void)snprintf(password, sizeof(password), "join %s %s", a->site, a->secret);
    return open_pinned(u, dial, a->authorities, VIEW(""));
}

static bool send_request(struct fed_uplink *u, const struct fleet_application *a)
{
    struct buffer request = { 0 }, frame = { 0 };
    bool          is_sent = pki_request_write(a->key, a->site, &request);

    fleet_frame_put(&frame, json_pack("{s:s}", "type", "request"), buffer_view(&request));
    while (is_sent && buffer_len(&frame) > 0)
        is_sent = fed_uplink_write(u, &frame);
    buffer_fini(&request);
    buffer_fini(&frame);
    return is_sent;
}

/* *answer points into `bytes`. */
static bool await_answer(struct fed_uplink *u, struct buffer *bytes, struct fleet_message *answer)
{
    uint64_t         deadline_ms = clock_monotonic_ms() + ANSWER_MS;
    struct fed_frame f;
    const char      *error = NULL;

    for (;;) {
        bool is_alive = fed_uplink_read(u, bytes);

        if (fed_frame_get(buffer_view(bytes), &f, &error) > 0)
            return f.type == FED_CONTROL && fleet_message_get(f.bytes, answer);
        if (!is_alive || error || !server_wait(stream_fd(u->stream), POLLIN, deadline_ms))
            return false;
    }
}

/* The name selects the bundles that the gateway accepts, and replaces ${site} in them, so the cloud must not choose it. */
static bool names_site(const X509 *cert, const char *site)
{
    char name[FED_NAME_MAX + 1];

    pki_common_name(X509_get_subject_name(cert), name, sizeof(name));
    return name[0] && strcmp(name, site) == 0;
}

/* The proof precedes the certificate in the file, so it may be nothing that a PEM reader could take for one. */
static bool write_identity(const struct fleet_application *a, const struct fleet_message *answer,
                           struct buffer *identity)
{
    X509   *cert = pki_certificate_read(answer->data);
    bool    is_usable = cert && X509_check_private_key(cert, a->key) == 1 && names_site(cert, a->site) &&
                     fleet_number(answer->head, "generation") > 0 && pki_is_hash(json_text_at(answer->head, "proof"));
    json_t *head = json_pack("{s:s, s:I, s:s}", "site", a->site, "generation", (json_int_t)fleet_number(answer->head, "generation"),
                             "proof", json_text_at(answer->head, "proof"));

    if (is_usable) {
        fleet_print(identity, head);
        buffer_append(identity, "\n", 1);
        pki_key_write(a->key, identity);
        pki_certificate_write(cert, identity);
    }
    json_decref(head);
    X509_free(cert);
    ERR_clear_error();
    return is_usable;
}

json_t *fleet_apply(const struct fleet_application *a, struct buffer *identity, char reason[static FLEET_REASON_SIZE])
{
    struct fed_uplink    u;
    struct buffer        bytes = { 0 };
    struct fleet_message answer = { .head = NULL };
    json_t              *issued = NULL;
    char                 text[300];

    if (!open_for_application(&u, a)) {
        (void)fleet_fail(reason, "%s", u.error);
    } else if (!send_request(&u, a) || !await_answer(&u, &bytes, &answer)) {
        (void)fleet_fail(reason, "the cloud has not answered the request%s%s", u.error[0] ? ": " : "", u.error);
    } else if (!fleet_message_is(&answer, "issued")) {
        fed_copy_text(text, sizeof(text), view_of(json_text_at(answer.head, "reason")));
        (void)fleet_fail(reason, "the cloud refused: %s", text);
    } else if (!write_identity(a, &answer, identity)) {
        (void)fleet_fail(reason, "the cloud's answer is malformed, or not for this site and its key");
    } else {
        issued = json_incref(answer.head);
    }
    json_decref(answer.head);
    buffer_fini(&bytes);
    fed_uplink_close(&u);
    return issued;
}

bool fleet_store_authorities(const char *data_dir, const json_t *hashes)
{
    struct buffer text = { 0 };
    bool          is_stored;

    for (size_t i = 0; i < json_array_size(hashes); i++) {
        const char *hash = json_string_value(json_array_get(hashes, i));

        if (hash && pki_is_hash(hash))
            buffer_printf(&text, "%s\n", hash);
    }
    is_stored = buffer_len(&text) == 0 || fleet_file_equals(data_dir, FLEET_AUTHORITIES_FILE, buffer_view(&text)) ||
                fleet_store_on_all_nodes(data_dir, FLEET_AUTHORITIES_FILE, buffer_view(&text));
    buffer_fini(&text);
    return is_stored;
}
