#pragma once
/*
 * start_faults.h - refuses a change that the running node would survive, and its next start would not.
 *
 * These are the steps of a start that a change does not run: opening the store with its key, reading banned.bootstrap_file, and
 * binding the addresses of the dashboard and the APIs. A fault that the running settings have already is not reported.
 *
 * Threads    main.
 */
#include <jansson.h>

#include "conf/settings/cluster_file.h"

struct start_trial {
    const struct conf *running, *candidate;
    const json_t      *changed;    /* a result of changed_keys() */
    struct buffer     *held_ports; /* gets a descriptor (int) that holds each new address; NULL: they are only probed */
    conf_error_fn     *error;
    void              *arg;
};

void start_faults_find_new(const struct start_trial *t);
