#pragma once
/*
 * publisher.h - turns reports into the births, data and deaths of one Sparkplug session. It keeps each tag's current value,
 * so a rebirth asks no device.
 *
 * A device is born again when it has a new tag, type or unit. History needs a birth too, so a device that is offline gets one
 * with stale values, and dies again at publisher_review().
 *
 * Ownership  all zero is an empty publisher; publisher_fini() makes it that again.
 * Threads    its owner. It does no I/O.
 */
#include "bridge/edge_node/report.h"
#include "broker/lib/base/table.h"

struct publisher {
    const struct conf    *conf;
    uint64_t              generation; /* of the reports that are not history */
    uint8_t               bd_seq;
    bool (*is_owned)(const char *device, uint64_t epoch); /* that ownership still lasts */
    struct buffer         out;        /* { topic2 payload4 } to be published, in this order */
    char                  error[200]; /* not "": a payload could not be encoded, and `out` lacks it */
    uint8_t               _seq;
    struct table          _by_name;
    struct edge_device  **_devices;
    size_t                _count;
};

void publisher_fini(struct publisher *p);
/* Takes a report with current values, before the births. */
void publisher_learn(struct publisher *p, const struct report *r);
/* NBIRTH, and a DBIRTH for each device that is online. */
void publisher_send_births(struct publisher *p);
void publisher_send_report(struct publisher *p, const struct report *r);
/* DDEATH for the devices that are offline, or have lost their owner. For the others, the current values that history has followed. */
void publisher_review(struct publisher *p);
/* Appends the payload of an NDEATH. */
void publisher_put_death(uint8_t bd_seq, struct buffer *out);
