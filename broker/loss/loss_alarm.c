/* loss_alarm.c - see loss_alarm.h. */
#include "broker/loss/loss_alarm.h"

#include "broker/lib/base/alarm.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/name_map.h"
#include "broker/loss/message_loss.h"

enum { NAMED_IN_MESSAGE = 3, ANNOUNCED_MAX = 10000, RENEWAL_GAP_MS = 60000 };

static const struct {
    const char *name, *headline;
} kinds[LOSS_KINDS] = {
    [LOSS_CRITICAL] = { MESSAGE_LOSS_ALARM, "stored messages were lost" },
    [LOSS_WARNING] = { ABSENT_LOSS_ALARM, "messages of absent receivers were dropped" },
};

static struct loss_list lists[LOSS_KINDS];

/* For the new activation of messages_lost. */
static struct {
    struct name_map receivers;     /* that the active alarm has named, also those that no longer fit its list */
    uint64_t        not_before_ms; /* monotonic: a fleet that returns must not page for each device */
    bool            is_due;
    char            newest[LOSS_RECEIVER_BYTES]; /* of the receivers that have not paged */
} renewal;

const char *loss_alarm_name(enum loss_kind kind)
{
    assert(kind < LOSS_KINDS);
    return kinds[kind].name;
}

enum loss_kind loss_alarm_kind(const char *name)
{
    enum loss_kind kind = 0;

    while (kind < LOSS_KINDS && strcmp(kinds[kind].name, name) != 0)
        kind++;
    return kind;
}

static void note_activation(const struct alarm *a, void *activated_us)
{
    enum loss_kind kind = loss_alarm_kind(a->name);

    if (kind < LOSS_KINDS)
        ((uint64_t *)activated_us)[kind] = max_u64(a->activated_us, 1);
}

uint64_t loss_alarm_activated_us(enum loss_kind kind)
{
    uint64_t activated_us[LOSS_KINDS] = { 0 };

    alarms_each(true, note_activation, activated_us);
    return activated_us[kind];
}

const struct loss_list *loss_alarm_list(enum loss_kind kind)
{
    if (lists[kind].count > 0 && loss_alarm_activated_us(kind) == 0)
        lists[kind] = (struct loss_list){ .version_ms = lists[kind].version_ms };
    return &lists[kind];
}

/* Returns the alarm's message, which lies in `out`. */
static const char *describe(enum loss_kind kind, struct buffer *out)
{
    const struct loss_list *list = &lists[kind];

    buffer_printf(out, "%s:", kinds[kind].headline);
    for (unsigned i = 0; i < list->count && i < NAMED_IN_MESSAGE; i++) {
        const struct loss *loss = &list->listed[list->count - 1 - i];
        const char        *comma = i > 0 ? "," : "";

        if (loss->count > 0)
            buffer_printf(out, "%s %llu", comma, (unsigned long long)loss->count);
        else
            buffer_printf(out, "%s an unknown number", comma);
        buffer_printf(out, " for %s (%s)", loss->receiver, loss->reason);
    }
    buffer_printf(out, "%s%c", list->count > NAMED_IN_MESSAGE ? ", and more" : "", '\0');
    return buffer_view(out).p;
}

void loss_alarm_restore(enum loss_kind kind, const struct loss_list *list, uint64_t activated_us)
{
    struct buffer message = { 0 };
    json_t       *details = loss_list_to_json(list, kind);

    lists[kind] = *list;
    if (list->count > 0)
        alarms_remember(&(struct alarm){ .name = kinds[kind].name,
                                         .message = describe(kind, &message),
                                         .details = details,
                                         .activated_us = activated_us });
    json_decref(details);
    buffer_fini(&message);
}

/* Returns the last of them that is new, or NULL. */
static const char *note_receivers(const struct loss_list *list)
{
    const char *newest = NULL;

    for (const struct loss *loss = list->listed; loss < list->listed + list->count; loss++) {
        if (name_map_put(&renewal.receivers, view_of(loss->receiver))->value++ == 0)
            newest = loss->receiver;
    }
    return newest;
}

/* True: the alarm has ended, so that the next update activates it anew. */
static bool end_for_renewal(const struct loss_list *shown, const struct loss_list *latest, bool has_paged)
{
    const char *newest;

    if (shown->count == 0 || name_map_count(&renewal.receivers) > ANNOUNCED_MAX)
        name_map_clear(&renewal.receivers);
    (void)note_receivers(shown);
    newest = note_receivers(latest);
    if (newest && !has_paged) {
        memcpy(renewal.newest, newest, LOSS_RECEIVER_BYTES);
        renewal.is_due = true;
    }
    renewal.is_due = renewal.is_due && shown->count > 0;
    if (!renewal.is_due || clock_monotonic_ms() < renewal.not_before_ms)
        return false;
    renewal.is_due = false;
    renewal.not_before_ms = clock_monotonic_ms() + RENEWAL_GAP_MS;
    return alarm_deactivate(MESSAGE_LOSS_ALARM);
}

static void show_list(enum loss_kind kind)
{
    struct buffer message = { 0 };

    alarm_update(kinds[kind].name, loss_list_to_json(&lists[kind], kind), describe(kind, &message));
    buffer_fini(&message);
}

static void add_losses(enum loss_kind kind, const struct loss_list *latest, bool has_paged)
{
    struct loss_list *list = &lists[kind];
    bool              is_new = loss_alarm_list(kind)->count == 0;
    bool              has_ended = kind == LOSS_CRITICAL && end_for_renewal(list, latest, has_paged);

    if (latest->count == 0 && !has_ended)
        return;
    list->is_taken_over = is_new && has_paged;
    if (is_new || has_ended)
        memcpy(list->raised_for, list->is_taken_over ? latest->raised_for : renewal.newest, LOSS_RECEIVER_BYTES);
    loss_list_merge(list, latest);
    list->version_ms = max_u64(clock_unix_ms(), list->version_ms + 1);
    show_list(kind);
}

void loss_alarm_add(enum loss_kind kind, const struct loss_list *latest)
{
    add_losses(kind, latest, false);
}

void loss_alarm_take_over(enum loss_kind kind, const struct loss_list *other)
{
    add_losses(kind, other, true);
}

void loss_alarm_replace(enum loss_kind kind, const struct loss_list *later)
{
    bool is_new = loss_alarm_list(kind)->count == 0;

    lists[kind] = *later;
    lists[kind].is_taken_over |= is_new;
    if (later->count > 0)
        show_list(kind);
    else
        (void)alarm_deactivate(kinds[kind].name);
}
