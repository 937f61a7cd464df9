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
    letter_chain_add(&c->letters, &p->letter);
}

void replies_flush(struct replies *r)
{
    for (unsigned i = 0; i < r->count; i++)
        letter_chain_post(&r->chains[i].letters, r->chains[i].to);
    r->count = 0;
}
