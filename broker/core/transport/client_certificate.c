/* client_certificate.c - see client_certificate.h. */
#include "broker/core/transport/client_certificate.h"

#include <openssl/ssl.h>

#include "auth/client_info.h"
#include "auth/x509/revocation.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/protocol/connection_extra.h"
#include "broker/core/protocol/handle.h"
#include "broker/core/transport/listener.h"
#include "broker/core/transport/revocation_alarm.h"
#include "broker/core/transport/tls_cert.h"
#include "broker/core/transport/tls_context.h"
#include "broker/core/transport/tls_sites.h"
#include "broker/core/transport/tls_verify.h"
#include "broker/core/transport/transport_tls.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/log_refusals.h"

/* NULL: it has shown none, or nobody wants to know more of it. */
static X509 *certificate_to_check(struct connection *c)
{
    SSL  *ssl = NULL;
    X509 *cert;

    if (c->transport.ops->tls && revocation_is_wanted(&listener_conf(c->listener)->ssl_options))
        ssl = c->transport.ops->tls(&c->transport);
    cert = ssl ? SSL_get0_peer_certificate(ssl) : NULL;
    if (cert && tls_is_site_handshake(ssl) && X509_get_ext_by_NID(cert, NID_crl_distribution_points, -1) < 0)
        return NULL; /* the site's record revokes it */
    return cert;
}

static atomic_uint lost_authorities;

void client_certificate_note_lost_authority(void)
{
    (void)atomic_fetch_add(&lost_authorities, 1);
}

unsigned client_certificate_lost_authorities(void)
{
    return atomic_load(&lost_authorities);
}

/* A handshake that has verified nothing under the listener's present CAs, because it is older or was resumed. */
static bool has_lost_its_authority(struct connection *c)
{
    SSL  *ssl = c->transport.ops->tls ? c->transport.ops->tls(&c->transport) : NULL;
    X509 *cert = ssl ? SSL_get0_peer_certificate(ssl) : NULL;
    SSL_CTX *now = cert ? tls_context_ssl(listener_tls(c->listener)) : NULL;

    return cert && listener_conf(c->listener)->ssl_options.verify == CONF_VERIFY_PEER && !tls_is_site_handshake(ssl) &&
           (SSL_get_SSL_CTX(ssl) != now || SSL_session_reused(ssl)) && !tls_verify_trusts(now, cert);
}

bool client_certificate_is_untrusted(struct connection *c)
{
    struct log_context ctx;

    if ((c->state != CONN_AUTHENTICATING && c->state != CONN_CLAIMING && c->state != CONN_CONNECTED) ||
        !has_lost_its_authority(c))
        return false;
    ctx = connection_log(c);
    log_refusal(REFUSAL_AT(LOGIN, METRIC_CERTIFICATE_REVOKED, .ctx = &ctx, .reason = "certificate_untrusted"),
                "client_disconnected reason=certificate_untrusted listener=%s", listener_id(c->listener));
    return true;
}

static void on_answer(void *arg)
{
    struct connection *c = arg;

    c->extra->revocation = NULL;
    if (c->state == CONN_AUTHENTICATING)
        connect_prove(c);
}

static enum revocation ask(struct connection *c, X509 *cert)
{
    const struct revocation_waiter who = { &c->worker->mailbox, on_answer, c };
    struct revocation_wait        *wait = NULL;
    enum revocation status = revocation_check(cert, &listener_conf(c->listener)->ssl_options, &who, &wait);

    if (status == REVOCATION_ASKING) {
        connection_extra(c)->revocation = wait;
        /* What a download may take is not the client's fault. */
        transport_tls_give_time(c, c->conf->crl_cache.http_timeout + conf_idle_timeout_ms(c->zone));
    }
    return status;
}

bool client_certificate_admits(struct connection *c)
{
    uint64_t end_unix_ms = client_info_certificate_end(c->client);
    X509    *cert;
    enum revocation status;

    if (end_unix_ms && end_unix_ms <= clock_unix_ms()) {
        connect_refuse_counted(c, RC_NOT_AUTHORIZED, "certificate_expired", METRIC_CERTIFICATE_REFUSED_EXPIRED);
        return false;
    }
    if (UNLIKELY(client_certificate_lost_authorities() > 0) && has_lost_its_authority(c)) {
        connect_refuse_counted(c, RC_NOT_AUTHORIZED, "certificate_untrusted",
                               METRIC_CERTIFICATE_REFUSED_UNKNOWN_AUTHORITY);
        return false;
    }
    cert = certificate_to_check(c);
    status = cert ? ask(c, cert) : REVOCATION_GOOD;
    if (status != REVOCATION_ASKING)
        revocation_alarm_note(c->client->tls,
                              status == REVOCATION_UNKNOWN && c->conf->crl_cache.when_unknown != CONF_UNKNOWN_ALLOW);
    switch (status) {
    case REVOCATION_GOOD:
        return true;
    case REVOCATION_ASKING:
        return false;
    case REVOCATION_REVOKED:
        connect_refuse_counted(c, RC_NOT_AUTHORIZED, "certificate_revoked", METRIC_CERTIFICATE_REFUSED_REVOKED);
        return false;
    case REVOCATION_UNKNOWN:
        break;
    }
    if (c->conf->crl_cache.when_unknown == CONF_UNKNOWN_ALLOW)
        return true;
    connect_refuse_counted(c, RC_SERVER_UNAVAILABLE, "certificate_status_unknown",
                           METRIC_CERTIFICATE_REFUSED_STATUS_UNKNOWN);
    return false;
}

bool client_certificate_check_again(struct connection *c)
{
    bool               known = c->state == CONN_AUTHENTICATING || c->state == CONN_CLAIMING || c->state == CONN_CONNECTED;
    X509              *cert = known ? certificate_to_check(c) : NULL;
    struct log_context ctx;

    /* Who was let in stays while nobody can tell. */
    if (!cert || revocation_check(cert, &listener_conf(c->listener)->ssl_options, NULL, NULL) != REVOCATION_REVOKED)
        return false;
    ctx = connection_log(c);
    log_refusal(REFUSAL_AT(LOGIN, METRIC_CERTIFICATE_REVOKED, .ctx = &ctx, .reason = "certificate_revoked"),
                "client_disconnected reason=certificate_revoked listener=%s", listener_id(c->listener));
    return true;
}

bool client_certificate_is_revoked(const struct client_tls *tls, const struct conf_ssl_options *o)
{
    char         *hex = mem_strndup(tls->serial);
    BIGNUM       *number = NULL;
    ASN1_INTEGER *serial = BN_hex2bn(&number, hex) > 0 ? BN_to_ASN1_INTEGER(number, NULL) : NULL;
    bool is_revoked = serial && revocation_is_known(&(struct revocation_id){ serial, tls->issuer, tls_name_equals }, o);

    ASN1_INTEGER_free(serial);
    BN_free(number);
    free(hex);
    return is_revoked;
}

void client_certificate_put_chain(struct connection *c, struct buffer *out)
{
    X509 *cert = certificate_to_check(c);

    if (cert)
        revocation_put_chain(cert, out);
}
