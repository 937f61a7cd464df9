#pragma once
/*
 * process.h - the driver processes: one for each driver in use, replaced if it ends or is silent for ten seconds.
 *
 * Threads    the service's worker.
 */
#include "bridge/devices/service/service.h"

/* After these two, processes_settle() starts the processes that are missing, and ends those without devices. */
void process_add_device(struct live_device *d);
void process_remove_device(struct live_device *d);
void processes_settle(void);
/* Tells the driver of d->settings->tags. `old_indexes` is as in struct request. */
void process_change_tags(const struct live_device *d, const uint32_t *old_indexes);

/* Tells the drivers of ownership_lease_end_ms(). */
void processes_extend_lease(void);
/* A process_ask() for the device has not been answered yet. */
bool process_has_questions(const struct live_device *d);

void processes_tick(bool is_second);
/* Asks them all to end. */
void processes_close(void);
bool processes_are_gone(void);
/* Kills what is left. */
void processes_stop(void);

/* `output` is as in wire.h. */
typedef void process_answer_fn(void *arg, enum command_result result, const char *detail, struct view output);

struct process_request {
    enum request_kind kind;
    uint64_t          valid_ms; /* it expires so long from now */
    uint32_t          write_count;
    struct view       text; /* of wire_put_write(); the address or fingerprint; or the indexes of struct request */
    const struct tag *tags;
    uint32_t          tag_count;
};

/* Calls `answer` exactly once, perhaps before it returns. If the driver ends or never answers, the result of a write is
 * COMMAND_UNKNOWN. */
void process_ask(const struct live_device *d, const struct process_request *r, process_answer_fn *answer, void *arg);
