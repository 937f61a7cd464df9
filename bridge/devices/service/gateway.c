/* gateway.c - see gateway.h. */
#include "bridge/devices/service/gateway.h"

#include <stdlib.h>

#include "bridge/devices/thingspro/thingspro.h"
#include "broker/core/receipts/hold.h"
#include "broker/core/receipts/sync_pace.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/topic.h"

enum { SILENCE_MIN_S = 300, UNCONFIGURED_MAX = 10000, ADDRESS_MAX = 512, KEPT_READING_MAX = 256 };

/* An address that is configured, or that the gateway has sent. */
struct source {
    struct table_item item;
    struct node       link;  /* in the order of their appearance */
    struct buffer     tags;  /* the indexes of the tags with this address */
    struct buffer     last;  /* an ITEM_READING */
    uint64_t          heard_ms; /* of its last new reading, or of its first tag's start */
    bool              is_silent;
    char              data_type[16];
    size_t            address_len;
    char              address[];
};

struct gateway {
    const struct device_settings *settings;
    struct table                  by_address;
    struct list                   sources;
    uint64_t                      silent_s;
    uint64_t                      first_heard_ms; /* 0: not yet, so the device is not online */
    struct buffer                 cycle, encoded;
    size_t                        found; /* tags in the message that is being read */
};

static bool has_address(const struct table_item *item, const void *address)
{
    const struct source *s = CONTAINER_OF((uintptr_t)item, struct source, item);

    return view_eq((struct view){ s->address, s->address_len }, *(const struct view *)address);
}

static struct source *find_source(const struct gateway *g, struct view address)
{
    struct table_item *item = table_find(&g->by_address, hash_view(address), has_address, &address);

    return item ? CONTAINER_OF(item, struct source, item) : NULL;
}

static struct source *add_source(struct gateway *g, struct view address)
{
    struct source *s = mem_zalloc(sizeof(*s) + address.len + 1);

    memcpy(s->address, address.p, address.len);
    s->address_len = address.len;
    table_add(&g->by_address, &s->item, hash_view(address));
    list_push_back(&g->sources, &s->link);
    return s;
}

static struct source *attach_tag(struct gateway *g, uint32_t tag)
{
    struct view    address = view_of(g->settings->tags[tag].address);
    struct source *s = find_source(g, address);

    s = s ? s : add_source(g, address);
    put_le(&s->tags, tag, 4);
    return s;
}

struct gateway *gateway_new(const struct device_settings *s)
{
    struct gateway *g = mem_zalloc(sizeof(*g));

    g->settings = s;
    list_init(&g->sources);
    for (uint32_t i = 0; i < s->tag_count; i++)
        (void)attach_tag(g, i);
    return g;
}

void gateway_change_tags(struct gateway *g, const struct device_settings *next, const uint32_t *old_indexes)
{
    g->settings = next;
    LIST_FOREACH(n, &g->sources)
        buffer_clear(&NODE_OWNER(n, struct source, link)->tags);
    for (uint32_t i = 0; i < next->tag_count; i++) {
        struct source *s = attach_tag(g, i);

        if (old_indexes[i] != DEVICE_NEW_TAG)
            continue;
        s->is_silent = false; /* so that the next tick tells the new tag too */
        if (buffer_len(&s->last) == 0)
            s->heard_ms = service_worker()->now_ms;
    }
}

static void free_source(struct table_item *item)
{
    struct source *s = CONTAINER_OF(item, struct source, item);

    buffer_fini(&s->tags);
    buffer_fini(&s->last);
    free(s);
}

void gateway_free(struct gateway *g)
{
    if (!g)
        return;
    table_drain(&g->by_address, free_source);
    buffer_fini(&g->cycle);
    buffer_fini(&g->encoded);
    free(g);
}

/* ---- messages ---- */

/* The key `type` gives a number the width that a payload without dataType does not tell. */
static struct reading as_type_of(const struct tag *t, struct reading r)
{
    enum tag_type type;
    double        number;

    if (!tag_type_parse(t->type, &type) || !tag_value_number(&r.value, &number))
        return r;
    if (type == TAG_F32)
        r.value = (struct tag_value){ .kind = TAG_VALUE_FLOAT, .real = (float)number };
    else if (type == TAG_F64)
        r.value = (struct tag_value){ .kind = TAG_VALUE_DOUBLE, .real = number };
    else if (type == TAG_BOOL)
        r.value = (struct tag_value){ .kind = TAG_VALUE_BOOL, .truth = number != 0 };
    return r;
}

/* For each of the source's tags. The last value of a silent source has the present time, so that it is the newest reading. */
static void report_source(struct gateway *g, const struct source *s, struct reading r)
{
    r.is_stale = s->is_silent;
    r.ts_ms = s->is_silent ? 0 : r.ts_ms;
    for (struct cursor tags = cursor_of(buffer_view(&s->tags)); cursor_left(&tags) > 0;) {
        uint32_t       tag = (uint32_t)read_le(&tags, 4);
        struct reading typed = as_type_of(&g->settings->tags[tag], r);

        wire_put_reading(&g->cycle, tag, &typed);
    }
}

/* `s` may be NULL. The reading borrows from it, and from `words`. */
static struct reading last_reading(const struct source *s, struct wire_words *words)
{
    struct reading r = reading_bad("not_seen");

    if (s && buffer_len(&s->last) > 0) {
        struct cursor c = cursor_of(view_skip(buffer_view(&s->last), 5));

        wire_read_reading(&c, &r, words);
        r.is_stale = s->is_silent;
    }
    return r;
}

static void apply_cycle(struct live_device *d)
{
    struct cursor items = cursor_of(buffer_view(&d->gateway->cycle));

    (void)!model_apply(d->model, &items);
    buffer_clear(&d->gateway->cycle);
}

/* A gateway may send its last reading again and again, with the same time, although the source has gone silent. */
static void take_tag(void *gateway, struct view address, const char *data_type, const struct reading *r)
{
    struct gateway *g = gateway;
    struct source  *s = find_source(g, address);
    bool            is_small =
        (r->value.kind != TAG_VALUE_STRING && r->value.kind != TAG_VALUE_JSON) || r->value.text.len <= KEPT_READING_MAX;

    if (g->found++ == 0)
        wire_put_item(&g->cycle, ITEM_ONLINE, DEVICE_ALL_TAGS);
    if (!s && address.len <= ADDRESS_MAX && g->by_address.count < g->settings->tag_count + UNCONFIGURED_MAX)
        s = add_source(g, address);
    if (!s)
        return;
    (void)snprintf(s->data_type, sizeof(s->data_type), "%s", data_type ? data_type : "");
    buffer_clear(&g->encoded);
    if (is_small || buffer_len(&s->tags) > 0)
        wire_put_reading(&g->encoded, 0, r);
    else
        wire_put_reading(&g->encoded, 0, &(struct reading){ .quality = QUALITY_BAD, .reason = "too_large" });
    if (!view_eq(buffer_view(&g->encoded), buffer_view(&s->last))) {
        buffer_clear(&s->last);
        buffer_append_view(&s->last, buffer_view(&g->encoded));
        s->heard_ms = service_worker()->now_ms;
        s->is_silent = false;
    }
    report_source(g, s, *r);
}

static void take_message(struct live_device *d, const struct message *m)
{
    struct gateway *g = d->gateway;
    bool            is_json;

    g->found = 0;
    is_json = thingspro_decode(message_payload(m), take_tag, g);
    if (g->found > 0) {
        g->silent_s = 0;
        d->candidacy.received_ms = clock_boottime_ms();
        g->first_heard_ms = g->first_heard_ms ? g->first_heard_ms : service_worker()->now_ms;
    } else {
        log_limited(LOG_WARN, NULL, "device_message_ignored device=%s topic=\"%.*s\" reason=\"%s\"", d->settings->name,
                    VIEW_ARG(message_topic(m)),
                    is_json ? "it has neither the default payload nor an object with srcName, tagName and dataValue"
                            : "it is not JSON");
        if (!is_json)
            wire_put_item(&g->cycle, ITEM_GAP, DEVICE_ALL_TAGS);
    }
    apply_cycle(d);
}

static bool is_source_of(const struct live_device *d, const struct intake *in)
{
    return d->gateway && topic_matches(view_of(d->settings->source_topic), message_topic(in->message));
}

/* Without the gap, the deadband would hold back the readings when the gateway sends them again. */
static void on_stored(void *intake, bool stored)
{
    for (size_t i = 0; i < service.count && !stored && !service.is_closing; i++) {
        if (is_source_of(service.devices[i], intake))
            model_note_loss(service.devices[i]->model);
    }
    intake_release(intake, stored);
    intake_free(intake);
}

/* While the broker stops, the gateway gets no acknowledgement, and sends the message again. */
void gateways_receive(struct intake *in)
{
    struct worker *w = service_worker();
    enum sync_pace pace = sync_pace_set(in->message->qos > 0 ? SYNC_BUDGETED : SYNC_DELAYED);
    struct hold   *h;

    hold_open(w);
    for (size_t i = 0; i < service.count && !service.is_closing; i++) {
        if (is_source_of(service.devices[i], in))
            take_message(service.devices[i], in->message);
    }
    (void)sync_pace_set(pace);
    h = hold_close(w);
    if (h)
        hold_then(h, on_stored, in);
    else
        on_stored(in, !service.is_closing);
}

static uint64_t silence_limit_s(const struct device_settings *s, uint32_t period_ms)
{
    return max_u64(SILENCE_MIN_S, (period_ms + (uint64_t)s->timeout_ms) / 1000);
}

static bool is_overdue(const struct gateway *g, const struct source *s)
{
    uint64_t limit_s = 0;

    for (struct cursor tags = cursor_of(buffer_view(&s->tags)); cursor_left(&tags) > 0;)
        limit_s = max_u64(limit_s, silence_limit_s(g->settings, g->settings->tags[read_le(&tags, 4)].period_ms));
    return limit_s > 0 && service_worker()->now_ms >= max_u64(s->heard_ms, g->first_heard_ms) + limit_s * 1000;
}

/* A source that the gateway has never sent is silent too. Its tag may have a mistyped address. */
static void report_silent_sources(struct live_device *d)
{
    struct gateway   *g = d->gateway;
    struct wire_words words;

    LIST_FOREACH(n, &g->sources) {
        struct source *s = NODE_OWNER(n, struct source, link);

        if (!s->is_silent && is_overdue(g, s)) {
            s->is_silent = true;
            report_source(g, s, last_reading(s, &words));
        }
    }
    apply_cycle(d);
}

void gateway_tick(struct live_device *d)
{
    if (++d->gateway->silent_s == silence_limit_s(d->settings, d->settings->period_ms))
        model_set_offline(d->model, "no_answer", "the gateway has published no tag on source_topic for a long time");
    if (d->model->state == DEVICE_ONLINE)
        report_silent_sources(d);
}

/* ---- requests ---- */

json_t *gateway_browse(const struct gateway *g)
{
    json_t *nodes = json_array();

    LIST_FOREACH(n, &g->sources) {
        const struct source *s = NODE_OWNER(n, struct source, link);

        if (buffer_len(&s->last) > 0)
            (void)json_array_append_new(nodes, json_pack("{s:s, s:s, s:o*, s:s, s:b, s:b}", "name", s->address, "address",
                                                         s->address, "data_type",
                                                         *s->data_type ? json_string(s->data_type) : NULL, "kind",
                                                         "variable", "has_children", false, "writable", false));
    }
    return nodes;
}

void gateway_read(const struct gateway *g, const struct tag *t, uint32_t index, struct buffer *items)
{
    struct wire_words words;
    struct reading    r = as_type_of(t, last_reading(find_source(g, view_of(t->address)), &words));

    wire_put_reading(items, index, &r);
}
