/* body_store.c - message bodies on disk, by generation. */
#include "storage/state/body_store.h"

#include <stdlib.h>

#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "storage/db/damage.h"
#include "storage/state/state_db.h"
#include "storage/state/state_keys.h"

/* A larger generation, as a snapshot brings it, becomes several files: what is dead is given back in files. */
enum { FILE_BYTES_MAX = 64 * MIB };

/* ---- writing -------------------------------------------------------------------------------------------------------- */

struct body_writer {
    struct state_db    *db;
    uint16_t            t;
    uint32_t            generation;
    struct state_file **files;         /* the last one is being written, unless it was closed */
    size_t              file_count;
    bool                file_is_open;
    uint64_t            file_bytes;
    uint64_t            bytes;
    uint64_t            blob;          /* whose parts the open file holds */
    struct state_key    last;
    struct buffer       sealed;
};

struct body_writer *body_writer_new(struct state_db *db, uint16_t t, uint32_t generation)
{
    struct body_writer *w = mem_zalloc(sizeof(*w));

    assert(generation > 0 && generation < BODY_BLOB_GENERATION);
    w->db = db;
    w->t = t;
    w->generation = generation;
    return w;
}

static struct state_file *open_file(struct body_writer *w)
{
    if (!w->file_is_open) {
        w->files = mem_realloc(w->files, (w->file_count + 1) * sizeof(struct state_file *));
        w->files[w->file_count++] = w->db->ops->file_new(w->db);
        w->file_is_open = true;
        w->file_bytes = 0;
    }
    return w->files[w->file_count - 1];
}

static void put(struct body_writer *w, const struct state_key *key, struct view value)
{
    struct view sealed = state_db_seal(w->db, state_key_view(key), value, &w->sealed);

    assert(w->last.len == 0 || memcmp(w->last.bytes, key->bytes, min_size(w->last.len, key->len)) < 0);
    w->db->ops->file_put(open_file(w), state_key_view(key), sealed);
    w->last = *key;
    w->file_bytes += key->len + sealed.len;
    w->bytes += key->len + sealed.len;
}

void body_writer_put(struct body_writer *w, struct body_place place, struct view body)
{
    struct state_key key = key_body(w->generation, w->t, place.fid, place.n);

    if (w->file_bytes > FILE_BYTES_MAX)
        w->file_is_open = false;
    put(w, &key, body);
}

/* A file for each blob, so that none overlaps another and a finished blob is a file to delete. */
void body_writer_put_blob(struct body_writer *w, struct blob_place place, struct view bytes)
{
    struct state_key key = key_blob(w->t, place.blob, place.part);

    if (place.blob != w->blob)
        w->file_is_open = false;
    w->blob = place.blob;
    put(w, &key, bytes);
}

uint64_t body_writer_finish(struct body_writer *w)
{
    uint64_t bytes = w->bytes;

    if (w->file_count > 0)
        w->db->ops->ingest(w->db, w->files, w->file_count);
    buffer_fini(&w->sealed);
    free(w->files);
    free(w);
    return bytes;
}

/* ---- reading -------------------------------------------------------------------------------------------------------- */

/* A damaged block takes so many bodies with it at most; more is not a block. */
enum { LOST_IN_A_ROW_MAX = 256 };

struct body_reader {
    struct state_db   *db;
    struct state_iter *it;
    struct state_key   end;
    uint16_t           t;
    uint32_t           generation;
    uint64_t           fid;
    uint64_t           next_n;         /* the next one is not below it */
    unsigned           lost_in_a_row;
    struct buffer      plain;
};

static void seek(struct body_reader *r)
{
    struct state_key from = key_body(r->generation, r->t, r->fid, r->next_n);

    r->it = r->db->ops->iter_open(r->db, FAMILY_BODY, state_key_view(&from), state_key_view(&r->end));
}

struct body_reader *body_reader_open(struct state_db *db, uint16_t t, uint64_t fid, uint32_t generation,
                                     uint64_t n_first)
{
    struct body_reader *r = mem_zalloc(sizeof(*r));

    r->db = db;
    r->t = t;
    r->generation = generation;
    r->fid = fid;
    r->next_n = n_first;
    r->end = key_body(generation, t, fid + 1, 0);
    seek(r);
    return r;
}

/* The iterator does not leave a damaged block by itself: it is sent behind the ordinal that comes next. */
static enum status skip_damage(struct body_reader *r, enum status st, uint64_t *n)
{
    if (st != ST_CORRUPT || ++r->lost_in_a_row > LOST_IN_A_ROW_MAX)
        return ST_IO;
    *n = r->next_n++;
    r->db->ops->iter_close(r->it);
    seek(r);
    return ST_CORRUPT;
}

enum status body_reader_next(struct body_reader *r, uint64_t *n, struct view *body)
{
    struct view key;
    struct view value;
    enum status st = r->db->ops->iter_next(r->it, &key, &value);

    while (st == ST_IO && damage_take_retry()) {
        r->db->ops->iter_close(r->it);
        seek(r);
        st = r->db->ops->iter_next(r->it, &key, &value);
    }
    if (st == ST_NOT_FOUND)
        return st;
    if (st != ST_OK)
        return skip_damage(r, st, n);
    r->lost_in_a_row = 0;
    *n = key_body_n(key);
    r->next_n = *n + 1;
    st = state_db_unseal(r->db, key, value, &r->plain);
    if (st == ST_OK)
        *body = buffer_view(&r->plain);
    else
        log_error(NULL, "body_unreadable generation=%u shard=%u filter=%llu n=%llu reason=\"%s\"", r->generation, r->t,
                  (unsigned long long)r->fid, (unsigned long long)*n, status_text(st));
    return st;
}

void body_reader_close(struct body_reader *r)
{
    r->db->ops->iter_close(r->it);
    buffer_fini(&r->plain);
    free(r);
}

bool body_seek_place(struct state_db *db, uint16_t t, uint32_t generation, struct body_place *place)
{
    struct state_key from = key_body(generation, t, place->fid, place->n), end = key_body(generation, t, UINT64_MAX, 0);
    enum status      st;

    do {
        struct state_iter *it = db->ops->iter_open(db, FAMILY_BODY, state_key_view(&from), state_key_view(&end));
        struct view        key, value;

        st = db->ops->iter_next(it, &key, &value);
        if (st == ST_OK)
            *place = (struct body_place){ key_body_fid(key), key_body_n(key) };
        db->ops->iter_close(it);
    } while (st == ST_IO && damage_take_retry());
    return st == ST_OK;
}

enum status body_get_blob(struct state_db *db, uint16_t t, struct blob_place place, struct buffer *room)
{
    struct state_key key = key_blob(t, place.blob, place.part);
    struct buffer    sealed;
    enum status      st;

    buffer_init(&sealed);
    do
        st = db->ops->get(db, FAMILY_BODY, state_key_view(&key), &sealed);
    while (st == ST_IO && damage_take_retry());
    if (st == ST_OK)
        st = state_db_unseal(db, state_key_view(&key), buffer_view(&sealed), room);
    buffer_fini(&sealed);
    return st;
}

/* ---- reclaim -------------------------------------------------------------------------------------------------------- */

/* The smallest key of a generation, or one below all of them. */
static struct state_key generation_start(uint32_t generation)
{
    struct state_key key = { 0 };

    state_key_add(&key, generation, 4);
    return key;
}

static void drop(struct state_db *db, struct state_key from, struct state_key end)
{
    db->ops->drop_bodies(db, state_key_view(&from), state_key_view(&end));
}

void body_drop_generation(struct state_db *db, uint32_t generation)
{
    assert(generation < BODY_BLOB_GENERATION);
    drop(db, generation_start(generation), generation_start(generation + 1));
}

void body_drop_blob(struct state_db *db, uint16_t t, uint64_t blob)
{
    drop(db, key_blob(t, blob, 0), key_blob(t, blob + 1, 0));
}

void body_drop_blobs(struct state_db *db, uint16_t t)
{
    drop(db, key_blob(t, 0, 0), key_blob((uint16_t)(t + 1), 0, 0));
}

/* The first generation at or above `generation`, and whose it is. */
static enum status next_generation(struct state_db *db, uint32_t *generation, uint16_t *t)
{
    struct state_key   from = generation_start(*generation);
    struct state_key   end = generation_start(BODY_BLOB_GENERATION);
    struct state_iter *it = db->ops->iter_open(db, FAMILY_BODY, state_key_view(&from), state_key_view(&end));
    struct view        key;
    struct view        value;
    enum status        st = db->ops->iter_next(it, &key, &value);

    if (st == ST_OK) {
        *generation = key_body_generation(key);
        *t = key_body_shard(key);
    }
    db->ops->iter_close(it);
    return st;
}

struct generations {
    struct state_db *db;
    uint64_t        *found;    /* generation << 16 | shard */
    size_t           count;
    size_t           room;
    enum status      st;
};

static void add_generation(struct generations *g, uint32_t generation, uint16_t t)
{
    if (g->count == g->room) {
        g->room = g->room ? g->room * 2 : 64;
        g->found = mem_realloc(g->found, g->room * sizeof(*g->found));
    }
    g->found[g->count++] = (uint64_t)generation << 16 | t;
}

/* A file is of one generation as a rule, and nothing need be read of it. */
static void look_at_file(void *arg, struct view first, struct view last)
{
    struct generations *g = arg;
    uint32_t            generation = key_body_generation(first);
    uint32_t            end = key_body_generation(last);
    uint16_t            t = key_body_shard(first);

    if (generation == end) {
        if (generation != BODY_BLOB_GENERATION)
            add_generation(g, generation, t);
        return;
    }
    while (g->st == ST_OK && generation <= end && (g->st = next_generation(g->db, &generation, &t)) == ST_OK)
        add_generation(g, generation++, t);
    if (g->st == ST_NOT_FOUND)
        g->st = ST_OK;
}

static int ascending(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a;
    uint64_t y = *(const uint64_t *)b;

    return (x > y) - (x < y);
}

enum status body_generations(struct state_db *db, void (*fn)(void *arg, uint32_t generation, uint16_t t), void *arg)
{
    struct generations g = { .db = db, .st = ST_OK };

    db->ops->each_body_file(db, look_at_file, &g);
    if (g.count)
        qsort(g.found, g.count, sizeof(*g.found), ascending);
    for (size_t i = 0; g.st == ST_OK && i < g.count; i++)
        if (i == 0 || g.found[i] != g.found[i - 1])
            fn(arg, (uint32_t)(g.found[i] >> 16), (uint16_t)g.found[i]);
    free(g.found);
    return g.st;
}

enum status body_drop_orphans(struct state_db *db, uint32_t newest_known)
{
    uint32_t    generation = newest_known + 1;
    uint16_t    t = 0;
    enum status st;

    while ((st = next_generation(db, &generation, &t)) == ST_OK) {
        log_info(NULL, "body_orphan_dropped generation=%u shard=%u", generation, t);
        body_drop_generation(db, generation);
        generation++;
    }
    return st == ST_NOT_FOUND ? ST_OK : st;
}
