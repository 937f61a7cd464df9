#pragma once
/*
 * banned.h - who may not connect: by client id, user name, address, or a pattern of them, until some time.
 *
 * Asked when a client says who it is, before authentication: it is told 0x8A
 * (3.x: 5). A new ban disconnects the clients that it matches on all nodes, with 0x98 and without their wills.
 * A ban of a client ID also ends the session, as in EMQX. While a ban lasts, the client's pending will and
 * its delayed messages are dropped when they are due. Bans of the flapping detector do none of this.
 *
 * Bans are a replicated table: they are there after a restart.
 *
 * Threads    put: any; on a worker it does not wait, and a failure is only logged. remove, say, load: any that
 *            may wait, no worker. The rest: any.
 * Units      seconds since 1970.
 */
#include <jansson.h>

#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct broker;
struct buffer;
struct client_info;

/* As GET /banned and the bootstrap file spell them. */
enum ban_as { BAN_CLIENTID, BAN_USERNAME, BAN_PEERHOST, BAN_CLIENTID_RE, BAN_USERNAME_RE, BAN_PEERHOST_NET, BAN_KINDS };

#define BAN_FOR_EVER    UINT64_MAX
#define BAN_BY_FLAPPING "flapping detector"

struct ban {
    enum ban_as as;
    struct view who;
    struct view by;          /* "mgmt_api", "flapping detector" */
    struct view reason;
    uint64_t    at_s;
    uint64_t    until_s;     /* BAN_FOR_EVER */
};

const char *ban_as_name(enum ban_as as);
MUST_USE bool ban_as_parse(struct view name, enum ban_as *out);

/* Takes the place of one with the same `as` and `who`. ST_INVALID: `who` is no such address, network or expression;
 * ST_LIMIT: there are BANS_MAX; else as
 * tables_put_wait(). */
MUST_USE enum status banned_put(struct broker *b, const struct ban *ban);
/* ST_NOT_FOUND: there is none. */
MUST_USE enum status banned_remove(struct broker *b, enum ban_as as, struct view who);
MUST_USE enum status banned_remove_all(struct broker *b);
/* Those in force, in no order. fn copies what it wants and calls nothing here. */
void banned_each(void (*fn)(void *arg, const struct ban *ban), void *arg);

/* A row of the table has its end in store time, and an export has it as a time of day. The result may lie in `room`. */
struct view banned_row_shift(struct view row, int64_t by_s, struct buffer *room);

/* { as, who, by, reason, at, until }, as GET /banned has it: times in RFC 3339, or "infinity". */
MUST_USE json_t *banned_json(const struct ban *ban);

/* Whether the client ID of a retained message's publisher is banned. As in EMQX, the message is then not delivered, and
 * stays stored. Counts the drop. */
struct message;
MUST_USE bool banned_withholds_retained(const struct message *m);

/* Whether `who` is an address, network, expression or name of the ban's kind. */
MUST_USE bool ban_is_valid(const struct ban *ban);

/* banned.bootstrap_file is a CSV file with the columns as, who, reason, at, until and by. Both functions log each row that is
 * left out. False: the file cannot be used. */
struct conf;
MUST_USE bool banned_file_check(const struct conf *conf);
/* Stores its bans, unless the node `has_bans` and has loaded the same text before. */
void banned_file_load(struct broker *b, bool has_bans);

#define BANS_MAX 100000u
