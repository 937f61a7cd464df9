/* state_cipher.c - a sealer for each thread that reads or writes the state. */
#include "storage/state/state_cipher.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "storage/db/crypt.h"

struct state_cipher {
    struct crypt   *crypt;
    pthread_key_t   mine;        /* this thread's sealer */
    pthread_mutex_t lock;
    struct sealer **sealers GUARDED_BY(lock);    /* of all threads */
    size_t          count GUARDED_BY(lock);
};

struct state_cipher *state_cipher_new(struct crypt *crypt)
{
    struct state_cipher *c = mem_zalloc(sizeof(*c));

    c->crypt = crypt;
    if (pthread_key_create(&c->mine, NULL) != 0 || pthread_mutex_init(&c->lock, NULL) != 0)
        state_db_fatal("make a cipher", ST_LIMIT);
    return c;
}

void state_cipher_free(struct state_cipher *c)
{
    if (!c)
        return;
    for (size_t i = 0; i < c->count; i++)
        sealer_free(c->sealers[i]);
    (void)pthread_key_delete(c->mine);
    (void)pthread_mutex_destroy(&c->lock);
    free(c->sealers);
    free(c);
}

static struct sealer *sealer_add(struct state_cipher *c)
{
    struct sealer *s = sealer_new(c->crypt);

    (void)pthread_mutex_lock(&c->lock);
    c->sealers = mem_realloc(c->sealers, (c->count + 1) * sizeof(struct sealer *));
    c->sealers[c->count++] = s;
    (void)pthread_mutex_unlock(&c->lock);
    if (pthread_setspecific(c->mine, s) != 0)
        state_db_fatal("make a cipher", ST_LIMIT);
    return s;
}

static struct sealer *my_sealer(struct state_cipher *c)
{
    struct sealer *s = pthread_getspecific(c->mine);

    return s ? s : sealer_add(c);
}

static void seal_value(void *arg, struct view key, struct view plain, struct buffer *out)
{
    seal(my_sealer(arg), key, plain, out);
}

static enum status open_value(void *arg, struct view key, struct view sealed, struct buffer *out)
{
    return unseal(my_sealer(arg), key, sealed, out);
}

struct value_cipher state_cipher_hooks(struct state_cipher *c)
{
    return (struct value_cipher){ seal_value, open_value, c };
}
