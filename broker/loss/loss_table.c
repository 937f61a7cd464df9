/* loss_table.c - see loss_table.h. It also has the lookups of absent_losses.h. */
#include "broker/loss/loss_table.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/name_map.h"
#include "broker/loss/loss_alarm.h"
#include "broker/loss/loss_journal.h"
#include "broker/loss/message_loss.h"
#include "broker/store/node_state.h"
#include "cluster/membership/membership.h"
#include "cluster/tables/tables.h"
#include "storage/shard/placement.h"

#define ABSENT_PREFIX "absent_loss\0"
#define ALARM_PREFIX "loss_alarm\0"

enum { HASH_CHARS = 16, NAME_BYTES = 512, GROUP_RETURN_TICKS = 4, TAKEOVER_TICKS = MEMBER_GONE_MS / 1000 };

/* A loss of an absent receiver. After the return, the row stays until its deletion is written. */
struct row {
    struct table_item item;  /* in `rows`; all rows of a receiver have its hash */
    struct node       age;   /* in `absent` until the return */
    struct node       watch; /* in `watched` */
    struct node       write; /* in `unsaved` or `writing`: memory is newer than the table */
    struct loss       loss;
    unsigned          member_ticks; /* of a group: in a row that have found a connected member */
    char              name[];       /* the key, without its prefix */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct table    rows GUARDED_BY(lock);
static struct list     absent GUARDED_BY(lock) = LIST_INIT(absent);   /* the oldest first */
static struct list     watched GUARDED_BY(lock) = LIST_INIT(watched); /* groups, and clients with a new loss */
static struct list     unsaved GUARDED_BY(lock) = LIST_INIT(unsaved);
static struct list     writing GUARDED_BY(lock) = LIST_INIT(writing);
static atomic_size_t   receiver_count; /* it changes under the lock */
static atomic_bool     is_writing;
static const char     *own_name;

/* ---- the rows of absent receivers; a struct row is used only with the lock held ---- */

static uint64_t hash_of(struct view receiver, struct view filter)
{
    return hash_mix(stable_hash(receiver), stable_hash(filter) | 1);
}

/* A NULL name matches each row whose receiver is absent. */
static bool is_sought(const struct table_item *item, const void *name)
{
    const struct row *row = CONTAINER_OF(item, struct row, item);

    return name ? strcmp(row->name, name) == 0 : node_linked(&row->age);
}

static struct row *find_row(uint64_t hash, const char *name)
{
    struct table_item *item = table_find(&rows, hash, is_sought, name);

    return item ? CONTAINER_OF(item, struct row, item) : NULL;
}

/* Finds or adds the row. Its receiver is absent afterwards. */
static struct row *put_row(uint64_t hash, const char *name)
{
    struct row *row = find_row(hash, name);

    if (!row) {
        row = mem_zalloc(sizeof(*row) + strlen(name) + 1);
        memcpy(row->name, name, strlen(name) + 1);
        node_init(&row->age);
        node_init(&row->watch);
        node_init(&row->write);
        table_add(&rows, &row->item, hash);
    }
    if (!find_row(hash, NULL))
        receiver_count++;
    if (!node_linked(&row->age))
        list_push_back(&absent, &row->age);
    if (!node_linked(&row->watch))
        list_push_back(&watched, &row->watch);
    return row;
}

static void empty_row(struct row *row)
{
    assert(node_linked(&row->age));
    list_remove(&row->age);
    list_remove(&row->watch);
    row->loss.count = row->member_ticks = 0;
    if (!find_row(row->item.hash, NULL))
        receiver_count--;
}

static void free_if_unused(struct row *row)
{
    if (node_linked(&row->age) || node_linked(&row->write))
        return;
    table_remove(&rows, &row->item);
    free(row);
}

static void mark_unsaved(struct row *row)
{
    list_remove(&row->write);
    list_push_back(&unsaved, &row->write);
}

/* Deletes one row of the receiver. False: it has none. */
static bool take_loss(uint64_t hash, struct loss *out)
{
    struct row *row = find_row(hash, NULL);

    if (!row)
        return false;
    *out = row->loss;
    empty_row(row);
    mark_unsaved(row);
    return true;
}

void loss_table_remember(const struct absent_loss *loss)
{
    uint64_t    hash = hash_of(loss->receiver, loss->filter);
    char        name[NAME_BYTES];
    struct row *row;
    struct loss forgotten;

    if (!own_name)
        return;
    (void)snprintf(name, sizeof(name), "%016llx%s/%s", (unsigned long long)hash, loss->reason, own_name);
    (void)pthread_mutex_lock(&lock);
    row = put_row(hash, name);
    row->loss = loss_of(loss->receiver, loss->reason, row->loss.count + loss->count);
    mark_unsaved(row);
    if (receiver_count > ABSENT_RECEIVERS_MAX) {
        uint64_t oldest = NODE_OWNER(list_first(&absent), struct row, age)->item.hash;

        while (take_loss(oldest, &forgotten)) {}
    }
    (void)pthread_mutex_unlock(&lock);
}

static void on_row(UNUSED void *arg, struct view key, const struct view *value)
{
    char        name[NAME_BYTES], digits[HASH_CHARS + 1];
    json_t     *stored;
    struct row *row;
    uint64_t    hash;

    if (!view_starts_with(key, VIEW(ABSENT_PREFIX)) || key.len <= VIEW(ABSENT_PREFIX).len + HASH_CHARS)
        return;
    (void)snprintf(name, sizeof(name), "%.*s", VIEW_ARG(view_skip(key, VIEW(ABSENT_PREFIX).len)));
    (void)snprintf(digits, sizeof(digits), "%.*s", HASH_CHARS, name);
    hash = strtoull(digits, NULL, 16);
    stored = value ? json_loadb(value->p, value->len, 0, NULL) : NULL;
    (void)pthread_mutex_lock(&lock);
    row = find_row(hash, name);
    if (stored && (!row || !node_linked(&row->write))) {
        put_row(hash, name)->loss = loss_from_json(stored);
    } else if (row && !node_linked(&row->write)) {
        empty_row(row);
        free_if_unused(row);
    }
    (void)pthread_mutex_unlock(&lock);
    json_decref(stored);
}

/* ---- returns ---- */

bool absent_losses_exist(void)
{
    return receiver_count > 0;
}

/* With the lock held. It gives that up for each report, which may wait for the disk. */
static void end_absence(uint64_t hash)
{
    struct loss loss;

    while (take_loss(hash, &loss)) {
        (void)pthread_mutex_unlock(&lock);
        message_loss_announce(view_of(loss.receiver), loss.reason, loss.count);
        (void)pthread_mutex_lock(&lock);
    }
}

void absent_losses_note_return(struct view receiver, struct view filter)
{
    if (!absent_losses_exist())
        return;
    (void)pthread_mutex_lock(&lock);
    end_absence(hash_of(receiver, filter));
    (void)pthread_mutex_unlock(&lock);
}

/* Takes the first of `due`, and gives the lock up meanwhile. A group waits for some ticks: a subscription on another node ends its
 * absence there, and that takes a tick or two to be known here. */
static void check_presence(struct list *due, const struct presence_checks *checks, void *arg)
{
    struct row *row = NODE_OWNER(list_pop_front(due), struct row, watch);
    struct loss loss = row->loss;
    struct view receiver = view_of(loss.receiver);
    uint64_t    hash = row->item.hash;
    bool        is_group = view_starts_with(receiver, VIEW("$share/")), has_member, has_returned;
    char        name[NAME_BYTES];

    (void)snprintf(name, sizeof(name), "%s", row->name);
    if (is_group)
        list_push_back(&watched, &row->watch);
    (void)pthread_mutex_unlock(&lock);
    has_member = is_group && checks->has_connected_member(arg, receiver);
    has_returned = !is_group && hash == hash_of(receiver, VIEW_NONE) &&
                   checks->has_client_returned(arg, receiver, strcmp(loss.reason, "session_expired") == 0);
    (void)pthread_mutex_lock(&lock);
    row = find_row(hash, name);
    if (row) {
        row->member_ticks = has_member ? row->member_ticks + 1 : 0;
        has_returned |= row->member_ticks >= GROUP_RETURN_TICKS;
    }
    if (has_returned)
        end_absence(hash);
}

void absent_losses_find_returns(const struct presence_checks *checks, void *arg)
{
    struct list due = LIST_INIT(due);

    (void)pthread_mutex_lock(&lock);
    list_splice_back(&due, &watched);
    while (!list_empty(&due))
        check_presence(&due, checks, arg);
    (void)pthread_mutex_unlock(&lock);
}

/* ---- writing ---- */

/* Takes over the value; NULL deletes the row. The request is made for its first row. */
static void write_row(struct tables_request **r, struct view prefix, const char *name, json_t *value)
{
    char         *text = json_dumps(value, JSON_COMPACT);
    struct buffer key = { 0 };

    buffer_append_view(&key, prefix);
    buffer_append_view(&key, view_of(name));
    if (!*r)
        *r = tables_request_new();
    if (text)
        tables_request_put(*r, TABLES_FEATURES, TABLES_ALWAYS, buffer_view(&key), view_of(text));
    else
        tables_request_delete(*r, TABLES_FEATURES, TABLES_ALWAYS, buffer_view(&key));
    buffer_fini(&key);
    free(text);
    json_decref(value);
}

static void write_unsaved(struct tables_request **r)
{
    (void)pthread_mutex_lock(&lock);
    while (!list_empty(&unsaved) && (!*r || tables_request_has_room(*r, KIB, KIB))) {
        struct row *row = NODE_OWNER(list_pop_front(&unsaved), struct row, write);

        write_row(r, VIEW(ABSENT_PREFIX), row->name, node_linked(&row->age) ? loss_to_json(&row->loss) : NULL);
        list_push_back(&writing, &row->write);
    }
    (void)pthread_mutex_unlock(&lock);
}

static void on_written(UNUSED void *arg, enum status st, UNUSED void *owner)
{
    (void)pthread_mutex_lock(&lock);
    if (st != ST_OK)
        list_splice_back(&unsaved, &writing);
    while (!list_empty(&writing))
        free_if_unused(NODE_OWNER(list_pop_front(&writing), struct row, write));
    (void)pthread_mutex_unlock(&lock);
    atomic_store(&is_writing, false);
}

bool loss_table_is_behind(void)
{
    bool is_behind;

    (void)pthread_mutex_lock(&lock);
    is_behind = !list_empty(&unsaved) || !list_empty(&writing);
    (void)pthread_mutex_unlock(&lock);
    return is_behind;
}

/* ---- the rows of alarms; only the start and the tick use them ---- */

static struct {
    struct name_map taken_over; /* the version of each node, so that a failed write adds nothing twice */
    struct name_map down_ticks; /* of each node with a row: in a row that have found it down, while this node led */
} takeovers[LOSS_KINDS];

struct alarm_rows {
    struct node_state      *state;
    enum loss_kind          kind;
    struct buffer           prefix;
    struct tables_request **request;
};

/* The caller frees the prefix. */
static struct alarm_rows alarm_rows_of(struct node_state *n, enum loss_kind kind, struct tables_request **r)
{
    struct alarm_rows a = { .state = n, .kind = kind, .request = r };

    buffer_append_view(&a.prefix, VIEW(ALARM_PREFIX));
    buffer_printf(&a.prefix, "%s/", loss_alarm_name(kind));
    return a;
}

static bool read_list(const struct alarm_rows *a, const char *node, struct loss_list *out)
{
    struct buffer key = { 0 }, value = { 0 };
    bool          exists;
    json_t       *details;

    buffer_append_view(&key, buffer_view(&a->prefix));
    buffer_append_view(&key, view_of(node));
    exists = tables_get(a->state->tables, TABLES_FEATURES, buffer_view(&key), &value);
    details = exists ? json_loadb(buffer_view(&value).p, buffer_len(&value), 0, NULL) : NULL;
    *out = loss_list_from_json(details);
    json_decref(details);
    buffer_fini(&value);
    buffer_fini(&key);
    return exists;
}

static bool add_node(void *nodes, struct view key, UNUSED struct view value)
{
    (void)name_map_put(nodes, view_skip(key, view_find(key, '/') + 1));
    return true;
}

static void remove_running(void *nodes, const struct member_node *node)
{
    if (node->up || node->is_self)
        name_map_remove(nodes, name_map_find(nodes, view_of(node->name)));
}

static void take_over_list(const struct alarm_rows *a, const char *node, const struct loss_list *list)
{
    struct name_entry *taken = name_map_put(&takeovers[a->kind].taken_over, view_of(node));
    struct loss_list   mark = { .version_ms = list->version_ms };

    if (taken->value != list->version_ms) {
        loss_alarm_take_over(a->kind, list);
        loss_journal_save(0, true); /* before the mark lets that node forget them */
    }
    taken->value = list->version_ms;
    write_row(a->request, buffer_view(&a->prefix), node, loss_list_to_json(&mark, a->kind));
}

static void take_over_orphans(const struct alarm_rows *a)
{
    struct name_map *ticks = &takeovers[a->kind].down_ticks;
    struct name_map  down = { 0 };

    if (tables_are_led_here(a->state->tables))
        tables_each(a->state->tables, TABLES_FEATURES, buffer_view(&a->prefix), NULL, add_node, &down);
    name_map_remove(&down, name_map_find(&down, view_of(own_name)));
    membership_each(a->state->membership, remove_running, &down);
    NAME_MAP_FOREACH(node, ticks) {
        if (!name_map_find(&down, view_of(node->name)))
            name_map_remove(ticks, node);
    }
    NAME_MAP_FOREACH(node, &down) {
        bool             is_gone = ++name_map_put(ticks, view_of(node->name))->value > TAKEOVER_TICKS;
        struct loss_list list;

        if (is_gone && read_list(a, node->name, &list) && list.count > 0)
            take_over_list(a, node->name, &list);
    }
    name_map_clear(&down);
}

/* The row is the newer one if the volume is new, or if the last process has not saved its last changes. A mark stands for all
 * versions up to its own. */
static void follow_own_row(enum loss_kind kind, const struct loss_list *row)
{
    uint64_t shown_ms = loss_alarm_list(kind)->version_ms;

    if (row->version_ms > shown_ms || (row->count == 0 && row->version_ms == shown_ms))
        loss_alarm_replace(kind, row);
}

static void compare_alarm(struct node_state *n, enum loss_kind kind, struct tables_request **r)
{
    struct alarm_rows       a = alarm_rows_of(n, kind, r);
    const struct loss_list *shown;
    struct loss_list        row;
    bool                    has_row = read_list(&a, own_name, &row);

    if (has_row)
        follow_own_row(kind, &row);
    take_over_orphans(&a);
    shown = loss_alarm_list(kind);
    if (shown->count > 0 && (row.count == 0 || row.version_ms != shown->version_ms))
        write_row(r, buffer_view(&a.prefix), own_name, loss_list_to_json(shown, kind));
    else if (shown->count == 0 && has_row)
        write_row(r, buffer_view(&a.prefix), own_name, NULL);
    buffer_fini(&a.prefix);
}

/* ---- life ---- */

void loss_table_tick(struct node_state *n, struct mailbox *reply_to)
{
    struct tables_request *r = NULL;

    if (atomic_load(&is_writing))
        return;
    for (enum loss_kind kind = 0; n->membership && kind < LOSS_KINDS; kind++)
        compare_alarm(n, kind, &r);
    write_unsaved(&r);
    if (!r)
        return;
    atomic_store(&is_writing, true);
    tables_commit(n->tables, r, reply_to, on_written, NULL);
}

void loss_table_start(const char *node_name)
{
    own_name = node_name;
}

/* A stop before the first tick would give the journal's list a version above the row's. What begins or ends an alarm waits for that
 * tick, when it can be published. */
void loss_table_attach(struct node_state *n)
{
    tables_watch(n->tables, TABLES_FEATURES, on_row, NULL);
    for (enum loss_kind kind = 0; n->membership && kind < LOSS_KINDS; kind++) {
        struct alarm_rows a = alarm_rows_of(n, kind, NULL);
        struct loss_list  row;

        if (read_list(&a, own_name, &row) && row.count > 0 && loss_alarm_list(kind)->count > 0)
            follow_own_row(kind, &row);
        buffer_fini(&a.prefix);
    }
}
