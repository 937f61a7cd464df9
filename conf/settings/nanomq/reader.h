#pragma once
/*
 * reader.h - what the files of conf/settings/nanomq share. Private to this folder.
 *
 * A translation takes keys from NanoMQ's tree and sets keys of Mainspring's. Taking a key marks it. At the end, the
 * keys that nobody took, and those that got a remark, go into the report.
 *
 * Ownership  all values lie in the arena.
 */
#include "conf/settings/checks/report.h"
#include "conf/settings/hocon/tree.h"

enum { NANOMQ_FILE_BYTES_MAX = 4 * 1024 * 1024, NANOMQ_DEPTH_MAX = 32 };

constexpr size_t KEY_PATH_MAX = 300;

/* conf_value._state of NanoMQ's tree, which is never resolved. Its _resolved holds the remark. */
enum { UNSEEN, ENTERED, TAKEN, WRONG_GUARD };

struct reader {
    struct conf_arena  *arena;
    struct conf_report *report;
    struct conf_value  *in;           /* NanoMQ's settings */
    struct conf_value  *out;          /* Mainspring's */
    const char         *vin;          /* NANOMQ_VIN, or "" */
    const char         *random_id;    /* for client IDs that the file leaves open */
    const char         *default_host; /* of the REST server, if its address is left open */
    const char         *listener_host; /* the same for MQTT; without a file, NANOMQ_ALLOW_ANONYMOUS=true opens it */
};

/* ---- syntax.c, flat.c: text into r->in; false after an error in the report ---- */

MUST_USE bool nanomq_read_file(struct reader *r, const char *path, const struct conf_value *from, struct view *text);
MUST_USE bool nanomq_parse(struct reader *r, const char *file, struct view text, struct conf_value *into);
MUST_USE bool nanomq_parse_flat(struct reader *r, const char *file, struct view text);
bool          nanomq_looks_flat(struct view text);
/* An unquoted value: a boolean, a number, or else a string. */
struct conf_value *nanomq_word(struct reader *r, struct view text, const char *file, uint32_t line);

/* ---- reader.c: taking keys. `path` may have dots. A value of another type gets a remark, and counts as absent. ---- */

struct conf_value *take_any(struct conf_value *object, const char *path);
struct conf_value *take_object(struct reader *r, struct conf_value *object, const char *path);
struct conf_value *take_array(struct reader *r, struct conf_value *object, const char *path);
struct conf_value *take_scalar(struct reader *r, struct conf_value *object, const char *path);
const char        *take_text(struct reader *r, struct conf_value *object, const char *path, const char *otherwise);
bool               take_bool(struct reader *r, struct conf_value *object, const char *path, bool otherwise);
uint64_t           take_number(struct reader *r, struct conf_value *object, const char *path, uint64_t otherwise);
uint64_t           take_duration_ms(struct reader *r, struct conf_value *object, const char *path, uint64_t otherwise);
uint64_t           take_size(struct reader *r, struct conf_value *object, const char *path, uint64_t otherwise);
/* Item i of an array or an object, if it is an object. */
struct conf_value *take_item(struct reader *r, struct conf_value *list, size_t i);
/* Without marking it. */
struct conf_value *peek(struct conf_value *object, const char *path);
static inline size_t count_of(const struct conf_value *list) { return list ? list->count : 0; }

/* One line in the report for v; what lies within it is not reported. NULL does nothing. */
void remark(struct reader *r, struct conf_value *v, enum conf_severity severity, const char *fmt, ...)
    PRINTF_LIKE(4, 5);
/* A notice for each of the space-separated keys that is there. */
void remark_no_effect(struct reader *r, struct conf_value *object, const char *keys, const char *why);
/* A warning for a value of a listener with which NanoMQ does not start. The listener refuses every client. */
void remark_wrong_guard(struct reader *r, struct conf_value *v, const char *why);
/* The key of member or item i of `v`, whose own key is `path`. */
void write_member_path(char out[static KEY_PATH_MAX], const char *path, const struct conf_value *v, size_t i);
/* Whether NanoMQ is known to do nothing with a key that no translation has taken. */
bool is_ignored_by_nanomq(const char *path);
void report_keys(struct reader *r);

/* ---- reader.c: setting keys. A new value has the file and line of `origin`, or else of its object. ---- */

char *reader_printf(struct reader *r, const char *fmt, ...) PRINTF_LIKE(2, 3);
char *reader_replace(struct reader *r, const char *text, const char *what, const char *by);
/* `name` is one key, and may have dots. */
struct conf_value *put_object(struct reader *r, struct conf_value *object, const char *path, const char *name,
                              const struct conf_value *origin);
struct conf_value *put_array(struct reader *r, struct conf_value *object, const char *path);
struct conf_value *append_object(struct reader *r, struct conf_value *array, const struct conf_value *origin);
void               append_text(struct reader *r, struct conf_value *array, const char *text);
void put_value(struct reader *r, struct conf_value *object, const char *path, struct conf_value *v);
void put_text(struct reader *r, struct conf_value *object, const char *path, const char *text);    /* NULL: nothing */
void put_word(struct reader *r, struct conf_value *object, const char *path, const char *fmt, ...) PRINTF_LIKE(4, 5);
void put_bool(struct reader *r, struct conf_value *object, const char *path, bool value);
/* Copies one scalar, or the scalars of an object, if it is there. */
void copy_scalar(struct reader *r, struct conf_value *from, const char *key, struct conf_value *to, const char *path);
void copy_pairs(struct reader *r, struct conf_value *from, const char *key, struct conf_value *to, const char *path);

/* ---- translation ---- */

void translate_broker(struct reader *r);
void translate_auth(struct reader *r);
void translate_bridges(struct reader *r);
void translate_webhook(struct reader *r);
void translate_rules(struct reader *r);
void translate_unknown_guards(struct reader *r); /* after the others */

/* bridges.c: "mqtt-tcp://h:p" as "mqtt://h:p"; NULL for QUIC and unknown schemes. */
const char *bridge_address(struct reader *r, const char *url);
/* connectors.mqtt.NAME with server and login, from the keys that bridges and repub rules share. */
struct conf_value *put_mqtt_connector(struct reader *r, const char *name, struct conf_value *from, const char *address,
                                      const char *client_id);
/* The client side of TLS, from an `ssl` section. */
void put_client_tls(struct reader *r, struct conf_value *from, struct conf_value *to);
/* rules.c: a rule with one action "TYPE:NAME", or with none yet. */
struct conf_value *put_rule(struct reader *r, const char *id, const struct conf_value *origin, const char *sql,
                            const char *action);
/* An SQL expression whose value is this text. */
const char *sql_text(struct reader *r, const char *text);
/* Whether the text can stand behind FROM. If not, `v` gets an error. */
MUST_USE bool check_filter(struct reader *r, struct conf_value *v, const char *filter);
