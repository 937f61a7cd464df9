#pragma once
/*
 * session_visit.h - brings a session that is only on disk into memory for one change, such as a subscription that an
 * operator adds. The session leaves memory again when the change is stored.
 *
 * Ownership  `arg` is the caller's, and must live until `then` is called.
 * Threads    begins on any; `then` runs on a worker.
 */
#include "broker/core/durable/session/durable_list.h"

struct broker;
struct session;

/* `s` is NULL if the client has come back meanwhile, or the node stops. */
typedef void session_visit_fn(struct session *s, void *arg);

/* `listed` has rests_here set, and is copied. */
void session_visit(struct broker *b, const struct listed_session *listed, session_visit_fn *then, void *arg);
/* For an offline durable session that stays in memory: it leaves memory if another node has ended or taken it. Thread: its worker. */
void session_visit_verify(struct session *s);
