/* scram_keys.c - see scram_keys.h. */
#include "auth/authn/scram_keys.h"

#include <openssl/crypto.h>
#include <openssl/hmac.h>

static bool mac(const EVP_MD *md, const uint8_t *key, struct view text, uint8_t *out)
{
    unsigned len = EVP_MAX_MD_SIZE;

    return HMAC(md, key, EVP_MD_get_size(md), (const unsigned char *)text.p, text.len, out, &len) != NULL;
}

bool scram_keys_make(const EVP_MD *md, struct view password, struct view salt, uint32_t iterations,
                     struct scram_keys *out)
{
    uint8_t salted[EVP_MAX_MD_SIZE], client[EVP_MAX_MD_SIZE];
    int     len = EVP_MD_get_size(md);
    bool    ok = PKCS5_PBKDF2_HMAC(password.p ? password.p : "", (int)password.len, (const unsigned char *)salt.p,
                                (int)salt.len, (int)iterations, md, len, salted) == 1 &&
              mac(md, salted, VIEW("Client Key"), client) && mac(md, salted, VIEW("Server Key"), out->server) &&
              EVP_Digest(client, (size_t)len, out->stored, NULL, md, NULL) == 1;

    OPENSSL_cleanse(salted, sizeof(salted));
    OPENSSL_cleanse(client, sizeof(client));
    return ok;
}

bool scram_proof_is_right(const EVP_MD *md, const uint8_t *stored, struct view auth_message, struct view proof)
{
    uint8_t key[EVP_MAX_MD_SIZE], digest[EVP_MAX_MD_SIZE];
    size_t  len = (size_t)EVP_MD_get_size(md);

    if (proof.len != len || !mac(md, stored, auth_message, key))
        return false;
    for (size_t i = 0; i < len; i++)
        key[i] ^= (uint8_t)proof.p[i];    /* ClientSignature XOR ClientProof is ClientKey */
    return EVP_Digest(key, len, digest, NULL, md, NULL) == 1 && CRYPTO_memcmp(digest, stored, len) == 0;
}

bool scram_sign(const EVP_MD *md, const uint8_t *server_key, struct view auth_message, struct buffer *out)
{
    uint8_t signature[EVP_MAX_MD_SIZE];

    if (!mac(md, server_key, auth_message, signature))
        return false;
    buffer_append(out, signature, (size_t)EVP_MD_get_size(md));
    return true;
}
