#pragma once
/*
 * influx_line.h - an action's write_syntax, and the line protocol that it makes of a record.
 *
 *      machine,site=${site} temp=${payload.t},count=${n}i,note="${note}" ${timestamp}
 *      measurement, tags    fields                                       time
 *
 * Each line of the syntax gives one point. Names and values may have placeholders. A tag or field without a value is left
 * out. A record with a value that line protocol cannot carry unchanged is refused.
 *
 * Ownership  influx_syntax_new() returns it, influx_syntax_free() frees it.
 * Threads    immutable: any.
 */
#include "bridge/delivery/connector.h"

struct influx_syntax;

/* precision: auto, ns, us, ms or s. NULL: `why` says what is wrong. */
struct influx_syntax *influx_syntax_new(const char *text, const char *precision, struct buffer *why);
void                  influx_syntax_free(struct influx_syntax *s);    /* NULL does nothing */
/* Appends all lines of the record, or none and refuses the record. */
void influx_put_lines(const struct influx_syntax *s, struct batch *d, struct delivery_item *item, struct buffer *out);
