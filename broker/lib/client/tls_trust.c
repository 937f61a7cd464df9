/* tls_trust.c - see tls_trust.h. */
#include "broker/lib/client/tls_trust.h"

#include <pthread.h>
#include <stdlib.h>
#include <sys/stat.h>

enum { CACHED_MAX = 8 };

struct trusted {
    X509_STORE *store;    /* NULL: the place is free */
    bool        is_system;
    struct stat file;
};

static struct {
    pthread_mutex_t lock;
    struct trusted  items[CACHED_MAX];
    size_t          next;    /* to be replaced */
} cache = { .lock = PTHREAD_MUTEX_INITIALIZER };

static bool is_same(const struct trusted *a, const struct trusted *b)
{
    return a->is_system == b->is_system && a->file.st_dev == b->file.st_dev && a->file.st_ino == b->file.st_ino &&
           a->file.st_size == b->file.st_size && a->file.st_ctim.tv_sec == b->file.st_ctim.tv_sec &&
           a->file.st_ctim.tv_nsec == b->file.st_ctim.tv_nsec;
}

static const char *system_bundle(void)
{
    const char *named = getenv(X509_get_default_cert_file_env());

    return named ? named : X509_get_default_cert_file();
}

static X509_STORE *find_or_load(struct trusted wanted, const char *ca_file)
{
    for (size_t i = 0; i < CACHED_MAX; i++) {
        if (cache.items[i].store && is_same(&cache.items[i], &wanted))
            return cache.items[i].store;
    }
    wanted.store = X509_STORE_new();
    if (!wanted.store || (wanted.is_system ? X509_STORE_set_default_paths(wanted.store)
                                           : X509_STORE_load_file(wanted.store, ca_file)) != 1) {
        X509_STORE_free(wanted.store);
        return NULL;
    }
    X509_STORE_free(cache.items[cache.next].store);
    cache.items[cache.next] = wanted;
    cache.next = (cache.next + 1) % CACHED_MAX;
    return wanted.store;
}

bool tls_trust_apply(SSL_CTX *ctx, const char *ca_file)
{
    struct trusted wanted = { .is_system = *ca_file == '\0' };
    X509_STORE    *store;

    if (stat(wanted.is_system ? system_bundle() : ca_file, &wanted.file) != 0)    /* the system may have only a folder */
        return wanted.is_system && SSL_CTX_set_default_verify_paths(ctx) == 1;
    (void)pthread_mutex_lock(&cache.lock);
    store = find_or_load(wanted, ca_file);
    if (store)
        SSL_CTX_set1_cert_store(ctx, store);
    (void)pthread_mutex_unlock(&cache.lock);
    return store != NULL;
}
