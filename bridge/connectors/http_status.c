/* http_status.c - see http_status.h. */
#include "bridge/connectors/http_status.h"

#include <stdio.h>

enum { BODY_SHOWN = 160 };

enum delivery_outcome http_status_outcome(unsigned status)
{
    static const unsigned records_fault[] = { 400, 413, 414, 415, 422, 431 };
    static const unsigned servers_fault[] = { 401, 407, 408, 425, 429, 502, 503, 504, 507, 511 };

    if (status >= 200 && status < 300)
        return DELIVERY_DONE;
    for (size_t i = 0; i < ARRAY_LEN(records_fault); i++)
        if (status == records_fault[i])
            return DELIVERY_REFUSED;
    for (size_t i = 0; i < ARRAY_LEN(servers_fault); i++)
        if (status == servers_fault[i])
            return DELIVERY_AGAIN;
    return DELIVERY_DOUBTED;
}

void http_describe_answer(const struct http_request *r, char *text, size_t size)
{
    struct view body = buffer_view(&r->answer);
    size_t      shown = min_size(body.len, BODY_SHOWN);

    while (shown > 0 && shown < body.len && ((uint8_t)body.p[shown] & 0xc0) == 0x80)    /* cut between characters */
        shown--;
    if (r->st != ST_OK)
        (void)snprintf(text, size, "%s", r->error);
    else if (r->location[0])
        (void)snprintf(text, size, "HTTP %u redirects to %s", r->code, r->location);
    else
        (void)snprintf(text, size, "HTTP %u %.*s", r->code, (int)shown, body.p);
}

enum request_result http_batch_result(struct batch *d, const struct http_request *r)
{
    enum delivery_outcome outcome = http_status_outcome(r->code);

    http_describe_answer(r, d->error, sizeof(d->error));
    d->wait_ms = max_u64(d->wait_ms, r->retry_after_ms);
    if (r->st != ST_OK)
        return REQUEST_LOST;
    if (outcome == DELIVERY_DONE)
        return REQUEST_ACCEPTED;
    if (r->code == 400 || r->code == 413 || r->code == 422)
        return REQUEST_REFUSED;
    return r->code == 403 || r->code == 500 ? REQUEST_DOUBTED : REQUEST_UNAVAILABLE;
}
