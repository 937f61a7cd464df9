#pragma once
/* api.h - the functions of routes.def, one file per subject, and what they share. Threads: handlers. */
#include "broker/admin/admin.h"
#include "broker/admin/routing/route.h"
#include "broker/lib/base/pace.h"

struct admin;

#define ROUTE(method, path, access, query, body, result, status, answer, tag, text) route_fn answer;
#define LATER(path, feature)
#include "broker/admin/routing/routes.def"
#undef ROUTE
#undef LATER

/* Answers one command of `mainspring ctl`, such as ["clients", "list"]. */
void admin_command(struct admin *a, const json_t *words, struct http_response *r);
/* On main's thread: the files of the configuration again. */
enum status admin_reload(struct admin *a);
/* The same, but a change that adds an error is refused. */
enum status admin_reload_checked(struct admin *a);

/* The query parameters of a row as OpenAPI has them. */
json_t *route_describe_query(const struct route *r);

/* 503: a worker is too busy. */
void api_no_answer(struct call *c);
/* What one client subscribes to, as a list. */
void api_reply_subscriptions_of(struct call *c, struct view client_id);
/* As EMQX has it among metrics: rate, rate_max, rate_last5m. */
void api_set_pace(json_t *metrics, struct pace_seen pace);
/* Milliseconds since 1970, or RFC 3339. */
MUST_USE bool api_time_parse(const char *text, uint64_t *unix_ms);

/* The feature level that all nodes have reached. */
uint16_t api_level_in_force(const struct broker *b);

/* The array of federation_links() or federation_sites(), with ages added; the caller's. */
json_t *api_federation_peers(bool links);

struct message;
/* Sets from_clientid and from_username; both are "" where the message does not name its sender. */
void api_set_sender(json_t *row, const struct message *m);
/* Waits, for some seconds at most, until the action and source of this id have tried to connect. */
void api_await_first_attempt(struct call *c, const char *id);
/* The status of an authenticator or access source. Takes `metrics` over. */
void api_reply_backend_status(struct call *c, const char *status, json_t *metrics);
