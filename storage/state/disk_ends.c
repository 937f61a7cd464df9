/* disk_ends.c - asked once for each table, and kept up to date from then on. */
#include "storage/state/disk_ends.h"

#include "storage/state/row_map.h"
#include "storage/state/state_db.h"

static void ask(struct disk_end *end, struct state_db *db, enum state_table table, uint16_t shard)
{
    struct state_key prefix = key_table(table, shard);
    struct buffer    behind, key;
    unsigned         tries = 0;
    enum status      st;

    buffer_init(&behind);
    buffer_init(&key);
    do
        st = db->ops->last_key(db, state_family_of(table), state_key_view(&prefix),
                               state_prefix_end(state_key_view(&prefix), &behind), &key);
    while (state_db_wait(st, &tries));
    if (st == ST_OK)
        buffer_append_view(&end->last, view_skip(buffer_view(&key), STATE_PREFIX_LEN));
    else if (st != ST_NOT_FOUND)
        state_db_fatal("read the end of a table", st);
    end->known = true;
    buffer_fini(&behind);
    buffer_fini(&key);
}

bool disk_ends_before(struct disk_ends *e, struct state_db *db, struct view key)
{
    enum state_table table = key_table_of(key);
    struct disk_end *end = &e->tables[table];

    if (!end->known)
        ask(end, db, table, key_shard_of(key));
    return buffer_len(&end->last) == 0 || key_compare(view_skip(key, STATE_PREFIX_LEN), buffer_view(&end->last)) > 0;
}

void disk_ends_wrote(struct disk_ends *e, enum state_table table, struct view last)
{
    struct disk_end *end = &e->tables[table];

    if (!end->known || key_compare(last, buffer_view(&end->last)) <= 0)    /* not known: it will be asked for */
        return;
    buffer_clear(&end->last);
    buffer_append_view(&end->last, last);
}

void disk_ends_fini(struct disk_ends *e)
{
    for (unsigned i = 0; i < TABLES_END; i++)
        buffer_fini(&e->tables[i].last);
}
