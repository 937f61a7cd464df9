#pragma once
/* client_assertion.h - the JWT with which an application proves that it has its certificate's key (RFC 7523). Threads: any. */
#include "broker/lib/client/http_client.h"

/* Reads the PEM files of `files` anew, so a replaced certificate needs no restart, and appends the signed JWT to `out`.
 * Returns NULL, or a constant text that says what is wrong with the files. */
MUST_USE const char *client_assertion_write(const struct http_tls *files, const char *client_id,
                                            const char *token_endpoint, struct buffer *out);
