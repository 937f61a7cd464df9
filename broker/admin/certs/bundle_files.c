/* bundle_files.c - see bundle_files.h. */
#include "broker/admin/certs/bundle_files.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "broker/admin/certs/bundle.h"
#include "broker/lib/base/key_ring.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"

struct copy {
    struct copy *next;
    char        *name;
    bool         is_usable;
    bool         has[BUNDLE_PARTS];
    int          fds[BUNDLE_PARTS]; /* -1: never needed */
    uint64_t     changes;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct copy    *copies;  /* under lock */
static uint64_t        version; /* under lock */

/* Makes reading the row and writing its files one step. Taken before `lock`, which workers take too. */
static pthread_mutex_t updating = PTHREAD_MUTEX_INITIALIZER;

static struct copy *find_copy(const char *name)
{
    struct copy *c = copies;

    while (c && strcmp(c->name, name) != 0)
        c = c->next;
    return c;
}

static bool find_part(const char *name, enum bundle_part part, int *fd)
{
    const struct copy *c;
    bool               is_usable;

    (void)pthread_mutex_lock(&lock);
    c = find_copy(name);
    is_usable = c && c->is_usable;
    if (is_usable)
        *fd = c->has[part] ? c->fds[part] : -1;
    (void)pthread_mutex_unlock(&lock);
    return is_usable;
}

static uint64_t count_changes(const char *name)
{
    const struct copy *c;
    uint64_t           changes;

    (void)pthread_mutex_lock(&lock);
    c = find_copy(name);
    changes = c ? c->changes : 0;
    (void)pthread_mutex_unlock(&lock);
    return changes;
}

const struct bundle_provider bundle_files_provider = { find_part, count_changes };

/* A reader that has opened the old file keeps it. libpq refuses a key that others may read. */
static bool replace_file(int *fd, struct view text)
{
    int  fresh = memfd_create("managed-certs", MFD_CLOEXEC);
    bool ok = fresh >= 0 && fchmod(fresh, 0600) == 0 &&
              (text.len == 0 || write(fresh, text.p, text.len) == (ssize_t)text.len) &&
              (*fd < 0 || dup3(fresh, *fd, O_CLOEXEC) >= 0);

    if (ok && *fd < 0)
        *fd = fresh;
    else if (fresh >= 0)
        (void)close(fresh);
    return ok;
}

/* `bundle` NULL: it is gone, or cannot be decrypted. With the lock held. */
static void write_copy(const char *name, const json_t *bundle)
{
    static const char *const fields[BUNDLE_PARTS] = { [BUNDLE_CHAIN] = "chain", [BUNDLE_KEY] = "plain_key", [BUNDLE_CA] = "ca" };
    struct copy             *c = find_copy(name);

    if (!c) {
        c = mem_alloc(sizeof(*c));
        *c = (struct copy){ .next = copies, .name = mem_strdup(name), .fds = { -1, -1, -1 } };
        copies = c;
    }
    c->is_usable = bundle != NULL;
    for (size_t i = 0; i < BUNDLE_PARTS; i++) {
        struct view text = json_string_view(json_object_get(bundle, fields[i]));

        c->has[i] = text.len > 0;
        if (c->has[i] || c->fds[i] >= 0)
            c->is_usable &= replace_file(&c->fds[i], text);
        if (!c->has[i] && c->fds[i] >= 0)
            key_ring_forget_fd(c->fds[i]);
    }
    c->changes++;
    version++;
}

void bundle_files_update(struct tables *t, const char *name)
{
    struct buffer row = { 0 };
    json_t       *bundle;

    (void)pthread_mutex_lock(&updating);
    bundle = tables_get(t, TABLES_CERTS, view_of(name), &row) ? bundle_decrypt(name, buffer_view(&row)) : NULL;
    (void)pthread_mutex_lock(&lock);
    write_copy(name, bundle);
    (void)pthread_mutex_unlock(&lock);
    (void)pthread_mutex_unlock(&updating);
    json_decref(bundle);
    buffer_fini(&row);
}

uint64_t bundle_files_version(void)
{
    uint64_t now;

    (void)pthread_mutex_lock(&lock);
    now = version;
    (void)pthread_mutex_unlock(&lock);
    return now;
}

void bundle_files_stop(void)
{
    while (copies) {
        struct copy *c = copies;

        copies = c->next;
        for (size_t i = 0; i < BUNDLE_PARTS; i++) {
            if (c->fds[i] >= 0)
                (void)close(c->fds[i]);
        }
        free(c->name);
        free(c);
    }
}
