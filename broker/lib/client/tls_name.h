#pragma once
/* tls_name.h - ssl.server_name_indication: the name that is sent to a server and expected in its certificate. Threads: any. */
#include <openssl/ssl.h>

#include "broker/lib/client/http_client.h"

/* Whether the setting replaces the host that is dialled: with a name, or with "disable". */
bool tls_name_is_set(const struct http_tls *tls);
/* "disable": no name is sent, and only the certificate's chain is verified. */
bool tls_name_is_disabled(const struct http_tls *tls);
/* Makes the connections of `ctx` follow the setting, whatever name their owner sets. `tls` must outlive their handshakes. */
MUST_USE bool tls_name_apply(SSL_CTX *ctx, const struct http_tls *tls);
