#pragma once
/*
 * conduit.h - one entry of connectors, actions or sources: its settings, its link to the server, and its status.
 *
 *     connecting ──► connected ◄──► disconnected          conduit_up() tries, no more often than its back-off says
 *
 * The back-off has jitter and goes from half a second to half a minute; nothing is
 * dropped by it, and whoever waits for it is woken when the node stops.
 *
 * A source waits for its server all the time, and has its own thread. The others have one only during a step (scheduler.h).
 *
 * Ownership  conduit_new() returns it, conduit_free() ends and frees it.
 * Threads    new, start, free: main. conduit_status: any. The rest: within its steps.
 */
#include <pthread.h>
#include <semaphore.h>

#include "bridge/delivery/connector.h"
#include "bridge/delivery/quota.h"
#include "bridge/delivery/scheduler.h"
#include "broker/lib/base/mailbox.h"

enum conduit_role { CONDUIT_CONNECTOR, CONDUIT_ACTION, CONDUIT_SOURCE, CONDUIT_ROLES };
extern const char *const conduit_roots[CONDUIT_ROLES];    /* "connectors" ... */

enum conduit_state { CONDUIT_CONNECTING, CONDUIT_CONNECTED, CONDUIT_DISCONNECTED };

/* What may stand beside the settings of a type. */
#define CONDUIT_COMMON(F)                                                                                             \
    F(BOOL,    enable,           "true", NULL, "Whether it is enabled.")                                           \
    F(STRING,  connector,        "",     NULL, "Actions, sources: the connector of the same type.")                \
    F(STRING,  description,      "",     NULL, "Free-text description.")                                           \
    F(STRINGS, tags,             "",     NULL, "Free-text tags.")                                                  \
    F(RAW,     parameters,       NULL,   IS(.is_collection = true), "Actions, sources: parameters of the connector type.")              \
    F(RAW,     resource_opts,    NULL,   IS(.is_collection = true), "Queue, batches, health checks.")                                   \
    F(RAW,     fallback_actions, NULL,   NULL, "Actions: fallback actions for refused records.")
struct conduit_common {
    CONDUIT_COMMON(CONF_SECTION_FIELD)
};
conf_schema_fn conduit_common_schema;

/* resource_opts. What is not here EMQX has and we need not; it is accepted. */
#define CONDUIT_OPTIONS(F)                                                                                            \
    F(DURATION, health_check_interval, "15s",  NULL, "Interval between health checks of an idle connection.")      \
    F(DURATION, request_timeout, "30s", "infinity",                                                                 \
      "Time after which an unanswered request is reported. One that writes records is repeated only after eight "      \
      "times as long, or five minutes.")                                                                               \
    F(DURATION, max_reconnect_interval, "30s", NULL, "Longest pause between two attempts to connect.")             \
    F(DURATION, request_ttl, "infinity", "infinity", "If set, older records are dropped.")                             \
    F(DURATION, refuse_after, "5m", "infinity",                                                                        \
      "A record that gets HTTP 500 or a statement timeout for this long, while others are accepted, is refused.")      \
    F(UINT,     inflight_window, "0",    NULL, "Maximum records in flight. 0: the type's default.")                \
    F(UINT,     batch_size, "1",         NULL, "Batch size to wait for, for up to batch_time.")                    \
    F(BYTES,    batch_bytes, "1MB",      NULL, "Maximum bytes in flight. A single larger record is still sent.")               \
    F(DURATION, batch_time, "0ms",       NULL, "Maximum time to wait for a batch to fill.")                        \
    F(BYTES,    max_buffer_bytes, "infinity", "infinity", "Maximum size of the queue on disk.")                    \
    F(UINT,     max_buffer_records, "infinity", "infinity", "Maximum number of queued records.")                   \
    F(DURATION, max_buffer_age, "infinity", "infinity", "Age at which a queued record is dropped.")                \
    F(DURATION, stall_alarm_after, "1m", "infinity",                                                                   \
      "Raise an alarm when records wait and none has left the queue for this long.")                                   \
    F(DURATION, age_alarm_after, "10m",  "infinity", "Raise an alarm when the oldest record has waited this long.") \
    F(BOOL,     replicated, "true",      NULL, "In a cluster, store the queue on several nodes. false: each node has its own.") \
    F(BOOL,     undefined_vars_as_null, "false", NULL,                                                                 \
      "true: templates write a missing value as nothing in text. false: as rule_engine.sql_dialect says.")             \
    F(STRING, overflow, "auto",                                                                                        \
      IS(.one_of = "auto isolate backpressure drop_oldest drop_new",                                                   \
         .means = "drop_newest=drop_new reject_new=backpressure"),                                                     \
      "Policy of a full queue. backpressure refuses publishers. isolate does so only if their message has no other "   \
      "receiver, and else drops the record. auto: backpressure; isolate on a gateway and in the legacy profile.")
struct conduit_options {
    CONDUIT_OPTIONS(CONF_SECTION_FIELD)
};
conf_schema_fn conduit_options_schema;

struct conduit;
/* May block. Returns when the next step is due, unless a letter comes first (monotonic ms; 0: at once). Once `stopping` is set, it
 * returns TASK_ENDED. */
typedef uint64_t conduit_step_fn(struct conduit *l);

struct conduit {
    enum conduit_role               role;
    const struct connector_type *type;
    char                        *id;            /* "pgsql:plant" */
    char                        *text;          /* of all its settings: equal texts mean that nothing changed */
    struct conf                 *conf;          /* one reference */
    struct conf_section          common, options, server, parameters;
    struct connector_place       place;
    bool                         is_switched_off;    /* its connector has enable = false, so conduit_up() never connects */
    bool                         writes_segments;
    struct segment_limits        segment_limits;    /* all zero otherwise */
    struct mailbox              *mailbox;       /* NULL: it does not run */
    atomic_bool                  stopping;
    atomic_ullong                received;      /* messages of a source */
    void                        *handle;        /* the type's; NULL: not connected */
    void                        *owner;         /* whoever runs it */
    struct sender               *sender;        /* of an action that runs */
    struct quota                 quota;         /* of an action */
    /* its own */
    pthread_t                    _thread;       /* of a source */
    struct task                  _task;         /* of the others */
    conduit_step_fn             *_step;
    sem_t                        _ended;
    atomic_bool                  _hurry;        /* somebody wants it to be tried now */
    unsigned                     _failures;     /* since the last success */
    uint64_t                     _next_ms;      /* monotonic: not before */
    uint64_t                     _rejected_ms;  /* since when this handle has got only errors; 0: it has not */
    unsigned                     _rebuilds;     /* since a record was last accepted */
    uint64_t                     _checked_ms;
    char                        *_alarm;        /* the name of its alarm while that is active */
    bool                         _open_failed;  /* the last failure was one to connect */
    pthread_mutex_t              _lock;
    enum conduit_state              _state;        /* GUARDED_BY(_lock) */
    char                         _reason[200];  /* GUARDED_BY(_lock) */
    char                         _stall[200];   /* GUARDED_BY(_lock); "": it is not stalled */
    char                         _partial[300]; /* GUARDED_BY(_lock); why some records wait while it is connected */
};

static inline const struct conduit_common  *conduit_common(const struct conduit *l) { return l->common.settings; }
static inline const struct conduit_options *conduit_options(const struct conduit *l) { return l->options.settings; }

/* Whether an entry of connectors, actions or sources is switched on. */
bool conduit_entry_is_enabled(const struct conf_value *entry);
/* From the configuration; `value` is what stands there. NULL: `why` says what is wrong with the settings. */
struct conduit *conduit_new(enum conduit_role role, const char *type, const char *name, const struct conf_value *value,
                            struct conf *conf, const char *node, struct buffer *why);
/* The same for a type that connector_type_find() does not know. */
struct conduit *conduit_new_of_type(const struct connector_type *t, enum conduit_role role, const char *type,
                                    const char *name, const struct conf_value *value, struct conf *conf,
                                    const char *node, struct buffer *why);
MUST_USE bool conduit_start(struct conduit *l, conduit_step_fn *step, void *owner);
/* All of them are told before the first is waited for. */
void conduit_tell_to_stop(struct conduit *l);
/* False: it did not end in time (a library that waits, a name that is looked up), and still runs. */
MUST_USE bool conduit_join(struct conduit *l, uint64_t deadline_ms);
void conduit_free(struct conduit *l);    /* waits for its end; NULL does nothing */
/* Nobody is left who could post a letter. */
void conduits_end(void);

/* Raises EMQX's alarm for a resource that is down, and returns its name ("action:pgsql:plant"), to be freed. Thread: any. */
MUST_USE char *conduit_raise_alarm(enum conduit_role role, const char *id, const char *why);

/* Copies the reason, "" when all is well. */
enum conduit_state conduit_status(struct conduit *l, char *reason, size_t size);
const char     *conduit_state_word(enum conduit_state state);

/* Whatever the back-off says, it is tried now. Thread: main. */
void conduit_hurry(struct conduit *l);

/* ---- within a step ---- */

/* Opens letters; waits for one until `until_ms` at most, or for the node to stop. False: there was none. */
bool conduit_wait(struct conduit *l, uint64_t until_ms);
/* False: not connected; conduit_retry_ms() says when to ask again (monotonic). */
MUST_USE bool conduit_up(struct conduit *l);
uint64_t      conduit_retry_ms(const struct conduit *l);
/* The server answered: the back-off begins anew, unless it owes more (connector_type.is_ready). */
void conduit_worked(struct conduit *l);
/* It did, but nothing is to be sent for so long. */
void conduit_pause(struct conduit *l, uint64_t ms);
/* It did not. The handle is closed when `lost`; not before wait_ms it is tried again (0: as the back-off says). */
void conduit_failed(struct conduit *l, bool lost, uint64_t wait_ms, const char *why);
/* The server has accepted or finally refused a record, so the client works and the back-off begins anew. */
void conduit_note_progress(struct conduit *l);
/* An attempt has ended with errors only, and left the handle open. If that lasts, the fault may lie in the client's own state,
 * and the handle is closed. `has_flights`: that would repeat unanswered records, so it happens later. */
void conduit_note_rejection(struct conduit *l, bool has_flights);
/* For an open() or check() that is about to fail: the server has asked for this pause before the next attempt. */
void conduit_note_retry_after(uint64_t ms);
/* Closes the handle because of a record; the status stays. It connects again after `ms`. */
void conduit_reconnect(struct conduit *l, uint64_t ms);
/* The server answers but rejects every record, for this reason; NULL: no longer. The status is `disconnected` meanwhile. */
void conduit_set_stalled(struct conduit *l, const char *why);
/* Records wait for a part of the server or behind a rejected one, for this reason; NULL: no longer. The status stays `connected`. */
void conduit_set_partial_failure(struct conduit *l, const char *why);
/* Asks an idle server, as often as the settings say. */
void     conduit_check(struct conduit *l);
uint64_t conduit_check_due_ms(const struct conduit *l);    /* monotonic */
/* The step of a connector, which only checks that its server is there. */
conduit_step_fn conduit_watch;
/* Connects once and says how that went: for probes, which end early once *given_up is true. Thread: any that may wait. */
MUST_USE enum status conduit_probe(struct conduit *l, const atomic_bool *given_up, char *error, size_t size);
