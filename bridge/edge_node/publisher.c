/* publisher.c - see publisher.h. Payloads are written as the JSON that spb_encode() takes. */
#include "bridge/edge_node/publisher.h"

#include <stdlib.h>

#include "bridge/edge_node/settings.h"
#include "bridge/sql/schema/sparkplug_birth.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"

struct edge_metric {
    struct table_item item; /* its hash is tag_alias() */
    bool              is_obscured; /* history was sent after its current value */
    uint8_t           datatype;
    uint16_t          quality;
    uint64_t          ts_ms;
    uint64_t          order_ms; /* the latest ts_ms in the report that is being read; else 0 */
    char             *name, *unit, *description, *value;
};

struct edge_device {
    struct table_item    item;
    char                *name;
    uint64_t             epoch, layout;
    bool                 is_online, is_born;
    bool                 has_outdated_birth;
    bool                 has_history; /* since the last review */
    uint8_t              births; /* since the last NBIRTH */
    struct table         by_alias;
    struct edge_metric **metrics;
    size_t               count;
};

enum purpose { FOR_BIRTH, FOR_DATA, FOR_HISTORY };

/* A metric of a payload. */
struct entry {
    struct edge_metric *metric;
    struct report_reading     reading;
    uint64_t                  order_ms;
    size_t                    position;
};

/* ---- payloads ---- */

/* [tck-id-message-flow-edge-node-birth-publish-will-message-payload-bdSeq] */
static void put_bd_seq(struct buffer *json, uint8_t bd_seq)
{
    buffer_printf(json, "{\"name\":\"bdSeq\",\"timestamp\":%llu,\"datatype\":%d,\"value\":%u}",
                  (unsigned long long)clock_unix_ms(), DATATYPE_INT64, bd_seq);
}

/* Only bdSeq [tck-id-topics-ndeath-payload], and no seq [tck-id-payloads-ndeath-seq]. */
void publisher_put_death(uint8_t bd_seq, struct buffer *out)
{
    struct buffer json = { 0 };
    char          error[100];

    buffer_printf(&json, "{\"metrics\":[");
    put_bd_seq(&json, bd_seq);
    buffer_printf(&json, "]}");
    (void)sparkplug_write_payload(buffer_view(&json), out, error, sizeof(error));
    buffer_fini(&json);
}

/* Each has a timestamp [tck-id-payloads-ddata-timestamp], and a seq that wraps [tck-id-payloads-sequence-num-incrementing]. */
static void send_message(struct publisher *p, const char *verb, const char *device, struct view metrics)
{
    struct buffer json = { 0 }, topic = { 0 }, payload = { 0 };

    buffer_printf(&json, "{\"timestamp\":%llu,\"seq\":%u,\"metrics\":[%.*s]}", (unsigned long long)clock_unix_ms(),
                  p->_seq++, VIEW_ARG(metrics));
    edge_topic(p->conf, verb, device, &topic);
    if (!*p->error && sparkplug_write_payload(buffer_view(&json), &payload, p->error, sizeof(p->error))) {
        put_le_view(&p->out, buffer_view(&topic), 2);
        put_le_view(&p->out, buffer_view(&payload), 4);
    }
    buffer_fini(&json);
    buffer_fini(&topic);
    buffer_fini(&payload);
}

static void put_text_property(struct buffer *json, const char *text)
{
    if (!*text)
        return;
    buffer_printf(json, ",{\"type\":%d,\"string_value\":", DATATYPE_STRING);
    json_put_string(json, view_of(text));
    buffer_printf(json, "}");
}

/* Data has the type too, against [tck-id-payloads-metric-datatype-not-req], because Eclipse Tahu's JavaScript library decodes
 * no value without it. It always has the quality, so that no host keeps a bad one. */
static void put_metric(struct buffer *json, const struct edge_device *d, const struct entry *e, enum purpose purpose)
{
    const struct edge_metric    *m = e->metric;
    const struct report_reading *r = &e->reading;
    const char                  *unit = purpose == FOR_BIRTH ? m->unit : "";
    const char                  *description = purpose == FOR_BIRTH ? m->description : "";

    /* [tck-id-payloads-name-birth-data-requirement] [tck-id-payloads-metric-datatype-req]; null becomes is_null
     * [tck-id-operational-behavior-data-publish-dbirth-values] */
    buffer_printf(json, "{\"alias\":%llu,\"timestamp\":%llu,\"datatype\":%u,\"value\":%.*s",
                  (unsigned long long)alias_in_birth(m->item.hash, d->births - 1u), (unsigned long long)r->ts_ms,
                  r->datatype ? r->datatype : DATATYPE_STRING, VIEW_ARG(r->value));
    if (purpose ==
        FOR_BIRTH) { /* [tck-id-payloads-alias-birth-requirement] [tck-id-payloads-alias-data-cmd-requirement] */
        buffer_printf(json, ",\"name\":");
        json_put_string(json, view_of(m->name));
    }
    if (purpose == FOR_HISTORY)
        buffer_printf(json, ",\"is_historical\":true");
    /* [tck-id-payloads-propertyset-quality-value-type] [tck-id-payloads-propertyset-keys-array-size] */
    buffer_printf(json, ",\"properties\":{\"keys\":[\"Quality\"%s%s],\"values\":[{\"type\":3,\"int_value\":%u}",
                  *unit ? ",\"engUnit\"" : "", *description ? ",\"Documentation\"" : "", r->quality);
    put_text_property(json, unit);
    put_text_property(json, description);
    buffer_printf(json, "]}}");
}

static int compare_entries(const void *a, const void *b)
{
    const struct entry *x = a, *y = b;

    if (x->order_ms != y->order_ms)
        return x->order_ms < y->order_ms ? -1 : 1;
    return x->position < y->position ? -1 : 1;
}

static void add_entry(struct buffer *entries, struct edge_metric *m, struct report_reading r)
{
    struct entry e;

    r.ts_ms = r.ts_ms ? r.ts_ms : clock_unix_ms(); /* it has not been read yet */
    e = (struct entry){ m, r, max_u64(m->order_ms, r.ts_ms), buffer_len(entries) };
    if (r.datatype == DATATYPE_UNKNOWN || view_eq(r.value, VIEW("null")))
        e.reading.datatype = m->datatype;
    buffer_append(entries, &e, sizeof(e));
}

/* By time [tck-id-operational-behavior-data-publish-dbirth-order], but the readings of one tag keep their order. */
static void send_entries(struct publisher *p, struct edge_device *d, struct buffer *entries, enum purpose purpose)
{
    struct entry *all = (struct entry *)(void *)entries->data;
    size_t        count = buffer_len(entries) / sizeof(*all);
    struct buffer json = { 0 };

    if (count > 1 && purpose != FOR_HISTORY)
        qsort(all, count, sizeof(*all), compare_entries);
    for (size_t i = 0; i < count; i++) {
        buffer_append(&json, ",", i > 0);
        put_metric(&json, d, &all[i], purpose);
        all[i].metric->is_obscured = purpose == FOR_HISTORY;
    }
    d->has_history |= purpose == FOR_HISTORY;
    if (count > 0 || purpose == FOR_BIRTH)
        send_message(p, purpose == FOR_BIRTH ? "DBIRTH" : "DDATA", d->name, buffer_view(&json));
    buffer_fini(&json);
    buffer_fini(entries);
}

/* Every metric, with its current value [tck-id-operational-behavior-data-publish-dbirth]. It has the time of the birth, because
 * Ignition ignores a value that is older than the death before it. */
static void send_birth(struct publisher *p, struct edge_device *d)
{
    struct buffer entries = { 0 };
    uint64_t      now_ms = clock_unix_ms();

    assert(d->births < BIRTHS_PER_NBIRTH);
    d->births++;
    for (size_t i = 0; i < d->count; i++) {
        struct edge_metric *m = d->metrics[i];
        uint16_t                  quality = !d->is_online && m->quality == CODE_GOOD ? CODE_STALE : m->quality;

        add_entry(&entries, m, (struct report_reading){ .ts_ms = now_ms, .quality = quality, .value = view_of(m->value) });
    }
    send_entries(p, d, &entries, FOR_BIRTH);
    d->is_born = true;
    d->has_outdated_birth = false;
}

/* When the device's aliases are used up, an NBIRTH makes hosts forget them. */
static void send_next_birth(struct publisher *p, struct edge_device *d)
{
    bool needs_node_birth = d->births == BIRTHS_PER_NBIRTH;

    if (needs_node_birth)
        publisher_send_births(p);
    if (!needs_node_birth || !d->is_born)
        send_birth(p, d);
}

/* A host that ignores is_historical has taken the last value of the history for the current one. */
static void repeat_obscured_values(struct publisher *p, struct edge_device *d)
{
    struct buffer entries = { 0 };

    for (size_t i = 0; i < d->count; i++) {
        struct edge_metric *m = d->metrics[i];

        if (m->is_obscured)
            add_entry(&entries, m, (struct report_reading){ .ts_ms = m->ts_ms, .quality = m->quality, .value = view_of(m->value) });
    }
    send_entries(p, d, &entries, FOR_DATA);
}

/* [tck-id-operational-behavior-device-ddeath] [tck-id-payloads-ddeath-seq] */
static void send_death_if_due(struct publisher *p, struct edge_device *d)
{
    if (d->is_born && !d->is_online)
        send_message(p, "DDEATH", d->name, VIEW(""));
    d->is_born &= d->is_online;
}

/* ---- what is known of devices ---- */

static void free_metric(struct table_item *item)
{
    struct edge_metric *m = CONTAINER_OF(item, struct edge_metric, item);

    free(m->name);
    free(m->unit);
    free(m->description);
    free(m->value);
    free(m);
}

static void free_device(struct table_item *item)
{
    struct edge_device *d = CONTAINER_OF(item, struct edge_device, item);

    table_drain(&d->by_alias, free_metric);
    free((void *)d->metrics);
    free(d->name);
    free(d);
}

void publisher_fini(struct publisher *p)
{
    table_drain(&p->_by_name, free_device);
    free((void *)p->_devices);
    buffer_fini(&p->out);
    *p = (struct publisher){ 0 };
}

static bool is_device(const struct table_item *item, const void *name)
{
    return view_eq_str(*(const struct view *)name, CONTAINER_OF(item, const struct edge_device, item)->name);
}

static bool is_metric(const struct table_item *item, const void *name)
{
    return view_eq_str(*(const struct view *)name, CONTAINER_OF(item, const struct edge_metric, item)->name);
}

static struct edge_device *device_of(struct publisher *p, struct view name)
{
    struct table_item  *item = table_find(&p->_by_name, hash_view(name), is_device, &name);
    struct edge_device *d;

    if (item)
        return CONTAINER_OF(item, struct edge_device, item);
    d = mem_zalloc(sizeof(*d));
    d->name = mem_strndup(name);
    table_add(&p->_by_name, &d->item, hash_view(name));
    p->_devices = mem_realloc((void *)p->_devices, (p->_count + 1) * sizeof(struct edge_device *));
    return p->_devices[p->_count++] = d;
}

static struct edge_metric *metric_of(struct edge_device *d, struct view name)
{
    uint64_t            alias = tag_alias(view_of(d->name), name); /* [tck-id-payloads-alias-uniqueness] */
    struct table_item  *item = table_find(&d->by_alias, alias, is_metric, &name);
    struct edge_metric *m;

    if (item)
        return CONTAINER_OF(item, struct edge_metric, item);
    m = mem_alloc(sizeof(*m));
    *m = (struct edge_metric){ .quality = CODE_STALE, .name = mem_strndup(name), .unit = mem_strdup(""), .description = mem_strdup(""), .value = mem_strdup("null") };
    table_add(&d->by_alias, &m->item, alias);
    d->has_outdated_birth = true;
    d->metrics = mem_realloc((void *)d->metrics, (d->count + 1) * sizeof(struct edge_metric *));
    return d->metrics[d->count++] = m;
}

/* True: it was another text. */
static bool replace_text(char **text, struct view next)
{
    if (view_eq_str(next, *text))
        return false;
    free(*text);
    *text = mem_strndup(next);
    return true;
}

/* Only a current value overrules what the birth says. */
static void define_metric(struct edge_device *d, struct edge_metric *m, const struct report_reading *r, bool is_current)
{
    bool overrules = is_current && !view_eq(r->value, VIEW("null"));

    if (r->datatype && r->datatype != m->datatype && (overrules || !m->datatype)) {
        m->datatype = r->datatype;
        d->has_outdated_birth = true;
    }
    if (r->unit.len > 0 && (overrules || !*m->unit))
        d->has_outdated_birth |= replace_text(&m->unit, r->unit);
    if (r->description.len > 0 && is_current)
        d->has_outdated_birth |= replace_text(&m->description, r->description);
}

/* Adds an entry for each reading that changes a metric [tck-id-operational-behavior-data-publish-dbirth-change]. */
static void take_current_values(struct edge_device *d, const struct report *report, struct buffer *changes)
{
    struct cursor         c = report->readings;
    struct report_reading r;

    if (report->layout && report->layout != d->layout) {
        table_drain(&d->by_alias, free_metric);
        d->count = 0;
        d->layout = report->layout;
        d->has_outdated_birth = true;
    }
    d->epoch = report->epoch;
    d->is_online = report->is_online;
    while (report_next_reading(&c, &r)) {
        struct edge_metric *m = metric_of(d, r.name);

        define_metric(d, m, &r, true);
        if (!replace_text(&m->value, r.value) && m->quality == r.quality)
            continue;
        m->quality = r.quality;
        m->ts_ms = r.ts_ms;
        m->order_ms = max_u64(m->order_ms, r.ts_ms);
        add_entry(changes, m, r);
    }
    for (size_t i = 0; i < buffer_len(changes) / sizeof(struct entry); i++)
        ((struct entry *)(void *)changes->data)[i].metric->order_ms = 0;
}

/* Without `is_history`, it takes the current readings that a birth cannot show, because their tag has a later one. */
static void take_past_values(struct edge_device *d, const struct report *report, bool is_history, struct buffer *past)
{
    struct cursor         c = report->readings;
    struct report_reading r;

    while (report_next_reading(&c, &r)) {
        struct edge_metric *m;

        if (r.is_repeat)
            continue;
        m = metric_of(d, r.name);
        define_metric(d, m, &r, false);
        if (is_history || !view_eq_str(r.value, m->value))
            add_entry(past, m, r);
    }
}

/* ---- the interface ---- */

void publisher_learn(struct publisher *p, const struct report *r)
{
    struct buffer changes = { 0 };

    take_current_values(device_of(p, r->device), r, &changes);
    buffer_fini(&changes);
}

void publisher_send_births(struct publisher *p)
{
    struct buffer json = { 0 };

    put_bd_seq(&json, p->bd_seq); /* also in a rebirth [tck-id-operational-behavior-data-commands-rebirth-action-3] */
    /* [tck-id-payloads-nbirth-rebirth-req] [tck-id-operational-behavior-data-commands-rebirth-name-aliases] */
    buffer_printf(&json, ",{\"name\":\"" REBIRTH_METRIC "\",\"timestamp\":%llu,\"datatype\":%d,\"value\":false}",
                  (unsigned long long)clock_unix_ms(), DATATYPE_BOOLEAN);
    p->_seq = 0; /* [tck-id-topics-nbirth-seq-num] */
    send_message(p, "NBIRTH", NULL, buffer_view(&json));
    buffer_fini(&json);
    for (size_t i = 0; i < p->_count; i++) { /* before any data [tck-id-payloads-dbirth-order] */
        p->_devices[i]->is_born = false;
        p->_devices[i]->births = 0;
        if (p->_devices[i]->is_online)
            send_birth(p, p->_devices[i]);
    }
}

/* A node that was cut off may store its last reports behind those of the next owner, who begins with every tag. */
static bool is_of_former_owner(const struct publisher *p, const struct edge_device *d, const struct report *r)
{
    return r->epoch != d->epoch && !r->layout && !p->is_owned(d->name, r->epoch);
}

void publisher_send_report(struct publisher *p, const struct report *r)
{
    struct edge_device *d = device_of(p, r->device);
    struct buffer       entries = { 0 };

    if (r->generation != p->generation || is_of_former_owner(p, d, r)) {
        take_past_values(d, r, true, &entries);
        if (buffer_len(&entries) > 0 && (!d->is_born || d->has_outdated_birth))
            send_next_birth(p, d);
        send_entries(p, d, &entries, FOR_HISTORY);
        return;
    }
    d->has_outdated_birth |= !d->is_online;
    take_current_values(d, r, &entries);
    if (!d->is_online) {
        send_death_if_due(p, d);
    } else if (d->is_born && !d->has_outdated_birth) {
        send_entries(p, d, &entries, FOR_DATA);
    } else {
        buffer_clear(&entries);
        take_past_values(d, r, false, &entries);
        send_next_birth(p, d);
        send_entries(p, d, &entries, FOR_HISTORY);
    }
    buffer_fini(&entries);
}

void publisher_review(struct publisher *p)
{
    for (size_t i = 0; i < p->_count; i++) {
        struct edge_device *d = p->_devices[i];

        d->is_online = d->is_online && p->is_owned(d->name, d->epoch);
        if (d->is_born && d->is_online && d->has_history)
            repeat_obscured_values(p, d);
        d->has_history = false;
        send_death_if_due(p, d);
    }
}
