/* archive_collections.c - see archive_collections.h. */
#include "broker/admin/archive/archive_collections.h"

#include <stdlib.h>

#include "broker/admin/routing/base64_json.h"
#include "broker/admin/streams/collection_wait.h"
#include "broker/admin/streams/repair_stream.h"
#include "broker/core/broker.h"
#include "broker/core/durable/stream/collection_spec.h"
#include "broker/core/durable/stream/stream_worker.h"
#include "broker/core/receipts/parts_stream.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/store/node_state.h"
#include "cluster/link/links.h"
#include "conf/settings/conf.h"
#include "storage/shard/collection/annex.h"

enum { BATCH_COUNT = 1024, BATCH_BYTES = 4 * MIB };

/* ---- export ---- */

struct exporter {
    struct broker     *broker;
    archive_fields_fn *fields;
    archive_line_fn   *put;
    void              *arg;
};

static bool export_message(const struct exporter *e, const struct collection *c, const struct message *m, bool is_dead)
{
    struct annex a = annex_of_message(m);
    struct view  key = annex_key(&a, c->rules.id, c->key != NULL);
    json_t      *o = e->fields(m, m->qos);

    if (!o)
        return true;
    (void)json_object_update_new(o, json_pack("{s:b, s:I, s:b}", "retain", (m->flags & MESSAGE_RETAIN) != 0, "ts",
                                              (json_int_t)stream_stamp_to_unix(a.ts_us), "dead_letter", is_dead));
    if (key.p)
        (void)json_object_set_new(o, "key", base64_json(key));
    return e->put(e->arg, json_pack("{s:o}", "collection_message", o));
}

static bool export_messages(const struct exporter *e, struct collection *c, bool is_dead)
{
    struct survey           s;
    struct message *const  *page;
    size_t                  count = 1;
    enum status             st = collection_survey_wait(e->broker, c, (struct survey_wish){ .dead_letters = is_dead }, &s);
    struct collection_scan *scan = st == ST_OK ? collection_scan_open(e->broker, &s) : NULL;

    while (st == ST_OK && count > 0) {
        st = collection_scan_next(scan, &page, &count);
        for (size_t i = 0; i < count && st == ST_OK; i++)
            st = export_message(e, c, page[i], is_dead) ? ST_OK : ST_CLOSED;
    }
    if (scan)
        collection_scan_close(scan);
    free(s.places);
    return st == ST_OK;
}

/* An archive has no alarm that could end the pin, so such a stream keeps its records for good. */
static json_t *exported_fields(const struct broker *b, const struct collection *c)
{
    json_t *fields = collection_to_stored_json(c);

    if (c->is_discardable && parts_stream_is_pinned(b))
        (void)json_object_set_new(fields, "discardable", json_false());
    return fields;
}

bool collections_export(struct broker *b, archive_fields_fn *fields, archive_line_fn *put, void *arg)
{
    const struct exporter  e = { b, fields, put, arg };
    struct collection_list all = collections_list(b);
    struct collection     *for_repairs = repair_stream_find(b);    /* large, and the settings create it again */
    bool                   is_whole = true;

    for (size_t i = 0; i < all.count && is_whole; i++) {
        struct collection *c = all.items[i];

        if (for_repairs && c->rules.id == for_repairs->rules.id)
            continue;
        is_whole = put(arg, json_pack("{s:{s:s, s:o}}", "collection", "kind", collection_kind_name(c->kind), "fields", exported_fields(b, c))) &&
                   (!b->durable || (export_messages(&e, c, false) && (c->kind == COLLECTION_STREAM || export_messages(&e, c, true))));
    }
    collection_unref(for_repairs);
    collection_list_fini(&all);
    return is_whole;
}

/* ---- import ---- */

struct collection_import {
    struct broker     *broker;
    struct collection *collection; /* NULL: its messages are skipped */
    struct message    *batch[BATCH_COUNT];
    size_t             count;
    size_t             bytes;
    bool               is_dead; /* the batch has dead letters */
};

static struct collection *collection_of_line(const json_t *o, bool keeps_all, struct buffer *why)
{
    bool is_queue = view_eq_str(view_of(json_string_value(json_object_get(o, "kind"))), "queue");

    return collection_from_stored_json(is_queue ? COLLECTION_QUEUE : COLLECTION_STREAM, json_object_get(o, "fields"),
                                       keeps_all, why);
}

bool collection_line_is_valid(const json_t *o)
{
    struct buffer      why = { 0 };
    struct collection *c = collection_of_line(o, false, &why);
    bool               is_valid = c != NULL;

    collection_unref(c);
    buffer_fini(&why);
    return is_valid;
}

static enum status flush(struct collection_import *import, enum status st)
{
    struct buffer dead = { 0 };

    if (import->count == 0)
        return st;
    collection_dead_text(&dead, import->collection->text);
    if (st == ST_OK)
        st = collection_append_wait(import->broker, import->is_dead ? buffer_view(&dead) : import->collection->text,
                                    import->batch, import->count, true);
    while (import->count > 0)
        message_unref(import->batch[--import->count]);
    import->bytes = 0;
    buffer_fini(&dead);
    return st;
}

enum status collection_import_end(struct collection_import **import, enum status so_far)
{
    struct collection_import *i = *import;

    if (!i)
        return so_far;
    so_far = flush(i, so_far);
    if (so_far != ST_OK && i->collection && !(i->collection->rules.flags & COLLECTION_PARTS))
        (void)!collection_delete_wait(i->broker, i->collection);
    collection_unref(i->collection);
    free(i);
    *import = NULL;
    return so_far;
}

/* The broker may have created the stream of parts already. It then gains the records, and the fields if it is discardable. */
static enum status begin_parts(struct collection_import *import, const char *path)
{
    struct collection *own = collection_find(import->broker, COLLECTION_STREAM, VIEW(PARTS_STREAM));
    enum status        st;

    if (own) {
        struct buffer why = { 0 };
        json_t       *fields = collection_to_json(own->is_discardable ? import->collection : own);

        collection_unref(import->collection);
        import->collection = collection_revised(own, fields, &why);
        json_decref(fields);
        buffer_fini(&why);
    }
    if (!node_state_all_know(import->broker->state, LINK_FEATURE_0_9)) {
        log_error(NULL, "archive_refused path=%s reason=\"%s\"", path, "its records of parts need feature level 18");
        st = ST_UNSUPPORTED;
    } else {
        st = import->collection ? collection_put_wait(import->broker, import->collection, !own) : ST_INVALID;
    }
    collection_unref(own);
    return st;
}

enum status collection_import_begin(struct collection_import **import, struct broker *b, const json_t *o,
                                    const char *path)
{
    enum status st = collection_import_end(import, ST_OK);
    struct conf *conf;
    struct buffer why = { 0 };

    if (st != ST_OK)
        return st;
    if (!b->durable) {
        log_error(NULL, "archive_refused path=%s reason=\"%s\"", path,
                  "its streams and queues need a node that started with streams.enable or "
                  "mq.enable = true");
        return ST_UNSUPPORTED;
    }
    *import = mem_zalloc(sizeof(**import));
    (*import)->broker = b;
    conf = broker_conf(b);
    (*import)->collection = collection_of_line(o, conf->profile == CONF_PROFILE_SECURE, &why);
    conf_unref(conf);
    buffer_fini(&why);
    if ((*import)->collection && (*import)->collection->rules.flags & COLLECTION_PARTS)
        return begin_parts(*import, path);
    st = (*import)->collection ? collection_put_wait(b, (*import)->collection, true) : ST_INVALID;
    if (st != ST_EXISTS)
        return st;
    collection_unref((*import)->collection);
    (*import)->collection = NULL;
    return ST_OK;
}

static struct message *with_annex(const struct collection *c, const json_t *o, const struct message *m)
{
    const json_t   *key = json_object_get(o, "key");
    struct buffer   bytes = { 0 }, entries = { 0 }, sender = { 0 };
    struct message *copy;

    if (json_is_string(key) && base64_read(view_of(json_string_value(key)), &bytes) &&
        buffer_len(&bytes) <= ANNEX_KEY_MAX && c->key)
        annex_add_key(&entries, c->rules.id, buffer_view(&bytes));
    annex_write(&sender, &(struct annex){
                             .origin_us = stream_stamp_of_unix((uint64_t)json_integer_value(json_object_get(o, "ts"))),
                             .entries = buffer_view(&entries),
                             .sender = message_sender_bytes(m) });
    copy = message_new(&(struct message_parts){ .topic = message_topic(m),
                                                .payload = message_payload(m),
                                                .props = message_props(m),
                                                .sender = buffer_view(&sender),
                                                .qos = m->qos,
                                                .flags = m->flags,
                                                .expiry_s = m->expiry_s,
                                                .has_default_expiry = m->has_default_expiry,
                                                .now_ms = m->received_ms });
    buffer_fini(&bytes);
    buffer_fini(&entries);
    buffer_fini(&sender);
    return copy;
}

enum status collection_import_add(struct collection_import *import, const json_t *o, const struct message *m)
{
    bool        is_dead = json_is_true(json_object_get(o, "dead_letter"));
    enum status st = ST_OK;

    if (!import || !import->collection)
        return import ? ST_OK : ST_CORRUPT;
    if (is_dead != import->is_dead || import->count == BATCH_COUNT || import->bytes >= BATCH_BYTES)
        st = flush(import, ST_OK);
    import->is_dead = is_dead;
    import->batch[import->count++] = with_annex(import->collection, o, m);
    import->bytes += message_size(m);
    return st;
}
