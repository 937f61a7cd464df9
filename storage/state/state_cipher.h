#pragma once
/*
 * state_cipher.h - crypt.h as the cipher of a state database.
 *
 * A sealer belongs to one thread and values are opened on any, so each thread
 * gets one when it first comes.
 *
 * Ownership  the crypt outlives the cipher, the cipher the database.
 * Threads    the hooks: any. state_cipher_free: when no other thread uses them.
 */
#include "storage/state/state_db.h"

struct crypt;
struct state_cipher;

struct state_cipher *state_cipher_new(struct crypt *c);
void                 state_cipher_free(struct state_cipher *c);    /* NULL does nothing */
struct value_cipher  state_cipher_hooks(struct state_cipher *c);
