#pragma once
/*
 * owner_rows.h - the table DEVICE_OWNERS, and a copy of it from which a node plans its next change.
 *
 *   key                        number                 the row says
 *   C/UNIT/SESSION             enum candidate_rank    this node has settings for the unit
 *   L/SESSION/NUMBER           its count of renewals  this node has a lease
 *   O/UNIT and O/DEVICE        the epoch              this node is the owner
 *   S                          0                      this node's planned stop will end the majority
 *
 *   value    session:8 | number:8 | node.name         little-endian; in a key, both are 16 hexadecimal digits
 *
 * A session is the random ID of one lease. A unit is what moves as a whole: a device, or all devices of a serial bus.
 *
 * Threads    the owner of the copy.
 */
#include "broker/lib/base/buffer.h"
#include "cluster/tables/tables.h"

enum owner_row_kind { ROW_CANDIDATE = 'C', ROW_LEASE = 'L', ROW_OWNER = 'O', ROW_STOP = 'S' };

/* The lowest wins. */
enum candidate_rank {
    RANK_RECEIVING,  /* the messages of a ThingsPro gateway arrive at this node */
    RANK_RECEIVED,   /* they did, so it has the last values */
    RANK_READY,
    RANK_LOST,       /* it has read the device before, and failed at its last attempt */
    RANK_NEVER_READ, /* it has failed at every attempt; or the owner fails, and no probe has shown that it does better */
    RANK_EXCLUDED,   /* by the key `nodes`; as the owner, it only reports that the device is offline */
};

struct owner_key {
    char text[128];
};

struct owner_row {
    struct owner_key key;
    uint64_t         session, number;
    bool             is_chosen; /* by placement.h: this candidate is to be the owner */
    bool             is_kept;   /* by the next change */
};

struct owner_rows {
    struct owner_row *items; /* in the order of their keys */
    size_t            count, capacity;
};

struct owner_key owner_key_of_candidate(const char *unit, uint64_t session);
struct owner_key owner_key_of_lease(uint64_t session, uint64_t number);
struct owner_key owner_key_of_owner(struct view name);
/* The unit of a candidate's row. */
struct view owner_row_unit(const struct owner_row *row);

void owner_rows_read(struct owner_rows *rows, struct tables *t);
/* NULL: there is none. */
struct owner_row *owner_rows_find(const struct owner_rows *rows, struct owner_key key);
void owner_row_put(struct tables_request *r, enum tables_if condition, const struct owner_row *row, const char *node);
