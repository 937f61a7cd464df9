/* session_rows.c - see session_rows.h. */
#include "broker/core/durable/session/session_rows.h"

#include "broker/lib/base/little_endian.h"

enum {
    PORTION_BYTES = 1024 * 1024,    /* and then a row, of which the largest have 1 MiB: FAR_ANSWER_MAX is more */
    SUBS_MAX = 1000,                /* in a portion: the worker has others to serve */
    PLACE_LEN = 2 + 8,
};

/* ---- places ---- */

static void place_put(struct buffer *b, const struct session_place *p)
{
    put_le(b, p->windows, 1);
    put_le(b, p->packet_id, 2);
    put_le(b, p->subscription.hash, 8);
    put_le(b, p->subscription.collision, 2);
}

static struct session_place read_place(struct cursor *c)
{
    struct session_place p = { .windows = read_le(c, 1) != 0 };

    p.packet_id = (uint16_t)read_le(c, 2);
    p.subscription.hash = read_le(c, 8);
    p.subscription.collision = (unsigned)read_le(c, 2);
    return p;
}

void session_rows_ask(struct buffer *b, uint64_t sid, const struct session_place *from)
{
    put_le(b, sid, 8);
    place_put(b, from);
}

bool session_rows_asked(struct cursor *c, uint64_t *sid, struct session_place *from)
{
    *sid = read_le(c, 8);
    *from = read_place(c);
    return !cursor_failed(c);
}

/* ---- where the rows are ---- */

static struct view rest_of(const struct cursor *c)
{
    return (struct view){ (const char *)c->p, cursor_left(c) };
}

struct portion {
    struct buffer *out;
    unsigned       subscriptions;
    uint16_t       next_window;    /* 0: there is none */
};

static bool put_subscription(void *arg, struct subscription_row *row)
{
    struct portion *p = arg;
    struct buffer  *b = p->out;

    put_le(b, SESSION_HAS_SUBSCRIPTION, 1);
    put_le(b, row->hash, 8);
    put_le(b, row->collision, 1);
    put_le(b, row->options, 1);
    put_le(b, row->wants, 1);
    put_le(b, row->subscription_id, 4);
    put_le(b, row->retained_at, 8);
    put_le(b, row->retained_since_ms, 8);
    put_le_view(b, row->filter, 2);
    put_le_view(b, row->conditions, 2);
    put_le(b, row->place_count, 2);
    buffer_append(b, row->places.p, (size_t)row->place_count * PLACE_LEN);
    put_le_view(b, rest_of(&row->cursors), 4);
    return ++p->subscriptions < SUBS_MAX && buffer_len(b) < PORTION_BYTES;
}

static bool put_window(void *arg, const struct window_row *row)
{
    struct portion *p = arg;

    if (buffer_len(p->out) >= PORTION_BYTES) {
        p->next_window = row->packet_id;
        return false;
    }
    put_le(p->out, SESSION_HAS_WINDOW, 1);
    window_row_put(p->out, row);
    return true;
}

void session_rows_read(struct client_shard *cs, uint64_t sid, struct session_place from, struct buffer *out)
{
    struct portion p = { .out = out };

    if (!from.windows)
        from.windows = !client_subscriptions_from(cs, sid, &from.subscription, put_subscription, &p);
    if (from.windows) {
        client_windows_from(cs, sid, from.packet_id, put_window, &p);
        if (p.next_window == 0) {
            put_le(out, SESSION_ENDS, 1);
            return;
        }
        from.packet_id = p.next_window;
    }
    put_le(out, SESSION_GOES_ON, 1);
    place_put(out, &from);
}

/* ---- where the session is made ---- */

static void read_subscription(struct cursor *c, struct subscription_row *row)
{
    *row = (struct subscription_row){ .hash = read_le(c, 8) };
    row->collision = (uint8_t)read_le(c, 1);
    row->options = (uint8_t)read_le(c, 1);
    row->wants = (uint8_t)read_le(c, 1);
    row->subscription_id = (uint32_t)read_le(c, 4);
    row->retained_at = read_le(c, 8);
    row->retained_since_ms = read_le(c, 8);
    row->filter = read_le_view(c, 2);
    row->conditions = read_le_view(c, 2);
    row->place_count = (uint16_t)read_le(c, 2);
    row->places = cursor_of(read_bytes(c, (size_t)row->place_count * PLACE_LEN));
    row->cursors = cursor_of(read_le_view(c, 4));
}

bool session_rows_next(struct cursor *c, struct session_rows_item *item)
{
    *item = (struct session_rows_item){ .kind = (uint8_t)(cursor_left(c) ? read_le(c, 1) : 0) };
    switch (item->kind) {
    case SESSION_HAS_SUBSCRIPTION: read_subscription(c, &item->subscription); break;
    case SESSION_HAS_WINDOW:       return window_row_get(c, &item->window);
    case SESSION_GOES_ON:          item->next = read_place(c); break;
    case SESSION_ENDS:             break;
    default:                       return false;
    }
    return !cursor_failed(c);
}
