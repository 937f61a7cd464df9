/* relimit.c - see relimit.h. */
#include "storage/shard/relimit.h"

#include "broker/lib/base/little_endian.h"
#include "storage/shard/shard_state.h"

enum { FID_BYTES = 8, FIDS_BYTES_MAX = 250 * FID_BYTES };

static bool is_shorter(uint32_t limit, uint32_t than)
{
    return limit != 0 && (than == 0 || limit < than);
}

void relimit_add_if_short(struct buffer *fids, struct filter *f, uint32_t max_len)
{
    if (!f->is_collection && is_shorter(filter_max_len(f), max_len) && buffer_len(fids) < FIDS_BYTES_MAX)
        put_le(fids, f->fid, FID_BYTES);
}

void relimit_put(struct buffer *command, uint32_t max_len, struct view fids)
{
    assert(fids.len % FID_BYTES == 0);
    put_le(command, CMD_RELIMIT, 1);
    put_le(command, max_len, 4);
    buffer_append_view(command, fids);
}

static void raise_limit(struct shard *s, struct filter *f, uint32_t max_len)
{
    struct want *wants = filter_wants_of(f);

    for (uint16_t i = 0; i < f->want_count; i++) {
        if (!is_shorter(wants[i].max_len, max_len))
            continue;
        wants[i].max_len = max_len;
        wants[i].dirty = true;
        filters_touch(&s->filters, f);
    }
}

void relimit_apply(struct shard *s, UNUSED const struct apply_context *at, struct cursor *body, struct answer *out)
{
    uint32_t max_len = (uint32_t)read_le(body, 4);

    if (cursor_failed(body) || cursor_left(body) % FID_BYTES != 0) {
        out->status = ST_INVALID;
        return;
    }
    while (cursor_left(body) > 0) {
        struct filter *f = filters_find(&s->filters, read_le(body, FID_BYTES));

        if (f && !f->is_collection)
            raise_limit(s, f, max_len);
    }
}
