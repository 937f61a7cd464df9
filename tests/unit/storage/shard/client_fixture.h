#pragma once
/* client_fixture.h - sessions on the bench of topic_fixture.h: commands in one line each, and rows as they lie. */
#include "storage/shard/client/client_shard.h"
#include "storage/shard/shard_state.h"
#include "tests/unit/storage/shard/topic_fixture.h"

/* What became of a CLAIM. */
struct claimed {
    struct session_ref  ref;
    struct claim_answer answer;
};

UNUSED static struct claimed claim_with(struct bench *b, const struct claim_command *c)
{
    struct claimed out = { .ref.client_id = c->client_id };
    struct cursor  more;

    claim_put(&b->command, c);
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
    more = cursor_of(buffer_view(&b->more));
    assert_true(claim_answer_get(&more, &out.answer));
    out.ref.sid = b->answer.value;
    out.ref.epoch = out.answer.epoch;
    return out;
}

UNUSED static struct session_ref claim_session(struct bench *b, const char *client_id)
{
    return claim_with(b, &(struct claim_command){ .client_id = view_of(client_id), .site = 1, .expiry_s = 3600 }).ref;
}

UNUSED static void detach(struct bench *b, const struct session_ref *s, uint32_t expiry_s)
{
    detach_begin(&b->command, s, expiry_s, true);
    bench_apply(b);
}

UNUSED static void expire(struct bench *b, const struct session_ref *s, enum expire_mode mode)
{
    expire_put(&b->command, s, mode);
    bench_apply(b);
}

UNUSED static void sweep(struct bench *b, uint64_t sid)
{
    sweep_put(&b->command, sid);
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
}

UNUSED static void subscribe_at(struct bench *b, const struct session_ref *s, const char *filter, uint8_t options,
                                const struct sub_place *places, uint16_t count)
{
    subc_begin(&b->command, s);
    subc_add(&b->command, &(struct subc_item){ .options = options,
                                               .wants = count ? WANTS_QOS12 : 0,
                                               .filter = view_of(filter),
                                               .place_count = count,
                                               .places = places });
    bench_apply(b);
}

/* In one index of topic shard 1. The index of a filter is known by its fid. */
UNUSED static void subscribe(struct bench *b, const struct session_ref *s, const char *filter, uint64_t fid,
                             uint64_t start, uint64_t token)
{
    subscribe_at(b, s, filter, 1, &(struct sub_place){ 1, fid, start, token }, 1);
}

UNUSED static void unsubscribe(struct bench *b, const struct session_ref *s, const char *filter)
{
    unsub_begin(&b->command, s, view_of(filter));
    bench_apply(b);
}

/* ---- what is there ---- */

struct seen {
    const char *wanted;
    bool        found;
    uint64_t    hash;
    uint8_t     collision;
    uint8_t     options;
    unsigned    place_count;
    struct {
        uint16_t t;
        uint64_t fid;
        uint64_t base;
        char     done[64];    /* those above the base: "5 7" */
    } places[4];
};

UNUSED static void see_place(struct seen *seen, unsigned i, struct subscription_row *row)
{
    struct cursor_state c = { 0 };

    place_get(&row->places, &seen->places[i].t, &seen->places[i].fid);
    assert_true(cursor_state_get(&row->cursors, &c));
    seen->places[i].base = c.base;
    for (unsigned k = 0; k < c.bitmap.len * 8; k++) {
        size_t at = strlen(seen->places[i].done);

        if ((uint8_t)c.bitmap.p[k / 8] >> k % 8 & 1)
            (void)snprintf(seen->places[i].done + at, sizeof(seen->places[i].done) - at, "%s%llu", at ? " " : "",
                           (unsigned long long)(c.base + 1 + k));
    }
    assert_true(c.bitmap.len == 0 || c.bitmap.p[c.bitmap.len - 1] != 0);
}

UNUSED static void see(void *arg, struct subscription_row *row)
{
    struct seen *seen = arg;

    if (!view_eq_str(row->filter, seen->wanted))
        return;
    assert_false(seen->found);
    seen->found = true;
    seen->hash = row->hash;
    seen->collision = row->collision;
    seen->options = row->options;
    seen->place_count = row->place_count;
    for (unsigned i = 0; i < row->place_count && i < ARRAY_LEN(seen->places); i++)
        see_place(seen, i, row);
}

UNUSED static struct seen look(struct bench *b, const struct session_ref *s, const char *filter)
{
    struct seen seen = { .wanted = filter };

    client_each_subscription(shard_client(b->shard), s->sid, see, &seen);
    return seen;
}

/* "base: done done" of the only place. */
UNUSED static const char *look_cursor(struct bench *b, const struct session_ref *s, const char *filter)
{
    static char text[128];
    struct seen seen = look(b, s, filter);

    assert_true(seen.found && seen.place_count == 1);
    (void)snprintf(text, sizeof(text), "%llu:%s%s", (unsigned long long)seen.places[0].base,
                   seen.places[0].done[0] ? " " : "", seen.places[0].done);
    return text;
}

UNUSED static struct cursor_name name_of(struct bench *b, const struct session_ref *s, const char *filter)
{
    struct seen seen = look(b, s, filter);

    assert_true(seen.found);
    return (struct cursor_name){ seen.hash, seen.collision, 0, seen.places[0].t, seen.places[0].fid };
}

struct seen_session {
    struct view        wanted;
    bool               found;
    struct session_row row;
};

UNUSED static void see_session(void *arg, struct view client_id, const struct session_row *row)
{
    struct seen_session *seen = arg;

    if (!view_eq(client_id, seen->wanted))
        return;
    seen->found = true;
    seen->row = *row;
}

UNUSED static struct seen_session look_session(struct bench *b, const char *client_id)
{
    struct seen_session seen = { .wanted = view_of(client_id) };

    client_each_session(shard_client(b->shard), see_session, &seen);
    return seen;
}

UNUSED static void list_window(void *arg, const struct window_row *w)
{
    static const char *const kinds[] = { "?", "qos1", "sent", "released" };
    char                    *text = arg;
    size_t                   at = strlen(text);

    (void)snprintf(text + at, 512 - at, "%s%u:%s", at ? " " : "", w->packet_id, kinds[w->kind]);
    if (w->is_inline)
        strncat(text, "+", 2);
    at = strlen(text);
    if (w->n)
        (void)snprintf(text + at, 512 - at, "=%llu", (unsigned long long)w->n);
}

/* "pid:kind=n ...", a plus for a row with its message. */
UNUSED static const char *look_windows(struct bench *b, const struct session_ref *s)
{
    static char text[512];

    text[0] = '\0';
    client_each_window(shard_client(b->shard), s->sid, list_window, text);
    return text;
}

UNUSED static unsigned count_rows(struct bench *b, enum state_table table, uint64_t sid)
{
    struct state_key  prefix = sid ? key_session(table, SHARD, sid) : key_table(table, SHARD);
    struct rows_iter *it = rows_iter_open(b->shard->rows, state_key_view(&prefix));
    struct view       key, value;
    unsigned          n = 0;

    while (rows_iter_next(it, &key, &value))
        n++;
    rows_iter_close(it);
    return n;
}

/* ---- progress ---- */

UNUSED static void prog(struct bench *b, const struct session_ref *s, const struct progress_item *items, size_t count)
{
    prog_begin(&b->command, s);
    for (size_t i = 0; i < count; i++)
        progress_add(&b->command, &items[i]);
    bench_apply(b);
}

/* Done up to `base`, and what the bits say above it. */
UNUSED static void advance(struct bench *b, const struct session_ref *s, const char *filter, uint64_t base,
                           struct view bits)
{
    struct progress_item item = { .kind = PROGRESS_CURSOR,
                                  .name = name_of(b, s, filter),
                                  .cursor = { .base = base, .bitmap = bits } };

    prog(b, s, &item, 1);
    assert_int_equal(b->answer.status, ST_OK);
}

UNUSED static struct window_row window_of(struct bench *b, const struct session_ref *s, const char *filter,
                                          uint8_t kind, uint16_t packet_id, uint64_t n)
{
    return (struct window_row){ .packet_id = packet_id,
                                .kind = kind,
                                .qos = kind == WINDOW_QOS1 ? 1 : 2,
                                .n = n,
                                .cursor = name_of(b, s, filter) };
}

UNUSED static void wput(struct bench *b, const struct session_ref *s, const struct window_row *w)
{
    wput_put(&b->command, s, w);
    bench_apply(b);
}

UNUSED static void wrel(struct bench *b, const struct session_ref *s, uint16_t packet_id)
{
    wrel_put(&b->command, s, packet_id);
    bench_apply(b);
}

/* ---- floors ---- */

/* What FLOORTICK answers for the index: its floor, 0: it has not risen. */
UNUSED static uint64_t floor_tick(struct bench *b, uint64_t fid)
{
    struct cursor more;

    floortick_begin(&b->command);
    floortick_add(&b->command, 1, fid);
    bench_apply(b);
    assert_int_equal(b->answer.status, ST_OK);
    more = cursor_of(buffer_view(&b->more));
    if (cursor_left(&more) == 0)
        return 0;
    assert_int_equal(read_le(&more, 2), 1);
    assert_true(read_le(&more, 8) == fid);
    return read_le(&more, 8);
}

/* The answer of the last command as the only interest it freed. False: it freed none. */
UNUSED static bool freed(struct bench *b, struct freed_interest *f)
{
    struct cursor         more = cursor_of(buffer_view(&b->more));
    struct freed_interest other;
    bool                  any = freed_next(&more, f);

    assert_false(freed_next(&more, &other));
    return any;
}
