/* shard.c - open and close, and which file applies which command. */
#include "storage/shard/shard.h"

#include <stdlib.h>

#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/disk_failure.h"
#include "storage/queue/queues.h"
#include "storage/shard/assignments.h"
#include "storage/shard/blobs.h"
#include "storage/shard/client/client_shard.h"
#include "storage/shard/collection/last_values.h"
#include "storage/shard/command_outline.h"
#include "storage/shard/copies.h"
#include "storage/shard/delayed.h"
#include "storage/shard/groups.h"
#include "storage/shard/lane/lanes.h"
#include "storage/shard/logical.h"
#include "storage/shard/producers.h"
#include "storage/shard/qos0.h"
#include "storage/shard/receipts.h"
#include "storage/shard/relimit.h"
#include "storage/shard/retained.h"
#include "storage/shard/shard_checkpoint.h"
#include "storage/shard/shard_loading.h"
#include "storage/shard/shard_state.h"
#include "storage/state/state_store.h"

enum { MINUTE_MS = 60 * 1000, HOUR_MINUTES = 60, RESTORE_MEMORY = 32 * 1024 * 1024 };

/* ---- rows ---- */

struct buffer *shard_value(struct shard *s)
{
    static const char layout = STATE_LAYOUT;

    buffer_clear(&s->value);
    buffer_append(&s->value, &layout, 1);
    return &s->value;
}

void shard_put(struct shard *s, struct view key)
{
    rows_put(s->rows, key, buffer_view(&s->value));
}

bool shard_get(struct shard *s, struct view key, struct cursor *value)
{
    struct view v;

    if (!rows_get(s->rows, key, &s->room, &v))
        return false;
    *value = cursor_of(v);
    if (read_u8(value) != STATE_LAYOUT)
        state_db_fatal("read a row of an unknown layout", ST_CORRUPT);
    return true;
}

bool shard_each(struct shard *s, enum state_table table, shard_row_fn *fn)
{
    struct state_key  prefix = key_table(table, s->t);
    struct rows_iter *it = rows_iter_open(s->rows, state_key_view(&prefix));
    struct view       key;
    struct view       value;
    bool              good = true;

    while (good && rows_iter_next(it, &key, &value))
        good = fn(s, key, value);
    rows_iter_close(it);
    return good;
}

bool shard_damaged(const struct shard *s, const char *table, uint64_t id)
{
    log_error(NULL, "shard_row_damaged shard=%u table=%s id=%llu", s->t, table, (unsigned long long)id);
    return false;
}

struct client_shard *shard_client(struct shard *s)
{
    return s->client;
}

struct queues *shard_queues(const struct shard *s)
{
    return s->queues;
}

/* ---- apply ---- */

_Static_assert((int)CMD_QUEUE == (int)QUEUE_IN_SHARD, "queues write the kind of their commands");

typedef void apply_fn(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out);

static void clock_tick(struct shard *s, const struct apply_context *at, struct cursor *body, struct answer *out)
{
    (void)s, (void)at, (void)body, (void)out;    /* the entry's time is all it brings */
}

/* NULL: no such command. */
static apply_fn *const rules[CMD_CLAIM] = {
    [CMD_PUB] = index_pub,
    [CMD_IADD] = filters_iadd,
    [CMD_IDEL] = filters_idel,
    [CMD_ILEAVE] = filters_ileave,
    [CMD_COPYOUT] = copies_copyout,
    [CMD_FLOORS] = filters_floors,
    [CMD_TRIM] = filters_trim,
    [CMD_RELIMIT] = relimit_apply,
    [CMD_RREL] = receipts_rrel,
    [CMD_RDROP] = receipts_rdrop,
    [CMD_FIRE] = delayed_fire,
    [CMD_DDROP] = delayed_drop,
    [CMD_BLOB] = blobs_part,
    [CMD_GDONE] = groups_gdone,
    [CMD_GASSIGN] = assignments_gassign,
    [CMD_TEND] = retained_end,
    [CMD_CLOCK] = clock_tick,
    [CMD_LANES] = lanes_apply,
    [CMD_PAD] = index_pad,
    [CMD_RLIST] = receipts_rlist,
    [CMD_COLLECT] = collections_collect,
    [CMD_UNCOLLECT] = collections_uncollect,
    [CMD_QFAIL] = collections_qfail,
    [CMD_SUPERSEDE] = last_values_supersede,
};

/* What goes by itself with time: looked at when a minute of entry time begins, for each minute of the last hour. */
static void time_moves(struct shard *s, uint64_t time_ms)
{
    uint64_t now = time_ms / MINUTE_MS;
    uint64_t minute = s->time_ms / MINUTE_MS;

    if (minute > 0 && now > minute)
        s->longest_pause_ms = max_u64(s->longest_pause_ms, time_ms - s->time_ms);
    s->time_ms = time_ms;
    if (now <= minute)
        return;
    producers_forget_unused(s, time_ms);
    blobs_forget_open(s, time_ms);
    if (now - minute > HOUR_MINUTES)
        minute = now - HOUR_MINUTES;
    while (minute++ < now) {
        receipts_forget_unused(s, minute, time_ms);
        assignments_forget_ended(s, minute, time_ms);
    }
}

static void apply(struct state_machine *sm, const struct apply_context *at, struct view command, struct answer *out)
{
    struct shard *s = shard_of(sm);
    struct cursor body = cursor_of(command);
    uint8_t       kind = read_u8(&body);
    bool          may_load = kind == CMD_FIRE || kind == CMD_QUEUE;
    size_t        dirty_before = may_load ? shard_dirty_bytes(s) : 0;

    out->status = ST_OK;
    out->value = 0;
    if (at->position == 0)
        client_entry_begins(s->client, s->time_ms);
    time_moves(s, at->time_ms);
    if (kind >= CMD_CLAIM)
        client_apply(s->client, at, (enum command_kind)kind, &body, out);
    else if (kind == CMD_QUEUE)
        queues_apply(s->queues, at, command, out);
    else if (rules[kind])
        rules[kind](s, at, &body, out);
    else
        out->status = ST_UNSUPPORTED;
    if (may_load)
        shard_note_loading(s, dirty_before, command.len);
}

/* ---- the machine ---- */

static uint64_t image_index(const struct state_machine *sm)
{
    return shard_of(sm)->image_index;
}

static void checkpoint(struct state_machine *sm, uint64_t index, void (*done)(void *arg), void *arg)
{
    struct shard *s = shard_of(sm);

    if (s->checkpoint && disk_has_failed()) /* that of shard_checkpoint_now() never ends, and neither would this one */
        return;
    shard_checkpoint_start(s, index, s->reply, done, arg);
}

static size_t memory(const struct state_machine *sm)
{
    return shard_dirty_bytes(shard_of(sm));
}

static uint64_t hash(struct state_machine *sm)
{
    return logical_hash(shard_of(sm));
}

static void save(struct state_machine *sm, struct buffer *out, const struct rows_outlet *outlet)
{
    logical_save(shard_of(sm), out, outlet);
}

/* What the last checkpoint left on disk, as a shard of its own: its filters, and the rows that logical_save() goes through. */
static struct shard *open_image(const struct shard *of)
{
    struct shard      *s = mem_zalloc(sizeof(*s));
    struct state_image image = { 0 };
    unsigned           tries = 0;
    enum status        st;

    s->store = of->store;
    s->rows = rows_new(state_store_db(of->store), of->t);
    s->placement = of->placement;
    s->t = of->t;
    do
        st = state_store_image(s->store, s->t, &image);
    while (state_db_wait(st, &tries));
    if (st != ST_OK || !filters_load(s))
        state_db_fatal("read an image", st == ST_OK ? ST_CORRUPT : st);
    s->time_ms = image.time_ms;
    return s;
}

static void save_image(const struct state_machine *sm, struct buffer *out, const struct rows_outlet *outlet)
{
    struct shard *image = open_image(shard_of(sm));

    logical_save(image, out, outlet);
    shard_close(image);
}

static enum status restore(struct state_machine *sm, uint64_t index, struct rows_source *rows)
{
    return logical_restore(shard_of(sm), index, rows);
}

static const struct state_machine_ops shard_ops = {
    .apply = apply,
    .image_index = image_index,
    .checkpoint = checkpoint,
    .memory = memory,
    .limit_memory = shard_limit_memory,
    .hash = hash,
    .save = save,
    .save_image = save_image,
    .restore = restore,
};

/* ---- open, close ---- */

bool shard_load(struct shard *s)
{
    s->client = client_shard_open(s->rows, s->t);
    client_listen(s->client, s->client_events, s->owner);
    if (!filters_load(s) || !runs_load(s) || !blobs_load(s) || !retained_tell_all(s) || !queues_load(s->queues))
        return false;
    delayed_load(s);
    producers_load_arrival(s);
    return true;
}

void shard_unload(struct shard *s)
{
    s->counts_retained = false;
    delayed_unload(s);
    shard_set_loaded(s, 0, 0);
    index_fini(s);
    blobs_fini(&s->blobs);
    merge_done(s);
    filters_fini(&s->filters);
    if (s->client)
        client_shard_close(s->client);
    s->client = NULL;
}

bool shard_reopen(struct shard *s)
{
    struct state_image image = { 0 };

    if (state_store_image(s->store, s->t, &image) != ST_OK)
        return false;
    s->partial = image.feature_level == STATE_IMAGE_PARTIAL;
    if (s->partial)
        return true;
    s->image_index = image.index;
    s->time_ms = image.time_ms;
    return shard_load(s);
}

void shard_vacate(struct shard *s)
{
    assert(!s->owner && !s->checkpoint);
    shard_unload(s);
    queues_unload(s->queues);
    rows_reset(s->rows);
    buffer_fini(&s->room);
    buffer_fini(&s->value);
    buffer_fini(&s->annex);
    s->image_index = s->time_ms = s->entry_index = 0;
    s->entry_messages = 0;
    s->limits_at = 0;
    memset(&s->filters, 0, sizeof(s->filters));
    memset(&s->index, 0, sizeof(s->index));
    memset(&s->blobs, 0, sizeof(s->blobs));
    memset(&s->merge, 0, sizeof(s->merge));
}

void shard_unlisten(struct shard *s)
{
    s->events = (struct shard_events){ 0 };
    s->client_events = NULL;
    s->owner = NULL;
    client_listen(s->client, NULL, NULL);
}

struct shard *shard_open(struct state_store *store, const struct shard_options *options)
{
    struct shard *s = mem_zalloc(sizeof(*s));

    s->machine = (struct state_machine){ &shard_ops, options->group };
    s->store = store;
    s->rows = rows_new(state_store_db(store), options->group);
    s->queues = queues_in_shard(s->rows);
    s->placement = options->placement;
    s->events = options->events ? *options->events : (struct shard_events){ 0 };
    s->client_events = options->client_events;
    s->owner = options->owner;
    s->reply = options->reply;
    s->t = options->group;
    s->restore_memory = options->restore_memory ? options->restore_memory : RESTORE_MEMORY;
    buffer_init(&s->room);
    buffer_init(&s->value);
    if (!shard_reopen(s)) {
        shard_close(s);
        return NULL;
    }
    return s;
}

void shard_listen(struct shard *s, const struct shard_events *events, const struct client_events *client_events,
                  void *owner)
{
    assert(!s->owner && !s->partial);
    s->events = *events;
    s->client_events = client_events;
    s->owner = owner;
    filters_tell_all(s);
    client_listen(s->client, client_events, owner);
    delayed_tell_all(s);
}

void shard_close(struct shard *s)
{
    if (!s)
        return;
    shard_checkpoint_forget(s);
    shard_unload(s);
    queues_close(s->queues);
    rows_free(s->rows);
    buffer_fini(&s->room);
    buffer_fini(&s->value);
    buffer_fini(&s->annex);
    free(s);
}

struct state_machine *shard_machine(struct shard *s)
{
    return &s->machine;
}

void shard_forget_filters(struct shard *s)
{
    filters_tell_gone(s);
}

bool shard_find_filter(const struct shard *s, uint64_t fid, uint8_t *wants, struct filter_name *name)
{
    struct filter *f = filters_find(&s->filters, fid);

    if (!f)
        return false;
    *wants = filter_wants(f);
    *name = filter_name(f);
    return true;
}

uint64_t *shard_fids(const struct shard *s, size_t *count)
{
    return filters_fids(&s->filters, count);
}

uint16_t shard_group(const struct shard *s)
{
    return s->t;
}

uint64_t shard_arrival(const struct shard *s)
{
    return s->arrival;
}

uint64_t shard_time_ms(const struct shard *s)
{
    return s->time_ms;
}

bool shard_some_wants(const struct shard *s, size_t *at, unsigned max,
                      void (*fn)(void *arg, const struct wanted_filter *wanted), void *arg)
{
    const struct filter_table *filters = &s->filters.by_fid;
    unsigned                seen = 0;

    for (; *at < filters->capacity && seen < max; (*at)++) {
        struct filter     *f = filter_table_at(filters, *at);
        const struct want *w = f ? filter_wants_of(f) : NULL;

        for (unsigned i = 0; f && i < f->want_count; i++)
            fn(arg, &(struct wanted_filter){ f->fid, w[i].token, w[i].floor, w[i].client_shard, w[i].wants & WANTS_LEFT });
        seen += f != NULL;
    }
    if (*at < filters->capacity)
        return true;
    *at = 0;
    return false;
}

size_t shard_dirty_bytes(const struct shard *s)
{
    return rows_dirty_bytes(s->rows) + s->index.tail_bytes + s->blobs.fresh.bytes;
}

/* ---- readers ---- */

enum status shard_read_part(const struct shard *s, uint64_t blob, uint32_t part, struct buffer *room)
{
    return blobs_read(s, (struct blob_place){ blob, part }, room);
}

enum status shard_part_begin(const struct shard *s, uint64_t blob, uint32_t part, struct buffer *room,
                             struct shard_part *out)
{
    *out = (struct shard_part){ state_store_db(s->store), blob, part, s->t };
    return blobs_find(s, (struct blob_place){ blob, part }, room) ? ST_OK : ST_AGAIN;
}

enum status shard_part_go(const struct shard_part *p, struct buffer *room)
{
    return body_get_blob(p->db, p->t, (struct blob_place){ p->blob, p->part }, room);
}

bool shard_bounds(const struct shard *s, uint64_t fid, uint64_t *floor, uint64_t *head)
{
    const struct filter *f = filters_find(&s->filters, fid);

    if (!f)
        return false;
    *floor = f->floor;
    *head = f->head;
    return true;
}

uint64_t shard_dropped_from(const struct shard *s, uint64_t fid, uint64_t from)
{
    const struct filter *f = filters_find(&s->filters, fid);

    return f ? qos0_dropped(&s->filters, f, from) : 0;
}

enum trim_reason shard_trimmed_by(const struct shard *s, uint64_t fid)
{
    const struct filter *f = filters_find(&s->filters, fid);

    return f ? (enum trim_reason)f->trimmed_by : TRIM_QUEUE_FULL;
}

bool shard_floor_is_reached(const struct shard *s, uint64_t fid)
{
    struct filter *f = filters_find(&s->filters, fid);

    return f && !f->is_collection && filter_lowest_floor(f) >= f->floor;
}

void shard_watch(struct shard *s, uint64_t fid, bool on)
{
    struct filter *f = filters_find(&s->filters, fid);

    if (!f)    /* it went meanwhile, and its watches with it */
        return;
    assert(on ? f->watchers < UINT8_MAX : f->watchers > 0);
    f->watchers = (uint8_t)(f->watchers + (on ? 1 : -1));
}

struct plain_reader {
    shard_read_fn *fn;
    void          *arg;
    bool           arrivals;
    uint64_t       qos0_gone;    /* qos0_gone_until() */
};

static bool give_message(void *arg, uint64_t n, struct stored *m)
{
    const struct plain_reader *r = arg;

    if ((n <= r->qos0_gone && m->flags & STORED_YIELDS) || stored_is_placeholder(m))
        return true;
    return r->fn(r->arg, n, m->message, r->arrivals ? m->time_ms : m->deadline_ms);
}

bool shard_reading_begin(struct shard *s, uint64_t fid, uint64_t from, struct shard_reading *out)
{
    struct filter *f = filters_find(&s->filters, fid);

    if (!f || !index_find(s, f, from, out))
        return false;
    out->qos0_gone = qos0_gone_until(&s->filters, f);
    return true;
}

uint64_t shard_reading_go(const struct shard_reading *r, size_t max_bytes, shard_read_fn *fn, void *arg)
{
    struct plain_reader plain = { fn, arg, true, r->qos0_gone };

    return index_read_found(r, max_bytes, give_message, &plain);
}

static uint64_t read_plainly(struct shard *s, uint64_t fid, uint64_t from, size_t max_bytes, struct plain_reader *r)
{
    struct filter *f = filters_find(&s->filters, fid);

    if (!f)
        return from;
    if (UNLIKELY(filter_is_last_value(f)))
        return last_values_read(s, f, from, max_bytes, give_message, r);
    r->qos0_gone = qos0_gone_until(&s->filters, f);
    return index_read(s, f, from, max_bytes, give_message, r);
}

uint64_t shard_read(struct shard *s, uint64_t fid, uint64_t from, size_t max_bytes, shard_read_fn *fn, void *arg)
{
    return read_plainly(s, fid, from, max_bytes, &(struct plain_reader){ fn, arg, false, 0 });
}

uint64_t shard_read_arrivals(struct shard *s, uint64_t fid, uint64_t from, size_t max_bytes, shard_read_fn *fn,
                             void *arg)
{
    return read_plainly(s, fid, from, max_bytes, &(struct plain_reader){ fn, arg, true, 0 });
}
