#pragma once
/*
 * window.h - what a rule with GROUP BY keeps between messages and the end of its windows.
 *
 *   group "press"   part 17: 3 messages   part 18: 5        a part is as long as a hop; a window is made of its last
 *   group "oven"    part 17: 1                              length / hop parts, so that a message is counted once
 *
 * A window closes when its end, and the time for late messages, are past. A message that is of a closed window, or more than
 * WINDOW_EARLY_MS ahead, is left out and counted; so is one for which `max_bytes` have no room. Windows live in memory and on
 * one node: a restart begins them anew.
 *
 * Ownership  by references: windows outlive a reload that leaves the statement as it is.
 * Threads    windows_add: any worker. windows_close: one thread.
 */
#include "bridge/sql/sql.h"

#define WINDOW_EARLY_MS (5 * 60 * 1000)

struct windows;

struct windows *windows_new(const struct sql *s, size_t max_bytes, int64_t now_ms);
struct windows *windows_ref(struct windows *w);
void            windows_unref(struct windows *w);

enum window_outcome {
    WINDOW_TAKEN,
    WINDOW_NOT_WANTED,    /* WHERE */
    WINDOW_FAILED,        /* the evaluation says why */
    WINDOW_LATE,          /* or far too early */
    WINDOW_FULL,
};
/* `s` is windows_new()'s, or one of the same text. */
enum window_outcome windows_add(struct windows *w, const struct sql *s, struct eval *e, struct sql_input *in,
                                int64_t now_ms);

/* The next group of a window that is over, in the evaluation's arena; false: nothing more is due. */
bool windows_close(struct windows *w, const struct sql *s, struct eval *e, int64_t now_ms, struct sql_window *out);
