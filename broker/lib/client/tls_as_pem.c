/* tls_as_pem.c - see tls_as_pem.h. */
#include "broker/lib/client/tls_as_pem.h"

#include <fcntl.h>
#include <limits.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <pthread.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "broker/lib/base/key_ring.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/pem.h"
#include "broker/lib/base/text_file.h"

struct pem_copy {
    struct pem_copy *next;
    char            *certfile, *keyfile, *password; /* the last two are empty for a CA file */
    pthread_mutex_t  lock;                          /* of the fields below */
    uint64_t         stamp;
    bool             is_needed;
    int              fd; /* -1 until it is first needed */
    char             path[32];
};

static pthread_mutex_t  list_lock = PTHREAD_MUTEX_INITIALIZER;
static struct pem_copy *copies GUARDED_BY(list_lock);

static struct pem_copy *find_or_add_copy(const char *certfile, const char *keyfile, const char *password)
{
    struct pem_copy *c;

    (void)pthread_mutex_lock(&list_lock);
    for (c = copies; c; c = c->next) {
        if (strcmp(c->certfile, certfile) == 0 && strcmp(c->keyfile, keyfile) == 0 &&
            strcmp(c->password, password) == 0)
            break;
    }
    if (!c) {
        c = mem_alloc(sizeof(*c));
        *c = (struct pem_copy){ .next = copies,
                                .certfile = mem_strdup(certfile),
                                .keyfile = mem_strdup(keyfile),
                                .password = mem_strdup(password),
                                .fd = -1 };
        (void)pthread_mutex_init(&c->lock, NULL);
        copies = c;
    }
    (void)pthread_mutex_unlock(&list_lock);
    return c;
}

/* The path stays the same, and a reader that has opened the old content keeps it. */
static bool write_copy(struct pem_copy *c, const struct key_pair *pair)
{
    int  fd = memfd_create("tls-pem", MFD_CLOEXEC);
    BIO *out = fd >= 0 ? BIO_new_fd(fd, BIO_CLOSE) : NULL;
    bool ok = out && fchmod(fd, 0600) == 0; /* libpq refuses a key that others may read */

    for (int i = 0; ok && i < sk_X509_num(pair->chain); i++)
        ok = PEM_write_bio_X509(out, sk_X509_value(pair->chain, i)) == 1;
    ok = ok && (!pair->key || PEM_write_bio_PrivateKey(out, pair->key, NULL, NULL, 0, NULL, NULL) == 1);
    if (ok && c->fd >= 0) {
        ok = dup3(fd, c->fd, O_CLOEXEC) >= 0;
    } else if (ok) {
        c->fd = fcntl(fd, F_DUPFD_CLOEXEC, 0);
        ok = c->fd >= 0;
        (void)snprintf(c->path, sizeof(c->path), "/proc/self/fd/%d", c->fd);
    }
    BIO_free(out);
    return ok;
}

/* This function and the next return whether the files can be used as they are. */
static bool load_authorities(const struct pem_copy *c, struct key_pair *out)
{
    STACK_OF(X509) *first = pem_load_as_openssl(c->certfile, 1);
    bool            is_pem = first != NULL;

    pem_free_certificates(first);
    if (!is_pem)
        out->chain = pem_load_certificates(c->certfile);
    return is_pem;
}

static bool load_pair(const struct pem_copy *c, const char *ca_file, struct key_pair *out)
{
    const struct key_pair_files files = { KEY_FOR_CLIENT, c->certfile, c->keyfile, c->password, ca_file, NULL };
    bool                        is_loaded = !key_ring_load(&files, out).reason;
    STACK_OF(X509)             *plain = pem_load_as_openssl(c->certfile, INT_MAX);
    bool                        is_same =
        is_loaded && sk_X509_num(plain) == sk_X509_num(out->chain) && pem_has_plain_key(c->keyfile, c->password);

    for (int i = 0; is_same && i < sk_X509_num(plain); i++)
        is_same = X509_cmp(sk_X509_value(plain, i), sk_X509_value(out->chain, i)) == 0;
    pem_free_certificates(plain);
    return is_same;
}

/* Returns the path of the copy, or NULL if the original is to be used. */
static const char *update_copy(struct pem_copy *c, const char *ca_file)
{
    uint64_t    stamp = text_file_stamp(c->certfile, 1 + key_ring_late_renewals());
    const char *path;

    if (*c->keyfile)
        stamp = text_file_stamp(c->keyfile, stamp);
    (void)pthread_mutex_lock(&c->lock);
    if (stamp != c->stamp) {
        struct key_pair pair = { 0 };
        bool            is_plain = *c->keyfile ? load_pair(c, ca_file, &pair) : load_authorities(c, &pair);

        c->is_needed = !is_plain && pair.chain && write_copy(c, &pair);
        c->stamp = is_plain || c->is_needed ? stamp : 0; /* a failure may be temporary, as for lack of descriptors */
        key_pair_fini(&pair);
        ERR_clear_error();
    }
    path = c->is_needed ? c->path : NULL;
    (void)pthread_mutex_unlock(&c->lock);
    return path;
}

static bool is_given(const char *text)
{
    return text && *text;
}

struct http_tls tls_as_pem(const struct http_tls *tls)
{
    struct http_tls pem = *tls;
    const char     *keyfile = is_given(tls->key_file) ? tls->key_file : tls->cert_file;
    const char     *password = tls->key_password ? tls->key_password : "";
    const char     *authorities = NULL, *pair = NULL;

    if (tls->verify && is_given(tls->ca_file))
        authorities = update_copy(find_or_add_copy(tls->ca_file, "", ""), NULL);
    if (is_given(tls->cert_file))
        pair = update_copy(find_or_add_copy(tls->cert_file, keyfile, password), tls->ca_file);
    if (authorities)
        pem.ca_file = authorities;
    if (pair)
        pem.cert_file = pem.key_file = pair;
    return pem;
}
