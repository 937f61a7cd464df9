#pragma once
/*
 * together.h - the answers of all nodes made one: rows behind one another, numbers added.
 *
 * Each function gets this node's own part, takes it over, and asks the others (elsewhere.h).
 *
 * Threads    handlers.
 */
#include "broker/admin/routing/route.h"

/* Answers with a page of all nodes' rows, the highest of field `order` first; NULL: as they come. */
void together_reply_page(struct call *c, json_t *rows, const char *order);
/* The same as a list. */
json_t *together_rows(struct call *c, json_t *rows);
/* Answers with { data, left_off?, missing_nodes? } of all nodes. Each row gets the name of its `node`. */
void together_reply_by_node(struct call *c, json_t *own);

/* An answer is written that shows what is on each node: `node_status` and `node_metrics` get the others' rows, `metrics` and
 * `status` tell of all. */
void together_parts(struct call *c);
/* Adds each number of `figures` to the one of its name in `to`. Either may be NULL. */
void together_add_figures(json_t *to, const json_t *figures);

/* One object: numbers are added, but for what every node counts alike (together.c: shares). */
json_t *together_numbers(struct call *c, json_t *own);
/* Samples { time_stamp, ... }, oldest first: those of the others go into the first of ours that is not older (monitor.h). */
json_t *together_samples(struct call *c, json_t *own);

/* Text for Prometheus is written: if `mode` speaks of all nodes, so does it then. figures_together.c */
void together_figures(struct call *c);
/* How much of a number every node counts alike: `field` as GET /stats or /monitor has it. */
double together_alike(const json_t *numbers, const char *field);
