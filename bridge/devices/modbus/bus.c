/* bus.c - see bus.h. */
#include "bridge/devices/modbus/bus.h"

#include <stdlib.h>

#include "bridge/devices/modbus/bus_parts.h"
#include "bridge/devices/modbus/line.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

enum {
    OVERDUE_FIRST_MS = 250, /* until the round trip is known */
    OVERDUE_MIN_MS = 40,
    SUSPECT_MIN_MS = 1000, /* the timeout of the probe after a first timeout */
    QUEUED_MAX = 8,
    DOUBTFUL_SHARE = 10,
    ONE_AT_A_TIME_MS = 3600000,
    CONGESTED_MS = 50,
    NOISE_MAX = 1024,
    FRAME_END_MS = 100, /* of silence; USB adapters and serial servers deliver a frame in pieces */
    RESENDS_MAX = 2,
    FIRST_SILENCE_MAX_MS = 1000,
    ONE_PER_CONNECTION_MS = 60000,
    ECHO_OFFSET_MAX = 2, /* bytes of noise; an answer's data begins later */
};

struct bus {
    struct node   link;
    struct line  *line;
    struct event *timer;
    struct list   units, jobs;
    uint32_t      character_us; /* on a serial line; 0: TCP */
    bool          is_rtu;       /* the framing, on a serial line or over TCP */
    uint32_t      pause_ms;     /* the longest that a unit asks for */
    uint64_t      job_count;
    uint64_t      round_trip_us;          /* smoothed; 0: not known */
    uint64_t      free_ms;                /* the pause before the next request ends */
    uint64_t      doubtful_from_ms;       /* the next doubtful job may be sent */
    uint64_t      one_at_a_time_until_ms; /* the gateway has lost a queued request */
    uint64_t      heard_ms;               /* of the last answer, or of the opening */
    uint64_t      one_per_connection_until_ms; /* RTU: the other end closes after each answer */
    uint64_t      answer_count;           /* on this connection */
    struct rtu_sync **syncs;              /* RTU: by unit ID, which devices may share, and which outlasts a device */
    bool          takes_queued;           /* a queued request has been answered */
    bool          echoes;                 /* the serial adapter receives what it sends */
};

static struct list buses = LIST_INIT(buses);

static struct job *job_of(struct node *n)
{
    return NODE_OWNER(n, struct job, link);
}

static struct unit *unit_of(struct node *n)
{
    return NODE_OWNER(n, struct unit, link);
}

static bool has_online_unit(const struct bus *b)
{
    LIST_FOREACH(n, &b->units) {
        if (unit_of(n)->state != UNIT_OFFLINE)
            return true;
    }
    return false;
}

static bool is_one_at_a_time(const struct bus *b, uint64_t now_ms)
{
    return b->is_rtu || b->pause_ms || now_ms < b->one_at_a_time_until_ms;
}

static uint64_t overdue_ms(const struct bus *b)
{
    return b->round_trip_us ? max_u64(OVERDUE_MIN_MS, 4 * b->round_trip_us / 1000) : OVERDUE_FIRST_MS;
}

static void charge_doubtful(struct bus *b, const struct job *j, uint64_t cost_ms, uint64_t now_ms)
{
    if (j->is_doubtful)
        b->doubtful_from_ms = max_u64(b->doubtful_from_ms, now_ms + (DOUBTFUL_SHARE - 1) * cost_ms);
}

/* Frames on a serial line are at least 3.5 characters apart. The clock counts whole milliseconds, so both pauses are rounded up. */
static void begin_pause(struct bus *b, uint64_t now_ms)
{
    uint32_t serial_ms = b->character_us ? 2 + max_u32(b->character_us * 7 / 2, 1750) / 1000 : 0;

    b->free_ms = now_ms + max_u32(serial_ms, b->pause_ms ? b->pause_ms + 1 : 0);
}

/* ---- sending ---- */

/* When the line lets `j` go; UINT64_MAX: after an answer or a timeout. */
static uint64_t free_for(const struct bus *b, const struct job *j, bool some_are_online, uint64_t now_ms)
{
    const struct job *newest = NULL;
    unsigned          waiting = 0, own_unanswered = 0;

    if (is_one_at_a_time(b, now_ms))
        return list_empty(&b->jobs) ? b->free_ms : UINT64_MAX;
    LIST_FOREACH(n, &b->jobs) {
        const struct job *other = job_of(n);

        waiting += !other->is_passed;
        newest = other->is_passed ? newest : other;
        own_unanswered += other->unit == j->unit && other->number > j->unit->last_answered;
    }
    if (j->kind != JOB_PROBE && own_unanswered >= 2)
        return UINT64_MAX;
    if (!newest)
        return 0;
    if (waiting >= QUEUED_MAX || (j->kind == JOB_REQUEST && !b->takes_queued) ||
        ((j->kind == JOB_PROBE || j->is_doubtful) && some_are_online))
        return UINT64_MAX;
    return newest->sent_ms + overdue_ms(b);
}

/* The job that has been due longest among those that may go. Otherwise *wake_ms is when to look again. */
static bool choose_job(struct bus *b, uint64_t now_ms, struct job *out, uint64_t *wake_ms)
{
    bool some_are_online = has_online_unit(b), is_found = false;
    bool is_congested = device_is_congested(unit_of(list_first(&b->units))->device);

    *wake_ms = is_congested ? now_ms + CONGESTED_MS : UINT64_MAX;
    LIST_FOREACH(n, &b->units) {
        struct job j;
        uint64_t   from_ms;

        if (!unit_next_job(unit_of(n), now_ms, !is_congested, some_are_online ? b->doubtful_from_ms : 0, &j))
            continue;
        from_ms = free_for(b, &j, some_are_online, now_ms);
        if (from_ms == UINT64_MAX && j.is_doubtful && j.kind == JOB_POLL) { /* it must not hold up the unit's others */
            if (!unit_next_job(unit_of(n), now_ms, true, UINT64_MAX, &j))
                continue;
            from_ms = free_for(b, &j, some_are_online, now_ms);
        }
        from_ms = max_u64(from_ms, j.due_ms);
        if (from_ms > now_ms) {
            *wake_ms = min_u64(*wake_ms, from_ms);
        } else if (!is_found || j.due_ms < out->due_ms) {
            *out = j;
            is_found = true;
        }
    }
    return is_found;
}

static uint64_t timeout_of(const struct bus *b, const struct job *j)
{
    uint64_t timeout_ms = j->unit->settings->timeout_ms;

    if (b->character_us) /* the request and the longest answer that it can have take their time too */
        return timeout_ms + (j->pdu.len + 8u + (j->block ? min_u32(2u * j->block->range.count, 250) : 8u)) *
                                (uint64_t)b->character_us / 1000;
    if (j->kind == JOB_PROBE && j->unit->state == UNIT_SUSPECT && b->round_trip_us)
        return min_u64(timeout_ms, max_u64(SUSPECT_MIN_MS, 4 * overdue_ms(b)));
    return timeout_ms;
}

static void send_frame(struct bus *b, struct job *j, uint64_t now_ms)
{
    struct buffer frame = { 0 };

    j->sent_ms = now_ms;
    j->deadline_ms = now_ms + timeout_of(b, j);
    j->resend_ms = 0;
    j->has_echoed = false;
    if (b->is_rtu) {
        line_discard_input(b->line);
        modbus_put_rtu(&frame, j->unit_id, &j->pdu);
    } else {
        modbus_put_tcp(&frame, (uint16_t)j->number, j->unit_id, &j->pdu);
    }
    line_send(b->line, buffer_view(&frame));
    buffer_fini(&frame);
}

static void send_job(struct bus *b, struct job *chosen, uint64_t now_ms)
{
    struct job *j;

    if (!unit_begin_job(chosen->unit, chosen, now_ms))
        return;
    j = mem_alloc(sizeof(*j));
    *j = *chosen;
    j->number = ++b->job_count;
    j->unit_id = (uint8_t)j->unit->settings->unit_id;
    LIST_FOREACH(n, &b->jobs)
        j->was_queued |= !job_of(n)->is_passed;
    list_push_back(&b->jobs, &j->link);
    send_frame(b, j, now_ms);
}

static void open_line(struct bus *b, const struct unit *asking, uint64_t now_ms)
{
    LIST_FOREACH(n, &b->units)
        unit_of(n)->tried_ms = now_ms;
    line_open(b->line, asking->settings->timeout_ms);
}

static void end_cycles(struct bus *b)
{
    LIST_FOREACH(n, &b->units) {
        bool awaits_poll = false;

        if (!unit_of(n)->cycle_began_ms)
            continue;
        LIST_FOREACH(m, &b->jobs) {
            const struct job *j = job_of(m);

            awaits_poll |= j->unit == unit_of(n) && j->kind == JOB_POLL && !j->is_doubtful && !j->is_passed;
        }
        unit_end_cycle(unit_of(n), awaits_poll);
    }
}

/* After every event. */
static void advance(struct bus *b)
{
    uint64_t   now_ms = clock_monotonic_ms(), wake_ms;
    struct job j;

    while (choose_job(b, now_ms, &j, &wake_ms) && line_state(b->line) != LINE_OPENING) {
        if (line_state(b->line) == LINE_CLOSED)
            open_line(b, j.unit, now_ms);
        else
            send_job(b, &j, now_ms);
    }
    end_cycles(b);
    LIST_FOREACH(n, &b->jobs)
        wake_ms = min_u64(wake_ms, job_of(n)->resend_ms ? job_of(n)->resend_ms : job_of(n)->deadline_ms);
    wake_ms = min_u64(wake_ms - min_u64(wake_ms, now_ms), 3600000);
    (void)event_add(b->timer, &(struct timeval){ (time_t)(wake_ms / 1000), (suseconds_t)(wake_ms % 1000 * 1000) });
}

/* ---- outcomes ---- */

static void miss_job(struct bus *b, struct job *j, const char *why, uint64_t now_ms)
{
    list_remove(&j->link);
    if (!j->is_passed && (is_one_at_a_time(b, now_ms) || !list_empty(&b->jobs)))
        charge_doubtful(b, j, now_ms - j->sent_ms, now_ms);
    begin_pause(b, now_ms);
    if (j->unit && b->is_rtu && !j->resend_ms) /* no late answer follows a damaged one */
        j->unit->quiet_until_ms = now_ms + j->unit->settings->timeout_ms;
    if (j->unit)
        unit_miss_answer(j->unit, j, why, now_ms);
    free(j);
}

static void note_unanswered(struct bus *b, const struct job *j)
{
    if (b->is_rtu)
        rtu_sync_note_unanswered(b->syncs[j->unit_id], &j->pdu);
}

static void pass_earlier_jobs(struct bus *b, const struct job *answered, uint64_t now_ms)
{
    LIST_FOREACH(n, &b->jobs) {
        struct job *j = job_of(n);

        if (j->number < answered->number && !j->is_passed) {
            j->is_passed = true;
            b->takes_queued = true;
            charge_doubtful(b, j, overdue_ms(b) + now_ms - answered->sent_ms, now_ms);
        }
    }
}

static void answer_job(struct bus *b, struct job *j, struct view pdu)
{
    uint64_t    now_ms = clock_monotonic_ms(), took_us = (now_ms - j->sent_ms) * 1000 + 500;
    struct view data = VIEW("");
    unsigned    exception = modbus_check_answer(&j->pdu, pdu, &data);

    b->answer_count++;
    b->heard_ms = now_ms;
    j->resend_ms = 0;
    begin_pause(b, now_ms);
    pass_earlier_jobs(b, j, now_ms);
    if (exception == MODBUS_NO_PATH || exception == MODBUS_NO_TARGET) {
        charge_doubtful(b, j, now_ms - j->sent_ms, now_ms);
        j->is_passed = true;
        miss_job(b, j, "the gateway does not reach the unit", now_ms);
        return;
    }
    if (!j->was_queued || !b->round_trip_us)
        b->round_trip_us = b->round_trip_us ? (7 * b->round_trip_us + took_us) / 8 : took_us;
    list_remove(&j->link);
    if (j->unit && unit_take_answer(j->unit, j, exception, data, now_ms)) {
        b->one_at_a_time_until_ms = now_ms + ONE_AT_A_TIME_MS;
        b->takes_queued = false;
    }
    free(j);
}

static void end_jobs(struct bus *b, bool may_repeat, const char *why)
{
    uint64_t now_ms = clock_monotonic_ms();

    LIST_FOREACH(n, &b->jobs) {
        struct job *j = job_of(n);

        note_unanswered(b, j); /* a serial server passes a late answer to the next connection */
        if (!may_repeat || j->is_passed) {
            j->is_passed = true;
            miss_job(b, j, why, now_ms);
            continue;
        }
        list_remove(n);
        if (j->unit)
            unit_repeat_job(j->unit, j, why);
        free(j);
    }
}

/* ---- events ---- */

/* An answer that comes after its timeout has no job any more. */
static void receive_tcp(struct bus *b, struct buffer *in)
{
    struct modbus_frame f;
    enum status         st;

    while ((st = modbus_take_tcp(buffer_view(in), &f)) == ST_OK) {
        LIST_FOREACH(n, &b->jobs) {
            if ((uint16_t)job_of(n)->number == f.transaction) {
                answer_job(b, job_of(n), f.pdu);
                break;
            }
        }
        buffer_consume(in, f.len);
    }
    if (st == ST_CORRUPT) {
        line_close(b->line);
        end_jobs(b, false, "the answer is not Modbus TCP");
    }
}

/* Some RS-485 adapters receive each request before its answer. The answer to a write of one value repeats the request, so
 * only the other requests can show whether the line echoes. */
static void skip_echo(struct bus *b, struct job *j, struct buffer *in)
{
    struct buffer sent = { 0 };
    struct view   start = buffer_view(in);
    const char   *echo;

    if (j->has_echoed || (modbus_may_be_own_answer(&j->pdu) && !b->echoes))
        return;
    modbus_put_rtu(&sent, j->unit_id, &j->pdu);
    echo = memmem(start.p, min_size(start.len, buffer_len(&sent) + ECHO_OFFSET_MAX), sent.data, buffer_len(&sent));
    if (echo)
        buffer_consume(in, (size_t)(echo - start.p) + buffer_len(&sent));
    j->has_echoed = echo != NULL;
    buffer_fini(&sent);
}

/* False: it is the late answer to another request, and the job goes on. */
static bool take_rtu_frame(struct bus *b, struct job *j, struct view answer)
{
    struct rtu_sync *sync = b->syncs[j->unit_id];
    struct view      data;
    bool             fits_request = modbus_check_answer(&j->pdu, answer, &data) != MODBUS_MALFORMED;

    if (!fits_request && sync->state != RTU_IN_STEP)
        return false;
    rtu_sync_note_answer(sync, &j->pdu, answer, j->resend_count > 0);
    if (!fits_request)
        note_unanswered(b, j);
    if (j->unit && j->kind == JOB_POLL)
        j->block->was_answered = true;
    b->echoes = j->has_echoed;
    answer_job(b, j, answer);
    return true;
}

static void receive_rtu(struct bus *b, struct buffer *in)
{
    struct job         *j = list_empty(&b->jobs) ? NULL : job_of(list_first(&b->jobs));
    struct modbus_frame f;

    if (j)
        skip_echo(b, j, in);
    while (j && modbus_find_rtu(buffer_view(in), j->unit_id, j->pdu.bytes[0], &f)) {
        if (take_rtu_frame(b, j, f.pdu)) {
            buffer_clear(in);
            if (b->heard_ms < b->one_per_connection_until_ms)
                line_close(b->line);
            return;
        }
        buffer_consume(in, f.len);
    }
    if (j && buffer_len(in) <= NOISE_MAX && modbus_is_damaged_rtu(buffer_view(in), j->unit_id, &j->pdu)) {
        j->resend_ms = clock_monotonic_ms() + max_u32(FRAME_END_MS + b->character_us / 250, b->pause_ms + 1);
    } else if (buffer_len(in) > NOISE_MAX) {
        buffer_consume(in, buffer_len(in) - NOISE_MAX / 2);
    }
}

static void on_received(void *bus, struct buffer *in)
{
    struct bus *b = bus;

    (b->is_rtu ? receive_rtu : receive_tcp)(b, in);
    advance(b);
}

static void on_opened(void *bus)
{
    struct bus *b = bus;

    b->answer_count = 0;
    b->heard_ms = clock_monotonic_ms();
    begin_pause(b, b->heard_ms);
    if (b->is_rtu && b->job_count == 0) /* the answer to a request from before a restart may be on its way */
        b->free_ms += min_u64(unit_of(list_first(&b->units))->settings->timeout_ms, FIRST_SILENCE_MAX_MS);
    advance(b);
}

/* Many devices close a connection that is idle. Only a new connection can show that something is wrong. */
static void on_closed(void *bus, bool was_open, const char *why)
{
    struct bus *b = bus;
    bool        was_useless = !was_open || (b->answer_count == 0 && list_empty(&b->jobs));

    /* Otherwise only markers would be answered: each poll would go into a connection that is closing. */
    if (b->is_rtu && !b->character_us && b->answer_count == 1 && !list_empty(&b->jobs))
        b->one_per_connection_until_ms = clock_monotonic_ms() + ONE_PER_CONNECTION_MS;
    end_jobs(b, b->answer_count > 0, why);
    LIST_FOREACH(n, &b->units) {
        if (was_useless)
            unit_go_offline(unit_of(n), why, clock_monotonic_ms());
    }
    advance(b);
}

static void resend_job(struct bus *b, struct job *j, uint64_t now_ms)
{
    if (j->unit && j->resend_count++ < RESENDS_MAX) {
        send_frame(b, j, now_ms);
        return;
    }
    note_unanswered(b, j);
    miss_job(b, j, "the answers have a wrong CRC; check baud, parity and the line's termination", now_ms);
}

/* A server that is no serial line may answer out of order, but not on another connection. Other units keep their connection. */
static bool wants_new_connection(const struct bus *b, const struct job *missed)
{
    if (!b->is_rtu || b->character_us || b->answer_count == 0 || missed->is_doubtful)
        return false;
    LIST_FOREACH(n, &b->units) {
        if (unit_of(n) != missed->unit && unit_of(n)->state != UNIT_OFFLINE)
            return false;
    }
    return true;
}

/* A connection on which nobody answers may be half open. Some devices ignore the first requests on a new one, so only a later
 * request counts there. */
static void on_timer(UNUSED evutil_socket_t fd, UNUSED short what, void *bus)
{
    static const char why[] = "the device did not answer in time";
    struct bus       *b = bus;
    uint64_t          now_ms = clock_monotonic_ms();
    bool              is_silent = false;

    LIST_FOREACH(n, &b->jobs) {
        struct job *j = job_of(n);

        if (j->resend_ms && j->resend_ms <= now_ms) {
            resend_job(b, j, now_ms);
        } else if (!j->resend_ms && j->deadline_ms <= now_ms) {
            is_silent |= (b->answer_count > 0 ? now_ms : j->sent_ms) >= b->heard_ms + DEVICE_RETRY_MAX_MS;
            if (wants_new_connection(b, j)) {
                line_close(b->line);
                open_line(b, unit_of(list_first(&b->units)), now_ms);
            }
            note_unanswered(b, j);
            miss_job(b, j, why, now_ms);
        }
    }
    if (is_silent && !has_online_unit(b)) {
        line_close(b->line);
        end_jobs(b, false, why);
    }
    advance(b);
}

/* ---- units ---- */

static struct bus *bus_for(const struct device_settings *s, struct event_base *base)
{
    static const struct line_events events = { on_opened, on_received, on_closed };
    const struct serial_settings   *rtu = s->rtu;
    struct bus                     *b;

    LIST_FOREACH(n, &buses) {
        if (line_reaches(NODE_OWNER(n, struct bus, link)->line, s))
            return NODE_OWNER(n, struct bus, link);
    }
    b = mem_zalloc(sizeof(*b));
    b->line = line_new(base, s, &events, b);
    b->timer = event_new(base, -1, 0, on_timer, b);
    b->is_rtu = rtu || s->framing == MODBUS_FRAMING_RTU;
    if (rtu)
        b->character_us =
            (uint32_t)((1 + rtu->data_bits + (rtu->parity != PARITY_NONE) + rtu->stop_bits) * 1000000 / rtu->baud);
    list_init(&b->units);
    list_init(&b->jobs);
    list_push_back(&buses, &b->link);
    return b;
}

static struct rtu_sync *sync_for(struct bus *b, uint8_t unit_id)
{
    if (!b->syncs)
        b->syncs = mem_zalloc((UINT8_MAX + 1) * sizeof(struct rtu_sync *));
    if (!b->syncs[unit_id])
        b->syncs[unit_id] = mem_zalloc(sizeof(struct rtu_sync));
    return b->syncs[unit_id];
}

void *bus_add_unit(struct device *d, struct event_base *base)
{
    struct unit *u = mem_zalloc(sizeof(*u));

    unit_init(u, d, clock_monotonic_ms());
    u->bus = bus_for(u->settings, base);
    u->sync = u->bus->is_rtu ? sync_for(u->bus, (uint8_t)u->settings->unit_id) : NULL;
    list_push_back(&u->bus->units, &u->link);
    u->bus->pause_ms = max_u32(u->bus->pause_ms, u->settings->pause_ms);
    (void)event_add(u->bus->timer, &(struct timeval){ 0 });
    return u;
}

void bus_wake_unit(void *unit)
{
    advance(((struct unit *)unit)->bus);
}

void bus_forget_jobs(struct unit *u)
{
    LIST_FOREACH(n, &u->bus->jobs) {
        if (job_of(n)->unit == u)
            job_of(n)->unit = NULL;
    }
}

void bus_remove_unit(void *unit)
{
    struct unit *u = unit;
    struct bus  *b = u->bus;

    bus_forget_jobs(u);
    list_remove(&u->link);
    unit_fini(u);
    free(u);
    b->pause_ms = 0;
    LIST_FOREACH(n, &b->units)
        b->pause_ms = max_u32(b->pause_ms, unit_of(n)->settings->pause_ms);
    if (!list_empty(&b->units))
        return;
    LIST_FOREACH(n, &b->jobs)
        free(job_of(n));
    list_remove(&b->link);
    event_free(b->timer);
    line_free(b->line);
    for (size_t i = 0; b->syncs && i <= UINT8_MAX; i++)
        free(b->syncs[i]);
    free(b->syncs);
    free(b);
}
