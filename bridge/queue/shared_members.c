/* shared_members.c - see shared_members.h. */
#include "bridge/queue/shared_members.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"

enum { SHARED_BYTES_MIN = 512 }; /* fewer are left to the compression of the store */

struct shared_members *shared_members_ref(struct shared_members *m)
{
    if (m)
        m->refs++;
    return m;
}

void shared_members_unref(struct shared_members *m)
{
    if (!m || --m->refs > 0)
        return;
    buffer_fini(&m->bytes);
    free(m);
}

static struct shared_members *find_shared_members(const struct value *a, const struct value *b)
{
    struct shared_members *largest = NULL;

    for (struct member_span span = { 0, 0 }; span.first < b->count; span.first += span.count + 1) {
        struct shared_members found = { .refs = 1 };
        size_t                bytes_min = largest ? buffer_len(&largest->bytes) : SHARED_BYTES_MIN;

        span.count = record_count_common(a, b, span.first);
        found.span = span;
        if (!record_put_members(&found.bytes, b, span) || buffer_len(&found.bytes) < bytes_min) {
            buffer_fini(&found.bytes);
            continue;
        }
        shared_members_unref(largest);
        largest = mem_alloc(sizeof(*largest));
        *largest = found;
    }
    return largest;
}

void result_series_init(struct result_series *s)
{
    *s = (struct result_series){ .shared = nullptr };
}

void result_series_fini(struct result_series *s)
{
    shared_members_unref(s->shared);
}

struct shared_members *result_series_add(struct result_series *s, const struct value *result)
{
    struct shared_members *found;

    assert(result->type == VALUE_MAP);
    if (s->first.type == VALUE_UNDEFINED) {
        s->first = *result;
        return NULL;
    }
    if (s->shared && record_count_common(&s->first, result, s->shared->span.first) >= s->shared->span.count)
        return s->shared;
    found = find_shared_members(&s->first, result);
    if (found) {
        shared_members_unref(s->shared);
        s->shared = found;
    }
    return found;
}
