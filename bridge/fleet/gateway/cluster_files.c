/* cluster_files.c - see cluster_files.h. */
#include "bridge/fleet/gateway/cluster_files.h"

#include <signal.h>
#include <unistd.h>

#include "bridge/fleet/fleet.h"
#include "broker/core/broker.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"
#include "conf/settings/features/managed.h"

#define ROW_PREFIX "enrolment\0"

/* The link comes last, because it needs the others. */
static const char *const names[] = { FLEET_AUTHORITIES_FILE, FLEET_IDENTITY_FILE, FLEET_NEXT_FILE, CONF_LINK_FILE };

static struct {
    _Atomic(struct tables *) tables; /* NULL: this broker is alone */
    pthread_mutex_t          lock;   /* of the files, while the rows are copied to them */
    atomic_bool              has_new_rows, has_new_link;
} shared = { .lock = PTHREAD_MUTEX_INITIALIZER };

static struct view row_key(struct fleet_label *key, const char *name)
{
    return (struct view){ key->text, (size_t)snprintf(key->text, sizeof(key->text), "%s%c%s", ROW_PREFIX, '\0', name) };
}

static bool read_row(const char *name, struct buffer *content)
{
    return tables_get(shared.tables, TABLES_FEATURES, row_key(&(struct fleet_label){ "" }, name), content);
}

static void add_row(struct tables_request *r, const char *name, struct view content)
{
    struct fleet_label key;

    if (content.len > 0)
        tables_request_put(r, TABLES_FEATURES, TABLES_ALWAYS, row_key(&key, name), content);
    else
        tables_request_delete(r, TABLES_FEATURES, TABLES_ALWAYS, row_key(&key, name));
}

static bool rows_decide(const char *data_dir)
{
    struct buffer identity = { 0 };
    bool          has_rows = shared.tables && read_row(FLEET_IDENTITY_FILE, &identity);

    buffer_fini(&identity);
    return has_rows && !fleet_has_file(data_dir, FLEET_JOINED_FILE);
}

static bool store_file(const char *data_dir, const char *name, struct view content)
{
    if (content.len > 0)
        return fleet_write_file(data_dir, name, content);
    fleet_remove_file(data_dir, name);
    return true;
}

static bool copy_rows_to_files(const char *data_dir)
{
    bool is_copied = true;

    (void)pthread_mutex_lock(&shared.lock);
    for (size_t i = 0; is_copied && i < ARRAY_LEN(names); i++) {
        struct buffer content = { 0 };

        if (!read_row(names[i], &content) || !fleet_file_equals(data_dir, names[i], buffer_view(&content))) {
            is_copied = store_file(data_dir, names[i], buffer_view(&content));
            if (is_copied && strcmp(names[i], CONF_LINK_FILE) == 0)
                shared.has_new_link = true;
        }
        buffer_fini(&content);
    }
    (void)pthread_mutex_unlock(&shared.lock);
    return is_copied;
}

/* Of several gateways that were enrolled before they formed the cluster, the last one's files win. */
static void copy_files_to_rows(const char *data_dir)
{
    struct tables_request *r = tables_request_new();
    bool                   is_read = true;

    for (size_t i = 0; i < ARRAY_LEN(names); i++) {
        struct buffer content = { 0 };

        is_read &= fleet_read_file(data_dir, names[i], &content) || !fleet_has_file(data_dir, names[i]);
        add_row(r, names[i], buffer_view(&content));
        buffer_fini(&content);
    }
    if (!is_read) {
        tables_request_free(r);
    } else if (tables_commit_wait(shared.tables, r) == ST_OK) {
        fleet_remove_file(data_dir, FLEET_JOINED_FILE);
        shared.has_new_link = true; /* the reload of `join` may have failed */
    }
}

bool fleet_store_on_all_nodes(const char *data_dir, const char *name, struct view content)
{
    struct tables_request *r;

    if (!rows_decide(data_dir))
        return store_file(data_dir, name, content);
    r = tables_request_new();
    add_row(r, name, content);
    return tables_commit_wait(shared.tables, r) == ST_OK && copy_rows_to_files(data_dir);
}

static void on_row(UNUSED void *arg, struct view key, UNUSED const struct view *value)
{
    if (view_starts_with(key, VIEW(ROW_PREFIX)) && !atomic_exchange(&shared.has_new_rows, true))
        (void)kill(getpid(), SIGUSR1);
}

bool fleet_follow_cluster(const struct broker *b)
{
    if (!b->state || !b->state->membership)
        return false;
    if (!atomic_exchange(&shared.tables, b->state->tables))
        tables_watch(b->state->tables, TABLES_FEATURES, on_row, NULL);
    if (!rows_decide(b->data_dir) && fleet_has_file(b->data_dir, FLEET_IDENTITY_FILE))
        copy_files_to_rows(b->data_dir);
    if (rows_decide(b->data_dir) && atomic_exchange(&shared.has_new_rows, false) && !copy_rows_to_files(b->data_dir))
        shared.has_new_rows = true;
    return atomic_exchange(&shared.has_new_link, false);
}
