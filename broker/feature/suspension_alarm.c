/* suspension_alarm.c - see suspension_alarm.h. */
#include "broker/feature/suspension_alarm.h"

#include <pthread.h>

#include "broker/core/broker.h"
#include "broker/core/session/suspension.h"
#include "broker/core/worker.h"
#include "broker/lib/base/alarm.h"
#include "broker/lib/expr/json_text.h"

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct tally {
    uint64_t subscriptions;
    json_t  *example; /* { clientid }; NULL if there are none */
} tallies[TOPIC_WORKERS_MAX] GUARDED_BY(lock);

void suspension_alarm_count(const struct worker *w)
{
    struct list *all = suspensions_of(w);
    struct tally t = { 0 };

    LIST_FOREACH(n, all) {
        const struct suspension *x = NODE_OWNER(n, struct suspension, link);
        uint32_t                 denied = x->counts[SUBSCRIPTION_SUSPENDED] + x->counts[SUBSCRIPTION_EXPIRED];

        if (x->session->dead || denied == 0)
            continue;
        t.subscriptions += denied;
        if (!t.example)
            t.example = json_pack("{s:o?}", "clientid", json_stringn(session_client_id(x->session).p, session_client_id(x->session).len));
    }
    (void)pthread_mutex_lock(&lock);
    json_decref(tallies[w->index].example);
    tallies[w->index] = t;
    (void)pthread_mutex_unlock(&lock);
}

void suspension_alarm_tick(struct broker *b)
{
    static uint64_t reported;
    struct tally    sum = { 0 };
    struct buffer   message = { 0 };

    (void)pthread_mutex_lock(&lock);
    for (unsigned i = 0; i < b->worker_count; i++) {
        sum.subscriptions += tallies[i].subscriptions;
        if (!sum.example && tallies[i].example)
            sum.example = json_deep_copy(tallies[i].example);
    }
    (void)pthread_mutex_unlock(&lock);
    if (sum.subscriptions == 0 && reported > 0)
        (void)alarm_deactivate("subscriptions_suspended");
    reported = sum.subscriptions;
    if (!sum.example)
        return;
    buffer_printf(&message, "subscriptions that the access rules deny are suspended: %llu, including one of client %s",
                  (unsigned long long)sum.subscriptions, json_text_at(sum.example, "clientid"));
    buffer_append(&message, "", 1);
    (void)json_object_set_new(sum.example, "subscriptions", json_integer((json_int_t)sum.subscriptions));
    alarm_update("subscriptions_suspended", sum.example, buffer_view(&message).p);
    buffer_fini(&message);
}
