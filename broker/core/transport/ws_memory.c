/*
 * ws_memory.c - see ws_memory.h.
 *
 *   small   malloc()
 *   large   | struct large | bytes ... |     one mapping, found again by the list of them
 *           ^ page         ^ 64 bytes on: only an address like that can be a large block's
 */
#include "broker/core/transport/ws_memory.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#define LARGE_MIN (128u * KIB)
#define PAGE      4096u
#define HEAD      64u

struct large {
    struct large *next;
    size_t        mapped;
    size_t        size;
    pthread_t     owner;
    bool          fresh;    /* not trimmed yet */
};

_Static_assert(sizeof(struct large) <= HEAD, "the head of a large block has outgrown its place");

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct large   *all_large;    /* under lock */

static char *bytes_of(struct large *b)
{
    return (char *)b + HEAD;
}

static void *large_new(size_t size)
{
    size_t        mapped = (HEAD + size + PAGE - 1) / PAGE * PAGE;
    struct large *b = mmap(NULL, mapped, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

    if (b == MAP_FAILED)
        return NULL;
    b->mapped = mapped;
    b->size = size;
    b->owner = pthread_self();
    b->fresh = true;
    pthread_mutex_lock(&lock);
    b->next = all_large;
    all_large = b;
    pthread_mutex_unlock(&lock);
    return bytes_of(b);
}

/* The block p is, taken off the list; NULL if malloc() gave p out. */
static struct large *large_take(void *p)
{
    struct large *found = NULL;

    if ((uintptr_t)p % PAGE != HEAD)
        return NULL;
    pthread_mutex_lock(&lock);
    for (struct large **at = &all_large; *at && !found; at = &(*at)->next) {
        if (bytes_of(*at) == p) {
            found = *at;
            *at = found->next;
            break;
        }
    }
    pthread_mutex_unlock(&lock);
    return found;
}

static void large_free(struct large *b)
{
    (void)munmap(b, b->mapped);
}

void *ws_memory_realloc(void *p, size_t size, const char *reason)
{
    struct large *was = p ? large_take(p) : NULL;
    void         *now;

    (void)reason;
    if (size == 0) {
        if (was)
            large_free(was);
        else
            free(p);
        return NULL;
    }
    if (!was && (p || size < LARGE_MIN))
        return realloc(p, size);
    now = size < LARGE_MIN ? malloc(size) : large_new(size);
    if (was && now)
        memcpy(now, p, min_size(size, was->size));
    if (was)
        large_free(was);
    return now;
}

static bool is_zero(const char *page)
{
    return page[0] == 0 && memcmp(page, page + 1, PAGE - 1) == 0;
}

/* The first page holds the head and stays. */
static void trim(struct large *b)
{
    char *base = (char *)b;

    for (size_t at = PAGE; at < b->mapped;) {
        size_t end = at;

        while (end < b->mapped && is_zero(base + end))
            end += PAGE;
        if (end > at)
            (void)madvise(base + at, end - at, MADV_DONTNEED);
        at = end + PAGE;
    }
}

void ws_memory_trim(void)
{
    pthread_mutex_lock(&lock);
    for (struct large *b = all_large; b; b = b->next) {
        if (b->fresh && pthread_equal(b->owner, pthread_self())) {
            trim(b);
            b->fresh = false;
        }
    }
    pthread_mutex_unlock(&lock);
}
