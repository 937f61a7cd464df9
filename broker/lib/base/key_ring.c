/* key_ring.c - see key_ring.h. */
#include "broker/lib/base/key_ring.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "broker/lib/base/pem.h"
#include "broker/lib/base/text_file.h"

struct ring_entry {
    struct ring_entry    *next;
    struct key_pair_files files; /* owns its texts, of which none is NULL */
    uint64_t              stamp;
    struct key_pair       pair;    /* empty: forgotten */
    struct key_pair       refused; /* while the state is FILES_REFUSED */
    struct key_pair_error error;
    enum { FILES_IN_USE, FILES_UNREADABLE, FILES_REFUSED } state;
};

static pthread_mutex_t    lock = PTHREAD_MUTEX_INITIALIZER;
static struct ring_entry *entries GUARDED_BY(lock);
static atomic_uint        changes, late_renewals;

static const char *or_empty(const char *text)
{
    return text ? text : "";
}

static void replace_text(const char **owned, const char *text)
{
    free((char *)(uintptr_t)*owned);
    *owned = mem_strdup(or_empty(text));
}

static void set_files(struct ring_entry *e, const struct key_pair_files *files)
{
    e->files.purpose = files->purpose;
    replace_text(&e->files.certfile, files->certfile);
    replace_text(&e->files.keyfile, files->keyfile);
    replace_text(&e->files.password, files->password);
    replace_text(&e->files.cacertfile, files->cacertfile);
    replace_text(&e->files.node_name, files->node_name);
}

static uint64_t stamp_of_files(const struct key_pair_files *files)
{
    return text_file_stamp(files->certfile,
                           text_file_stamp(or_empty(files->keyfile), text_file_stamp(or_empty(files->cacertfile), 0)));
}

static struct ring_entry *find_entry(struct ring_entry *e, const char *certfile, enum key_purpose purpose)
{
    while (e && (e->files.purpose != purpose || strcmp(e->files.certfile, certfile) != 0))
        e = e->next;
    return e;
}

/* `loaded` and `error` are the result of key_pair_load(). The pair is taken over. */
static void try_renewal(struct ring_entry *e, uint64_t stamp, struct key_pair *loaded, struct key_pair_error error)
{
    const char *fault = loaded->key && e->pair.key ? key_pair_renewal_fault(&e->files, &e->pair, loaded) : NULL;
    bool        is_late = e->state == FILES_REFUSED && e->stamp == stamp && loaded->key && !fault;
    const char *reason_before = e->error.reason;

    assert(loaded->key || e->pair.key);
    key_pair_fini(&e->refused);
    if (!loaded->key) {
        e->state = FILES_UNREADABLE;
        e->error = error;
    } else if (fault) {
        e->state = FILES_REFUSED;
        e->refused = key_pair_copy(loaded);
        e->error = (struct key_pair_error){ "certfile", fault };
    } else {
        bool may_go_unchecked = e->files.purpose == KEY_FOR_CLIENT; /* a server that objects fails the connection */

        key_pair_fini(&e->pair);
        e->pair = key_pair_copy(loaded);
        e->state = FILES_IN_USE;
        e->error = (struct key_pair_error){ "certfile", may_go_unchecked ? NULL : key_pair_fault(&e->files, loaded) };
    }
    (void)atomic_fetch_add_explicit(&late_renewals, is_late, memory_order_relaxed);
    (void)atomic_fetch_add_explicit(&changes, is_late || e->stamp != stamp || e->error.reason != reason_before,
                                    memory_order_relaxed);
    e->stamp = stamp;
    key_pair_fini(loaded);
}

struct key_pair_error key_ring_load(const struct key_pair_files *files, struct key_pair *out)
{
    uint64_t              stamp = stamp_of_files(files);
    struct key_pair_error error = key_pair_load(files, out);
    struct ring_entry    *e;

    if (pem_is_text(files->certfile))
        return error;
    (void)pthread_mutex_lock(&lock);
    e = find_entry(entries, files->certfile, files->purpose);
    if (!error.reason) {
        if (!e) {
            e = mem_zalloc(sizeof(*e));
            e->next = entries;
            entries = e;
        }
        set_files(e, files);
    }
    /* A setting with a wrong key file or password must not get the key of another setting. */
    if (e && (out->key || e->pair.key) && strcmp(e->files.keyfile, or_empty(files->keyfile)) == 0 &&
        strcmp(e->files.password, or_empty(files->password)) == 0) {
        try_renewal(e, stamp, out, error);
        *out = key_pair_copy(&e->pair);
    }
    (void)pthread_mutex_unlock(&lock);
    return error;
}

void key_ring_forget_fd(int fd)
{
    char path[32];

    (void)snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
    (void)pthread_mutex_lock(&lock);
    for (struct ring_entry *e = entries; e; e = e->next) {
        if (strcmp(e->files.certfile, path) == 0 || strcmp(e->files.keyfile, path) == 0) {
            key_pair_fini(&e->pair);
            key_pair_fini(&e->refused);
            e->error.reason = NULL;
        }
    }
    (void)pthread_mutex_unlock(&lock);
}

static void refresh_entry(struct ring_entry *e)
{
    uint64_t stamp = stamp_of_files(&e->files);
    bool     has_new_verdict =
        e->refused.key && key_pair_renewal_fault(&e->files, &e->pair, &e->refused) != e->error.reason;
    struct key_pair loaded;

    if (e->pair.key && (stamp != e->stamp || e->state == FILES_UNREADABLE || has_new_verdict))
        try_renewal(e, stamp, &loaded, key_pair_load(&e->files, &loaded));
}

uint64_t key_ring_refresh(void)
{
    struct ring_entry *e = NULL;

    do { /* the links' thread must not wait while a thousand identities are renewed */
        (void)pthread_mutex_lock(&lock);
        e = e ? e->next : entries;
        if (e)
            refresh_entry(e);
        (void)pthread_mutex_unlock(&lock);
    } while (e);
    return atomic_load_explicit(&changes, memory_order_relaxed);
}

uint64_t key_ring_late_renewals(void)
{
    return atomic_load_explicit(&late_renewals, memory_order_relaxed);
}

struct key_ring_status key_ring_status(const char *certfile, enum key_purpose purpose)
{
    struct key_ring_status status = { 0 };
    struct ring_entry     *e;

    (void)pthread_mutex_lock(&lock);
    e = find_entry(entries, certfile, purpose);
    if (e && e->pair.key) {
        refresh_entry(e);
        status.chain = X509_chain_up_ref(e->pair.chain);
    }
    if (e && e->error.reason)
        (void)snprintf(status.problem, sizeof(status.problem), "%s%s: %s",
                       e->state == FILES_IN_USE ? "" : "the previous certificate stays in use; ", e->error.setting,
                       e->error.reason);
    (void)pthread_mutex_unlock(&lock);
    return status;
}
