#pragma once
/* error_code.h - the `code` field of the REST API's error answers. Threads: any. */
#include "broker/lib/base/status.h"

/* A static string, such as "NOT_FOUND". */
const char *error_code_of_status(enum status st);
