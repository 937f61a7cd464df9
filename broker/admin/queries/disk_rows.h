#pragma once
/*
 * disk_rows.h - sessions whose clients are away, and their subscriptions, as a source of a gathered list (gather.h).
 *
 * Threads    a handler.
 */
#include "broker/admin/queries/gather.h"
#include "broker/core/durable/session/durable_list.h"

struct disk_rows {
    struct view client_id;        /* p NULL: all */
    bool        subscriptions;    /* a row for each of them, not for each session */
    bool        takes_all;        /* takes() need not be asked */
    struct filter_search search;  /* matches all that takes() does */
    /* sub: NULL in a list of sessions. */
    bool (*takes)(const void *arg, const struct listed_session *s, const struct listed_subscription *sub);
    json_t *(*row)(const struct call *c, const struct listed_session *s, const struct listed_subscription *sub);
    const void *arg;
};

/* As gather.look(). */
bool disk_rows_look(const struct call *c, const struct disk_rows *d, struct standing *at, struct portion *p,
                    bool *ended);
