/* link_psk.c - see link_psk.h. */
#include "cluster/link/link_psk.h"

#include <openssl/evp.h>
#include <stdlib.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/mem.h"

/* All nodes must derive the same key: these never change. */
enum { KEY_BYTES = 32, ITERATIONS = 100000 };
static const unsigned char identity[] = "mainspring-cookie-1";

struct link_psk {
    unsigned char key[KEY_BYTES];
};

/* NULL: OpenSSL failed. */
static SSL_SESSION *session_with_key(SSL *ssl)
{
    static const unsigned char aes_128_gcm_sha256[] = { 0x13, 0x01 };
    const struct link_psk     *psk = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
    const SSL_CIPHER          *cipher = SSL_CIPHER_find(ssl, aes_128_gcm_sha256);
    SSL_SESSION               *session = SSL_SESSION_new();

    if (cipher && session && SSL_SESSION_set1_master_key(session, psk->key, KEY_BYTES) == 1 &&
        SSL_SESSION_set_cipher(session, cipher) == 1 && SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION) == 1)
        return session;
    SSL_SESSION_free(session);
    return NULL;
}

static int offer_key(SSL *ssl, const EVP_MD *digest, const unsigned char **id, size_t *id_len, SSL_SESSION **session)
{
    (void)digest;
    *id = identity;
    *id_len = sizeof(identity) - 1;
    *session = session_with_key(ssl);
    return *session != NULL;
}

static int find_key(SSL *ssl, const unsigned char *id, size_t id_len, SSL_SESSION **session)
{
    bool is_ours = id_len == sizeof(identity) - 1 && memcmp(id, identity, id_len) == 0;

    *session = is_ours ? session_with_key(ssl) : NULL;
    return *session != NULL;
}

struct link_psk *link_psk_new(SSL_CTX *ctx, const char *cookie, const char *cluster_name)
{
    struct link_psk *psk = mem_zalloc(sizeof(*psk));
    struct buffer    salt;
    bool             derived;

    buffer_init(&salt);
    buffer_printf(&salt, "%s/%s", (const char *)identity, cluster_name);
    derived = PKCS5_PBKDF2_HMAC(cookie, (int)strlen(cookie), (const unsigned char *)buffer_view(&salt).p,
                                (int)buffer_len(&salt), ITERATIONS, EVP_sha256(), KEY_BYTES, psk->key) == 1;
    buffer_fini(&salt);
    if (!derived || SSL_CTX_set_ciphersuites(ctx, "TLS_AES_128_GCM_SHA256") != 1 ||
        SSL_CTX_set_app_data(ctx, psk) != 1) {
        link_psk_free(psk);
        return NULL;
    }
    SSL_CTX_set_psk_use_session_callback(ctx, offer_key);
    SSL_CTX_set_psk_find_session_callback(ctx, find_key);
    return psk;
}

void link_psk_free(struct link_psk *psk)
{
    if (psk)
        OPENSSL_cleanse(psk->key, KEY_BYTES);
    free(psk);
}
