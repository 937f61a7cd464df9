/* archive_write.c - the export of archive.h. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "auth/authn/psk.h"
#include "bridge/federation/status/federation_status.h"
#include "bridge/files/catalog.h"
#include "broker/admin/access/api_key_file.h"
#include "broker/admin/api/api.h"
#include "broker/admin/archive/archive.h"
#include "broker/admin/archive/archive_collections.h"
#include "broker/admin/archive/archive_federation.h"
#include "broker/admin/archive/archive_queues.h"
#include "broker/admin/archive/drop_count.h"
#include "broker/admin/archive/shared_payloads.h"
#include "broker/admin/queries/ask.h"
#include "broker/admin/routing/base64_json.h"
#include "broker/admin/settings/settings.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/backup/node_backup.h"
#include "broker/core/broker.h"
#include "broker/core/delayed/delayed_list.h"
#include "broker/core/delayed/delayed_sender.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/feed/log_channel.h"
#include "broker/core/durable/session/session_copy.h"
#include "broker/core/session/registry.h"
#include "broker/core/worker.h"
#include "broker/feature/banned.h"
#include "broker/feature/retainer/retainer.h"
#include "broker/inspect/share.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/shutdown.h"
#include "broker/lib/base/version.h"
#include "broker/lib/mqtt/property.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/consensus/cluster.h"
#include "cluster/tables/tables.h"
#include "conf/settings/changes/stored_files.h"
#include "conf/settings/cluster_file.h"

enum { IDS_AT_ONCE = 64 };    /* sessions copied by a worker in one go */
constexpr unsigned SHARED_PAYLOADS_FORMAT = 8;

struct writer {
    struct broker         *broker;
    FILE                  *file;
    struct archive_counts *counts;
    json_t                *group_names;      /* an object: the shared groups that were met */
    struct session_copy   *groups;           /* ... and their backlogs, written after the sessions */
    const char            *path;
    FILE                  *wills;            /* lines, likewise; NULL: none yet */
    json_t                *will_owners;      /* an object: their client IDs */
    FILE                  *delayed;          /* the same */
    struct archive_selection selection;
    struct disk_reserve   *account;          /* NULL: the file is on another volume than the store */
    struct payload_writer  payloads;
    bool                   shares_payloads;
    off_t                  unchecked_from;
    bool                   lacks_room;
    bool                   failed;
    bool                   is_incomplete;    /* a shard could not be read: nobody has it at the moment */
    bool                   is_cut;           /* the node stops */
};

static bool goes_on(struct writer *w)
{
    w->is_cut |= shutdown_is_asked();
    return !w->failed && !w->is_incomplete && !w->is_cut;
}

/* The first MiB is not checked, so that settings can be exported from a full node. */
static void check_room(struct writer *w, FILE *file, off_t *unchecked_from)
{
    off_t at = w->account ? ftello(file) : 0;

    if (at - *unchecked_from < MIB)
        return;
    *unchecked_from = at;
    w->lacks_room |= !disk_reserve_await_room(w->account, MIB);
    w->failed |= w->lacks_room;
}

/* Takes the line over. */
static void put_line(struct writer *w, json_t *line)
{
    if (w->shares_payloads)
        shared_payloads_pack(&w->payloads, line);
    check_room(w, w->file, &w->unchecked_from);
    w->failed |= w->lacks_room || !line || json_dumpf(line, w->file, JSON_COMPACT) != 0 || fputc('\n', w->file) == EOF;
    json_decref(line);
}

static bool is_selected(const json_t *names, const char *name)
{
    for (size_t i = 0; name && i < json_array_size(names); i++)
        if (strcmp(json_string_value(json_array_get(names, i)), name) == 0)
            return true;
    return !names;
}

/* NULL: the row belongs to none. */
static const char *table_set_of(enum tables_id table, struct view key)
{
    switch (table) {
    case TABLES_BANNED: return "banned";
    case TABLES_AUTH_USERS: return view_starts_with(key, VIEW(PSK_IMPORTED_STORE)) ? "psk" : "builtin_authn";
    case TABLES_AUTH_RULES: return "builtin_authz";
    case TABLES_API_KEYS: return "api_keys";
    case TABLES_FEATURES: return view_starts_with(key, VIEW(API_KEY_TOMBSTONE)) || view_starts_with(key, VIEW(API_KEY_REVOKED)) ? "api_keys" : NULL;
    case TABLES_SIGNON:
    case TABLES_DASHBOARD_USERS: return "dashboard_users";
    default: return NULL;
    }
}

/* ---- rows ---- */

struct row_list {
    json_t     *rows;
    enum tables_id table;
    struct buffer last;
    const json_t *table_sets;
    size_t        seen, bytes;
};

static bool add_row(void *arg, struct view key, struct view value)
{
    struct row_list *l = arg;
    struct buffer    ban = { 0 };

    if (l->table == TABLES_BANNED)
        value = banned_row_shift(value, store_clock_offset_ms() / 1000, &ban);
    if (archive_has_row(l->table, key) && is_selected(l->table_sets, table_set_of(l->table, key)))
        (void)json_array_append_new(l->rows, json_pack("{s:{s:i, s:o, s:o}}", "row", "table", (int)l->table, "key", base64_json(key),
                                                   "value", base64_json(value)));
    buffer_fini(&ban);
    buffer_clear(&l->last);
    buffer_append_view(&l->last, key);
    l->bytes += key.len + value.len;
    return ++l->seen < 1000 && l->bytes < MIB;    /* a lock is held */
}

static void write_table(struct writer *w, enum tables_id table)
{
    struct row_list l = { .table = table, .table_sets = w->selection.table_sets };
    size_t          count;

    buffer_init(&l.last);
    do {
        struct view after = buffer_view(&l.last);
        size_t      i;
        json_t     *row;

        l.rows = json_array();
        l.seen = l.bytes = 0;
        tables_each(w->broker->state->tables, table, VIEW(""), after.len ? &after : NULL, add_row, &l);
        count = json_array_size(l.rows);
        json_array_foreach(l.rows, i, row)
            put_line(w, json_incref(row));
        json_decref(l.rows);
        w->counts->rows += count;
    } while (l.seen > 0 && goes_on(w));
    buffer_fini(&l.last);
}

static void write_tables(struct writer *w)
{
#define TABLE(name, number, key, value) \
    if (archive_has_table(number)) \
        write_table(w, TABLES_##name);
#include "cluster/tables/tables.def"
#undef TABLE
}

static void write_selected_settings(struct writer *w)
{
    char         *path = settings_file(w->broker);
    struct buffer text = {}, stored = {}, packed = {};

    for (size_t i = 0; i < json_array_size(w->selection.root_keys); i++) {
        struct view   root = view_of(json_string_value(json_array_get(w->selection.root_keys, i)));
        struct buffer value;

        buffer_init(&value);
        if (conf_cluster_file_get(path, &root, 1, &value))
            buffer_printf(&text, "%.*s = %.*s\n", VIEW_ARG(root), VIEW_ARG(buffer_view(&value)));
        buffer_fini(&value);
    }
    w->failed |=
        shared_settings_text(w->broker, &stored) != ST_OK ||
        stored_files_pack(stored_files_folder(path).text, buffer_view(&text), buffer_view(&stored), &packed) != ST_OK;
    if (buffer_len(&text) > 0)
        put_line(w, json_pack("{s:o, s:b}", "settings", json_text(buffer_view(&packed)), "merge", 1));
    buffer_fini(&packed);
    buffer_fini(&stored);
    buffer_fini(&text);
    free(path);
}

static void write_settings(struct writer *w)
{
    struct buffer text;

    buffer_init(&text);
    w->failed |= shared_settings_text(w->broker, &text) != ST_OK;
    if (buffer_len(&text) > 0)
        put_line(w, json_pack("{s:o}", "settings", json_text(buffer_view(&text))));
    buffer_fini(&text);
}

/* ---- action queues ---- */

static bool write_action_record(void *arg, const struct queue_item *item)
{
    struct writer *w = arg;

    put_line(w, archive_record_line(item));
    w->counts->action_records++;
    return goes_on(w);
}

/* ---- messages ---- */

/* Topic, payload and properties; NULL: its time is over. */
static json_t *message_fields(const struct message *m, uint8_t qos)
{
    uint32_t left_s;
    json_t  *o;

    if ((m->flags & MESSAGE_EXPIRES) && !message_remaining(m, clock_monotonic_ms(), &left_s))
        return NULL;
    o = json_pack("{s:o, s:o, s:o, s:i}", "topic", json_text(message_topic(m)), "payload", base64_json(message_payload(m)),
                  "props", base64_json(message_props(m)), "qos", (int)qos);
    if (m->flags & MESSAGE_EXPIRES)
        (void)json_object_set_new(o, "expires_in", json_integer(left_s));
    if (m->has_default_expiry)
        (void)json_object_set_new(o, "default_expiry", json_true());
    if (m->sender_len > 0)
        (void)json_object_set_new(o, "sender", base64_json(message_sender_bytes(m)));
    return o;
}

static bool write_retained_one(struct message *m, void *arg)
{
    struct writer *w = arg;
    json_t        *o = message_fields(m, m->qos);

    if (!o)
        return true;
    (void)json_object_set_new(o, "published_at", json_integer((json_int_t)message_published_unix_ms(m)));
    put_line(w, json_pack("{s:o}", "retained", o));
    w->counts->retained++;
    return goes_on(w);
}

/* ---- sessions ---- */

/* Those in memory alone: first the names of all that outlive their connection, then the sessions in small numbers. */
struct names_question {
    struct question question;    /* first */
    struct names {
        struct buffer list;      /* length u32, bytes */
        uint32_t      at;        /* in the worker's table */
        bool          ended;
    } of[TOPIC_WORKERS_MAX];
};

static void free_names(struct question *question)
{
    struct names_question *q = (struct names_question *)question;

    for (unsigned i = 0; i < TOPIC_WORKERS_MAX; i++)
        buffer_fini(&q->of[i].list);
    free(q);
}

static void look_for_names(struct worker *w, struct question *question)
{
    struct names *n = &((struct names_question *)question)->of[w->index];
    struct share  share = share_begin();

    while (!n->ended && !share_is_over(&share)) {
        const struct session *s = session_table_next(&w->sessions, &n->at);
        struct view           id;
        uint32_t              len;

        n->ended = !s;
        if (!s || s->dead || s->durable || !session_is_persistent(s))
            continue;
        id = session_client_id(s);
        len = (uint32_t)id.len;
        buffer_append(&n->list, &len, sizeof(len));
        buffer_append_view(&n->list, id);
    }
}

static bool have_ended(const struct names_question *q, unsigned workers)
{
    bool ended = true;

    for (unsigned i = 0; i < workers; i++)
        ended &= q->of[i].ended;
    return ended;
}

struct copy_question {
    struct question      question;    /* first */
    struct view          ids[IDS_AT_ONCE];    /* owned */
    unsigned             count;
    struct session_copy *copies[IDS_AT_ONCE];
};

static void free_copies(struct question *question)
{
    struct copy_question *q = (struct copy_question *)question;

    for (unsigned i = 0; i < q->count; i++) {
        session_copy_free(q->copies[i]);
        free((char *)(uintptr_t)q->ids[i].p);
    }
    free(q);
}

static void copy_sessions(struct worker *w, struct question *question)
{
    struct copy_question *q = (struct copy_question *)question;

    for (unsigned i = 0; i < q->count; i++) {
        struct session *s = registry_session_on(w->broker->registry, q->ids[i], w);

        if (s)
            q->copies[i] = session_copy_new(s);
    }
}

/* A message that came from an import has its Subscription Identifier as its last property (durable_import_unwrap()). */
static void set_subscription_id(json_t *o, const struct copied_message *m)
{
    struct view     props = message_props(m->message), rest = props;
    struct property p;
    uint32_t        id = m->subscription_id;

    while (props_next(&rest, &p)) {
        if (p.id != PROP_SUBSCRIPTION_ID || rest.len > 0)
            continue;
        id = p.number;
        (void)json_object_set_new(o, "props", base64_json((struct view){ props.p, props.len - p.encoded.len }));
    }
    (void)json_object_set_new(o, "id", json_integer(id));
}

struct session_writer {
    struct writer *writer;
    struct view    client_id;
};

static bool write_message(void *session_writer, const struct copied_message *m)
{
    const struct session_writer *to = session_writer;
    struct writer               *w = to->writer;
    json_t                      *o = message_fields(m->message, m->qos);

    if (!o)
        return true;
    (void)json_object_set_new(o, "clientid", json_text(to->client_id));
    (void)json_object_set_new(o, "retain", json_boolean(m->retain));
    set_subscription_id(o, m);
    if (m->packet_id && m->qos > 0 && !log_channel_splits(m->message))
        (void)json_object_set_new(o, "packet_id", json_integer(m->packet_id));
    else if (m->packet_id && m->qos == 2)
        w->counts->omitted[OMITTED_PACKET_IDS]++;
    put_line(w, json_pack("{s:o}", "message", o));
    w->counts->messages++;
    return goes_on(w);
}

static void write_messages(struct writer *w, struct session_copy *c)
{
    for (size_t i = 0; i < c->message_count; i++)
        (void)write_message(&(struct session_writer){ w, c->client_id }, &c->messages[i]);
    session_copy_free_messages(c);
}

/* For a message whose life has not begun: expiry_s is its whole Message Expiry Interval. */
static json_t *pending_fields(const struct message *m, uint32_t expiry_s)
{
    json_t *o = json_pack("{s:o, s:o, s:o, s:i, s:b}", "topic", json_text(message_topic(m)), "payload",
                          base64_json(message_payload(m)), "props", base64_json(message_props(m)), "qos", (int)m->qos,
                          "retain", (m->flags & MESSAGE_RETAIN) != 0);

    if (m->flags & MESSAGE_EXPIRES)
        (void)json_object_set_new(o, "expires_in", json_integer(expiry_s));
    if (m->sender_len > 0)
        (void)json_object_set_new(o, "sender", base64_json(delayed_sender_of(m)));
    return o;
}

static void set_session_fields(json_t *o, const struct session_copy *c, uint32_t left_s)
{
    char owner[17];

    (void)json_object_set_new(o, "clientid", json_text(c->client_id));
    (void)json_object_set_new(o, "expiry", json_integer(left_s));
    (void)snprintf(owner, sizeof(owner), "%016llx", (unsigned long long)c->owner);
    if (c->owner)
        (void)json_object_set_new(o, "owner", json_string(owner));
    if (c->username.len > 0)
        (void)json_object_set_new(o, "username", json_text(c->username));
}

/* A file without a name beside the archive. NULL: errno has the cause. */
static FILE *open_scratch_file(const char *archive_path)
{
    char *path = NULL;
    int   fd;

    if (asprintf(&path, "%s.XXXXXX", archive_path) < 0)
        abort();
    fd = mkostemp(path, O_CLOEXEC);
    if (fd >= 0)
        (void)unlink(path);
    free(path);
    return fd >= 0 ? fdopen(fd, "w+") : NULL;
}

/* Keeps an item, which is taken, for write_put_aside(). False: the export has failed. */
static bool put_aside(struct writer *w, FILE **scratch, json_t *item)
{
    if (!*scratch)
        *scratch = open_scratch_file(w->path);
    w->failed |= !*scratch || json_dumpf(item, *scratch, JSON_COMPACT) != 0;
    json_decref(item);
    return !w->failed;
}

static uint32_t expiry_left_s(const struct session_copy *c)
{
    if (c->expiry_s == SESSION_NEVER_EXPIRES)
        return c->expiry_s;
    return c->expiry_s - (uint32_t)min_u64(c->away_ms / 1000, c->expiry_s);
}

static void note_will(struct writer *w, struct session_copy *c)
{
    json_t *o;

    if (!c->will || json_object_getn(w->will_owners, c->client_id.p, c->client_id.len))
        return;
    (void)json_object_setn_new_nocheck(w->will_owners, c->client_id.p, c->client_id.len, json_true());
    o = pending_fields(c->will, c->will->expiry_s);
    set_session_fields(o, c, expiry_left_s(c));
    (void)json_object_set_new(o, "delay", json_integer(c->will_delay_s));
    (void)put_aside(w, &w->wills, o);
    w->counts->wills++;
}

static void note_group(struct writer *w, const struct copied_subscription *member)
{
    struct session_copy *group;

    if (!session_copy_has_group(member) || json_object_get(w->group_names, member->filter.p))
        return;
    (void)json_object_set_new_nocheck(w->group_names, member->filter.p, json_true());
    group = session_copy_of_group(member, w->broker->durable);
    w->is_incomplete |= !group;
    if (!group)
        return;
    group->next = w->groups;
    w->groups = group;
}

static json_t *released_ids(const struct session_copy *c)
{
    json_t *ids = json_array();

    for (struct cursor all = cursor_of(buffer_view(&c->released)); cursor_left(&all) > 0;)
        (void)json_array_append_new(ids, json_integer((json_int_t)read_le(&all, 2)));
    return ids;
}

static void write_session(struct writer *w, struct session_copy *c)
{
    json_t *subscriptions, *session;

    w->counts->omitted[OMITTED_LIVE_WILLS] += c->has_live_will;
    note_will(w, c);
    if (c->expiry_s == 0)    /* a row for a will alone */
        return;
    subscriptions = json_array();
    for (size_t i = 0; i < c->subscription_count; i++) {
        const struct sub_options *o = &c->subscriptions[i].options;

        note_group(w, &c->subscriptions[i]);
        (void)json_array_append_new(subscriptions, json_pack("{s:o, s:i, s:i, s:i, s:i, s:I, s:i}", "topic",
                                                             json_text(c->subscriptions[i].filter), "qos", (int)o->qos,
                                                             "nl", (int)o->no_local, "rap", (int)o->retain_as_published,
                                                             "rh", (int)o->retain_handling, "id", (json_int_t)o->id,
                                                             "origin", (int)o->origin));
    }
    session = json_pack("{s:i, s:o, s:o}", "version", (int)c->version, "released", released_ids(c), "subscriptions",
                        subscriptions);
    set_session_fields(session, c, expiry_left_s(c));
    put_line(w, json_pack("{s:o}", "session", session));
    w->counts->omitted[OMITTED_UNRELEASED] += c->unreleased;
    w->counts->sessions++;
    write_messages(w, c);
}

static void write_stored(struct writer *w, struct session_copy *c)
{
    struct durable *d = w->broker->durable;
    bool            is_read = session_copy_open(c, d);

    if (is_read)
        write_session(w, c);
    if (is_read && c->expiry_s > 0 && goes_on(w))
        is_read = session_copy_list_all(c, d, write_message, &(struct session_writer){ w, c->client_id });
    w->is_incomplete |= !is_read;
}

static void note_stored_will(struct writer *w, struct session_copy *c)
{
    w->is_incomplete |= !session_copy_open_row(c, w->broker->durable);
    note_will(w, c);
}

typedef void session_visitor(struct writer *w, struct session_copy *c);

/* Those that live on disk, here or on other nodes, a shard at a time. */
static void visit_shard(struct writer *w, uint16_t shard, session_visitor *visit)
{
    struct durable *d = w->broker->durable;
    enum status     st = durable_has(d, shard) || cluster_leader(d->cluster, shard) ? ST_OK : ST_AGAIN;
    struct buffer   place;

    buffer_init(&place);
    while (st == ST_OK && goes_on(w)) {
        struct session_copy *c, *next, *unread;

        st = session_copies_stored(d, shard, &place, &c);
        for (unread = c; c; c = next) {
            next = c->next;
            if (c == unread && goes_on(w))
                unread = session_copies_read_ahead(c, d, visit == write_stored);
            if (goes_on(w))
                visit(w, c);
            session_copy_free(c);
        }
    }
    w->is_incomplete |= st == ST_AGAIN || st == ST_CLOSED;
    buffer_fini(&place);
}

/* The next names of the list; false: none. */
static bool take_names(struct buffer *names, struct copy_question *q)
{
    while (q->count < IDS_AT_ONCE && buffer_len(names) > 0) {
        uint32_t    len;
        struct view id;

        memcpy(&len, buffer_view(names).p, sizeof(len));
        id = (struct view){ buffer_view(names).p + sizeof(len), len };
        q->ids[q->count++] = (struct view){ mem_strndup(id), len };
        buffer_consume(names, sizeof(len) + len);
    }
    return q->count > 0;
}

/* False: a worker did not answer. */
static bool visit_named(struct writer *w, struct buffer *names, session_visitor *visit)
{
    bool answered = true;
    bool more = true;

    while (answered && more && goes_on(w)) {
        struct copy_question *q = mem_zalloc(sizeof(*q));

        question_init(&q->question, copy_sessions, free_copies);
        more = take_names(names, q);
        answered = !more || question_ask(&q->question, w->broker, ASK_ALL);
        for (unsigned i = 0; answered && i < q->count; i++) {
            if (q->copies[i])    /* it may have ended meanwhile */
                visit(w, q->copies[i]);
        }
        question_unref(&q->question);
    }
    return answered;
}

static bool visit_sessions_in_memory(struct writer *w, session_visitor *visit)
{
    struct names_question *q = mem_zalloc(sizeof(*q));
    bool                   answered;

    question_init(&q->question, look_for_names, free_names);
    do
        answered = question_ask(&q->question, w->broker, ASK_ALL);
    while (answered && !have_ended(q, w->broker->worker_count) && goes_on(w));
    for (unsigned i = 0; answered && i < w->broker->worker_count; i++)
        answered = visit_named(w, &q->of[i].list, visit);
    question_unref(&q->question);
    return answered;
}

static void write_sessions(struct writer *w)
{
    struct durable *d = w->broker->durable;

    for (uint16_t i = 0; d && i < d->placement.shards && goes_on(w); i++) {
        visit_shard(w, i, write_stored);
        if (goes_on(w))
            w->counts->omitted[OMITTED_UNRELEASED] += (unsigned long)session_unreleased_in(d, i);
    }
    w->is_incomplete |= goes_on(w) && !visit_sessions_in_memory(w, write_session);
}

/* Comes first for the same reason as note_delayed(). write_session() adds the wills that have begun to wait since. */
static void note_wills(struct writer *w)
{
    struct durable *d = w->broker->durable;

    for (uint16_t i = 0; d && i < d->placement.shards && goes_on(w); i++)
        visit_shard(w, i, note_stored_will);
    w->is_incomplete |= goes_on(w) && !visit_sessions_in_memory(w, note_will);
}

/* ---- what is published to the sessions: it follows them ---- */

static void write_group(struct writer *w, struct session_copy *group)
{
    enum status st = ST_OK;

    while (st == ST_OK && goes_on(w)) {
        st = session_copy_read(group, w->broker->durable);
        for (size_t i = 0; i < group->message_count; i++) {
            const struct copied_message *m = &group->messages[i];
            json_t                      *o = message_fields(m->message, m->qos);

            if (!o)
                continue;
            (void)json_object_set_new(o, "group", json_text(group->client_id));
            (void)json_object_set_new(o, "retain", json_boolean(m->retain));
            put_line(w, json_pack("{s:o}", "group_message", o));
            w->counts->group_messages++;
        }
        session_copy_free_messages(group);
    }
    w->is_incomplete |= st == ST_AGAIN;
}

static void write_groups(struct writer *w)
{
    while (w->groups) {
        struct session_copy *group = w->groups;

        w->groups = group->next;
        write_group(w, group);
        session_copy_free(group);
    }
}

/*
 * Comes before all that a delayed message can turn into: a backlog, a retained message, a record. One that falls due during
 * the export is then in the archive at least once. In the other order it would be in neither place.
 */
static void note_delayed(struct writer *w)
{
    struct delayed_scan          *scan;
    const struct delayed_message *m;
    off_t                         unchecked_from = 0;

    if (!w->broker->durable) {    /* they are in the workers' memory */
        w->counts->omitted[OMITTED_DELAYED] = (unsigned long)metric_get(METRIC_DELAYED_COUNT);
        return;
    }
    scan = delayed_scan_open(w->broker->durable, DELAYED_WITH_PAYLOADS);
    while (goes_on(w) && (m = delayed_scan_next(scan)) != NULL) {
        json_t *o = pending_fields(m->message, m->expiry_s);

        (void)json_object_set_new(o, "due_at", json_integer((json_int_t)m->key.due_ms + store_clock_offset_ms()));
        if (put_aside(w, &w->delayed, o))
            check_room(w, w->delayed, &unchecked_from);
        w->counts->delayed++;
    }
    w->is_incomplete |= !delayed_scan_close(scan);
}

/* Closes `scratch`, which may be NULL. */
static void write_put_aside(struct writer *w, FILE *scratch, const char *kind, unsigned long count)
{
    if (!scratch)
        return;
    w->failed |= fseeko(scratch, 0, SEEK_SET) != 0;
    for (unsigned long i = 0; i < count && goes_on(w); i++)
        put_line(w, json_pack("{s:o}", kind, json_loadf(scratch, JSON_DISABLE_EOF_CHECK, NULL)));
    (void)fclose(scratch);
}

static bool put_line_and_go_on(void *writer, json_t *line)
{
    put_line(writer, line);
    return goes_on(writer);
}

/* These lines come first: imported settings can start a link, and a queue that is in use takes no import. */
static void write_federation(struct writer *w)
{
    if (w->broker->durable &&
        !archive_federation_export(w->broker, put_line_and_go_on, w, &w->counts->federation_messages))
        w->is_incomplete = true;
}

/* ---- the file ---- */

static void write_end(struct writer *w)
{
    const struct archive_counts *n = w->counts;
    json_t                      *omitted = json_array();

    for (unsigned i = 0; i < ARCHIVE_OMISSIONS; i++)
        (void)json_array_append_new(omitted, json_integer((json_int_t)n->omitted[i]));
    put_line(w, json_pack("{s:{s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:I, s:o}}", "end", "rows", (json_int_t)n->rows, "retained",
                          (json_int_t)n->retained, "sessions", (json_int_t)n->sessions, "messages",
                          (json_int_t)n->messages, "group_messages", (json_int_t)n->group_messages, "delayed",
                          (json_int_t)n->delayed, "wills", (json_int_t)n->wills, "action_records",
                          (json_int_t)n->action_records, "federation_messages", (json_int_t)n->federation_messages,
                          "omitted", omitted));
}

static const char *const omission_texts[ARCHIVE_OMISSIONS] = {
    [OMITTED_LOCAL_QUEUES] =
        "nodes' local action queues (the nodes are stopped, did not answer or run an older version)",
    [OMITTED_LIVE_WILLS] = "wills of connected clients (a client sends its will again when it connects)",
    [OMITTED_UNRELEASED] = "receipts of QoS 2 publishes that wait for PUBREL (a repeated PUBLISH is delivered again)",
    [OMITTED_PACKET_IDS] = "packet identifiers of large QoS 2 messages in flight (they are sent again as new messages)",
    [OMITTED_DELAYED] = "delayed messages that are kept in memory only, or are large and stored on another node",
    [OMITTED_FILES] = "unfinished uploads and files that wait for their export (`ctl data backup` has them)",
    [OMITTED_DROPPED] =
        "messages that limits dropped on this node during the export (those that it had read before are included)",
};

void archive_describe(const struct archive_counts *n, struct buffer *out)
{
    buffer_printf(out,
                  "rows: %lu, retained messages: %lu, sessions: %lu, their messages: %lu, sessions left alone: %lu\n"
                  "messages of shared groups: %lu, delayed messages: %lu, pending wills: %lu, action records: %lu",
                  n->rows, n->retained, n->sessions, n->messages, n->skipped, n->group_messages, n->delayed, n->wills,
                  n->action_records);
    if (n->federation_messages)
        buffer_printf(out, ", messages for federation links: %lu", n->federation_messages);
    if (n->federation_refused)
        buffer_printf(out, "\nNot imported: %lu messages for federation links whose queues are already in use here",
                      n->federation_refused);
    for (unsigned i = 0; i < ARCHIVE_OMISSIONS; i++) {
        if (n->omitted[i])
            buffer_printf(out, "\nNot included: %lu %s", n->omitted[i], omission_texts[i]);
    }
}

json_t *archive_omissions(const struct archive_counts *n)
{
    static const char *const kinds[ARCHIVE_OMISSIONS] = {
        [OMITTED_LOCAL_QUEUES] = "local_queues", [OMITTED_LIVE_WILLS] = "live_wills",
        [OMITTED_UNRELEASED] = "qos2_receipts",      [OMITTED_PACKET_IDS] = "packet_ids",
        [OMITTED_DELAYED] = "delayed_messages",  [OMITTED_FILES] = "file_transfers",
        [OMITTED_DROPPED] = "dropped_meanwhile",
    };
    json_t *list = json_array();

    for (unsigned i = 0; i < ARCHIVE_OMISSIONS; i++) {
        if (n->omitted[i])
            (void)json_array_append_new(list, json_pack("{s:s, s:s, s:I}", "kind", kinds[i], "description",
                                                        omission_texts[i], "count", (json_int_t)n->omitted[i]));
    }
    return list;
}

static enum status write_all(struct writer *w)
{
    bool     with_sessions = !w->selection.root_keys && !w->selection.table_sets;
    unsigned format = w->broker->state->disk->format;
    uint64_t dropped_before = drop_count_total(), dropped;

    w->shares_payloads = format >= SHARED_PAYLOADS_FORMAT;
    put_line(w, json_pack("{s:s, s:i, s:s, s:s, s:I, s:o}", "archive", "mainspring", "format", (int)format, "node", w->broker->node_name,
                          "version", broker_version, "created_at", (json_int_t)clock_unix_ms(), "site",
                          json_sprintf("%016llx", (unsigned long long)w->broker->state->disk->node.site)));
    if (!w->broker->state->partial)    /* without a majority, the archive has what this node knows */
        (void)!node_settle(w->broker->state);
    w->group_names = json_object();
    w->will_owners = json_object();
    if (with_sessions) {
        note_wills(w);
        note_delayed(w);
        write_federation(w);
    }
    if (w->selection.root_keys)
        write_selected_settings(w);
    else
        write_settings(w);
    write_tables(w);
    if (with_sessions && !queue_export(w->broker, write_action_record, w, &w->counts->omitted[OMITTED_LOCAL_QUEUES]))
        w->is_incomplete = true;
    w->is_incomplete |=
        goes_on(w) && is_selected(w->selection.table_sets, "builtin_retainer") && !retainer_each(write_retained_one, w);
    w->is_incomplete |=
        with_sessions && goes_on(w) && !collections_export(w->broker, message_fields, put_line_and_go_on, w);
    if (with_sessions)
        write_sessions(w);
    write_groups(w);
    write_put_aside(w, w->delayed, "delayed", w->counts->delayed);
    write_put_aside(w, w->wills, "will", w->counts->wills);
    json_decref(w->group_names);
    json_decref(w->will_owners);
    payload_writer_fini(&w->payloads);
    w->is_incomplete |= format != w->broker->state->disk->format; /* the first line would name too old a format */
    if (with_sessions) {
        dropped = drop_count_total();
        w->counts->omitted[OMITTED_DROPPED] = (unsigned long)(dropped - min_u64(dropped, dropped_before));
        w->counts->omitted[OMITTED_FILES] = ft_catalog_count_unexported();
    }
    write_end(w);
    if (fflush(w->file) != 0 || fsync(fileno(w->file)) != 0)
        w->failed = true;
    return w->failed ? ST_IO : w->is_cut ? ST_CLOSED : w->is_incomplete ? ST_AGAIN : ST_OK;
}

enum status archive_export(struct broker *b, const char *path, struct archive_counts *out)
{
    return archive_export_part(b, path, &(struct archive_selection){ 0 }, out);
}

enum status archive_export_part(struct broker *b, const char *path, const struct archive_selection *selection,
                                struct archive_counts *out)
{
    struct writer w = { .broker = b, .path = path, .counts = out, .selection = *selection };
    enum status   st = ST_IO;
    int           fd;

    *out = (struct archive_counts){ 0 };
    fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0 && errno == EEXIST)
        return ST_EXISTS;
    w.file = fd < 0 ? NULL : fdopen(fd, "w");
    if (w.file) {
        uint64_t damage_before = durable_store_damage_count();

        w.account = disk_reserve_for(&b->state->disk->reserve, path);
        st = write_all(&w);
        if (st == ST_OK &&
            durable_store_damage_count() != damage_before) /* its readers have gone on without the damaged block */
            st = ST_CORRUPT;
        if (fclose(w.file) != 0 && st == ST_OK)
            st = ST_IO;
    }
    if (st == ST_OK) {
        log_info(NULL, "data_exported path=%s rows=%lu retained=%lu sessions=%lu messages=%lu", path, out->rows,
                 out->retained, out->sessions, out->messages);
        return st;
    }
    log_error(NULL, "export_failed path=%s reason=\"%s\"", path,
              w.lacks_room     ? "it would use up the disk reserve; choose another volume"
              : st == ST_IO    ? strerror(errno)
              : st == ST_CORRUPT ? "the store is damaged"
              : st == ST_AGAIN ? "another node has a part of it, or a worker, and did not answer in time"
                                 : "the node stops");
    if (fd >= 0)
        (void)unlink(path);
    return st;
}
