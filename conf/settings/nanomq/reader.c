/* reader.c - taking keys from NanoMQ's tree, setting those of Mainspring's, and the report. See reader.h. */
#include "conf/settings/nanomq/reader.h"

#include <fnmatch.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "conf/settings/nanomq/unread_keys.h"

#define IGNORED       "is ignored, as by NanoMQ"
#define UNKNOWN       "is an unknown key"
#define WRONG_TYPE    IGNORED ", and the default applies"
#define NO_PROTECTION ": it looks like protection, but PROTECTS NOTHING"

enum { REPORTED_MAX = 1000 };

static char *format(struct reader *r, const char *fmt, va_list args) PRINTF_LIKE(2, 0);
static char *format(struct reader *r, const char *fmt, va_list args)
{
    char *heap, *text;

    if (vasprintf(&heap, fmt, args) < 0)
        abort();
    text = conf_arena_text(r->arena, view_of(heap));
    free(heap);
    return text;
}

char *reader_printf(struct reader *r, const char *fmt, ...)
{
    va_list args;
    char   *text;

    va_start(args, fmt);
    text = format(r, fmt, args);
    va_end(args);
    return text;
}

char *reader_replace(struct reader *r, const char *text, const char *what, const char *by)
{
    struct buffer b;
    char         *result;

    buffer_init(&b);
    for (const char *hit; (hit = strstr(text, what)); text = hit + strlen(what))
        buffer_printf(&b, "%.*s%s", (int)(hit - text), text, by);
    buffer_append_view(&b, view_of(text));
    result = conf_arena_text(r->arena, buffer_view(&b));
    buffer_fini(&b);
    return result;
}

/* ---- taking ---- */

/* NanoMQ does not mind the letter case of a key. */
static struct conf_value *member(const struct conf_value *object, struct view name)
{
    struct conf_value *v = conf_value_get(object, name);

    for (size_t i = 0; !v && object && object->type == CONF_V_OBJECT && i < object->count; i++) {
        if (strncasecmp(object->keys[i], name.p, name.len) == 0 && object->keys[i][name.len] == '\0')
            v = object->items[i];
    }
    return v;
}

static struct conf_value *find_path(struct conf_value *v, const char *path, bool mark)
{
    for (struct view left = view_of(path); v && left.len > 0;) {
        struct view name = { left.p, view_find(left, '.') };

        if (mark && v->type == CONF_V_OBJECT && v->_state == UNSEEN)
            v->_state = ENTERED;
        v = member(v, name);
        left = view_skip(left, min_size(name.len + 1, left.len));
    }
    return v;
}

struct conf_value *peek(struct conf_value *object, const char *path)
{
    return find_path(object, path, false);
}

struct conf_value *take_any(struct conf_value *object, const char *path)
{
    struct conf_value *v = find_path(object, path, true);

    if (v)
        v->_state = TAKEN;
    return v;
}

void remark(struct reader *r, struct conf_value *v, enum conf_severity severity, const char *fmt, ...)
{
    va_list args;

    if (!v || (v->_resolved && v->_resolved->line >= (uint32_t)severity))
        return;
    va_start(args, fmt);
    v->_resolved = conf_value_string(r->arena, format(r, fmt, args), "", (uint32_t)severity);
    va_end(args);
    v->_state = TAKEN;
}

void remark_no_effect(struct reader *r, struct conf_value *object, const char *keys, const char *why)
{
    for (struct view left = view_of(keys); object && left.len > 0;) {
        struct view key = { left.p, view_find(left, ' ') };

        remark(r, take_any(object, conf_arena_text(r->arena, key)), CONF_NOTICE, "has no effect: %s", why);
        left = view_skip(left, min_size(key.len + 1, left.len));
    }
}

void remark_wrong_guard(struct reader *r, struct conf_value *v, const char *why)
{
    v->_resolved = conf_value_string(r->arena, why, "", CONF_WARNING);
    v->_state = WRONG_GUARD;
}

static struct conf_value *of_type(struct reader *r, struct conf_value *v, bool fits, const char *wanted)
{
    if (v && !fits)
        remark(r, v, CONF_WARNING, WRONG_TYPE ": it must be %s", wanted);
    else if (v && !v->_resolved)
        v->_state = conf_value_is_scalar(v) ? TAKEN : ENTERED;
    return fits ? v : NULL;
}

struct conf_value *take_object(struct reader *r, struct conf_value *object, const char *path)
{
    struct conf_value *v = find_path(object, path, true);

    return of_type(r, v, v && v->type == CONF_V_OBJECT, "a section in { }");
}

struct conf_value *take_array(struct reader *r, struct conf_value *object, const char *path)
{
    struct conf_value *v = find_path(object, path, true);

    return of_type(r, v, v && v->type == CONF_V_ARRAY, "a list in [ ]");
}

struct conf_value *take_scalar(struct reader *r, struct conf_value *object, const char *path)
{
    struct conf_value *v = find_path(object, path, true);

    return of_type(r, v, conf_value_is_scalar(v), "a string");
}

struct conf_value *take_item(struct reader *r, struct conf_value *list, size_t i)
{
    return take_object(r, list->items[i], "");
}

const char *take_text(struct reader *r, struct conf_value *object, const char *path, const char *otherwise)
{
    const struct conf_value *v = take_scalar(r, object, path);

    return v ? v->text : otherwise;
}

bool take_bool(struct reader *r, struct conf_value *object, const char *path, bool otherwise)
{
    struct conf_value *v = find_path(object, path, true);

    v = of_type(r, v, v && v->type == CONF_V_BOOL, "true or false, without quotes");
    return v ? v->text[0] == 't' : otherwise;
}

uint64_t take_number(struct reader *r, struct conf_value *object, const char *path, uint64_t otherwise)
{
    struct conf_value *v = find_path(object, path, true);

    v = of_type(r, v, v && v->type == CONF_V_NUMBER && v->text[0] != '-', "a number, without quotes or sign");
    return v ? min_u64(strtoull(v->text, NULL, 10), UINT32_MAX) : otherwise;
}

struct unit {
    const char *name;
    uint64_t    factor;
};

static uint64_t take_with_unit(struct reader *r, struct conf_value *v, const struct unit *units, const char *wanted,
                               uint64_t otherwise)
{
    char    *end = NULL;
    uint64_t n = conf_value_is_scalar(v) && *v->text >= '0' && *v->text <= '9' ? strtoull(v->text, &end, 10) : 0;

    while (end && units->name && strcasecmp(units->name, end) != 0)
        units++;
    return of_type(r, v, end && units->name, wanted) ? min_u64(n, UINT32_MAX) * units->factor : otherwise;
}

uint64_t take_duration_ms(struct reader *r, struct conf_value *object, const char *path, uint64_t otherwise)
{
    static const struct unit units[] = { { "ms", 1 }, { "s", 1000 }, { "m", 60000 }, { "h", 3600000 }, { "d", 86400000 }, { NULL, 0 } };

    return take_with_unit(r, find_path(object, path, true), units, "a duration with its unit, such as 60s", otherwise);
}

uint64_t take_size(struct reader *r, struct conf_value *object, const char *path, uint64_t otherwise)
{
    static const struct unit units[] = { { "", 1 },    { "B", 1 },    { "K", KIB },          { "KB", KIB },
                                         { "M", MIB }, { "MB", MIB }, { "G", 1024ull * MIB }, { "GB", 1024ull * MIB },
                                         { NULL, 0 } };

    return take_with_unit(r, find_path(object, path, true), units, "a size, such as 10MB", otherwise);
}

/* ---- the report ---- */

bool is_ignored_by_nanomq(const char *path)
{
    static const char *const patterns[] = {
        "auth.cache.enable",
        "auth.cache.max_size",
        "auth.cache.ttl",
        "auth.enable",
        "auth.http_auth.*_req.enable",
        "auth.http_auth.timeout", /* this and the next: without a request */
        "auth.http_auth.connect_timeout",
        "auth.acl.rules.*.username", /* only the first condition of a rule counts */
        "auth.acl.rules.*.ipaddr",
        "listeners.wss.cacertfile", /* those of listeners.ssl apply */
        "listeners.wss.certfile",
        "listeners.wss.keyfile",
        "listeners.wss.key_password",
        "listeners.wss.verify_peer",
        "listeners.wss.fail_if_no_peer_cert",
    };

    for (size_t i = 0; i < ARRAY_LEN(patterns); i++) {
        if (fnmatch(patterns[i], path, FNM_CASEFOLD) == 0)
            return true;
    }
    return false;
}

void write_member_path(char out[static KEY_PATH_MAX], const char *path, const struct conf_value *v, size_t i)
{
    if (v->type == CONF_V_OBJECT)
        (void)snprintf(out, KEY_PATH_MAX, "%.200s%s%.90s", path, *path ? "." : "", v->keys[i]);
    else
        (void)snprintf(out, KEY_PATH_MAX, "%.200s.%zu", path, i + 1);
}

static bool looks_like_protection(const char *path)
{
    static const char *const signs[] = { "anonymous", "auth", "acl",  "passw", "jwt",    "tls",
                                         "ssl",       "cert", "bind", "host",  "verify", "max_connections" };

    for (size_t i = 0; i < ARRAY_LEN(signs); i++) {
        if (strcasestr(path, signs[i]) && !strcasestr(path, "cache"))
            return true;
    }
    return false;
}

/* guards.c closes what an unknown key of a listener or of auth may guard. */
static const char *describe_unread_key(const char *path)
{
    if (is_ignored_by_nanomq(path))
        return looks_like_protection(path) && !strcasestr(path, "http_auth") ? IGNORED NO_PROTECTION : IGNORED;
    if (strncasecmp(path, "auth.", 5) == 0 || strncasecmp(path, "listeners.", 10) == 0)
        return UNKNOWN;
    return looks_like_protection(path) ? UNKNOWN ", and is ignored" NO_PROTECTION : UNKNOWN ", and is ignored";
}

static void report_value(struct reader *r, const struct conf_value *v, const char *path)
{
    if (r->report->count >= REPORTED_MAX &&
        !(v->_resolved && v->_resolved->line == CONF_ERROR && r->report->errors == 0)) {
        if (r->report->count == REPORTED_MAX)
            conf_report_add(r->report, CONF_WARNING, v->file, v->line, NULL, "the report ends here, after %d lines",
                            REPORTED_MAX);
    } else if (v->_resolved) {
        conf_report_add(r->report, (enum conf_severity)v->_resolved->line, v->file, v->line, path, "%s",
                        v->_resolved->text);
    } else if (v->_state == UNSEEN && strcmp(path, "devices") == 0) {
        conf_report_add(r->report, CONF_WARNING, v->file, v->line, path,
                        "is ignored here, so NO DEVICE IS READ; move the section into mainspring { }");
        return;
    } else if (v->_state == UNSEEN && (v->type != CONF_V_OBJECT || v->count == 0)) {
        conf_report_add(r->report, CONF_WARNING, v->file, v->line, path, "%s", describe_unread_key(path));
        return;
    }
    for (size_t i = 0; !v->_resolved && v->_state != TAKEN && i < v->count; i++) {
        char inner[KEY_PATH_MAX];

        write_member_path(inner, path, v, i);
        report_value(r, v->items[i], inner);
    }
}

void report_keys(struct reader *r)
{
    r->in->_state = ENTERED;
    report_value(r, r->in, "");
}

bool nanomq_issue_is_unread_key(const struct conf_issue *issue)
{
    return strcmp(issue->message, IGNORED) == 0 || strcmp(issue->message, IGNORED NO_PROTECTION) == 0 ||
           view_starts_with(view_of(issue->message), VIEW(UNKNOWN)) ||
           view_starts_with(view_of(issue->message), VIEW(WRONG_TYPE));
}

/* ---- setting ---- */

void put_value(struct reader *r, struct conf_value *object, const char *path, struct conf_value *v)
{
    struct view names[NANOMQ_DEPTH_MAX];
    unsigned    count = 0;

    for (struct view left = view_of(path); left.len > 0 && count < ARRAY_LEN(names); count++) {
        names[count] = (struct view){ left.p, view_find(left, '.') };
        left = view_skip(left, min_size(names[count].len + 1, left.len));
    }
    conf_value_put_path(r->arena, object, names, count, v);
}

struct conf_value *put_object(struct reader *r, struct conf_value *object, const char *path, const char *name,
                              const struct conf_value *origin)
{
    origin = origin ? origin : object;
    if (path) {
        put_value(r, object, path, conf_value_new(r->arena, CONF_V_OBJECT, origin->file, origin->line));
        object = conf_value_at(object, path);
    }
    if (!name)
        return object;
    conf_value_put(r->arena, object, view_of(name),
                   conf_value_new(r->arena, CONF_V_OBJECT, origin->file, origin->line));
    return conf_value_get(object, view_of(name));
}

struct conf_value *put_array(struct reader *r, struct conf_value *object, const char *path)
{
    put_value(r, object, path, conf_value_new(r->arena, CONF_V_ARRAY, object->file, object->line));
    return conf_value_at(object, path);
}

struct conf_value *append_object(struct reader *r, struct conf_value *array, const struct conf_value *origin)
{
    origin = origin ? origin : array;
    conf_value_append(r->arena, array, conf_value_new(r->arena, CONF_V_OBJECT, origin->file, origin->line));
    return array->items[array->count - 1];
}

void append_text(struct reader *r, struct conf_value *array, const char *text)
{
    conf_value_append(r->arena, array, conf_value_string(r->arena, text, array->file, array->line));
}

void put_text(struct reader *r, struct conf_value *object, const char *path, const char *text)
{
    if (text)
        put_value(r, object, path, conf_value_string(r->arena, text, object->file, object->line));
}

void put_word(struct reader *r, struct conf_value *object, const char *path, const char *fmt, ...)
{
    va_list args;

    va_start(args, fmt);
    put_value(r, object, path, nanomq_word(r, view_of(format(r, fmt, args)), object->file, object->line));
    va_end(args);
}

void put_bool(struct reader *r, struct conf_value *object, const char *path, bool value)
{
    put_word(r, object, path, "%s", value ? "true" : "false");
}

void copy_scalar(struct reader *r, struct conf_value *from, const char *key, struct conf_value *to, const char *path)
{
    const struct conf_value *v = take_scalar(r, from, key);

    if (v)
        put_value(r, to, path, conf_value_string(r->arena, v->text, v->file, v->line));
}

void copy_pairs(struct reader *r, struct conf_value *from, const char *key, struct conf_value *to, const char *path)
{
    struct conf_value *pairs = take_object(r, from, key);

    to = pairs ? put_object(r, to, path, NULL, pairs) : NULL;
    for (size_t i = 0; pairs && i < pairs->count; i++) {
        const char *text = take_text(r, pairs->items[i], "", NULL);

        if (text)
            conf_value_put(r->arena, to, view_of(pairs->keys[i]),
                           conf_value_string(r->arena, text, to->file, to->line));
    }
}
