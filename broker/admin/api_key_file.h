#pragma once
/*
 * api_key_file.h - api_key.bootstrap_file: one API key on each line, as key:secret[:role].
 *
 * Threads    main.
 */
#include "broker/admin/identity.h"
#include "conf/conf.h"

/* Stores one key. */
typedef enum status api_key_file_fn(const char *key, struct view secret, enum role role);

/* Calls `store` for each valid line, and logs every other line with its number. With `store` NULL it only logs. */
void api_key_file_load(const struct conf *conf, api_key_file_fn *store);
