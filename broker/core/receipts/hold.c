/* hold.c - see hold.h. */
#include "broker/core/receipts/hold.h"

#include <stdlib.h>

#include "broker/core/protocol/ack_queue.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/disk_failure.h"

struct hold {
    unsigned parties;    /* hold_then() is one */
    bool     lost;
    bool    *has_receiver; /* NULL: it is not watched */
    void (*told)(void *arg, bool stored);
    void *arg;
};

void hold_open(struct worker *w)
{
    assert(!w->holding && !w->hold);
    w->holding = true;
}

struct hold *hold_close(struct worker *w)
{
    struct hold *h = w->hold;

    w->holding = false;
    w->hold = NULL;
    return h;
}

void hold_resume(struct worker *w, struct hold *h)
{
    hold_open(w);
    w->hold = h;
}

struct hold *hold_join(struct worker *w)
{
    if (!w->holding)
        return NULL;
    if (!w->hold) {
        w->hold = mem_zalloc(sizeof(*w->hold));
        w->hold->parties = 1;
    }
    w->hold->parties++;
    return w->hold;
}

void hold_watch_receivers(struct worker *w, bool *has_receiver)
{
    assert(w->holding && !w->hold);
    w->hold = mem_alloc(sizeof(*w->hold));
    *w->hold = (struct hold){ .parties = 1, .has_receiver = has_receiver };
    *has_receiver = false;
}

bool hold_is_watched(const struct worker *w)
{
    return w->hold && w->hold->has_receiver;
}

void hold_note_receiver(struct worker *w)
{
    if (hold_is_watched(w))
        *w->hold->has_receiver = true;
}

void hold_leave(struct hold *h, bool stored)
{
    h->lost |= !stored || disk_has_failed();
    if (--h->parties > 0)
        return;
    if (h->told)
        h->told(h->arg, !h->lost);
    free(h);
}

void hold_then(struct hold *h, void (*told)(void *arg, bool stored), void *arg)
{
    h->told = told;
    h->arg = arg;
    hold_leave(h, true);
}

struct held_ack {
    struct pending_ack ack;
    struct hold       *hold;
};

static void on_told(struct pending_ack *a, bool stored)
{
    struct held_ack *h = CONTAINER_OF(a, struct held_ack, ack);

    hold_leave(h->hold, stored);
    free(h);
}

struct pending_ack *hold_join_as_ack(struct worker *w)
{
    struct hold     *joined = hold_join(w);
    struct held_ack *h;

    if (!joined)
        return NULL;
    h = mem_zalloc(sizeof(*h));
    h->ack.told = on_told;
    h->hold = joined;
    return &h->ack;
}
