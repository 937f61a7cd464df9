#pragma once
/*
 * receipts.h - QoS 2 Packet Identifiers a client has published and not yet
 * released [MQTT-4.3.3-10]: a second PUBLISH with one of them is a duplicate.
 *
 * A hash set of 16-bit identifiers with the second of arrival. Threads: the
 * session's worker.
 */
#include "broker/lib/base/base.h"

struct first_copy;

enum receipt_state {
    RECEIPT_NONE,
    RECEIPT_HELD,
    RECEIPT_UNCONFIRMED,    /* its connection ended before PUBREC: the log may not have all that the message caused */
    RECEIPT_FORGOTTEN,      /* the same, of a session in memory: first_copy.h. A repetition keeps the message ID */
    RECEIPT_VOID,           /* a PUBREC refused the identifier: the next PUBLISH is a new message [MQTT-4.3.3-9] */
};

struct receipt {
    uint16_t packet_id;    /* 0: free */
    uint16_t shard;        /* of a durable session: where the log has the receipt, too */
    uint32_t since_s;
    uint8_t  state;        /* enum receipt_state */
    bool     is_inherited; /* from an earlier connection. Only for a session in memory in a cluster, like the next */
    uint32_t digest;       /* of the topic and the payload */
    uint64_t id_time_ms;   /* the message ID (id_request.h), of a session in memory; 0: it has none */
    uint64_t id_nonce;
    struct first_copy *first_copy;    /* of RECEIPT_FORGOTTEN; one reference, or NULL */
};

struct receipts {
    struct receipt *slots;
    uint32_t        capacity;    /* a power of two */
    uint32_t        count;
};

struct receipts *receipts_new(void);
void             receipts_free(struct receipts *r);
bool             receipts_has(const struct receipts *r, uint16_t packet_id);
enum receipt_state receipts_state(const struct receipts *r, uint16_t packet_id);
/* Does nothing if it is not there. */
void receipts_set_state(struct receipts *r, uint16_t packet_id, enum receipt_state state);
/* NULL: it is not there. Valid until the next change. */
struct receipt *receipts_find(const struct receipts *r, uint16_t packet_id);
/* As RECEIPT_HELD. It replaces one that is there in another state. */
struct receipt  *receipts_add(struct receipts *r, uint16_t packet_id, uint32_t now_s);
/* NULL does nothing. */
void             receipts_mark_inherited(struct receipts *r);
/* False: it was not there. */
bool             receipts_remove(struct receipts *r, uint16_t packet_id);
/* Removes what arrived before `before_s`; returns how many. */
uint32_t         receipts_expire(struct receipts *r, uint32_t before_s);
