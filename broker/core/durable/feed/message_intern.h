#pragma once
/*
 * message_intern.h - interning of retained messages that were read from disk, so that their subscribers share one copy.
 *
 * Ownership  the table holds a reference to each message until a collection finds that it is the last one.
 * Threads    any.
 */
struct message;

/* Takes over the reference, and returns one to `m` or to an equal message. NULL, small messages and those that do not come
 * from the store are returned as they are. */
struct message *message_intern(struct message *m);
/* Frees the messages that nobody else holds. message_intern() also does so as the table grows. */
void message_intern_collect(void);
