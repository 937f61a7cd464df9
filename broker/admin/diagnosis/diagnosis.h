#pragma once
/*
 * diagnosis.h - follows the messages of a client, topic or device along their path, for GET /diagnosis.
 *
 *   device ─► login ─► access rule ─► policy ─► links ─► messages ─► subscribers ─► rules ─► actions
 *   └────────────────── sources.c ──────────────────┘   └────── targets.c ─────┘   └─── rules.c ──┘
 *
 * After the messages, sources.c also checks the named client's session, and whether the messages concern the named client or device.
 * Each stage reads other routes of the API, so it speaks for all nodes. A stage passes only on evidence; without any, it is unknown.
 *
 * Threads    a handler.
 */
#include "broker/admin/api/api.h"
#include "broker/lib/expr/json_text.h"

enum { DIAGNOSIS_RECENT_MS = 600000 };

/* The worst last. */
enum finding { NOT_INVOLVED, PASSES, UNKNOWN, DOUBTFUL, STOPS };

/* What the stage of devices has found under a name. A site reports its devices without their topics. */
enum device_match { NO_DEVICE, DEVICE_EXISTS, DEVICE_PUBLISHES_TOPIC };

struct diagnosis {
    struct call *call;
    const char  *name, *topic, *device;    /* as asked; "" if not given */
    const char  *client_id;                /* `name`, or that of the client with this user name */
    uint64_t     now_ms;                   /* since 1970 */
    uint64_t     seen_ms;                  /* the latest message on the topic, if it is recent; else 0 */
    const char  *publisher;                /* the client ID of that message */
    json_t      *payload;                  /* of that message, borrowed; NULL: it is no text, or not known whole */
    uint64_t     retained_ms;              /* when the topic's retained message was published; 0: there is none */

    enum device_match name_match, device_match; /* of `name` and of `device` */
    bool              has_own_device;           /* a device that this broker reads publishes the topic */

    /* Borrowed from `answers`. */
    json_t *client;           /* NULL: there is no such session */
    json_t *refusals;         /* of this client and topic, the newest first */
    json_t *rules;            /* that select the topic; after the stage of rules, those that take part */
    json_t *subscriptions;    /* that match it */
    json_t *streams, *queues; /* that keep it */
    json_t *peers;            /* sites and links */

    json_t *answers;          /* owns all that was read */
    json_t *steps;            /* of the stage at hand */
    json_t *missing;          /* routes that could not be read, and nodes that did not answer, as keys */
};

/* A text as it stands in a path; valid until the diagnosis ends. */
const char *diagnosis_escaped(struct diagnosis *d, const char *text);
/* The answer of a route, valid until the diagnosis ends. NULL: not found, or noted in `missing`. */
json_t *diagnosis_get(struct diagnosis *d, const char *path, ...) PRINTF_LIKE(2, 3);
/* A page of the dashboard; valid as long. */
const char *diagnosis_page(struct diagnosis *d, const char *prefix, const char *name);
/* Adds a step to the stage at hand. `page` may be NULL. `seen_ms` is when a message was last seen there; 0: unknown. */
void diagnosis_say(struct diagnosis *d, enum finding finding, const char *page, uint64_t seen_ms, const char *text, ...)
    PRINTF_LIKE(5, 6);

/* 0: the object has no such number, or time. */
static inline long long diagnosis_number(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}
uint64_t diagnosis_time_ms(const json_t *object, const char *key);
MUST_USE bool diagnosis_is_recent(const struct diagnosis *d, uint64_t time_ms);
/* Whether one of a list of filters matches the topic. */
MUST_USE bool diagnosis_covers(const json_t *filters, const char *topic);
/* Whether the link of a peer takes the topic "up" or "down". */
MUST_USE bool diagnosis_carries(const json_t *peer, const char *direction, const char *topic);
/* Sets seen_ms, publisher, payload and retained_ms. Waits for a message as long as the request says. */
void diagnosis_find_message(struct diagnosis *d);
/* Joins the texts of a list; `key` selects a field of its objects, or is NULL. Valid until the diagnosis ends. */
const char *diagnosis_listed(struct diagnosis *d, const json_t *list, const char *key);

typedef void diagnosis_stage_fn(struct diagnosis *d);
diagnosis_stage_fn diagnose_devices, diagnose_login, diagnose_access, diagnose_policy, diagnose_links;
diagnosis_stage_fn diagnose_messages, diagnose_session, diagnose_subscribers, diagnose_rules, diagnose_actions;
