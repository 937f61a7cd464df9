/* archive_read.c - reads the file of archive.h for the importer. */
#include <errno.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/admin/archive/archive.h"
#include "broker/admin/archive/archive_collections.h"
#include "broker/admin/archive/archive_federation.h"
#include "broker/admin/archive/archive_queues.h"
#include "broker/admin/archive/import_batch.h"
#include "broker/admin/archive/shared_payloads.h"
#include "broker/admin/import/import_session.h"
#include "broker/core/broker.h"
#include "broker/core/delayed/delayed_list.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/session/session_copy.h"
#include "broker/core/durable/stream/collection.h"
#include "broker/core/session/restored_commands.h"
#include "broker/feature/banned.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/os/store_clock.h"
#include "broker/lib/base/text/data_error.h"
#include "broker/lib/base/text/log_recall.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/store/durable_store.h"
#include "broker/store/node_state.h"
#include "cluster/membership/membership.h"
#include "cluster/tables/tables.h"

/* ---- lines ---- */

struct reader {
    struct import_plan    *plan;
    bool                   dry_run;
    bool                   has_settings;
    char                   logged[LOG_RECALL_BYTES]; /* the cause of a failure */
    struct broker         *broker;
    const char            *path;
    FILE                  *file;
    char                  *line;
    size_t                 room;
    unsigned long          number;
    struct payload_reader  payloads;
    struct archive_counts  counts;
    struct inside_client  *client;
    struct import_batch   *messages;   /* gathered */
    struct queue_import   *records;    /* gathered */
    json_t                *session;    /* the one that the inside client has connected, or NULL */
    json_t                *window;     /* ... and its messages in flight, by packet identifier in decimal */
    json_t                *skipped;    /* an object: client ids of the sessions that were there already */
    json_t                *groups;     /* an object: subscriptions to shared groups of the sessions that were made */
    struct collection_import *collection; /* whose messages come; or NULL */
    bool                   skips_collection;
    struct buffer          delayed;    /* struct present_delayed, sorted: what the node had before */
    bool                   has_read_delayed;
    uint64_t               exporter;   /* its node ID; 0: the file does not say */
    bool                   is_own;     /* this cluster had all that the file has, and has gone on from there */
};

static enum status damaged(const struct reader *r, const char *why)
{
    log_error(NULL, "archive_refused path=%s line=%lu reason=\"%s\"", r->path, r->number, why);
    return ST_CORRUPT;
}

/* ST_NOT_FOUND: the end. */
static enum status next_line(struct reader *r, json_t **out)
{
    off_t   offset = ftello(r->file);
    ssize_t len = getline(&r->line, &r->room, r->file);

    if (len < 0 && !ferror(r->file))
        return ST_NOT_FOUND;
    if (len < 0) {
        log_error(NULL, "import_failed path=%s line=%lu reason=\"%s\"", r->path, r->number + 1, strerror(errno));
        return ST_IO;
    }
    r->number++;
    *out = json_loadb(r->line, (size_t)len, JSON_REJECT_DUPLICATES, NULL);
    if (!*out)
        return damaged(r, "not a JSON object");
    if (shared_payloads_unpack(&r->payloads, fileno(r->file), (struct line_place){ offset, (size_t)len }, *out))
        return ST_OK;
    json_decref(*out);
    return damaged(r, "no earlier line has the payload_id that same_payload names");
}

/* ---- planning: the whole file is checked ---- */

static bool has_text(const json_t *o, const char *field) { return json_is_string(json_object_get(o, field)); }

static bool is_message(const json_t *o)
{
    return has_text(o, "topic") && has_text(o, "payload") && has_text(o, "props") &&
           topic_name_valid(json_view_at(o, "topic")) && json_integer_at(o, "qos") >= 0 &&
           json_integer_at(o, "qos") <= 2;
}

static bool is_in_range(const json_t *o, const char *field, json_int_t max)
{
    return json_integer_at(o, field) >= 0 && json_integer_at(o, field) <= max;
}

static bool is_shared(struct view filter)
{
    struct topic_filter f;

    return topic_filter_parse(filter, &f) && (f.kind == FILTER_SHARED || f.kind == FILTER_QUEUE);
}

static bool names_session(const json_t *o)
{
    return has_text(o, "clientid") && json_view_at(o, "clientid").len <= UINT16_MAX &&
           is_in_range(o, "expiry", UINT32_MAX);
}

static bool is_session(const json_t *o)
{
    const json_t *list = json_object_get(o, "subscriptions");
    size_t        i;
    json_t       *s;

    json_array_foreach(list, i, s) {
        if (!import_subscription_is_valid(s))
            return false;
    }
    json_array_foreach(json_object_get(o, "released"), i, s) {
        if (json_integer_value(s) < 1 || json_integer_value(s) > UINT16_MAX)
            return false;
    }
    return json_is_array(list) && names_session(o);
}

/* Counts a line; false: not one of format 1. */
static bool count_line(const json_t *line, struct archive_counts *n)
{
    const json_t *o;

    if ((o = json_object_get(line, "row")) != NULL) {
        n->rows++;
        return json_integer_at(o, "table") > 0 && json_integer_at(o, "table") < 256 && has_text(o, "key") &&
               has_text(o, "value");
    }
    if (json_object_get(line, "settings"))
        return has_text(line, "settings");
    if ((o = json_object_get(line, "action_record")) != NULL) {
        n->action_records++;
        return archive_record_is_valid(o);
    }
    if ((o = json_object_get(line, "federation_queue")) != NULL)
        return archive_federation_check(o, &n->federation_messages);
    if ((o = json_object_get(line, "collection")) != NULL)
        return collection_line_is_valid(o);
    if ((o = json_object_get(line, "collection_message")) != NULL)
        return is_message(o) && json_integer_at(o, "ts") > 0;
    if ((o = json_object_get(line, "retained")) != NULL) {
        n->retained++;
        return is_message(o);
    }
    if ((o = json_object_get(line, "session")) != NULL) {
        n->sessions++;
        return is_session(o);
    }
    if ((o = json_object_get(line, "message")) != NULL) {
        n->messages++;
        return is_message(o) && has_text(o, "clientid") && is_in_range(o, "packet_id", UINT16_MAX);
    }
    if ((o = json_object_get(line, "group_message")) != NULL) {
        n->group_messages++;
        return is_message(o) && is_shared(json_view_at(o, "group"));
    }
    if ((o = json_object_get(line, "delayed")) != NULL) {
        n->delayed++;
        return is_message(o) && json_integer_at(o, "due_at") > 0 && is_in_range(o, "due_at", (json_int_t)1 << 47);
    }
    if ((o = json_object_get(line, "will")) != NULL) {
        n->wills++;
        return is_message(o) && names_session(o) && is_in_range(o, "delay", UINT32_MAX) &&
               json_view_at(o, "payload").len <= UINT16_MAX / 3 * 4;
    }
    return false;
}

static bool same_counts(const json_t *end, const struct archive_counts *n)
{
    return json_integer_at(end, "rows") == (json_int_t)n->rows &&
           json_integer_at(end, "retained") == (json_int_t)n->retained &&
           json_integer_at(end, "sessions") == (json_int_t)n->sessions &&
           json_integer_at(end, "messages") == (json_int_t)n->messages &&
           json_integer_at(end, "group_messages") == (json_int_t)n->group_messages &&
           json_integer_at(end, "delayed") == (json_int_t)n->delayed &&
           json_integer_at(end, "wills") == (json_int_t)n->wills &&
           json_integer_at(end, "action_records") == (json_int_t)n->action_records &&
           json_integer_at(end, "federation_messages") == (json_int_t)n->federation_messages;
}

static enum status plan_settings(struct reader *r, struct view text)
{
    if (r->has_settings)
        return damaged(r, "it has settings twice");
    r->has_settings = true;
    return import_plan_settings(r->plan, text);
}

static enum status plan_row(struct reader *r, const json_t *o)
{
    enum tables_id table = (enum tables_id)json_integer_at(o, "table");
    struct buffer  key = { 0 }, value = { 0 }, ban = { 0 };
    enum status    st = ST_OK;

    if (!archive_has_table((int)table))    /* an older build's */
        return ST_OK;
    if (!base64_read(json_view_at(o, "key"), &key) || !base64_read(json_view_at(o, "value"), &value))
        st = damaged(r, "not base64");
    else if (table == TABLES_BANNED)
        import_plan_row(r->plan, table, buffer_view(&key),
                        banned_row_shift(buffer_view(&value), -(store_clock_offset_ms() / 1000), &ban));
    else
        import_plan_row(r->plan, table, buffer_view(&key), buffer_view(&value));
    r->counts.rows++;
    buffer_fini(&ban);
    buffer_fini(&key);
    buffer_fini(&value);
    return st;
}

static void look_for_exporter(void *reader, const struct member_node *node)
{
    struct reader *r = reader;

    r->is_own |= node->site == r->exporter;
}

/* A store that was restored since the export may have the same ID, but an older state. */
static void find_out_if_own(struct reader *r, const json_t *head)
{
    const struct node_state *state = r->broker->state;
    uint64_t                 cluster_restored_ms = restored_commands_cluster_started_ms();
    int64_t                  restored_ms = cluster_restored_ms ? (int64_t)store_clock_to_unix_ms(cluster_restored_ms)
                                                               : restored_commands_started_unix_ms();

    if (!r->broker->durable || restored_ms >= json_integer_at(head, "created_at"))
        return;
    r->exporter = strtoull(json_text_at(head, "site"), NULL, 16);
    r->is_own = r->exporter == state->disk->node.site;
    if (state->membership)
        membership_each(state->membership, look_for_exporter, r);
}

static enum status check_head(struct reader *r, const json_t *line)
{
    json_int_t format = json_integer_at(line, "format");

    if (!view_eq_str(json_view_at(line, "archive"), "mainspring") || format < STORE_FORMAT_FIRST)
        return damaged(r, "not an archive");
    if (format > STORE_FORMAT)
        return damaged(r, "a newer release wrote it");
    if (!node_state_accepts_format(r->broker->state, (unsigned)format))
        return damaged(r,
                       "its format needs a higher feature level: upgrade all nodes, and run ctl cluster raise-level");
    find_out_if_own(r, line);
    r->plan->history.exported_ms = (uint64_t)json_integer_at(line, "created_at");
    (void)snprintf(r->plan->version, sizeof(r->plan->version), "%s", json_text_at(line, "version"));
    return ST_OK;
}

static enum status check_line(struct reader *r, const json_t *line, struct archive_counts *n, bool *ended)
{
    const json_t *end = json_object_get(line, "end");

    if (r->number == 1)
        return check_head(r, line);
    if (*ended)
        return damaged(r, "something follows the end");
    if (end) {
        *ended = true;
        return same_counts(end, n) ? ST_OK : damaged(r, "it does not have what its end says");
    }
    if (!count_line(line, n))
        return damaged(r, "not a line of an archive");
    if (json_object_get(line, "row"))
        return plan_row(r, json_object_get(line, "row"));
    return json_object_get(line, "settings") ? plan_settings(r, json_view_at(line, "settings")) : ST_OK;
}

static enum status check_file(struct reader *r)
{
    struct archive_counts n = { 0 };
    bool                  ended = false;
    enum status           st = ST_OK;
    json_t               *line;

    while (st == ST_OK && (st = next_line(r, &line)) == ST_OK) {
        st = check_line(r, line, &n, &ended);
        json_decref(line);
    }
    if (st != ST_NOT_FOUND)
        return st;
    return ended ? ST_OK : damaged(r, "it has no end");
}

/* ---- messages ---- */

static enum status flush_messages(struct reader *r)
{
    struct import_batch *batch = r->messages;

    r->messages = NULL;
    return batch ? import_batch_run(batch, r->broker) : ST_OK;
}

/* NULL: not base64; logged. */
static struct message *message_of(const struct reader *r, const json_t *o, bool retain)
{
    const json_t        *expires = json_object_get(o, "expires_in");
    struct message_parts parts = { .topic = json_view_at(o, "topic"),
                                   .qos = (uint8_t)json_integer_at(o, "qos"),
                                   .flags = (uint8_t)((retain ? MESSAGE_RETAIN : 0) | (expires ? MESSAGE_EXPIRES : 0)),
                                   .expiry_s = (uint32_t)json_integer_value(expires),
                                   .now_ms = clock_monotonic_ms() };
    struct message      *m = NULL;
    struct buffer        payload, props, sender;

    parts.has_default_expiry = expires && json_is_true(json_object_get(o, "default_expiry"));
    buffer_init(&payload);
    buffer_init(&props);
    buffer_init(&sender);
    if (base64_read(json_view_at(o, "payload"), &payload) && base64_read(json_view_at(o, "props"), &props)) {
        parts.payload = buffer_view(&payload);
        parts.props = buffer_view(&props);
        if (base64_read(json_view_at(o, "sender"), &sender) && buffer_len(&sender) <= UINT16_MAX)
            parts.sender = buffer_view(&sender);
        m = message_new(&parts);
    } else {
        (void)damaged(r, "not base64");
    }
    buffer_fini(&payload);
    buffer_fini(&props);
    buffer_fini(&sender);
    return m;
}

static bool is_retained(const json_t *o)
{
    return json_is_true(json_object_get(o, "retain"));
}

static enum status take_retained(struct reader *r, const json_t *o)
{
    struct message *m = message_of(r, o, true);
    enum status     st = m ? ST_OK : ST_CORRUPT;

    r->counts.retained++;
    if (m && !view_starts_with(message_topic(m), VIEW("$SYS/"))) /* those describe the exporting node */
        st = import_retained(r->plan, m, (uint64_t)json_integer_at(o, "published_at"));
    message_unref(m);
    return st;
}

/* For an item that is never replaced. */
static bool takes_new_item(struct reader *r, enum import_kind kind, struct view name, uint64_t digest, bool is_present)
{
    struct import_candidate c = { .digest = digest, .present_digest = is_present ? digest : 0, .may_vanish = !r->broker->durable };

    if (kind != IMPORT_DELAYED_MESSAGES) /* in a later export, the same name stands for another item */
        c.published_ms = r->plan->history.exported_ms;
    return import_plan_takes(r->plan, kind, name, &c);
}

/* True: the item has come due in this cluster, which has published or cancelled it. The report names it. */
static bool skips_as_published(struct reader *r, enum import_kind kind, struct view name, uint64_t due_unix_ms)
{
    if (!r->is_own || r->plan->request->overwrite || due_unix_ms > clock_unix_ms())
        return false;
    r->plan->counts[kind][IMPORT_KEPT]++;
    import_plan_note_kept(r->plan, name, import_kind_name(kind));
    return true;
}

/* An object without a topic stands for a packet identifier that waits for PUBCOMP. */
static enum status take_message(struct reader *r, const json_t *o, enum import_target target, struct view name)
{
    bool               retain = target != IMPORT_QUEUE && is_retained(o);
    struct import_item item = { .queued = { .qos = (uint8_t)json_integer_at(o, "qos"),
                                            .retain = is_retained(o),
                                            .subscription_id = (uint32_t)json_integer_at(o, "id") },
                                .due_ms = (uint64_t)json_integer_at(o, "due_at"),
                                .packet_id = (uint16_t)json_integer_at(o, "packet_id") };
    enum status        st = import_batch_takes(r->messages, target, name) ? ST_OK : flush_messages(r);

    if (st != ST_OK || r->dry_run)
        return st;
    if (has_text(o, "topic") && !(item.queued.message = message_of(r, o, retain)))
        return ST_CORRUPT;
    if (!r->messages)
        r->messages = import_batch_new(target, name);
    import_batch_add(r->messages, item);
    return ST_OK;
}

/* ---- messages in flight: they lie anywhere among a session's, and its window wants them in order ---- */

static void note_in_flight(struct reader *r, json_t *o)
{
    char key[24];

    (void)snprintf(key, sizeof(key), "%lld", (long long)json_integer_at(o, "packet_id"));
    (void)json_object_set(r->window, key, o);
}

static int by_packet_id(const void *a, const void *b)
{
    return (int)(json_integer_at(*(json_t *const *)a, "packet_id") - json_integer_at(*(json_t *const *)b, "packet_id"));
}

/* Identifiers are given out in a circle: the oldest stands behind the widest gap. */
static size_t oldest_of(json_t *const *sorted, size_t count)
{
    size_t     oldest = 0;
    json_int_t widest = 0;

    for (size_t i = 0; i < count; i++) {
        json_int_t before = json_integer_at(sorted[(i + count - 1) % count], "packet_id");
        json_int_t gap = (json_integer_at(sorted[i], "packet_id") + UINT16_MAX - before) % UINT16_MAX;

        if (gap > widest) {
            widest = gap;
            oldest = i;
        }
    }
    return oldest;
}

static enum status take_window(struct reader *r)
{
    json_t    **sorted = mem_alloc((json_object_size(r->window) + 1) * sizeof(json_t *));
    enum status st = ST_OK;
    size_t      count = 0, oldest;
    const char *key;
    json_t     *o;

    json_object_foreach(r->window, key, o)
        sorted[count++] = o;
    qsort((void *)sorted, count, sizeof(json_t *), by_packet_id);
    oldest = oldest_of(sorted, count);
    for (size_t i = 0; st == ST_OK && i < count; i++)
        st = take_message(r, sorted[(oldest + i) % count], IMPORT_WINDOW, json_view_at(r->session, "clientid"));
    free((void *)sorted);
    (void)json_object_clear(r->window);
    return st;
}

/* ---- delayed messages: an archive that is imported twice must not double them ---- */

struct present_delayed {
    uint64_t digest;
    uint64_t count;    /* of equal messages that no line has matched yet */
};

static uint64_t delayed_digest(uint64_t due_ms, const struct message *m)
{
    char key[64];

    (void)snprintf(key, sizeof(key), "%llx %llx %llx", (unsigned long long)due_ms,
                   (unsigned long long)stable_hash(message_topic(m)),
                   (unsigned long long)stable_hash(message_payload(m)));
    return import_digest(DIGEST_DELAYED, view_of(key), VIEW(""));
}

static int by_digest(const void *a, const void *b)
{
    const struct present_delayed *x = a, *y = b;

    return (x->digest > y->digest) - (x->digest < y->digest);
}

static void sort_and_count_equal(struct buffer *delayed)
{
    struct present_delayed *all = (void *)delayed->data;
    size_t                  count = buffer_len(delayed) / sizeof(*all), last = 0;

    if (count == 0)
        return;
    qsort(all, count, sizeof(*all), by_digest);
    for (size_t i = 1; i < count; i++) {
        if (all[i].digest == all[last].digest)
            all[last].count++;
        else
            all[++last] = all[i];
    }
    delayed->end = (last + 1) * sizeof(*all);
}

static enum status read_present_delayed(struct reader *r)
{
    struct delayed_scan          *scan = delayed_scan_open(r->broker->durable, DELAYED_WITH_PAYLOADS);
    const struct delayed_message *m;

    while ((m = delayed_scan_next(scan)) != NULL) {
        struct present_delayed one = { delayed_digest(m->key.due_ms + (uint64_t)store_clock_offset_ms(), m->message), 1 };

        buffer_append(&r->delayed, &one, sizeof(one));
    }
    sort_and_count_equal(&r->delayed);
    r->has_read_delayed = true;
    return delayed_scan_close(scan) ? ST_OK : ST_AGAIN;
}

/* Each message that the node had matches one line. */
static bool match_present_delayed(struct reader *r, uint64_t digest)
{
    struct present_delayed  wanted = { .digest = digest };
    size_t                  count = buffer_len(&r->delayed) / sizeof(wanted);
    struct present_delayed *found = count ? bsearch(&wanted, r->delayed.data, count, sizeof(wanted), by_digest) : NULL;

    if (!found || found->count == 0)
        return false;
    found->count--;
    return true;
}

static enum status take_delayed(struct reader *r, const json_t *o)
{
    enum status     st = r->has_read_delayed || !r->broker->durable ? ST_OK : read_present_delayed(r);
    struct message *m = st == ST_OK ? message_of(r, o, false) : NULL;
    uint64_t        digest;
    bool            is_present;

    if (!m)
        return st == ST_OK ? ST_CORRUPT : st;
    digest = delayed_digest((uint64_t)json_integer_at(o, "due_at"), m);
    message_unref(m);
    is_present = match_present_delayed(r, digest);
    if (!is_present && skips_as_published(r, IMPORT_DELAYED_MESSAGES, json_view_at(o, "topic"),
                                          (uint64_t)json_integer_at(o, "due_at")))
        return ST_OK;
    if (!takes_new_item(r, IMPORT_DELAYED_MESSAGES, json_view_at(o, "topic"), digest, is_present))
        return ST_OK;
    r->counts.delayed++;
    return take_message(r, o, IMPORT_DELAYED, VIEW(""));
}

/* ---- sessions ---- */

static struct inside_session session_of(const json_t *o)
{
    return (struct inside_session){ .client_id = json_view_at(o, "clientid"),
                                    .username = json_view_at(o, "username"),
                                    .version = (uint8_t)json_integer_at(o, "version"),
                                    .expiry_s = (uint32_t)json_integer_at(o, "expiry"),
                                    .owner = strtoull(json_view_at(o, "owner").p, NULL, 16) };
}

static void note_session(struct reader *r, json_t *o)
{
    size_t  i;
    json_t *item;

    r->session = json_incref(o);
    json_array_foreach(json_object_get(o, "subscriptions"), i, item) {
        if (is_shared(json_view_at(item, "topic")))
            (void)json_object_set_new(r->groups, json_view_at(item, "topic").p, json_true());
    }
    json_array_foreach(json_object_get(o, "released"), i, item) {
        json_t *released = json_pack("{s:O}", "packet_id", item);

        note_in_flight(r, released);
        json_decref(released);
    }
}

/* It stays connected for the messages that follow. */
static enum status take_session(struct reader *r, json_t *o)
{
    struct inside_session s = session_of(o);
    enum status           st = ST_EXISTS;

    if (s.expiry_s > 0) /* else its time was over */
        st = import_session_begin(r->plan, r->client, &s, json_object_get(o, "subscriptions"));
    if (st == ST_EXISTS) {
        r->counts.skipped++;
        if (s.expiry_s > 0)
            (void)json_object_set_new(r->skipped, s.client_id.p, json_true());
        return ST_OK;
    }
    if (st != ST_OK)
        return st;
    note_session(r, o);
    r->counts.sessions++;
    return ST_OK;
}

/* The session has had all its lines, or the import has failed with `st`. */
static enum status end_session(struct reader *r, enum status st)
{
    if (!r->session)
        return st;
    if (st == ST_OK)
        st = take_window(r);
    if (st == ST_OK)
        st = flush_messages(r);
    import_session_end(r->plan, r->client, json_view_at(r->session, "clientid"), st == ST_OK);
    json_decref(r->session);
    r->session = NULL;
    return st;
}

static enum status take_session_message(struct reader *r, json_t *o)
{
    if (!r->session || !view_eq(json_view_at(o, "clientid"), json_view_at(r->session, "clientid")))
        return ST_OK;    /* of a session that was left alone */
    r->counts.messages++;
    if (json_integer_at(o, "packet_id") == 0 || json_integer_at(o, "qos") == 0)
        return take_message(r, o, IMPORT_QUEUE, json_view_at(o, "clientid"));
    note_in_flight(r, o);
    return ST_OK;
}

/* A group whose members were all here already has its own backlog. */
static enum status take_group_message(struct reader *r, const json_t *o)
{
    enum status st = ST_OK;

    if (!json_object_get(r->groups, json_view_at(o, "group").p))
        return ST_OK;
    if (r->counts.group_messages++ == 0 && !r->dry_run)    /* the groups are in the log before their messages */
        st = import_wait_until_stored(r->broker);
    return st == ST_OK ? take_message(r, o, IMPORT_GROUP, json_view_at(o, "group")) : st;
}

static enum status take_will(struct reader *r, const json_t *o)
{
    struct inside_session s = session_of(o);
    struct message       *will;
    enum status           st = flush_messages(r);

    if (st != ST_OK || json_object_get(r->skipped, s.client_id.p))
        return st;
    if (skips_as_published(r, IMPORT_WILLS, s.client_id,
                           r->plan->history.exported_ms + (uint64_t)json_integer_at(o, "delay") * 1000))
        return ST_OK;
    if (!takes_new_item(r, IMPORT_WILLS, s.client_id, import_digest(DIGEST_WILL, s.client_id, VIEW("")), false))
        return ST_OK;
    will = message_of(r, o, is_retained(o));
    if (!will)
        return ST_CORRUPT;
    s.will = will;
    s.will_delay_s = (uint32_t)json_integer_at(o, "delay");
    st = r->dry_run ? ST_OK : inside_client_leave_will(r->client, &s);
    message_unref(will);
    r->counts.wills += st == ST_OK;
    return st == ST_EXISTS ? ST_OK : st;    /* its client is back */
}

/* ---- action queues ---- */

static enum status report_records(const struct reader *r, enum status st)
{
    if (st == ST_CORRUPT)
        return damaged(r, "not base64");
    if (st != ST_OK)
        log_error(NULL, "import_failed path=%s line=%lu reason=\"%s\"", r->path, r->number,
                  "an action's queue cannot store records: a disk is full, or the cluster has no majority");
    return st;
}

/* The first line names the node and the time of the export, and so identifies the archive. */
static void begin_records(struct reader *r, const json_t *first_line)
{
    r->records = queue_import_new(r->broker, stable_hash(json_view_at(first_line, "node")) ^
                                                 (uint64_t)json_integer_at(first_line, "created_at") << 1);
}

static enum status take_action_record(struct reader *r, const json_t *o)
{
    r->counts.action_records++;
    return r->dry_run ? ST_OK : report_records(r, archive_record_import(r->records, r->number, o));
}

/* ---- all of it ---- */

static void take_omissions(struct reader *r, const json_t *end)
{
    for (unsigned i = 0; i < ARCHIVE_OMISSIONS; i++)
        r->counts.omitted[i] = (unsigned long)json_integer_value(json_array_get(json_object_get(end, "omitted"), i));
}

static enum status take_collection(struct reader *r, const json_t *o)
{
    struct view        kind = json_view_at(o, "kind"), name = json_view_at(json_object_get(o, "fields"), "name");
    struct collection *present =
        collection_find(r->broker, view_eq_str(kind, "queue") ? COLLECTION_QUEUE : COLLECTION_STREAM, name);
    bool is_present = present && !(present->rules.flags & COLLECTION_PARTS); /* that one gains the records */
    bool is_taken =
        takes_new_item(r, IMPORT_COLLECTIONS, name, import_digest(DIGEST_COLLECTION, kind, name), is_present);

    collection_unref(present);
    r->skips_collection = !is_taken || r->dry_run;
    return r->skips_collection ? ST_OK : collection_import_begin(&r->collection, r->broker, o, r->path);
}

static enum status take_collection_message(struct reader *r, const json_t *o)
{
    struct message *m = message_of(r, o, is_retained(o));
    enum status     st = m ? collection_import_add(r->collection, o, m) : ST_CORRUPT;

    message_unref(m);
    return st;
}

static enum status take_line(struct reader *r, const json_t *line)
{
    json_t     *o = json_object_get(line, "message");
    enum status st = o ? take_session_message(r, o) : end_session(r, ST_OK);

    if (o || st != ST_OK)
        return st;
    if ((o = json_object_get(line, "retained")) != NULL)
        return take_retained(r, o);
    if ((st = import_retained_flush(r->plan)) != ST_OK) /* or the collections and sessions that follow would get them */
        return st;
    if ((o = json_object_get(line, "collection_message")) != NULL)
        return r->skips_collection ? ST_OK : take_collection_message(r, o);
    if ((o = json_object_get(line, "collection")) != NULL)
        return take_collection(r, o);
    if ((st = collection_import_end(&r->collection, ST_OK)) != ST_OK)
        return st;
    if (!r->records)
        begin_records(r, line);
    if ((o = json_object_get(line, "action_record")) != NULL)
        return take_action_record(r, o);
    if ((st = report_records(r, queue_import_flush(r->records))) != ST_OK)
        return st;
    if ((o = json_object_get(line, "session")) != NULL) {
        st = flush_messages(r);
        return st == ST_OK ? take_session(r, o) : st;
    }
    if ((o = json_object_get(line, "group_message")) != NULL)
        return take_group_message(r, o);
    if ((o = json_object_get(line, "delayed")) != NULL)
        return take_delayed(r, o);
    if ((o = json_object_get(line, "will")) != NULL)
        return take_will(r, o);
    if ((o = json_object_get(line, "end")) != NULL)
        take_omissions(r, o);
    return ST_OK;
}

/* Settings and tables are small, and may be what relieves a full node. */
static enum status check_room(const struct reader *r, const json_t *line)
{
    if (r->dry_run || !disk_reserve_refuses(&r->broker->state->disk->reserve) || r->number == 1 ||
        json_object_get(line, "settings") || json_object_get(line, "row") || json_object_get(line, "end"))
        return ST_OK;
    log_error(NULL, "import_failed path=%s line=%lu reason=\"a disk has reached its reserve\"", r->path, r->number);
    return ST_LIMIT;
}

/* These lines follow the first one. ST_NOT_FOUND: they have ended. */
static enum status take_federation_line(struct reader *r, const json_t *line)
{
    const json_t *o = json_object_get(line, "federation_queue");

    if (!o)
        return r->number == 1 ? ST_OK : ST_NOT_FOUND;
    if (r->dry_run)
        return archive_federation_check(o, &r->counts.federation_messages) ? ST_OK : ST_CORRUPT;
    return archive_federation_import(r->broker, o, &r->counts.federation_messages, &r->counts.federation_refused);
}

static enum status take_lines(struct reader *r, enum status (*take)(struct reader *r, const json_t *line))
{
    enum status st = ST_OK;
    json_t     *line;

    rewind(r->file);
    r->number = 0;
    while (st == ST_OK && (st = next_line(r, &line)) == ST_OK) {
        st = check_room(r, line);
        if (st == ST_OK)
            st = take(r, line);
        json_decref(line);
    }
    return st == ST_NOT_FOUND ? ST_OK : st;
}

/* ---- the format ---- */

static enum status plan_archive(struct import_plan *p)
{
    struct reader *r = mem_alloc(sizeof(*r));
    enum status    st;

    *r = (struct reader){ .plan = p,
                          .dry_run = p->request->dry_run,
                          .broker = p->broker,
                          .path = p->request->path,
                          .window = json_object(),
                          .skipped = json_object(),
                          .groups = json_object() };
    p->reader = r;
    log_recall_begin(r->logged);
    r->file = fopen(r->path, "re");
    if (!r->file) {
        log_error(NULL, "import_failed path=%s reason=\"%s\"", r->path, strerror(errno));
        return ST_NOT_FOUND;
    }
    st = check_file(r);
    return st == ST_OK && p->conf->node.private_fd_tables ? ST_UNSUPPORTED : st;
}

static enum status import_federation_queues(struct import_plan *p)
{
    return take_lines(p->reader, take_federation_line);
}

static enum status import_messages(struct import_plan *p)
{
    struct reader *r = p->reader;
    enum status    st = import_client_new(p, &r->client);

    if (st == ST_OK)
        st = take_lines(r, take_line);
    st = collection_import_end(&r->collection, end_session(r, st));
    if (st == ST_OK)
        st = flush_messages(r);
    return st == ST_OK && !r->dry_run ? import_wait_until_stored(r->broker) : st;
}

static void write_summary(const struct reader *r, enum status st, struct buffer *out)
{
    if (st == ST_OK && r->dry_run)
        buffer_printf(out, "It is a complete export of Mainspring.\n");
    else if (st == ST_OK)
        buffer_printf(out, "Data has been imported successfully from %s.\n", r->path);
    else if (r->client && (st == ST_EXISTS || st == ST_LIMIT))
        buffer_printf(out, ".\nImported: ");
    else
        return;
    archive_describe(&r->counts, out);
    if (st == ST_OK)
        buffer_printf(out, "\n");
}

static void reader_free(struct reader *r)
{
    assert(!r->session && !r->collection);
    import_batch_free(r->messages);
    queue_import_free(r->records);
    inside_client_free(r->client);
    if (r->file)
        (void)fclose(r->file);
    free(r->line);
    json_decref(r->window);
    json_decref(r->skipped);
    json_decref(r->groups);
    buffer_fini(&r->delayed);
    payload_reader_fini(&r->payloads);
    free(r);
}

static enum status finish_archive(struct import_plan *p, enum status st)
{
    struct reader               *r = p->reader;
    const struct archive_counts *n = &r->counts;

    log_recall_end();
    if (n->federation_refused)
        log_warn(NULL, "federation_backlog_not_imported path=%s messages=%lu", r->path, n->federation_refused);
    if (n->federation_refused && st == ST_OK)
        st = ST_EXISTS;
    if (r->client && !r->dry_run)
        log_info(NULL,
                 "data_imported path=%s result=\"%s\" rows=%lu retained=%lu sessions=%lu messages=%lu skipped=%lu",
                 r->path, status_text(st), n->rows, n->retained, n->sessions, n->messages, n->skipped);
    if (st != ST_OK && buffer_len(&p->error) == 0)
        data_error_describe(DATA_IMPORT, r->path, st, r->logged, &p->error);
    write_summary(r, st, &p->summary);
    reader_free(r);
    return st == ST_NOT_FOUND || st == ST_CORRUPT ? ST_INVALID : st;
}

const struct import_format mainspring_export_format = {
    .name = "mainspring",
    .plan = plan_archive,
    .import_backlogs = import_federation_queues,
    .import_messages = import_messages,
    .finish = finish_archive,
};
