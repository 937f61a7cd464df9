#pragma once
/*
 * offline.h - takes the network away from this process for good, so that `mainspring check` can run the code that opens
 * connectors and back ends without reaching any server.
 *
 * Threads    offline_begin: main, before other threads exist. offline_is_active: any.
 */
#include "broker/lib/base/base.h"

/* The HTTP client refuses all requests from now on. True: the kernel also refuses every new socket, which covers all client
 * libraries and DNS. False: the kernel cannot do that, and the caller must not open a connector. */
MUST_USE bool offline_begin(void);
bool          offline_is_active(void);
