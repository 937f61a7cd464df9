/* reporter.c - see reporter.h. */
#include "bridge/edge_node/reporter.h"

#include <semaphore.h>
#include <stdlib.h>

#include "bridge/devices/service/ownership.h"
#include "bridge/edge_node/report.h"
#include "bridge/edge_node/settings.h"
#include "bridge/queue/handover.h"
#include "bridge/queue/sink.h"
#include "broker/core/broker.h"
#include "broker/core/receipts/sync_pace.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/store/node_state.h"
#include "cluster/membership/membership.h"
#include "cluster/tables/tables.h"

#define GENERATION_ROW VIEW("sparkplug\0generation")

enum { ANSWER_MS = 2000, STORE_MS = 10000 };

static struct {
    uint64_t      generation, stored_generation;
    uint64_t      asked_until_ms; /* the table may lack `generation` until then */
    struct buffer readings;       /* of the pass that is under way */
    atomic_bool   wants_rebirth;
} reporter;

/* ---- reports ---- */

static bool is_enabled(void)
{
    return service_worker()->conf->sparkplug.edge_node && *edge_setting(service_worker()->conf, "node");
}

/* Some types are known only from a reading, so a device is not born before its first one. */
static void put_report(struct buffer *out, const struct live_device *d, bool has_every_tag, struct view readings)
{
    const struct model           *m = d->model;
    const struct device_settings *s = m->settings;

    report_put_head(out, &(struct report){ .generation = reporter.generation,
                                           .epoch = d->epoch,
                                           .layout = has_every_tag ? d->digests.all | 1 : 0,
                                           .is_online = m->state == DEVICE_ONLINE && (m->readings || !s->tag_count),
                                           .device = view_of(s->name) });
    buffer_append_view(out, readings);
    for (uint32_t i = 0; has_every_tag && i < s->tag_count; i++) {
        struct scaled last = model_published_reading(m, i);

        report_put_reading(out, &s->tags[i], &last, tag_declared_datatype(m, i), true, s->tags[i].description);
    }
}

static void queue_report(struct live_device *d)
{
    uint64_t       version = d->digests.all ^ d->id ^ reporter.stored_generation ^ (uint64_t)d->model->type_changes << 32;
    bool           has_every_tag = d->reported.version != version;
    bool           is_online = d->model->state == DEVICE_ONLINE;
    struct buffer  report = { 0 };
    struct value   record;
    enum sync_pace pace;

    if (d->role == ROLE_STANDBY ||
        (!has_every_tag && d->reported.is_online == is_online && !buffer_len(&reporter.readings)))
        return;
    put_report(&report, d, has_every_tag, buffer_view(&reporter.readings));
    record = value_string(buffer_view(&report));
    pace = sync_pace_set(sync_pace_current == SYNC_NOW ? SYNC_DELAYED : sync_pace_current);
    if (sink_put(service_worker(), sink_of(VIEW(EDGE_ACTION)), VIEW(""), &record) != SINK_TAKEN)
        version = 0;
    (void)sync_pace_set(pace);
    d->reported.version = version;
    d->reported.is_online = is_online;
    buffer_fini(&report);
}

void reporter_add_reading(const struct model *m, uint32_t tag, const struct scaled *s, bool is_repeat)
{
    const struct tag *t = &m->settings->tags[tag];

    if (is_enabled())
        report_put_reading(&reporter.readings, t, s, tag_declared_datatype(m, tag), is_repeat, NULL);
}

void reporter_end_pass(const struct model *m)
{
    struct live_device *d = is_enabled() ? service_find_by_id(m->id) : NULL;

    if (d)
        queue_report(d);
    buffer_fini(&reporter.readings);
}

void reporter_tick(struct worker *w)
{
    struct buffer row = { 0 };
    uint64_t      stored = 0;

    if (w != service_worker() || service.is_closing || !is_enabled())
        return;
    if (tables_get(w->broker->state->tables, TABLES_FEATURES, GENERATION_ROW, &row) && buffer_len(&row) == 8)
        stored = le_get((const uint8_t *)buffer_view(&row).p, 8);
    if (stored != reporter.stored_generation || w->now_ms > reporter.asked_until_ms)
        reporter.generation = reporter.stored_generation = stored;
    for (size_t i = 0; i < service.count && ownership_is_current(); i++)
        queue_report(service.devices[i]);
    buffer_fini(&row);
}

/* ---- questions: nothing for a rebirth, a generation8, or 8 zeros and a client ID ---- */

struct question {
    uint64_t       from, number; /* 0: this node asks */
    uint64_t       generation;
    struct buffer *reports;
};

struct client_question {
    uint64_t             from, number; /* likewise */
    struct client_sighting sighting;
    size_t               client_id_len;
    char                 client_id[];
};

static struct client_question *new_client_question(uint64_t from, uint64_t number, struct view client_id)
{
    struct client_question *q = mem_alloc(sizeof(*q) + client_id.len);

    *q = (struct client_question){ .from = from, .number = number, .client_id_len = client_id.len };
    memcpy(q->client_id, client_id.p, client_id.len);
    return q;
}

/* For another node it frees the question, and answers presence1 connected4 silent4, or nothing for an absent client. */
static void look_at_client(struct worker *w, void *question)
{
    struct client_question *q = question;
    struct buffer           answer = { 0 };

    q->sighting = client_presence(w, (struct view){ q->client_id, q->client_id_len });
    if (!q->from)
        return;
    if (q->sighting.presence != CLIENT_ABSENT) {
        put_le(&answer, q->sighting.presence, 1);
        put_le(&answer, q->sighting.connected_s, 4);
        put_le(&answer, q->sighting.silent_s, 4);
    }
    if (!w->broker->stopped)
        node_answer(w->broker->record_asks, q->from, q->number, buffer_view(&answer));
    buffer_fini(&answer);
    free(q);
}

/* The asking node adds the devices of other owners, whose history needs a birth even while no node reads them. */
static void report_current_values(struct worker *w, void *question)
{
    const struct question *q = question;
    struct buffer          report = { 0 };

    reporter.generation = q->generation;
    reporter.asked_until_ms = w->now_ms + STORE_MS;
    for (size_t i = 0; i < service.count; i++) {
        if (q->from && service.devices[i]->role == ROLE_STANDBY)
            continue;
        put_report(&report, service.devices[i], true, VIEW(""));
        put_le_view(q->reports, buffer_view(&report), 4);
        buffer_fini(&report);
    }
}

static void answer_node(struct worker *w, void *question)
{
    struct question *q = question;
    struct buffer    reports = { 0 };

    q->reports = &reports;
    report_current_values(w, q);
    if (!w->broker->stopped)
        node_answer(w->broker->record_asks, q->from, q->number, buffer_view(&reports));
    buffer_fini(&reports);
    free(q);
}

void reporter_serve(UNUSED void *broker, uint64_t from, uint64_t number, struct view question)
{
    struct question *q;

    if (question.len < 8) {
        atomic_store(&reporter.wants_rebirth, true);
        return;
    }
    if (question.len > 8) {
        struct view client_id = view_skip(question, 8);

        worker_call(client_presence_worker(service.broker, client_id), look_at_client,
                    new_client_question(from, number, client_id));
        return;
    }
    q = mem_alloc(sizeof(*q));
    *q = (struct question){ .from = from, .number = number, .generation = le_get((const uint8_t *)question.p, 8) };
    worker_call(service_worker(), answer_node, q);
}

struct round {
    struct view           bytes;
    uint64_t              site; /* 0: all */
    struct node_question *questions;
    size_t                count;
};

static void add_peer(void *round, const struct link_peer *peer)
{
    struct round *r = round;

    if (r->site && r->site != peer->site)
        return;
    r->questions = mem_realloc(r->questions, (r->count + 1) * sizeof(*r->questions));
    r->questions[r->count++] = (struct node_question){ .site = peer->site, .bytes = r->bytes };
}

/* `site` 0: all. Without `answers` it does not wait. Returns a node whose answer is not empty, or 0. */
static uint64_t ask_other_nodes(uint64_t site, struct view bytes, struct buffer *answers)
{
    const struct broker *b = service.broker;
    struct round         r = { .bytes = bytes, .site = site };
    uint64_t             answering = 0;

    if (b->record_asks && links_each_up(membership_links(b->state->membership), add_peer, &r) > 0)
        node_ask(b->record_asks, r.questions, r.count, answers ? ANSWER_MS : 0);
    for (size_t i = 0; i < r.count; i++) {
        if (answers && buffer_len(&r.questions[i].answer) > 0) {
            buffer_append_view(answers, buffer_view(&r.questions[i].answer));
            answering = r.questions[i].site;
        }
        buffer_fini(&r.questions[i].answer);
    }
    free(r.questions);
    return answering;
}

enum status reporter_begin_generation(uint64_t generation, struct buffer *reports)
{
    uint8_t     bytes[1 + 8] = { INTAKE_SPARKPLUG };
    struct view question = { (const char *)bytes, sizeof(bytes) };

    (void)le_put(bytes + 1, generation, 8);
    reporter_call_and_wait(report_current_values, &(struct question){ .generation = generation, .reports = reports });
    (void)ask_other_nodes(0, question, reports);
    return tables_put_wait(service.broker->state->tables, TABLES_FEATURES, GENERATION_ROW, view_skip(question, 1));
}

void reporter_request_rebirth(void)
{
    atomic_store(&reporter.wants_rebirth, true);
    (void)ask_other_nodes(0, (struct view){ &(char){ INTAKE_SPARKPLUG }, 1 }, NULL);
}

bool reporter_take_rebirth_request(void)
{
    return atomic_exchange(&reporter.wants_rebirth, false);
}

/* ---- calls from the sender ---- */

struct awaited_call {
    void (*fn)(struct worker *w, void *arg);
    void *arg;
    sem_t done;
};

static void run_call(struct worker *w, void *call)
{
    struct awaited_call *c = call;

    c->fn(w, c->arg);
    (void)sem_post(&c->done);
}

static void call_and_wait(struct worker *worker, void (*fn)(struct worker *w, void *arg), void *arg)
{
    struct awaited_call c = { .fn = fn, .arg = arg };

    (void)sem_init(&c.done, 0, 0);
    worker_call(worker, run_call, &c);
    while (sem_wait(&c.done) != 0) {}
    (void)sem_destroy(&c.done);
}

void reporter_call_and_wait(void (*fn)(struct worker *w, void *arg), void *arg)
{
    call_and_wait(service_worker(), fn, arg);
}

/* A node below level 18 sends only the presence. Its client then seems new, so that it gives no sign of life. */
static struct client_sighting read_sighting(struct cursor answer)
{
    struct client_sighting sighting = { .presence = read_u8(&answer) };

    sighting.connected_s = (uint32_t)read_le(&answer, 4);
    sighting.silent_s = (uint32_t)read_le(&answer, 4);
    return sighting;
}

struct client_sighting reporter_find_client(struct view client_id, uint64_t *site)
{
    struct client_question *q = new_client_question(0, 0, client_id);
    struct buffer           question = { 0 }, answer = { 0 };
    struct client_sighting  sighting;

    assert(client_id.len > 0);
    if (!*site)
        call_and_wait(client_presence_worker(service.broker, client_id), look_at_client, q);
    sighting = q->sighting;
    if (sighting.presence == CLIENT_ABSENT) {
        put_le(&question, INTAKE_SPARKPLUG, 1);
        put_le(&question, 0, 8);
        buffer_append_view(&question, client_id);
        *site = ask_other_nodes(*site, buffer_view(&question), &answer);
        sighting = read_sighting(cursor_of(buffer_view(&answer)));
    }
    buffer_fini(&question);
    buffer_fini(&answer);
    free(q);
    return sighting;
}
