#pragma once
/*
 * message_loss.h - reports that a receiver has lost acknowledged, stored messages.
 *
 *      log_loss(REFUSAL_AT(DELIVERY, METRIC_DELIVERY_DROPPED_RETENTION, .count = n, .reason = "retention", .client_id = id),
 *               "messages_dropped reason=retention count=%u", n);
 *
 * A loss counts in delivery.lost, and raises the alarm messages_lost with the next tick. The alarm lists receivers and reasons. It
 * outlasts restarts, and only an operator clears it. A loss for a further receiver activates it anew. In a cluster, one node reports
 * each loss. The loss of a receiver that is absent goes through absent_losses.h instead.
 *
 * No losses are: what a client or an operator has asked for, such as Message Expiry, Clean Start or a kick;
 * the ordinary trimming of a stream; and messages or subscriptions of QoS 0.
 *
 * Threads    the reports: any. Start, tick and stop: one at a time.
 */
#include "broker/lib/base/text/log_refusals.h"

#define MESSAGE_LOSS_ALARM "messages_lost"
#define ABSENT_LOSS_ALARM "session_expired"

struct mailbox;
struct node_state;

/* As log_refusal(). The receiver is the client of the facts, or else their topic filter. */
#define log_loss(facts, ...) log_drop(true, facts, __VA_ARGS__)
/* For a drop that is a loss only in some cases. */
#define log_drop(is_loss, facts, ...)                 \
    do {                                              \
        const struct refusal_facts *facts_ = (facts); \
        if (is_loss)                                  \
            message_loss_count(facts_);               \
        log_refusal(facts_, __VA_ARGS__);             \
    } while (0)

/* The part of log_loss() that log_refusal() lacks. */
void message_loss_count(const struct refusal_facts *facts);
/* Only adds to the alarm, for a loss that cannot be counted now. A count of 0 stands for an unknown number. */
void message_loss_announce(struct view receiver, const char *reason, uint64_t count);
/* The same for the warning session_expired, which lasts as long. */
void message_loss_warn(struct view receiver, const char *reason, uint64_t count);

/* Reads the journal. Call it before the store is open; both texts are borrowed. */
void message_loss_start(const char *data_dir, const char *node_name);
/* Once a second: adds the latest losses to the alarms, and stores them. `reply_to` is any mailbox that is drained. */
void message_loss_tick(struct node_state *n, struct mailbox *reply_to);
/* The same for the last time, after the store has stopped. */
void message_loss_stop(void);
