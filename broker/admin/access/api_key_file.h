#pragma once
/*
 * api_key_file.h - api_key.bootstrap_file: one API key on each line, as key:secret[:role[:scope,...]].
 *
 * Threads    main.
 */
#include "broker/admin/access/identity.h"
#include "conf/settings/conf.h"

/* Begins the key of a row in TABLES_FEATURES which says that a key of the file was deleted. */
#define API_KEY_TOMBSTONE "deleted_api_key\0"
#define API_KEY_REVOKED   "revoked_api_key\0" /* ... and of a secret that the file has dropped: key, NUL, salt */

/* Stores one key. */
typedef enum status api_key_file_fn(const char *key, struct view secret, enum role role, struct scopes scopes);

/* Calls `store` for each valid line, and logs every other line with its number. With `store` NULL it only logs.
 * Returns an object with the keys of the valid lines, which is the caller's; NULL if no file was read. */
MUST_USE json_t *api_key_file_load(const struct conf *conf, api_key_file_fn *store);
/* Calls `fn` for each valid line, and logs nothing. False: no file was read. */
MUST_USE bool api_key_file_scan(const struct conf *conf, api_key_file_fn *fn);
