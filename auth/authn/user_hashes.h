#pragma once
/*
 * user_hashes.h - which algorithms may have made the password hash of a built-in user.
 *
 * A stored hash outlives a change of password_hash_algorithm. Its form reveals bcrypt, argon2id, md5 and the sha family. It does
 * not reveal plain, or the parameters of pbkdf2, so these are recorded: as replicated rows of the store whose name ends in
 * USER_STORE_HASHES, with the algorithm as their ID. Earlier releases keep such rows and ignore them.
 *
 * Threads    any.
 */
#include "auth/authn/user_store.h"
#include "conf/settings/conf.h"

#define USER_STORE_HASHES "#hashes"

enum { USER_HASHES_MAX = 16, USER_HASH_ID_BYTES = 64 };

struct user_hashes {
    struct conf_password_hash items[USER_HASHES_MAX];
    size_t                    count;
};

/* Writes the ID of the record for an algorithm. False: it needs none. */
MUST_USE bool user_hash_record_id(const struct conf_password_hash *how, char id[static USER_HASH_ID_BYTES]);
/* The configured algorithm comes first, unless the form of the hash rules it out. There may be none. */
void user_hashes_find(const struct conf_password_hash *configured, struct user_store *records, const struct user *u,
                      struct user_hashes *out);
