#pragma once
/* jwt_keys.h - the inside of a set of keys, for jwt.c. */
#include <openssl/evp.h>

#include "auth/authn/jwt.h"

struct jwt_key {
    char     *kid;           /* NULL: it has none */
    EVP_PKEY *public;        /* NULL: an HMAC secret */
    uint8_t  *secret;
    size_t    secret_len;
};

struct jwt_keys {
    atomic_uint     refs;
    size_t          count;
    struct jwt_key *keys;
};
