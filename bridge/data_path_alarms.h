#pragma once
/*
 * data_path_alarms.h - alarms for a data path that does not deliver. docs/reference/alarms.md lists them.
 *
 * The alarm for a server that cannot be reached is raised by its own thread: conduit.h.
 */
struct conf;

/* Raises and clears the alarms about settings: a missing action, and a rule, connector, action or source that cannot start.
 * NULL clears all of them. Thread: main, after integration_load() and rules_load(). */
void data_path_alarms_load(const struct conf *conf);
/* Raises and clears the alarms about queues. Thread: worker 0, once a second. */
void data_path_alarms_sample(void);
