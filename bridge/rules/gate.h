#pragma once
/*
 * gate.h - what messages have to pass, and what is made of them, before anybody gets them.
 *
 *   publish ──► schema_validation ──► message_transformation ──► message exists: rules, retainer, subscribers
 *                  validation.c           transformation.c
 *
 * Both stand behind topic filters and are asked in the order of the configuration. A message that fails is dropped, its
 * publisher told (0x83) and, where that is wanted, disconnected. What the broker makes itself ($SYS) passes unseen. One for
 * $delayed is looked at before it waits, by its real topic.
 *
 * Counters belong to a name and outlive a reload.
 *
 * Threads    gates_load, gates_unload: main. The rest: a worker, unless it says otherwise.
 */
#include "bridge/rules/rule_counters.h"
#include "broker/lib/base/view.h"

struct conf;
struct publish_request;
struct worker;

enum gate_kind { GATE_VALIDATION, GATE_TRANSFORMATION, GATE_KINDS };

/* Takes the place of those before. One that cannot be read is logged, and refuses every message that it is for. */
void gates_load(const struct conf *conf);
void gates_unload(void);

/* False: r->refused says what the publisher is told. Costs one look where there are none. */
bool gates_pass(struct worker *w, struct publish_request *r);
/* Once a second, on worker 0: rates. */
void gates_sample(void);
void gates_worker_stopped(void);

/* Thread: any but a worker. */
void gates_each(enum gate_kind kind, void (*fn)(void *arg, const char *name, struct rule_counters *c), void *arg);
