#pragma once
/*
 * hart_network.h - the instruments at one endpoint: the server's own, and the sub-devices of a gateway.
 *
 * A sub-device is looked up in the gateway's list before it is first polled, and again after it has failed. One that was
 * named by its index keeps the long tag that it had then, because indexes move when the list changes.
 * A long tag can move to another instrument, so the list is also read beside the polls: every minute, and when an
 * instrument begins to report a changed configuration.
 *
 * Ownership  the network owns its instruments, which outlive a session.
 * Threads    the device's.
 */
#include "bridge/devices/hart/hart_poll.h"
#include "bridge/devices/hart/hart_session.h"

struct hart_instrument {
    char                   *sub_device; /* NULL: the server's own */
    struct hart_poll        poll;       /* its result, when polled() is called */
    bool                    is_busy;
    bool                    has_failed; /* its last poll in this session */
    struct hart_instrument *next;
    struct hart_network    *_network;
    struct hart_exchange    _exchange;
    bool                    _awaits_list, _has_lost_tag, _is_reconfigured;
    unsigned                _wanted;
    char                    _long_tag[2 * HART_LONG_TAG_SIZE + 1];
};

struct hart_network {
    struct hart_session     session;
    struct hart_instrument *instruments;
    struct hart_list        list; /* whole, unless is_listing */
    bool                    is_listing;
    uint8_t                 poll_address;
    void (*polled)(struct hart_network *n, struct hart_instrument *i);
    struct hart_exchange _list_exchange;
    uint64_t             _list_valid_until_ms, _list_due_ms;
    const char          *_list_failure;
};

/* Zero the network, and set poll_address and polled. */
void hart_network_fini(struct hart_network *n);
/* Forgets what belonged to the last session. */
void hart_network_reset(struct hart_network *n);

/* Adds it if it is new. */
struct hart_instrument *hart_network_instrument(struct hart_network *n, const char *sub_device);
/* It is not busy. */
void hart_network_remove(struct hart_network *n, struct hart_instrument *i);

/* `wanted` is as for hart_poll_begin(). The instrument is not busy. polled() may be called at once. */
void hart_network_poll(struct hart_network *n, struct hart_instrument *i, unsigned wanted);
/* Reads the gateway's list, unless it is being read or is recent. */
void hart_network_refresh_list(struct hart_network *n);
