#pragma once
/*
 * durable_list.h - sessions that are rows only, for those who want to see them.
 *
 * Those in memory are not among them. A list is asked for in portions: each says where the next one begins.
 *
 * Ownership  the list is the caller's.
 * Threads    any that may wait; not a worker, nor the state thread.
 */
#include "broker/lib/base/buffer.h"

struct durable;

struct listed_subscription {
    struct listed_subscription *next;
    uint8_t                     options;    /* sub_options_unpack() */
    bool                        is_suspended; /* known only on a node that has the shard */
    size_t                      filter_len;
    char                        filter[];   /* with $share/group/ */
};

struct listed_session {
    struct listed_session      *next;
    struct listed_subscription *subs;       /* if they were asked for */
    uint64_t                    created_ms;     /* UTC */
    uint64_t                    detached_ms;
    uint32_t                    expiry_s;
    uint32_t                    subscriptions;
    bool                        clean_start;
    uint8_t                     version;        /* enum mqtt_version */
    uint64_t                    sid;            /* 0, as the next four: told by a node of an older release */
    uint32_t                    epoch;
    bool                        rests_here;     /* it was last attached to this node, and need not be in memory */
    struct view                 attributes;     /* session_attributes_get(), last_connection_get(); behind the text */
    struct view                 counters;       /* session_counters_get(); behind the attributes */
    size_t                      client_id_len;
    size_t                      username_len;
    char                        text[];         /* client id, user name */
};

struct session_list {
    struct listed_session *first;
    unsigned               count;     /* sessions, or subscriptions where these were asked for */
    uint64_t               skipped;
    bool                   more;
    struct buffer          next;      /* where it ended, when there is more: session_wish.from */
};

/* Lets a list leave out sessions that have no such filter. It may still have some of them. */
struct filter_search {
    bool (*matches)(struct view text, struct view filter);    /* on the state thread; NULL: there is no search */
    struct view text;
};

struct session_wish {
    struct view client_id;        /* p NULL: all */
    bool        subscriptions;    /* with what they subscribe to; then max and skip count subscriptions */
    bool        ends_by_bytes;    /* the list may end before max, after about 1 MiB */
    unsigned    max;
    uint64_t    skip;             /* passed over first; no copies are made of them */
    struct view from;             /* empty: the beginning */
    struct filter_search search;
};

/* NULL: no answer in wait_s. Views of the wish are copied. */
struct session_list *durable_list(struct durable *d, const struct session_wish *wish, unsigned wait_s);
void session_list_free(struct session_list *l);
