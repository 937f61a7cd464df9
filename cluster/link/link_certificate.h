#pragma once
/*
 * link_certificate.h - whether certificate files that nobody named for the links were meant for them.
 *
 * EMQX keeps the certificates of its MQTT listeners under the same default names.
 *
 * Threads    any.
 */
#include "broker/lib/base/view.h"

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
