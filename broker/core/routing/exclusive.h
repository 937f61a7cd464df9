#pragma once
/*
 * exclusive.h - $exclusive/<topic>: at most one client holds the topic.
 *
 * Here are the holders on this node; with others, exclusive_rows.h sees to it that there is one in all of them.
 *
 * A holding goes with the subscription that made it (sub_options.exclusive):
 * session_subscriptions.c gives it up when that subscription ends, by whichever name it was
 * unsubscribed, and keeps it while the session moves between workers.
 *
 * Threads    any worker; one lock, off the data path.
 */
#include "broker/lib/base/view.h"

struct session;
struct worker;

/* True: the session (by its client id) holds the filter now. False: another does. */
MUST_USE bool exclusive_acquire(const struct session *s, struct view filter);
/* Does nothing when another session holds it by now. */
void exclusive_release(const struct session *s, struct view filter);
typedef void exclusive_released_fn(void *arg, struct worker *w, bool ok);
/* The same; true: done() comes when other nodes know it, or cannot be reached. */
bool exclusive_release_then(const struct session *s, struct view filter, exclusive_released_fn *done, void *arg);

/* ---- for exclusive_rows.c; thread: any ---- */

/* The row that says so has this token. False: that session holds it no longer. */
bool exclusive_note_token(struct view filter, uint64_t serial, uint64_t token);
/* The row names this client now, or, with none, is gone. */
void exclusive_row_changed(struct view filter, struct view client_id);

/* ---- for an operator ---- */

/* Thread: any. Workers that want the lock meanwhile wait for a few copies, not for fn. */
void exclusive_each(void (*fn)(void *arg, struct view filter, struct view client_id), void *arg);
/* Another client may have it from now on, too: the holder keeps its subscription. False: nobody held it. Thread: any that may
 * wait. */
bool exclusive_forget(struct view filter);
