#pragma once
/*
 * exclusive_rows.h - exclusive topics among several nodes: a row of the table EXCLUSIVE for each, wherever its holder is.
 *
 *   SUBSCRIBE ──► exclusive_claim() ──► a row, "only if there is none" ──► on most nodes ‖ ──► SUBACK
 *                                          ├ it is another client's: 0x97
 *                                          └ most nodes cannot be reached for 5 s: 0x83
 *
 *     key            value
 *     topic          layout1 token8 site8 incarnation4 sid8 client id; sid 0: the session is in that process only
 *     NUL token8     empty: the seal
 *
 * Who replaces or deletes a row deletes its seal with it, "only if it is there": so he changes the row that he has seen, and
 * none that came since.
 *
 * A row goes with the subscription, or with the session. What nobody is left to delete, others do (exclusive_sweep.c): rows of
 * a process that has ended, or was silent for 5 s; rows of a durable session, whoever had it, when the log has no such session.
 * So who is away goes on holding his topics, and does so when his node dies. A node that was only cut off finds that its rows
 * went, and asks for them again: a client whose topic is another's by then is disconnected, and its session ends. (A
 * durable one keeps its subscription, as after `ctl exclusive delete`.)
 *
 * On a node that is alone all of it does nothing. One of an older build has no such table: its clients hold topics among
 * themselves until it is upgraded.
 *
 * Ownership  a claim belongs to who made it, until exclusive_settle() or exclusive_claim_drop().
 * Threads    start: main. The rest: a worker, for itself, or as they say.
 */
#include "broker/lib/base/mailbox.h"
#include "broker/lib/base/view.h"
#include "broker/lib/mqtt/reason_code.h"

struct broker;
struct exclusive_claim;
struct session;
struct worker;

/* When b->state runs, and workers do not yet. */
void exclusive_rows_start(struct broker *b);
/* There are other nodes. Thread: any. */
bool exclusive_is_clusterwide(void);
/* Once a second. */
void exclusive_rows_tick(struct worker *w);
/* The worker ends: who waits for an answer gets it. */
void exclusive_rows_stop(struct worker *w);

/* ---- for SUBSCRIBE and UNSUBSCRIBE ---- */

/* As durable_subscribed_fn; ok is always true. */
typedef void exclusive_done_fn(void *arg, struct worker *w, bool ok);

/* Asks for a topic for the session's client. done() comes later. */
struct exclusive_claim *exclusive_claim(const struct session *s, struct view filter, exclusive_done_fn *done,
                                        void *arg);
/* After done(): RC_SUCCESS, or the SUBACK code. */
enum mqtt_reason exclusive_claim_refusal(const struct exclusive_claim *c);
/* A chain of them, first in, first out. */
struct exclusive_claims {
    struct exclusive_claim *first;
    struct exclusive_claim *last;
};
void                    exclusive_claims_add(struct exclusive_claims *chain, struct exclusive_claim *c);
struct exclusive_claim *exclusive_claims_take(struct exclusive_claims *chain);
/* Whoever asked has gone, or has not subscribed in the end: others may have these topics. */
void exclusive_claims_drop(struct exclusive_claims *chain);
void exclusive_claim_drop(struct exclusive_claim *c);    /* NULL does nothing */

/* ---- for those that hold a topic on this node (exclusive.c) ---- */

/* The session has acquired the topic here, too. `c`: the claim for it, freed; NULL: nobody has asked yet, and the answer is
 * not waited for. */
void exclusive_settle(const struct session *s, struct view filter, struct exclusive_claim *c);
/* As far as this node knows another client holds it. */
bool exclusive_is_taken(const struct session *s, struct view filter);
/* Who held it by this token does not any more. done (or NULL) comes when that is known, after 5 s at the latest. Thread: any. */
void exclusive_row_leave(struct worker *w, struct view filter, uint64_t token, exclusive_done_fn *done, void *arg);
/* The row of a holder of this node has gone, or become another's: asks again. Thread: any. */
struct exclusive_holder {
    struct view client_id;
    uint64_t    serial;
    uint64_t    sid;
};
void exclusive_row_renew(struct view filter, const struct exclusive_holder *holder);
/* Holders that no node has in memory: away, since their node died. Each is told by one node. Thread: any. */
void exclusive_rows_each_left(void (*fn)(void *arg, struct view filter, struct view client_id), void *arg);
/* Whoever holds it: others may have it. False: nobody does. Thread: any that may wait. */
bool exclusive_row_forget(struct view filter);

/* ---- exclusive_sweep.c ---- */

/* Once a second, on the first worker. */
void exclusive_sweep(struct broker *b);

struct exclusive_row {
    uint64_t    token;
    uint64_t    site;
    uint32_t    incarnation;
    uint64_t    sid;
    struct view client_id;
};
/* False: it is a seal, or of a newer layout. */
MUST_USE bool exclusive_row_read(struct view key, struct view value, struct exclusive_row *out);
