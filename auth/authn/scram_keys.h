#pragma once
/*
 * scram_keys.h - the arithmetic of SCRAM (RFC 5802, 7677): what is stored of a
 * password, and what proves that one knows it. Private to auth/.
 *
 * Threads    any.
 */
#include <openssl/evp.h>

#include "broker/lib/base/buffer.h"

struct scram_keys {
    uint8_t stored[EVP_MAX_MD_SIZE];    /* H(ClientKey) */
    uint8_t server[EVP_MAX_MD_SIZE];
};

/* Takes as long as `iterations` say. */
MUST_USE bool scram_keys_make(const EVP_MD *md, struct view password, struct view salt, uint32_t iterations,
                              struct scram_keys *out);
/* Does the client's proof show that it knows the key behind `stored`? */
MUST_USE bool scram_proof_is_right(const EVP_MD *md, const uint8_t *stored, struct view auth_message,
                                   struct view proof);
/* The server's signature, appended. */
MUST_USE bool scram_sign(const EVP_MD *md, const uint8_t *server_key, struct view auth_message, struct buffer *out);
