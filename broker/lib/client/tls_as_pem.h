#pragma once
/*
 * tls_as_pem.h - gives client libraries, which read only PEM files, what the broker's own loader has accepted.
 *
 * A usable PEM file keeps its path. Another form, or the pair from before a refused renewal (key_ring.h), becomes a file in
 * memory. A file that has never been usable also keeps its path, so that the library reports it.
 *
 * Threads    any. Unchanged files cost one stat() each.
 */
#include "broker/lib/client/http_client.h"

/* Returns `tls` with the paths for one connection. A replaced path stays valid as long as the process runs. */
struct http_tls tls_as_pem(const struct http_tls *tls);
