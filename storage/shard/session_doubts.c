/* session_doubts.c - see session_doubts.h. */
#include "storage/shard/session_doubts.h"

#include <stdlib.h>

#include "broker/lib/base/file.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/client/client_tables.h"
#include "storage/shard/placement.h"
#include "storage/shard/shard_state.h"

/* has_hole1 since8 key8 ... */
#define DOUBTS_FILE "doubts"

enum { LENGTH_BYTES = 4, FILE_MAX_BYTES = 256 * MIB };

struct named_session {
    struct table_item item;
    uint64_t          key; /* a sid, a connection_key(), or the stable_hash() of a client ID */
};

static uint64_t connection_key(uint64_t sid, uint32_t epoch)
{
    return ~(sid ^ (uint64_t)epoch << 32);
}

static bool has_key(const struct table_item *item, const void *key)
{
    return CONTAINER_OF(item, const struct named_session, item)->key == *(const uint64_t *)key;
}

static bool is_named(const struct session_doubts *d, uint64_t key)
{
    return table_find(&d->_named, (uint32_t)key, has_key, &key) != NULL;
}

/* False: it was there. */
static bool add_key(struct session_doubts *d, uint64_t key)
{
    struct named_session *named;

    if (is_named(d, key))
        return false;
    named = mem_zalloc(sizeof(*named));
    named->key = key;
    table_add(&d->_named, &named->item, (uint32_t)key);
    return true;
}

void session_doubts_add_hole(struct session_doubts *d, uint64_t from_ms)
{
    d->since_ms = d->has_hole ? min_u64(d->since_ms, from_ms) : from_ms;
    d->has_hole = true;
}

void session_doubts_add_sid(struct session_doubts *d, uint64_t sid)
{
    (void)add_key(d, sid);
}

void session_doubts_report(struct session_doubts *d, struct view client_id)
{
    if (add_key(d, stable_hash(client_id)))
        log_warn(NULL, "session_lost_to_damage clientid=\"%.*s\"", VIEW_ARG(client_id));
}

void session_doubts_add_commands(struct session_doubts *d, struct view commands)
{
    /* These begin like a PROG. */
    static const uint8_t of_session[] = { CMD_DETACH, CMD_SUBC, CMD_UNSUB, CMD_WPUT, CMD_WREL, CMD_EXPIRE };

    for (struct cursor c = cursor_of(commands); cursor_left(&c) > 0 && !cursor_failed(&c);) {
        struct cursor      body = cursor_of(read_le_view(&c, LENGTH_BYTES));
        uint8_t            kind = read_u8(&body);
        struct session_ref s;

        if (kind == CMD_SWEEP && sweep_get(&body, &s.sid))
            session_doubts_add_sid(d, s.sid);
        else if (kind == CMD_PROG && prog_get(&body, &s)) /* a limit moves the cursors of offline sessions too */
            (void)add_key(d, connection_key(s.sid, s.epoch));
        else if (memchr(of_session, kind, sizeof(of_session)) && prog_get(&body, &s))
            session_doubts_report(d, s.client_id);
    }
}

bool session_doubts_include(const struct session_doubts *d, struct view client_id, const struct session_row *row)
{
    bool was_online = !session_row_is_away(row) || (d->has_hole && row->detached_ms >= d->since_ms);
    bool has_reconnected = is_named(d, connection_key(row->sid, row->epoch + 1));

    return was_online || has_reconnected || is_named(d, row->sid) || is_named(d, stable_hash(client_id));
}

bool shard_serves_subscription(struct shard *s, uint64_t fid, uint16_t client_shard, uint8_t wants)
{
    struct filter     *f = filters_find(&s->filters, fid);
    const struct want *w = f ? filter_find_want(f, client_shard) : NULL;

    return w && !(wants & WANTS_QOS12 & ~w->wants) && !(w->wants & WANTS_LEFT);
}

bool shard_has_given_sid(struct shard *s, uint64_t sid)
{
    return sid < sessions_peek_sid(s->client);
}

enum status session_doubts_save(const struct session_doubts *d, const char *store)
{
    struct buffer content = { 0 };
    enum status   st;

    put_le(&content, d->has_hole, 1);
    put_le(&content, d->since_ms, 8);
    for (size_t i = 0; i < d->_named.bucket_count; i++) {
        for (const struct table_item *item = d->_named.buckets[i]; item; item = item->next)
            put_le(&content, CONTAINER_OF(item, const struct named_session, item)->key, 8);
    }
    st = file_replace(file_join(store, DOUBTS_FILE).text, buffer_view(&content), 0600);
    buffer_fini(&content);
    return st;
}

enum status session_doubts_load(struct session_doubts *d, const char *store)
{
    struct buffer content = { 0 };
    enum status   st = file_read(file_join(store, DOUBTS_FILE).text, FILE_MAX_BYTES, &content);

    if (st == ST_OK) {
        struct cursor c = cursor_of(buffer_view(&content));
        bool          has_hole = read_u8(&c) != 0;
        uint64_t      since_ms = read_le(&c, 8);

        if (has_hole)
            session_doubts_add_hole(d, since_ms);
        while (cursor_left(&c) >= 8)
            (void)add_key(d, read_le(&c, 8));
    }
    buffer_fini(&content);
    return st;
}

void session_doubts_remove(const char *store)
{
    if (file_remove_tree(file_join(store, DOUBTS_FILE).text) == ST_OK)
        (void)!file_sync_folder(store);
}

static void free_named(struct table_item *item)
{
    free(CONTAINER_OF(item, struct named_session, item));
}

void session_doubts_fini(struct session_doubts *d)
{
    table_drain(&d->_named, free_named);
}
