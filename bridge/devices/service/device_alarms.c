/* device_alarms.c - the broker's alarms about a device. */
#include <stdlib.h>

#include "bridge/devices/service/records.h"
#include "bridge/devices/service/summary.h"
#include "broker/core/broker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/text/unicode.h"

enum { MISSED_ALARM_MS = 60000, CLOCK_OFFSET_MAX_MS = 10000, CERTIFICATE_WARNING_DAYS = 30, TEXT_MAX = 800 };
#define DAY_MS INT64_C(86400000)

/* Each writes the text that follows "device NAME", and returns whether the alarm is to be active. */
typedef bool condition_fn(struct live_device *d, uint64_t now_ms, char *text);

static bool is_offline(struct live_device *d, UNUSED uint64_t now_ms, char *text)
{
    if (d->model->state != DEVICE_OFFLINE)
        return false;
    (void)snprintf(text, TEXT_MAX, "is offline (%s): %s", d->model->reason, d->model->detail);
    return true;
}

/* The tags of a device that has just come back are still bad from the outage. */
static bool has_bad_tags(struct live_device *d, UNUSED uint64_t now_ms, char *text)
{
    const struct model *m = d->model;
    const char         *reason = NULL;
    bool                was_bad = d->alarms.bad_tags > 0;
    const struct tag   *first;

    d->alarms.bad_tags = m->state == DEVICE_ONLINE ? m->bad_tags + m->doubted_tags : 0;
    first = was_bad && d->alarms.bad_tags > 0 ? model_first_bad_tag(m, &reason) : NULL;
    if (first)
        (void)snprintf(text, TEXT_MAX, "has %u bad tags; the first is %s (%s)", d->alarms.bad_tags, first->name,
                       reason ? reason : "no reason given");
    return first != NULL;
}

static bool misses_periods(struct live_device *d, uint64_t now_ms, char *text)
{
    bool is_recent = d->alarms.missed_ms && now_ms < d->alarms.missed_ms + MISSED_ALARM_MS;

    if (d->model->missed_periods == d->alarms.missed_periods && !is_recent)
        return false;
    if (!is_recent)
        log_limited(LOG_WARN, NULL, "device_periods_missed device=%s", d->settings->name);
    if (d->model->missed_periods != d->alarms.missed_periods)
        d->alarms.missed_ms = now_ms;
    d->alarms.missed_periods = d->model->missed_periods;
    (void)snprintf(text, TEXT_MAX,
                   "is not read as often as its tags' period asks; raise the period, or read fewer tags");
    return true;
}

static bool has_wrong_clock(struct live_device *d, UNUSED uint64_t now_ms, char *text)
{
    json_int_t offset_ms = json_integer_value(json_object_get(d->model->facts, FACT_CLOCK_OFFSET));

    if (offset_ms >= -CLOCK_OFFSET_MAX_MS && offset_ms <= CLOCK_OFFSET_MAX_MS)
        return false;
    (void)snprintf(text, TEXT_MAX, "has a clock that is %lld s %s the broker's, so the ts of its readings is wrong",
                   llabs(offset_ms / 1000), offset_ms > 0 ? "ahead of" : "behind");
    return true;
}

static bool has_expiring_certificate(struct live_device *d, UNUSED uint64_t now_ms, char *text)
{
    static const char *const facts[] = { FACT_CERTIFICATE_END "server", FACT_CERTIFICATE_END "client" };

    for (size_t i = 0; i < ARRAY_LEN(facts); i++) {
        const json_t *end = json_object_get(d->model->facts, facts[i]);
        int64_t       left_ms = end ? json_integer_value(end) - (int64_t)clock_unix_ms() : INT64_MAX;

        if (left_ms > CERTIFICATE_WARNING_DAYS * DAY_MS)
            continue;
        (void)snprintf(text, TEXT_MAX,
                       left_ms > 0 ? "uses a %s certificate that expires in %lld days"
                                   : "uses a %s certificate that expired %lld days ago",
                       facts[i] + strlen(FACT_CERTIFICATE_END), llabs(left_ms / DAY_MS));
        return true;
    }
    return false;
}

static bool is_not_forwarded(struct live_device *d, UNUSED uint64_t now_ms, char *text)
{
    if (d->forwarding_problem)
        (void)snprintf(text, TEXT_MAX, "%s", d->forwarding_problem);
    return d->forwarding_problem != NULL;
}

static bool has_waiting_record(struct live_device *d, uint64_t now_ms, char *text)
{
    return records_describe_problem(d, now_ms, text, TEXT_MAX);
}

static const struct {
    const char   *prefix;
    condition_fn *holds;
} alarms[] = {
    { "device_offline/", is_offline },
    { "device_bad_tags/", has_bad_tags },
    { "device_periods_missed/", misses_periods },
    { "device_clock_wrong/", has_wrong_clock },
    { "device_certificate_expiring/", has_expiring_certificate },
    { "device_not_forwarded/", is_not_forwarded },
    { "device_record_waiting/", has_waiting_record },
};

/* text NULL: it is not active. */
static void set_alarm(struct live_device *d, unsigned i, const char *text)
{
    char name[200], message[TEXT_MAX + 200];

    if (!text && !(d->alarms.active & 1u << i))
        return;
    (void)snprintf(name, sizeof(name), "%s%s", alarms[i].prefix, d->settings->name);
    if (!text) {
        d->alarms.active &= ~(1u << i);
        (void)alarm_deactivate(name);
        return;
    }
    d->alarms.active |= 1u << i;
    (void)snprintf(message, sizeof(message), "device %s %s", d->settings->name, text);
    unicode_repair(message);
    alarm_update(name, json_pack("{s:s}", "device", d->settings->name), message);
}

/* The nodes try an offline device in turn. Its alarm stays with the last owner until the next one has a result. */
static bool is_being_tried(const struct live_device *d)
{
    struct device_status s = summary_status_of(d);
    bool                 is_giving_up = !service_reads(d) && strcmp(s.owner.node, service.broker->node_name) == 0;

    return is_giving_up || !s.is_known || s.state == DEVICE_CONNECTING;
}

void device_alarms_update(struct live_device *d, uint64_t now_ms)
{
    char text[TEXT_MAX];

    for (unsigned i = 0; i < ARRAY_LEN(alarms); i++) {
        bool stays = alarms[i].holds == is_offline && d->alarms.active & 1u << i && is_being_tried(d);

        if (!stays)
            set_alarm(d, i, service_reads(d) && d->settings->enable && alarms[i].holds(d, now_ms, text) ? text : NULL);
    }
}

void device_alarms_clear(struct live_device *d)
{
    for (unsigned i = 0; i < ARRAY_LEN(alarms) && !service.is_stopped; i++)
        set_alarm(d, i, NULL);
}
