#pragma once
/*
 * backlog_archive.h - the queues of sites and links in an export: backlog_export.c reads them, and backlog_import.c stores them.
 *
 * Each peer has one piece with its state, followed by pieces with its records. storage/shard/lane/lane_import.h says what an import
 * makes of them. Links go on during an export.
 *
 * Ownership  the views of a piece are borrowed for the call.
 * Threads    any that may wait.
 */
#include "broker/lib/base/status.h"
#include "storage/shard/lane/lanes.h"

struct broker;

struct fed_backlog_piece {
    struct lane_target target;
    struct view        state;   /* if it is set, only target.peer counts besides */
    uint64_t           first;   /* the sequence number of the first record */
    struct view        records; /* their times are UTC */
    struct view        payload; /* of the last record, if that has it in parts */
};

/* Returns false to end the export. */
typedef bool fed_backlog_piece_fn(void *arg, const struct fed_backlog_piece *piece);

/* False: a queue could not be read to its end, or fn ended the export. */
MUST_USE bool fed_backlog_export(struct broker *b, fed_backlog_piece_fn *fn, void *arg);

/* Counts the messages of a piece into *messages. False: the piece is malformed. */
MUST_USE bool fed_backlog_piece_check(const struct fed_backlog_piece *piece, unsigned long *messages);
/* Stores a checked piece. Adds to *refused the messages that are left out because their queue is in use. */
MUST_USE enum status fed_backlog_import(struct broker *b, const struct fed_backlog_piece *piece,
                                        unsigned long *refused);

/* Whether an import takes an export's row of the table FEDERATION. It leaves out those that describe this broker's own history. */
MUST_USE bool fed_backlog_imports_row(const struct broker *b, struct view key);

/* For the two files: converts the times of a record that are on this broker's clock. */
void fed_backlog_convert_times(struct lane_record *r, uint64_t (*convert)(uint64_t ms));
