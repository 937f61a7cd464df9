/* snapshots_fetch.c - rows that this node lacks: compared with what lies here, and fetched. */
#include <inttypes.h>
#include <stdio.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/metrics.h"
#include "cluster/consensus/snapshots_parts.h"
#include "storage/db/disk_reserve.h"
#include "storage/state/state_db.h"

enum {
    DESCRIPTOR = 0xd5,
    ASK_AGAIN_MS = 3000,          /* an answer did not come: the link broke, or the other node is busy */
    KEPT_MS = 600000,             /* what came of a fetch, for the next: whoever leads makes a new copy first */
    COMPARED = SPOOL_BLOCK / 4,   /* what a block that is read, there or here, and does not travel counts for the rate */
};

/* ---- what lies here ---- */

static void forget_here(struct fetching *f)
{
    for (unsigned i = 0; i < DELTAS_SOURCES; i++) {
        spool_close(f->here[i]);
        f->here[i] = NULL;
    }
}

/* From here on all blocks are taken as they are there. */
static void stop_comparing(struct fetching *f)
{
    deltas_free(f->deltas);
    f->deltas = NULL;
    f->phase = FETCH_TAKING;
    f->heard_ms = clock_monotonic_ms();
    f->asked_ms = 0;
}

static void keep_longer(struct spool **kept, struct spool *rows)
{
    if (!*kept || spool_blocks(rows) > spool_blocks(*kept)) {
        struct spool *shorter = *kept;

        *kept = rows;
        rows = shorter;
    }
    spool_close(rows);
}

static void release_space(struct snapshots *s, struct fetching *f, uint64_t bytes)
{
    bytes = min_u64(bytes, f->claimed_bytes);
    f->claimed_bytes -= bytes;
    disk_reserve_release(s->config.db->reserve, bytes);
}

/* It ends here; what it got is compared with what is offered next. */
static void leave(struct snapshots *s, uint16_t group)
{
    struct fetching *f = &s->fetching[group];

    if (f->phase == FETCH_NOTHING)
        return;
    release_space(s, f, UINT64_MAX);
    deltas_free(f->deltas);
    snapshots_remove(s, group, 0, "in");
    if (f->rows)
        keep_longer(&f->here[HERE_FETCHED], f->rows);
    buffer_fini(&f->frame);
    *f = (struct fetching){ .here = { f->here[0], f->here[1] }, .heard_ms = clock_monotonic_ms() };
}

static void drop(struct snapshots *s, uint16_t group)
{
    leave(s, group);
    forget_here(&s->fetching[group]);
}

void snapshots_close(struct snapshots *s, uint16_t group)
{
    struct fetching *f = &s->fetching[group];

    deltas_free(f->deltas);
    spool_close(f->rows);
    buffer_fini(&f->frame);
    forget_here(f);
}

void snapshots_find_fetched(struct snapshots *s, uint16_t group)
{
    struct fetching *f = &s->fetching[group];
    char             path[FILE_PATH_MAX];

    snapshots_in_folder(&s->config, path, group, 0, "in");
    if (spool_open(path, s->config.db, &f->here[HERE_FETCHED]) == ST_OK)
        f->heard_ms = clock_monotonic_ms();
}

static void read_forget(struct snapshots *s, struct note *n)
{
    if (n->id == s->told[n->group])
        drop(s, n->group);
}

void snapshots_forget(struct snapshots *s, uint16_t group, uint64_t times)
{
    struct note *n = snapshots_note(read_forget, group, VIEW_NONE);

    n->id = times;
    snapshots_post(s, n);
}

/* ---- the beginning ---- */

/* Besides what is fetched, the rows here lie in a file then. */
static bool is_worth_comparing(struct snapshots *s, const struct fetching *f)
{
    struct disk_reserve *reserve = s->config.db->reserve;

    return links_is_up(s->links, f->from) && f->blocks > 1 &&
           (!reserve || disk_reserve_account(reserve).room_bytes / 4 > (uint64_t)f->blocks * SPOOL_BLOCK);
}

static void compare(struct fetching *f)
{
    if (!f->here[HERE_FETCHED] && !f->here[HERE_COPIED]) {
        stop_comparing(f);
        return;
    }
    f->deltas = deltas_new(f->id, f->blocks, f->here);
    f->phase = FETCH_LEARNING;
    f->heard_ms = clock_monotonic_ms();
    f->asked_ms = 0;
}

static void read_copied(struct snapshots *s, struct note *n)
{
    struct fetching *f = &s->fetching[n->group];

    snapshots_remove(s, n->group, n->id, "out");    /* it goes with the spool */
    if (f->phase > FETCH_COPYING || f->here[HERE_COPIED]) {
        spool_close(n->rows);
        return;
    }
    f->here[HERE_COPIED] = n->rows;
    if (f->phase == FETCH_COPYING)
        compare(f);
}

void snapshots_copied(struct snapshots *s, uint16_t group, uint64_t id, struct spool *rows)
{
    struct note *n = snapshots_note(read_copied, group, VIEW_NONE);

    n->id = id;
    n->rows = rows;    /* now the thread's */
    snapshots_post(s, n);
}

void snapshots_set_replica(struct snapshots *s, uint16_t group, bool has_rows)
{
    atomic_store(&s->has_rows[group], has_rows);
}

/* The rows lie on the volume twice in the end: in the fetched file, and in the store. */
static bool claim_space(struct snapshots *s, const struct note *n)
{
    uint64_t bytes = 2 * (uint64_t)n->blocks * SPOOL_BLOCK;

    if (disk_reserve_claim(s->config.db->reserve,
                           atomic_load(&s->has_rows[n->group]) ? DISK_COPY_REPLACES : DISK_COPY_ADDS, bytes)) {
        s->fetching[n->group].claimed_bytes = bytes;
        return true;
    }
    log_limited(LOG_WARN, NULL,
                "snapshot_fetch_given_up group=%u needed_bytes=%" PRIu64 " reason=\"no room on the volume\"", n->group,
                bytes);
    (void)snapshots_say(s, n->from, SNAPSHOTS_GONE, n->group, n->id, 0, VIEW_NONE);
    return false;
}

static void begin(struct snapshots *s, const struct note *n)
{
    struct fetching *f = &s->fetching[n->group];
    char             path[FILE_PATH_MAX];

    leave(s, n->group);
    snapshots_in_folder(&s->config, path, n->group, 0, "in");
    if (!claim_space(s, n) || spool_create(path, s->config.db, &f->rows) != ST_OK) {
        release_space(s, f, UINT64_MAX);
        return;    /* it is offered again */
    }
    spool_write_behind(f->rows);
    f->id = n->id;
    f->from = n->from;
    f->blocks = n->blocks;
    f->begun_ms = clock_monotonic_ms();
    buffer_init(&f->frame);
    log_info(NULL, "snapshot_fetch_begins group=%u from=%016" PRIx64 " blocks=%u", n->group, n->from, n->blocks);
    if (!is_worth_comparing(s, f)) {
        stop_comparing(f);
    } else if (f->here[HERE_COPIED] || !s->config.copy) {
        compare(f);
    } else {
        f->phase = FETCH_COPYING;
        s->config.copy(s->config.context, n->group);
    }
}

static void hand_over(struct snapshots *s, uint16_t group)
{
    const struct fetching *f = &s->fetching[group];

    s->told[group]++;
    s->config.fetched(s->config.context, f->from, group, buffer_view(&f->frame));
}

static void read_fetch(struct snapshots *s, struct note *n)
{
    struct fetching *f = &s->fetching[n->group];
    bool             same = f->phase != FETCH_NOTHING && f->id == n->id && f->from == n->from;

    if (f->phase == FETCH_WHOLE && !same)
        return;    /* raft has these, and may be about to restore them: the others are offered again */
    if (!same)
        begin(s, n);
    if (f->phase == FETCH_NOTHING)
        return;
    buffer_clear(&f->frame);    /* of the newest term */
    buffer_append(&f->frame, n->bytes, n->len);
    if (f->phase == FETCH_WHOLE)
        hand_over(s, n->group);
}

bool snapshots_fetch(struct snapshots *s, uint64_t from, uint16_t group, struct view descriptor, struct view frame)
{
    struct cursor c = cursor_of(descriptor);
    uint8_t       mark = read_u8(&c);
    uint64_t      id = read_le(&c, 8);
    uint32_t      blocks = (uint32_t)read_le(&c, 4);
    struct note  *n;

    if (cursor_failed(&c) || cursor_left(&c) > 0 || mark != DESCRIPTOR || !id || !blocks)
        return false;
    n = snapshots_note(read_fetch, group, frame);
    n->from = from;
    n->id = id;
    n->blocks = blocks;
    snapshots_post(s, n);
    return true;
}

void snapshots_describe(struct buffer *out, uint64_t id, uint32_t blocks)
{
    put_le(out, DESCRIPTOR, 1);
    put_le(out, id, 8);
    put_le(out, blocks, 4);
}

/* ---- the end ---- */

static void finish(struct snapshots *s, uint16_t group)
{
    struct fetching *f = &s->fetching[group];

    if (spool_finish(f->rows, true) != ST_OK) {
        drop(s, group);
        return;
    }
    spool_close(f->rows);
    f->rows = NULL;
    deltas_free(f->deltas);
    f->deltas = NULL;
    forget_here(f);
    f->phase = FETCH_WHOLE;
    log_info(NULL, "snapshot_fetched group=%u blocks=%u bytes=%" PRIu64 " ms=%" PRIu64, group, f->blocks, f->bytes,
             clock_monotonic_ms() - f->begun_ms);
    hand_over(s, group);
}

enum status snapshots_take(const struct snapshots *s, uint16_t group, uint64_t index, char path[static FILE_PATH_MAX])
{
    char fetched[FILE_PATH_MAX];

    snapshots_in_folder(&s->config, fetched, group, 0, "in");
    snapshots_in_folder(&s->config, path, group, index, "restore");
    if (rename(fetched, path) == 0)
        return file_sync_folder(s->config.folder);
    log_error(NULL, "snapshot_missing path=%s", fetched);
    return ST_IO;
}

static void read_restored(struct snapshots *s, struct note *n)
{
    snapshots_remove(s, n->group, n->id, "restore");
    drop(s, n->group);
}

void snapshots_restored(struct snapshots *s, uint16_t group, uint64_t index)
{
    struct note *n = snapshots_note(read_restored, group, VIEW_NONE);

    n->id = index;
    snapshots_post(s, n);
}

/* ---- answers ---- */

/* The next one, whole. */
static void put_block(struct snapshots *s, uint16_t group, struct view rows)
{
    struct fetching *f = &s->fetching[group];
    uint32_t         block = spool_blocks(f->rows);
    bool             last = block + 1 == f->blocks;

    if (rows.len == 0 || rows.len > SPOOL_BLOCK || (!last && rows.len < SPOOL_BLOCK)) {
        drop(s, group);
        return;
    }
    release_space(s, f, SPOOL_BLOCK);
    spool_append(f->rows, rows);
    if (last)
        finish(s, group);
    else if (spool_blocks(f->rows) == block)    /* no room on the disk */
        drop(s, group);
}

static void join_block(struct snapshots *s, uint16_t group, struct view lacking)
{
    struct fetching *f = &s->fetching[group];

    if (deltas_join(f->deltas, spool_blocks(f->rows), lacking, &s->room))
        put_block(s, group, buffer_view(&s->room));
    else
        stop_comparing(f);    /* what lies here cannot be read any more */
}

static void take_picked(struct snapshots *s, uint16_t group, struct view bytes)
{
    struct fetching *f = &s->fetching[group];
    struct cursor    c = cursor_of(bytes);
    uint64_t         slices = read_le(&c, 8);

    if (!cursor_failed(&c) && slices == deltas_lacking(f->deltas, spool_blocks(f->rows)))
        join_block(s, group, read_bytes(&c, cursor_left(&c)));
}

static void learn(struct fetching *f, struct view digests)
{
    uint32_t left = f->blocks - deltas_digested(f->deltas);

    if (!deltas_learn(f->deltas, left < DIGESTED_BLOCKS ? left : DIGESTED_BLOCKS, digests))
        stop_comparing(f);
    else if (deltas_digested(f->deltas) == f->blocks)
        f->phase = FETCH_SEARCHING;
}

/* What the fetch waits for, and no answer to an older question. */
static bool is_awaited(const struct fetching *f, const struct heard *h)
{
    if (h->word == SNAPSHOTS_DIGESTS)
        return f->phase == FETCH_LEARNING && h->block == deltas_digested(f->deltas);
    return h->word == (f->deltas ? SNAPSHOTS_PICKED : SNAPSHOTS_ROWS) && f->phase == FETCH_TAKING &&
           h->block == spool_blocks(f->rows);
}

void snapshots_hear(struct snapshots *s, const struct heard *h)
{
    struct fetching *f = &s->fetching[h->group];

    if (f->id != h->id || f->from != h->from || f->phase == FETCH_WHOLE)
        return;
    if (h->word == SNAPSHOTS_GONE) {
        leave(s, h->group);
        return;
    }
    if (!is_awaited(f, h))
        return;
    f->heard_ms = clock_monotonic_ms();
    f->asked_ms = 0;
    f->bytes += h->bytes.len;
    metric_add(METRIC_CLUSTER_SNAPSHOTS_BYTES, (int64_t)h->bytes.len);
    if (h->word == SNAPSHOTS_DIGESTS)
        learn(f, h->bytes);
    else if (h->word == SNAPSHOTS_PICKED)
        take_picked(s, h->group, h->bytes);
    else
        put_block(s, h->group, h->bytes);
}

/* ---- asking ---- */

/* The groups take turns: a leader does not keep for long what nobody asks for. */
static bool rate_allows(struct snapshots *s, uint16_t group, uint64_t bytes)
{
    uint64_t now_us = clock_monotonic_ns() / 1000;

    if (!s->config.rate)
        return true;
    if (now_us < s->free_us)
        return false;
    s->free_us = now_us + bytes * UINT64_C(1000000) / s->config.rate;
    s->first = (uint16_t)((group + 1) % s->config.groups);
    return true;
}

static bool say(struct snapshots *s, uint16_t group, enum snapshots_word word, uint32_t block, struct view more)
{
    struct fetching *f = &s->fetching[group];

    if (!snapshots_say(s, f->from, word, group, f->id, block, more))
        return false;
    f->said_ms = clock_monotonic_ms();
    return true;
}

/* Unless an answer may still come. `bytes`: what it counts for the rate. */
static void ask(struct snapshots *s, uint16_t group, enum snapshots_word word, uint32_t block, struct view more,
                uint64_t bytes)
{
    struct fetching *f = &s->fetching[group];
    uint64_t         now_ms = clock_monotonic_ms();

    if (f->asked_ms && now_ms - f->asked_ms < ASK_AGAIN_MS)
        return;
    if (!rate_allows(s, group, bytes))
        f->heard_ms = now_ms;    /* it is not the other node that lets us wait */
    else if (say(s, group, word, block, more))
        f->asked_ms = now_ms;
}

/* So that the rows stay there, with the log behind them, whatever there is to do here first. */
static void ask_for_patience(struct snapshots *s, uint16_t group, uint64_t now_ms)
{
    const struct fetching *f = &s->fetching[group];

    if (now_ms - f->said_ms >= ASK_AGAIN_MS)
        (void)say(s, group, SNAPSHOTS_READ, f->blocks, VIEW_NONE);
}

static void ask_for_digests(struct snapshots *s, uint16_t group)
{
    const struct deltas *d = s->fetching[group].deltas;
    uint8_t              part[4];

    (void)le_put(part, deltas_part(d), sizeof(part));
    ask(s, group, SNAPSHOTS_DIGEST, deltas_digested(d), (struct view){ (const char *)part, sizeof(part) },
        DIGESTED_BLOCKS * COMPARED);
}

static void search(struct snapshots *s, uint16_t group)
{
    struct fetching *f = &s->fetching[group];

    s->at_work = true;
    if (!rate_allows(s, group, COMPARED) || deltas_search(f->deltas))
        return;
    f->phase = FETCH_TAKING;
    f->heard_ms = clock_monotonic_ms();
    f->asked_ms = 0;
}

static void take_next(struct snapshots *s, uint16_t group)
{
    const struct fetching *f = &s->fetching[group];
    uint32_t               block = spool_blocks(f->rows);
    uint64_t               slices = f->deltas ? deltas_lacking(f->deltas, block) : 0;
    uint8_t                asked[8];

    if (!f->deltas) {
        ask(s, group, SNAPSHOTS_READ, block, VIEW_NONE, SPOOL_BLOCK);
    } else if (slices) {
        (void)le_put(asked, slices, sizeof(asked));
        ask(s, group, SNAPSHOTS_PICK, block, (struct view){ (const char *)asked, sizeof(asked) },
            (uint64_t)__builtin_popcountll(slices) * DELTAS_SLICE);
    } else {
        s->at_work = true;
        s->fetching[group].heard_ms = clock_monotonic_ms();
        if (rate_allows(s, group, COMPARED))
            join_block(s, group, VIEW_NONE);
    }
}

static bool is_given_up(struct snapshots *s, uint16_t group, uint64_t now_ms)
{
    struct fetching *f = &s->fetching[group];

    if (now_ms - f->heard_ms < GIVE_UP_MS)
        return false;
    log_warn(NULL, "snapshot_fetch_given_up group=%u from=%016" PRIx64 " blocks=%u of=%u", group, f->from,
             spool_blocks(f->rows), f->blocks);
    leave(s, group);
    return true;
}

void snapshots_go_on(struct snapshots *s, uint16_t group, uint64_t now_ms)
{
    struct fetching *f = &s->fetching[group];

    if (f->phase == FETCH_NOTHING) {
        if (now_ms - f->heard_ms >= KEPT_MS)
            forget_here(f);
        return;
    }
    ask_for_patience(s, group, now_ms);
    if (f->phase == FETCH_SEARCHING)
        search(s, group);
    else if (f->phase == FETCH_LEARNING && !is_given_up(s, group, now_ms))
        ask_for_digests(s, group);
    else if (f->phase == FETCH_TAKING && !is_given_up(s, group, now_ms))
        take_next(s, group);
}
