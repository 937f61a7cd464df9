/* mailbox.c - many senders, one receiver. */
#include "broker/lib/base/mailbox.h"

#include <sys/eventfd.h>
#include <unistd.h>

bool mailbox_init(struct mailbox *m)
{
    atomic_init(&m->top, NULL);
    atomic_init(&m->asleep, false);
    m->event_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    return m->event_fd >= 0;
}

void mailbox_fini(struct mailbox *m)
{
    if (m->event_fd >= 0)
        (void)close(m->event_fd);
    m->event_fd = -1;
}

void mailbox_post(struct mailbox *m, struct letter *l)
{
    mailbox_post_chain(m, l, l);
}

void mailbox_post_chain(struct mailbox *m, struct letter *newest, struct letter *oldest)
{
    struct letter *top = atomic_load_explicit(&m->top, memory_order_relaxed);

    do {
        oldest->next = top;
    } while (!atomic_compare_exchange_weak_explicit(&m->top, &top, newest, memory_order_seq_cst, memory_order_relaxed));

    /* seq_cst with the store of `asleep` and the load of `top` in may_sleep: either
     * the owner sees the letter, or we see that it sleeps. */
    if (atomic_load_explicit(&m->asleep, memory_order_seq_cst) &&
        atomic_exchange_explicit(&m->asleep, false, memory_order_seq_cst))
        mailbox_wake(m);
}

void mailbox_wake(struct mailbox *m)
{
    uint64_t one = 1;
    ssize_t  n = write(m->event_fd, &one, sizeof(one));

    (void)n;    /* only fails when the counter is full, and then the owner wakes anyway */
}

struct letter *letters_oldest_first(struct letter *newest)
{
    struct letter *oldest = NULL;

    while (newest) {
        struct letter *next = newest->next;

        newest->next = oldest;
        oldest = newest;
        newest = next;
    }
    return oldest;
}

size_t mailbox_drain(struct mailbox *m, void *owner)
{
    struct letter *oldest = letters_oldest_first(atomic_exchange_explicit(&m->top, NULL, memory_order_acquire));
    size_t         n = 0;

    while (oldest) {
        struct letter *l = oldest;

        oldest = l->next;
        l->open(l, owner);
        n++;
    }
    return n;
}

bool mailbox_may_sleep(struct mailbox *m)
{
    atomic_store_explicit(&m->asleep, true, memory_order_seq_cst);
    if (atomic_load_explicit(&m->top, memory_order_seq_cst) == NULL)
        return true;
    atomic_store_explicit(&m->asleep, false, memory_order_relaxed);
    return false;
}

void mailbox_woken(struct mailbox *m)
{
    atomic_store_explicit(&m->asleep, false, memory_order_relaxed);
}

void mailbox_clear_event(struct mailbox *m)
{
    uint64_t count;
    ssize_t  n = read(m->event_fd, &count, sizeof(count));

    (void)n;
}
