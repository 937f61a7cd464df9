#pragma once
/*
 * emqx_import.h - imports an archive of `emqx ctl data export` (EMQX 5 and 6).
 *
 *   archive ──► plan: settings tried, rows converted, messages checked ──► rows ──► settings ──► retained messages
 *               (a dry run ends here; nothing has changed)                 a failure undoes the earlier steps
 *
 * Rows are written before settings, so that an authenticator never runs without its users, deny rules and bans. An import can
 * be repeated, which also completes one that a crash interrupted.
 *
 * Threads    a handler; imports run one after another.
 */
#include <jansson.h>

#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"

struct admin;

/* ST_OK: *report is the caller's: { dry_run, version, counts: { kind: { added, changed, unchanged } }, settings: { key: value },
 * left_out and changed: { reason: { count, examples } } }. Otherwise `why` has the reason, and says whether anything remains. */
MUST_USE enum status emqx_import(struct admin *a, const char *path, bool dry_run, json_t **report, struct buffer *why);

/* The report for people. */
void emqx_import_print(const json_t *report, struct buffer *out);
