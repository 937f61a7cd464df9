#pragma once
/*
 * alarm.h - what is wrong with the node now, and what was.
 *
 *      alarm_activate("high_cpu_usage", json_pack("{s:f}", "usage", 93.1), "%.1f%% cpu usage", 93.1);
 *      alarm_deactivate("high_cpu_usage");
 *
 * An alarm has a name, and is on or off: activating it twice is once, deactivating one that is not active does nothing.
 * Each kind of alarm has a row in alarms.def. Those that ended are history: so many of them, for so long (alarms_limit()).
 *
 * Ownership  names and texts are copied, details are taken over.
 * Threads    any. The listener runs on the thread that changes the alarm, with no lock held.
 */
#include <jansson.h>

#include "broker/lib/base/base.h"

#define ALARMS_ACTIVE_MAX 10000u    /* beyond it new ones are counted (alarms.left_out) and not kept */

struct alarm {
    const char   *name;
    const char   *message;
    const json_t *details;           /* an object */
    uint64_t      activated_us;      /* since 1970 */
    uint64_t      deactivated_us;    /* 0: it is active */
};

/* details NULL: none. False: it was active before, and is as it was then; or there are too many. */
bool alarm_activate(const char *name, json_t *details, const char *fmt, ...) PRINTF_LIKE(3, 4);
/* Activates it, or replaces the details and the message of the active one. The listener is not told of a replacement. */
void alarm_update(const char *name, json_t *details, const char *message);
/* False: it was not active. */
bool alarm_deactivate(const char *name);

/* Who is told of every change; one, set at the start. */
typedef void alarm_listener_fn(const struct alarm *a);
void alarm_set_listener(alarm_listener_fn *fn);

/* Calls fn for those that are active, or for the history; the newest first. With the lock held: fn must be quick, and
 * leave alarms alone. */
void   alarms_each(bool active, void (*fn)(const struct alarm *a, void *arg), void *arg);
size_t alarms_count(bool active);
/* Forgets the history. */
void   alarms_forget(void);
/* How long and how many that ended are kept; forgets what is older now. */
void   alarms_limit(size_t history_max, uint64_t history_us);
/* One from before a restart; it is history, or still active if it has no end. The listener is not told. */
void   alarms_remember(const struct alarm *a);
/* Grows with every change. */
unsigned alarms_version(void);
/* At the end of the process: frees all, tells nobody. */
void   alarms_fini(void);
