#pragma once
/*
 * elsewhere.h - the other nodes' part of an answer: whichever node is asked, the whole cluster is shown and changed.
 *
 *   client ──► row's function here ──► elsewhere_…() ══ the same request, for this node alone ══► the same function there
 *                     ▲                                                                                     │
 *                     └──────────────────────── put together ◄══════════════════════════════════════════════┘
 *
 * Who may ask was looked at here. A request that comes from another node (http_request.relayed) is answered from what is
 * here, and only elsewhere_notify() does anything for it.
 *
 * A node that does not answer within ELSEWHERE_WAIT_MS is left out and named: in the header X-Missing-Nodes of any answer,
 * and as `missing_nodes` in `meta` of a page.
 *
 * Ownership  the caller's, of documents. Threads: handlers; start and stop: main.
 */
#include "broker/admin/routing/route.h"

enum { ELSEWHERE_WAIT_MS = 3000 };

void elsewhere_start(struct admin *a);
void elsewhere_stop(void);

/* There are other nodes, and this request is not from one. */
bool elsewhere_is_some(const struct call *c);

/* The name is that of this node or of another member, running or not. */
bool elsewhere_is_member(struct call *c, struct view node);

/* The request is about the node that `node` of its query, or its path, names. True: that is another one, and it was answered,
 * by it or because it is silent or unknown. */
MUST_USE bool elsewhere_by_query(struct call *c);
MUST_USE bool elsewhere_by_path(struct call *c);
/* As these, for a request that may take `wait_ms`. False: `node` is this one, or no member. */
MUST_USE bool elsewhere_by_name(struct call *c, const char *node, unsigned wait_ms);
/* The request wants all that the cluster has on disk, and this node is a replicant. True: a core answered it, or none is there. */
MUST_USE bool elsewhere_by_core(struct call *c, unsigned wait_ms);
/* What is asked for is not here. True: it was answered, by a node that has it, or with 503: one that is up and may have it is
 * silent. One that starts or stops has nothing. */
MUST_USE bool elsewhere_has(struct call *c);
/* It was done here: the others do the same. */
void elsewhere_too(struct call *c);
/* The same for a change. With a `kind` of partial_change.h, it raises the alarm cluster_change_incomplete if a node refuses or does
 * not answer. A node that lacks the subject has not refused. False: a node has refused, and the request is answered with 500 and
 * `refusals`, [{ node, error }]; the other nodes keep the change. */
MUST_USE bool elsewhere_change(struct call *c, const char *kind, const char *subject);
/* What each of them answers to the same request with `more` behind its query, or to a GET of `target`; both may be NULL.
 * [{ node, document }], only of answers below 400. */
json_t *elsewhere_documents(struct call *c, const char *target, const char *more);
json_t *elsewhere_documents_within(struct call *c, const char *target, const char *more, unsigned wait_ms);

/* Sends a notice (notices.h) to every connected node, and waits. The names of those that do not confirm it are appended to
 * `pending`, which may be NULL. Does nothing while a node is of a release without notices. */
void elsewhere_notify(struct call *c, struct view notice, unsigned wait_ms, struct buffer *pending);
/* The same for a notice that is answered with a JSON object. Returns { node: object } of the nodes that have sent one.
 * Thread: any that may wait. */
json_t *elsewhere_ask_all(struct broker *b, struct view notice);

/* The node after that site, in order: 0 when there is none. One that cannot be asked is noted and passed over. */
uint64_t elsewhere_next(struct call *c, uint64_t site);
/* The same request with `more` behind its query, for one node. NULL: no answer, which is noted. */
json_t *elsewhere_document(struct call *c, uint64_t site, const char *more);
/* Appends the body that a node answers to a GET of `target` in the name of `user`, if its status is 200. For an answer that
 * goes on after its handler has returned. */
void elsewhere_get_body(struct broker *b, const char *node, const char *user, const char *target, unsigned wait_ms,
                        struct buffer *out);
