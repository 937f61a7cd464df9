/* otel.c - the thread that reports, and the requests. See otel.h. */
#include "broker/feature/monitoring/otel.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "broker/core/broker.h"
#include "broker/feature/feature.h"
#include "broker/lib/base/backoff.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/os/thread.h"
#include "broker/lib/base/version.h"
#include "broker/lib/client/grpc/grpc_client.h"
#include "broker/lib/client/http_client.h"
#include "broker/lib/client/tls_files.h"
#include "broker/lib/expr/json_text.h"

enum { WAITING_MAX = 16, CONNECT_MS = 5000, ANSWER_MAX = 64 * 1024, LAST_REPORTS_MS = 500 };
enum { RETRIES_KEPT = 64, FIRST_RETRY_MS = 1000, RETRY_FOR_MS = 5 * 60 * 1000 };

/* protocol = grpc, the default, also serves a collector that takes only HTTP. So the exporter alternates until the collector
 * has answered in one of the two. */
enum transport { TRY_GRPC, TRY_HTTP, USE_GRPC, USE_HTTP };

static struct {
    struct conf        *conf;       /* a reference; NULL: nothing is reported */
    const char         *node;
    char               *base;       /* of URLs, without a slash at its end */
    struct http_headers headers;
    struct http_client *client;
    struct grpc_client *grpc;       /* NULL: only HTTP is used */
    atomic_uint         grpc_calls; /* under way */
    _Atomic(enum transport) transport;
    uint64_t            started_us;
    struct service_thread thread;
    pthread_mutex_t     lock;
    struct report      *retries[RETRIES_KEPT] GUARDED_BY(lock);    /* oldest first */
    unsigned            retry_count GUARDED_BY(lock);
} otel = { .thread = SERVICE_THREAD_INIT, .lock = PTHREAD_MUTEX_INITIALIZER };

/* ---- pieces of documents ---- */

json_t *otel_text(const char *key, json_t *value)
{
    return json_pack("{s:s, s:{s:o}}", "key", key, "value", "stringValue", value);
}

json_t *otel_number(const char *key, long long value)
{
    return json_pack("{s:s, s:{s:o}}", "key", key, "value", "intValue", json_sprintf("%lld", value));
}

json_t *otel_time(uint64_t unix_us)
{
    return json_sprintf("%llu000", (unsigned long long)unix_us);
}

static json_t *resource(void)
{
    return json_pack("{s:[o, o, o]}", "attributes", otel_text("service.name", json_string("mainspring")),
                     otel_text("service.version", json_string(broker_version)),
                     otel_text("service.instance.id", json_string(otel.node)));
}

/* ---- a request ---- */

struct report {
    struct tls_files tls; /* its own, because a managed certificate may arrive after the start */
    struct http_request request;
    struct grpc_call    call;
    enum otel_signal    signal;
    char               *url;
    char               *body;         /* JSON, which is smaller than the document while it waits */
    uint64_t            pause_ms;     /* before the next attempt; doubles */
    uint64_t            retry_ms;     /* monotonic */
    uint64_t            give_up_ms;
};

static void report_free(struct report *r)
{
    tls_files_fini(&r->tls);
    free(r->url);
    free(r->body);
    free(r);
}

/* OTLP's retryable responses, and a collector that does not answer. */
static bool is_retryable(const struct http_request *r)
{
    if (r->st != ST_OK)
        return r->st == ST_IO || r->st == ST_AGAIN || r->st == ST_BUSY;
    return r->code == 429 || r->code == 502 || r->code == 503 || r->code == 504;
}

/* False: the report would be too old by then, or too many wait; it is still the caller's. */
static bool keep_for_retry(struct report *r, uint64_t retry_after_ms)
{
    bool kept;

    r->retry_ms = clock_monotonic_ms() + max_u64(r->pause_ms, retry_after_ms);
    r->pause_ms = backoff_next_ms(r->pause_ms, 0, UINT32_MAX); /* give_up_ms ends the attempts */
    (void)pthread_mutex_lock(&otel.lock);
    kept = !atomic_load(&otel.thread.is_stopping) && r->retry_ms < r->give_up_ms && otel.retry_count < RETRIES_KEPT;
    if (kept) {
        otel.retries[otel.retry_count++] = r;
        service_thread_wake(&otel.thread);
    }
    (void)pthread_mutex_unlock(&otel.lock);
    return kept;
}

/* The oldest that is due, or NULL. */
static struct report *take_retry(uint64_t now_ms)
{
    struct report *r = NULL;

    (void)pthread_mutex_lock(&otel.lock);
    for (unsigned i = 0; i < otel.retry_count && !r; i++) {
        if (otel.retries[i]->retry_ms > now_ms)
            continue;
        r = otel.retries[i];
        memmove(&otel.retries[i], &otel.retries[i + 1], (--otel.retry_count - i) * sizeof(otel.retries[0]));
    }
    (void)pthread_mutex_unlock(&otel.lock);
    return r;
}

/* Logs what a collector says of a report that it took in part; such a report must not be sent again. */
static bool has_rejections(json_t *partial, const char *url)
{
    json_t     *value;
    const char *message = json_string_value(json_object_get(partial, "errorMessage")), *name;
    long long   rejected = 0;

    json_object_foreach(partial, name, value) { /* rejectedSpans, rejectedDataPoints or rejectedLogRecords */
        if (strncmp(name, "rejected", 8) == 0)
            rejected = json_is_string(value) ? strtoll(json_string_value(value), NULL, 10) : json_integer_value(value);
    }
    if (rejected > 0 || (message && *message))
        log_limited(LOG_WARN, NULL, "opentelemetry_partly_rejected url=%s rejected=%lld reason=\"%s\"", url, rejected,
                    message ? message : "");
    return rejected > 0;
}

/* While both transports are still tried: one that has had an answer is kept, and one that has not yields to the other. */
static void judge_transport(enum transport tried, bool has_answer)
{
    enum transport kept = tried == TRY_GRPC ? USE_GRPC : USE_HTTP, other = tried == TRY_GRPC ? TRY_HTTP : TRY_GRPC;

    if (!atomic_compare_exchange_strong(&otel.transport, &tried, has_answer ? kept : other) && has_answer)
        (void)atomic_compare_exchange_strong(&otel.transport, &other, kept);
}

static void on_answer(struct letter *l, void *owner)
{
    struct report *r = CONTAINER_OF(CONTAINER_OF(l, struct http_request, letter), struct report, request);
    char          *url = http_url_shown(r->url);
    bool           taken = r->request.st == ST_OK && r->request.code / 100 == 2;
    json_t        *answer = taken ? json_text_read(buffer_view(&r->request.answer), 0, NULL) : NULL;

    (void)owner;
    judge_transport(TRY_HTTP, taken || (r->request.st == ST_OK && is_retryable(&r->request)));
    metric_inc(taken && !has_rejections(json_object_get(answer, "partialSuccess"), url) ? METRIC_OTEL_REPORTS
                                                                                        : METRIC_OTEL_REPORTS_FAILED);
    json_decref(answer);
    if (!taken && r->request.st != ST_CLOSED)
        log_limited(LOG_WARN, NULL, "opentelemetry_report_failed url=%s code=%u reason=\"%s\"", url, r->request.code,
                    r->request.error);
    free(url);
    http_request_fini(&r->request);
    if (!is_retryable(&r->request) || !keep_for_retry(r, r->request.retry_after_ms))
        report_free(r);
}

static void post_http(struct report *r)
{
    tls_files_fini(&r->tls);
    tls_files_init(&r->tls, &otel.conf->opentelemetry.exporter.ssl_options, otel.conf);
    r->request = (struct http_request){ .letter.open = on_answer,
                                        .method = "POST",
                                        .url = r->url,
                                        .headers = (const char *const *)otel.headers.lines,
                                        .header_count = otel.headers.count,
                                        .body = view_of(r->body),
                                        .timeout_ms = (uint32_t)otel.conf->opentelemetry.traces.exporting_timeout,
                                        .connect_timeout_ms = CONNECT_MS,
                                        .answer_max = ANSWER_MAX,
                                        .tls = &r->tls.tls };
    r->request.ack_timeout_ms = r->request.timeout_ms;
    if (!http_client_send(otel.client, &r->request))
        on_answer(&r->request.letter, NULL);
}

#if MAINSPRING_WITH_GRPC
/* The codes that OTLP calls retryable. */
static bool is_retryable_code(enum grpc_code code)
{
    return code == GRPC_CANCELLED || code == GRPC_DEADLINE_EXCEEDED || code == GRPC_ABORTED ||
           code == GRPC_OUT_OF_RANGE || code == GRPC_UNAVAILABLE || code == GRPC_DATA_LOSS;
}

static void on_grpc_answer(struct grpc_call *call)
{
    struct report *r = CONTAINER_OF(call, struct report, call);
    char          *url = http_url_shown(otel.conf->opentelemetry.exporter.endpoint);
    bool           taken = call->code == GRPC_OK;
    json_t        *partial = taken ? otel_grpc_partial_success(buffer_view(&call->answer)) : NULL;

    atomic_fetch_sub(&otel.grpc_calls, 1);
    judge_transport(TRY_GRPC, call->is_from_server);
    metric_inc(taken && !has_rejections(partial, url) ? METRIC_OTEL_REPORTS : METRIC_OTEL_REPORTS_FAILED);
    if (!taken && call->code != GRPC_CANCELLED)
        log_limited(LOG_WARN, NULL, "opentelemetry_report_failed url=%s code=%u reason=\"gRPC: %s\"", url,
                    (unsigned)call->code, call->error);
    json_decref(partial);
    free(url);
    grpc_call_fini(call);
    if (taken || (call->is_from_server && !is_retryable_code(call->code)) || !keep_for_retry(r, 0))
        report_free(r);
}

static void post_grpc(struct report *r)
{
    json_t *document = json_loads(r->body, JSON_ALLOW_NUL, NULL);

    r->call = (struct grpc_call){ .done = on_grpc_answer,
                                  .timeout_ms = otel.conf->opentelemetry.traces.exporting_timeout,
                                  .answer_max = ANSWER_MAX,
                                  .code = GRPC_UNAVAILABLE,
                                  .error = "too many reports wait" };
    otel_grpc_set_request(&r->call, r->signal, document);
    json_decref(document);
    if (atomic_fetch_add(&otel.grpc_calls, 1) >= WAITING_MAX || !grpc_client_send(otel.grpc, &r->call))
        on_grpc_answer(&r->call);
}

static void start_grpc(const struct conf_otel_exporter *exporter)
{
    bool is_likely =
        strstr(exporter->endpoint, ":4317") ||
        (conf_key_is_set(otel.conf, "opentelemetry.exporter.protocol") && !strstr(exporter->endpoint, ":4318"));

    if (exporter->protocol == CONF_OTEL_GRPC)
        otel.grpc = grpc_client_new(&(struct grpc_options){ .thread_name = "otel-grpc",
                                                            .url = exporter->endpoint,
                                                            .conf = otel.conf,
                                                            .tls = &exporter->ssl_options,
                                                            .headers = &otel.headers,
                                                            .connect_timeout_ms = CONNECT_MS });
    if (otel.grpc)
        atomic_store(&otel.transport, is_likely ? TRY_GRPC : TRY_HTTP);
}

static void stop_grpc(void)
{
    if (!otel.grpc)
        return;
    grpc_client_end(otel.grpc, LAST_REPORTS_MS);
    grpc_client_free(otel.grpc);
    otel.grpc = NULL;
}
#else
static void post_grpc(UNUSED struct report *r) { abort(); }
static void start_grpc(UNUSED const struct conf_otel_exporter *exporter) {}
static void stop_grpc(void) {}
#endif

static void post(struct report *r)
{
    enum transport transport = atomic_load(&otel.transport);

    if (transport == TRY_GRPC || transport == USE_GRPC)
        post_grpc(r);
    else
        post_http(r);
}

/* Takes the document over. */
static void send_report(enum otel_signal signal, uint64_t retry_for_ms, json_t *document)
{
    static const char *const paths[] = { [OTEL_METRICS] = "/v1/metrics", [OTEL_TRACES] = "/v1/traces", [OTEL_LOGS] = "/v1/logs" };
    struct report           *r = mem_zalloc(sizeof(*r));

    r->signal = signal;
    r->body = json_dumps(document, JSON_COMPACT);
    json_decref(document);
    if (!r->body || asprintf(&r->url, "%s%s", otel.base, paths[signal]) < 0)
        abort();
    r->pause_ms = FIRST_RETRY_MS;
    r->give_up_ms = clock_monotonic_ms() + retry_for_ms;
    post(r);
}

static void report_metrics(void)
{
    /* The next report has newer values of the same metrics. */
    send_report(OTEL_METRICS, otel.conf->opentelemetry.metrics.interval,
                json_pack("{s:[{s:o, s:[{s:{s:s}, s:o}]}]}", "resourceMetrics", "resource", resource(), "scopeMetrics",
                          "scope", "name", "mainspring", "metrics", otel_metrics(otel.started_us)));
}

static void report_traces(void)
{
    json_t *spans = otel_trace_take();

    if (spans)
        send_report(OTEL_TRACES, RETRY_FOR_MS,
                    json_pack("{s:[{s:o, s:[{s:{s:s}, s:o}]}]}", "resourceSpans", "resource", resource(),
                              "scopeSpans", "scope", "name", "mainspring", "spans", spans));
}

static void report_logs(void)
{
    json_t *lines = otel_log_take();

    if (lines)
        send_report(OTEL_LOGS, RETRY_FOR_MS,
                    json_pack("{s:[{s:o, s:[{s:{s:s}, s:o}]}]}", "resourceLogs", "resource", resource(),
                              "scopeLogs", "scope", "name", "mainspring", "logRecords", lines));
}

/* ---- the thread ---- */

/* Returns sooner for a retry. False: to stop. */
static bool sleep_until(uint64_t due_ms)
{
    uint64_t now_ms = clock_monotonic_ms();

    (void)pthread_mutex_lock(&otel.lock);
    for (unsigned i = 0; i < otel.retry_count; i++)
        due_ms = min_u64(due_ms, otel.retries[i]->retry_ms);
    (void)pthread_mutex_unlock(&otel.lock);
    return service_thread_wait(&otel.thread, min_u64(due_ms - min_u64(due_ms, now_ms), UINT32_MAX));
}

static void otel_thread(void *arg)
{
    const struct conf_opentelemetry *conf = &otel.conf->opentelemetry;
    uint64_t                         now_ms = clock_monotonic_ms();
    uint64_t                         metrics_ms = conf->metrics.enable ? now_ms + conf->metrics.interval : UINT64_MAX;
    uint64_t                         traces_ms = conf->traces.enable ? now_ms + conf->traces.scheduled_delay : UINT64_MAX;
    uint64_t                         logs_ms = conf->logs.enable ? now_ms + conf->logs.scheduled_delay : UINT64_MAX;

    (void)arg;
    while (sleep_until(min_u64(min_u64(metrics_ms, traces_ms), logs_ms))) {
        now_ms = clock_monotonic_ms();
        for (struct report *r; (r = take_retry(now_ms)) != NULL;)
            post(r);
        if (now_ms >= metrics_ms) {
            report_metrics();
            metrics_ms = now_ms + conf->metrics.interval;
        }
        if (now_ms >= traces_ms) {
            report_traces();
            traces_ms = now_ms + conf->traces.scheduled_delay;
        }
        if (now_ms >= logs_ms) {
            report_logs();
            logs_ms = now_ms + conf->logs.scheduled_delay;
        }
    }
    report_traces();    /* the last ones, if there is time: nobody waits for them */
    report_logs();
}

/* ---- life ---- */

/* Collectors have gRPC at 4317, and HTTP beside it. */
static char *base_of(const char *endpoint)
{
    size_t len = strlen(endpoint);
    char  *base;

    while (len > 0 && endpoint[len - 1] == '/')
        len--;
    base = mem_strndup((struct view){ endpoint, len });
    if (len > 5 && strcmp(base + len - 5, ":4317") == 0)
        base[len - 1] = '8';
    return base;
}

static void add_headers(const struct conf_value *v)
{
    struct buffer text;

    http_headers_add(&otel.headers, "Content-Type", "application/json");
    if (!v)
        return;
    buffer_init(&text);
    conf_value_print(v, &text, false);
    http_headers_add_json(&otel.headers, buffer_view(&text));
    buffer_fini(&text);
}

void otel_start(struct broker *b)
{
    const struct conf_opentelemetry *conf = &b->conf->opentelemetry;

    if (!conf->metrics.enable && !conf->traces.enable && !conf->logs.enable)
        return;
    otel.client = http_client_new("otel", 1, WAITING_MAX, true);
    if (!otel.client) {
        log_error(NULL, "opentelemetry_failed reason=\"no HTTP client\"");
        return;
    }
    otel.conf = conf_ref(b->conf);
    otel.node = b->node_name;
    otel.base = base_of(conf->exporter.endpoint);
    otel.started_us = clock_unix_us();
    add_headers(conf->exporter.headers);
    atomic_store(&otel.transport, USE_HTTP);
    start_grpc(&conf->exporter);
    if (conf->traces.enable)
        otel_trace_start(&conf->traces);
    if (conf->logs.enable)
        otel_log_start(&conf->logs);
    if (!service_thread_start(&otel.thread, "opentelemetry", otel_thread, NULL))
        abort();
    log_info(NULL, "opentelemetry_started endpoint=%s metrics=%d traces=%d logs=%d",
             otel.grpc ? conf->exporter.endpoint : otel.base, (int)conf->metrics.enable, (int)conf->traces.enable,
             (int)conf->logs.enable);
}

void otel_stop(struct broker *b)
{
    (void)b;
    if (!otel.conf)
        return;
    service_thread_stop(&otel.thread);
    http_client_free(otel.client);
    stop_grpc();
    for (struct report *r; (r = take_retry(UINT64_MAX)) != NULL;)
        report_free(r);
    otel_trace_stop();
    otel_log_stop();
    http_headers_fini(&otel.headers);
    free(otel.base);
    conf_unref(otel.conf);
    otel.conf = NULL;
}
