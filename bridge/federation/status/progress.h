#pragma once
/*
 * progress.h - tells rules up to which time a site's messages are stored (bridge/queue/site_progress.h).
 *
 * A lane is in the order in which the site received its messages, so a stored message proves its own time. A heartbeat proves
 * the time at which it was sent, once the backlog that it reports is stored. That also serves idle lanes and slow clocks.
 *
 * Threads    the session's worker.
 */
#include "bridge/federation/protocol/frame.h"

struct fed_session;
struct lanes_inbound;

/* When message `seq` is stored, so is everything that the site received before `time_ms`. All zero: there is none. */
struct fed_proof {
    uint64_t seq, time_ms;
};

struct fed_progress {
    struct fed_lane_progress {
        struct fed_proof earlier, latest;    /* of messages; during a backlog, the latest is never stored yet */
        struct fed_proof heartbeat;
        uint64_t         until_ms;
    } lanes[LANES];
    bool     has_advanced;
    uint64_t reported_ms;    /* monotonic */
    unsigned unreported;     /* messages */
};

/* Thread: main, at the start. */
void fed_progress_start(void);
/* Notes each site's progress in bridge/queue/progress_history.h. Thread: worker 0, once a second. */
void fed_progress_tick(void);

void fed_progress_note_message(struct fed_session *s, enum lane lane, uint64_t seq, const struct lane_record *r);
void fed_progress_note_heartbeat(struct fed_session *s, const struct fed_heartbeat *h);
/* With a new disk, the site has lost what it had not sent yet. If instead this broker is new to a site that has had another one, it
 * cannot know what became of the messages that went there. */
void fed_progress_note_incarnation(struct fed_session *s, const struct lanes_inbound *before);
/* A restored site has lost what it had not sent since its backup. `restored_ms` is by this broker's clock. */
void fed_progress_note_restore(struct fed_session *s, int64_t restored_ms);
void fed_progress_report_gap(struct fed_session *s, enum lane lane, const struct lane_gap *gap);
/* All that the site received before this time is stored here with its effects, or is a gap. 0: this connection has not shown any. */
uint64_t fed_progress_until_ms(const struct fed_session *s);
/* `until_ms`, or 0 if it lies in the future: then the clock has been wrong, and the time proves nothing. */
uint64_t fed_progress_unless_ahead(uint64_t until_ms);
/* Reports what has been stored since the last report, if one is due. */
void fed_progress_run(struct fed_session *s);
