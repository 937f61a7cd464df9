#pragma once
/* node_path.h - checks a path that the operator names and the node opens, as another user or in a sandbox. Threads: any. */
#include "broker/lib/base/buffer.h"

/* In each refusal of a path; broker/ctl/transfer.c looks for it. */
#define CTL_PATH_ADVICE "Use a path in its data folder"

/* Whether the node may read `path`, or create it. A missing folder is left to the caller. False: the cause is appended to `why`. */
MUST_USE bool node_path_is_usable(const char *path, bool to_create, struct buffer *why);
/* The same for a file that the node appends to. */
MUST_USE bool node_path_can_append(const char *path, struct buffer *why);
