/* client_shard.c - which command changes which table. */
#include "storage/shard/client/client_shard.h"

#include <stdlib.h>

#include "broker/lib/base/mem.h"
#include "storage/shard/client/client_tables.h"
#include "storage/shard/placement.h"

static const struct client_events nobody = { 0 };

struct client_shard *client_shard_open(struct rows *rows, uint16_t shard)
{
    struct client_shard *cs = mem_zalloc(sizeof(*cs));

    cs->rows = rows;
    cs->shard = shard;
    cs->events = &nobody;
    cs->expired_max = EXPIRED_UNKNOWN;
    return cs;
}

void client_listen(struct client_shard *cs, const struct client_events *events, void *owner)
{
    cs->events = events ? events : &nobody;
    cs->owner = owner;
    sessions_tell_count(cs);
    timers_tell_next(cs);
    sweeps_tell_expired(cs);
}

void client_entry_begins(struct client_shard *cs, uint64_t previous_ms)
{
    cs->previous_ms = previous_ms;
}

void client_shard_close(struct client_shard *cs)
{
    if (!cs)
        return;
    sessions_tell_gone(cs);
    interest_close(cs);
    free(cs);
}

void client_apply(struct client_shard *cs, const struct apply_context *at, enum command_kind kind, struct cursor *body,
                  struct answer *out)
{
    switch (kind) {
    case CMD_CLAIM:     apply_claim(cs, at, body, out); break;
    case CMD_DETACH:    apply_detach(cs, at, body, out); break;
    case CMD_SUBC:      apply_subc(cs, at, body, out); break;
    case CMD_UNSUB:     apply_unsub(cs, body, out); break;
    case CMD_PROG:      apply_prog(cs, body, out); break;
    case CMD_WPUT:      apply_wput(cs, body, out); break;
    case CMD_WREL:      apply_wrel(cs, body, out); break;
    case CMD_FLOORTICK: apply_floortick(cs, body, out); break;
    case CMD_EXPIRE:    apply_expire(cs, at, body, out); break;
    case CMD_SWEEP:     apply_sweep(cs, body, out); break;
    case CMD_WDONE:     apply_wdone(cs, body, out); break;
    case CMD_LOST:      apply_lost(cs, at, body, out); break;
    default:            out->status = ST_UNSUPPORTED; break;
    }
}

uint64_t client_hash(struct client_shard *cs)
{
    static const enum state_table tables[] = { TABLE_S, TABLE_U, TABLE_V, TABLE_W, TABLE_X, TABLE_Y, TABLE_Z, TABLE_K };
    uint64_t                      hash = 0;

    for (size_t i = 0; i < ARRAY_LEN(tables); i++) {
        struct state_key  prefix = key_table(tables[i], cs->shard);
        struct rows_iter *it = rows_iter_open(cs->rows, state_key_view(&prefix));
        struct view       key, value;

        while (rows_iter_next(it, &key, &value))
            hash = (hash ^ stable_hash(key)) * 0x9e3779b97f4a7c15u + stable_hash(value);
        rows_iter_close(it);
    }
    return hash;
}
