/* cross_site.c - see cross_site.h. */
#include "broker/admin/http/cross_site.h"

#include <strings.h>

static bool same_text(struct view a, struct view b)
{
    return a.len == b.len && strncasecmp(a.p, b.p, a.len) == 0;
}

bool request_is_cross_site(const struct http_head *h)
{
    struct view site = http_header_get(h, "sec-fetch-site");    /* behind a proxy, too, the browser's word is right */
    struct view origin = http_header_get(h, "origin");
    size_t      colon;

    if (site.p)
        return !same_text(site, VIEW("same-origin")) && !same_text(site, VIEW("none"));
    if (!origin.p)
        return false;
    colon = view_find(origin, ':');
    return colon + 3 > origin.len || !same_text(view_skip(origin, colon + 3), http_header_get(h, "host"));
}

bool request_was_asked_for(const struct http_head *h)
{
    return h->method != HTTP_POST || view_starts_with(http_header_get(h, "content-type"), VIEW("application/json"));
}
