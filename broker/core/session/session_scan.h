#pragma once
/*
 * session_scan.h - walks a session table in the background. `sessions.visited` shows what requests cost, so it does not count this.
 *
 * Threads    the table's worker.
 */
#include "broker/core/session/session_table.h"

/* Otherwise the same as session_table_next(). */
struct session *session_table_scan(const struct session_table *t, uint32_t *place);
