#pragma once
/*
 * repair.h - a replay (replay.h) of one site's messages, or the direct publishers', through all rules of one action, and into that action alone.
 *
 *   wait for the site ─► survey the stream ─► MARKER_REPAIR_BEGIN ─► one pass for each rule ─► MARKER_REPAIR_END
 *
 * The action's queue closes the gaps when its target has accepted every record between the two markers (source_progress.h).
 * A repair's row also has `site`, `site_id`, `actions`, `rules`, `feed` and, once it has begun, `reach_ms`.
 *
 * Threads    worker 0.
 */
#include <jansson.h>

#include "bridge/queue/markers.h"

struct message;
struct survey;

static inline bool replay_is_repair(const json_t *row)
{
    return json_object_get(row, "site") != NULL;
}

/* Which messages a repair or another replay takes. All zero: every one. */
struct repair_scope {
    struct record_source source;
    uint64_t             from_ms, until_ms;
};
struct repair_scope repair_scope_of(const json_t *row);
bool                repair_scope_has(const struct repair_scope *scope, const struct message *m);

/* Whether all of the site's messages that arrived in its span are in the stream, or will come again. */
bool repair_can_begin(const json_t *row);
/* NULL, or why it cannot go on. */
const char *repair_failure(const json_t *row);
/* These two change the row, which may be saved when the worker's hold has ended. */
void repair_begin(struct worker *w, json_t *row, const struct survey *s);
void repair_end(struct worker *w, json_t *row);
/* Sets `rule`. False: that was the last. */
bool repair_take_next_rule(json_t *row);
