/* queues_apply.c - commands to rows. */
#include <stdlib.h>

#include "storage/queue/queues_parts.h"

enum { RETRY_MAX = 100, PART_TTL_MS = 3600 * 1000 };

/* ---- applying ---- */

/* The records of a new run. */
struct run_body {
    struct view plain;         /* queue_record.h */
    struct view compressed;    /* the same, which the row gets unless it is empty */
};

static struct run_body plain_body(const struct buffer *records)
{
    return (struct run_body){ .plain = buffer_view(records) };
}

static void put_run(struct queue *q, uint64_t n, uint64_t time_ms, uint32_t records, struct run_body body,
                    struct view source)
{
    struct queues   *all = q->owner;
    struct state_key key = queue_row_key(all, TABLE_O, q, n);
    bool             is_compressed = body.compressed.len > 0;
    struct buffer    row;

    buffer_init(&row);
    put_le(&row, is_compressed ? (unsigned)QUEUE_LAYOUT_COMPRESSED : (unsigned)STATE_LAYOUT, 1);
    put_le(&row, time_ms, 6);
    put_le(&row, records, 4);
    if (is_compressed)
        put_le_view(&row, body.compressed, 4);
    else
        buffer_append_view(&row, body.plain);
    if (source.len > 0)
        buffer_append_view(&row, source);
    rows_put(all->rows, state_key_view(&key), buffer_view(&row));
    queue_count(&q->bytes, queue_counted(&q->bytes) + QUEUE_RUN_HEAD + body.plain.len + source.len);
    buffer_fini(&row);
}

static void append(struct queues *all, struct queue *q, uint32_t records, struct run_body body, struct view source)
{
    put_run(q, q->_next, all->time_ms, records, body, source);
    if (q->_head == q->_next) {
        q->_first = q->_next;
        queue_count(&q->oldest_ms, all->time_ms);
    }
    q->_next += records;
    queue_count(&q->waiting, queue_counted(&q->waiting) + records);
}

void queue_drop_below(struct queues *all, struct queue *q, uint64_t upto)
{
    uint64_t          bytes = queue_counted(&q->bytes), waiting = queue_counted(&q->waiting), oldest_ms = 0;
    uint64_t          head = q->_next;    /* unless a run stays */
    struct rows_iter *it = queue_runs(all, q, q->_first);
    struct queue_run  run;

    upto = max_u64(q->_head, upto);
    while (queue_next_run(it, &run)) {
        struct state_key key = queue_row_key(all, TABLE_O, q, run.n);

        waiting -= min_u64(waiting, queue_run_count_below(q, &run, upto));
        if (run.n + run.count > upto) {
            oldest_ms = run.time_ms;
            q->_first = run.n;
            head = max_u64(upto, run.n);
            break;
        }
        bytes -= min_u64(bytes, queue_run_size(&run));
        rows_delete(all->rows, state_key_view(&key));
    }
    rows_iter_close(it);
    q->_head = head;
    atomic_store(&q->has_open_plan, q->_head < q->_plan_end);
    if (q->_head == q->_next) {
        q->_first = q->_next;
        bytes = waiting = 0;
    }
    queue_count(&q->bytes, bytes);
    queue_count(&q->oldest_ms, oldest_ms);
    queue_count(&q->waiting, waiting);
    queue_pass_markers(q);
}

/* Leaves out the first `repeated` records, and the marked ones that the queue has taken before. */
static void append_unless_repeated(struct queue *q, struct view records, const struct queue_numbers *n)
{
    struct run_reader reader = { .rest = cursor_of(records) };
    struct cursor     next_mark = cursor_of(n->marks.len ? n->marks : VIEW(""));
    struct buffer     fresh = { 0 };
    struct view       shared = VIEW_NONE;
    uint32_t          count = 0;

    for (uint32_t position = 0; cursor_left(&reader.rest) > 0; position++) {
        struct queue_record record = run_read_record(&reader);

        if (position < n->repeated || queue_mark_is_repeat(q->owner, q, &next_mark, position))
            continue;
        run_add_record(&fresh, &shared, &record);
        count++;
    }
    if (count > 0)
        append(q->owner, q, count, plain_body(&fresh), n->source);
    buffer_fini(&fresh);
}

static enum status append_fresh(struct queue *q, uint32_t records, struct run_body body, const struct queue_numbers *n)
{
    struct run_reader reader = { .rest = cursor_of(body.plain) };

    for (uint32_t i = 0; i < records && !cursor_failed(&reader.rest); i++)
        (void)run_read_record(&reader);
    if (cursor_failed(&reader.rest) || cursor_left(&reader.rest) > 0 || (n->count > 1 && n->count != records))
        return ST_INVALID;
    if (records == 0)
        return ST_OK;
    if (n->marks.len > 0 || n->repeated > 0)
        append_unless_repeated(q, body.plain, n);
    else
        append(q->owner, q, records, body, n->source);
    queue_wake(q);
    return ST_OK;
}

static enum status apply_append(struct queue *q, struct cursor *c, const struct queue_numbers *n)
{
    uint32_t records = (uint32_t)read_le(c, 4);

    return append_fresh(q, records, (struct run_body){ .plain = read_bytes(c, cursor_left(c)) }, n);
}

static enum status apply_compressed(struct queue *q, struct cursor *c, const struct queue_numbers *n)
{
    uint32_t      records = (uint32_t)read_le(c, 4);
    struct view   compressed = read_bytes(c, cursor_left(c));
    struct buffer plain = { 0 };
    enum status   st = ST_INVALID;

    if (queue_decompress(&plain, compressed))
        st = append_fresh(q, records, (struct run_body){ buffer_view(&plain), compressed }, n);
    buffer_fini(&plain);
    return st;
}

static uint64_t failure_bytes(const struct queue_failure *f)
{
    constexpr uint64_t KEY_AND_HEAD_BYTES = 48;

    return KEY_AND_HEAD_BYTES + f->reason.len + f->record.len;
}

static void put_failure(struct queues *all, struct queue *q, const struct queue_failure *f)
{
    struct state_key key = queue_row_key(all, TABLE_J, q, q->_next_failed++);
    struct buffer    row;

    buffer_init(&row);
    queue_put_failure_row(&row, f);
    rows_put(all->rows, state_key_view(&key), buffer_view(&row));
    buffer_fini(&row);
    queue_note_failure_size(q, f, queue_counted(&q->failed));
    queue_count(&q->failed, queue_counted(&q->failed) + 1);
    queue_count(&q->failed_bytes, queue_counted(&q->failed_bytes) + failure_bytes(f));
}

/* ---- parts of a record ---- */

/* What was begun and not ended. */
static void drop_old_parts(struct queues *all, const struct queue *q)
{
    uint64_t          began = all->time_ms > PART_TTL_MS ? QUEUE_UPLOAD(all->time_ms - PART_TTL_MS, 0) : 0;
    struct rows_iter *it = queue_runs(all, q, QUEUE_PARTS);
    struct view       key, value;

    while (rows_iter_next(it, &key, &value) && key_queued_n(key) < queue_part_number(began, 0)) {
        struct state_key part = queue_row_key(all, TABLE_O, q, key_queued_n(key));

        rows_delete(all->rows, state_key_view(&part));
    }
    rows_iter_close(it);
}

static void apply_part(struct queues *all, struct queue *q, struct cursor *c)
{
    uint64_t         upload = read_le(c, 8);
    uint64_t         part = read_le(c, 2);
    struct state_key key = queue_row_key(all, TABLE_O, q, queue_part_number(upload, part));

    if (part == 0 && !q->replicated)
        drop_old_parts(all, q);
    rows_put(all->rows, state_key_view(&key), (struct view){ (const char *)c->p, cursor_left(c) });
}

/* The record is a repeat, but its parts may be new: another node has received the same message. */
static void discard_parts(struct queues *all, const struct queue *q, struct cursor *c)
{
    uint64_t upload = read_le(c, 8), parts = read_le(c, 2);

    for (uint64_t i = 0; i < parts; i++) {
        struct state_key key = queue_row_key(all, TABLE_O, q, queue_part_number(upload, i));

        rows_delete(all->rows, state_key_view(&key));
    }
}

static enum status apply_parted(struct queues *all, struct queue *q, struct cursor *c, const struct queue_numbers *n)
{
    struct cursor mark = n->marks.len ? cursor_of(n->marks) : cursor_of(VIEW(""));
    uint64_t      upload = read_le(c, 8), parts = read_le(c, 2);
    bool          is_run = cursor_left(c) > 0;
    struct buffer record, room;
    enum status   st = ST_OK;

    buffer_init(&record);
    buffer_init(&room);
    put_le(&record, 0, 4);
    for (uint64_t i = 0; i < parts && st == ST_OK; i++) {
        struct state_key key = queue_row_key(all, TABLE_O, q, queue_part_number(upload, i));
        struct view      bytes;

        st = rows_get(all->rows, state_key_view(&key), &room, &bytes) ? ST_OK : ST_NOT_FOUND;
        if (st == ST_OK)
            buffer_append_view(&record, bytes);
        rows_delete(all->rows, state_key_view(&key));
    }
    (void)le_put((uint8_t *)record.data + record.start, buffer_len(&record) - 4, 4);
    if (st == ST_OK && is_run) {
        st = append_fresh(q, (uint32_t)read_le(c, 4), (struct run_body){ .plain = view_skip(buffer_view(&record), 4) }, n);
    } else if (st == ST_OK && !queue_mark_is_repeat(all, q, &mark, 0)) {
        append(all, q, 1, plain_body(&record), n->source);
        queue_wake(q);
    }
    buffer_fini(&record);
    buffer_fini(&room);
    return st;
}

/* ---- what is done with ---- */

/* Records of a queue, found in ascending order. */
struct finder {
    struct rows_iter *it;
    struct queue_run  run;
    bool              has_run;
    struct buffer     record;    /* { len4 bytes }, a copy */
    struct buffer     plain;     /* the run that begins with plain_n, unless it is empty */
    uint64_t          plain_n;
};

static void finder_fini(struct finder *f)
{
    buffer_fini(&f->record);
    buffer_fini(&f->plain);
}

static bool find_record(struct finder *f, uint64_t n)
{
    struct run_reader   reader = { .shared = VIEW_NONE };
    struct queue_record record = { .after = 0 };
    struct buffer       room = { 0 };

    while (f->has_run && f->run.n + f->run.count <= n)
        f->has_run = queue_next_run(f->it, &f->run);
    if (!f->has_run || f->run.n > n)
        return false;
    if (buffer_len(&f->plain) == 0 || f->plain_n != f->run.n) {
        buffer_clear(&f->plain);
        queue_run_put_plain(&f->plain, &f->run);
        f->plain_n = f->run.n;
    }
    reader.rest = cursor_of(view_skip(buffer_view(&f->plain), QUEUE_RUN_HEAD));
    for (uint64_t at = f->run.n; at <= n; at++)
        record = run_read_record(&reader);
    buffer_clear(&f->record);
    put_le_view(&f->record, queue_record_join(&record, &room), 4);
    buffer_fini(&room);
    return !cursor_failed(&reader.rest);
}

/* A failure of the command; those to other queues go to their ends. */
static void apply_failure(struct queues *all, struct queue *q, struct finder *finder, struct cursor *c)
{
    struct queue_failure f = { .n = read_le(c, 8) };
    unsigned             to_count;
    bool                 found, is_dead_letter;

    f.first_ms = read_le(c, 6);
    f.last_ms = read_le(c, 6);
    f.attempts = (uint32_t)read_le(c, 4);
    f.reason = read_le_view(c, 2);
    to_count = read_u8(c);
    found = f.n >= q->_head && find_record(finder, f.n);    /* else it was said before */
    f.record = found ? view_skip(buffer_view(&finder->record), 4) : VIEW_NONE;
    is_dead_letter = to_count == 0 || q->replicated;
    if (found)
        queue_lose_record(q, &finder->run, is_dead_letter ? LOSS_DEAD_LETTER : LOSS_FALLBACK);
    if (found && is_dead_letter)
        put_failure(all, q, &f);
    for (unsigned i = 0; i < to_count && !cursor_failed(c); i++) {
        struct view   name = read_le_view(c, 2);
        struct queue *to = q->replicated ? q : queues_get(all, name);    /* other shards have the fallbacks */

        if (!found || to == q)
            continue;
        append(all, to, 1, plain_body(&finder->record), VIEW_NONE);
        queue_wake(to);
        queue_save(all, to);
    }
}

static void apply_done(struct queues *all, struct queue *q, struct cursor *c)
{
    uint64_t      upto = read_le(c, 8);
    struct finder f = { .it = NULL };

    if (cursor_left(c) > 0) {
        buffer_init(&f.record);
        f.it = queue_runs(all, q, q->_first);
        f.has_run = queue_next_run(f.it, &f.run);
        while (cursor_left(c) > 0 && !cursor_failed(c)) {
            apply_failure(all, q, &f, c);
            rows_iter_close(f.it);    /* rows have changed: its views are no good any more */
            f.it = queue_runs(all, q, f.run.n);
            f.has_run = f.has_run && queue_next_run(f.it, &f.run);
        }
        rows_iter_close(f.it);
        finder_fini(&f);
    }
    queue_drop_below(all, q, upto);
}

/* ---- records that leave ahead of earlier ones ---- */

struct places {
    struct cursor rest;
    uint64_t      run_n, n;    /* of the one at hand; n is UINT64_MAX behind the last */
};

static void next_place(struct places *p)
{
    bool has_more = cursor_left(&p->rest) >= 16;

    p->run_n = has_more ? read_le(&p->rest, 8) : 0;
    p->n = has_more ? read_le(&p->rest, 8) : UINT64_MAX;
}

/* Replaces a run with the stretches between its removed records. The run is plain, and does not point into the rows. */
static void split_run(struct queues *all, struct queue *q, const struct queue_run *run, struct places *p)
{
    struct state_key key = queue_row_key(all, TABLE_O, q, run->n);
    struct run_reader reader = { .rest = cursor_of(view_skip(run->stored, QUEUE_RUN_HEAD)) };
    struct view      source = queue_run_source(run), shared = VIEW_NONE;
    struct buffer    kept = { 0 };
    uint32_t         count = 0;

    rows_delete(all->rows, state_key_view(&key));
    queue_count(&q->bytes, queue_counted(&q->bytes) - min_u64(queue_counted(&q->bytes), run->stored.len));
    for (uint64_t n = run->n; n < run->n + run->count; n++) {
        struct queue_record record = run_read_record(&reader);

        if (n >= q->_head && n != p->n) {
            run_add_record(&kept, &shared, &record);
            count++;
            continue;
        }
        if (n >= q->_head)
            queue_count(&q->waiting, queue_counted(&q->waiting) - 1);
        if (n == p->n)
            next_place(p);
        if (count > 0)
            put_run(q, n - count, run->time_ms, count, plain_body(&kept), source);
        buffer_clear(&kept);
        shared = VIEW_NONE;
        count = 0;
    }
    if (count > 0)
        put_run(q, run->n + run->count - count, run->time_ms, count, plain_body(&kept), source);
    buffer_fini(&kept);
}

/* A record that is not found has left before. */
static void remove_records(struct queues *all, struct queue *q, struct view places)
{
    struct places p = { .rest = cursor_of(places) };
    struct buffer body = { 0 };

    for (next_place(&p); p.n != UINT64_MAX;) {
        struct rows_iter *it = queue_runs(all, q, max_u64(p.run_n, q->_first));
        struct queue_run  run;
        bool              found;

        while ((found = queue_next_run(it, &run)) && run.n + run.count <= p.n) {}
        found = found && run.n <= p.n;
        if (found) {
            buffer_clear(&body);
            queue_run_put_plain(&body, &run);
            run.stored = buffer_view(&body);
            run.is_compressed = false;
        }
        rows_iter_close(it);
        if (found)
            split_run(all, q, &run, &p);
        else
            next_place(&p);
    }
    buffer_fini(&body);
}

static enum status apply_remove(struct queues *all, struct queue *q, struct cursor *c)
{
    struct view   places = read_le_view(c, 4);
    struct finder f = { .it = NULL };

    if (cursor_failed(c))
        return ST_INVALID;
    while (cursor_left(c) > 0 && !cursor_failed(c)) {
        f.it = queue_runs(all, q, max_u64(read_le(c, 8), q->_first));
        (void)read_le(c, 8);    /* the failure has the number too */
        f.has_run = queue_next_run(f.it, &f.run);
        apply_failure(all, q, &f, c);
        rows_iter_close(f.it);
    }
    finder_fini(&f);
    remove_records(all, q, places);
    queue_drop_below(all, q, q->_head);    /* moves the head over a gap */
    return ST_OK;
}

/* ---- dead letters ---- */

struct taking {
    uint64_t       only;       /* 0: up to RETRY_MAX */
    uint64_t       bytes, max_bytes;    /* the one that reaches max_bytes is the last */
    struct buffer  records;    /* { len4 record } */
    uint64_t       taken[RETRY_MAX];
    unsigned       count;
};

static bool take(void *arg, uint64_t n, const struct queue_failure *f)
{
    struct taking *t = arg;

    if (t->only && n != t->only)
        return false;
    put_le_view(&t->records, f->record, 4);
    t->taken[t->count++] = n;
    t->bytes += failure_bytes(f);
    return !t->only && t->count < RETRY_MAX && t->bytes < t->max_bytes;
}

static void uncount_failures(struct queue *q, uint64_t count, uint64_t bytes)
{
    uint64_t left = queue_counted(&q->failed) - count, had_bytes = queue_counted(&q->failed_bytes);

    queue_count(&q->failed_bytes, left > 0 ? had_bytes - min_u64(had_bytes, bytes) : 0);
    queue_count(&q->failed, left);
}

/* Moves dead letters from number `from` on into `t`. */
static void take_failures(struct queues *all, struct queue *q, uint64_t from, struct taking *t)
{
    queue_each_failure(all, q, from, take, t);
    for (unsigned i = 0; i < t->count; i++) {
        struct state_key key = queue_row_key(all, TABLE_J, q, t->taken[i]);

        rows_delete(all->rows, state_key_view(&key));
    }
    uncount_failures(q, t->count, t->bytes);
}

static uint64_t apply_retry(struct queues *all, struct queue *q, uint64_t n)
{
    struct taking t = { .only = n, .max_bytes = UINT64_MAX };

    take_failures(all, q, n, &t);
    if (t.count > 0) {
        append(all, q, t.count, plain_body(&t.records), VIEW_NONE);
        queue_note_retry(q);
        queue_wake(q);
    }
    buffer_fini(&t.records);
    return t.count;
}

/* It begins at _first_failed, so as not to pass the rows that it has deleted before. */
static uint64_t purge_oldest(struct queues *all, struct queue *q, uint64_t bytes)
{
    uint64_t count = 0;

    for (uint64_t freed = 0; freed < bytes;) {
        struct taking t = { .max_bytes = bytes - freed };

        take_failures(all, q, q->_first_failed, &t);
        buffer_fini(&t.records);
        if (t.count == 0)
            break;
        q->_first_failed = t.taken[t.count - 1] + 1;
        count += t.count;
        freed += t.bytes;
    }
    return count;
}

static uint64_t apply_purge(struct queues *all, struct queue *q, struct cursor *c)
{
    uint64_t         n = read_le(c, 8);
    struct taking    t = { .only = n };
    struct state_key prefix = queue_prefix(all, TABLE_J, q);
    uint64_t         all_of_them = queue_counted(&q->failed);

    if (n == QUEUE_PURGE_OLDEST && cursor_left(c) >= 8)
        return purge_oldest(all, q, read_le(c, 8));
    if (n == 0) {
        rows_delete_prefix(all->rows, state_key_view(&prefix));
        uncount_failures(q, all_of_them, 0);
        return all_of_them;
    }
    take_failures(all, q, n, &t);
    buffer_fini(&t.records);
    return t.count;
}

static void apply_aside(struct queues *all, struct queue *q, struct cursor *c)
{
    struct queue_failure f = queue_failure_of((struct view){ (const char *)c->p, cursor_left(c) });

    put_failure(all, q, &f);
}

static uint64_t apply_forget(struct queues *all, struct queue *q)
{
    uint64_t count = queue_counted(&q->waiting) + queue_counted(&q->failed);

    queue_note_discard(q, queue_counted(&q->waiting) > 0);
    for (enum state_table table = TABLE_Q; table <= TABLE_J; table++) {
        struct state_key prefix = queue_prefix(all, table, q);

        rows_delete_prefix(all->rows, state_key_view(&prefix));
    }
    queue_forget_marks(all, q);
    queue_forget_checkpoint(q);
    q->_head = q->_first = q->_next;    /* numbers go on: who reads it is not led astray */
    atomic_store(&q->has_open_plan, false);
    queue_count(&q->waiting, 0);
    queue_count(&q->bytes, 0);
    queue_count(&q->oldest_ms, 0);
    uncount_failures(q, queue_counted(&q->failed), 0);
    if (q->replicated || q->_sources)    /* replicas and markers need the same numbers after a restart */
        queue_save(all, q);
    return count;
}

static void apply_command(struct queues *all, struct queue *q, uint8_t kind, struct cursor *c,
                          const struct queue_numbers *n, struct answer *out)
{
    if (n->losses.len > 0 && (kind == QUEUE_DONE || kind == QUEUE_REMOVE))
        queue_apply_losses(q, n->losses);
    switch (kind) {
    case QUEUE_MARKERS: queue_apply_markers(q, c); break;
    case QUEUE_APPEND: out->status = apply_append(q, c, n); break;
    case QUEUE_APPEND_COMPRESSED: out->status = apply_compressed(q, c, n); break;
    case QUEUE_DONE: apply_done(all, q, c); break;
    case QUEUE_REMOVE: out->status = apply_remove(all, q, c); break;
    case QUEUE_RETRY: out->value = apply_retry(all, q, read_le(c, 8)); break;
    case QUEUE_PURGE: out->value = apply_purge(all, q, c); break;
    case QUEUE_PART: apply_part(all, q, c); return;
    case QUEUE_PARTED: out->status = apply_parted(all, q, c, n); break;
    case QUEUE_ASIDE: apply_aside(all, q, c); break;
    case QUEUE_CHECKPOINT: out->status = queue_apply_checkpoint(q, c); break;
    case QUEUE_PLAN: out->status = queue_apply_plan(all, q, c); return;
    default: out->value = apply_forget(all, q); return;
    }
    if (kind == QUEUE_PURGE && out->value > 0)
        queue_note_discard(q, false);
    if (out->status == ST_OK)
        queue_save(all, q);
}

static void apply_numbered(struct queues *all, struct queue *q, uint8_t kind, struct cursor *c, struct queue_numbers *n,
                           struct answer *out)
{
    queue_find_repeats(all, q, n);
    if (n->repeated < n->count)
        apply_command(all, q, kind, c, n, out);
    else if (kind == QUEUE_PARTED)
        discard_parts(all, q, c);
    if (out->status == ST_OK)
        queue_save_numbers(all, q, n);
    if (out->more) {
        put_le(out->more, queue_counted(&q->waiting), 8);
        put_le(out->more, queue_counted(&q->bytes), 8);
    }
}

static uint8_t read_kind(struct cursor *c)
{
    uint8_t kind = read_u8(c);

    return kind == QUEUE_IN_SHARD ? read_u8(c) : kind;
}

/* Whether the rest of a command has the least length of its kind. */
static bool is_complete(uint8_t kind, const struct cursor *c)
{
    switch (kind) {
    case QUEUE_REMOVE:
    case QUEUE_APPEND_COMPRESSED:
    case QUEUE_APPEND: return cursor_left(c) >= 4;
    case QUEUE_DONE:
    case QUEUE_RETRY:
    case QUEUE_PURGE: return cursor_left(c) >= 8;
    case QUEUE_PART: return cursor_left(c) > 10;
    case QUEUE_PARTED: return cursor_left(c) == 10 || cursor_left(c) == 14;
    case QUEUE_ASIDE: return cursor_left(c) >= 19;
    case QUEUE_PLAN: return cursor_left(c) >= 16;
    case QUEUE_CHECKPOINT: return cursor_left(c) >= 9;
    default: return kind == QUEUE_FORGET || kind == QUEUE_MARKERS;
    }
}

static bool is_known_kind(uint8_t kind)
{
    return (kind >= QUEUE_APPEND && kind <= QUEUE_ASIDE) || (kind >= QUEUE_PLAN && kind <= QUEUE_APPEND_COMPRESSED);
}

void queues_apply(struct queues *all, const struct apply_context *at, struct view command, struct answer *out)
{
    struct cursor        c = cursor_of(command);
    struct queue_numbers numbers = { .count = 0 };
    uint8_t              kind = read_kind(&c);
    struct view          name;

    all->time_ms = at->time_ms;
    *out = (struct answer){ .status = ST_OK, .more = out->more };
    if (kind == QUEUE_NUMBERED)
        kind = queue_read_numbers(&c, &numbers) ? read_kind(&c) : 0;
    if (kind == QUEUE_MARKED) {    /* numbers for each record would shift the positions */
        numbers.marks = read_le_view(&c, 4);
        kind = numbers.marks.len % QUEUE_MARK_LEN == 0 && numbers.count <= 1 ? read_kind(&c) : 0;
    }
    if (kind == QUEUE_SOURCE) {
        numbers.source = read_bytes(&c, QUEUE_SOURCE_LEN);
        kind = read_kind(&c);
    } else if (kind == QUEUE_LOSSES) {
        numbers.losses = read_le_view(&c, 4);
        kind = read_kind(&c);
    }
    name = read_le_view(&c, 2);
    if (cursor_failed(&c) || view_find(name, '\0') < name.len || !is_complete(kind, &c))
        out->status = is_known_kind(kind) ? ST_INVALID : ST_UNSUPPORTED;
    else if (numbers.count > 0)
        apply_numbered(all, queues_get(all, name), kind, &c, &numbers, out);
    else
        apply_command(all, queues_get(all, name), kind, &c, &numbers, out);
}
