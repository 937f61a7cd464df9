#pragma once
/*
 * port_holder.h - who listens on a TCP port, from /proc: for the line an operator reads
 * when a listener cannot bind. Best effort; another user's processes stay nameless.
 *
 * Threads    any; slow (it looks at every process), for failures only.
 */
#include "broker/lib/base/base.h"

/* "mosquitto (pid 812)", "another user's process", or "" when nobody is found. */
void port_holder_describe(uint16_t port, char *out, size_t size);
