#pragma once
/*
 * bus_parts.h - what bus.c and unit.c share.
 *
 *   NEW ─► ONLINE ─ a read gets no answer ─► SUSPECT ─ another tag gets none ─► OFFLINE ─ some tag is answered ─► ONLINE
 *             ▲                                 │
 *             └─ another tag is answered, so only that read is to blame
 */
#include "bridge/devices/driver.h"
#include "bridge/devices/modbus/rtu_sync.h"

enum unit_state { UNIT_NEW, UNIT_ONLINE, UNIT_SUSPECT, UNIT_OFFLINE };
enum job_kind { JOB_POLL, JOB_PROBE, JOB_REQUEST, JOB_MARKER };

struct unit {
    struct node                   link; /* of its bus */
    struct bus                   *bus;
    struct device                *device;
    const struct device_settings *settings;
    struct plan                   plan;
    struct rtu_sync              *sync; /* the bus's for its unit ID; NULL without RTU framing */
    enum unit_state               state;
    uint64_t                      quiet_until_ms; /* RTU: a late answer could collide with the next request */
    uint64_t                      merge_ms;       /* when the plan is merged again; 0: nothing is split */
    uint64_t                      last_answered;  /* the highest `number` of its jobs that were answered */
    unsigned                      job_count;      /* under way */

    /* Probes read one tag, and only show whether the unit answers. */
    uint32_t      witness; /* a tag of the plan that has been answered; UINT32_MAX: none */
    uint32_t      probe_count;
    uint64_t      tried_ms, pause_ms, probe_ms; /* the last attempt, and the next */
    bool          is_probing;
    struct block *suspect;
    bool          suspect_was_queued; /* behind a request that got no answer either */

    struct request *request; /* the one being served */
    struct plan     unread;  /* of a REQUEST_READ: the blocks that are left. Its `tags` are null otherwise */
    uint32_t        batch_size; /* of a REQUEST_WRITE: the writes in the job that was sent last */
    bool            request_is_sent;
    bool            has_served; /* its last job was for a request */

    uint64_t cycle, cycle_began_ms; /* the second is 0 while no reading waits for the commit */
};

struct job {
    struct node       link; /* of its bus, oldest first */
    struct unit      *unit; /* NULL: it has been removed */
    enum job_kind     kind;
    struct block     *block;  /* JOB_POLL, and JOB_REQUEST for a read */
    uint32_t          probed; /* JOB_PROBE */
    uint64_t          number; /* on the bus; its low bits are the transaction identifier */
    uint8_t           unit_id;
    uint64_t          due_ms, sent_ms, deadline_ms;
    uint64_t          resend_ms; /* its answer was damaged, so it is sent again then; 0: it is not */
    unsigned          resend_count;
    bool              is_doubtful; /* it is unlikely to be answered */
    bool              was_queued;  /* sent while another had no answer */
    bool              is_passed;   /* a later one was answered, so it does not hold up the line */
    bool              has_echoed;  /* a serial line has received the request itself */
    struct modbus_pdu pdu;
};

/* The unit's jobs that are under way go on without it, and their answers are ignored. */
void bus_forget_jobs(struct unit *u);

void unit_init(struct unit *u, struct device *d, uint64_t now_ms);
void unit_fini(struct unit *u);

/* The job that is due first; only a marker has its PDU yet. False: there is none. */
MUST_USE bool unit_next_job(struct unit *u, uint64_t now_ms, bool may_poll, uint64_t doubtful_from_ms, struct job *out);
/* It is about to be sent. False: there is nothing to send after all. */
MUST_USE bool unit_begin_job(struct unit *u, struct job *j, uint64_t now_ms);

/* Each job that was begun ends with one of these three. The first returns true if the gateway seems to lose queued requests. */
bool unit_take_answer(struct unit *u, const struct job *j, unsigned exception, struct view data, uint64_t now_ms);
void unit_miss_answer(struct unit *u, const struct job *j, const char *why, uint64_t now_ms);
/* The other end has closed a connection that worked. */
void unit_repeat_job(struct unit *u, const struct job *j, const char *why);

void unit_go_offline(struct unit *u, const char *why, uint64_t now_ms);
/* Commits the cycle unless more belongs to it. `awaits_poll`: one of its polls holds up the line. */
void unit_end_cycle(struct unit *u, bool awaits_poll);
