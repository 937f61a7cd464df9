#pragma once
/* upload.h - files that browsers and `curl -F` send. Threads: any. */
#include "broker/admin/http/http.h"

/* The first part of multipart/form-data that is a file; both point into the body. */
MUST_USE bool upload_find(const struct http_request *q, struct view *name, struct view *content);
