#pragma once
/*
 * token.h - random secrets, and the count of wrong passwords that locks a name for a while. notices.h shares it between nodes.
 *
 * Threads    any.
 */
#include "broker/lib/base/view.h"

enum { TOKEN_TEXT = 64, TOKEN_SALT = 32 };

/* Hexadecimal digits, from the generator for keys. `out` has room for 2 * bytes + 1. */
void random_text(char *out, size_t bytes);

/* dashboard.unsuccessful_login_* */
struct login_limits {
    unsigned attempts; /* at least 1 */
    uint64_t interval_ms, locked_ms;
};
void login_set_limits(struct login_limits l);

/* `peer`: the address it comes from. Who guesses there locks the name for nobody elsewhere. Who tries name after name is refused
 * for the rest of the minute. */
MUST_USE bool login_is_locked(const char *username, const char *peer);
void login_failed(const char *username, const char *peer);
#define LOGIN_ANY_PEER "*"
/* Returns whether there were wrong passwords to forget. `peer` may be LOGIN_ANY_PEER. */
bool login_succeeded(const char *username, const char *peer);
