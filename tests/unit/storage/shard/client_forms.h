#pragma once
/*
 * client_forms.h - each command of a client shard has one form: what is decoded encodes into the same bytes.
 */
#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "storage/shard/client/client_command.h"

static inline void again_items(struct cursor *c, struct buffer *b)
{
    struct progress_item item;

    while (progress_next(c, &item))
        progress_add(b, &item);
}

static inline bool again_subc(struct cursor *c, struct buffer *b)
{
    struct session_ref s;
    struct subc_item   item;

    if (!subc_get(c, &s))
        return false;
    subc_begin(b, &s);
    while (subc_next(c, &item)) {
        struct sub_place *places = mem_zalloc(max_size(item.place_count, 1) * sizeof(*places));
        bool              whole = true;

        for (unsigned i = 0; i < item.place_count && whole; i++)
            whole = sub_place_get(c, &places[i]);
        item.places = places;
        if (whole)
            subc_add(b, &item);
        free(places);
    }
    return !cursor_failed(c);
}

static inline bool again_floortick(struct cursor *c, struct buffer *b)
{
    uint16_t t;
    uint64_t fid;

    floortick_begin(b);
    while (floortick_next(c, &t, &fid))
        floortick_add(b, t, fid);
    return !cursor_failed(c);
}

/* What stands behind the session in the commands that name one. */
static inline bool again_of_session(uint8_t kind, struct cursor *c, struct buffer *b)
{
    struct session_ref s;
    struct window_row  w;
    struct view        filter;
    uint32_t           expiry_s;
    uint16_t           packet_id;
    bool               flag;
    enum expire_mode   mode;

    switch (kind) {
    case CMD_DETACH:
        if (!detach_get(c, &s, &expiry_s, &flag))
            return false;
        detach_begin(b, &s, expiry_s, flag);
        break;
    case CMD_UNSUB:
        if (!unsub_get(c, &s, &filter))
            return false;
        unsub_begin(b, &s, filter);
        break;
    case CMD_PROG:
        if (!prog_get(c, &s))
            return false;
        prog_begin(b, &s);
        break;
    case CMD_WREL:
        if (!wrel_get(c, &s, &packet_id))
            return false;
        wrel_put(b, &s, packet_id);
        break;
    case CMD_WPUT:
        if (!wput_get(c, &s, &w))
            return false;
        wput_put(b, &s, &w);
        break;
    case CMD_EXPIRE:
        if (!expire_get(c, &s, &mode))
            return false;
        expire_put(b, &s, mode);
        return true;
    case CMD_WDONE:
        if (!wdone_get(c, &s))
            return false;
        wdone_put(b, &s);
        return true;
    default:
        return false;
    }
    again_items(c, b);
    return !cursor_failed(c);
}

/* Decodes what stands behind the kind and encodes it. False: refused. */
static inline bool client_again(uint8_t kind, struct cursor *c, struct buffer *b)
{
    struct claim_command claim;
    uint64_t             sid;

    switch (kind) {
    case CMD_CLAIM:
        if (!claim_get(c, &claim))
            return false;
        claim_put(b, &claim);
        return true;
    case CMD_SWEEP:
        if (!sweep_get(c, &sid))
            return false;
        sweep_put(b, sid);
        return true;
    case CMD_SUBC:
        return again_subc(c, b);
    case CMD_FLOORTICK:
        return again_floortick(c, b);
    default:
        return again_of_session(kind, c, b);
    }
}
