#pragma once
/*
 * status.h - how one of our own calls ended; never what a peer is told
 * (that is enum mqtt_reason, converted once in broker/reason.c).
 */
#include "broker/lib/base/base.h"

enum [[nodiscard]] status {
#define STATUS(name, text, http, exit_code) ST_##name,
#include "broker/lib/base/status.def"
#undef STATUS
    ST_COUNT
};

const char *status_text(enum status st);
int         status_http(enum status st);
int         status_exit_code(enum status st);
