#pragma once
/*
 * digests.h - what is in force on this node, in a form that nodes can compare.
 *
 *   { "rollout": the release, and the pod's revision on Kubernetes,
 *     "parts": { "authorization": { "digest" }, "authorization.sources.1.path": { "digest", "file" }, ... },
 *     "limits": see agreement.h, "runtime": see partial_change.h }
 *
 * A part is a top-level section, an enabled listener, its state, or the lines of a file that a setting names. Left out is what is a
 * node's own: names, addresses, paths, its certificate and key, and the tuning of its log and disk.
 *
 * Threads    start, poll, stop, expect_listener, add_file_changes: main. The rest: any.
 */
#include <jansson.h>

#include "broker/lib/base/view.h"

struct broker;
struct conf;

/* Reads the named files, now and at each reload. */
void digests_start(struct broker *b);
/* Once a second: follows the listeners' states, and the files that the node reads again without a reload. */
void digests_poll(const struct broker *b);
void digests_stop(void);

/* The caller owns the result. */
json_t *digests_own(struct broker *b);
/* Appends { key, from, to } for each file that keeps its path and has other content. Either `after` has just replaced `before`,
 * or `before` is in force and `after` is a candidate; NULL is a reload of the same settings. */
void digests_add_file_changes(const struct conf *before, const struct conf *after, json_t *changes);
/* False while the change to this snapshot is still being put in force, and after the next one. */
bool digests_describe(const struct conf *conf);
/* Grows with each change of the settings. */
unsigned digests_version(void);
/* Continues a digest, which begins as 0. The result is the same on every node and architecture. */
uint64_t digest_with(uint64_t digest, struct view text);
/* Line endings, a byte order mark and blank lines make no difference. 0: it is missing, empty or no text. */
uint64_t digest_of_file(const char *path);
/* All nodes are about to stop or start the listener. From such a stop until it runs here again, "stopped" is its part. */
void digests_expect_listener(const char *id, bool is_stop);
