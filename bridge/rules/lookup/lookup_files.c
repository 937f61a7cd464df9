/*
 * lookup_files.c - lookup tables that a file fills. A node replicates its file when that differs from the one it has read before, so
 * the latest change on any node counts, and the restart of a node with an older file changes nothing.
 */
#include <stdio.h>

#include "bridge/rules/lookup/lookup_store.h"
#include "broker/core/broker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/text_file.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"
#include "conf/settings/conf.h"

static json_t *stamps;    /* by table: of the file and settings that were dealt with last; thread: that of node_tick */

/* Equal hashes must mean equal rows (lookup_store.h). Release 0.3.0 has stored other rows for these files, which are read again. */
static uint64_t reader_version_for(struct view text)
{
    return memmem(text.p, text.len, "\n#", 2) != NULL;
}

static uint64_t hash_settings(const struct conf_lookup_table *c, uint64_t hash)
{
    hash = hash_bytes_seeded(c->key, strlen(c->key), hash);
    for (size_t i = 0; i < c->numbers.count; i++)
        hash = hash_bytes_seeded(c->numbers.items[i], strlen(c->numbers.items[i]), hash);
    return hash | 1;
}

struct lookup_table *lookup_read_file(const struct conf_lookup_table *c, uint64_t *hash, text_problem_fn *warn,
                                      void *warn_arg, char error[LOOKUP_ERROR_MAX])
{
    struct text_file     file;
    struct lookup_table *table = NULL;

    if (text_file_open(&file, c->file) == ST_OK) {
        *hash = hash_settings(c, hash_bytes_seeded(file.rest.p, file.rest.len, reader_version_for(file.rest)));
        table =
            lookup_read_csv(view_of(c->name), view_of(c->key), &c->numbers, nullptr, file.rest, warn, warn_arg, error);
    } else {
        (void)snprintf(error, LOOKUP_ERROR_MAX, "%.200s: %.150s", c->file, file.error);
    }
    text_file_close(&file);
    return table;
}

void lookup_log_warning(void *table, unsigned line, bool left_out UNUSED, const char *reason)
{
    log_limited(LOG_WARN, NULL, "lookup_file_warning table=%s line=%u reason=\"%s\"", (const char *)table, line,
                reason);
}

void lookup_files_load(const struct conf *conf)
{
    for (size_t i = 0; i < conf->rule_engine.lookup_tables_count; i++) {
        const struct conf_lookup_table *c = &conf->rule_engine.lookup_tables[i];
        struct lookup_summary           unused;
        struct lookup_table            *table;
        uint64_t                        hash;
        char                            error[LOOKUP_ERROR_MAX];    /* the next tick reports it */

        if (c->file[0] && !lookup_describe(view_of(c->name), &unused) &&
            (table = lookup_read_file(c, &hash, NULL, NULL, error)))
            lookup_install(table);
    }
}

static enum status replicate_table(struct broker *b, const struct conf_lookup_table *c,
                                   const struct lookup_table *table, uint64_t hash)
{
    struct view   value = { (const char *)&hash, sizeof(hash) };
    struct buffer key = { 0 }, before = { 0 };
    enum status   st = ST_OK;

    buffer_printf(&key, "%s%cf%s", c->name, 0, b->node_name);
    if (!tables_get(b->state->tables, TABLES_LOOKUPS, buffer_view(&key), &before) ||
        !view_eq(buffer_view(&before), value)) {
        st = lookup_store_replace(b, view_of(c->name), view_of(c->key), table, VIEW_NONE, hash);
        st = st == ST_OK ? tables_put_wait(b->state->tables, TABLES_LOOKUPS, buffer_view(&key), value) : st;
    }
    buffer_fini(&key);
    buffer_fini(&before);
    return st;
}

void lookup_set_alarm(const char *table, const char *error)
{
    char name[300], message[800];

    (void)snprintf(name, sizeof(name), "lookup_table_invalid/%s", table);
    if (!error) {
        (void)alarm_deactivate(name);
        return;
    }
    log_warn(NULL, "lookup_table_invalid table=%s reason=\"%s\"", table, error);
    (void)snprintf(message, sizeof(message), "the source of lookup table %s cannot be used: %s", table, error);
    alarm_update(name, json_pack("{s:s}", "table", table), message);
}

/* False: it has to be tried again. */
static bool follow_file(struct broker *b, const struct conf_lookup_table *c)
{
    char                 error[LOOKUP_ERROR_MAX];
    uint64_t             hash = 0;
    struct lookup_table *table = lookup_read_file(c, &hash, lookup_log_warning, (void *)(uintptr_t)c->name, error);
    enum status          st;

    lookup_set_alarm(c->name, table ? NULL : error);
    if (!table)
        return true;
    st = replicate_table(b, c, table, hash);
    lookup_table_free(table);
    return st == ST_OK;
}

/* Without a leader, a write would hold up the thread's other work. */
static bool can_write(const struct broker *b)
{
    return !b->state->membership || cluster_unserved_ms(b->state->cluster) < 5000;
}

void lookup_files_tick(struct broker *b)
{
    struct conf *conf = broker_conf(b);
    json_t      *now = json_object(), *unused;
    const char  *name;

    for (size_t i = 0; i < conf->rule_engine.lookup_tables_count; i++) {
        const struct conf_lookup_table *c = &conf->rule_engine.lookup_tables[i];
        json_int_t                      before = json_integer_value(json_object_get(stamps, c->name)), stamp;

        if (!c->file[0])
            continue;
        stamp = (json_int_t)(hash_settings(c, text_file_stamp(c->file, 0)) & INT64_MAX);
        (void)json_object_set_new(now, c->name,
                                  json_integer(stamp == before || (can_write(b) && follow_file(b, c)) ? stamp : 0));
    }
    json_object_foreach(stamps, name, unused) {
        if (!json_object_get(now, name))
            lookup_set_alarm(name, NULL);
    }
    json_decref(stamps);
    stamps = now;
    conf_unref(conf);
}

void lookup_files_end(void)
{
    json_decref(stamps);
    stamps = NULL;
    lookup_remove_all();
}
