#pragma once
/*
 * writers.h - commands from the writers that use no MQTT: rules, API keys, dashboard users and ctl.
 *
 * Such a command joins the others in intake.h, so it has the same checks, audit record and answer on TOPIC/cmd_resp. Its writer
 * gets the answer too, with the member "reason" after a failure. In a cluster, inbox.h brings that back from the owner.
 */
#include <jansson.h>

#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct writer_command {
    const char *device;
    const char *writer;    /* in a form of writer_name.h */
    const char *peer_host; /* or nullptr */
    const char
        *publisher; /* of a rule's message: `writers` must name it too, and "" is never named; nullptr: a device */
    struct view json;
};

/* Borrows the answer. Thread: the service's worker, or main when that has ended. */
typedef void writers_answer_fn(void *arg, json_t *answer);

/* answered() follows exactly once. The worker's open hold waits until the command is on disk. False: no node has such a device,
 * and nothing follows. Thread: any. */
MUST_USE bool writers_submit(const struct writer_command *command, writers_answer_fn *answered, void *arg);
/* Sets who gets the answer to a rule's command if the broker that ran the rule has ended. `arg` is the rule's ID, which the
 * function frees. Thread: any. */
void writers_set_rule_fallback(writers_answer_fn *answered);
/* Gives it such an answer. Thread: the service's worker. */
void writers_answer_rule(const char *rule_id, json_t *answer);
/* Like writers_submit(), and waits for the caller's *answer, which is `unknown` after half a minute. Thread: any that may wait. */
MUST_USE bool writers_submit_and_wait(const struct writer_command *command, json_t **answer);
