#pragma once
/* http_status.h - whose fault an HTTP answer is, for all connectors that speak HTTP. Threads: any. */
#include "bridge/delivery/bisect.h"
#include "broker/lib/client/http_client.h"

/* The status of a request for one record. */
enum delivery_outcome http_status_outcome(unsigned status);
/* The answer of an endpoint that takes batches and whose URL does not depend on records. Sets d->error and d->wait_ms. */
enum request_result http_batch_result(struct batch *d, const struct http_request *r);
/* "HTTP 404" and the body, of which a long one loses its middle, or where a redirect leads. */
void http_describe_answer(const struct http_request *r, char *text, size_t size);
