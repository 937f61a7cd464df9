#pragma once
/*
 * shutdown.h - whether this process is to end: starts that take long look, and threads that wait for others. Any thread.
 *
 * Until main takes the signal, which it has blocked, that is whether SIGTERM or SIGINT waits; from then on shutdown_begin() says so.
 */
#include <stdbool.h>

bool shutdown_is_asked(void);
void shutdown_begin(void);
