/* token.c - see token.h. */
#include "broker/admin/access/token.h"

#include <arpa/inet.h>
#include <openssl/rand.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/text/hex.h"

enum {
    NAMES_MAX = 1024,              /* that failed lately; the oldest is forgotten */
    GUESSES_MAX = 60,              /* from one address, whatever the names, in */
    GUESSES_MS = 60 * 1000,
};

#define ANYBODY "*"    /* no user has this name */

static struct {
    char     username[128];
    char     address[64];
    uint64_t first_ms;
    uint64_t locked_ms;            /* since; 0: not */
    unsigned failures;
} names[NAMES_MAX];

static struct login_limits limits = { 5, 5 * 60 * 1000, 10 * 60 * 1000 };    /* under the lock */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

void random_text(char *out, size_t bytes)
{
    unsigned char raw[64];

    assert(bytes <= sizeof(raw));
    if (RAND_bytes(raw, (int)bytes) != 1)
        abort();    /* no secret is better than a guessable one */
    (void)hex_write(raw, bytes, out);
}

/* ---- names that failed, from an address ---- */

/* Of IPv6 the first 64 bits: whoever has one address there has them all. */
static void write_address(const char *peer, char *out, size_t size)
{
    struct in6_addr a;

    if (inet_pton(AF_INET6, peer, &a) == 1) {
        memset(&a.s6_addr[8], 0, 8);
        (void)inet_ntop(AF_INET6, &a, out, (socklen_t)size);
    } else {
        (void)snprintf(out, size, "%s", peer);
    }
}

/* Under the lock: the row of the two, or the one that may be overwritten. */
static size_t row_of(const char *username, const char *peer, bool *found)
{
    size_t oldest = 0;
    char   address[64];

    write_address(peer, address, sizeof(address));
    *found = true;
    for (size_t i = 0; i < NAMES_MAX; i++) {
        if (names[i].failures && strcmp(names[i].username, username) == 0 && strcmp(names[i].address, address) == 0)
            return i;
        if (names[i].first_ms < names[oldest].first_ms)
            oldest = i;
    }
    *found = false;
    return oldest;
}

void login_set_limits(struct login_limits l)
{
    (void)pthread_mutex_lock(&lock);
    limits = l;
    (void)pthread_mutex_unlock(&lock);
}

bool login_is_locked(const char *username, const char *peer)
{
    uint64_t now_ms = clock_monotonic_ms();
    bool     found;
    bool     locked;
    size_t   i;

    (void)pthread_mutex_lock(&lock);
    i = row_of(username, peer, &found);
    locked = found && names[i].locked_ms && now_ms - names[i].locked_ms < limits.locked_ms;
    i = row_of(ANYBODY, peer, &found);
    locked |= found && names[i].failures >= GUESSES_MAX && now_ms - names[i].first_ms < GUESSES_MS;
    (void)pthread_mutex_unlock(&lock);
    return locked;
}

/* Under the lock: one more since the first of this time. Returns its row. */
static size_t count_failure(const char *username, const char *peer, uint64_t time_ms)
{
    uint64_t now_ms = clock_monotonic_ms();
    bool     found;
    size_t   i = row_of(username, peer, &found);

    if (!found || now_ms - names[i].first_ms > time_ms) {
        (void)snprintf(names[i].username, sizeof(names[i].username), "%s", username);
        write_address(peer, names[i].address, sizeof(names[i].address));
        names[i].first_ms = now_ms;
        names[i].locked_ms = 0;
        names[i].failures = 0;
    }
    names[i].failures++;
    return i;
}

void login_failed(const char *username, const char *peer)
{
    size_t i;

    (void)pthread_mutex_lock(&lock);
    i = count_failure(username, peer, limits.interval_ms);
    if (names[i].failures % limits.attempts == 0) {
        names[i].locked_ms = clock_monotonic_ms();
        log_warn(NULL, "login_locked user=%s address=%s minutes=%d", names[i].username, names[i].address,
                 (int)(limits.locked_ms / 60000));
    }
    i = count_failure(ANYBODY, peer, GUESSES_MS);
    if (names[i].failures == GUESSES_MAX)
        log_warn(NULL, "logins_refused address=%s reason=\"%d wrong passwords in a minute\"", names[i].address,
                 GUESSES_MAX);
    (void)pthread_mutex_unlock(&lock);
}

bool login_succeeded(const char *username, const char *peer)
{
    bool   found;
    size_t i;

    (void)pthread_mutex_lock(&lock);
    i = row_of(username, peer, &found);
    if (found)
        memset(&names[i], 0, sizeof(names[i]));
    for (i = 0; strcmp(peer, LOGIN_ANY_PEER) == 0 && i < NAMES_MAX; i++) {
        if (strcmp(names[i].username, username) == 0)
            memset(&names[i], 0, sizeof(names[i]));
    }
    (void)pthread_mutex_unlock(&lock);
    return found;
}
