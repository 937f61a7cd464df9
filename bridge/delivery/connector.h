#pragma once
/*
 * connector.h - how one kind of server is spoken to. Each is a file connector_TYPE.c with a struct connector_type of the
 * name connector_TYPE; the build finds it, and nobody else names it.
 *
 *      open ──► link ──► send, send, ...          of an action
 *                   └──► receive, receive, ...    of a source
 *                   └──► check                    while neither says anything
 *             close ◄── as soon as one of them says that the link is lost
 *
 * All of it runs on a thread of the action, source or connector, and may wait: with
 * server_wait() (broker/lib/client/server.h), which ends early when the node stops.
 *
 * Ownership  a link is its type's from open() to close(). What `place` points to outlives it.
 */
#include "bridge/delivery/segment.h"
#include "bridge/sql/sql.h"
#include "broker/lib/expr/template.h"
#include "conf/settings/features/proxy_setting.h"
#include "conf/settings/section.h"

/* Behind the end of an exchange: a server that always has something to say, but never the answer, is not heard any longer. */
enum { BABBLE_MS = 10000 };

/* Where a link is made from. */
struct connector_place {
    const struct conf  *conf;          /* for conf_expand_path() */
    const char         *id;            /* "pgsql:plant", of the action, the source or the connector */
    const char         *node;
    const void         *server;        /* the struct of connector_type.server */
    const void         *parameters;    /* of .action or .source; NULL: it is only to be seen whether the server is there */
    bool                is_source;
    bool                is_dry_run;    /* `mainspring check`: there is no network, and open() must create no file */
    uint32_t            inflight;      /* most records on their way at once */
    uint64_t            timeout_ms;    /* of one exchange; send() passes it through server_answer_timeout() */
    const atomic_bool  *stopping;
    struct proxy        proxy;         /* the connector's setting, if its type has PROXY_ROW */
};

/* A connector only classifies the server's answers; error_policy.h and bisect.h decide what follows. List the errors that are
 * known to be the server's or the record's fault, and doubt all others. AGAIN or POSTPONED without a `why` means not tried. */
enum delivery_outcome {
    DELIVERY_AGAIN,       /* the server's fault: retried for as long as it takes */
    DELIVERY_DONE,
    DELIVERY_DOUBTED,     /* the record's fault or the server's */
    DELIVERY_REFUSED,     /* the record's fault: a dead letter */
    DELIVERY_POSTPONED,   /* the fault of one part of the server: only that part's records wait, for as long as it takes */
    DELIVERY_SUSPECTED,   /* more likely a part's fault than the record's: POSTPONED until `refuse_after`, then DOUBTED */
};

/* The reason while a request is waited for beyond its timeout. */
#define DELIVERY_SLOW_ANSWER "no answer within request_timeout; the request is waited for"

struct delivery_item {
    uint64_t              n;           /* in its queue: greater than that of all before */
    uint64_t              time_ms;     /* when it was queued, UTC */
    uint64_t              stored_ms;   /* the same as a store time, which never changes */
    const char           *node;        /* whose queue it is in; NULL: this node's */
    struct view           record;      /* as it is queued; may be empty */
    struct view           key;         /* records of equal keys arrive in order */
    struct value          selected;
    enum delivery_outcome outcome;
    const char           *why;         /* in the evaluation's arena, or constant; NULL where there is nothing to say */
    /* With POSTPONED: a hash of the partition that it waits for, see delivery_part_waits(). 0: its key waits. */
    uint64_t              part;
    /* With POSTPONED: the link's handle of a request whose answer is still to come. The item has it again when it is next
     * offered, and the link then clears it or waits on. If the record is given up, the link is closed. */
    void                 *flight;
    /* For a server that judges pipelined records one by one: a hash of the topic, queue or document that the record went to. If
     * it overtakes a refused record there, it is sent again behind that one (sender_order.c). 0: it is never repeated for that. */
    uint64_t              destination;
    bool                  is_unconfirmed; /* with DONE: it is only written; see connector_type.confirm */
};

struct quota;

struct batch {
    const char           *rule_id;     /* for the log */
    struct eval          *eval;
    struct delivery_item *items;
    size_t                count;
    char                  error[200];  /* of all that have no `why` */
    uint64_t              wait_ms;     /* the server asks not to be tried before; 0: it does not */
    bool                  reconnect;   /* send() returned false, and none of the undecided records is the cause */
    bool                  may_defer_commit; /* the server takes repetitions of these records: piggyback.h */
    bool                  is_throttled; /* the server has refused a record, or ended the connection, because of a quota */
    bool                  is_moving;   /* the line still carries the request of a postponed record */
    struct quota         *quota;       /* the action's, which outlasts its connections: quota.h */
    struct {
        uint64_t    n;
        const char *why;               /* in the evaluation's arena; NULL: none has failed */
    } failure;                         /* of the latest record whose template could not be rendered */
};

/*
 * Call this after an item's templates are rendered, and before anything of it is sent. False: one of the five functions below
 * has failed for it, so what they gave is not the record's, and the item was refused.
 */
MUST_USE bool delivery_is_rendered(struct batch *d, struct delivery_item *item);
/* Appends what the template says for the item. In the standard dialect, a quoted value of a JSON template is escaped. */
void delivery_text(struct batch *d, const struct delivery_item *item, const struct text_template *t,
                   struct buffer *out);
/* The same for the body of a form, whose values are percent-encoded. */
void delivery_form(struct batch *d, const struct delivery_item *item, const struct text_template *t,
                   struct buffer *out);
/* The same behind a URL; false: a value leads to another place (url_template.h). */
MUST_USE bool delivery_url(struct batch *d, const struct delivery_item *item, const struct text_template *t,
                           struct buffer *out);
/* The value of a template's i-th name; false: it has none. */
MUST_USE bool delivery_value(struct batch *d, const struct delivery_item *item, const struct text_template *t, size_t i,
                             struct value *out);
/* Renders the template with each value as JSON, unless it is quoted as in delivery_text(), and null for a missing one. False: that has failed. */
MUST_USE bool delivery_json(struct batch *d, const struct delivery_item *item, const struct text_template *t,
                            struct buffer *out);
/* A statement's parameter as text in the arena, with a NUL behind it; p is NULL for undefined and null. False: the item was
 * refused. */
MUST_USE bool delivery_parameter(struct batch *d, struct delivery_item *item, const struct value *v, struct view *out);
/* "NODE:ACTION:TIME:N", the same whenever and from whichever node it is sent. A record of a QoS 2 message has the same in
 * every queue, with "cluster" as its node. */
void delivery_identity(const struct connector_place *p, const struct delivery_item *item, char *out, size_t size);
void delivery_judge(struct batch *d, struct delivery_item *item, enum delivery_outcome outcome, const char *fmt, ...)
    PRINTF_LIKE(4, 5);
/* True: earlier records of this part are postponed and not in the batch, so a record for it has to be postponed too. */
MUST_USE bool delivery_part_waits(const struct batch *d, const struct delivery_item *item, uint64_t part);
/* For a send() that waits beyond its timeout because the server still holds its requests; call it once a second. It shows
 * `why` in the status and applies the queue's limits. False: this node no longer sends these records. */
MUST_USE bool delivery_keep_waiting(struct batch *d, const char *why);

/* Messages from a source, on their way to the rules that select them: each a map of columns, copied. */
struct inflow;
void inflow_take(struct inflow *to, const struct member *columns, size_t count);
/* So many bytes were taken that they are to be settled first, whatever their number. */
MUST_USE bool inflow_is_full(const struct inflow *to);
/* True: all that was taken before is ours; what rules made of it is on disk. False: it is to come again. */
MUST_USE bool inflow_settle(struct inflow *to);

struct connector_type {
    const char     *name;
    const char     *title;       /* for people */
    conf_schema_fn *server;      /* settings of connectors.TYPE.NAME */
    conf_schema_fn *action;      /* of actions.TYPE.NAME.parameters; NULL: it takes nothing */
    conf_schema_fn *source;      /* of sources.TYPE.NAME.parameters; NULL: it gives nothing */
    uint32_t        inflight;    /* resource_opts.inflight_window where nobody says anything */
    bool            is_local;    /* its target is on each node itself, so its queue is never replicated */
    bool            stores_points; /* its records have the identity of point_identity.h */
    bool            uses_rounds; /* after a refusal, each send() gets one record of that key at most: sender_order.c */
    /* An action that a setting of its own makes. Its parameters stand beside `connector`, which is optional, and of the type `name`. */
    bool            is_built_in;
    uint32_t        poll_ms;     /* not 0: an idle action calls check() this often */

    /* False: the settings cannot work, and `why` says why. It connects to nothing. NULL: the schemas check everything. */
    bool (*validate)(const struct connector_place *p, struct buffer *why);
    /* ST_INVALID: the settings cannot work. Else a server that cannot be reached, or does not let us in. */
    enum status (*open)(const struct connector_place *p, void **link, char *error, size_t error_size);
    void (*close)(void *link);
    /* All that open() asked for is there: until then it does not count as connected. NULL: it is there at once. */
    bool (*is_ready)(const void *link);
    /* False: the link is lost. */
    bool (*check)(void *link, char *error, size_t error_size);
    /* May be NULL. Replaces check() in an operator's test, for a server that counts as connected whatever it answers. Always writes
     * what it has checked. ST_IN_DOUBT: the server has answered with an error. */
    enum status (*test)(void *link, char *text, size_t text_size);
    /* Judges the items. False: the link is lost, with d->error; fewer records go the next time, unless d->reconnect is set. */
    bool (*send)(void *link, struct batch *d);
    /* If send() sets is_unconfirmed: waits until the server has read all such records. False: the link is lost, and they may be. */
    bool (*confirm)(void *link, char *error, size_t error_size);
    /* May be NULL. The key by which the record keeps its order and waits, in place of item->key. It lasts as the item does. */
    struct view (*order_key)(void *link, struct batch *d, struct delivery_item *item);
    /* May be NULL. Not 0: the action sends many records as one message, and they are collected for up to so many ms. */
    uint64_t (*pack_time)(const struct connector_place *p);
    /* Waits for a second at most. False: the link is lost. */
    bool (*receive)(void *link, struct inflow *to, char *error, size_t error_size);
    /* May be NULL. True: actions use this source's connection too, and would get no answers if the source did not read. */
    bool (*is_shared)(const void *link);
    /* With is_shared, in place of receive() while the disk is full: serves the connection, and takes no message. */
    bool (*stand_by)(void *link, uint64_t until_ms, char *error, size_t error_size);
    /* May be NULL. For actions that store many records as one object, in place of send(). */
    const struct segment_ops *segments;
};

/* NULL: there is none of that name. */
const struct connector_type *connector_type_find(struct view name);
/* All, by name; the last is NULL. */
extern const struct connector_type *const connector_types[];
