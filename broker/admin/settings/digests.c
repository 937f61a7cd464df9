/* digests.c - see digests.h. */
#include "broker/admin/settings/digests.h"

#include <inttypes.h>
#include <openssl/sha.h>
#include <pthread.h>
#include <stdlib.h>

#include "auth/authz/acl_file.h"
#include "broker/admin/routing/route.h"
#include "broker/admin/settings/agreement.h"
#include "broker/admin/settings/partial_change.h"
#include "broker/core/broker.h"
#include "broker/core/hook.h"
#include "broker/core/transport/listener.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/file_io.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/text_file.h"
#include "broker/lib/base/version.h"
#include "broker/lib/expr/json_text.h"
#include "conf/settings/changes/applied_files.h"
#include "conf/settings/convert.h"
#include "conf/settings/load.h"
#include "conf/settings/place.h"
#include "conf/settings/walk.h"

enum key_kind {
    KEY_SHARED,
    KEY_OWN,
    KEY_FILE,         /* read at a start and a reload */
    KEY_WATCHED_FILE, /* also read when it changes */
};

static struct {
    pthread_mutex_t lock;
    json_t         *files;    /* { key: { file, digest, stamp, watched } }; main replaces it, and reads without the lock */
    json_t         *previous_files; /* main's: `files` before the last change */
    bool            has_peers;
    json_t         *sections; /* { section: { digest } } */
    struct conf    *summed;   /* one reference: the settings of `sections`; NULL: there are none yet */
    json_t         *states;   /* { "the state of listener ID": { digest } } */
    json_t         *stops;    /* main's: { ID of a listener that all nodes were to stop: the stop is past } */
} own = { .lock = PTHREAD_MUTEX_INITIALIZER };

static _Atomic(const struct conf *) described; /* only compared */
static atomic_uint                  version;

bool digests_describe(const struct conf *conf)
{
    return atomic_load(&described) == conf;
}

unsigned digests_version(void)
{
    return atomic_load(&version);
}

uint64_t digest_with(uint64_t digest, struct view text)
{
    uint8_t both[8 + SHA256_DIGEST_LENGTH], hash[SHA256_DIGEST_LENGTH];

    (void)le_put(both, digest, 8);
    (void)SHA256((const uint8_t *)text.p, text.len, both + 8);
    return le_get(SHA256(both, sizeof(both), hash), 8);
}

/* ---- the values that nodes compare ---- */

struct walk {
    const struct conf          *conf;
    void (*visit)(struct walk *w, const char *key, enum key_kind kind, const char *text);
    json_t                     *parts;
    enum conf_file              file;    /* what the visited setting names */
    json_t                     *by_path; /* the parts of the files so far, because many devices may share one */
    const struct conf_value    *other_actions; /* the actions that are shared with these are left out; may be NULL */
    bool                        subtracts;
    const struct conf_listener *listener; /* the last one that the walk has entered */
    size_t                      listeners_seen;
    char                        section[320];
};

static enum key_kind kind_of_setting(const struct walk *w, const struct conf_place *at)
{
    if (at->is_per_node)
        return KEY_OWN;
    if (conf_place_file(at) == CONF_NO_FILE)
        return KEY_SHARED;
    /* A listener that verifies no client needs its CA file only for its own chain. */
    if (conf_place_file(at) == CONF_FILE_CA && w->listener && w->listener->ssl_options.verify != CONF_VERIFY_PEER)
        return KEY_OWN;
    return at->row->type.is_watched ? KEY_WATCHED_FILE : KEY_FILE;
}

static void visit_text(struct walk *w, const char *key, const struct conf_place *at, const char *text)
{
    enum key_kind kind = kind_of_setting(w, at);

    w->file = conf_place_file(at);
    if (kind != KEY_OWN)
        w->visit(w, key, strstr(text, "-----BEGIN ") ? KEY_SHARED : kind, text);
}

/* Leaves out the members that `v` shares with `other`, which may be NULL. */
static void visit_tree(struct walk *w, const char *key, const struct conf_place *at, const struct conf_value *v,
                       const struct conf_value *other)
{
    char below[512];

    if (conf_value_is_scalar(v))
        visit_text(w, key, at, v->text);
    for (uint32_t i = 0; v && i < v->count; i++) {
        const struct conf_value *same = v->type == CONF_V_OBJECT ? conf_value_get(other, view_of(v->keys[i])) : NULL;
        struct conf_place        place;

        if (same == v->items[i])
            continue;
        if (v->type == CONF_V_OBJECT)
            (void)snprintf(below, sizeof(below), "%.300s.%.200s", key, v->keys[i]);
        else
            (void)snprintf(below, sizeof(below), "%.300s.%u", key, i + 1);
        place = v->type == CONF_V_OBJECT ? conf_place_below(at, view_of(v->keys[i])) : *at;
        visit_tree(w, below, &place, v->items[i], same);
    }
}

static void visit_field(struct walk *w, const char *key, const struct conf_row *row, const void *field)
{
    const struct conf_place place = conf_place_of(key), *at = &place;
    struct buffer           text = { 0 };

    if (row->kind == CONF_KIND_RAW) {
        visit_tree(w, key, at, *(const struct conf_value *const *)field,
                   field == &w->conf->actions ? w->other_actions : NULL);
    } else if (row->kind == CONF_KIND_STRING || row->kind == CONF_KIND_SECRET) {
        visit_text(w, key, at, *(char *const *)field);
    } else if (row->kind == CONF_KIND_STRINGS) {
        const struct conf_strings *list = field;

        for (size_t i = 0; i < list->count; i++) {
            buffer_clear(&text);
            buffer_printf(&text, "%s.%zu%c", key, i + 1, '\0');
            visit_text(w, buffer_view(&text).p, at, list->items[i]);
        }
    } else {
        conf_print(row, field, &text);
        buffer_append(&text, "", 1);
        visit_text(w, key, at, buffer_view(&text).p);
    }
    buffer_fini(&text);
}

/* Every source of access rules has the key `path`, but only some read it. */
static bool is_unread_rule_file(const struct conf *conf, const void *field)
{
    for (size_t i = 0; i < conf->authorization.sources_count; i++) {
        const struct conf_authz_source *s = &conf->authorization.sources[i];

        if (field == &s->path)
            return !s->enable || strcmp(s->type, "file") != 0 || *s->rules;
    }
    return false;
}

static bool visit_setting(void *arg, const char *key, const struct conf_row *row, const void *field)
{
    struct walk *w = arg;
    bool         is_copy = view_starts_with(view_of(key), VIEW("zones.default.")); /* of other sections */

    if (row->kind == CONF_KIND_LISTENERS) {
        w->listener = &w->conf->listeners[w->listeners_seen++];
        (void)snprintf(w->section, sizeof(w->section), "%s", key);
    } else if (!view_starts_with(view_of(key), VIEW("listeners."))) {
        w->listener = NULL;
        (void)snprintf(w->section, sizeof(w->section), "%.*s", (int)strcspn(key, "."), key);
    }
    if (field && !is_copy && !is_unread_rule_file(w->conf, field) && !conf_row_has_no_effect(row) &&
        (!w->listener || w->listener->enable))
        visit_field(w, key, row, field);
    return true;
}

/* ---- sections ---- */

static void set_number(json_t *part, const char *name, uint64_t number)
{
    (void)json_object_set_new(part, name, json_sprintf("%016" PRIx64, number));
}

static uint64_t get_number(const json_t *part, const char *name)
{
    return strtoull(json_text_at(part, name), NULL, 16);
}

/* A sum, because the order of keys in a file has no meaning. */
static void add_to_section(struct walk *w, const char *key, enum key_kind kind, const char *text)
{
    json_t  *part;
    uint64_t digest, sum;

    if (kind != KEY_SHARED && w->file != CONF_FILE_TAGS)
        return;
    if (kind != KEY_SHARED) /* a file's part is compared only among the nodes that have it */
        text = *text ? "a file" : "";
    if (!json_object_get(w->parts, w->section))
        (void)json_object_set_new(w->parts, w->section, json_object());
    part = json_object_get(w->parts, w->section);
    digest = digest_with(digest_with(0, view_of(key)), view_of(text));
    sum = get_number(part, "digest") + (w->subtracts ? -digest : digest);
    if (sum != 0)
        set_number(part, "digest", sum);
    else
        (void)json_object_del(part, "digest");
}

/* An empty section is a part too: a node without authenticators differs from one that has some. */
static json_t *digest_sections(const struct conf *conf)
{
    const struct conf_schema *root = conf_schema_root();
    struct walk               w = { .conf = conf, .visit = add_to_section, .parts = json_object() };

    for (size_t i = 0; i < root->count; i++) {
        if (conf_row_is_setting(&root->rows[i]))
            (void)json_object_set_new(w.parts, root->rows[i].name, json_object());
    }
    conf_walk(conf, visit_setting, &w);
    return w.parts;
}

static void sum_unshared(const struct conf *conf, const struct conf *other, bool subtracts)
{
    struct walk w = { .conf = conf, .visit = add_to_section, .parts = own.sections, .other_actions = other->actions, .subtracts = subtracts };

    conf_walk_unshared(conf, other, visit_setting, &w);
}

/* Under the lock. After changes of single rules and actions, only those are hashed. */
static void update_sections(struct conf *conf)
{
    if (own.summed && conf_is_same_load(own.summed, conf)) {
        sum_unshared(own.summed, conf, true);
        sum_unshared(conf, own.summed, false);
    } else {
        json_decref(own.sections);
        own.sections = digest_sections(conf);
    }
    conf_unref(own.summed);
    own.summed = conf_ref(conf);
}

/* ---- files ---- */

uint64_t digest_of_file(const char *path)
{
    struct text_file f;
    struct buffer    bytes = { 0 };
    uint64_t         digest = 0;
    bool             is_open = text_file_open_any(&f, path) == ST_OK;

    for (struct view line; is_open && text_file_next_line(&f, &line);)
        digest = digest_with(digest, line);
    text_file_close(&f);
    if (!is_open && file_read_quietly(path, 64 * MIB, &bytes) == ST_OK) /* a binary file, such as a CRL in DER */
        digest = digest_with(0, buffer_view(&bytes));
    buffer_fini(&bytes);
    return digest;
}

/* Reads the file unless `known`, which may be NULL, is its part and still holds. */
static json_t *file_part(const json_t *known, const char *path, bool is_watched, bool is_secret)
{
    json_t  *part = json_pack("{s:o, s:b, s:b}", "file", json_text(view_of(path)), "watched", (int)is_watched, "secret", (int)is_secret);
    uint64_t stamp = text_file_stamp(path, 0);
    bool     is_unchanged = strcmp(json_text_at(known, "file"), path) == 0 && get_number(known, "stamp") == stamp;

    set_number(part, "stamp", stamp);
    set_number(part, "digest", is_unchanged ? get_number(known, "digest") : digest_of_file(path));
    return part;
}

static void add_file(struct walk *w, const char *key, enum key_kind kind, const char *text)
{
    bool             is_secret = w->file == CONF_FILE_KEY || w->file == CONF_FILE_OTHER; /* such as a file of passwords */
    struct file_path path;
    json_t          *known, *part;

    if (kind == KEY_SHARED || !*text)
        return;
    path = conf_named_file_path(w->conf, w->file, text);
    known = json_object_get(w->by_path, path.text);
    part = file_part(known ? known : json_object_get(own.files, key), path.text, kind == KEY_WATCHED_FILE, is_secret);
    (void)json_object_set_nocheck(w->by_path, path.text, part);
    (void)json_object_set_new(w->parts, key, part);
}

/* The parts of the files that the snapshot names, as they are now. */
static json_t *read_files(const struct conf *conf)
{
    struct walk w = { .conf = conf, .visit = add_file, .parts = json_object(), .by_path = json_object() };

    conf_walk(conf, visit_setting, &w);
    w.file = CONF_FILE_ACCESS_RULES;
    if (!conf_key_is_set(conf, "authorization.sources"))
        add_file(&w, "authorization.sources", KEY_FILE, ACL_DEFAULT_FILE);
    json_decref(w.by_path);
    return w.parts;
}

/* Takes over `parts`, which may be NULL. */
static void replace_parts(json_t **place, json_t *parts)
{
    (void)pthread_mutex_lock(&own.lock);
    json_decref(*place);
    *place = parts;
    (void)pthread_mutex_unlock(&own.lock);
}

/* Of the watched files. The change of one rule or action also reloads authentication, authorization and devices. */
static void refresh_files(bool has_changed_rule)
{
    json_t     *files = json_object(), *part;
    const char *key;

    json_object_foreach(own.files, key, part) {
        bool is_watched = json_is_true(json_object_get(part, "watched"));
        bool is_read = is_watched || (has_changed_rule && (view_starts_with(view_of(key), VIEW("auth")) ||
                                                           view_starts_with(view_of(key), VIEW("devices."))));

        (void)json_object_set_new(files, key,
                                  is_read ? file_part(part, json_text_at(part, "file"), is_watched,
                                                      json_is_true(json_object_get(part, "secret")))
                                          : json_deep_copy(part));
    }
    replace_parts(&own.files, files);
}

static void on_conf_changed(UNUSED struct broker *b, const struct conf *before, const struct conf *after)
{
    json_decref(own.previous_files);
    own.previous_files = json_incref(own.files);
    if (before && conf_is_same_load(before, after))
        refresh_files(true);
    else
        replace_parts(&own.files, read_files(after));
    atomic_store(&described, after);
    atomic_fetch_add(&version, 1);
}

/* The digest of a secret file would let a reader test guesses of its content. */
static json_t *shown_file(const json_t *part, bool is_new)
{
    const char *path = json_text_at(part, "file"), *where = is_new && own.has_peers ? ", on this node" : "";

    if (json_is_true(json_object_get(part, "secret")))
        return json_sprintf("%s (%s content%s)", path, is_new ? "new" : "old", where);
    return json_sprintf("%s (digest %s%s)", path, json_text_at(part, "digest"), where);
}

/* Watched files are left out, because they apply without a change. Another path is a change of the setting's value. */
static void compare_files(const json_t *before, json_t *after, json_t *changes)
{
    const char *key;
    json_t     *now;

    json_object_foreach(after, key, now) {
        const json_t *was = json_object_get(before, key);

        if (json_is_false(json_object_get(now, "watched")) &&
            json_equal(json_object_get(was, "file"), json_object_get(now, "file")) &&
            get_number(was, "digest") != get_number(now, "digest"))
            (void)json_array_append_new(changes, json_pack("{s:s, s:o, s:o}", "key", key, "from", shown_file(was, false), "to", shown_file(now, true)));
    }
}

void digests_add_file_changes(const struct conf *before, const struct conf *after, json_t *changes)
{
    if (after && digests_describe(after)) {
        compare_files(before == after ? own.files : own.previous_files, own.files, changes);
    } else if (digests_describe(before)) {
        json_t *files = read_files(after ? after : before);

        compare_files(own.files, files, changes);
        json_decref(files);
    }
}

/* ---- listeners that run ---- */

void digests_expect_listener(const char *id, bool is_stop)
{
    if (!own.stops)
        own.stops = json_object();
    if (is_stop || json_object_get(own.stops, id))
        (void)json_object_set_new(own.stops, id, json_boolean(!is_stop));
}

static void set_state(json_t *states, const char *id, const char *state)
{
    char name[340];

    (void)snprintf(name, sizeof(name), "the state of listener %s", id);
    (void)json_object_set_new(states, name, json_pack("{s:s}", "digest", state));
}

/* A listener that was stopped with --here is this node's own matter, and has no part. */
static void refresh_states(const struct broker *b)
{
    json_t     *states = json_object(), *stops = json_object(), *is_past;
    const char *id;

    json_object_foreach(own.stops, id, is_past) {
        set_state(states, id, "stopped");
        (void)json_object_set_new(stops, id, json_true());
    }
    for (size_t i = 0; i < b->listener_count; i++) {
        id = listener_id(b->listeners[i]);
        set_state(states, id, "running");
        if (json_is_false(json_object_get(own.stops, id))) /* the stop has not come yet */
            (void)json_object_set_new(stops, id, json_false());
        else
            (void)json_object_del(stops, id);
    }
    json_decref(own.stops);
    own.stops = stops;
    replace_parts(&own.states, states);
}

/* ---- all parts ---- */

void digests_start(struct broker *b)
{
    own.has_peers = b->asks != NULL;
    on_conf_changed(b, NULL, b->conf);
    hook_add_conf_changed(on_conf_changed);
}

void digests_poll(const struct broker *b)
{
    if (!own.files || !own.has_peers)
        return;
    refresh_files(false);
    refresh_states(b);
}

void digests_stop(void)
{
    atomic_store(&described, NULL);
    replace_parts(&own.files, NULL);
    replace_parts(&own.previous_files, NULL);
    replace_parts(&own.states, NULL);
    replace_parts(&own.stops, NULL);
    (void)pthread_mutex_lock(&own.lock);
    conf_unref(own.summed);
    json_decref(own.sections);
    own.summed = NULL;
    own.sections = NULL;
    (void)pthread_mutex_unlock(&own.lock);
}

json_t *digests_own(struct broker *b)
{
    const char *pod_revision = getenv("POD_REVISION");
    json_t     *parts, *files, *states, *limits;
    struct conf *conf;

    (void)pthread_mutex_lock(&own.lock);
    conf = broker_conf(b);
    if (own.summed != conf)
        update_sections(conf);
    parts = json_deep_copy(own.sections);
    files = json_deep_copy(own.files);
    states = json_deep_copy(own.states);
    (void)pthread_mutex_unlock(&own.lock);
    (void)json_object_update(parts, files);
    json_decref(files);
    (void)json_object_update_new(parts, states);
    limits = agreement_own_limits(conf);
    conf_unref(conf);
    return json_pack("{s:o, s:o, s:o, s:o}", "rollout", json_sprintf("%s %s", broker_version, pod_revision ? pod_revision : ""),
                     "parts", parts, "limits", limits, "runtime", partial_change_own_state());
}
