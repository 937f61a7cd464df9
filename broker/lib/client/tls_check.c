/* tls_check.c - see tls_check.h. */
#include "broker/lib/client/tls_check.h"
#include "broker/lib/base/key_pair.h"
#include "broker/lib/base/pem.h"
#include "conf/settings/features/bundles.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdlib.h>
#include <unistd.h>

/* PEM text names no file, and must not be shown. */
static bool names_file(const char *source)
{
    return *source && !pem_is_text(source);
}

static void report_file(const struct conf *conf, const char *key, const char *setting, const char *path,
                        const char *reason, struct conf_report *report)
{
    if (!names_file(path))
        return;
    if (access(path, R_OK) != 0)
        reason = strerror(errno);
    if (reason)
        conf_report_at(report, conf, CONF_ERROR, key, "%s %s: %s", setting, path, reason);
}

static void check_pair(SSL_CTX *ctx, const struct conf *conf, const struct conf_tls_client *tls, const char *key,
                       struct conf_report *report)
{
    char *certfile = conf_expand_path(conf, tls->certfile), *keyfile = conf_expand_path(conf, tls->keyfile);
    const struct key_pair_files files = { KEY_FOR_CLIENT, certfile, keyfile, tls->password, NULL, NULL };
    struct key_pair             pair;
    struct key_pair_error       error = key_pair_load(&files, &pair);

    if (!error.reason && !key_pair_use(&pair, ctx))
        error = (struct key_pair_error){ "certfile", "the certificate has a weak signature or key" };
    if (error.reason && strcmp(error.setting, "keyfile") == 0) {
        report_file(conf, key, "keyfile", keyfile,
                    "not the PEM key of certfile, nor its DER key, or the password is wrong", report);
    } else if (error.reason) {
        report_file(conf, key, "certfile", certfile, error.reason, report);
        report_file(conf, key, "keyfile", keyfile, NULL, report);
    }
    key_pair_fini(&pair);
    free(certfile);
    free(keyfile);
}

void tls_check_client_files(const struct conf *conf, const struct conf_tls_client *tls, const char *key,
                            struct conf_report *report)
{
    /* A bundle is checked at its upload. */
    SSL_CTX *ctx = tls->enable && conf_bundle_count(tls->managed_certs) == 0 ? SSL_CTX_new(TLS_client_method()) : NULL;
    char    *cacertfile;

    if (!ctx)
        return;
    cacertfile = conf_expand_path(conf, tls->verify == CONF_VERIFY_PEER ? tls->cacertfile : "");
    if (names_file(cacertfile) && !key_pair_trust(SSL_CTX_get_cert_store(ctx), cacertfile))
        report_file(conf, key, "cacertfile", cacertfile, "no PEM certificate, and no DER or P7B file", report);
    check_pair(ctx, conf, tls, key, report);
    free(cacertfile);
    ERR_clear_error();
    SSL_CTX_free(ctx);
}
