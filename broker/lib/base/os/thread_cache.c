/* thread_cache.c - see thread_cache.h. */
#include "broker/lib/base/os/thread_cache.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#include "broker/lib/base/list.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/os/timed_wait.h"

enum { IDLE_MS = 2000, END_MS = 1000 };

struct cached_thread {
    struct node    link;
    pthread_t      thread;
    pthread_cond_t is_wanted;
    void (*run)(void *arg);    /* NULL: it is idle */
    void *arg;
    char  name[16];
};

static struct {
    pthread_mutex_t       lock;
    pthread_cond_t        has_shrunk;
    struct list           idle;     /* the latest first, so that the others time out */
    unsigned              count;
    struct cached_thread *ended;    /* the next thread that ends joins it */
    bool                  is_ending;
} cache = { .lock = PTHREAD_MUTEX_INITIALIZER, .has_shrunk = PTHREAD_COND_INITIALIZER, .idle = LIST_INIT(cache.idle) };

/* Releases the lock. `t` may be NULL. */
static void replace_ended(struct cached_thread *t)
{
    struct cached_thread *previous = cache.ended;

    cache.ended = t;
    (void)pthread_mutex_unlock(&cache.lock);
    if (!previous)
        return;
    (void)pthread_join(previous->thread, NULL);
    (void)pthread_cond_destroy(&previous->is_wanted);
    free(previous);
}

/* A thread inherits the priority of its creator, and cannot raise it. */
static bool has_usual_priority(void)
{
    return getpriority(PRIO_PROCESS, 0) <= getpriority(PRIO_PROCESS, (id_t)getpid());
}

static void *serve(void *arg)
{
    struct cached_thread *t = arg;
    bool                  is_reusable = has_usual_priority();

    (void)pthread_mutex_lock(&cache.lock);
    while (t->run) {
        struct timespec until;

        (void)pthread_mutex_unlock(&cache.lock);
        (void)pthread_setname_np(pthread_self(), t->name);
        t->run(t->arg);
        (void)pthread_setname_np(pthread_self(), "idle");
        until = clock_deadline(CLOCK_MONOTONIC, IDLE_MS);
        (void)pthread_mutex_lock(&cache.lock);
        t->run = NULL;
        list_push_front(&cache.idle, &t->link);
        while (is_reusable && !t->run && !cache.is_ending && wait_for_condition(&t->is_wanted, &cache.lock, &until)) {}
    }
    list_remove(&t->link);
    cache.count--;
    (void)pthread_cond_signal(&cache.has_shrunk);
    replace_ended(t);
    return NULL;
}

/* Under the lock, which the thread waits for. */
static struct cached_thread *add_thread(const char *name)
{
    struct cached_thread *t = mem_zalloc(sizeof(*t));

    (void)pthread_cond_init(&t->is_wanted, NULL);
    if (!thread_start(&t->thread, name, serve, t)) {
        free(t);
        return NULL;
    }
    node_init(&t->link);
    cache.count++;
    return t;
}

bool thread_cache_run(const char *name, void (*run)(void *arg), void *arg)
{
    struct cached_thread *t;

    (void)pthread_mutex_lock(&cache.lock);
    t = list_empty(&cache.idle) ? add_thread(name)
                                : NODE_OWNER(list_pop_front(&cache.idle), struct cached_thread, link);
    if (t) {
        t->run = run;
        t->arg = arg;
        (void)snprintf(t->name, sizeof(t->name), "%s", name);
        (void)pthread_cond_signal(&t->is_wanted);
    }
    (void)pthread_mutex_unlock(&cache.lock);
    return t != NULL;
}

void thread_cache_end(void)
{
    struct timespec until = clock_deadline(CLOCK_MONOTONIC, END_MS);

    (void)pthread_mutex_lock(&cache.lock);
    cache.is_ending = true;
    LIST_FOREACH(n, &cache.idle)
        (void)pthread_cond_signal(&NODE_OWNER(n, struct cached_thread, link)->is_wanted);
    while (cache.count > 0 && wait_for_condition(&cache.has_shrunk, &cache.lock, &until)) {}
    replace_ended(NULL);
}
