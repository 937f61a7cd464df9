/* query.c - see query.h. */
#include "bridge/devices/service/query.h"

#include <stdlib.h>

#include "bridge/devices/model/quality.h"
#include "bridge/devices/model/section.h"
#include "bridge/devices/service/gateway.h"
#include "bridge/devices/service/process.h"
#include "bridge/devices/service/summary.h"
#include "broker/lib/base/awaited.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/secrets/secret.h"

enum { VALID_MS = 20000 };

struct query {
    struct awaited         awaited;
    enum device_query_kind kind;
    char                  *device, *text;
    json_t                *asked;
    struct conf_arena      arena; /* of `tags` */
    struct tag            *tags;
    uint32_t               tag_count;

    enum status   status;
    struct buffer answer; /* JSON, or with a failure its sentence */
};

static void free_query(struct query *q)
{
    free(q->device);
    free(q->text);
    free(q->tags);
    json_decref(q->asked);
    conf_arena_fini(&q->arena);
    buffer_fini(&q->answer);
    free(q);
}

static void finish(struct query *q, enum status st)
{
    q->status = st;
    if (awaited_answer(&q->awaited))
        free_query(q);
}

static void fail(struct query *q, enum status st, const char *why)
{
    buffer_clear(&q->answer);
    buffer_append_view(&q->answer, view_of(why));
    finish(q, st);
}

/* ---- JSON; the asking thread parses it, so that the worker does little ---- */

static void put_text(struct buffer *out, const char *name, const char *text)
{
    if (!text)
        return;
    buffer_printf(out, ",\"%s\":", name);
    json_put_string(out, view_of(text));
}

static void begin_object(struct buffer *out, bool is_first, const char *name)
{
    buffer_append_view(out, is_first ? VIEW("{\"name\":") : VIEW(",{\"name\":"));
    json_put_string(out, view_of(name));
}

/* NULL: there is none. The last counts, because a structure may have such a member too. */
static const char *find_last_member(struct view members, const char *start)
{
    const char *found = NULL;

    for (const char *at = members.p;
         (at = memmem(at, members.len - (size_t)(at - members.p), start, strlen(start))) != NULL; at++)
        found = at;
    return found;
}

/* "text" has the value as it is published, since many readers of JSON round a large integer. A unit follows the value. */
static void put_reading(struct buffer *out, struct view members)
{
    const char *time = find_last_member(members, ",\"ts\":");
    const char *unit = time && time[-1] == '"' ? find_last_member(members, ",\"unit\":") : NULL;
    const char *end = unit ? unit : time;

    buffer_printf(out, ",%.*s,\"text\":", VIEW_ARG(members));
    json_put_string(out, view_skip((struct view){ members.p, end ? (size_t)(end - members.p) : members.len }, strlen("\"value\":")));
}

static void put_tag(struct buffer *out, const struct live_device *d, uint32_t i)
{
    const struct model *m = d->model;
    const struct tag *t = &m->settings->tags[i];
    struct buffer     reading = { 0 };

    begin_object(out, i == 0, t->name);
    put_text(out, "address", t->address);
    put_text(out, "type", t->type);
    put_text(out, "description", t->description);
    buffer_printf(out, ",\"writable\":%s,\"period_ms\":%u", t->writable ? "true" : "false", t->period_ms);
    if (model_revised_period_ms(m, i))
        buffer_printf(out, ",\"revised_period_ms\":%u", model_revised_period_ms(m, i));
    if (summary_is_first_hand(d) && model_write_reading(m, i, &reading))
        put_reading(out, buffer_view(&reading));
    else
        put_text(out, "unit", t->unit);
    buffer_append(out, "}", 1);
    buffer_fini(&reading);
}

static void put_endpoint(struct buffer *out, const struct device_settings *s)
{
    const char   *endpoint = s->endpoint ? s->endpoint : s->tcp ? s->tcp : s->rtu ? s->rtu->device : s->source_topic;
    struct buffer shown = { 0 };

    conf_text_show(view_of(endpoint), &shown);
    buffer_append_view(out, VIEW(",\"endpoint\":"));
    json_put_string(out, buffer_view(&shown));
    buffer_fini(&shown);
}

static const char *problem_of(const char *device)
{
    return json_string_value(json_object_get(service.problems, device));
}

static void put_problem(struct buffer *out, const char *effect, const char *problem)
{
    struct buffer text = { 0 };

    if (!problem)
        return;
    buffer_printf(&text, "%s. %s%c", effect, problem, '\0');
    put_text(out, "problem", buffer_view(&text).p);
    buffer_fini(&text);
}

/* Its settings are wrong. Without the closing brace. */
static void put_unstarted_device(struct buffer *out, bool is_first, const char *name)
{
    begin_object(out, is_first, name);
    put_problem(out, "The device is not started", problem_of(name));
    buffer_printf(
        out,
        ",\"driver\":\"\",\"topic\":\"\",\"endpoint\":\"\",\"state\":\"offline\",\"reason\":\"invalid_setting\","
        "\"since_ms\":0,\"tag_count\":0,\"bad_tags\":0,\"readings\":0,\"gaps\":0,\"missed_periods\":0,\"refused\":0,"
        "\"can_browse\":false,\"can_trust\":false,\"facts\":{}");
}

static void put_state(struct buffer *out, const struct model *m)
{
    char *facts = m->facts ? json_dumps(m->facts, JSON_COMPACT) : NULL;

    put_text(out, "state", device_state_name(m->state));
    put_text(out, "reason", m->state == DEVICE_OFFLINE ? m->reason : NULL);
    put_text(out, "detail", m->state == DEVICE_OFFLINE ? m->detail : NULL);
    buffer_printf(out,
                  ",\"since_ms\":%lld,\"bad_tags\":%u,\"readings\":%llu,\"gaps\":%llu,\"missed_periods\":%llu,"
                  "\"refused\":%llu,\"facts\":%s",
                  (long long)m->since_ms, m->bad_tags, (unsigned long long)m->readings, (unsigned long long)m->gaps,
                  (unsigned long long)m->missed_periods, (unsigned long long)m->refused, facts ? facts : "{}");
    free(facts);
}

/* Without the closing brace. */
static void put_device(struct buffer *out, bool is_first, const struct live_device *d)
{
    const struct device_settings *s = d->settings;
    struct device_owner           owner = summary_status_of(d).owner;

    begin_object(out, is_first, s->name);
    put_text(out, "driver", s->driver->name);
    put_text(out, "topic", s->topic);
    put_endpoint(out, s);
    put_text(out, "node", *owner.node ? owner.node : NULL);
    if (!summary_is_first_hand(d))
        buffer_append_view(out, VIEW(",\"state\":\"unknown\",\"facts\":{}"));
    else
        put_state(out, d->model);
    put_problem(out,
                d->is_outdated ? "The device runs with its earlier settings, and denies commands"
                               : "Wrong tags and records are left out",
                problem_of(s->name));
    buffer_printf(out, ",\"tag_count\":%u,\"can_browse\":%s,\"can_trust\":%s", s->tag_count,
                  s->driver->can_browse ? "true" : "false", s->driver->can_trust ? "true" : "false");
}

static void list_devices(struct query *q)
{
    const char *name;
    json_t     *problem;

    buffer_append(&q->answer, "[", 1);
    for (size_t i = 0; i < service.count; i++) {
        put_device(&q->answer, i == 0, service.devices[i]);
        buffer_append(&q->answer, "}", 1);
    }
    json_object_foreach(service.problems, name, problem) {
        if (service_find(name))
            continue;
        put_unstarted_device(&q->answer, buffer_len(&q->answer) == 1, name);
        buffer_append(&q->answer, "}", 1);
    }
    buffer_append(&q->answer, "]", 1);
    finish(q, ST_OK);
}

/* d NULL: it is not started. */
static void show_device(struct query *q, const struct live_device *d)
{
    if (d)
        put_device(&q->answer, true, d);
    else
        put_unstarted_device(&q->answer, true, q->device);
    buffer_append_view(&q->answer, VIEW(",\"tags\":["));
    for (uint32_t i = 0; d && i < d->settings->tag_count; i++)
        put_tag(&q->answer, d, i);
    buffer_append_view(&q->answer, VIEW("]}"));
    finish(q, ST_OK);
}

/* ---- questions to the device ---- */

static void put_readings(struct query *q, struct view items)
{
    const struct live_device *d = service_find(q->device);
    struct cursor c = cursor_of(items);
    struct buffer members = { 0 }, scratch = { 0 };

    buffer_append(&q->answer, "[", 1);
    for (bool is_first = true; read_u8(&c) == ITEM_READING && !cursor_failed(&c); is_first = false) {
        uint32_t       i = (uint32_t)read_le(&c, 4);
        struct wire_words words;
        struct reading raw;
        struct scaled  scaled;

        wire_read_reading(&c, &raw, &words);
        if (cursor_failed(&c) || i >= q->tag_count)
            break;
        scaled = scaled_from_raw(&q->tags[i], &raw, &scratch);
        quality_judge(&q->tags[i], d ? d->model->mode : MODE_UNKNOWN, NULL, &scaled);
        buffer_clear(&members);
        scaled_write(&q->tags[i], &scaled, 0, &members);
        begin_object(&q->answer, is_first, q->tags[i].name);
        put_text(&q->answer, "address", q->tags[i].address);
        put_reading(&q->answer, buffer_view(&members));
        buffer_append(&q->answer, "}", 1);
    }
    buffer_append(&q->answer, "]", 1);
    buffer_fini(&members);
    buffer_fini(&scratch);
}

static void on_answer(void *query, enum command_result result, const char *detail, struct view output)
{
    struct query *q = query;
    bool          is_away = result == COMMAND_OFFLINE || result == COMMAND_EXPIRED || result == COMMAND_UNKNOWN;

    if (result != COMMAND_OK) {
        fail(q, is_away ? ST_BUSY : ST_INVALID, *detail ? detail : command_result_name(result));
        return;
    }
    if (q->kind == QUERY_READ)
        put_readings(q, output);
    else
        buffer_append_view(&q->answer, output.len ? output : VIEW("{}"));
    finish(q, ST_OK);
}

/* A copy, because a reload may replace the device before the answer comes. */
static void copy_tag(struct query *q, const struct tag *t, struct tag *out)
{
    struct buffer encoded = { 0 };
    struct cursor c;
    struct tag   *copy;
    uint32_t      count;

    wire_put_tags(&encoded, t, 1);
    c = cursor_of(buffer_view(&encoded));
    copy = wire_read_tags(&c, &q->arena, &count);
    *out = *copy;
    free(copy);
    buffer_fini(&encoded);
}

static bool add_asked_tag(struct query *q, struct live_device *d, json_t *keys, struct conf_report *report)
{
    struct view        address = json_string_view(json_object_get(keys, "address"));
    struct conf_value *v = conf_value_new(&q->arena, CONF_V_OBJECT, "", 0);
    struct key_reader  r = { .report = report, .severity = CONF_ERROR, .arena = &q->arena, .driver = d->settings->driver->name, .prefix = "" };
    struct tag         t;
    const char        *name;
    json_t            *text;
    uint32_t           index;

    json_object_foreach(keys, name, text)
        conf_value_put(&q->arena, v, view_of(name), conf_value_string(&q->arena, json_string_value(text), "", 0));
    if (json_object_size(keys) == 1 && live_device_find_tag(d, address, &index))
        t = d->settings->tags[index];
    else if (!section_read_tag(&r, d->settings, address.p ? address.p : "", v, NULL, &t))
        return false;
    copy_tag(q, &t, &q->tags[q->tag_count++]);
    return true;
}

static bool read_asked_tags(struct query *q, struct live_device *d)
{
    struct conf_report report;
    bool               ok = true;

    conf_report_init(&report);
    q->tags = mem_alloc((json_array_size(q->asked) + 1) * sizeof(*q->tags));
    while (ok && q->tag_count < json_array_size(q->asked))
        ok = add_asked_tag(q, d, json_array_get(q->asked, q->tag_count), &report);
    if (!ok)
        buffer_printf(&q->answer, "%s is no tag of the device, and cannot be read as an address: %s: %s",
                      json_string_value(json_object_get(json_array_get(q->asked, q->tag_count), "address")),
                      report.items[report.count - 1].key, report.items[report.count - 1].message);
    conf_report_fini(&report);
    return ok;
}

static void ask_gateway(struct query *q, const struct gateway *g)
{
    struct buffer output = { 0 };
    json_t       *nodes = q->kind == QUERY_BROWSE && !*q->text ? gateway_browse(g) : json_array();
    char         *text = json_dumps(nodes, JSON_COMPACT);

    for (uint32_t i = 0; i < q->tag_count; i++)
        gateway_read(g, &q->tags[i], i, &output);
    on_answer(q, COMMAND_OK, "", q->kind == QUERY_READ ? buffer_view(&output) : view_of(text));
    buffer_fini(&output);
    json_decref(nodes);
    free(text);
}

static void ask_device(struct query *q, struct live_device *d)
{
    const struct driver   *driver = d->settings->driver;
    struct process_request r = { .valid_ms = VALID_MS, .text = view_of(q->text) };

    r.kind = q->kind == QUERY_READ ? REQUEST_READ : q->kind == QUERY_BROWSE ? REQUEST_BROWSE : REQUEST_TRUST;
    if (q->kind == QUERY_BROWSE && !driver->can_browse) {
        fail(q, ST_INVALID, "this protocol cannot list a device's addresses; import a tag list, or write the tags");
    } else if (q->kind == QUERY_TRUST && !driver->can_trust) {
        fail(q, ST_INVALID, "this protocol has no certificates");
    } else if (q->kind == QUERY_READ && !read_asked_tags(q, d)) {
        finish(q, ST_INVALID);
    } else if (d->gateway) {
        ask_gateway(q, d->gateway);
    } else {
        r.tags = q->tags;
        r.tag_count = q->tag_count;
        process_ask(d, &r, on_answer, q);
    }
}

static void answer_query(UNUSED struct worker *w, void *query)
{
    struct query       *q = query;
    struct live_device *d = service_find(q->device);

    if (q->kind == QUERY_LIST)
        list_devices(q);
    else if (!d && !problem_of(q->device))
        fail(q, ST_NOT_FOUND, "there is no such device");
    else if (q->kind == QUERY_SHOW)
        show_device(q, d);
    else if (!d)
        fail(q, ST_INVALID, problem_of(q->device));
    else if (!summary_is_first_hand(d))
        fail(q, ST_BUSY, "the device is moving to another node, or this node is cut off from its cluster");
    else
        ask_device(q, d);
}

bool devices_find_owner(const char *device, char *node, size_t size)
{
    struct device_owner owner;

    return ownership_find(device, &owner) && snprintf(node, size, "%s", owner.node) > 0;
}

enum status devices_query(const struct device_query *asked, json_t **out, struct buffer *why)
{
    struct query *q = mem_zalloc(sizeof(*q));
    enum status   st;

    awaited_init(&q->awaited, "a device");
    conf_arena_init(&q->arena);
    q->kind = asked->kind;
    q->device = mem_strdup(asked->device ? asked->device : "");
    q->text = mem_strdup(asked->text ? asked->text : "");
    q->asked = json_deep_copy(asked->tags);
    worker_call(service_worker(), answer_query, q);
    if (!awaited_in_time(&q->awaited) && awaited_leave(&q->awaited)) {
        buffer_printf(why, "the device did not answer in time");
        return ST_BUSY;
    }
    st = q->status;
    if (st != ST_OK)
        buffer_append_view(why, buffer_view(&q->answer));
    else if (!(*out = json_text_read(buffer_view(&q->answer), 0, NULL)))
        st = ST_CORRUPT;
    if (st == ST_CORRUPT)
        buffer_printf(why, "the driver's answer is not JSON");
    free_query(q);
    return st;
}
