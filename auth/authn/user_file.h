#pragma once
/*
 * user_file.h - users from CSV or JSON, for bootstrap_file and for the import over REST. Private to auth/.
 *
 *      user_id,password,is_superuser                   plain passwords
 *      user_id,password_hash,salt,is_superuser         hashes
 *
 * A file that begins with [ is a JSON array of objects with these keys; any other is CSV (csv.h). A row without its
 * password or hash is never passed on.
 *
 * Threads    any that may wait.
 */
#include "broker/lib/base/text_file.h"
#include "conf/settings/conf.h"

/* The views are valid during the call. `password` or `password_hash`, whichever was asked for, is not empty. */
struct user_file_row {
    struct view user_id;
    struct view password;
    struct view password_hash;
    struct view salt;
    bool        is_superuser;
};
/* False ends the reading. */
typedef bool user_file_fn(void *arg, const struct user_file_row *row);

struct user_file_options {
    bool          hashed;
    const char   *type_setting; /* what chooses `hashed`, for messages: "bootstrap_type". NULL: nothing does */
    user_file_fn *row;
    void         *arg;
};

/* Rows that cannot be used go to the file's `problem` function. ST_INVALID: the file as a whole cannot be used, its
 * `error` says why, and no row was passed on. */
MUST_USE enum status user_file_read(struct text_file *f, const struct user_file_options *o);

struct authn_place;
struct user_store;

/* Puts one row into `read`. False: its password cannot be hashed. */
typedef bool user_file_add_fn(const struct conf_authenticator *a, const struct user_file_row *row,
                              struct user_store *read);

/* Reads the bootstrap_file of an authenticator into `users`, and logs each row that is left out. If the file of the users in
 * force is missing or unusable, they stay, and only a trial fails. Another missing file is logged, and fails a trial if it
 * would replace users. Thread: main. */
MUST_USE enum status user_file_bootstrap(const struct authn_place *place, struct user_store *users,
                                         user_file_add_fn *add, char *error, size_t error_size);
