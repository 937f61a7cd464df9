#pragma once
/*
 * ledger.h - what the clients of one run did, as the CSV file DIR/boot-N.csv. The verdict rests on these files alone.
 *
 * An offer is noted before the message is sent, and an acknowledgement after it came. All clients write to one file, so
 * what a killed simulator leaves is a consistent beginning of the run.
 *
 * Threads: any.
 */
#include <stdio.h>

#include "loadtest/plantsim/plant.h"

#define LEDGER_HEADER "event,class,topic,boot,seq,qos,unix_us,checksum,bytes\n"

enum ledger_event {
    LEDGER_OFFERED, /* its time is when the message was due, so a delayed send counts as latency */
    LEDGER_ACKED,
    LEDGER_REFUSED, /* with an MQTT 5 reason code */
    LEDGER_MISSED,  /* never offered: the device has no buffer, and the broker was away or slow */
    LEDGER_RECEIVED,
    LEDGER_EVENTS,
};

struct ledger {
    FILE    *file;
    unsigned boot;
};

extern const char *const ledger_event_names[LEDGER_EVENTS];

/* Creates the folder and the first boot-N.csv that does not exist. These three print why they fail. */
MUST_USE bool ledger_open(struct ledger *l, const char *folder);
MUST_USE bool ledger_sync(struct ledger *l);
MUST_USE bool ledger_close(struct ledger *l);

/* An event of the sender. `payload` is needed for an offer only. */
void ledger_note(struct ledger *l, enum ledger_event event, const struct stream *s, uint64_t seq, uint64_t unix_us,
                 const void *payload, size_t len);
/* Notes nothing and returns false if the message is not one of the simulator's. */
bool ledger_note_received(struct ledger *l, const char *topic, int qos, const void *payload, size_t len, uint64_t *seq);
