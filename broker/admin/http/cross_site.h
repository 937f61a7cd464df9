#pragma once
/*
 * cross_site.h - requests that a browser sends for the page of somebody else.
 *
 * A browser that was shown the Basic prompt sends the key it remembers with them. Other clients say nothing of a site.
 *
 * Threads    any.
 */
#include "broker/admin/http/http.h"

/* By Sec-Fetch-Site, else by Origin; false where there is neither. */
MUST_USE bool request_is_cross_site(const struct http_head *h);
/* A browser has asked beforehand (OPTIONS) whether that page may send it. */
MUST_USE bool request_was_asked_for(const struct http_head *h);
