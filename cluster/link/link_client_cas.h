#pragma once
/*
 * link_client_cas.h - the CAs that sign clients' certificates. What they sign admits no node.
 *
 * The settings are checked for a shared CA too, but files do not show whether a CA is several levels below another. A peer's
 * chain does.
 *
 * Threads    any.
 */
#include <openssl/x509.h>

#include "broker/lib/base/status.h"

/* Takes `cas`, and frees those from before. nullptr: none. */
void link_client_cas_set(STACK_OF(X509) *cas);

/* Whether a certificate of the chain has the key of one of them. */
MUST_USE bool link_client_cas_are_in(const STACK_OF(X509) *chain);
