#pragma once
/*
 * conf.h - every setting of the broker, as an immutable snapshot.
 *
 *   built-in defaults < base.hocon < cluster.hocon < the file < EMQX_* < MAINSPRING_* < command line
 *        (rows)                                      (HOCON)          (environment)
 *
 * A setting exists once, as a row in conf/schema/(section).def. The structs
 * below, the parser, range checks, conf/reference.md and
 * conf/mainspring.conf come from those rows: a key `mqtt.max_inflight` is the
 * field conf->mqtt.max_inflight.
 *
 * Ownership  conf_load() returns one reference. Strings and lists live as
 *            long as the snapshot; strings are never NULL.
 * Threads    a snapshot is read-only and may be read from any thread; ref and
 *            unref are atomic. conf_load() and conf_diff(): any one thread.
 * Units      durations in milliseconds, sizes in bytes. "infinity" is
 *            UINT64_MAX (UINT32_MAX for counts), "disabled" and "auto" are 0.
 * Failure    conf_load() writes *out only when the report has no error.
 */
#include <stdio.h>

#include "broker/lib/base/status.h"
#include "broker/lib/base/view.h"
#include "conf/settings/hocon/value.h"

#define CONF_INFINITY     UINT64_MAX    /* a duration or size without end */
#define CONF_INFINITY_U32 UINT32_MAX    /* a count without limit */
/* The default "auto" of a limit whose lowest value is a number. */
#define CONF_AUTO_LIMIT     (CONF_INFINITY - 1)
#define CONF_AUTO_LIMIT_U32 (CONF_INFINITY_U32 - 1)

/* The placeholders of templates about a client, as template_check_names() takes them: what client_info_lookup() knows, and what a
 * login and an authorization request add. */
#define CONF_CLIENT_PLACEHOLDERS                                                                                      \
    "clientid username zone listener peerhost peerport host port sockport cert_common_name cn cert_subject dn "       \
    "cert_issuer cert_serial cert_fingerprint peersni client_attrs.*"
#define CONF_LOGIN_PLACEHOLDERS CONF_CLIENT_PLACEHOLDERS " password cert_pem"
#define CONF_ACCESS_PLACEHOLDERS CONF_CLIENT_PLACEHOLDERS " action access topic qos retain mountpoint proto_name cert_pem"

/* What EMQX has in the `topology` of a MongoDB connection. */
#define CONF_MONGODB_TOPOLOGY_KEYS                                                                                     \
    "connect_timeout_ms pool_size max_overflow overflow_ttl overflow_check_period local_threshold_ms "                 \
    "socket_timeout_ms server_selection_timeout_ms wait_queue_timeout_ms heartbeat_frequency_ms "                      \
    "min_heartbeat_frequency_ms"

/* When a changed setting is obeyed. */
enum conf_applies {
    AT_ONCE,                /* by everything, now */
    AT_CONNECT,             /* by clients that connect from now on */
    AT_LISTENER_RESTART,    /* by the listener when it is opened again */
    AT_RESTART,             /* by the node when it is started again */
};

/* amount 0: no limit. Otherwise `amount` per `period_ms`. */
struct conf_rate {
    uint64_t amount;
    uint64_t period_ms;
};

/* host "" is all interfaces, both families; IPv6 without brackets. */
struct conf_addr {
    char     host[64];
    uint16_t port;
};

struct conf_strings {
    char **items;
    size_t count;
};

struct conf_uint_entry {
    char    *key;
    uint32_t value;
};

struct conf_uint_map {
    struct conf_uint_entry *items;
    size_t                  count;
};

struct conf_arena;
struct nanomq;

enum conf_listener_type { CONF_TCP, CONF_SSL, CONF_WS, CONF_WSS, CONF_LISTENER_TYPES };
const char *conf_listener_type_name(enum conf_listener_type type);
/* "tcp:default"; *name points into it. False: not of that form. */
MUST_USE bool conf_listener_parse(const char *id, enum conf_listener_type *type, const char **name);

/* ---- enumerations, from conf/schema/enums.def -------------------------------------------------------------------- */

#define ENUM(tag) enum tag {
#define VALUE(constant, word) constant,
#define ENUM_END(tag) };
#include "conf/schema/enums.def"
#undef ENUM
#undef VALUE
#undef ENUM_END

/* ---- one struct per section, from conf/schema/all.def: `SECTION(mqtt, ...)` is struct conf_mqtt ------------------ */

#define CONF_C_BOOL       bool
#define CONF_C_UINT       uint32_t
#define CONF_C_DURATION   uint64_t    /* ms */
#define CONF_C_DURATION_S uint64_t    /* ms too; a bare number in the file means seconds */
#define CONF_C_BYTES      uint64_t
#define CONF_C_PERCENT    double      /* 0..1 */
#define CONF_C_NUMBER     double
#define CONF_C_STRING     char *
#define CONF_C_SECRET     char *
#define CONF_C_RATE       struct conf_rate
#define CONF_C_IP_PORT    struct conf_addr
#define CONF_C_STRINGS    struct conf_strings
#define CONF_C_UINT_MAP   struct conf_uint_map
#define CONF_C_RAW        const struct conf_value *    /* as written, for whoever reads it; NULL where absent */

/* A row without text does not compile. */
#define CONF_HAS_TEXT(name, text) _Static_assert(sizeof("" text) > 1, "the setting " #name " has no text")

/* tests/long/test_settings_are_read.py defines this, so that the compiler names every use of a field. */
#ifndef CONF_FIELD_MARK
#define CONF_FIELD_MARK
#endif

#define FIELD(name, TYPE, dflt, min, max, applies, text) CONF_HAS_TEXT(name, text); CONF_C_##TYPE name CONF_FIELD_MARK;
#define CHOICE(name, tag, dflt, applies, text, ...)      CONF_HAS_TEXT(name, text); enum tag name CONF_FIELD_MARK;
#define CHILD(name, tag, text, ...)                      CONF_HAS_TEXT(name, text); struct conf_##tag name;
#define CHILD_AS(field, name, tag, text)                 CHILD(field, tag, text)
#define LIST(name, tag, applies, text) \
    CONF_HAS_TEXT(name, text);         \
    struct conf_##tag *name;           \
    size_t             name##_count;
#define MAP(name, tag, applies, text) \
    CONF_HAS_TEXT(name, text);        \
    struct conf_##tag *name;          \
    size_t             name##_count;
#define KEY(name, text)        \
    CONF_HAS_TEXT(name, text); \
    char *name;
#define TYPE_KEY(name, text)   \
    CONF_HAS_TEXT(name, text); \
    enum conf_listener_type name;
#define LISTENERS                                        MAP
#define ALIAS(old, name)
#define COMPAT(name, dflt)
#define LEGACY(name, dflt)
#define LATER(name)

#define SECTION(tag, text) struct conf_##tag { CONF_HAS_TEXT(tag, text);
#define SECTION_END(tag) };
#include "conf/schema/all.def"
#undef SECTION
#undef SECTION_END

/* What refuses everybody because a setting that guards it is not supported. */
enum conf_guard_scope {
    CONF_GUARD_NOTHING,    /* there is only an alarm */
    CONF_GUARD_CLIENTS,    /* every MQTT listener */
    CONF_GUARD_LOGINS,     /* logins to the dashboard with a password */
    CONF_GUARD_BACKEND,    /* one authenticator or authorization source */
    CONF_GUARD_TENANTS,    /* MQTT clients with the attribute tns */
    CONF_GUARD_TLS,        /* one listener, by its ssl_options */
    CONF_GUARD_CONNECTORS, /* every connector */
};

struct conf_missing_guard {
    enum conf_guard_scope scope;
    const void           *owner;      /* BACKEND: its conf_authenticator or conf_authz_source; TLS: its conf_ssl_options */
    const char           *key;
    const char           *message;    /* the consequence, and what to do */
};

/* What applies to the clients of one listener. A policy without rules has `enable` false. */
struct conf_listener_policy {
    struct conf_topic_policy own;       /* the listener's rules */
    struct conf_topic_policy inherited; /* the broker's rules that the listener does not replace */
};

/* A topic prefix that belongs to a feature of EMQX which is enabled in the settings, and which Mainspring lacks. */
struct conf_reserved_prefix {
    const char *prefix;  /* "$queue/" */
    const char *setting; /* "mq.enable" */
};

/* Derived from the settings by conf/settings/features/topic_rules.c. */
struct conf_topic_rules {
    bool                         any;       /* there is a policy or a reserved prefix */
    struct conf_topic_policy     broker;    /* for messages that do not come through a listener */
    struct conf_listener_policy *listeners; /* in the order of conf.listeners */
    struct conf_reserved_prefix *reserved;
    size_t                       reserved_count;
};

/*
 * The snapshot. Its fields are the rows of conf/schema/root.def:
 *   node mqtt listeners[listeners_count] zones[zones_count] retainer delayed
 *   rewrite[rewrite_count] auto_subscribe broker sys_topics authorization log …
 * zones[0] is "default", the node-wide values; every other zone is already
 * the node-wide values with its own laid over them.
 */
struct conf {
    atomic_uint        _refs;
    struct conf_arena *_arena;      /* all of the snapshot's memory */
    struct conf_value *_tree;       /* what was set, before defaults; RAW fields point into it */
    char              *file;        /* the main file, "" when there is none */
    char              *etc_dir;     /* ${EMQX_ETC_DIR}: where the main file is */
    char              *log_dir;     /* ${EMQX_LOG_DIR} */
    char              *data_dir;    /* ${EMQX_DATA_DIR}: from the command line, else node.data_dir, else ./data */
    struct conf_topic_rules    topic_rules;
    struct conf_missing_guard *missing_guards;
    size_t                     missing_guard_count;
    struct conf_issue         *_invalid; /* conf_find_invalid() */
    size_t                     _invalid_count;
    struct conf_closed_entry  *_closed; /* conf_closing_key() */
#define SECTION(tag, text)
#define SECTION_END(tag)
#include "conf/schema/root.def"
#undef SECTION
#undef SECTION_END
};

#undef FIELD
#undef CHOICE
#undef CHILD
#undef CHILD_AS
#undef LIST
#undef MAP
#undef KEY
#undef TYPE_KEY
#undef LISTENERS
#undef ALIAS
#undef COMPAT
#undef LEGACY
#undef LATER

/* ---- loading ----------------------------------------------------------------------------------------------------- */

/* CONF_INVALID is a wrong value that an earlier release accepted: an error in `check` and over REST, and an alarm at a start or
 * reload. conf_load() succeeds with it, and keeps it in the snapshot instead of the report. */
enum conf_severity { CONF_NOTICE, CONF_WARNING, CONF_ERROR, CONF_INVALID };

struct conf_issue {
    enum conf_severity severity;
    char              *file;       /* or "environment", "command line", "" */
    uint32_t           line;       /* 0 where there is none */
    char              *key;        /* dotted path, "" where there is none */
    char              *message;
};

struct conf_report {
    struct conf_issue *items;
    size_t             count;
    size_t             errors;
    size_t             warnings;
    size_t             invalid;
};

void conf_report_init(struct conf_report *r);
void conf_report_fini(struct conf_report *r);
/* One line each: `error mainspring.conf:12 mqtt.max_qos_allowed: 3 is above 2`. */
void conf_report_print(const struct conf_report *r, FILE *to);

/* Adds an issue, unless the same one is there already. file and key may be NULL. */
void conf_report_add(struct conf_report *r, enum conf_severity severity, const char *file, uint32_t line,
                     const char *key, const char *fmt, ...) PRINTF_LIKE(6, 7);
/* Turns each CONF_INVALID into a CONF_ERROR. */
void conf_report_make_strict(struct conf_report *r);
/* Adds an issue about a key, at the line of the key or of the nearest section around it that is set. */
void conf_report_at(struct conf_report *r, const struct conf *c, enum conf_severity severity, const char *key,
                    const char *fmt, ...) PRINTF_LIKE(5, 6);

/* Borrowed for the call; zero is built-in defaults and nothing else. */
struct conf_source {
    const char        *file;              /* main file; NULL: none. base.hocon is looked for beside it */
    const char        *data_dir;          /* from the command line: wins over node.data_dir; NULL: not given */
    char *const       *environment;       /* as environ; NULL: none */
    const char *const *overrides;         /* "mqtt.max_inflight=10", laid over everything else */
    size_t             override_count;
    bool               skips_secret_files;    /* "file://" secrets stay unread: for commands that only need the data folder */
    struct nanomq     *nanomq;            /* a nanomq.conf in place of `file` (nanomq/nanomq.h); NULL: none */
};

/* Adds to the report (initialised by the caller) and writes *out when it holds no error. ST_NOT_FOUND: no such main
 * file; ST_INVALID: see the report. */
MUST_USE enum status conf_load(const struct conf_source *src, struct conf **out, struct conf_report *report);

struct conf *conf_ref(struct conf *c);
void         conf_unref(struct conf *c);    /* NULL does nothing */

/* ---- asking ------------------------------------------------------------------------------------------------------ */

/* The zone of that name, else zones[0]; never NULL. */
const struct conf_zone *conf_zone_find(const struct conf *c, const char *name);

/* mqtt.idle_timeout for a timer: "infinity" is ten years, so that sums do not overflow. */
static inline uint64_t conf_idle_timeout_ms(const struct conf_zone *zone)
{
    return min_u64(zone->mqtt.idle_timeout, UINT64_C(3650) * 86400 * 1000);
}

/* durable_sessions.enable, node-wide or of some zone. */
MUST_USE bool conf_keeps_sessions(const struct conf *c);
/* Whether it has federation links, or accepts sites. */
MUST_USE bool conf_federates(const struct conf *c);

const struct conf_listener *conf_listener_find(const struct conf *c, enum conf_listener_type type, const char *name);

/* Writes "listeners.tcp.default". A name with a dot is quoted. */
void conf_listener_key(const struct conf_listener *l, char *out, size_t size);

/* False for a default ssl or wss listener without ssl_options, which only opens if the default certificate exists. */
bool conf_listener_names_certificate(const struct conf *c, const struct conf_listener *l);

/* The first missing guard with this scope and owner, or NULL. */
const struct conf_missing_guard *conf_missing_guard_find(const struct conf *c, enum conf_guard_scope scope,
                                                         const void *owner);

/* Adds the CONF_INVALID issues that the loader found. */
void conf_find_invalid(const struct conf *c, struct conf_report *r);
/* The key of a wrong value because of which an authenticator, authorization source or role must refuse everybody, or NULL. */
const char *conf_closing_key(const struct conf *c, const void *entry);

/* The override for a shared group, or NULL. */
const struct conf_shared_group *conf_shared_group_find(const struct conf *c, struct view name);

/* Whether file, environment or command line says anything about a key ("authorization.no_match"). */
bool conf_key_is_set(const struct conf *c, const char *key);

/* Whether EMQX has such a key at the top and this build does not use it yet. */
bool conf_root_is_later(struct view name);

/* A running value as text, a secret as ******. ST_NOT_FOUND: no such key; ST_LIMIT: buf is too small. */
MUST_USE enum status conf_key_get(const struct conf *c, const char *key, char *buf, size_t size);

/* `path` with ${EMQX_ETC_DIR}, ${EMQX_LOG_DIR}, ${EMQX_DATA_DIR} (or ${MAINSPRING_...}) put in. To be freed. */
char *conf_expand_path(const struct conf *c, const char *path) __attribute__((returns_nonnull));

/* The word for an enumerator, e.g. conf_share_strategy_word(CONF_SHARE_LOCAL) is "local". */
#define ENUM(tag) const char *tag##_word(enum tag value);
#define VALUE(constant, word)
#define ENUM_END(tag)
#include "conf/schema/enums.def"
#undef ENUM
#undef VALUE
#undef ENUM_END

/* ---- changing ---------------------------------------------------------------------------------------------------- */

/* NULL before: the key (a listener, a zone, a list element) is new; NULL after: it is gone. Secrets as ******. */
typedef void conf_change_fn(void *arg, const char *key, const char *before, const char *after,
                            enum conf_applies applies);

/* Calls fn for each key that differs, in order of the file's sections; returns how many did. fn may be NULL. */
size_t conf_diff(const struct conf *before, const struct conf *after, conf_change_fn *fn, void *arg);
