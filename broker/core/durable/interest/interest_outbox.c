/* interest_outbox.c - see interest_outbox.h. */
#include "broker/core/durable/interest/interest_outbox.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"

struct buffer *interest_outbox_to(struct interest_outbox *o, uint64_t site)
{
    for (unsigned i = 0; i < o->count; i++) {
        if (o->all[i].site == site)
            return &o->all[i].bytes;
    }
    o->all = mem_realloc(o->all, (o->count + 1) * sizeof(*o->all));
    o->all[o->count] = (struct outgoing){ .site = site };
    buffer_init(&o->all[o->count].bytes);
    return &o->all[o->count++].bytes;
}

void interest_outbox_fini(struct interest_outbox *o)
{
    for (unsigned i = 0; i < o->count; i++)
        buffer_fini(&o->all[i].bytes);
    free(o->all);
}
