/* run.c - the main thread: moves the run through its phases, and syncs the ledger every 100 ms. */
#include "loadtest/plantsim/run.h"

#include <mosquitto.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"
#include "loadtest/plantsim/verdict.h"

#define TICK_US 100000

static atomic_uint signals_received;

static void count_signal(int number UNUSED) { signals_received++; }

uint64_t run_plant_time_us(const struct run *r) { return clock_monotonic_ns() / 1000 - r->start_us; }

void run_certificate_path(const struct run *r, const char *name, const char *extension, char *out, size_t size)
{
    if (r->options->cafile && strcmp(name, "ca") == 0)
        (void)snprintf(out, size, "%s", r->options->cafile);
    else
        (void)snprintf(out, size, "%s/%s.%s", r->options->certs, name, extension);
}

static void tick(struct run *r, struct consumer *c)
{
    if (c)
        consumer_poll(c);
    (void)usleep(TICK_US);
    if (!ledger_sync(&r->ledger))
        r->has_failed = true;
}

static bool all_publishers(const struct run *r, bool (*holds)(const struct publisher *p))
{
    for (size_t i = 0; i < r->plant->device_count; i++)
        if (!holds(r->publishers[i]))
            return false;
    return true;
}

static uint64_t patience_ends_ms(const struct run *r)
{
    return clock_monotonic_ms() + (uint64_t)(r->options->patience_s * 1000);
}

static bool await_connections(struct run *r, struct consumer *c)
{
    uint64_t deadline_ms = patience_ends_ms(r);

    while (!all_publishers(r, publisher_is_ready) || (c && !consumer_is_ready(c))) {
        if (r->has_failed || signals_received)
            return false;
        if (clock_monotonic_ms() > deadline_ms)
            return plantsim_error("not every client was connected after %g s", r->options->patience_s);
        tick(r, c);
    }
    return true;
}

static void publish(struct run *r, struct consumer *c)
{
    const struct plantsim_options *o = r->options;

    r->start_us = clock_monotonic_ns() / 1000;
    r->context.start_unix_us =
        clock_unix_us() - (o->is_fill && o->seconds > 0 ? r->end_us : 0); /* a backlog is the past */
    r->phase = RUN_PUBLISHING;
    (void)printf("plant %c at %s: %zu devices, seed %llu, noise %g %% of range, boot %u\n", o->size, o->site,
                 r->plant->device_count, (unsigned long long)o->seed, o->noise_percent, r->ledger.boot);
    (void)fflush(stdout);
    while (!r->has_failed && !signals_received &&
           (o->is_fill ? !all_publishers(r, publisher_is_done) : run_plant_time_us(r) < r->end_us))
        tick(r, c);
    if (!signals_received) /* the devices may be a moment behind their schedule */
        for (uint64_t until_ms = patience_ends_ms(r);
             !r->has_failed && !all_publishers(r, publisher_is_done) && clock_monotonic_ms() < until_ms;)
            tick(r, c);
}

/* Until nothing is missing, nothing has arrived for the patience, or another signal comes. */
static void drain(struct run *r, struct consumer *c)
{
    unsigned       signals_before = signals_received;
    uint64_t       seen = UINT64_MAX, deadline_ms = 0;
    bool           is_judged = false;
    struct verdict v;

    r->phase = RUN_DRAINING;
    while (!r->has_failed && signals_received == signals_before) {
        tick(r, c);
        if (r->progress != seen) {
            seen = r->progress;
            deadline_ms = patience_ends_ms(r);
            is_judged = false;
        } else if (clock_monotonic_ms() > deadline_ms) {
            return;
        } else if (!is_judged && all_publishers(r, publisher_is_done)) {
            is_judged = true;
            if (!c || !ledger_sync(&r->ledger) || !verdict_judge(&v, r->options->ledgers) ||
                v.total.tallies[TALLY_LOST] == 0)
                return;
        }
    }
}

static bool play(struct run *r)
{
    struct consumer *c = NULL;
    bool             is_ready = true;

    for (size_t i = 0; is_ready && i < r->plant->device_count; i++)
        is_ready = (r->publishers[i] = publisher_new(r, &r->plant->devices[i])) != NULL;
    if (is_ready && r->options->consumer_count > 0)
        is_ready = (c = consumer_new(r)) != NULL;
    for (size_t i = 0; is_ready && i < r->plant->device_count; i++)
        publisher_start(r->publishers[i]);
    is_ready = is_ready && await_connections(r, c);
    if (is_ready) {
        publish(r, c);
        drain(r, c);
    }
    r->phase = RUN_OVER;
    consumer_free(c);
    for (size_t i = 0; i < r->plant->device_count; i++)
        publisher_join(r->publishers[i]);
    for (size_t i = 0; i < r->plant->device_count; i++)
        publisher_free(r->publishers[i]);
    return is_ready && !r->has_failed;
}

bool run_plant(struct plant *p, const struct plantsim_options *o)
{
    struct run     r = { .options = o, .plant = p };
    struct verdict v;
    bool           has_played;

    if (!ledger_open(&r.ledger, o->ledgers))
        return false;
    r.end_us = o->seconds > 0 ? (uint64_t)(o->seconds * SECOND_US) : NEVER_US;
    r.context = (struct payload_context){ .boot = r.ledger.boot, .noise = o->noise_percent / 100 };
    r.publishers = mem_zalloc(p->device_count * sizeof(*r.publishers));
    (void)signal(SIGINT, count_signal);
    (void)signal(SIGTERM, count_signal);
    (void)signal(SIGPIPE, SIG_IGN);
    (void)mosquitto_lib_init();
    has_played = play(&r);
    (void)mosquitto_lib_cleanup();
    free(r.publishers);
    return ledger_close(&r.ledger) && has_played && verdict_judge(&v, o->ledgers) &&
           verdict_report(&v, o->consumer_count > 0, o->json);
}
