#pragma once
/*
 * usage.h - the logins and topics that a managed gateway has seen, in memory. A trial asks what new settings would do to them.
 *
 * A login keeps its password, so that new passwords can be checked without disconnecting the client. Nothing writes it anywhere.
 * Both tables are bounded, and forget what was used longest ago. Times are monotonic.
 *
 * Threads    any, unless a function says otherwise. Callbacks run under the module's lock, and must not call it.
 */
#include "auth/client_info.h"
#include "broker/core/hook.h"

struct fleet_login_use {
    struct client_info *client;
    struct view         password; /* encrypted: kept_password.h; empty if unknown, as after enhanced authentication */
    bool                is_connected;
    uint32_t            count;
    uint64_t            first_ms, login_ms, last_ms;
};

enum fleet_use_kind { FLEET_USE_PUBLISH, FLEET_USE_SUBSCRIBE, FLEET_USE_LOGIN };

struct fleet_use_key {
    enum fleet_use_kind kind;
    struct view         client_id; /* empty for a link, a rule or a device */
    struct view         name;      /* the topic or filter as the client writes it, or the user name */
};

struct fleet_use {
    struct fleet_use_key key;
    char                *routed; /* the topic after rewriting and the mountpoint; NULL: no message has been routed */
    char                *rule;   /* that publishes it; or NULL */
    enum publish_origin  origin;
    uint8_t              qos;
    bool                 retain;
    bool                 is_erratic; /* the settings in force have refused it, or have routed it to several topics */
    uint32_t             payload_bytes;
    uint32_t             count; /* messages within a quarter of a second count as one */
    uint64_t             first_ms, last_ms;
    const char          *refusal; /* static; since fleet_usage_watch(); or NULL */
};

/* Starts or stops recording. Thread: main. */
void fleet_usage_record(bool is_on);
/* After the workers have ended. */
void fleet_usage_free(void);

void fleet_usage_each_login(void (*fn)(void *arg, const struct fleet_login_use *login), void *arg);
/* The topics that have had a message. */
void fleet_usage_each_topic(void (*fn)(void *arg, const struct fleet_use *use), void *arg);
/* When a login or topic that has been forgotten for lack of room was last used; 0: none has. */
uint64_t fleet_usage_forgotten_ms(void);

/* Notes the refusals of this use from now on. A message to another topic than `routed`, if that is not empty, counts as one. */
void fleet_usage_watch(struct fleet_use_key key, const char *routed);
/* Ends all watching. */
void fleet_usage_unwatch(void);
/* Only `count`, `last_ms` and `refusal`. All zero if it is unknown. */
struct fleet_use fleet_usage_get(struct fleet_use_key key);
