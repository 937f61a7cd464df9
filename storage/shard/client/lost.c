/* lost.c - table K: nodes that went without letting go of their sessions. */
#include "storage/shard/client/client_tables.h"

/*
 * K  26 c2 site8    layout1 lives4 lost6
 *
 * All sessions the site had in another incarnation than `lives` (0: none does) are away since `lost`: one row, no walk
 * (sessions.md §7.7). DETACH, by whoever walks later, turns each of them into one that says so itself.
 */

/* An entry a minute tells that a group lived: sessions were attached up to a minute after its last. Never early. */
enum { CLOCK_MS = 60000 };

uint64_t lost_since(struct client_shard *cs, const struct session_row *row)
{
    struct state_key key = key_k(cs->shard, row->owner_site);
    uint64_t         since = 0;
    struct buffer    room;
    struct view      value;

    if (session_row_is_away(row))
        return 0;
    buffer_init(&room);
    if (rows_get(cs->rows, state_key_view(&key), &room, &value)) {
        struct cursor c = row_open(value);
        uint32_t      lives = (uint32_t)read_le(&c, 4);

        since = read_le(&c, 6);
        row_check(&c);
        if (lives == row->owner_incarnation)
            since = 0;
    }
    buffer_fini(&room);
    return since;
}

uint64_t client_session_lost_ms(struct client_shard *cs, const struct session_row *row)
{
    return lost_since(cs, row);
}

void apply_lost(struct client_shard *cs, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    struct buffer    b;
    struct state_key key;
    uint64_t         site;
    uint32_t         lives;

    if (!lost_get(body, &site, &lives)) {
        out->status = ST_CORRUPT;
        return;
    }
    key = key_k(cs->shard, site);
    buffer_init(&b);
    row_begin(&b);
    put_le(&b, lives, 4);
    put_le(&b, min_u64(at->time_ms, cs->previous_ms + CLOCK_MS), 6);
    row_put(cs, &key, &b);
    buffer_fini(&b);
}
