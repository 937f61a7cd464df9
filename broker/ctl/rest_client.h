#pragma once
/* rest_client.h - a request to the REST API of a running node over its local socket, which needs no login. Threads: any. */
#include "broker/lib/base/buffer.h"

/* `path` is below /api/v5. Appends the answer's body, and returns its HTTP status. 0: there is no answer; see errno. */
unsigned ctl_rest_request(const char *data_dir, const char *method, const char *path, struct view body,
                          struct buffer *answer);
