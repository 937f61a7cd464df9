/* api_streams.c - the routes of streams, queues, dead letters and replays. */
#include "broker/admin/streams/api_streams.h"

#include <inttypes.h>
#include <stdlib.h>

#include "bridge/action_progress.h"
#include "bridge/federation/status/federation_status.h"
#include "bridge/queue/site_progress.h"
#include "broker/admin/api/api.h"
#include "broker/admin/api/consequences.h"
#include "broker/admin/routing/base64_json.h"
#include "broker/admin/routing/schema.h"
#include "broker/admin/settings/settings.h"
#include "broker/admin/streams/collection_wait.h"
#include "broker/admin/streams/repair_stream.h"
#include "broker/admin/streams/replay.h"
#include "broker/admin/streams/stream_query.h"
#include "broker/core/broker.h"
#include "broker/core/durable/stream/collection_spec.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/receipts/parts_stream.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"
#include "storage/queue/source_progress.h"
#include "storage/shard/collection/annex.h"

enum { SHOWN_PAYLOAD_MAX = 64 * KIB, WHOLE_PAYLOAD_MAX = 16 * MIB, SHOWN_MESSAGES_MAX = 1000, SHOWN_BYTES_MAX = 8 * MIB };

/* The routes of both kinds share their functions. */
static enum collection_kind kind_of(const struct call *c)
{
    return strstr(c->route->path, "queue") ? COLLECTION_QUEUE : COLLECTION_STREAM;
}

static bool has_parts_stream(const struct call *c)
{
    struct collection *found = collection_find(c->broker, kind_of(c), VIEW(PARTS_STREAM));

    collection_unref(found);
    return found && c->broker->durable;
}

/* False after an answer, as for the next two. What exists can be seen and deleted in any case. */
static bool is_available(struct call *c, bool creates)
{
    const char *why = collections_unavailable(c->broker, c->conf, kind_of(c));

    if (!why || has_parts_stream(c) || (!creates && collections_count(c->broker, kind_of(c)) > 0))
        return true;
    reply_error(c, 503, "SERVICE_UNAVAILABLE", "%s", why);
    return false;
}

/* The older routes name one by its filter. */
static struct collection *named(struct call *c, bool needs_store)
{
    struct collection *found;
    struct buffer      older = { 0 };

    if (!is_available(c, needs_store))
        return NULL;
    buffer_printf(&older, "/%s", c->path[0].p);
    found = collection_find(c->broker, kind_of(c), c->path[0]);
    if (!found)
        found = collection_find(c->broker, kind_of(c), buffer_view(&older));
    if (!found)
        reply_error(c, 404, "NOT_FOUND", "Message %s not found", collection_kind_name(kind_of(c)));
    buffer_fini(&older);
    return found;
}

static bool is_done(struct call *c, enum status st)
{
    if (st == ST_EXISTS)
        reply_error(c, 400, "ALREADY_EXISTS", "Message %s already exists", collection_kind_name(kind_of(c)));
    else if (st == ST_NOT_FOUND)
        reply_error(c, 404, "NOT_FOUND", "Message %s not found", collection_kind_name(kind_of(c)));
    else if (st == ST_LIMIT)
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "The disk is below its reserve");
    else if (st != ST_OK && c->route->method == HTTP_GET)
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "A shard did not answer in time; this node may have no quorum");
    else if (st != ST_OK)
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "A shard did not answer in time; a change may still take effect");
    return st == ST_OK;
}

static bool is_stored(struct call *c, struct collection *made, bool is_new)
{
    enum status st = collection_put_wait(c->broker, made, is_new);

    if (st != ST_LIMIT)
        return is_done(c, st);
    reply_error(c, 400, "BAD_REQUEST", "The settings of a %s, with its key_expression, may have %d bytes",
                collection_kind_name(kind_of(c)), TABLES_VALUE_MAX);
    return false;
}

static bool read_time(struct call *c, const char *field, const char *text, uint64_t otherwise, uint64_t *unix_us)
{
    uint64_t ms;

    if (!text)
        *unix_us = otherwise;
    else if (strcmp(text, "earliest") == 0 || strcmp(text, "latest") == 0)
        *unix_us = text[0] == 'e' ? STREAM_EARLIEST : STREAM_LATEST;
    else if (api_time_parse(text, &ms) && ms < UINT64_C(1) << 46)
        *unix_us = ms * 1000;
    else {
        reply_error(c, 400, "BAD_REQUEST", "%s: must be earliest, latest, an RFC 3339 time or Unix milliseconds",
                    field);
        return false;
    }
    return true;
}

/* ---- streams and queues ---- */

void api_collections(struct call *c)
{
    struct view            after = call_query(c, "cursor");
    uint64_t               limit = call_query_number(c, "limit", 100);
    struct collection_list all;
    json_t                *data, *meta;
    const char            *last = NULL;

    if (!is_available(c, false))
        return;
    if (after.len > 0 && after.p[0] != '/' && !view_eq_str(after, PARTS_STREAM) && !collection_name_is_valid(after)) {
        reply_error(c, 400, "BAD_REQUEST", "cursor: must be the meta.cursor of an earlier answer");
        return;
    }
    all = collections_list(c->broker);
    data = json_array();
    meta = json_pack("{s:b}", "hasnext", 0);
    for (size_t i = 0; i < all.count; i++) {
        if (all.items[i]->kind != kind_of(c) || (after.p && strcmp(all.items[i]->name.p, after.p) <= 0))
            continue;
        if (last && json_array_size(data) >= limit) {
            (void)json_object_update_new(meta, json_pack("{s:b, s:s}", "hasnext", 1, "cursor", last));
            break;
        }
        (void)json_array_append_new(data, collection_to_json(all.items[i]));
        last = all.items[i]->name.p;
    }
    collection_list_fini(&all);
    reply_json(c, 200, json_pack("{s:o, s:o}", "data", data, "meta", meta));
}

static bool is_older_route(const struct call *c)
{
    return view_starts_with(view_of(c->route->path), VIEW("/message_"));
}

static bool exceeds_retention_cap(const struct call *c, const struct collection *made)
{
    return json_object_get(c->body, "data_retention_period") &&
           collection_retention_ms(made, c->conf) < made->rules.retention_ms;
}

/* False after an answer. `made` is NULL if `why` says so. */
static bool is_acceptable(struct call *c, const struct collection *made, bool is_new, const struct buffer *why)
{
    if (!made)
        reply_error(c, 400, "BAD_REQUEST", "%.*s", VIEW_ARG(buffer_view(why)));
    else if (is_new && made->kind == COLLECTION_QUEUE && made->key && !(made->rules.flags & COLLECTION_LAST_VALUE))
        reply_error(c, 400, "BAD_REQUEST", "key_expression: only a last-value queue has one");
    else if (is_new && (made->rules.flags & COLLECTION_PARTS ||
                        (made->name.p[0] == '/' && made->kind == COLLECTION_QUEUE && !is_older_route(c))))
        reply_error(c, 400, "BAD_REQUEST", "name: must begin with a letter or digit");
    else if (json_object_get(c->body, "data_retention_period") && made->rules.retention_ms < 1000)
        reply_error(c, 400, "BAD_REQUEST", "data_retention_period: must be at least 1s. Give a unit, as in 30d.");
    else if (exceeds_retention_cap(c, made))
        reply_error(c, 400, "BAD_REQUEST", "data_retention_period: must be at most %s; raise that setting first",
                    made->kind == COLLECTION_STREAM ? "streams.regular_stream_retention_period"
                                                    : "mq.regular_queue_retention_period");
    else
        return true;
    return false;
}

/* Takes over `made` and `why`. */
static void store(struct call *c, struct collection *made, bool is_new, struct buffer *why)
{
    collection_fit_to_level(c->broker, made);
    if (is_acceptable(c, made, is_new, why) && is_stored(c, made, is_new))
        reply_json(c, 200, collection_to_json(made));
    collection_unref(made);
    buffer_fini(why);
}

/* A generated client sends null for a field that it leaves unset. */
static struct collection *requested_collection(struct call *c, struct collection *old, struct buffer *why)
{
    schema_coerce(kind_of(c) == COLLECTION_STREAM ? "@stream_fields" : "@queue_fields", c->body);
    return collection_from_request(c->conf, kind_of(c), old, c->body, why);
}

void api_collections_add(struct call *c)
{
    struct buffer why = { 0 };

    if (!is_available(c, true))
        return;
    if (collections_are_off(c->conf, kind_of(c))) {
        reply_error(c, 503, "SERVICE_UNAVAILABLE", "Not enabled: set %s.enable = true",
                    kind_of(c) == COLLECTION_STREAM ? "streams" : "mq");
        return;
    }
    if (collections_are_full(c->broker, c->conf, kind_of(c))) {
        if (kind_of(c) == COLLECTION_STREAM)
            reply_error(c, 400, "MAX_STREAM_COUNT_REACHED", "streams.max_stream_count is reached");
        else
            reply_error(c, 400, "MAX_QUEUE_COUNT_REACHED", "mq.max_queue_count is reached");
        return;
    }
    if (!json_object_get(c->body, "name") && is_older_route(c)) /* as in EMQX 6.0 */
        (void)json_object_set_new(c->body, "name", json_sprintf("/%s", call_string(c, "topic_filter", "")));
    store(c, requested_collection(c, NULL, &why), true, &why);
}

void api_collection(struct call *c)
{
    struct collection *found = named(c, false);

    if (found)
        reply_json(c, 200, collection_to_json(found));
    collection_unref(found);
}

/* False after an answer. */
static bool is_editable(struct call *c, const struct collection *old)
{
    if (!collection_is_declared(c->conf, old))
        return true;
    reply_error(c, 400, "BAD_REQUEST", "This %s follows the setting %s.declared; change it there",
                collection_kind_name(old->kind), old->kind == COLLECTION_STREAM ? "streams" : "mq");
    return false;
}

void api_collection_change(struct call *c)
{
    struct buffer      why = { 0 };
    struct collection *old = is_done(c, tables_barrier_wait(c->broker->state->tables)) ? named(c, true) : NULL;

    if (old && is_editable(c, old))
        store(c, requested_collection(c, old, &why), false, &why);
    collection_unref(old);
}

/* The count is that of ordinals, which may include acknowledged or replaced messages. NULL after an answer. */
static json_t *describe_expiry(struct call *c, struct collection *of, uint64_t retention_ms)
{
    uint64_t      now_ms = clock_unix_ms(), from_ms = now_ms - min_u64(retention_ms, now_ms), older = 0, all = 0;
    bool          is_exact = of->kind == COLLECTION_STREAM && !(of->rules.flags & COLLECTION_LAST_VALUE);
    struct survey s;
    enum status   st = collection_survey_wait(c->broker, of, (struct survey_wish){ .from_us = from_ms * 1000 }, &s);

    for (unsigned i = 0; i < s.count; i++) {
        const struct surveyed_place *place = &s.places[i];

        all += place->figures.count;
        if (place->start > place->figures.floor)
            older += min_u64(place->start - place->figures.floor - 1, place->figures.count);
    }
    free(s.places);
    if (!is_done(c, st == ST_NOT_FOUND ? ST_OK : st))
        return NULL;
    return json_sprintf("Older messages are deleted: now %s%" PRIu64 " of %" PRIu64 ".",
                        is_exact || older == 0 ? "" : "up to ", older, all);
}

json_t *api_collection_preview_change(struct call *c)
{
    struct buffer      why = { 0 };
    struct collection *old = named(c, true);
    bool               may_edit = old && is_editable(c, old);
    struct collection *made = may_edit ? requested_collection(c, old, &why) : NULL;
    json_t            *sentence = NULL;

    if (may_edit && is_acceptable(c, made, false, &why) &&
        collection_retention_ms(made, c->conf) < collection_retention_ms(old, c->conf))
        sentence = describe_expiry(c, old, collection_retention_ms(made, c->conf));
    collection_unref(made);
    collection_unref(old);
    buffer_fini(&why);
    return sentence;
}

void api_collection_delete(struct call *c)
{
    struct collection *found = named(c, false);

    if (found && found->rules.flags & COLLECTION_PARTS)
        reply_error(c, 400, "BAD_REQUEST",
                    "The stream " PARTS_STREAM " is built in. To free its space, set its data_retention_period.");
    else if (found && !consequences_stop(c) && is_done(c, collection_delete_wait(c->broker, found)))
        reply_nothing(c);
    collection_unref(found);
}

/* ---- settings ---- */

static struct view root_of(const struct call *c)
{
    return kind_of(c) == COLLECTION_STREAM ? VIEW("streams") : VIEW("mq");
}

void api_collections_conf(struct call *c)
{
    struct view root = root_of(c);
    json_t     *shown = settings_shown(c, &root, 1);

    (void)json_object_set_new(shown, "auto_create",
                              json_pack("{s:o, s:o}", "regular", collection_auto_create_json(c->conf, kind_of(c), false), "lastvalue",
                                        collection_auto_create_json(c->conf, kind_of(c), true)));
    (void)json_object_del(shown, "quota");
    reply_json(c, 200, shown);
}

static void put_conf(struct call *c)
{
    struct view root = root_of(c);

    if (json_is_false(json_object_get(c->body, "enable")) && collections_count(c->broker, kind_of(c)) > 0)
        reply_error(c, 400, "BAD_REQUEST", "enable: cannot be false while a %s exists",
                    collection_kind_name(kind_of(c)));
    else if (settings_merge(c, &root, 1, json_incref(c->body)))
        reply_nothing(c);
}

void api_collections_conf_put(struct call *c)
{
    settings_update(c, api_collections_conf, put_conf);
}

/* ---- contents ---- */

/* False after an answer. */
static bool sum_up(struct call *c, struct collection *of, bool dead_letters, struct collection_figures *sum,
                   uint64_t *reach_ms)
{
    struct survey s;
    enum status   st = collection_survey_wait(c->broker, of, (struct survey_wish){ .dead_letters = dead_letters }, &s);

    *sum = (struct collection_figures){ 0 };
    for (unsigned i = 0; i < s.count; i++) {
        const struct collection_figures *f = &s.places[i].figures;

        sum->count += f->count;
        sum->bytes += f->bytes;
        sum->head += f->head;
        sum->dropped += f->dropped;
        sum->done_ms = max_u64(sum->done_ms, f->done_ms);
        sum->newest_us = max_u64(sum->newest_us, f->newest_us);
        if (f->oldest_us && (!sum->oldest_us || f->oldest_us < sum->oldest_us))
            sum->oldest_us = f->oldest_us;
    }
    if (reach_ms && st == ST_OK)
        *reach_ms = repair_stream_complete_since_ms(c->broker, c->conf, &s);
    free(s.places);
    return is_done(c, st == ST_NOT_FOUND ? ST_OK : st);
}

static json_t *stamp_json(uint64_t stamp_us)
{
    return stamp_us ? json_time(stream_stamp_to_unix(stamp_us) / 1000) : json_null();
}

void api_collection_metrics(struct call *c)
{
    struct collection        *found = named(c, true);
    struct collection_figures own, dead = { 0 };
    uint64_t                  reach_ms = 0;

    if (found && sum_up(c, found, false, &own, &reach_ms) &&
        (found->kind == COLLECTION_STREAM || sum_up(c, found, true, &dead, NULL))) {
        uint64_t retention_ms = collection_retention_ms(found, c->conf);
        json_t  *o = json_pack("{s:I, s:I, s:I, s:I, s:o, s:o, s:o}", "messages", (json_int_t)own.count, "bytes", (json_int_t)own.bytes, "stored",
                               (json_int_t)own.head, "dropped", (json_int_t)own.dropped + (json_int_t)dead.dropped, "oldest_at", stamp_json(own.oldest_us),
                               "newest_at", stamp_json(own.newest_us), "retention_period",
                               retention_ms == UINT64_MAX ? json_string("infinity") : json_integer((json_int_t)retention_ms));

        if (found->rules.flags & COLLECTION_PARTS)
            (void)json_object_set_new(o, "discards",
                                      json_boolean(found->is_discardable && !parts_stream_is_pinned(c->broker)));
        if (reach_ms)
            (void)json_object_set_new(o, "reaches_back_to", json_time(reach_ms));
        if (found->kind == COLLECTION_QUEUE)
            (void)json_object_update_new(o, json_pack("{s:I, s:o}", "dead_letters", (json_int_t)dead.count,
                                                      "last_done_at", stamp_json(own.done_ms * 1000)));
        reply_json(c, 200, o);
    }
    collection_unref(found);
}

static json_t *message_row(const struct collection *of, const struct message *m, size_t shown_bytes)
{
    struct annex a = annex_of_message(m);
    struct view  key = annex_key(&a, of->rules.id, of->key != NULL);
    json_t      *row = json_pack("{s:o, s:i, s:o, s:I, s:I, s:o, s:o}", "topic", json_text(message_topic(m)), "qos", m->qos, "payload",
                                 base64_json((struct view){ message_payload(m).p, shown_bytes }), "payload_bytes",
                                 (json_int_t)m->payload_len, "ts", (json_int_t)stream_stamp_to_unix(a.ts_us), "stored_at", stamp_json(a.ts_us), "key",
                                 key.p ? json_text(key) : json_null());
    uint64_t     made_ms = of->rules.flags & COLLECTION_PARTS ? parts_stream_time_ms(m) : 0;

    if (made_ms)
        (void)json_object_set_new(row, "made_at", json_time(made_ms));
    api_set_sender(row, m);
    return row;
}

struct message_page {
    struct collection *of;
    json_t            *rows;
    uint64_t           limit;
    size_t             payload_max, bytes;
};

static bool add_message(void *page, const struct message *m)
{
    struct message_page *p = page;
    size_t               shown_bytes = min_size(m->payload_len, p->payload_max);

    if (json_array_size(p->rows) >= p->limit || p->bytes >= SHOWN_BYTES_MAX)
        return false;
    (void)json_array_append_new(p->rows, message_row(p->of, m, shown_bytes));
    p->bytes += m->topic_len + shown_bytes;
    return true;
}

/* False after an answer. */
static bool read_stream_query(struct call *c, struct stream_query *q)
{
    *q = (struct stream_query){ .topic_filter = call_query(c, "topic"), .key = call_query(c, "key"), .cursor = call_query(c, "cursor") };
    if (!read_time(c, "start", call_query(c, "start").p, STREAM_EARLIEST, &q->start_us) ||
        !read_time(c, "end", call_query(c, "end").p, STREAM_LATEST, &q->end_us))
        return false;
    if (q->end_us < q->start_us)
        reply_error(c, 400, "BAD_REQUEST", "end: must not be earlier than start");
    else if (q->topic_filter.p && !topic_filter_valid(q->topic_filter))
        reply_error(c, 400, "BAD_REQUEST", "topic: must be a topic name or filter");
    else
        return true;
    return false;
}

static void reply_with_messages(struct call *c, struct collection *of, const struct stream_query *q)
{
    bool                is_whole = call_query_has(c, "whole_payloads", VIEW("true"));
    struct message_page page = { .of = of,
                                 .rows = json_array(),
                                 .limit = min_u64(call_query_number(c, "limit", 100), SHOWN_MESSAGES_MAX),
                                 .payload_max = is_whole ? WHOLE_PAYLOAD_MAX : SHOWN_PAYLOAD_MAX };
    struct buffer       cursor = { 0 };
    enum status         st = stream_query_run(c->broker, of, q, add_message, &page, &cursor);
    bool                has_next = buffer_len(&cursor) > 0;
    bool                is_truncated = has_next && json_array_size(page.rows) < page.limit;
    bool                shows_reach = of->kind == COLLECTION_STREAM && !has_next && json_array_size(page.rows) == 0;
    struct collection_figures sum = { 0 };

    if (st == ST_INVALID)
        reply_error(c, 400, "BAD_REQUEST", "cursor: must be the meta.cursor of an earlier answer");
    else if (is_done(c, st) && (!shows_reach || sum_up(c, of, false, &sum, nullptr)))
        reply_json(c, 200,
                   json_pack("{s:O, s:o*, s:{s:b, s:o*, s:o*}}", "data", page.rows, "truncated", is_truncated ? json_true() : NULL,
                             "meta", "hasnext", has_next, "cursor", has_next ? json_text(buffer_view(&cursor)) : NULL,
 "oldest_at", sum.oldest_us ? stamp_json(sum.oldest_us) : NULL));
    json_decref(page.rows);
    buffer_fini(&cursor);
}

/* Of a stream its messages, and of a queue its dead letters. */
void api_collection_messages(struct call *c)
{
    struct collection  *found = named(c, true);
    struct stream_query q;

    if (found && read_stream_query(c, &q))
        reply_with_messages(c, found, &q);
    collection_unref(found);
}

/* In a last-value queue they keep their times, which decide between two messages of one key. */
static enum status move_back(struct broker *b, const struct survey *dead)
{
    bool                    keeps_times = dead->collection->rules.flags & COLLECTION_LAST_VALUE;
    struct collection_scan *scan = collection_scan_open(b, dead);
    struct message *const  *page;
    size_t                  count = 1;
    enum status             st = ST_OK;

    while (st == ST_OK && count > 0) {
        st = collection_scan_next(scan, &page, &count);
        if (st == ST_OK)
            st = collection_append_wait(b, dead->collection->text, page, count, keeps_times);
    }
    collection_scan_close(scan);
    return st;
}

/* POST puts them back into the queue first. */
void api_queue_dead_letters_end(struct call *c)
{
    struct collection *found = named(c, true);
    struct survey      s = { 0 };
    uint64_t           count = 0;

    if (found && is_done(c, collection_survey_wait(c->broker, found, (struct survey_wish){ .ensures = true, .dead_letters = true }, &s)) &&
        (c->route->method != HTTP_POST || is_done(c, move_back(c->broker, &s))) && is_done(c, collection_release_wait(c->broker, &s))) {
        for (unsigned i = 0; i < s.count; i++)
            count += s.places[i].figures.count;
        reply_json(c, 200, json_pack("{s:I}", "count", (json_int_t)count));
    }
    free(s.places);
    collection_unref(found);
}

/* ---- replays ---- */

static void reply_with_replay(struct call *c, enum status st, json_t *row)
{
    if (st == ST_LIMIT)
        reply_error(c, 400, "BAD_REQUEST", "Too many replays are waiting");
    else if (is_done(c, st))
        reply_json(c, 200, row);
}

static void start_replay(struct call *c, struct collection *stream, uint64_t from_us, uint64_t until_us)
{
    const char *rule_id = call_string(c, "rule", "");
    json_t     *actions = json_object_get(c->body, "actions");
    bool        is_by_published = json_is_true(json_object_get(c->body, "by_published"));
    const char *refusal = collection_replay_refusal_wait(c->broker, rule_id, actions);
    json_t     *row = NULL;
    enum status st;

    if (refusal || until_us <= from_us) {
        reply_error(c, 400, "BAD_REQUEST", "%s: %s", refusal ? "rule" : "until",
                    refusal ? refusal : "must be later than from");
        return;
    }
    st = replay_create(c->broker, stream, rule_id, actions, (struct replay_span){ from_us, until_us, is_by_published }, &row);
    reply_with_replay(c, st, row);
}

void api_replays_add(struct call *c)
{
    struct collection *stream = named(c, true);
    uint64_t           from_us, until_us;

    if (stream && read_time(c, "from", call_string(c, "from", NULL), STREAM_EARLIEST, &from_us) &&
        read_time(c, "until", call_string(c, "until", NULL), STREAM_LATEST, &until_us))
        start_replay(c, stream, from_us, until_us);
    collection_unref(stream);
}

/* { id, filters: { up } } of a site, the standby or the direct publishers; NULL: there is no such source. */
static json_t *find_repair_source(const char *name)
{
    json_t *site;

    if (strcmp(name, DIRECT_SITE_NAME) == 0 && atomic_load(&site_exchange.has_direct_publishers))
        return json_pack("{s:i, s:{s:[s]}}", "id", SOURCE_DIRECT, "filters", "up", "#");
    site = federation_standby();
    if (!site || strcmp(json_string_value(json_object_get(site, "name")), name) != 0) {
        json_decref(site);
        site = federation_peer(false, name);
    }
    if (site)
        (void)json_object_set_new(site, "id", json_integer((json_int_t)federation_site_times(name).id));
    return site;
}

static void start_repair(struct call *c, struct collection *stream, const json_t *site, uint64_t from_us,
                         uint64_t until_us)
{
    const char *name = c->path[0].p, *action = call_string(c, "action", ""), *refusal;
    json_t     *repair =
        bridge_repair_plan(action, stream->filter.p, json_object_get(json_object_get(site, "filters"), "up"), &refusal);
    json_t     *row = NULL;
    enum status st;

    if (!repair) {
        reply_error(c, 400, "BAD_REQUEST", "action: %s", refusal);
    } else if (from_us >= min_u64(until_us, clock_unix_us())) {
        reply_error(c, 400, "BAD_REQUEST", "from: must be in the past, and earlier than until");
    } else {
        (void)json_object_update_new(repair, json_pack("{s:s, s:I, s:[s]}", "site", name, "site_id",
                                                       json_integer_value(json_object_get(site, "id")), "actions", action));
        st = replay_create_repair(c->broker, stream, repair, from_us, until_us, &row);
        reply_with_replay(c, st, row);
    }
    json_decref(repair);
}

void api_site_repair(struct call *c)
{
    json_t            *site = find_repair_source(c->path[0].p);
    struct collection *stream = site ? repair_stream_find(c->broker) : NULL;
    uint64_t           from_us, until_us;

    if (!site)
        reply_error(c, 404, "NOT_FOUND", "Site not found: %s", c->path[0].p);
    else if (!stream)
        reply_error(c, 400, "BAD_REQUEST",
                    "No messages are kept for repairs: that needs federation.repair.topic_filter");
    else if (read_time(c, "from", call_string(c, "from", NULL), STREAM_EARLIEST, &from_us) &&
             read_time(c, "until", call_string(c, "until", NULL), STREAM_LATEST, &until_us))
        start_repair(c, stream, site, from_us, until_us);
    collection_unref(stream);
    json_decref(site);
}

void api_replays(struct call *c)
{
    reply_json(c, 200, json_pack("{s:o}", "data", replays_list(c->broker)));
}

void api_replay(struct call *c)
{
    json_t *rows = replays_list(c->broker), *row, *found = NULL;
    size_t  i;

    json_array_foreach(rows, i, row) {
        if (view_eq_str(c->path[0], json_string_value(json_object_get(row, "id"))))
            found = row;
    }
    if (!found)
        reply_error(c, 404, "NOT_FOUND", "Replay not found");
    else if (c->route->method == HTTP_GET)
        reply_json(c, 200, json_incref(found));
    else if (is_done(c, replay_delete(c->broker, c->path[0].p)))
        reply_nothing(c);
    json_decref(rows);
}
