#pragma once
/*
 * crypt.h - AES-256-GCM of values at rest.
 *
 *   master key ── wraps ──► data keys 1..newest (the keyring, one file)
 *   (file or environment)        │
 *                                └─ seals ──► values: key1 nonce12 ciphertext tag16      29 bytes longer
 *
 * The row's key is the additional data, so a value moved under another key does
 * not open. All data keys of the ring open values, the newest seals: rotation
 * adds one, and rows move to it as they are written again. Keys of rows
 * (topic names among them) are not encrypted; nor are write-ahead logs beyond
 * the values in them.
 *
 *   keyring:   mainspring-keyring 1
 *              newest N
 *              ID HEX        nonce12 wrapped32 tag16, additional data "mainspring data key ID"
 *
 * Nonces of values: 4 random bytes of this start, then the clock's nanoseconds
 * at the start plus a running number. No pair of key and nonce comes twice
 * unless the clock was set back into an earlier run and 32 random bits are the
 * same as then. Random nonces alone would be worn out within a day.
 *
 * Ownership  crypt_open() returns it, crypt_close() frees it; sealers go first.
 * Threads    crypt_rotate: one at a time, any. A sealer belongs to one thread.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

enum { CRYPT_KEY_LEN = 32, CRYPT_NONCE_LEN = 12, CRYPT_TAG_LEN = 16, CRYPT_OVERHEAD = 1 + CRYPT_NONCE_LEN + CRYPT_TAG_LEN };

struct crypt;
struct sealer;

/* Where it came from is named in log lines; the bytes never are. */
struct master_key {
    uint8_t     bytes[CRYPT_KEY_LEN];
    const char *source;    /* the file's path or the variable's name; borrowed */
};

/* 64 hexadecimal digits or base64 of 32 bytes, white space around it. ST_NOT_FOUND, ST_INVALID; both logged. */
MUST_USE enum status master_key_from_file(const char *path, struct master_key *out);
MUST_USE enum status master_key_from_environment(const char *variable, struct master_key *out);

/* Makes a keyring with data key 1. ST_EXISTS: there is one, and values that only it opens. */
MUST_USE enum status crypt_create(const char *keyring, const struct master_key *master);
/* ST_NOT_FOUND: no keyring; ST_DENIED: a key that this master key does not unwrap, or that is not there. Each is logged
 * with the keyring's path, the key's number and the master key's source. */
MUST_USE enum status crypt_open(const char *keyring, const struct master_key *master, struct crypt **out);
void crypt_close(struct crypt *c);

/* A new data key, on disk on return; values are sealed with it from now on. ST_LIMIT after 255 of them. */
MUST_USE enum status crypt_rotate(struct crypt *c);
/* The same data keys under another master key. */
MUST_USE enum status crypt_rewrap(struct crypt *c, const struct master_key *master);
unsigned             crypt_newest(const struct crypt *c);

struct sealer *sealer_new(struct crypt *c);
void           sealer_free(struct sealer *s);    /* NULL does nothing */
/* Appends the sealed value. */
void seal(struct sealer *s, struct view row_key, struct view plain, struct buffer *out);
/* Appends the plain value. ST_CORRUPT: not what was sealed under this row's key, or damaged; ST_DENIED: the ring has no
 * such data key, logged. What was appended before stays in either case. */
MUST_USE enum status unseal(struct sealer *s, struct view row_key, struct view sealed, struct buffer *out);
