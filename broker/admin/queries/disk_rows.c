/* disk_rows.c - see disk_rows.h. */
#include "broker/admin/queries/disk_rows.h"

#include "broker/admin/queries/ask.h"
#include "broker/core/broker.h"

enum { ROWS_AT_ONCE = 1000 };

/* False: the page is full, and this row is not on it. */
static bool take(const struct call *c, const struct disk_rows *d, struct portion *p, const struct listed_session *s,
                 const struct listed_subscription *sub)
{
    if (!d->takes_all && !d->takes(d->arg, s, sub))
        return true;
    if (p->skip > 0) {
        p->skip--;
        return true;
    }
    if (p->want == 0)
        return false;
    p->want--;
    (void)json_array_append_new(p->rows, d->row(c, s, sub));
    return true;
}

/* How many rows of the list are done with. */
static uint64_t take_rows(const struct call *c, const struct disk_rows *d, struct portion *p,
                          const struct session_list *l)
{
    uint64_t used = 0;

    for (const struct listed_session *s = l->first; s; s = s->next) {
        const struct listed_subscription *sub = s->subs;

        do {
            if (d->subscriptions && !sub)
                break;
            if (!take(c, d, p, s, sub))
                return used;
            used++;
            sub = sub ? sub->next : NULL;
        } while (sub);
    }
    return used;
}

static bool list(const struct call *c, const struct session_wish *wish, struct session_list **l)
{
    *l = durable_list(c->broker->durable, wish, ASK_WAIT_S);
    return *l != NULL;
}

static void stand_behind(struct standing *at, const struct session_list *l, bool *ended)
{
    buffer_clear(&at->place);
    buffer_append_view(&at->place, buffer_view(&l->next));
    *ended = !l->more;
}

bool disk_rows_look(const struct call *c, const struct disk_rows *d, struct standing *at, struct portion *p,
                    bool *ended)
{
    struct session_wish  wish = { .client_id = d->client_id,
                                  .subscriptions = d->subscriptions,
                                  .max = ROWS_AT_ONCE,
                                  .ends_by_bytes = true,
                                  .search = d->search,
                                  .from = buffer_view(&at->place) };
    struct session_list *l;
    uint64_t             used;

    if (!c->broker->durable) {
        *ended = true;
        return true;
    }
    if (d->takes_all) {
        wish.skip = p->skip;
        wish.max = (unsigned)min_u64(p->want, ROWS_AT_ONCE);
    }
    if (!list(c, &wish, &l))
        return false;
    p->skip -= l->skipped;
    used = take_rows(c, d, p, l);
    if (used < l->count) {    /* where the page ended, only the store can say */
        session_list_free(l);
        wish.skip = used;
        wish.max = 0;
        if (!list(c, &wish, &l))
            return false;
    }
    stand_behind(at, l, ended);
    session_list_free(l);
    return true;
}
