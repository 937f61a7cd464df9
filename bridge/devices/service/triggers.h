#pragma once
/*
 * triggers.h - what a rule must know about a message before it commands a device: who published it, its age, whether it
 * only repeats a value, and which rules have written that value.
 *
 * A new owner has no earlier reading to compare its first with. So the last value of a topic is stored if a rule has acted on it,
 * and deleted with the first value that no rule acts on. The row precedes the command in the log, so a crash repeats no write.
 *
 *   key      "device_trigger" NUL topic          in the table FEATURES
 *   value    layout:1 (1) | digest:8             little-endian
 *
 * Threads    the service's worker, unless a function says otherwise.
 */
#include <jansson.h>

#include "broker/lib/base/view.h"

struct device_message;
struct intake;
struct live_device;
struct message;
struct publish_request;

/* A chain names rules by 16 hexadecimal digits and a space each. */
constexpr size_t TRIGGER_CHAIN_SIZE = 8 * 17 + 1;

/* Such a message is refused before it becomes a command, whose answer could trigger the rule again. */
#define TRIGGER_HAS_NO_PUBLISHER                                                                                  \
    "only a device's reading or the message of a client or link can command; not an answer, event, source, REST " \
    "publish or delayed message"

struct trigger {
    const char *refusal;   /* why it cannot command; static. Or nullptr */
    bool        is_repeat;
    bool        is_from_device;
    char        publisher[256]; /* otherwise; "" if that is not proved */
    uint64_t    time_ms;        /* since 1970 */
    char        chain[TRIGGER_CHAIN_SIZE]; /* the rules whose writes have led to it */
};

/* For the message that rules see now. `r` may be nullptr. Thread: the worker that routes it. */
struct trigger triggers_describe(const struct publish_request *r, const struct message *m);
/* A rule acts on that message. Thread: likewise. */
void triggers_note_action(void);

/* Around the publication of a device's reading, record, state or alarm. */
void triggers_begin_message(const struct device_message *m);
void triggers_end_message(void);
/* The following readings come from this MQTT message of a gateway, until nullptr is set. */
void triggers_set_gateway_message(const struct intake *in);
/* A rule's command is sent to the device. Its member "chain" goes to the readings of the values that it writes. */
void triggers_note_writes(struct live_device *d, const json_t *command);
/* This node begins to read a device. */
void triggers_load(void);
void triggers_stop(void);
