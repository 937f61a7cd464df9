#pragma once
/*
 * sent_reports.h - the reports that were sent since the primary host's last sign of life. QoS 0 does not tell which of them a host
 * has got before it died, so they all go into the queue again, and become history.
 *
 * They are kept in memory, and the oldest give way beyond 10 MB or a sixteenth of the memory limit.
 *
 * Ownership  all zero is empty; sent_reports_fini() makes it that again.
 * Threads    the sender's.
 */
#include "broker/lib/base/buffer.h"

struct sent_reports {
    struct buffer _reports; /* { sent8 len4 report }, oldest first; the time is monotonic, in ms */
};

void sent_reports_fini(struct sent_reports *s);
void sent_reports_add(struct sent_reports *s, struct view report, uint64_t now_ms);
void sent_reports_forget_before(struct sent_reports *s, uint64_t sent_ms);
/* Moves all to the end of the edge node's queue. It waits for the devices' worker. */
void sent_reports_requeue(struct sent_reports *s);
