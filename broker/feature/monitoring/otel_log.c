/* otel_log.c - log lines on their way to an OpenTelemetry collector. Lines about the collector itself stay here. */
#include <pthread.h>
#include <stdlib.h>

#include "broker/feature/monitoring/otel.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/metrics.h"
#include "broker/lib/base/text/unicode.h"

enum { LINES_MAX = 2048 };

struct kept_line {
    struct kept_line  *next;
    uint64_t           time_us;
    enum log_level     level;
    enum log_component component;
    size_t             client_id_len;
    size_t             message_len;
    char               text[];    /* client id, message */
};

static struct {
    pthread_mutex_t    lock;
    struct kept_line  *first GUARDED_BY(lock);
    struct kept_line **end GUARDED_BY(lock);
    unsigned           count GUARDED_BY(lock);
} lines = { .lock = PTHREAD_MUTEX_INITIALIZER, .end = &lines.first };

static void keep_line(const struct log_line *line)
{
    struct view       client = line->context ? line->context->client_id : VIEW("");
    struct kept_line *k;
    bool              kept;

    if (view_starts_with(line->message, VIEW("opentelemetry_")))
        return;
    k = mem_zalloc(sizeof(*k) + client.len + line->message.len);
    k->time_us = line->time_us;
    k->level = line->level;
    k->component = line->component;
    k->client_id_len = client.len;
    k->message_len = line->message.len;
    if (client.len)
        memcpy(k->text, client.p, client.len);
    memcpy(k->text + client.len, line->message.p, line->message.len);
    (void)pthread_mutex_lock(&lines.lock);
    kept = lines.count < LINES_MAX;
    if (kept) {
        *lines.end = k;
        lines.end = &k->next;
        lines.count++;
    }
    (void)pthread_mutex_unlock(&lines.lock);
    if (kept)
        return;
    metric_inc(METRIC_OTEL_LINES_DROPPED);
    free(k);
}

static json_t *text(const char *p, size_t len)
{
    json_t *j = json_stringn(p, len);
    char   *repaired;

    if (j)
        return j;
    repaired = mem_strndup((struct view){ p, len });
    unicode_repair(repaired);
    j = json_string(repaired);
    free(repaired);
    return j;
}

static json_t *line_json(const struct kept_line *k)
{
    static const int severity[] = { [LOG_DEBUG] = 5, [LOG_INFO] = 9, [LOG_NOTICE] = 10, [LOG_WARN] = 13, [LOG_ERROR] = 17 };
    json_t          *attributes = json_pack("[o]", otel_text("component", json_string(log_component_names[k->component])));

    if (k->client_id_len)
        (void)json_array_append_new(attributes, otel_text("messaging.client_id", text(k->text, k->client_id_len)));
    return json_pack("{s:o, s:o, s:i, s:s, s:{s:o}, s:o}", "timeUnixNano", otel_time(k->time_us), "observedTimeUnixNano",
                     otel_time(k->time_us), "severityNumber", severity[k->level], "severityText", log_level_name(k->level),
                     "body", "stringValue", text(k->text + k->client_id_len, k->message_len), "attributes", attributes);
}

json_t *otel_log_take(void)
{
    struct kept_line *k;
    json_t           *all;

    (void)pthread_mutex_lock(&lines.lock);
    k = lines.first;
    lines.first = NULL;
    lines.end = &lines.first;
    lines.count = 0;
    (void)pthread_mutex_unlock(&lines.lock);
    all = k ? json_array() : NULL;
    while (k) {
        struct kept_line *next = k->next;

        (void)json_array_append_new(all, line_json(k));
        free(k);
        k = next;
    }
    return all;
}

void otel_log_start(const struct conf_otel_logs *conf)
{
    enum log_level least = LOG_WARN;

    if (!log_level_parse(view_of(conf->level), &least))
        log_warn(NULL, "setting_ignored key=opentelemetry.logs.level value=%s", conf->level);
    log_set_copy(least, keep_line);
}

void otel_log_stop(void)
{
    log_set_copy(LOG_OFF, NULL);
    json_decref(otel_log_take());
}
