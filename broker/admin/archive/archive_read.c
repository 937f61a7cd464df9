/* archive_read.c - the import of archive.h. */
#include <errno.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "broker/admin/archive/archive.h"
#include "broker/admin/ask.h"
#include "broker/admin/archive/inside_client.h"
#include "broker/admin/shared_settings.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/core/broker.h"
#include "broker/core/protocol/connection.h"
#include "broker/core/durable/durable.h"
#include "broker/core/node_state.h"
#include "broker/core/durable/session/durable_import.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/core/routing/publish.h"
#include "broker/core/session/registry.h"
#include "broker/core/protocol/subscribe.h"
#include "broker/core/worker.h"
#include "cluster/tables/tables.h"

enum { MESSAGES_AT_ONCE = 256, STORED_MS = 30000 };

/* ---- lines ---- */

struct reader {
    struct broker         *broker;
    const char            *path;
    FILE                  *file;
    char                  *line;
    size_t                 room;
    unsigned long          number;
    struct archive_counts *counts;
    struct inside_client  *client;
    struct tables_request *rows;       /* gathered */
    struct messages       *messages;   /* gathered: for one client, or retained */
    char                  *skipped;    /* client id of the last session that was there already */
};

static enum status damaged(const struct reader *r, const char *why)
{
    log_error(NULL, "archive_refused path=%s line=%lu reason=\"%s\"", r->path, r->number, why);
    return ST_CORRUPT;
}

/* ST_NOT_FOUND: the end. */
static enum status next_line(struct reader *r, json_t **out)
{
    ssize_t len = getline(&r->line, &r->room, r->file);

    if (len < 0 && !ferror(r->file))
        return ST_NOT_FOUND;
    if (len < 0) {
        log_error(NULL, "import_failed path=%s line=%lu reason=\"%s\"", r->path, r->number + 1, strerror(errno));
        return ST_IO;
    }
    r->number++;
    *out = json_loadb(r->line, (size_t)len, JSON_REJECT_DUPLICATES, NULL);
    return *out ? ST_OK : damaged(r, "not a JSON object");
}

static struct view text_of(const json_t *o, const char *field)
{
    const json_t *v = json_object_get(o, field);

    return (struct view){ json_is_string(v) ? json_string_value(v) : "", json_string_length(v) };
}

static json_int_t number_of(const json_t *o, const char *field)
{
    return json_integer_value(json_object_get(o, field));
}

/* ---- first: is it whole? ---- */

static bool has_text(const json_t *o, const char *field) { return json_is_string(json_object_get(o, field)); }

static bool is_message(const json_t *o)
{
    return has_text(o, "topic") && has_text(o, "payload") && has_text(o, "props") &&
           topic_name_valid(text_of(o, "topic")) && number_of(o, "qos") >= 0 && number_of(o, "qos") <= 2;
}

static bool is_session(const json_t *o)
{
    const json_t *list = json_object_get(o, "subscriptions");
    size_t        i;
    json_t       *s;

    json_array_foreach(list, i, s) {
        struct topic_filter f;

        if (!topic_filter_parse(text_of(s, "topic"), &f) || number_of(s, "qos") < 0 || number_of(s, "qos") > 2)
            return false;
    }
    return json_is_array(list) && has_text(o, "clientid") && text_of(o, "clientid").len <= UINT16_MAX &&
           number_of(o, "expiry") >= 0 && number_of(o, "expiry") <= UINT32_MAX;
}

/* Counts a line; false: not one of format 1. */
static bool count_line(const json_t *line, struct archive_counts *n)
{
    const json_t *o;

    if ((o = json_object_get(line, "row")) != NULL) {
        n->rows++;
        return number_of(o, "table") > 0 && number_of(o, "table") < 256 && has_text(o, "key") && has_text(o, "value");
    }
    if (json_object_get(line, "settings"))
        return has_text(line, "settings");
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
        return is_message(o) && has_text(o, "clientid");
    }
    return false;
}

static bool same_counts(const json_t *end, const struct archive_counts *n)
{
    return number_of(end, "rows") == (json_int_t)n->rows && number_of(end, "retained") == (json_int_t)n->retained &&
           number_of(end, "sessions") == (json_int_t)n->sessions &&
           number_of(end, "messages") == (json_int_t)n->messages;
}

static enum status check_settings(const struct reader *r, struct view text)
{
    enum status st = shared_settings_fit(r->broker, text);

    return st == ST_INVALID ? damaged(r, "this node cannot use its settings") : st;
}

static enum status check_line(struct reader *r, const json_t *line, struct archive_counts *n, bool *ended)
{
    const json_t *end = json_object_get(line, "end");

    if (r->number == 1)
        return view_eq_str(text_of(line, "archive"), "mainspring") && number_of(line, "format") == 1
                   ? ST_OK
                   : damaged(r, "not an archive of format 1");
    if (*ended)
        return damaged(r, "something follows the end");
    if (end) {
        *ended = true;
        return same_counts(end, n) ? ST_OK : damaged(r, "it does not have what its end says");
    }
    if (!count_line(line, n))
        return damaged(r, "not a line of an archive");
    return json_object_get(line, "settings") ? check_settings(r, text_of(line, "settings")) : ST_OK;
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
    if (!ended)
        return damaged(r, "it has no end");
    rewind(r->file);
    r->number = 0;
    return ST_OK;
}

/* ---- rows ---- */

static enum status flush_rows(struct reader *r)
{
    struct tables_request *rows = r->rows;

    r->rows = NULL;
    return rows ? tables_commit_wait(r->broker->state->tables, rows) : ST_OK;
}

static enum status take_row(struct reader *r, const json_t *o)
{
    struct buffer key;
    struct buffer value;
    enum status   st = ST_OK;

    if (!archive_has_table((int)number_of(o, "table")))    /* an older build's */
        return ST_OK;
    buffer_init(&key);
    buffer_init(&value);
    if (!base64_read(text_of(o, "key"), &key) || !base64_read(text_of(o, "value"), &value))
        st = damaged(r, "not base64");
    if (st == ST_OK && r->rows && !tables_request_has_room(r->rows, buffer_len(&key), buffer_len(&value)))
        st = flush_rows(r);
    if (st == ST_OK) {
        if (!r->rows)
            r->rows = tables_request_new();
        tables_request_put(r->rows, (enum tables_id)number_of(o, "table"), TABLES_ALWAYS, buffer_view(&key),
                           buffer_view(&value));
        r->counts->rows++;
    }
    buffer_fini(&key);
    buffer_fini(&value);
    return st;
}

/* ---- messages ---- */

/* For the queue of one client, or (client_id.p NULL) to be published as retained. */
struct messages {
    struct question question;    /* first */
    struct view     client_id;   /* owned */
    unsigned        count;
    struct queued   items[MESSAGES_AT_ONCE];
    atomic_bool     done;
};

static void free_messages(struct question *question)
{
    struct messages *q = (struct messages *)question;

    for (unsigned i = 0; i < q->count; i++)
        message_unref(q->items[i].message);
    free((char *)(uintptr_t)q->client_id.p);
    free(q);
}

/* Into the log; or, of a session that is not durable, into the queue, from which nothing is sent while its maker
 * acknowledges nothing. */
static void deliver(struct worker *w, struct question *question)
{
    struct messages *q = (struct messages *)question;
    struct session  *s = registry_session_on(w->broker->registry, q->client_id, w);

    if (!s)
        return;
    if (!s->durable && !s->mqueue)
        s->mqueue = mqueue_new(UINT32_MAX);    /* what was kept there is kept here */
    for (unsigned i = 0; i < q->count; i++) {
        if (s->durable)
            durable_import(s, &q->items[i]);
        else
            session_requeue(s, q->items[i]);
    }
    if (!s->durable)
        q->count = 0;    /* references the queue has taken over */
    atomic_store(&q->done, true);
}

static void publish_retained(struct worker *w, struct question *question)
{
    struct messages *q = (struct messages *)question;

    for (unsigned i = 0; i < q->count; i++) {
        const struct message *m = q->items[i].message;

        (void)publish_parts(w, &(struct message_parts){ .topic = message_topic(m),
                                                        .payload = message_payload(m),
                                                        .props = message_props(m),
                                                        .sender = message_sender_bytes(m),
                                                        .qos = m->qos,
                                                        .flags = m->flags,
                                                        .expiry_s = m->expiry_s,
                                                        .now_ms = w->now_ms });
    }
    atomic_store(&q->done, true);
}

/* What workers proposed is on disk. */
static enum status wait_until_stored(const struct broker *b)
{
    uint64_t until_ms = clock_monotonic_ms() + STORED_MS;

    while (b->durable && !durable_drained(b->durable)) {
        if (clock_monotonic_ms() > until_ms)
            return ST_IN_DOUBT;
        (void)nanosleep(&(struct timespec){ 0, 5000000 }, NULL);
    }
    return ST_OK;
}

static enum status flush_messages(struct reader *r)
{
    struct messages *q = r->messages;
    enum status      st;

    if (!q)
        return ST_OK;
    r->messages = NULL;
    st =
        question_ask(&q->question, r->broker, q->client_id.p ? ASK_ALL : 0) && atomic_load(&q->done) ? ST_OK : ST_AGAIN;
    question_unref(&q->question);
    return st == ST_OK ? wait_until_stored(r->broker) : st;
}

static bool belongs(const struct messages *q, struct view client_id)
{
    return q && q->count < MESSAGES_AT_ONCE && !q->client_id.p == !client_id.p && view_eq(q->client_id, client_id);
}

static enum status take_message(struct reader *r, const json_t *o, struct view client_id)
{
    const json_t        *expires = json_object_get(o, "expires_in");
    struct message_parts parts = { .topic = text_of(o, "topic"),
                                   .qos = (uint8_t)number_of(o, "qos"),
                                   .flags =
                                       (uint8_t)((client_id.p ? 0 : MESSAGE_RETAIN) | (expires ? MESSAGE_EXPIRES : 0)),
                                   .expiry_s = (uint32_t)json_integer_value(expires),
                                   .now_ms = clock_monotonic_ms() };
    enum status          st = belongs(r->messages, client_id) ? ST_OK : flush_messages(r);
    struct buffer        payload;
    struct buffer        props;
    struct buffer        sender;

    if (st != ST_OK)
        return st;
    buffer_init(&payload);
    buffer_init(&props);
    buffer_init(&sender);
    if (!r->messages) {
        r->messages = mem_zalloc(sizeof(*r->messages));
        question_init(&r->messages->question, client_id.p ? deliver : publish_retained, free_messages);
        if (client_id.p)
            r->messages->client_id = (struct view){ mem_strndup(client_id), client_id.len };
    }
    if (base64_read(text_of(o, "payload"), &payload) && base64_read(text_of(o, "props"), &props)) {
        parts.payload = buffer_view(&payload);
        parts.props = buffer_view(&props);
        if (base64_read(text_of(o, "sender"), &sender) && buffer_len(&sender) <= UINT16_MAX)
            parts.sender = buffer_view(&sender);
        r->messages->items[r->messages->count++] =
            (struct queued){ .message = message_new(&parts),
                             .qos = parts.qos,
                             .retain = json_is_true(json_object_get(o, "retain")),
                             .subscription_id = (uint32_t)number_of(o, "id") };
    } else {
        st = damaged(r, "not base64");
    }
    buffer_fini(&payload);
    buffer_fini(&props);
    buffer_fini(&sender);
    return st;
}

/* ---- sessions ---- */

struct subscriptions {
    struct question question;    /* first */
    json_t         *session;     /* a copy of its own: workers read it */
};

static void free_subscriptions(struct question *question)
{
    struct subscriptions *q = (struct subscriptions *)question;

    json_decref(q->session);
    free(q);
}

/* Retained messages are not sent again: they would go to the maker. */
static void subscribe(struct worker *w, struct question *question)
{
    const struct subscriptions *q = (const struct subscriptions *)question;
    struct session             *s = registry_session_on(w->broker->registry, text_of(q->session, "clientid"), w);
    size_t                      i;
    json_t                     *sub;

    if (!s || !s->connection)
        return;
    json_array_foreach(json_object_get(q->session, "subscriptions"), i, sub) {
        struct sub_options o = { .qos = (uint8_t)number_of(sub, "qos"),
                                 .no_local = number_of(sub, "nl") != 0,
                                 .retain_as_published = number_of(sub, "rap") != 0,
                                 .retain_handling = 2,
                                 .id = (uint32_t)number_of(sub, "id") };
        enum mqtt_reason reason = subscribe_on_behalf(s, s->connection->client, text_of(sub, "topic"), &o);

        if (reason != RC_SUCCESS)
            log_warn(NULL, "subscription_not_imported clientid=\"%.*s\" topic=\"%.*s\" reason=%s",
                     VIEW_ARG(session_client_id(s)), VIEW_ARG(text_of(sub, "topic")), reason_name((uint8_t)reason));
    }
}

static bool subscribe_all(struct reader *r, const json_t *session)
{
    struct subscriptions *q = mem_zalloc(sizeof(*q));
    bool                  answered;

    question_init(&q->question, subscribe, free_subscriptions);
    q->session = json_deep_copy(session);
    answered = question_ask(&q->question, r->broker, ASK_ALL);
    question_unref(&q->question);
    return answered;
}

/* It stays connected for the messages that follow. */
static enum status take_session(struct reader *r, const json_t *o)
{
    struct view id = text_of(o, "clientid");
    enum status st = ST_EXISTS;    /* without an expiry: its time was over */

    if (number_of(o, "expiry") > 0)
        st = inside_client_make(r->client, id, (uint32_t)number_of(o, "expiry"));
    if (st == ST_EXISTS) {
        r->counts->skipped++;
        free(r->skipped);
        r->skipped = mem_strndup(id);
        return ST_OK;
    }
    if (st == ST_OK && !subscribe_all(r, o))
        st = ST_AGAIN;
    r->counts->sessions += st == ST_OK;
    return st;
}

/* ---- all of it ---- */

static enum status take_line(struct reader *r, const json_t *line)
{
    const json_t *o;
    enum status   st = ST_OK;

    if ((o = json_object_get(line, "row")) != NULL)
        return take_row(r, o);
    if (json_object_get(line, "settings"))
        return shared_settings_replace(text_of(line, "settings"));
    if ((o = json_object_get(line, "retained")) != NULL) {
        r->counts->retained++;
        return take_message(r, o, VIEW_NONE);
    }
    if ((o = json_object_get(line, "session")) != NULL) {
        st = flush_messages(r);
        inside_client_leave(r->client);    /* the one before has all it is owed */
        return st == ST_OK ? take_session(r, o) : st;
    }
    if ((o = json_object_get(line, "message")) != NULL &&
        !(r->skipped && view_eq_str(text_of(o, "clientid"), r->skipped))) {
        r->counts->messages++;
        return take_message(r, o, text_of(o, "clientid"));
    }
    return ST_OK;
}

static enum status take_file(struct reader *r)
{
    enum status st = ST_OK;
    json_t     *line;

    while (st == ST_OK && (st = next_line(r, &line)) == ST_OK) {
        st = take_line(r, line);
        json_decref(line);
    }
    if (st == ST_NOT_FOUND)
        st = flush_rows(r);
    if (st == ST_OK)
        st = flush_messages(r);
    inside_client_leave(r->client);
    return st == ST_OK ? wait_until_stored(r->broker) : st;
}

enum status archive_import(struct broker *b, const char *path, struct archive_counts *out)
{
    struct reader r = { .broker = b, .path = path, .file = fopen(path, "re"), .counts = out };
    struct conf  *conf = broker_conf(b);
    enum status   st = ST_UNSUPPORTED;

    *out = (struct archive_counts){ 0 };
    if (!r.file) {
        log_error(NULL, "import_failed path=%s reason=\"%s\"", path, strerror(errno));
        st = ST_NOT_FOUND;
    } else if (!conf->node.private_fd_tables) {
        st = check_file(&r);
        r.client = st == ST_OK ? inside_client_new(b) : NULL;
        if (st == ST_OK)
            st = r.client ? take_file(&r) : ST_IO;
        log_info(NULL,
                 "data_imported path=%s result=\"%s\" rows=%lu retained=%lu sessions=%lu messages=%lu skipped=%lu",
                 path, status_text(st), out->rows, out->retained, out->sessions, out->messages, out->skipped);
    }
    if (r.rows)
        tables_request_free(r.rows);
    if (r.messages)
        question_unref(&r.messages->question);
    inside_client_free(r.client);
    if (r.file)
        (void)fclose(r.file);
    free(r.line);
    free(r.skipped);
    conf_unref(conf);
    return st;
}

enum status archive_check(struct broker *b, const char *path)
{
    struct reader r = { .broker = b, .path = path, .file = fopen(path, "re") };
    enum status   st = r.file ? check_file(&r) : ST_NOT_FOUND;

    if (r.file)
        (void)fclose(r.file);
    free(r.line);
    return st;
}
