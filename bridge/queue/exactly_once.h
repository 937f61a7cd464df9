#pragma once
/*
 * exactly_once.h - gives the records of a QoS 2 message the same identity each time its publisher sends it.
 *
 *   PUBLISH ─► rules ─► records wait ──────────────► identified and marked ─► queue: ignores marks that it knows ─► PUBREC
 *          └─► receipt with a proposed message ID ‖ ─┘ the ID that the receipt has
 *
 * Rules run for every copy, because a receipt does not say that the records were stored. No record is stored before the receipt, so
 * a repetition either finds the ID of the first copy's records, or there are none. Later records with the same key wait behind.
 * Republished messages do not wait: the log recognises them by the receipt (result_receipt.h).
 *
 * Ownership  a publication is counted: the log, its waiting records and slow rules each have a reference.
 * Threads    a worker's.
 */
#include "broker/core/receipts/result_receipt.h"
#include "broker/lib/base/view.h"

struct new_record;
struct publication;
struct publish_request;
struct sink;
struct worker;

/* One copy of a QoS 2 message, with one reference. NULL: the request is none that can be recognised when it comes again. */
struct publication *publication_new(struct worker *w, const struct publish_request *r);
/* Before rules run for the current publication, if there is one: its ID is to be that of the message in a stream. */
void publication_propose_id(uint64_t time_ms, uint64_t nonce);
/* The rules have run: sets r->id_request if something waits for the ID. Takes over the reference. NULL does nothing. */
void publication_ask_for_id(struct publication *p, struct publish_request *r);
/* Rules work for `p` from now on, which may be NULL. Returns for which they did before. */
struct publication *publication_switch(struct publication *p);
/* A reference to the one that rules work for, for a rule that ends later; or NULL. */
struct publication *publication_ref_current(void);
void                publication_unref(struct publication *p);    /* NULL does nothing */
/* Before the rule publishes a message. True: result_end() has to follow. */
MUST_USE bool publication_begin_result(struct worker *w, const char *rule_id, struct result_outer *outer);

/* The records that are put from now on have this identity, unless their receipt gives them one and they are no points. time_ms 0 ends this. It is that of a
 * message in a stream, which is the same in each replay. */
void outbox_set_identity(uint64_t time_ms, uint64_t n);
/* The `n` of a rule's record number `index`, from 0, for the message with this nonce. */
uint64_t exactly_once_number(uint64_t nonce, const struct sink *s, const char *rule_id, uint32_t index);

/* True: a copy of the record waits in the line that *line names. rule_id NULL: the record is not made of a message. */
MUST_USE bool exactly_once_defers(struct worker *w, struct sink *s, const char *rule_id,
                                  const struct new_record *record, uint64_t *line);
/* Gives the records at the front of a line to sink_take_waited(), up to the first whose ID is not known yet. */
void exactly_once_advance(struct worker *w, uint64_t line);
/* Records that have no ID yet are dropped; their publishers are not acknowledged. */
void exactly_once_stop(void);
