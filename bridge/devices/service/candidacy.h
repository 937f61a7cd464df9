#pragma once
/*
 * candidacy.h - how fit this node is to read a device, and which devices move together.
 *
 * An owner that has failed for 5 s lowers its rank. The other candidates lower theirs as soon as it reports the outage, and probe the
 * device: they run its driver, ignore the readings, and stop at the first answer. Only that raises their rank again.
 *
 *   NONE ──the owner fails──► RUNNING ──an answer──► REACHED          any state ──the owner reads──► NONE
 *                              ▲   │ none
 *                              PAUSED
 *
 * A serial bus is not probed, because one master could take an answer to the other for its own. The nodes own it in turn instead.
 * When all have failed, it stays with a node that has read it before; the others try again after a pause that doubles.
 *
 * Threads    the service's worker.
 */
#include "bridge/devices/service/owner_rows.h"

struct device_settings;
struct live_device;

enum probe_state : uint8_t { PROBE_NONE, PROBE_RUNNING, PROBE_PAUSED, PROBE_REACHED };

/* Times are clock_boottime_ms(). */
struct probe {
    enum probe_state state;
    bool             has_answer; /* process.c sets it */
    uint64_t         epoch;      /* of the owner that fails */
    uint64_t         outage_ms;  /* since when this node knows that */
    uint64_t         until_ms;   /* the end of RUNNING or PAUSED; when REACHED begins to count */
    uint64_t         pause_ms;
};

struct candidacy {
    char     unit[104];  /* of owner_rows.h */
    bool     has_read;   /* the device has answered this node */
    bool     has_failed; /* at the last attempt */
    uint64_t offline_ms; /* since when the present attempt fails; 0: it does not */
    uint64_t retry_ms, pause_ms;
    uint64_t received_ms; /* the last message of a ThingsPro gateway */
    struct probe probe;
};

/* The key `nodes` lets this node read it. */
bool candidacy_is_allowed(const struct device_settings *s);
/* `owner` is the row of the device's owner as a candidate, or null. */
void candidacy_update(struct live_device *d, const struct owner_row *owner, uint64_t now_ms);
/* For a standby with a lease, after that. `epoch` is the owner's. processes_settle() is to follow these two. */
void candidacy_probe(struct live_device *d, const struct owner_row *owner, uint64_t epoch, uint64_t now_ms);
void candidacy_end_probe(struct live_device *d);
/* Of the device's unit: the best of its devices. */
enum candidate_rank candidacy_rank(const struct live_device *d, uint64_t now_ms);
