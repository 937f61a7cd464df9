/* logical.c - a shard as its replicas compare and copy it. */
#include "storage/shard/logical.h"

#include <semaphore.h>
#include <stdlib.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/table.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/copies.h"
#include "storage/shard/shard_checkpoint.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_store.h"

enum { SAVED_LAYOUT = 2 };

static const enum state_table topic_tables[] = { TABLE_F,    TABLE_N,     TABLE_G,   TABLE_A,       TABLE_P,
                                                 TABLE_R,    TABLE_T,     TABLE_D,   TABLE_B,       TABLE_L,
                                                 TABLE_Q,    TABLE_O,     TABLE_J,   TABLE_H,       TABLE_PEER,
                                                 TABLE_LANE, TABLE_VALUE, TABLE_KEY, TABLE_FAILURE, TABLE_NEWS };
static const enum state_table client_tables[] = {
    TABLE_S, TABLE_U, TABLE_V, TABLE_W, TABLE_X, TABLE_Z, TABLE_K, TABLE_Y
};

/* ---- walking ---- */

typedef void row_fn(void *arg, struct view key, struct view value);

static void each_row(struct shard *s, enum state_table table, row_fn *fn, void *arg)
{
    struct state_key  prefix = key_table(table, s->t);
    struct rows_iter *it = rows_iter_open(s->rows, state_key_view(&prefix));
    struct view       key;
    struct view       value;

    while (rows_iter_next(it, &key, &value))
        fn(arg, key, value);
    rows_iter_close(it);
}

/* Whose messages are walked, and what is made of them. */
struct message_walk {
    struct shard  *shard;
    struct buffer *out;
    uint64_t       fid;
};

/* fid8 n8 seq8 message */
static bool put_message(void *arg, uint64_t n, struct stored *m)
{
    struct message_walk  *w = arg;
    struct stored_message form = stored_form(m);

    put_le(w->out, w->fid, 8);
    put_le(w->out, n, 8);
    put_le(w->out, m->seq, 8);
    stored_message_put(w->out, &form);
    return true;
}

/* Calls fn for the live messages of each filter, by ascending fid. Copies are rows, and are left out. */
static void each_message(struct message_walk *w, index_read_fn *fn)
{
    size_t    count;
    uint64_t *fids = filters_sorted(&w->shard->filters, &count);

    for (size_t i = 0; i < count; i++) {
        struct filter *f = filters_find(&w->shard->filters, fids[i]);

        w->fid = fids[i];
        (void)index_read(w->shard, f, filter_dense_floor(&w->shard->filters, f) + 1, SIZE_MAX, fn, w);
    }
    free(fids);
}

/* ---- hash ---- */

static void fold(uint64_t *h, struct view bytes)
{
    *h = hash_mix(*h ^ stable_hash(bytes), 0x9e3779b97f4a7c15u);
}

static void fold_row(void *arg, struct view key, struct view value)
{
    fold(arg, key);
    fold(arg, value);
}

struct hash_walk {
    struct message_walk walk;    /* first */
    uint64_t            hash;
};

static bool fold_message(void *arg, uint64_t n, struct stored *m)
{
    struct hash_walk *h = arg;

    buffer_clear(h->walk.out);
    (void)put_message(&h->walk, n, m);
    fold(&h->hash, buffer_view(h->walk.out));
    return true;
}

uint64_t logical_hash(struct shard *s)
{
    struct buffer    bytes;
    struct hash_walk h = { .walk = { .shard = s, .out = &bytes }, .hash = ~s->time_ms };

    buffer_init(&bytes);
    filters_write_rows(s);
    for (size_t i = 0; i < ARRAY_LEN(topic_tables); i++)
        each_row(s, topic_tables[i], fold_row, &h.hash);
    each_message(&h.walk, fold_message);
    buffer_fini(&bytes);
    return hash_mix(h.hash ^ client_hash(s->client), 0xe7037ed1a0b428dbu);
}

/* ---- save ---- */

enum save_stage { SAVE_ROWS, SAVE_MESSAGES, SAVE_PARTS, SAVE_END };

/* What comes next in a copy that is made in portions. */
struct save_place {
    enum save_stage stage;
    size_t          enough;       /* bytes of `out` that end this portion */
    size_t          table;        /* rows: of topic_tables, then of client_tables; */
    struct buffer   key;          /*   from which key on, empty: the first */
    uint32_t        part;         /* of the blob with that key */
    uint64_t       *fids;         /* messages: of these filters, ascending; */
    size_t          fid_count;
    size_t          fid;          /*   place in fids, */
    uint64_t        n;            /*   and ordinal */
    struct buffer   room;
};

/* Appends a row, or what it stands for. False: there is more of it. */
typedef bool save_fn(struct shard *s, struct save_place *p, struct view key, struct view value, struct buffer *out);

/* True: the table has no more. */
static bool save_table(struct shard *s, struct save_place *p, enum state_table table, save_fn *fn, struct buffer *out)
{
    struct state_key  prefix = key_table(table, s->t);
    struct rows_iter *it = rows_iter_open(s->rows, state_key_view(&prefix));
    struct view       key;
    struct view       value;
    bool              more = true;

    if (buffer_len(&p->key) > 0)
        rows_iter_seek(it, buffer_view(&p->key));
    while (buffer_len(out) < p->enough && (more = rows_iter_next(it, &key, &value))) {
        buffer_clear(&p->key);
        buffer_append_view(&p->key, key);
        if (fn(s, p, key, value, out))
            buffer_append(&p->key, "", 1);    /* the lowest key behind it */
    }
    rows_iter_close(it);
    if (!more)
        buffer_clear(&p->key);
    return !more;
}

static bool save_row(struct shard *s, struct save_place *p, struct view key, struct view value, struct buffer *out)
{
    (void)s;
    (void)p;
    put_le_view(out, key, 4);
    put_le_view(out, value, 4);
    return true;
}

/* blob8 part4 len4 bytes. A part that cannot be read is left out: its message cannot be read there, either. */
static bool save_parts(struct shard *s, struct save_place *p, struct view key, struct view value, struct buffer *out)
{
    struct blob_place place = { .blob = key_id_of(key), .part = p->part };
    uint32_t          parts;

    if (!blobs_parse_parts(value, &parts))
        state_db_fatal("read a blob's row", ST_CORRUPT);
    for (; place.part < parts && buffer_len(out) < p->enough; place.part++) {
        if (blobs_read(s, place, &p->room) != ST_OK)
            continue;
        put_le(out, place.blob, 8);
        put_le(out, place.part, 4);
        put_le_view(out, buffer_view(&p->room), 4);
    }
    p->part = place.part < parts ? place.part : 0;
    return p->part == 0;
}

static void save_messages(struct shard *s, struct save_place *p, struct buffer *out)
{
    struct filter      *f = filters_find(&s->filters, p->fids[p->fid]);
    struct message_walk w = { .shard = s, .out = out, .fid = f->fid };
    uint64_t            from = max_u64(p->n, filter_dense_floor(&s->filters, f) + 1);
    uint64_t            next = index_read(s, f, from, p->enough - buffer_len(out), put_message, &w);

    if (next > f->head || next == p->n) {    /* the same again: what follows cannot be read */
        p->fid++;
        next = 0;
    }
    p->n = next;
}

static void save_step(struct shard *s, struct save_place *p, struct buffer *out)
{
    size_t topics = ARRAY_LEN(topic_tables);

    switch (p->stage) {
    case SAVE_ROWS:
        if (!save_table(s, p, p->table < topics ? topic_tables[p->table] : client_tables[p->table - topics], save_row,
                        out) ||
            ++p->table < topics + ARRAY_LEN(client_tables))
            return;
        put_le(out, 0, 4);
        p->fids = filters_sorted(&s->filters, &p->fid_count);
        p->stage = SAVE_MESSAGES;
        return;
    case SAVE_MESSAGES:
        if (p->fid < p->fid_count) {
            save_messages(s, p, out);
            return;
        }
        put_le(out, 0, 8);
        p->stage = SAVE_PARTS;
        return;
    case SAVE_PARTS:
        if (!save_table(s, p, TABLE_B, save_parts, out))
            return;
        put_le(out, 0, 8);
        p->stage = SAVE_END;
        return;
    case SAVE_END: return;
    }
}

void logical_save(struct shard *s, struct buffer *out, const struct rows_outlet *outlet)
{
    struct save_place p = { 0 };

    filters_write_rows(s);
    put_le(out, SAVED_LAYOUT, 1);
    put_le(out, s->time_ms, 6);
    while (p.stage != SAVE_END) {
        p.enough = buffer_len(out) + ROWS_GATHERED;
        save_step(s, &p, out);
        rows_let_out(outlet, out);
    }
    buffer_fini(&p.key);
    buffer_fini(&p.room);
    free(p.fids);
}

/* ---- restore ---- */

/* What a copy consists of, as rows_reader_next() wants it. */
struct saved_head {
    uint8_t  layout;
    uint64_t time_ms;
};

struct saved_row {
    struct view key;
    struct view value;
};

struct saved_message {
    uint64_t              fid;
    uint64_t              n;
    uint64_t              seq;
    struct stored_message message;
};

struct saved_part {
    struct blob_place place;
    struct view       bytes;
};

static bool read_head(struct cursor *c, void *item)
{
    struct saved_head *h = item;

    h->layout = read_u8(c);
    h->time_ms = read_le(c, 6);
    return h->layout == SAVED_LAYOUT;
}

static bool read_row(struct cursor *c, void *item)
{
    struct saved_row *r = item;

    r->key = read_le_view(c, 4);
    if (r->key.len == 0)
        return false;
    r->value = read_le_view(c, 4);
    return true;
}

static bool read_message(struct cursor *c, void *item)
{
    struct saved_message *m = item;

    m->fid = read_le(c, 8);
    if (m->fid == 0)
        return false;
    m->n = read_le(c, 8);
    m->seq = read_le(c, 8);
    return stored_message_get(c, &m->message);
}

static bool read_part(struct cursor *c, void *item)
{
    struct saved_part *p = item;

    p->place.blob = read_le(c, 8);
    if (p->place.blob == 0)
        return false;
    p->place.part = (uint32_t)read_le(c, 4);
    p->bytes = read_le_view(c, 4);
    return true;
}

static bool key_is_ours(const struct shard *s, struct view key)
{
    return key.len > STATE_PREFIX_LEN && key_shard_of(key) == s->t && key_table_of(key) != TABLE_I &&
           key_table_of(key) != TABLE_E;
}

/* Everything there, and of a kind that can be put back: looked at before anything is changed. */
static bool is_whole(const struct shard *s, struct rows_source *rows)
{
    struct rows_reader   r;
    struct saved_head    head;
    struct saved_row     row;
    struct saved_message m;
    struct saved_part    part;
    bool                 good;

    rows_reader_begin(&r, rows);
    good = rows_reader_next(&r, read_head, &head);
    while (good && rows_reader_next(&r, read_row, &row))
        good = key_is_ours(s, row.key) && row.value.len > 0;
    while (good && rows_reader_next(&r, read_message, &m)) {}
    while (good && rows_reader_next(&r, read_part, &part)) {}
    good = good && rows_reader_is_done(&r);
    rows_reader_end(&r);
    return good;
}

static void tell_not_retained(void *arg, struct view key, struct view value)
{
    struct shard *s = arg;
    (void)value;

    s->events.retained(s->owner, s, key_name_of(key), NULL, 0);
}

/* All rows and bodies go; the generations there were are dead from the next checkpoint on. */
static void clear(struct shard *s)
{
    struct state_key runs = key_table(TABLE_I, s->t);

    if (s->client)    /* none: a restore was cut off, and nobody has been told of anything */
        client_tell_readers(s->client, false);
    filters_tell_gone(s);
    if (s->events.retained && !s->partial)
        each_row(s, TABLE_T, tell_not_retained, s);
    blobs_end_all(s);
    shard_unload(s);
    rows_delete_prefix(s->rows, state_key_view(&runs));
    for (size_t i = 0; i < ARRAY_LEN(topic_tables); i++) {
        struct state_key key = key_table(topic_tables[i], s->t);

        rows_delete_prefix(s->rows, state_key_view(&key));
    }
    for (size_t i = 0; i < ARRAY_LEN(client_tables); i++) {
        struct state_key key = key_table(client_tables[i], s->t);

        rows_delete_prefix(s->rows, state_key_view(&key));
    }
}

/* One message for all filters that had it, as it was. */
struct restored {
    struct table_item item;
    struct stored    *message;
};

static bool has_seq(const struct table_item *item, const void *seq)
{
    return CONTAINER_OF(item, const struct restored, item)->message->seq == *(const uint64_t *)seq;
}

static struct stored *restored_message(struct table *all, const struct saved_message *m)
{
    uint64_t           hash = hash_mix(m->seq ^ 0x9e3779b97f4a7c15u, 0xe7037ed1a0b428dbu);
    struct table_item *found = table_find(all, hash, has_seq, &m->seq);
    struct restored   *r = found ? CONTAINER_OF(found, struct restored, item) : NULL;

    if (!r) {
        r = mem_zalloc(sizeof(*r));
        r->message = stored_new(&m->message, m->seq);
        table_add(all, &r->item, hash);
    }
    return r->message;
}

static void let_go(struct table_item *item)
{
    struct restored *r = CONTAINER_OF(item, struct restored, item);

    (void)stored_unref(r->message);
    free(r);
}

static void post(void *arg)
{
    (void)sem_post(arg);
}

/* On the store's own thread or, stepwise, here. */
static void checkpoint_and_wait(struct shard *s, uint64_t index)
{
    sem_t done;

    (void)sem_init(&done, 0, 0);
    shard_checkpoint_start(s, index, NULL, post, &done);
    while (!s->reply && state_store_step(s->store)) {}
    while (sem_wait(&done) != 0) {}
    (void)sem_destroy(&done);
}

/* A restore under way. */
struct restoring {
    struct shard *shard;
    struct table  messages;    /* struct restored, of this portion */
    uint64_t      fid;         /* whose messages come, */
    uint64_t      n;           /* and the last that did */
};

/* Memory is full: what is there becomes part of the image that is none yet. The tail of the filter whose messages come just
 * now ends before its head. */
static void write_portion(struct restoring *r)
{
    struct shard  *s = r->shard;
    struct filter *f = r->fid ? filters_find(&s->filters, r->fid) : NULL;
    uint64_t       head = f ? f->head : 0;

    if (shard_dirty_bytes(s) < s->restore_memory)
        return;
    table_drain(&r->messages, let_go);
    if (f)
        f->head = r->n;
    checkpoint_and_wait(s, 0);
    if (!f)
        return;
    f->head = head;
    filters_touch(&s->filters, f);
}

/* Messages lie by filter, in order; each must follow the one before. */
static bool put_back(struct restoring *r, const struct saved_message *m)
{
    struct shard  *s = r->shard;
    struct filter *f = filters_find(&s->filters, m->fid);

    if (r->fid != m->fid)
        r->n = f ? filter_dense_floor(&s->filters, f) : 0;
    r->fid = m->fid;
    if (!f || m->n != r->n + 1 || m->n > f->head)
        return shard_damaged(s, "message", m->fid);
    index_put_back(s, f, m->n, restored_message(&r->messages, m));
    r->n = m->n;
    write_portion(r);
    return true;
}

static bool put_all_back(struct restoring *r, struct rows_reader *from)
{
    struct shard        *s = r->shard;
    struct saved_head    head;
    struct saved_row     row;
    struct saved_message m;
    struct saved_part    part;
    bool                 good = rows_reader_next(from, read_head, &head);

    s->time_ms = head.time_ms;
    while (good && rows_reader_next(from, read_row, &row)) {
        rows_put(s->rows, row.key, row.value);
        write_portion(r);
    }
    good = good && shard_load(s);
    while (good && rows_reader_next(from, read_message, &m))
        good = put_back(r, &m);
    table_drain(&r->messages, let_go);
    r->fid = 0;
    while (good && rows_reader_next(from, read_part, &part)) {
        blobs_put_back(s, part.place, part.bytes);
        write_portion(r);
    }
    return good && rows_reader_is_done(from);
}

enum status logical_restore(struct shard *s, uint64_t index, struct rows_source *rows)
{
    struct restoring   r = { .shard = s };
    struct rows_reader from;

    assert(!s->checkpoint);
    if (!is_whole(s, rows))
        return ST_CORRUPT;
    clear(s);
    s->partial = true;
    rows_reader_begin(&from, rows);
    if (!put_all_back(&r, &from))
        state_db_fatal("take over another replica's state", ST_CORRUPT);
    rows_reader_end(&from);
    s->partial = false;
    checkpoint_and_wait(s, index);
    client_tell_readers(s->client, true);
    if (s->events.replaced)
        s->events.replaced(s->owner, s);
    return ST_OK;
}
