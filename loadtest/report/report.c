/* report.c - a result as a table and as JSON. */
#include "loadtest/report/report.h"

#include <errno.h>
#include <inttypes.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "loadtest/report/report_html.h"

static const char *const point_names[POINTS] = { "before",      "connected",     "subscribed",
                                                 "rested",      "measure_start", "measure_end",
                                                 "failed_over", "drained",       "recovered" };

/* ---- figures: differences between two points -------------------------------------------------------------------- */

struct figures {
    double   connect_s;
    double   subscribe_s;
    double   measured_s;
    uint64_t sent;              /* while measured, like the next two */
    uint64_t received;
    uint64_t acked;
    double   cpu_s;             /* of the broker, while measured */
    double   cpu_connect_s;
    double   cpu_subscribe_s;
    double   bytes_connect;     /* growth of RssAnon */
    double   bytes_subscribe;
    double   bytes_run;
};

static double seconds_between(const struct result *r, enum point a, enum point b)
{
    return (double)(r->points[b].time_ns - r->points[a].time_ns) * 1e-9;
}

static double cpu_between(const struct result *r, enum point a, enum point b)
{
    return ((double)r->points[b].broker.cpu_ns - (double)r->points[a].broker.cpu_ns) * 1e-9;
}

static double growth_between(const struct result *r, enum point a, enum point b)
{
    return (double)r->points[b].broker.anon_bytes - (double)r->points[a].broker.anon_bytes;
}

static struct figures figures_of(const struct result *r)
{
    const struct counters *from = &r->points[POINT_MEASURE_START].counters;
    const struct counters *to = &r->points[POINT_MEASURE_END].counters;

    return (struct figures){
        .connect_s = seconds_between(r, POINT_BEFORE, POINT_CONNECTED),
        .subscribe_s = seconds_between(r, POINT_CONNECTED, POINT_SUBSCRIBED),
        .measured_s = seconds_between(r, POINT_MEASURE_START, POINT_MEASURE_END),
        .sent = to->sent - from->sent,
        .received = to->received - from->received,
        .acked = to->acked - from->acked,
        .cpu_s = cpu_between(r, POINT_MEASURE_START, POINT_MEASURE_END),
        .cpu_connect_s = cpu_between(r, POINT_BEFORE, POINT_CONNECTED),
        .cpu_subscribe_s = cpu_between(r, POINT_CONNECTED, POINT_SUBSCRIBED),
        .bytes_connect = growth_between(r, POINT_BEFORE, POINT_CONNECTED),
        .bytes_subscribe = growth_between(r, POINT_CONNECTED, POINT_SUBSCRIBED),
        .bytes_run = growth_between(r, POINT_SUBSCRIBED, POINT_DRAINED),
    };
}

static double per(double total, uint64_t n)
{
    return n ? total / (double)n : 0;
}

/* What a message costs is counted at its receivers, or, where there are none, at its acknowledgement. */
static uint64_t deliveries(const struct figures *f)
{
    return f->received ? f->received : f->acked;
}

/* ---- table ------------------------------------------------------------------------------------------------------ */

static void latency_row(FILE *out, const char *name, const struct histogram *h)
{
    static const double percents[] = { 50, 90, 99, 99.9 };

    if (h->count == 0)
        return;
    (void)fprintf(out, "  %-22s", name);
    for (size_t i = 0; i < ARRAY_LEN(percents); i++)
        (void)fprintf(out, " %10.3f", (double)histogram_percentile(h, percents[i]) * 1e-6);
    (void)fprintf(out, " %10.3f %10.3f\n", (double)h->max * 1e-6, (double)histogram_mean(h) * 1e-6);
}

static void broker_rows(FILE *out, const struct result *r, const struct figures *f)
{
    const struct counters *t = &r->total;

    (void)fprintf(out, "broker   CPU %.1f us/connect", per(f->cpu_connect_s * 1e6, t->connected));
    if (t->subscribed)
        (void)fprintf(out, ", %.1f us/subscription", per(f->cpu_subscribe_s * 1e6, t->subscribed));
    (void)fprintf(out, ", %.2f us/message, %.1f %% of a core while measured\n", per(f->cpu_s * 1e6, deliveries(f)),
                  f->measured_s > 0 ? 100 * f->cpu_s / f->measured_s : 0);
    (void)fprintf(out, "         memory %.0f B/connection", per(f->bytes_connect, t->connected));
    if (t->subscribed)
        (void)fprintf(out, ", %.0f B/subscription", per(f->bytes_subscribe, t->subscribed));
    (void)fprintf(out, ", %+.0f KiB during the run\n", f->bytes_run / 1024);
}

void report_table(FILE *out, const struct plan *p, const struct result *r)
{
    const struct counters *t = &r->total;
    struct figures         f = figures_of(r);
    const char            *why;
    bool                   ok = result_ok(p, r, &why);

    (void)fprintf(out, "\n%s  MQTT %s, %s%s, QoS %u, %u bytes, %s\n", p->name,
                  p->version == 5   ? "5.0"
                  : p->version == 4 ? "3.1.1"
                                    : "3.1",
                  p->o->ws ? "WebSocket" : "TCP", p->o->ssl ? " over TLS" : "", p->qos, p->size,
                  p->window ? "closed loop" : "open loop");
    (void)fprintf(out,
                  "clients  %" PRIu64 " connected in %.2f s, %" PRIu64 " failed, %" PRIu64 " lost, %" PRIu64
                  " subscriptions (%" PRIu64 " refused)\n",
                  t->connected, f.connect_s, t->connect_failed, t->disconnected, t->subscribed, t->subscribe_failed);
    if (t->sent || t->received) {
        (void)fprintf(out,
                      "messages %" PRIu64 " sent, %" PRIu64 " acknowledged, %" PRIu64 " received; measured %.2f s: "
                      "%.0f/s sent, %.0f/s received\n",
                      t->sent, t->acked, t->received, f.measured_s,
                      f.measured_s > 0 ? (double)f.sent / f.measured_s : 0,
                      f.measured_s > 0 ? (double)f.received / f.measured_s : 0);
        (void)fprintf(out,
                      "order    %" PRIu64 " lost, %" PRIu64 " duplicate, %" PRIu64 " reordered%s, %" PRIu64
                      " misrouted, %" PRIu64 " refused\n",
                      r->lost, t->duplicates, t->reordered,
                      p->pattern == PATTERN_SHARED ? " (members race: not an error)" : "", t->misrouted, t->refused);
    }
    if (p->o->storm_s > 0 || p->o->final_storm || p->o->failover)
        (void)fprintf(out, "storms   %" PRIu64 " connections dropped, %" PRIu64 " reconnected\n", t->dropped,
                      t->reconnected);
    if (p->clients[ROLE_SLOW] > 0)
        (void)fprintf(out, "slow     %u consumers read %" PRIu64 " messages, %" PRIu64 " were disconnected\n",
                      p->clients[ROLE_SLOW], t->slow_received, t->slow_disconnected);
    (void)fprintf(out, "  %-22s %10s %10s %10s %10s %10s %10s\n", "milliseconds", "p50", "p90", "p99", "p99.9", "max",
                  "mean");
    latency_row(out, p->window ? "sent to received" : "scheduled to received", &r->latency);
    latency_row(out, p->window ? "sent to ack" : "scheduled to ack", &r->ack);
    latency_row(out, "connect to CONNACK", &r->connect);
    latency_row(out, "storm to CONNACK", &r->reconnect);
    latency_row(out, "clients that stayed", &r->stayed);
    latency_row(out, "generator behind", &r->late);
    if (p->o->broker_pids.count > 0)
        broker_rows(out, r, &f);
    (void)fprintf(out, "load     CPU %.2f s in %u process%s\n", r->generator_cpu_s, p->processes,
                  p->processes == 1 ? "" : "es");
    for (unsigned i = 0; i < r->failures.count; i++)
        (void)fprintf(out, "reason   %" PRIu64 " x %s\n", r->failures.reasons[i].count, r->failures.reasons[i].text);
    (void)fprintf(out, "%s%s\n", ok ? "ok" : "FAILED: ", ok ? "" : why);
}

/* ---- JSON ------------------------------------------------------------------------------------------------------- */

static void json_histogram(FILE *out, const char *name, const struct histogram *h)
{
    (void)fprintf(out,
                  "  \"%s_us\": { \"count\": %" PRIu64 ", \"min\": %.3f, \"mean\": %.3f, \"p50\": %.3f, \"p90\": %.3f, "
                  "\"p99\": %.3f, \"p99_9\": %.3f, \"max\": %.3f },\n",
                  name, h->count, (double)h->min * 1e-3, (double)histogram_mean(h) * 1e-3,
                  (double)histogram_percentile(h, 50) * 1e-3, (double)histogram_percentile(h, 90) * 1e-3,
                  (double)histogram_percentile(h, 99) * 1e-3, (double)histogram_percentile(h, 99.9) * 1e-3,
                  (double)h->max * 1e-3);
}

static void json_counters(FILE *out, const struct counters *c)
{
    const char *comma = "";

    (void)fprintf(out, "{ ");
#define COUNTER(name)                                                                                                  \
    (void)fprintf(out, "%s\"" #name "\": %" PRIu64, comma, atomic_load(&c->name));                                     \
    comma = ", ";
    COUNTERS(COUNTER)
#undef COUNTER
    (void)fprintf(out, " }");
}

/* Takes the value over. */
static void json_member(FILE *out, const char *name, json_t *value)
{
    (void)fprintf(out, "  \"%s\": ", name);
    (void)json_dumpf(value ? value : json_null(), out, JSON_ENCODE_ANY | JSON_REAL_PRECISION(7));
    (void)fprintf(out, ",\n");
    json_decref(value);
}

static json_t *failures_json(const struct failures *f)
{
    json_t *all = json_array();

    for (unsigned i = 0; i < f->count; i++)
        (void)json_array_append_new(all, json_pack("{sI ss}", "count", (json_int_t)f->reasons[i].count, "reason", f->reasons[i].text));
    return all;
}

/* json_real() refuses NAN, so what was not measured is left out. */
static json_t *timeline_json(const struct timeline *t)
{
    json_t *all = json_array();

    for (size_t i = 0; i < t->count; i++) {
        json_t *point = json_object();

#define SERIES(name) (void)json_object_set_new(point, #name, json_real(t->points[i].name));
        TIMELINE_SERIES(SERIES)
#undef SERIES
        (void)json_array_append_new(all, point);
    }
    return all;
}

/* From 0 to 99.99 %, evenly in "nines": 2 is 99 %. */
static json_t *percentiles_json(const struct histogram *h)
{
    json_t *all = json_array();

    for (int tenths = 0; h->count > 0 && tenths <= 40; tenths++)
        (void)json_array_append_new(all, json_pack("{sf sf}", "nines", tenths / 10.0, "ms",
                                                   (double)histogram_percentile(h, 100 - 100 * pow(10, tenths / -10.0)) * 1e-6));
    return all;
}

static void write_json(FILE *out, const struct plan *p, const struct result *r)
{
    struct figures f = figures_of(r);
    const char    *why;
    bool           ok = result_ok(p, r, &why);

    (void)fprintf(out, "{\n  \"name\": \"%s\",\n  \"ok\": %s,\n", p->name, ok ? "true" : "false");
    (void)fprintf(out, "  \"why\": \"%s\",\n", ok ? "" : why);
    (void)fprintf(out, "  \"version\": %u, \"qos\": %u, \"size\": %u, \"window\": %u,\n", p->version, p->qos, p->size,
                  p->window);
    (void)fprintf(out, "  \"publishers\": %u, \"subscribers\": %u, \"idle\": %u, \"processes\": %u,\n",
                  p->clients[ROLE_PUB], p->clients[ROLE_SUB], p->clients[ROLE_IDLE], p->processes);
    (void)fprintf(out, "  \"expected\": %" PRIu64 ", \"lost\": %" PRIu64 ",\n", r->expected, r->lost);
    (void)fprintf(out, "  \"connect_s\": %.6f, \"subscribe_s\": %.6f, \"measured_s\": %.6f,\n", f.connect_s,
                  f.subscribe_s, f.measured_s);
    (void)fprintf(
        out, "  \"measured_sent\": %" PRIu64 ", \"measured_received\": %" PRIu64 ", \"measured_acked\": %" PRIu64 ",\n",
        f.sent, f.received, f.acked);
    (void)fprintf(out, "  \"broker_cpu_s\": %.3f, \"broker_cpu_connect_s\": %.3f, \"broker_cpu_subscribe_s\": %.3f,\n",
                  f.cpu_s, f.cpu_connect_s, f.cpu_subscribe_s);
    (void)fprintf(out,
                  "  \"broker_bytes_connect\": %.0f, \"broker_bytes_subscribe\": %.0f, \"broker_bytes_run\": %.0f,\n",
                  f.bytes_connect, f.bytes_subscribe, f.bytes_run);
    (void)fprintf(out, "  \"generator_cpu_s\": %.3f, \"receiving_s\": %.6f,\n", r->generator_cpu_s, r->receiving_s);
    json_histogram(out, "latency", &r->latency);
    json_histogram(out, "ack", &r->ack);
    json_histogram(out, "connect", &r->connect);
    json_histogram(out, "late", &r->late);
    json_histogram(out, "reconnect", &r->reconnect);
    json_histogram(out, "stayed", &r->stayed);
    json_member(out, "label", json_string(p->o->label ? p->o->label : p->name));
    json_member(out, "failures", failures_json(&r->failures));
    json_member(out, "timeline", timeline_json(&r->timeline));
    json_member(out, "percentiles", percentiles_json(p->clients[ROLE_SUB] ? &r->latency : &r->ack));
    (void)fprintf(out, "  \"points\": {\n");
    for (int i = 0; i < POINTS; i++) {
        const struct sample *s = &r->points[i];

        (void)fprintf(out,
                      "    \"%s\": { \"time_s\": %.6f, \"broker_cpu_s\": %.3f, \"broker_anon_bytes\": %" PRIu64
                      ", \"broker_written_bytes\": %" PRIu64 ", \"kernel_bytes\": %" PRIu64 " }%s\n",
                      point_names[i], (double)(s->time_ns - r->points[0].time_ns) * 1e-9,
                      (double)s->broker.cpu_ns * 1e-9, s->broker.anon_bytes, s->broker.written_bytes, s->kernel_bytes,
                      i + 1 < POINTS ? "," : "");
    }
    (void)fprintf(out, "  },\n  \"counters\": ");
    json_counters(out, &r->total);
    (void)fprintf(out, "\n}\n");
}

bool report_page(const char *path, const struct plan *p, const struct result *r)
{
    char   *text = NULL;
    size_t  len = 0;
    FILE   *memory = open_memstream(&text, &len);
    json_t *runs = json_array();
    bool    is_written;

    if (!memory)
        abort();    /* out of memory */
    write_json(memory, p, r);
    (void)fclose(memory);
    (void)json_array_append_new(runs, json_loadb(text, len, 0, NULL));
    is_written = report_html(path, runs);
    json_decref(runs);
    free(text);
    return is_written;
}

bool report_json(const char *path, const struct plan *p, const struct result *r)
{
    FILE *out = fopen(path, "we");

    if (out)
        write_json(out, p, r);
    if (!out || fclose(out) != 0) {
        (void)fprintf(stderr, "mainspring-bench: %s: %s\n", path, strerror(errno));
        return false;
    }
    return true;
}
