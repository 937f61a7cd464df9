#pragma once
/*
 * revocation_alarm.h - the alarm certificate_status_unknown: clients are refused because no usable CRL or OCSP answer covers them.
 *
 * A client counts until it passes the check, or has not tried for 25 hours.
 *
 * Threads    revocation_alarm_note: workers. revocation_alarm_review: housekeeping.
 */
#include "auth/client_info.h"

/* `tls` may be NULL. Takes no lock while no client is refused. */
void revocation_alarm_note(const struct client_tls *tls, bool is_refused);
void revocation_alarm_review(void);
