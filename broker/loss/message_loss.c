/* message_loss.c - takes the reports of message_loss.h and absent_losses.h, and hands them to the alarms once a second. */
#include "broker/loss/message_loss.h"

#include <pthread.h>

#include "broker/lib/base/metrics.h"
#include "broker/loss/loss_alarm.h"
#include "broker/loss/loss_journal.h"
#include "broker/loss/loss_table.h"

static pthread_mutex_t  lock = PTHREAD_MUTEX_INITIALIZER;
static struct loss_list pending[LOSS_KINDS] GUARDED_BY(lock);

static void add_pending(enum loss_kind kind, const struct loss *loss)
{
    (void)pthread_mutex_lock(&lock);
    loss_list_add(&pending[kind], *loss);
    pending[kind].expired_sessions += loss->count > 0 && strcmp(loss->reason, "session_expired") == 0;
    (void)pthread_mutex_unlock(&lock);
}

void message_loss_announce(struct view receiver, const char *reason, uint64_t count)
{
    struct loss loss = loss_of(receiver, reason, count);

    add_pending(LOSS_CRITICAL, &loss);
    loss_journal_append(LOSS_CRITICAL, &loss, VIEW(""));
}

void message_loss_warn(struct view receiver, const char *reason, uint64_t count)
{
    struct loss loss = loss_of(receiver, reason, count);

    add_pending(LOSS_WARNING, &loss);
}

void message_loss_count(const struct refusal_facts *facts)
{
    struct view client_id = facts->ctx ? facts->ctx->client_id : facts->client_id;
    uint64_t    count = max_u64(facts->count, 1);

    message_loss_announce(client_id.len > 0 ? client_id : facts->topic, facts->reason, count);
    metric_add(METRIC_DELIVERY_LOST, (long long)count);
}

void absent_losses_report(struct absent_loss absent)
{
    struct loss loss = loss_of(absent.receiver, absent.reason, absent.count + absent.harmless);

    add_pending(LOSS_WARNING, &loss);
    if (absent.count == 0 && absent.harmless > 0)
        return;
    if (absent.receiver.len > 0)
        loss_table_remember(&absent);
    loss_journal_append(LOSS_WARNING, &loss, absent.filter);
    if (absent.is_counted)
        metric_add(METRIC_DELIVERY_LOST, (long long)absent.count);
}

static void show_pending(enum loss_kind kind)
{
    struct loss_list latest;

    (void)pthread_mutex_lock(&lock);
    latest = pending[kind];
    pending[kind] = (struct loss_list){ .count = 0 };
    (void)pthread_mutex_unlock(&lock);
    loss_alarm_add(kind, &latest);
}

void message_loss_start(const char *data_dir, const char *node_name)
{
    loss_table_start(node_name);
    loss_journal_open(data_dir);
}

void message_loss_tick(struct node_state *n, struct mailbox *reply_to)
{
    size_t listed_lines = loss_journal_length(); /* a loss is pending before it has a line */

    loss_table_tick(
        n, reply_to); /* first, so that a new loss does not replace the row of an alarm that this volume lacks */
    show_pending(LOSS_WARNING);
    show_pending(LOSS_CRITICAL);
    loss_journal_save(listed_lines, false);
}

void message_loss_stop(void)
{
    size_t listed_lines =
        loss_table_is_behind() ? 0 : loss_journal_length(); /* the next start reads the others again */

    show_pending(LOSS_WARNING);
    show_pending(LOSS_CRITICAL);
    loss_journal_save(listed_lines, true);
    loss_journal_close();
}
