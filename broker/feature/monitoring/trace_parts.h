#pragma once
/*
 * trace_parts.h - between the files of the trace feature.
 *
 *   trace.c        which traces there are, and which of them run
 *   trace_watch.c  what happens, told to those it is for
 *   trace_line.c   an event as a line
 *   trace_file.c   lines on their way to the disk
 */
#include "broker/feature/monitoring/trace.h"

#define TRACE_IS(type) (1u << (type))

/* Whom an event concerns; what is not known is empty. */
struct trace_subject {
    unsigned    types;        /* TRACE_IS() of the traces that are told */
    struct view client_id;
    struct view peer;         /* "10.0.0.7:4711" */
    struct view topic;
    struct view rule;
};

/* Does a running trace want it? Worth asking before the event is put into words. */
MUST_USE bool trace_wants(const struct trace_subject *s);
void          trace_tell(const struct trace_subject *s, const struct trace_event *e);

/* The types of the traces that run, or TRACE_IS() bits of none: watching begins and ends with them. */
void trace_watch(unsigned types);
/* Adds the hooks; once, at start. */
void trace_watch_init(void);
