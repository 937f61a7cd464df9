/* message_loss.c - see message_loss.h. The alarm's details are the only record, so clearing the alarm resets them. */
#include "broker/lib/base/message_loss.h"

#include <pthread.h>
#include <stdio.h>

#include "broker/lib/base/alarm.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/text/unicode.h"

enum { NAMED_IN_MESSAGE = 3, RECEIVER_BYTES = 128, REASON_BYTES = 40 };

struct loss {
    char     receiver[RECEIVER_BYTES], reason[REASON_BYTES];
    uint64_t count;
};

struct losses {
    struct loss listed[MESSAGE_LOSS_LISTED_MAX]; /* the latest one last */
    unsigned    count;
    uint64_t    unlisted_messages;
};

static pthread_mutex_t       lock = PTHREAD_MUTEX_INITIALIZER;
static struct losses pending GUARDED_BY(lock);
static message_loss_listener_fn *_Atomic listener;

static struct loss loss_of(struct view receiver, const char *reason, uint64_t count)
{
    struct loss loss = { .count = count };

    if (receiver.len == 0)
        receiver = VIEW("an unknown receiver");
    memcpy(loss.receiver, receiver.p, min_size(receiver.len, sizeof(loss.receiver) - 1));
    (void)snprintf(loss.reason, sizeof(loss.reason), "%s", reason ? reason : "unknown");
    unicode_repair(loss.receiver);
    unicode_repair(loss.reason);
    return loss;
}

/* Returns its count. */
static uint64_t remove_loss(struct losses *all, unsigned i)
{
    uint64_t count = all->listed[i].count;

    assert(i < all->count);
    all->count--;
    memmove(all->listed + i, all->listed + i + 1, (all->count - i) * sizeof(all->listed[0]));
    return count;
}

static void add_loss(struct losses *all, struct loss loss)
{
    for (unsigned i = all->count; i-- > 0;) {
        if (strcmp(all->listed[i].receiver, loss.receiver) == 0 && strcmp(all->listed[i].reason, loss.reason) == 0)
            loss.count += remove_loss(all, i);
    }
    if (all->count == MESSAGE_LOSS_LISTED_MAX)
        all->unlisted_messages += remove_loss(all, 0);
    all->listed[all->count++] = loss;
}

void message_loss_announce(struct view receiver, const char *reason, uint64_t count)
{
    struct loss loss = loss_of(receiver, reason, count);
    message_loss_listener_fn *notify = atomic_load(&listener);

    (void)pthread_mutex_lock(&lock);
    add_loss(&pending, loss);
    (void)pthread_mutex_unlock(&lock);
    if (notify)
        notify(loss.receiver, loss.reason);
}

void message_loss_set_listener(message_loss_listener_fn *fn)
{
    atomic_store(&listener, fn);
}

void message_loss_count(const struct refusal_facts *facts)
{
    struct view client_id = facts->ctx ? facts->ctx->client_id : facts->client_id;
    uint64_t    count = max_u64(facts->count, 1);

    message_loss_announce(client_id.len > 0 ? client_id : facts->topic, facts->reason, count);
    metric_add(METRIC_DELIVERY_LOST, (long long)count);
}

static void read_alarm(const struct alarm *a, void *arg)
{
    struct losses *all = arg;
    const json_t  *rows = strcmp(a->name, MESSAGE_LOSS_ALARM) == 0 ? json_object_get(a->details, "losses") : NULL;

    if (!rows)
        return;
    all->unlisted_messages += (uint64_t)json_integer_value(json_object_get(a->details, "unlisted_messages"));
    for (size_t i = json_array_size(rows); i-- > 0;) {
        const json_t *row = json_array_get(rows, i);

        add_loss(all, loss_of(view_of(json_string_value(json_object_get(row, "receiver"))),
                              json_string_value(json_object_get(row, "reason")),
                              (uint64_t)json_integer_value(json_object_get(row, "messages"))));
    }
}

static void describe_loss(const struct loss *loss, const char *before, struct buffer *out)
{
    if (loss->count > 0)
        buffer_printf(out, "%s%llu", before, (unsigned long long)loss->count);
    else
        buffer_printf(out, "%san unknown number", before);
    buffer_printf(out, " for %s (%s)", loss->receiver, loss->reason);
}

static void write_alarm(const struct losses *all)
{
    struct buffer message = { 0 };
    json_t       *rows = json_array();

    for (unsigned i = 0; i < all->count; i++) {
        const struct loss *loss = &all->listed[all->count - 1 - i];

        if (i < NAMED_IN_MESSAGE)
            describe_loss(loss, i == 0 ? "stored messages were lost: " : ", ", &message);
        (void)json_array_append_new(rows, json_pack("{s:s, s:s, s:o*}", "receiver", loss->receiver, "reason", loss->reason, "messages",
                                                    loss->count ? json_integer((json_int_t)loss->count) : NULL));
    }
    buffer_printf(&message, "%s%c", all->count > NAMED_IN_MESSAGE ? ", and more" : "", '\0');
    alarm_update(MESSAGE_LOSS_ALARM,
                 json_pack("{s:o, s:I, s:I}", "losses", rows, "unlisted_messages", (json_int_t)all->unlisted_messages,
                           "last_loss_at", (json_int_t)clock_unix_ms()),
                 buffer_view(&message).p);
    buffer_fini(&message);
}

bool message_loss_update_alarm(void)
{
    struct losses latest, all = { .count = 0 };

    (void)pthread_mutex_lock(&lock);
    latest = pending;
    pending = all;
    (void)pthread_mutex_unlock(&lock);
    if (latest.count == 0)
        return false;
    all.unlisted_messages = latest.unlisted_messages;
    alarms_each(true, read_alarm, &all);
    for (unsigned i = 0; i < latest.count; i++)
        add_loss(&all, latest.listed[i]);
    write_alarm(&all);
    return true;
}
