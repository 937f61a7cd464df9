#pragma once
/*
 * integration.h - connectors, actions and sources of the configuration: which links there are.
 *
 * A change stops the links whose settings changed, and those alone. What has wrong
 * settings is listed with the reason; records for such an action wait in its queue.
 *
 * Threads    main.
 */
#include "bridge/delivery/conduit.h"

struct broker;

/* Takes the place of what was before. Sinks are in service when it returns. */
void integration_load(struct broker *b, struct conf *conf);
/* The workers run: links begin. */
void integration_start(struct broker *b);
/* ... and end, while the workers still run. What is in queues stays there. False: some thread has not ended in time, and the
 * process should not wait for it: nothing of the queues is used after the store has stopped. */
MUST_USE bool integration_stop(void);

struct integration_entry {
    enum conduit_role           role;
    const char              *type, *name;
    const struct conf_value *value;      /* in the snapshot in force */
    bool                     enable;
    struct conduit             *link;       /* NULL: disabled, or `wrong` says why */
    char                    *wrong;
};
/* Tells what is wrong with the settings of another snapshot. */
void integration_check(struct conf *conf, void (*wrong)(void *arg, const char *key, const char *why), void *arg);

/* NULL: there is none. */
const struct integration_entry *integration_find(enum conduit_role role, struct view id);
void integration_each(enum conduit_role role, void (*fn)(void *arg, const struct integration_entry *e), void *arg);
