#pragma once
/*
 * retained_sweep.h - removes expired retained messages that no subscriber reads.
 *
 * Without retainer.msg_clear_interval, a sweep runs only when a message is known to have expired, and pauses for many times its own
 * duration. It looks up the topics of retained_expiring.h, or scans all messages if an unlisted one is due or a scan costs less.
 *
 * Threads    worker 0, unless said otherwise.
 */
struct message;

/* Adds its hooks. Thread: main, at start. */
void retained_sweep_start(void);
/* The message is stored with this lifetime. Thread: any. */
void retained_sweep_note(const struct message *m);
