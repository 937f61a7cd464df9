#pragma once
/*
 * regex.h - regular expressions (Perl syntax), compiled once, with bounded effort.
 *
 * A pattern comes from configuration, a subject from a peer: whatever the two
 * make together, matching ends after REGEX_EFFORT steps with REGEX_TOO_HARD.
 * Matching is on bytes. PCRE2 stays behind this door.
 *
 * Ownership  regex_compile() returns it, regex_free() ends it. Groups are views
 *            into the subject.
 * Threads    a compiled expression may be used by any number of threads at once.
 */
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

#define REGEX_GROUPS_MAX  10         /* the whole match and nine groups; what is beyond is not reported */
#define REGEX_EFFORT      100000u    /* steps of backtracking for one match */
#define REGEX_REPLACE_MAX MIB        /* bytes regex_replace_all() writes at most */

struct regex;

enum regex_result { REGEX_MATCH, REGEX_NO_MATCH, REGEX_TOO_HARD };

struct regex_groups {
    unsigned    count;                      /* how many of group[] are written, at least 1 */
    struct view group[REGEX_GROUPS_MAX];    /* [0] is the whole match; .p is NULL where a group took no part */
};

/* ST_INVALID: `error` says what is wrong and where, in words for the user. */
MUST_USE enum status regex_compile(struct view pattern, char *error, size_t error_size, struct regex **out);
void regex_free(struct regex *r);

/* Searches the subject from byte `from` on. *groups is written only for REGEX_MATCH and may be NULL. */
MUST_USE enum regex_result regex_search(const struct regex *r, struct view subject, size_t from,
                                        struct regex_groups *groups);

/* Appends the subject with every match replaced. In `by`, \1 ... \9 and & are the groups and the
 * whole match, \\ and \& the characters. REGEX_MATCH: something was replaced; REGEX_NO_MATCH: what
 * was appended is the subject; REGEX_TOO_HARD (or more than REGEX_REPLACE_MAX): nothing was appended. */
MUST_USE enum regex_result regex_replace_all(const struct regex *r, struct view subject, struct view by,
                                             struct buffer *out);
