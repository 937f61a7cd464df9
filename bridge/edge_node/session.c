/*
 * session.c - the edge node as the type of an action: when its Sparkplug session begins and ends.
 *
 *   STANDBY ──this node sends the queue──► WAITING ──subscribed, and the primary host is online──► BORN
 *      ▲───────────────── NDEATH: another node sends the queue, the host is offline, or a failure ───┘
 *
 * Births begin a generation of reports (reporter.h). While older reports are sent as history, a lookahead sends the live ones.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/devices/service/ownership.h"
#include "bridge/edge_node/commands.h"
#include "bridge/edge_node/edge_node.h"
#include "bridge/edge_node/mqtt_server.h"
#include "bridge/edge_node/publisher.h"
#include "bridge/edge_node/reporter.h"
#include "bridge/edge_node/sent_reports.h"
#include "bridge/edge_node/settings.h"
#include "bridge/queue/handover.h"
#include "bridge/queue/lookahead.h"
#include "bridge/queue/replication.h"
#include "bridge/queue/sending_node.h"
#include "bridge/sql/record.h"
#include "broker/core/broker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/random.h"
#include "broker/lib/client/server.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

#define BD_SEQ_ROW VIEW("sparkplug\0bdSeq")

enum {
    POLL_MS = 50,
    REVIEW_MS = 500,
    NEXT_SERVER_MS = 5000, /* of waiting for the primary host on one of several servers */
    STANDBY_CHECK_MS = 15000,
    HISTORY_BATCH_MS = 50, /* at QoS 0, a backlog at full speed would overflow the hosts' queues in the broker */
    SLOW_HOST_MS = 2000,   /* a longer wait for the primary host is reported */
};

enum session_state { SESSION_STANDBY, SESSION_WAITING, SESSION_BORN };

struct edge_session {
    const struct connector_place *place;
    const struct edge_settings   *settings;
    enum session_state            state;
    uint64_t                      since_ms; /* of the state */
    uint64_t                      term;     /* of sending_node_term() */
    uint64_t                      review_ms, standby_check_ms;
    unsigned                      attempt; /* counts the servers that had no primary host */
    struct edge_server           *server;
    struct host_state             host;
    struct publisher              publisher;
    struct lookahead              live; /* over the reports of the publisher's generation */
    struct sent_reports           sent; /* only with a primary host */
    char                          error[EDGE_ERROR_SIZE];
};

static void enter_state(struct edge_session *s, enum session_state state)
{
    assert(state == SESSION_STANDBY || state == s->state + 1);
    s->state = state;
    s->since_ms = clock_monotonic_ms();
}

static bool is_stored(struct edge_session *s, enum status st)
{
    if (st != ST_OK)
        (void)snprintf(s->error, sizeof(s->error), "the session could not be stored: %s", status_text(st));
    return st == ST_OK;
}

static bool flush_messages(struct edge_session *s)
{
    struct publisher *p = &s->publisher;
    bool              ok = !*p->error;

    if (!ok)
        (void)snprintf(s->error, sizeof(s->error), "%s", p->error);
    else if (buffer_len(&p->out) > 0)
        ok = edge_server_publish(s->server, buffer_view(&p->out), s->error);
    buffer_fini(&p->out);
    return ok;
}

static void end_session(struct edge_session *s)
{
    if (s->state == SESSION_BORN)
        log_info(NULL, "sparkplug_node_died bd_seq=%u", s->publisher.bd_seq);
    edge_server_close(s->server);
    s->server = NULL;
    s->host = (struct host_state){ 0 };
    publisher_fini(&s->publisher);
    sent_reports_fini(&s->sent);
    enter_state(s, SESSION_STANDBY);
}

static bool is_owned(const char *device, uint64_t epoch)
{
    struct device_owner owner;

    return !service_is_clustered() || (ownership_find(device, &owner) && owner.epoch == epoch);
}

/* bdSeq starts at 0, and rises with each connection [tck-id-topics-nbirth-bdseq-increment]. It is stored before any birth has it. */
static bool begin_session(struct edge_session *s, bool is_takeover)
{
    struct tables *tables = service.broker->state->tables;
    struct buffer  row = { 0 }, death = { 0 };
    bool           has_row = tables_get(tables, TABLES_FEATURES, BD_SEQ_ROW, &row) && buffer_len(&row) == 1;
    uint8_t        bd_seq = has_row ? (uint8_t)(*buffer_view(&row).p + 1) : 0;

    if (has_row && is_takeover && !*edge_setting(s->place->conf, "connector")) {
        publisher_put_death((uint8_t)(bd_seq - 1), &death);
        edge_server_publish_local_death(s->place, buffer_view(&death));
        buffer_clear(&death);
    }
    publisher_put_death(bd_seq, &death); /* [tck-id-payloads-ndeath-bdseq] */
    s->server = edge_server_open(s->place, buffer_view(&death), s->attempt, s->error);
    s->publisher = (struct publisher){ .conf = s->place->conf, .bd_seq = bd_seq, .is_owned = is_owned };
    buffer_fini(&row);
    buffer_fini(&death);
    enter_state(s, SESSION_WAITING);
    return s->server &&
           is_stored(s, tables_put_wait(tables, TABLES_FEATURES, BD_SEQ_ROW, (struct view){ (char *)&bd_seq, 1 }));
}

/* Sends births with the devices' current values. All reports so far become history. */
static bool begin_generation(struct edge_session *s)
{
    struct buffer reports = { 0 };
    struct report report;
    bool          ok;

    lookahead_begin(&s->live, sink_of(VIEW(EDGE_ACTION)));
    s->publisher.generation = random_u64();
    ok = is_stored(s, reporter_begin_generation(s->publisher.generation, &reports));
    for (struct cursor c = cursor_of(buffer_view(&reports)); report_read(read_le_view(&c, 4), &report);)
        publisher_learn(&s->publisher, &report);
    buffer_fini(&reports);
    if (!ok)
        return false;
    (void)reporter_take_rebirth_request();
    publisher_send_births(&s->publisher);
    return true;
}

static bool send_first_births(struct edge_session *s)
{
    if (!begin_generation(s))
        return false;
    enter_state(s, SESSION_BORN);
    log_info(NULL, "sparkplug_node_born bd_seq=%u", s->publisher.bd_seq);
    return flush_messages(s);
}

/* A node that cannot reach the server must not get the queue. */
static bool stand_by(struct edge_session *s)
{
    if (clock_monotonic_ms() < s->standby_check_ms)
        return true;
    s->standby_check_ms = clock_monotonic_ms() + STANDBY_CHECK_MS;
    return edge_server_listens(s->place, s->error);
}

/* [tck-id-message-flow-edge-node-birth-publish-phid-offline]
 * [tck-id-operational-behavior-primary-application-state-with-multiple-servers-walk] */
static bool has_to_leave_server(const struct edge_session *s)
{
    const struct mqtt_server *server = s->place->server;

    return s->state == SESSION_BORN ||
           (server->failover_servers.count > 0 && clock_monotonic_ms() > s->since_ms + NEXT_SERVER_MS);
}

/* False: s->error says why the session cannot go on. */
static bool serve_session(struct edge_session *s)
{
    uint64_t term = sending_node_term(EDGE_ACTION);
    bool     is_takeover = term != s->term, is_subscribed;
    int64_t  host_since = s->host.timestamp;

    if (is_takeover)
        end_session(s);
    s->term = term;
    if (term == 0)
        return stand_by(s);
    /* A node that has just returned may lack the last bdSeq. */
    if (is_takeover && service_is_clustered() && !is_stored(s, tables_barrier_wait(service.broker->state->tables)))
        return false;
    if ((s->state == SESSION_STANDBY && !begin_session(s, is_takeover)) ||
        !edge_server_poll(s->server, &is_subscribed, &s->host, s->error))
        return false;
    if (*s->settings->primary_host &&
        !s->host.is_online) { /* [tck-id-message-flow-edge-node-birth-publish-phid-wait] */
        if (has_to_leave_server(s)) {
            s->attempt++;
            sent_reports_requeue(&s->sent);
            end_session(s);
        }
        return true;
    }
    if (s->state == SESSION_WAITING)
        return !is_subscribed || s->host.is_unready || send_first_births(s);
    if (s->host.timestamp != host_since) { /* it has a new connection, and may have missed births and data */
        sent_reports_requeue(&s->sent);
        return begin_generation(s) && flush_messages(s);
    }
    sent_reports_forget_before(&s->sent, s->host.served_ms);
    if (reporter_take_rebirth_request()) /* before the next data [tck-id-operational-behavior-data-commands-rebirth-action-1] */
        publisher_send_births(&s->publisher); /* [tck-id-operational-behavior-data-commands-rebirth-action-2] */
    if (clock_monotonic_ms() >= s->review_ms) {
        s->review_ms = clock_monotonic_ms() + REVIEW_MS;
        publisher_review(&s->publisher);
    }
    return flush_messages(s);
}

static bool check_session(void *link, char *error, size_t error_size)
{
    struct edge_session *s = link;
    bool                 ok = serve_session(s);

    if (!ok)
        (void)snprintf(error, error_size, "%s", s->error);
    return ok;
}

/* Only a node's own queue has records on a node that stands by. They would keep its new ones out of the replicated queue. */
static void hold_batch(const struct edge_session *s, struct batch *d)
{
    bool is_stranded = s->state == SESSION_STANDBY && clock_monotonic_ms() > s->since_ms + STANDBY_CHECK_MS;

    for (size_t i = 0; is_stranded && i < d->count; i++) {
        if (!d->items[i].node || strcmp(d->items[i].node, REPLICATED_QUEUE_NODE) != 0)
            delivery_judge(d, &d->items[i], DELIVERY_REFUSED, "it is from before this node joined the cluster");
    }
    if (s->host.is_unready)
        (void)snprintf(d->error, sizeof(d->error), "the primary host %.100s takes no messages",
                       s->settings->primary_host);
    else if (*s->settings->primary_host && s->term != 0)
        (void)snprintf(d->error, sizeof(d->error), "the primary host %.100s is not online", s->settings->primary_host);
    else
        (void)snprintf(d->error, sizeof(d->error), "the edge node has no session yet");
    d->wait_ms = POLL_MS;
    sink_note_target(VIEW(EDGE_ACTION), true); /* another node would do no better */
}

struct live_reading {
    struct publisher *publisher;
    struct eval      *eval;
};

static void send_if_live(void *reading, struct view record)
{
    const struct live_reading *r = reading;
    struct view                key;
    struct value               selected;
    struct report              report;

    if (record_get(r->eval, record, &key, &selected) && selected.type == VALUE_STRING &&
        report_read(selected.string, &report) && report.generation == r->publisher->generation)
        publisher_send_report(r->publisher, &report);
    (void)eval_recover(r->eval);
}

/* Sends the batch's reports, and the live ones that wait behind a backlog. True: there was history. */
static bool send_reports(struct edge_session *s, struct batch *d)
{
    bool is_followed = lookahead_follows(&s->live, d->items[0].node), has_history = false, has_overtaken = false;

    for (struct delivery_item *item = d->items; item < d->items + d->count; item++) {
        struct report report;

        if (item->selected.type != VALUE_STRING || !report_read(item->selected.string, &report)) {
            delivery_judge(d, item, DELIVERY_REFUSED, "it is no report of a device");
            continue;
        }
        has_history |= report.generation != s->publisher.generation;
        if (report.generation == s->publisher.generation && is_followed && !lookahead_take(&s->live, item->n))
            has_overtaken = true;
        else
            publisher_send_report(&s->publisher, &report);
    }
    if (is_followed && (has_history || has_overtaken))
        lookahead_read(&s->live, send_if_live, &(struct live_reading){ &s->publisher, d->eval });
    return has_history;
}

static bool send_batch(void *link, struct batch *d)
{
    struct edge_session *s = link;
    uint64_t             deadline_ms = clock_monotonic_ms() + SLOW_HOST_MS;
    bool                 has_history, ok;

    d->reconnect = d->may_defer_commit = true;
    while ((ok = check_session(s, d->error, sizeof(d->error))) && s->host.is_unready &&
           clock_monotonic_ms() < deadline_ms && !server_is_given_up())
        (void)!server_wait_any(NULL, 0, clock_monotonic_ms() + POLL_MS);
    if (!ok)
        return false;
    if (s->state != SESSION_BORN || s->host.is_unready) {
        hold_batch(s, d);
        return true;
    }
    has_history = send_reports(s, d);
    if (!flush_messages(s)) {
        (void)snprintf(d->error, sizeof(d->error), "%s", s->error);
        return false;
    }
    for (struct delivery_item *item = d->items; item < d->items + d->count; item++) {
        item->outcome = item->why ? DELIVERY_REFUSED : DELIVERY_DONE;
        if (!item->why && *s->settings->primary_host)
            sent_reports_add(&s->sent, item->selected.string, clock_monotonic_ms());
    }
    if (has_history) {
        (void)!server_wait_any(NULL, 0, clock_monotonic_ms() + HISTORY_BATCH_MS);
        s->review_ms = clock_monotonic_ms() + REVIEW_MS;
    }
    return true;
}

static void close_session(void *link)
{
    end_session(link);
    free(link);
}

static enum status open_session(const struct connector_place *p, void **link, char *error, size_t error_size)
{
    struct edge_session *s = mem_zalloc(sizeof(*s));
    bool                 ok;

    s->place = p;
    s->settings = p->parameters;
    enter_state(s, SESSION_STANDBY);
    ok = check_session(s, error, error_size);
    while (ok && s->state == SESSION_WAITING && clock_monotonic_ms() < s->since_ms + REVIEW_MS &&
           !server_is_given_up()) {
        (void)!server_wait_any(
            NULL, 0, clock_monotonic_ms() + POLL_MS); /* so that a normal start is not reported as an outage */
        ok = check_session(s, error, error_size);
    }
    if (ok)
        *link = s;
    else
        close_session(s);
    return ok ? ST_OK : ST_IO;
}

static const struct connector_type edge_node_type = {
    .name = "mqtt",
    .title = "Sparkplug B edge node",
    .server = mqtt_server_schema,
    .action = edge_settings_schema,
    .inflight = 100,
    .is_built_in = true,
    .poll_ms = POLL_MS,
    .validate = edge_settings_validate,
    .open = open_session,
    .close = close_session,
    .check = check_session,
    .send = send_batch,
};

struct conduit *edge_node_new_conduit(struct conf *conf, const char *node, struct buffer *why)
{
    struct conduit *c = conduit_new_of_type(&edge_node_type, CONDUIT_ACTION, EDGE_NODE_TYPE, EDGE_NODE_NAME,
                                            conf->sparkplug.edge_node, conf, node, why);

    if (c)
        edge_node_limit_queue(conf, c->options.settings);
    return c;
}

void edge_node_start(void)
{
    service.observer = (struct device_observer){ .reading_sent = reporter_add_reading,
                                                 .pass_ended = reporter_end_pass,
                                                 .devices_changed = edge_commands_follow_devices,
                                                 .command_value = edge_command_value,
                                                 .intercept = edge_command_intercept_denied };
    intake_set_server(INTAKE_SPARKPLUG, reporter_serve);
    hook_add_worker_tick(reporter_tick);
    hook_add_message_published(edge_command_on_published);
}
