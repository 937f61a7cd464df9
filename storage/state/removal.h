#pragma once
/*
 * removal.h - all that the state database has of a group goes: rows, messages, and the word that there is an image.
 *
 * The rows and that word go in one batch, the messages after it. A crash in between leaves messages that no row names; the
 * next removal finds them.
 *
 * Ownership  the removal is the store's (state_store_remove()) until done().
 * Threads    removal_run(), begin() and done(): checkpoint.
 */
#include "broker/lib/base/mailbox.h"

struct state_db;

struct removal {
    uint16_t      group;    /* nothing has it open */
    bool          found;    /* for done(): there was an image */
    void (*begin)(struct removal *r);    /* optional */
    void (*done)(struct removal *r);
    struct letter _letter;
};

void removal_run(struct removal *r, struct state_db *db);
