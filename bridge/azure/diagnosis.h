#pragma once
/*
 * diagnosis.h - `mainspring doctor`: can this machine use each Azure service that the settings name?
 *
 *      name ──► route ──► TLS ──► token ──► role ──► quota       a target's checks end at its first failure
 *      └ diagnosis_route.h ─┘     └ the checks of the connector and its actions and sources ┘
 *
 * No record is sent. In a running node, no session of an action or source is taken over.
 *
 * Threads    any that may wait, but not a worker or a running node's main thread.
 */
#include <jansson.h>

#include "conf/settings/conf.h"

struct azure_patient {
    struct conf  *conf;
    const json_t *actions, *sources; /* as bridge_parts() lists them; NULL: the node does not run */
};

/* Returns a list of findings in the form of broker/admin/doctor/doctor.h. */
MUST_USE json_t *azure_diagnose(const struct azure_patient *p);
