#pragma once
/*
 * bundle.h - a certificate bundle: its checks, and its encrypted row in the table CERTS.
 *
 *   key     the bundle's name; the row is changed with access/row_update.h
 *   value   layout1 nonce12 ciphertext tag16     AES-256-GCM, with the name as additional data
 *
 * The plain text is a JSON object of PEM texts: "chain", "key", "ca" and "key_password" as they were uploaded, and "plain_key", the
 * key without its password. The encryption key is derived from node.managed_certs_secret, the cookie or a generated
 * secret, which are never replicated.
 *
 * Threads    any that may wait.
 */
#include <jansson.h>
#include <openssl/types.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

struct conf;
struct tables;

enum { BUNDLE_NAME_MAX = 128, BUNDLES_MAX = 256 };

/* What can be uploaded: the field's name, and EMQX's name of its file. Ends with NULL. */
extern const struct bundle_kind {
    const char *field, *file;
} bundle_kinds[];

bool bundle_name_is_valid(const char *name);
bool bundle_is_kind(const char *field);
/* The key_password of a bundle or an upload, to be freed. */
char *bundle_password(const json_t *bundle);
/* Sets the field to the unencrypted key as PEM. NULL removes the field. */
void bundle_set_key(json_t *bundle, const char *field, EVP_PKEY *key);

/* Takes the secrets of a snapshot. True: they differ from those before. */
bool bundle_use_secrets(const struct conf *conf);
/* The secret of generated_secret.h. */
void bundle_use_generated_secret(struct view text);
void bundle_forget_secrets(void);

/* NULL: no secret of this node decrypts the row. */
json_t *bundle_decrypt(const char *name, struct view row);

/* Lays `changes` over the bundle, checks the result and stores it; a null removes its field. The row is encrypted anew even if
 * nothing changes. ST_INVALID: `why` has the cause. Other errors are those of row_update(). */
MUST_USE enum status bundle_change(struct tables *t, const char *name, json_t *changes, struct buffer *why);
/* The same checks, without storing. `needs_secret`: a missing secret would not be generated (generated_secret.h). */
MUST_USE enum status bundle_check_change(struct tables *t, const char *name, json_t *changes, bool needs_secret,
                                         struct buffer *why);
MUST_USE enum status bundle_delete(struct tables *t, const char *name);
bool bundle_is_stored(struct tables *t, const char *name);
/* The names in order, as an array. */
json_t *bundle_names(struct tables *t);
