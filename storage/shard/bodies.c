/* bodies.c - stored messages as bytes, and the way from a reference to what it names. */
#include "storage/shard/bodies.h"

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "storage/shard/shard.h"
#include "storage/shard/stored.h"
#include "storage/state/state_keys.h"

enum {
    REFERENCE = 1 << 7,          /* beside the QoS */
    SMALL_MAX = 512,             /* bytes: two copies are no dearer than one and two references */
    STEPS_MAX = 8,               /* from one shared body to the next; what is farther away is looked up */
};

/* ---- writing ---- */

bool body_is_shared(const struct stored *m)
{
    return m->refs > 2 || (m->refs == 2 && m->size > SMALL_MAX);
}

static void put_head(struct buffer *b, const struct stored *m, uint8_t flags)
{
    put_le(b, STATE_LAYOUT, 1);
    put_le(b, m->seq, 8);
    put_le(b, (m->flags & STORED_QOS) | flags, 1);
}

void body_put(struct buffer *b, const struct stored *m)
{
    struct stored_message form = stored_form(m);

    put_head(b, m, 0);
    stored_message_put(b, &form);
}

void body_put_reference(struct buffer *b, const struct stored *m)
{
    put_head(b, m, REFERENCE);
}

/* ---- one shared body ---- */

uint64_t body_refers_to(struct view body)
{
    struct cursor c = cursor_of(body);
    uint64_t      seq;

    (void)read_u8(&c);    /* the layout: known by who parses it */
    seq = read_le(&c, 8);
    return read_u8(&c) & REFERENCE ? seq : 0;
}

void shared_finder_close(struct shared_finder *f)
{
    if (f->reader)
        body_reader_close(f->reader);
    f->reader = NULL;
}

static void look_up(struct shared_finder *f, uint32_t generation, uint64_t seq)
{
    shared_finder_close(f);
    f->reader = body_reader_open(f->db, f->t, SHARED_FID, generation, seq);
    f->generation = generation;
    f->next = seq;
}

/* The next one at or above `seq`, of which the reader has not passed any. Damage on the way is passed by. */
static enum status step_to(struct shared_finder *f, uint64_t seq, uint64_t *at, struct view *body)
{
    enum status st;
    unsigned    steps = 0;

    do {
        if (steps++ == STEPS_MAX)
            look_up(f, f->generation, seq);
        st = body_reader_next(f->reader, at, body);
        if (st == ST_CORRUPT && *at < seq) {
            look_up(f, f->generation, seq);
            st = body_reader_next(f->reader, at, body);
        }
    } while ((st == ST_OK || st == ST_DENIED) && *at < seq);
    return st;
}

enum status shared_find(struct shared_finder *f, uint32_t generation, uint64_t seq, struct view *body)
{
    uint64_t    at = 0;
    enum status st;

    if (!f->reader || f->generation != generation || f->next > seq)
        look_up(f, generation, seq);
    st = step_to(f, seq, &at, body);
    if (st == ST_OK || st == ST_DENIED) {
        f->next = at + 1;
        return at == seq ? st : ST_NOT_FOUND;
    }
    shared_finder_close(f);
    return st;
}

/* ---- a filter's messages ---- */

static struct stored *parse(struct view body)
{
    struct cursor         c = cursor_of(body);
    uint8_t               layout = read_u8(&c);
    uint64_t              seq = read_le(&c, 8);
    struct stored_message m;

    (void)read_u8(&c);    /* the QoS, for those who look no further */
    return stored_message_get(&c, &m) && layout == STATE_LAYOUT ? stored_new(&m, seq) : NULL;
}

struct reading {
    struct shared_finder finder;
    uint32_t             generation;
    uint64_t             fid;
    bool                 settled;
};

/* NULL: it is damaged, or *ends the reading. */
static struct stored *resolve(struct reading *r, uint64_t n, struct view body, bool *ends)
{
    uint64_t    seq = body_refers_to(body);
    enum status st = seq ? shared_find(&r->finder, r->generation, seq, &body) : ST_OK;

    *ends = st == ST_IO || st == ST_DENIED || (st == ST_NOT_FOUND && !r->settled);
    if (st == ST_OK)
        return parse(body);
    if (!*ends)
        log_error(NULL, "body_unreadable generation=%u shard=%u filter=%llu n=%llu reason=\"its shared copy: %s\"",
                  r->generation, r->finder.t, (unsigned long long)r->fid, (unsigned long long)n, status_text(st));
    return NULL;
}

/* Up to ordinal `to`. */
static bool read_up_to(struct reading *r, struct body_reader *reader, uint64_t to, bodies_read_fn *fn, void *arg)
{
    for (;;) {
        uint64_t       n = 0;
        struct view    body;
        enum status    st = body_reader_next(reader, &n, &body);
        struct stored *m;
        bool           ends;

        if (st == ST_CORRUPT)
            continue;
        if (st == ST_NOT_FOUND || (st == ST_OK && n > to))
            return true;
        if (st != ST_OK)
            return false;
        m = resolve(r, n, body, &ends);
        if (m) {
            ends = !fn(arg, n, m);
            (void)stored_unref(m);
        }
        if (ends)
            return false;
    }
}

bool bodies_read(struct state_db *db, uint16_t t, uint64_t fid, const struct body_span *span, bool settled,
                 bodies_read_fn *fn, void *arg)
{
    struct reading      r = { .finder = { .db = db, .t = t }, .generation = span->generation, .fid = fid, .settled = settled };
    struct body_reader *reader = body_reader_open(db, t, fid, span->generation, span->from);
    bool                whole = read_up_to(&r, reader, span->to, fn, arg);

    body_reader_close(reader);
    shared_finder_close(&r.finder);
    return whole;
}
