#pragma once
/*
 * user_file.h - users from a CSV or JSON file, as EMQX's bootstrap_file. Private to auth/.
 *
 *      user_id,password,is_superuser                   bootstrap_type = plain
 *      user_id,password_hash,salt,is_superuser         bootstrap_type = hash
 *
 * The first line names the columns, in any order; a file that ends in .json is an
 * array of objects with these keys.
 *
 * Threads    main.
 */
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

/* A row; what its columns do not have is empty. Views are good for the call. */
struct user_file_row {
    struct view user_id;
    struct view password;
    struct view password_hash;
    struct view salt;
    bool        is_superuser;
};
/* False ends the reading. */
typedef bool user_file_fn(void *arg, const struct user_file_row *row);

/* ST_NOT_FOUND: no such file; ST_INVALID: `error` says where. Rows before that were reported. */
MUST_USE enum status user_file_read(const char *path, user_file_fn *fn, void *arg, char *error, size_t error_size);
