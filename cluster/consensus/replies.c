/* replies.c - proposals on their way back. */
#include "cluster/consensus/replies.h"

static struct reply_chain *chain_to(struct replies *r, struct mailbox *to)
{
    for (unsigned i = 0; i < r->count; i++) {
        if (r->chains[i].to == to)
            return &r->chains[i];
    }
    if (r->count == REPLY_BOXES)
        replies_flush(r);
    r->chains[r->count] = (struct reply_chain){ .to = to };
    return &r->chains[r->count++];
}

void replies_add(struct replies *r, struct proposal *p)
{
    struct reply_chain *c = chain_to(r, p->reply_to);

    p->letter.open = p->answered;
    p->letter.next = c->newest;
    c->newest = &p->letter;
    if (!c->oldest)
        c->oldest = &p->letter;
}

void replies_flush(struct replies *r)
{
    for (unsigned i = 0; i < r->count; i++)
        mailbox_post_chain(r->chains[i].to, r->chains[i].newest, r->chains[i].oldest);
    r->count = 0;
}
