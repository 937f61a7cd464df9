#pragma once
/*
 * mailbox.h - letters from any thread to one.
 *
 * Senders push onto a lock-free stack; the owner takes everything with one
 * exchange and reads it in the order of posting. Letters of one sender stay in
 * order. The owner is woken through an eventfd, and only when it said that it
 * is about to sleep: a burst of letters costs one wake-up.
 *
 * Ownership  a posted letter belongs to the mailbox until its function runs,
 *            then to that function (which usually frees what embeds it).
 * Threads    mailbox_post: any. All else: the owner.
 */
#include "broker/lib/base/base.h"

struct letter {
    struct letter *next;
    void (*open)(struct letter *l, void *owner);
};

/* Letters that one thread collects, to post them with one wake-up. All zero: empty. */
struct letter_chain {
    struct letter *newest;
    struct letter *oldest;
};

struct mailbox {
    _Atomic(struct letter *) top;
    atomic_bool              asleep;
    int                      event_fd;
};

/* ST_IO if no eventfd could be made. */
MUST_USE bool mailbox_init(struct mailbox *m);
/* Unopened letters are lost: drain first. */
void mailbox_fini(struct mailbox *m);

void mailbox_post(struct mailbox *m, struct letter *l);
/* Pushes a chain of letters already linked newest first: last->next is free. */
void mailbox_post_chain(struct mailbox *m, struct letter *newest, struct letter *oldest);

static inline void letter_chain_add(struct letter_chain *c, struct letter *l)
{
    l->next = c->newest;
    c->newest = l;
    if (!c->oldest)
        c->oldest = l;
}

/* Posts its letters, if it has any, and leaves it empty. */
static inline void letter_chain_post(struct letter_chain *c, struct mailbox *m)
{
    if (c->newest)
        mailbox_post_chain(m, c->newest, c->oldest);
    *c = (struct letter_chain){ 0 };
}

/* Turns a chain that is linked newest first: returns its oldest letter. NULL is an empty one. */
struct letter *letters_oldest_first(struct letter *newest);

/* Opens all letters posted so far, oldest first. Returns how many. */
size_t mailbox_drain(struct mailbox *m, void *owner);

/* Are letters waiting? */
static inline bool mailbox_pending(const struct mailbox *m)
{
    return atomic_load_explicit(&m->top, memory_order_acquire) != NULL;
}

/* To be called before blocking in the loop: false means letters are waiting,
 * do not block. After the wake-up call mailbox_woken(). */
MUST_USE bool mailbox_may_sleep(struct mailbox *m);
void mailbox_woken(struct mailbox *m);
/* Ends the owner's blocking, now or when it next does. Any thread. */
void mailbox_wake(struct mailbox *m);
/* Empties the eventfd; call when it becomes readable. Who watches it by edges need not: each wake-up is one. */
void mailbox_clear_event(struct mailbox *m);
