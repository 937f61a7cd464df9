/* rows_reader.c - see rows_reader.h. */
#include "storage/state/rows_reader.h"

enum { ITEM_MAX = 64 * 1024 * 1024 };    /* bytes: a longer one is none */

void rows_reader_begin(struct rows_reader *r, struct rows_source *source)
{
    *r = (struct rows_reader){ .source = source };
    buffer_init(&r->bytes);
    source->rewind(source);
}

void rows_reader_end(struct rows_reader *r)
{
    buffer_fini(&r->bytes);
}

static void forget_taken(struct rows_reader *r)
{
    buffer_consume(&r->bytes, r->taken);
    r->taken = 0;
}

bool rows_reader_next(struct rows_reader *r, rows_read_fn *read, void *item)
{
    forget_taken(r);
    while (!r->failed) {
        struct cursor c = cursor_of(buffer_view(&r->bytes));
        bool          is_item = read(&c, item);

        if (!cursor_failed(&c)) {
            r->taken = buffer_len(&r->bytes) - cursor_left(&c);
            return is_item;
        }
        r->failed = buffer_len(&r->bytes) > ITEM_MAX || !r->source->more(r->source, &r->bytes);
    }
    return false;
}

bool rows_reader_is_done(struct rows_reader *r)
{
    forget_taken(r);
    return !r->failed && buffer_len(&r->bytes) == 0 && !r->source->more(r->source, &r->bytes);
}

/* ---- in memory ---- */

enum { SLICE = 16 * 1024 };    /* what reads them in pieces here reads them from a file, too */

static bool more_of_memory(struct rows_source *s, struct buffer *rows)
{
    struct rows_in_memory *m = CONTAINER_OF(s, struct rows_in_memory, source);
    size_t                 n = min_size(m->all.len - m->given, SLICE);

    buffer_append(rows, m->all.p + m->given, n);
    m->given += n;
    return n > 0;
}

static void rewind_memory(struct rows_source *s)
{
    CONTAINER_OF(s, struct rows_in_memory, source)->given = 0;
}

struct rows_source *rows_in_memory(struct rows_in_memory *room, struct view all)
{
    *room = (struct rows_in_memory){ { more_of_memory, rewind_memory }, all, 0 };
    return &room->source;
}
