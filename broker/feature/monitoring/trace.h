#pragma once
/*
 * trace.h - what one client, topic, address or rule does, line by line, into a file.
 *
 *      POST /trace, ctl trace start ──► trace_add() ──► watching begins ──► <data>/trace/<name>.log
 *                                            start_ms ─ waiting │ running │ stopped ─ end_ms
 *
 * Traces outlive a restart, except those whose file was passed open. A file that the caller named stays when its trace is deleted.
 * Without a running one nothing is paid for (HOOK_WATCHED in broker/core/hook.h).
 *
 * Threads    any that may wait for files.
 */
#include <jansson.h>

#include "broker/feature/monitoring/trace_line.h"
#include "broker/lib/base/status.h"

enum trace_type { TRACE_CLIENTID, TRACE_TOPIC, TRACE_IP_ADDRESS, TRACE_RULEID, TRACE_TYPES };
const char *trace_type_name(enum trace_type t);    /* "clientid", "topic", "ip_address", "ruleid" */
MUST_USE bool trace_type_parse(const char *name, enum trace_type *out);
MUST_USE bool trace_name_is_valid(const char *s);

enum { TRACE_PAYLOAD_LIMIT = 1024 };    /* bytes, unless a trace has its own */

struct trace_spec {
    const char       *name;        /* a letter, then letters, digits, - and _ */
    enum trace_type   type;
    const char       *value;       /* client id, topic filter, numeric address, rule id */
    uint64_t          start_ms;    /* since 1970; 0: now */
    uint64_t          end_ms;      /* 0: ten minutes after the start; UINT64_MAX: when it is stopped */
    struct trace_form form;
    const char       *path;        /* where its lines go; NULL: <data>/trace/<name>.log */
    const int        *fd;          /* the open file at `path`; NULL: the node opens the path */
};

/* Copies all. ST_EXISTS: there is one of this name, or of this type and value; ST_INVALID: name, value or times;
 * ST_LIMIT: trace.max_traces; ST_IO: the folder cannot be made, or no descriptor is free. */
MUST_USE enum status trace_add(const struct trace_spec *s);
/* { name, type, <type>: value, start_at, end_at (ms since 1970), status, size, path, payload_encode, formatter }: all, or
 * the one of this name (an empty list: there is none). */
json_t *trace_list(const char *name);
/* It is stopped; its file stays. ST_NOT_FOUND. */
MUST_USE enum status trace_end(const char *name);
/* With its file. NULL: all. */
MUST_USE enum status trace_delete(const char *name);
/* Appends what its file has from `position` on, at most `count` bytes. */
MUST_USE enum status trace_read(const char *name, uint64_t position, size_t count, struct buffer *out);
