/* retained_reading.c - see retained_reading.h. */
#include "storage/shard/retained_reading.h"

#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/mqtt/topic.h"
#include "storage/shard/retained.h"
#include "storage/shard/shard_state.h"
#include "storage/state/key_gaps.h"
#include "storage/state/row_map.h"
#include "storage/state/state_store.h"

enum { SKIPPED_BYTES_PER_BYTE = 32 }; /* a row that is passed over takes no memory, but the time of other readers */
enum { LARGE_ROW_BYTES = 16 * KIB };
enum { STEPS_PER_SEEK = 8, BYTES_PER_SEEK = 8 * KIB }; /* stepping over so many rows or bytes costs about as much as a seek */
enum { SHORT_TRIES = 32, SHORT_TRY_BYTES = 2 * KIB }; /* after such steps were in vain, so many skips give up sooner */

/* ---- where the topics of a filter lie ---- */

/* What they all begin with, and the last byte that may follow it, or -1. */
struct range {
    struct view prefix;
    int         last;
};

static struct range range_of(struct view filter)
{
    size_t plus = view_find(filter, '+');
    size_t hash = view_find(filter, '#');

    if (filter.len == 0)
        return (struct range){ VIEW_NONE, UINT8_MAX };
    if (plus < filter.len)
        return (struct range){ { filter.p, plus }, UINT8_MAX };
    if (hash == filter.len)
        return (struct range){ filter, -1 };
    if (hash == 0)
        return (struct range){ VIEW_NONE, UINT8_MAX };
    return (struct range){ { filter.p, hash - 1 }, '/' };    /* a/# matches a, too */
}

static bool is_behind(const struct range *range, struct view topic)
{
    return topic.len > range->prefix.len && (uint8_t)topic.p[range->prefix.len] > range->last;
}

static bool is_wanted(const struct retained_reading *r, struct view topic)
{
    return (r->filter.len == 0 || topic_matches(r->filter, topic)) && (!r->wants || r->wants(r->arg, topic));
}

static void set_topic(struct buffer *at, struct view topic)
{
    buffer_clear(at);
    buffer_append_view(at, topic);
}

static void go_to(struct retained_reading *r, struct view topic)
{
    set_topic(&r->at, topic);
    r->with_at = false;
}

/* The first key that is to be looked at, in place of what is in `key`. */
static struct view first_key(const struct retained_reading *r, const struct range *range, struct buffer *key)
{
    struct state_key table = key_table(TABLE_T, r->_t);

    set_topic(key, state_key_view(&table));
    buffer_append_view(key, buffer_len(&r->at) > 0 ? buffer_view(&r->at) : range->prefix);
    if (buffer_len(&r->at) > 0 && !r->with_at)
        buffer_append(key, "", 1);
    return buffer_view(key);
}

/* The start of the rest of a filter that every match has. That of a/# is "a", and that of /# is "/". */
static struct view literal_start(struct view rest)
{
    return (struct view){ rest.p, max_size(range_of(rest).prefix.len, 1) };
}

/* True: the filter matches no key from `key` up to, but not including, the one that is now in `target`. */
static bool find_seek_target(struct view filter, struct view key, struct buffer *target)
{
    size_t at = STATE_PREFIX_LEN, i = 0;
    size_t plus_end = 0; /* in the key, the end of the level that the last + has matched */

    for (; i < filter.len && at < key.len; i++) {
        if (filter.p[i] == '#')
            return false;
        if (filter.p[i] == '+')
            plus_end = at += view_find(view_skip(key, at), '/');
        else if (filter.p[i] == key.p[at])
            at++;
        else
            break;
    }
    if (at == key.len)
        return false;
    if (i < filter.len && (uint8_t)key.p[at] < (uint8_t)filter.p[i]) {
        set_topic(target, (struct view){ key.p, at });
        buffer_append_view(target, literal_start(view_skip(filter, i)));
        return true;
    }
    if (plus_end == 0)
        return false;
    set_topic(target, (struct view){ key.p, plus_end });
    buffer_append(target, &(char){ '/' + 1 }, 1);
    return true;
}

/* ---- what is newer than the disk ---- */

static void copy_newer(struct retained_reading *r, struct view topic, struct view value)
{
    put_le_view(&r->_newer, topic, 2);
    put_le_view(&r->_newer, value, 4);
}

void retained_reading_begin(struct shard *s, struct retained_reading *r)
{
    struct range      range = range_of(r->filter);
    struct state_key  table = key_table(TABLE_T, s->t);
    struct buffer     key;
    struct rows_iter *it;
    struct view       row;
    struct view       value;
    unsigned          seen = 0;

    buffer_init(&key);
    r->_db = state_store_db(s->store);
    r->_t = s->t;
    r->_hidden = rows_hide_written(s->rows, state_key_view(&table));
    buffer_clear(&r->_newer);
    buffer_clear(&r->_until);
    set_topic(&key, state_key_view(&table));
    buffer_append_view(&key, range.prefix);
    it = rows_iter_open_unwritten(s->rows, buffer_view(&key));
    rows_iter_seek(it, first_key(r, &range, &key));
    while (rows_iter_next(it, &row, &value) && !is_behind(&range, key_name_of(row))) {
        if (is_wanted(r, key_name_of(row)))
            copy_newer(r, key_name_of(row), value);
        if (++seen >= r->rows || buffer_len(&r->_newer) >= r->bytes) {
            set_topic(&r->_until, key_name_of(row));
            break;
        }
        if (find_seek_target(r->filter, row, &key))
            rows_iter_seek(it, buffer_view(&key));
    }
    rows_iter_close(it);
    buffer_fini(&key);
}

/* ---- both together ---- */

/* Two lists by ascending topic, each with the row it has next; a topic without p: none. */
struct lists {
    struct range       range;
    struct state_iter *disk;        /* NULL: no more rows follow on disk */
    struct buffer      exact_value; /* of a filter without wildcards */
    unsigned           short_tries; /* that are left */
    struct view        disk_key;
    struct view        disk_topic;
    struct view        disk_value;
    struct buffer      seek_target;
    struct buffer      disk_end; /* the upper bound of the iterator */
    struct buffer      gap_key;
    uint64_t           gaps_version;
    struct cursor      newer;
    struct view        newer_topic;
    struct view        newer_value;
};

static enum status next_on_disk(const struct retained_reading *r, struct lists *l)
{
    enum status st = !l->disk ? ST_NOT_FOUND : r->_db->ops->iter_next(l->disk, &l->disk_key, &l->disk_value);

    l->disk_topic =
        st == ST_OK && !is_behind(&l->range, key_name_of(l->disk_key)) ? key_name_of(l->disk_key) : VIEW_NONE;
    return st == ST_NOT_FOUND ? ST_OK : st;
}

static enum status seek_on_disk(const struct retained_reading *r, struct lists *l, const struct buffer *key)
{
    r->_db->ops->iter_seek(l->disk, buffer_view(key));
    return next_on_disk(r, l);
}

/* Steps from the row at gap_key, and records the gap. Leaves a branch that cannot match after that one step. */
static enum status learn_gap(const struct retained_reading *r, struct lists *l)
{
    struct view from = buffer_view(&l->gap_key);
    enum status st = next_on_disk(r, l);

    if (st != ST_OK)
        return st;
    if (!l->disk_topic.p) {
        if (l->range.prefix.len == 0 &&
            l->range.last == UINT8_MAX) /* the shard has ended, not only the filter's range */
            key_gaps_add(l->gaps_version, from, buffer_view(&l->disk_end));
        return ST_OK;
    }
    key_gaps_add(l->gaps_version, from, l->disk_key);
    if (find_seek_target(r->filter, from, &l->seek_target) &&
        key_compare(l->disk_key, buffer_view(&l->seek_target)) < 0)
        return seek_on_disk(r, l, &l->seek_target);
    return ST_OK;
}

/* From a large row, passes the unwanted large rows after it without reading them, as far as their keys are cached. */
static enum status skip_large_rows(const struct retained_reading *r, struct lists *l)
{
    set_topic(&l->gap_key, l->disk_key);
    if (!key_gaps_advance(l->gaps_version, &l->gap_key))
        return learn_gap(r, l);
    do {
        if (key_compare(buffer_view(&l->gap_key), buffer_view(&l->disk_end)) >= 0) {
            l->disk_topic = VIEW_NONE;
            return ST_OK;
        }
    } while (!is_wanted(r, key_name_of(buffer_view(&l->gap_key))) && key_gaps_advance(l->gaps_version, &l->gap_key));
    return seek_on_disk(r, l, &l->gap_key);
}

/* Goes to the next row on disk that may match. */
static enum status skip_on_disk(const struct retained_reading *r, struct lists *l)
{
    size_t bytes = l->disk_value.len;
    size_t bytes_max = l->short_tries > 0 ? SHORT_TRY_BYTES : BYTES_PER_SEEK;

    if (!l->disk)
        return next_on_disk(r, l);
    if (bytes >= LARGE_ROW_BYTES)
        return skip_large_rows(r, l);
    if (!find_seek_target(r->filter, l->disk_key, &l->seek_target))
        return next_on_disk(r, l);
    for (unsigned steps = 0; steps < STEPS_PER_SEEK && bytes < bytes_max; steps++) {
        enum status st = next_on_disk(r, l);

        if (!l->disk_topic.p || key_compare(l->disk_key, buffer_view(&l->seek_target)) >= 0)
            return st;
        bytes += l->disk_value.len;
    }
    l->short_tries = l->short_tries > 0 ? l->short_tries - 1 : SHORT_TRIES;
    return seek_on_disk(r, l, &l->seek_target);
}

static void next_newer(struct lists *l)
{
    l->newer_topic = VIEW_NONE;
    if (cursor_left(&l->newer) == 0)
        return;
    l->newer_topic = read_le_view(&l->newer, 2);
    l->newer_value = read_le_view(&l->newer, 4);
}

/* A point lookup uses the Bloom filters, whereas an iterator reads a block of every level. */
static enum status get_exact_row(const struct retained_reading *r, struct lists *l, struct view key)
{
    enum status st = r->_db->ops->get(r->_db, FAMILY_RETAINED, key, &l->exact_value);

    if (st != ST_OK)
        return st == ST_NOT_FOUND ? ST_OK : st;
    l->disk_key = key;
    l->disk_topic = key_name_of(key);
    l->disk_value = buffer_view(&l->exact_value);
    return ST_OK;
}

static enum status open_lists(const struct retained_reading *r, struct lists *l)
{
    struct view   at = buffer_view(&r->at);
    struct view   from;

    *l = (struct lists){ .range = range_of(r->filter), .newer = cursor_of(buffer_view(&r->_newer)) };
    l->gaps_version = key_gaps_version(r->_db);
    from = first_key(r, &l->range, &l->seek_target);
    do    /* the disk may have failed behind some of them */
        next_newer(l);
    while (l->newer_topic.p && at.len > 0 && !r->with_at && key_compare(l->newer_topic, at) <= 0);
    if (r->_hidden)
        return ST_OK;
    if (l->range.last < 0)
        return view_eq(key_name_of(from), r->filter) ? get_exact_row(r, l, from) : ST_OK;
    l->disk = r->_db->ops->iter_open(
        r->_db, FAMILY_RETAINED, from,
        state_prefix_end((struct view){ from.p, STATE_PREFIX_LEN + l->range.prefix.len }, &l->disk_end));
    return next_on_disk(r, l);
}

static void take(struct retained_reading *r, struct view value, size_t *bytes)
{
    struct retained_row row;

    *bytes += value.len;
    if (!retained_row_get(value, &row)) {
        log_limited(LOG_ERROR, NULL, "retained_row_damaged shard=%u topic=\"%.*s\"", r->_t,
                    VIEW_ARG(buffer_view(&r->at)));
        return;
    }
    if (row.message.flags & STORED_BLOB) /* the reader puts it together */
        *bytes += blob_ref_of(row.message.payload).size;
    r->take(r->arg, &row.message);
}

static void take_from_disk(struct retained_reading *r, const struct lists *l, size_t *bytes)
{
    struct buffer plain;
    enum status   st;

    if (!is_wanted(r, l->disk_topic)) {
        *bytes += l->disk_value.len / SKIPPED_BYTES_PER_BYTE;
        return;
    }
    buffer_init(&plain);
    st = state_db_unseal(r->_db, l->disk_key, l->disk_value, &plain);
    if (st == ST_OK)
        take(r, buffer_view(&plain), bytes);
    else
        log_limited(LOG_ERROR, NULL, "retained_row_unreadable shard=%u topic=\"%.*s\" reason=\"%s\"", r->_t,
                    VIEW_ARG(l->disk_topic), status_text(st));
    buffer_fini(&plain);
}

/* The next row of both; false: there is none, or what is newer is not known so far. */
static bool merge_one(struct retained_reading *r, struct lists *l, size_t *bytes, enum status *st)
{
    int         order = !l->disk_topic.p ? 1 : !l->newer_topic.p ? -1 : key_compare(l->disk_topic, l->newer_topic);
    struct view topic = order < 0 ? l->disk_topic : l->newer_topic;
    struct view until = buffer_view(&r->_until);

    if (!topic.p || (until.len > 0 && key_compare(topic, until) > 0)) {
        r->ended = until.len == 0;
        if (!r->ended)
            go_to(r, until);
        return false;
    }
    go_to(r, topic);
    if (order < 0)
        take_from_disk(r, l, bytes);
    else if (l->newer_value.len > 0)
        take(r, l->newer_value, bytes);
    if (order >= 0)
        next_newer(l);
    if (order <= 0)
        *st = skip_on_disk(r, l);
    return *st == ST_OK;
}

enum status retained_reading_go(struct retained_reading *r)
{
    struct lists l;
    size_t       bytes = 0;
    enum status  st = open_lists(r, &l);

    for (unsigned seen = 0; st == ST_OK && seen < r->rows && bytes < r->bytes; seen++) {
        if (!merge_one(r, &l, &bytes, &st))
            break;
    }
    if (l.disk)
        r->_db->ops->iter_close(l.disk);
    buffer_fini(&l.seek_target);
    buffer_fini(&l.disk_end);
    buffer_fini(&l.gap_key);
    buffer_fini(&l.exact_value);
    return st;
}

void retained_reading_fini(struct retained_reading *r)
{
    buffer_fini(&r->at);
    buffer_fini(&r->_newer);
    buffer_fini(&r->_until);
}
