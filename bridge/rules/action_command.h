#pragma once
/*
 * action_command.h - { function = command, device, writes, expiry }: sends a command to a device, as the writer "rule:ID".
 *
 * The action has no queue, and is never retried. Its result is counted when the answer comes.
 *
 * Threads    the worker that runs the rule.
 */
#include "bridge/devices/service/triggers.h"

struct rule_event;
struct rule_pass;

/* What the action knows of the event that a result comes from. */
struct command_cause {
    struct trigger trigger;
    char           id[33]; /* of the first message; a republished message adds to `path` */
    uint64_t       path;
};

/* For a rule that commands, while the event's message is being routed. */
struct command_cause command_cause_of(const struct rule_event *event);
/* The results of a rule with state mix their inputs, so one that commands takes only the fresh readings of this broker's devices.
 * False: the event is left out, and counted as a failure unless it is a repeat. */
MUST_USE bool command_rule_takes_input(const struct rule_pass *p);
