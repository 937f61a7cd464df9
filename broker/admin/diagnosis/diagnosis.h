#pragma once
/*
 * diagnosis.h - follows the messages of a client, topic or device along their path, for GET /diagnosis.
 *
 *   device ─► login ─► access rule ─► policy ─► links ─► messages ─► session ─┬─► subscribers     receivers.c
 *   └──────────────────────────── sources.c ───────────────────────────────┘  └─► rules ─► actions, or further topics
 *
 * The facts come from other routes of the API, so they cover all nodes. An all-clear needs an observed delivery.
 *
 * Threads    a handler.
 */
#include "broker/admin/api/api.h"
#include "broker/lib/expr/json_text.h"

enum { DIAGNOSIS_RECENT_MS = 600000, DIAGNOSIS_POLL_MS = 250 };
enum { DIAGNOSIS_SLACK_MS = 2500 }; /* between times that come from different threads, nodes or requests */

/* The worst last. */
enum finding { NOT_INVOLVED, PASSES, UNKNOWN, DOUBTFUL, STOPS };

enum stage_id { AT_DEVICE, AT_LOGIN, AT_ACCESS, AT_POLICY, AT_LINKS, AT_MESSAGES, AT_SESSION, AT_SUBSCRIBERS, AT_RULES, AT_ACTIONS };

/* The latest message of a topic, or what a rule republishes for it. All is borrowed from `answers`. */
struct traced_message {
    const char *topic, *publisher;
    json_t     *payload;     /* NULL: it is no text, or not known whole */
    json_t     *via;         /* the IDs of the rules that it has passed; may be NULL */
    uint64_t    seen_ms;     /* 0: none was seen lately */
    uint64_t    latest_ms;   /* it was certainly published by then */
    bool        is_filtered; /* the condition of one of these rules has discarded it */
};

struct diagnosis {
    struct call *call;
    const char  *name, *topic, *device;    /* as asked; "" if not given */
    const char  *client_id;                /* `name`, or that of the client with this user name */
    uint64_t     wait_ms;                  /* how long to wait for a message, and for its delivery */
    uint64_t     retained_ms;              /* when the topic's retained message was published; 0: there is none */

    struct traced_message message;
    bool is_subscriber, is_source_device;  /* the named client, for the topic */
    bool has_named_device;
    bool has_delivery, awaits_delivery;    /* some receiver has got the message; some receiver may still get it */

    /* Borrowed from `answers`. */
    json_t *client;                  /* NULL: there is no such session */
    json_t *client_topics;           /* without a topic: rows of the topic explorer that the client has published */
    json_t *all_refusals, *refusals; /* the newest first; the latter are of this client and topic */
    json_t *rules, *peers;           /* all rules; all sites and links, with the fields that find_peers() adds */
    json_t *receivers, *followed;    /* the latter has topics as keys */

    enum stage_id stage;      /* that diagnosis_say() adds to */
    json_t       *steps[AT_ACTIONS + 1];
    enum finding  worst[AT_ACTIONS + 1];

    json_t *answers;          /* owns all that was read */
    json_t *missing;          /* routes that could not be read, and nodes that did not answer, as keys */
};

/* Takes the value over until the diagnosis ends, and returns it. */
json_t *diagnosis_keep(struct diagnosis *d, json_t *value);
#define DIAGNOSIS_TEXT(d, ...) json_string_value(diagnosis_keep((d), json_sprintf(__VA_ARGS__)))
/* The rows of an answer. If there are more, `rest` counts as missing, which rules out an all-clear. */
json_t *diagnosis_rows(struct diagnosis *d, const json_t *answer, const char *rest);
/* Takes the body over, and returns the status. *answer is valid until the diagnosis ends; NULL unless the status is 200. */
int diagnosis_request(struct diagnosis *d, const char *method, const char *path, json_t *body, json_t **answer);
/* The answer of a route, valid until the diagnosis ends. NULL: not found, or noted in `missing`. */
json_t *diagnosis_get(struct diagnosis *d, const char *path, ...) PRINTF_LIKE(2, 3);
/* A page of the dashboard; valid as long. */
const char *diagnosis_page(struct diagnosis *d, const char *prefix, const char *name);
#define DIAGNOSIS_ESCAPED(d, text) diagnosis_page((d), "", (text))
/* Adds a step to the stage at hand. `page` may be NULL. `seen_ms` is when a message was last seen there; 0: unknown. */
void diagnosis_say(struct diagnosis *d, enum finding finding, const char *page, uint64_t seen_ms, const char *text, ...)
    PRINTF_LIKE(5, 6);
/* Adds a step for a refusal. One that is not recent is only listed. */
void diagnosis_say_refusal(struct diagnosis *d, enum finding finding, const char *page, const char *what,
                           const json_t *row);
/* Whether a refusal is of the client and topic that were asked for. */
MUST_USE bool diagnosis_concerns(const struct diagnosis *d, const json_t *refusal);
/* The recent refusals of a stage whose `key` is `value`; valid until the diagnosis ends. */
json_t *diagnosis_refusals(struct diagnosis *d, const char *stage, const char *key, const char *value);

static inline bool diagnosis_has(const json_t *object, const char *key, const char *text)
{
    return strcmp(json_text_at(object, key), text) == 0;
}
uint64_t diagnosis_time_ms(const json_t *object, const char *key);
MUST_USE bool diagnosis_is_recent(uint64_t time_ms);
/* Whether one of a list of filters matches the topic. */
MUST_USE bool diagnosis_covers(const json_t *filters, const char *topic);
/* Whether the link of a peer takes the topic "inbound" or "outbound". */
MUST_USE bool diagnosis_carries(const json_t *peer, const char *direction, const char *topic);
/* Sets `message` and retained_ms, or client_topics. Waits for a message. */
void diagnosis_find_message(struct diagnosis *d);
/* Of a row of the topic explorer, to which diagnosis_find_message() has added its time. */
struct traced_message diagnosis_message_of(struct diagnosis *d, const json_t *row);
/* Sets `receivers` and their steps. Waits while a delivery is under way. */
void diagnosis_find_receivers(struct diagnosis *d);
/* The parts of that walk; they call each other. The second returns how many rules select the topic. */
void     diagnosis_follow_topic(struct diagnosis *d, const struct traced_message *m);
unsigned diagnosis_follow_rules(struct diagnosis *d, const struct traced_message *m);
void     diagnosis_follow_action(struct diagnosis *d, const struct traced_message *m, const char *id);
/* Joins the different texts of a list; `key` selects a field of its objects, or is NULL. Valid until the diagnosis ends. */
const char *diagnosis_listed(struct diagnosis *d, const json_t *list, const char *key);

typedef void diagnosis_stage_fn(struct diagnosis *d);
diagnosis_stage_fn diagnose_devices, diagnose_login, diagnose_access, diagnose_policy, diagnose_links;
diagnosis_stage_fn diagnose_messages, diagnose_session;
