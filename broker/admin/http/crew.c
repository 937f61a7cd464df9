/* crew.c - see crew.h. */
#include "broker/admin/http/crew.h"

#include <pthread.h>
#include <stdlib.h>

#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/priority.h"

enum { THREADS_MAX = 16 };

struct crew {
    const char      *name;
    unsigned         limit;
    pthread_t        threads[THREADS_MAX];
    pthread_mutex_t  lock;
    pthread_cond_t   more;
    /* under lock */
    unsigned         count;
    unsigned         idle;
    struct crew_job *oldest;
    struct crew_job *newest;
    bool             ending;
};

static void *crew_main(void *arg)
{
    struct crew *c = arg;

    thread_stand_back();
    (void)pthread_mutex_lock(&c->lock);
    for (;;) {
        struct crew_job *j = c->oldest;

        if (j) {
            c->oldest = j->next;
            (void)pthread_mutex_unlock(&c->lock);
            j->run(j);
            (void)pthread_mutex_lock(&c->lock);
        } else if (c->ending) {
            break;
        } else {
            c->idle++;
            (void)pthread_cond_wait(&c->more, &c->lock);
            c->idle--;
        }
    }
    (void)pthread_mutex_unlock(&c->lock);
    return NULL;
}

struct crew *crew_new(unsigned threads_max, const char *name)
{
    struct crew *c = mem_zalloc(sizeof(*c));

    c->name = name;
    c->limit = threads_max < THREADS_MAX ? threads_max : THREADS_MAX;
    (void)pthread_mutex_init(&c->lock, NULL);
    (void)pthread_cond_init(&c->more, NULL);
    return c;
}

/* Under the lock. */
static void one_more_thread(struct crew *c)
{
    if (pthread_create(&c->threads[c->count], NULL, crew_main, c) != 0) {
        log_error(NULL, "thread_failed name=%s running=%u", c->name, c->count);
        return;
    }
    (void)pthread_setname_np(c->threads[c->count], c->name);
    c->count++;
}

void crew_add(struct crew *c, struct crew_job *j)
{
    j->next = NULL;
    (void)pthread_mutex_lock(&c->lock);
    if (c->oldest)
        c->newest->next = j;
    else
        c->oldest = j;
    c->newest = j;
    if (c->idle == 0 && c->count < c->limit)
        one_more_thread(c);
    (void)pthread_cond_signal(&c->more);
    (void)pthread_mutex_unlock(&c->lock);
}

void crew_stop(struct crew *c)
{
    if (!c)
        return;
    (void)pthread_mutex_lock(&c->lock);
    c->ending = true;
    (void)pthread_cond_broadcast(&c->more);
    (void)pthread_mutex_unlock(&c->lock);
    for (unsigned i = 0; i < c->count; i++)
        (void)pthread_join(c->threads[i], NULL);
    (void)pthread_cond_destroy(&c->more);
    (void)pthread_mutex_destroy(&c->lock);
    free(c);
}
