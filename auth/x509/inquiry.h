#pragma once
/*
 * inquiry.h - a question to a server about certificates. However many clients wait for the answer, it is asked once.
 * Private to auth/.
 *
 * Ownership  of itself: it goes when it has been answered. Who asked forgets it in done().
 * Threads    all under revocation_lock, but done(), which runs on a thread of HTTP without it.
 */
#include <pthread.h>

#include "auth/x509/revocation.h"
#include "broker/lib/client/http_client.h"

/* Guards what revocation.c, crl.c, ocsp_status.c and staple.c remember. Taken before the HTTP client's own. */
extern pthread_mutex_t revocation_lock;

enum inquiry_kind { INQUIRY_CRL, INQUIRY_OCSP, INQUIRY_KINDS };

enum { INQUIRY_RETRY_MS = 5000 };    /* after a failure; as EMQX */

struct inquiry;
typedef void inquiry_done_fn(void *about, const struct http_request *r);

/* INQUIRY_OCSP: `body` is sent, and copied before. NULL: too many wait, done() will not be called. */
MUST_USE struct inquiry *inquiry_send(enum inquiry_kind kind, const char *url, struct view body, uint64_t timeout_ms,
                                      inquiry_done_fn *done, void *about);
/* `who` will be told. */
MUST_USE struct revocation_wait *inquiry_wait(struct inquiry *q, const struct revocation_waiter *who);
/* Ends what is on its way; without the lock. */
void inquiry_stop(void);

/* Milliseconds until one asks for something again: each `refresh_ms`, and when it ends. */
static inline uint64_t inquiry_pause(uint64_t refresh_ms, uint64_t end_unix_ms, uint64_t now_unix_ms)
{
    if (end_unix_ms <= now_unix_ms)
        return INQUIRY_RETRY_MS;    /* it came too late, and so may the next */
    return min_u64(refresh_ms, max_u64(end_unix_ms - now_unix_ms, 1000));
}

/* Somebody who is connected may have been revoked. Thread: any. */
void revocation_changed(void);
