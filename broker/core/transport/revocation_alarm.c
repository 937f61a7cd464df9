/* revocation_alarm.c - see revocation_alarm.h. */
#include "broker/core/transport/revocation_alarm.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>

#include "broker/lib/base/alarm.h"
#include "broker/lib/base/clock.h"

#define STATUS_ALARM "certificate_status_unknown"

enum { CLIENTS_MAX = 1000, KEPT_MS = 25 * 3600 * 1000, NAME_MAX_BYTES = 400 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static json_t         *refused GUARDED_BY(lock); /* { subject: monotonic ms of the last attempt } */
static atomic_bool     has_refused;

void revocation_alarm_note(const struct client_tls *tls, bool is_refused)
{
    char subject[NAME_MAX_BYTES];

    if (!tls || (!is_refused && !atomic_load_explicit(&has_refused, memory_order_relaxed)))
        return;
    (void)snprintf(subject, sizeof(subject), "%.*s", VIEW_ARG(tls->subject));
    (void)pthread_mutex_lock(&lock);
    refused = refused ? refused : json_object();
    (void)json_object_del(refused, subject);
    if (is_refused && json_object_size(refused) < CLIENTS_MAX)
        (void)json_object_set_new_nocheck(refused, subject, json_integer((json_int_t)clock_monotonic_ms()));
    atomic_store_explicit(&has_refused, json_object_size(refused) > 0, memory_order_relaxed);
    (void)pthread_mutex_unlock(&lock);
}

void revocation_alarm_review(void)
{
    char        message[NAME_MAX_BYTES + 200] = "";
    const char *subject;
    json_t     *seen_ms;
    void       *next;
    size_t      count;

    (void)pthread_mutex_lock(&lock);
    json_object_foreach_safe(refused, next, subject, seen_ms)
    {
        if ((uint64_t)json_integer_value(seen_ms) + KEPT_MS < clock_monotonic_ms())
            (void)json_object_del(refused, subject);
    }
    count = json_object_size(refused);
    if (count > 0)
        (void)snprintf(message, sizeof(message),
                       "clients that are refused because no usable CRL or OCSP answer covers them: %zu, such as %s",
                       count, json_object_iter_key(json_object_iter(refused)));
    (void)pthread_mutex_unlock(&lock);
    if (count > 0)
        alarm_update(STATUS_ALARM, json_pack("{s:I}", "count", (json_int_t)count), message);
    else
        (void)alarm_deactivate(STATUS_ALARM);
}
