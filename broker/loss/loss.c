/* loss.c - see loss.h. */
#include "broker/loss/loss.h"

#include <stdio.h>

#include "broker/lib/base/text/unicode.h"
#include "broker/lib/expr/json_text.h"

struct loss loss_of(struct view receiver, const char *reason, uint64_t count)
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
static uint64_t remove_loss(struct loss_list *list, unsigned i)
{
    uint64_t count = list->listed[i].count;

    assert(i < list->count);
    list->count--;
    memmove(list->listed + i, list->listed + i + 1, (list->count - i) * sizeof(list->listed[0]));
    return count;
}

void loss_list_add(struct loss_list *list, struct loss loss)
{
    for (unsigned i = list->count; i-- > 0;) {
        if (strcmp(list->listed[i].receiver, loss.receiver) == 0 && strcmp(list->listed[i].reason, loss.reason) == 0)
            loss.count += remove_loss(list, i);
    }
    if (list->count == LOSSES_LISTED_MAX)
        list->unlisted_messages += remove_loss(list, 0);
    list->listed[list->count++] = loss;
}

void loss_list_merge(struct loss_list *list, const struct loss_list *from)
{
    list->unlisted_messages += from->unlisted_messages;
    list->expired_sessions += from->expired_sessions;
    for (unsigned i = 0; i < from->count; i++)
        loss_list_add(list, from->listed[i]);
}

/* ---- JSON ---- */

json_t *loss_to_json(const struct loss *loss)
{
    return json_pack("{s:s, s:s, s:o*}", "receiver", loss->receiver, "reason", loss->reason, "messages",
                     loss->count ? json_integer((json_int_t)loss->count) : NULL);
}

struct loss loss_from_json(const json_t *row)
{
    return loss_of(json_view_at(row, "receiver"), json_string_value(json_object_get(row, "reason")),
                   json_unsigned_at(row, "messages"));
}

/* "clientid" is the listed client whose session has expired with the most messages. */
static json_t *expiry_totals(const struct loss_list *list)
{
    const struct loss *largest = NULL;
    uint64_t           messages = list->unlisted_messages;

    for (const struct loss *loss = list->listed; loss < list->listed + list->count; loss++) {
        messages += loss->count;
        if (strcmp(loss->reason, "session_expired") == 0 && (!largest || loss->count > largest->count))
            largest = loss;
    }
    return json_pack("{s:I, s:I, s:s?}", "sessions", (json_int_t)list->expired_sessions, "messages",
                     (json_int_t)messages, "clientid", largest ? largest->receiver : NULL);
}

json_t *loss_list_to_json(const struct loss_list *list, enum loss_kind kind)
{
    json_t *rows, *details;

    if (list->count == 0)
        return json_pack("{s:I}", "last_loss_at", (json_int_t)list->version_ms);
    rows = json_array();
    for (unsigned i = list->count; i-- > 0;)
        (void)json_array_append_new(rows, loss_to_json(&list->listed[i]));
    details = json_pack("{s:o, s:I, s:I}", "losses", rows, "unlisted_messages", (json_int_t)list->unlisted_messages,
                        "last_loss_at", (json_int_t)list->version_ms);
    if (kind == LOSS_WARNING)
        (void)json_object_update_new(details, expiry_totals(list));
    else
        (void)json_object_update_new(details, json_pack("{s:s, s:o*}", "raised_for", list->raised_for, "taken_over",
                                                        list->is_taken_over ? json_true() : NULL));
    return details;
}

struct loss_list loss_list_from_json(const json_t *details)
{
    const json_t    *rows = json_object_get(details, "losses");
    struct loss_list list = { .unlisted_messages = json_unsigned_at(details, "unlisted_messages"),
                              .expired_sessions = json_unsigned_at(details, "sessions"),
                              .version_ms = json_unsigned_at(details, "last_loss_at"),
                              .is_taken_over = json_is_true(json_object_get(details, "taken_over")) };

    (void)snprintf(list.raised_for, sizeof(list.raised_for), "%s", json_text_at(details, "raised_for"));
    unicode_repair(list.raised_for);
    for (size_t i = json_array_size(rows); i-- > 0;)
        loss_list_add(&list, loss_from_json(json_array_get(rows, i)));
    return list;
}
