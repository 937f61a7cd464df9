#pragma once
/*
 * action.h - what a rule does with a result.
 *
 * An action is a row in action.c: it reads its arguments once, when the
 * configuration is read, and runs for each result on the worker that publishes.
 * It does not wait there.
 *
 * Ownership  action_new() and action_ref() return a reference, and action_free() gives one back.
 * Threads    an action is immutable: any worker may run it.
 */
#include "bridge/queue/sink.h"
#include "bridge/sql/sql.h"

struct conf_value;
struct worker;

struct action;

enum action_outcome {
    ACTION_DONE,
    ACTION_FAILED,            /* the evaluation's error says why */
    ACTION_NO_ROOM,           /* failed because its queue is full, which has an alarm of its own */
    ACTION_OUT_OF_SERVICE,    /* what it needs is not there */
    ACTION_DISCARDED,         /* it is disabled, or nobody has made it */
    ACTION_UNCOUNTED,         /* it has ignored the result, or counts it when the answer comes */
};

struct rule_event;

struct action_call {
    struct worker      *worker;
    struct eval        *eval;         /* what was selected lies there */
    const struct value *selected;
    struct shared_members *shared;    /* of `selected`, with the other results of a FOREACH; or NULL */
    const char         *rule_id;
    const struct sql   *sql;          /* of the rule; NULL if `event` is */
    struct view         key;          /* whose order counts: the publisher, else the topic */
    struct rule_event  *event;        /* what the rule saw; NULL in a trial */
    bool                recursive;    /* the rule made the message itself that it sees */
};

/* From an item of `actions`. Never NULL: one that cannot work is out of service, and `error` says why; else it is "". */
struct action *action_new(const struct conf_value *args, char *error, size_t error_size);
struct action *action_ref(struct action *a);
void           action_free(struct action *a);

/* "TYPE:NAME", or the name of its function; empty if that is unknown. */
const char *action_name(const struct action *a);

bool action_has_queue(const struct action *a);
/* The expiry of its commands. False: it is of another kind (action_command.h). */
bool action_commands(const struct action *a, uint64_t *expiry_ms);
/* The event whose result an action publishes now; or NULL. Thread: a worker. */
const struct rule_event *action_publishing_event(void);

/* What it would do with a result. An action that passes nothing on, such as the console, takes nothing. */
enum sink_room action_room(const struct action *a);
/* A publisher is refused; the action counts that if it is full. */
void action_count_refusal(const struct action *a);

/* The size of the message that it would publish for the result; 0 if it publishes none. */
size_t action_published_bytes(const struct action *a, const struct action_call *call);

enum action_outcome action_run(const struct action *a, const struct action_call *call);
