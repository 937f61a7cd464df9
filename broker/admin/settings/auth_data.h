#pragma once
/*
 * auth_data.h - what a change of the settings does to stored users and access rules.
 *
 * When a run-time change removes a built-in authenticator or source, nothing consults its rows any more. They stay for
 * durable.deletion_grace_period, so that restoring the settings restores them. A row of TABLES_FEATURES records the removal:
 *
 *   "removed_auth" NUL owner  ->  store_clock_ms(), 8 bytes, little-endian          (owners: auth/authn/stored_data.h)
 *
 * Earlier releases keep and ignore that record, so it needs no feature level. Rows without one stay: after an edit of a file, and
 * after an import without settings.
 *
 * Threads    auth_data_due: the admin thread. The rest: main.
 */
#include "conf/settings/cluster_file.h"

struct broker;
struct job;

/* Reports each change of a SCRAM algorithm that would lock stored users out. */
void auth_data_check(const struct broker *b, const struct conf *candidate, conf_error_fn *error, void *arg);
/* For the node that has changed `before` into b->conf. An explicit deletion has no grace period. An error is one of the tables. */
MUST_USE enum status auth_data_follow_change(struct broker *b, const struct conf *before, bool is_deletion);
/* The periodic job that deletes rows whose grace period has ended; NULL: it is not due. */
struct job *auth_data_due(struct broker *b);
