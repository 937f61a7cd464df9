#pragma once
/*
 * link_certificate.h - what certificate files say about a node: whom they name, and whom they trust.
 *
 * Threads    any.
 */
#include "broker/lib/base/buffer.h"

enum link_certificate_fit {
    LINK_CERTIFICATE_FITS,        /* also if the files cannot be read: starting the links reports that */
    LINK_CERTIFICATE_SAMPLE,      /* the CA is EMQX's sample, and the keys of its certificates are public */
    LINK_CERTIFICATE_ONE_PURPOSE, /* it does not allow both server and client authentication */
    LINK_CERTIFICATE_OTHER_NAME,
};

/* `names`: host names and addresses, each ended by a NUL. One must be in the certificate, or have a name below it there.
 * Validity dates play no part, so the answer does not change with time. */
MUST_USE enum link_certificate_fit link_certificate_fit(const char *cacertfile, const char *certfile,
                                                        struct view names);
/* LINK_CERTIFICATE_OTHER_NAME for files that the links use, whose chain may have any order. */
MUST_USE bool link_certificate_names_other_node(const char *cacertfile, const char *certfile, struct view names);
/* Whether links that trust `cacertfile` accept what a CA of `other` signs: it is one of theirs, or issued by one. Both are paths
 * or PEM text. False if either cannot be read. */
MUST_USE bool link_certificate_trusts_ca(const char *cacertfile, const char *other);
/* Appends the DNS names of a PEM or DER certificate, with commas between them. */
void link_certificate_dns_names(const char *certfile, struct buffer *out);
