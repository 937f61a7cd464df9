/* status.c - one table gives each status its text, HTTP status and exit code. */
#include "broker/lib/base/status.h"

static const struct {
    const char *text;
    int         http;
    int         exit_code;
} status_table[ST_COUNT] = {
#define STATUS(name, text, http, exit_code) [ST_##name] = { text, http, exit_code },
#include "broker/lib/base/status.def"
#undef STATUS
};

const char *status_text(enum status st)
{
    assert(st < ST_COUNT);
    return status_table[st].text;
}

int status_http(enum status st)
{
    assert(st < ST_COUNT);
    return status_table[st].http;
}

int status_exit_code(enum status st)
{
    assert(st < ST_COUNT);
    return status_table[st].exit_code;
}
