#pragma once
/*
 * client_acl.h - the rules a login brought along: the acl claim of a JWT, the
 * acl of an HTTP answer.
 *
 * Authentication makes them and hangs them on the client (client_info_acl());
 * authorization asks them first, as its source "client_info", and never
 * changes them. Conditions on who the client is (username_re, ipaddr, zone ...)
 * are decided when the rules are read, as they cannot change any more: what does
 * not concern this client is not in the list.
 *
 *      new form    [{"permission": "allow", "action": "publish", "topic": "t/${clientid}"}, ...]
 *                  what no rule matches goes on to the next source
 *      old form    {"pub": ["t/1"], "sub": ["eq t/#"], "all": []}
 *                  what no rule matches is denied: `closed`
 *
 * Ownership  one block, the client_info's; client_acl_free(NULL) does nothing.
 * Threads    read-only: any, as long as the client_info lives.
 */
#include <jansson.h>

#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"

struct client_info;

struct client_acl_rule {
    struct view topic;       /* name or filter; ${clientid} and other placeholders still stand in it */
    uint8_t     qos;         /* bit n: holds for QoS n */
    bool        allow;
    bool        publish;
    bool        subscribe;
    bool        exact;       /* was "eq t/#": the text itself, no wildcards */
    bool        retained;    /* holds for PUBLISH with RETAIN */
    bool        unretained;  /* holds for PUBLISH without */
    bool        is_by_name;  /* it concerns the client by its user name */
};

#define CLIENT_ACL_RULES_MAX 1000    /* of one client: a token is small, an HTTP answer is a peer's */

struct client_acl {
    uint64_t               expires_unix_ms;    /* from then on everything is denied; 0: never */
    bool                   closed;             /* what no rule matches is denied */
    unsigned               count;
    struct client_acl_rule rules[];            /* the first that matches decides */
};

/* Reads either form. client NULL: rules for anybody, without conditions on who it is. ST_INVALID: `error` says what is wrong; a list that is half understood is not used at all. */
MUST_USE enum status client_acl_read(const json_t *acl, const struct client_info *client, uint64_t expires_unix_ms,
                                     struct client_acl **out, char *error, size_t error_size);
/* The same for anybody, with another limit than CLIENT_ACL_RULES_MAX. */
MUST_USE enum status client_acl_read_up_to(const json_t *acl, unsigned rules_max, struct client_acl **out, char *error,
                                           size_t error_size);
/* The widest denial that a rule of the new form may mean, if client_acl_read() refuses it: each part that cannot be read
 * matches everything. Its permission is not looked at. */
MUST_USE struct client_acl *client_acl_read_as_denial(const json_t *rule, const struct client_info *client);
void client_acl_free(struct client_acl *acl);
