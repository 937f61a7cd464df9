#pragma once
/*
 * scram_parts.h - what the two files of the mechanism scram share. psk.c borrows scram_from_hex().
 *
 *      scram.c         the messages
 *      scram_seek.c    keys that take their time: made of a password, or had from an HTTP server
 *
 * Threads    the client's worker, but what says otherwise.
 */
#include <jansson.h>

#include "auth/authn/authenticator.h"
#include "auth/authn/scram_keys.h"
#include "auth/http_service.h"

enum { SCRAM_SALT_BYTES = 16, SCRAM_SALT_MAX = 256 };

struct scram {
    const struct conf_authenticator *conf;
    const char                      *method;    /* "SCRAM-SHA-256" */
    const EVP_MD                    *md;
    struct user_store               *users;
    struct http_service             *server;        /* is asked for keys; NULL: users are our own */
    uint8_t                          secret[32];    /* for the salts of nobody */
};

/* What is known of who logs in. */
struct scram_user {
    bool              is_known;
    bool              is_superuser;
    struct scram_keys keys;
    uint8_t           salt[SCRAM_SALT_MAX];
    size_t            salt_len;
    uint32_t          iterations;
    json_t           *answer;    /* the server's: what the login gets, should the proof be right; NULL: none */
};

enum scram_state { SCRAM_FIRST, SCRAM_SEEKING, SCRAM_FOUND, SCRAM_FINAL, SCRAM_OVER };

/* One search; it goes on when its exchange ends, and frees itself. */
struct scram_search {
    struct scram_exchange *exchange;    /* NULL: nobody wants to know any more */
};

struct scram_exchange {
    const struct scram   *of;
    struct client_info   *client;
    struct auth_waiter    waiter;
    enum scram_state      state;
    enum auth_refusal     refusal;    /* of the search; REFUSED_NOT: `user` is filled */
    struct scram_search  *search;     /* in SCRAM_SEEKING */
    struct scram_user     user;
    struct buffer         name;
    struct buffer         header;     /* "n,," */
    struct buffer         nonce;      /* both halves */
    struct buffer         message;    /* AuthMessage, as far as it is known */
};

/* Hex of so many bytes; false: it is none. */
MUST_USE bool scram_from_hex(struct view text, uint8_t *out, size_t n);
/* A salt that is always the same for a name. */
MUST_USE bool scram_salt_of(const struct scram *s, struct view name, uint8_t salt[SCRAM_SALT_BYTES]);
/* Keeps a user's keys in place of its password, if that is still what is kept. */
void scram_keep_keys(const struct scram *s, struct view name, const struct scram_user *u);

/* Both answer later, by x->waiter.again() in state SCRAM_FOUND. False: too many wait. */
MUST_USE bool scram_seek_password(struct scram_exchange *x, struct view password);
MUST_USE bool scram_seek_server(struct scram_exchange *x);
