#pragma once
/*
 * loss_table.h - the losses in the replicated table TABLES_FEATURES, where they outlast a node and its volume.
 *
 *   key                                          value
 *   absent_loss NUL HASH REASON "/" NODE         one loss of an absent receiver (absent_losses.h); HASH is 16 hexadecimal digits
 *   loss_alarm NUL ALARM "/" NODE                the list of a node's alarm, or a mark, only its version, once the leader has taken it over
 *
 * Only NODE adds to a row, so counts do not race. Memory is changed first, and a tick writes what differs.
 *
 * A node takes its lists back from the table if they are newer there: it has lost its volume, or its last process did not save them.
 * When it has been down for 5 s, the leader of the tables takes them over; one commit has the mark and the leader's longer list. The
 * node ends its own alarms when it returns. So one node shows each loss.
 *
 * Threads    any, unless a function says otherwise.
 */
#include "broker/loss/absent_losses.h"

struct mailbox;
struct node_state;

/* The name is borrowed. Nothing is remembered before this call. Thread: main, before the store is open. */
void loss_table_start(const char *node_name);
/* Reads the rows, and follows their changes. Thread: main, when the tables have caught up. */
void loss_table_attach(struct node_state *n);
void loss_table_remember(const struct absent_loss *loss);
/* Thread: that of loss_alarm.h, once a second. */
void loss_table_tick(struct node_state *n, struct mailbox *reply_to);
/* Some losses or returns of absent receivers are not in the table yet. */
bool loss_table_is_behind(void);
