#pragma once
/*
 * token.h - logins of this node: random tokens that live while they are used, and names that are locked for a while.
 *
 * Threads    any.
 */
#include "broker/lib/base/view.h"

enum { TOKEN_TEXT = 64, TOKEN_SALT = 32 };

/* Hexadecimal digits, from the generator for keys. `out` has room for 2 * bytes + 1. */
void random_text(char *out, size_t bytes);

/* `out` has room for TOKEN_TEXT + 1. When there are too many the one unused longest goes. `salt`: of the password, which is
 * another when that changes, on whichever node. */
void token_add(const char *username, const char *salt, char *out);
/* Uses it: it lives for life_ms from now. False: unknown, or too old. `username` has room for 128, `salt` for
 * TOKEN_SALT + 1. */
MUST_USE bool token_use(struct view token, uint64_t life_ms, char *username, char *salt);
void token_forget(const char *username);
void token_revoke(struct view token);

/* `peer`: the address it comes from. Who guesses there locks the name for nobody elsewhere. Who tries name after name is refused
 * for the rest of the minute. */
MUST_USE bool login_is_locked(const char *username, const char *peer);
void login_failed(const char *username, const char *peer);
void login_succeeded(const char *username, const char *peer);
