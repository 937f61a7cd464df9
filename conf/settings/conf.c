/* conf.c - makes a snapshot, and answers questions about one. */
#include "conf/settings/conf.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/mem.h"
#include "conf/settings/apply.h"
#include "conf/settings/checks/access.h"
#include "conf/settings/checks/check.h"
#include "conf/settings/checks/ignored.h"
#include "conf/settings/checks/report.h"
#include "conf/settings/checks/unused_guards.h"
#include "conf/settings/compat/old_forms.h"
#include "conf/settings/compat/renamed_keys.h"
#include "conf/settings/features/anonymous_access.h"
#include "conf/settings/features/device_templates.h"
#include "conf/settings/features/listener_address.h"
#include "conf/settings/features/managed.h"
#include "conf/settings/features/topic_rules.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/layers.h"
#include "conf/settings/load.h"
#include "conf/settings/secrets/secret_file.h"
#include "conf/settings/secrets/secret_reference.h"
#include "conf/settings/types/type.h"
#include "conf/settings/walk.h"

/* ---- folders ---- */

static char *joined(struct conf_arena *a, const char *folder, const char *name)
{
    struct buffer b;
    char         *s;

    buffer_init(&b);
    buffer_printf(&b, "%s/%s", folder, name);
    s = conf_arena_text(a, buffer_view(&b));
    buffer_fini(&b);
    return s;
}

static char *folder_of(struct conf_arena *a, const char *file)
{
    const char *slash = strrchr(file, '/');

    if (!slash)
        return conf_arena_text(a, VIEW("."));
    return conf_arena_text(a, (struct view){ file, slash == file ? 1 : (size_t)(slash - file) });
}

static void set_folders(struct conf *c, const struct conf_source *src, struct conf_arena *a)
{
    const char *etc = conf_layers_variable(src, "ETC_DIR");
    const char *log = conf_layers_variable(src, "LOG_DIR");
    const char *data = src->data_dir && *src->data_dir ? src->data_dir
                       : *c->node.data_dir             ? c->node.data_dir
                                                       : "./data";

    c->file = conf_arena_text(a, view_of(src->file ? src->file : ""));
    c->data_dir = conf_arena_text(a, view_of(data));
    if (etc)
        c->etc_dir = conf_arena_text(a, view_of(etc));
    else
        c->etc_dir = src->file ? folder_of(a, src->file) : conf_arena_text(a, VIEW("/etc/mainspring"));
    c->log_dir = log ? conf_arena_text(a, view_of(log)) : joined(a, data, "log");
}

/* Commands to devices are audited in every profile, unless the configuration sets log.audit.enable. */
static void enable_audit_for_devices(struct conf *c)
{
    if (!conf_is_object(c->devices) || conf_key_is_set(c, "log.audit.enable"))
        return;
    for (uint32_t i = 0; i < c->devices->count; i++) {
        const struct conf_value *writers = conf_member(c->devices->items[i], "writers");

        if (writers && (writers->count > 0 || conf_value_is_scalar(writers)))
            c->log.audit.enable = true;
    }
}

/* The built-in stream needs no setting. */
static void enable_declared_streams(struct conf *c)
{
    const struct conf_value *declared = c->streams.declared;

    if (conf_is_object(declared) && declared->count > (conf_member(declared, "_parts") != NULL) &&
        !conf_key_is_set(c, "streams.enable"))
        c->streams.enable = CONF_COLLECTIONS_AUTO;
}

static void lengthen_session(struct conf_mqtt *mqtt, const struct conf_durable_sessions *durable)
{
    const uint64_t ten_years_ms = UINT64_C(3650) * 86400 * 1000; /* the setting has no "infinity" */

    if (durable->enable && durable->message_retention_period != CONF_AUTO_LIMIT)
        mqtt->session_expiry_interval =
            max_u64(mqtt->session_expiry_interval, min_u64(durable->message_retention_period, ten_years_ms));
}

/* An MQTT 3 client cannot choose its session's expiry, and the end of the session would take its messages with it. */
static void keep_sessions_as_long_as_messages(struct conf *c)
{
    char key[200];

    if (c->profile != CONF_PROFILE_SECURE || conf_key_is_set(c, "mqtt.session_expiry_interval"))
        return;
    lengthen_session(&c->mqtt, &c->durable_sessions);
    for (size_t i = 0; i < c->zones_count; i++) {
        (void)snprintf(key, sizeof(key), "zones.%s.mqtt.session_expiry_interval", c->zones[i].name);
        if (!conf_key_is_set(c, key))
            lengthen_session(&c->zones[i].mqtt, &c->zones[i].durable_sessions);
    }
}

static void follow_crl_opt_out(const struct conf *c, const char *listener_key, struct conf_ssl_options *o)
{
    char full_check[500], files_check[500];

    (void)snprintf(full_check, sizeof(full_check), "%s.ssl_options.enable_crl_check", listener_key);
    (void)snprintf(files_check, sizeof(files_check), "%s.ssl_options.check_crl_files", listener_key);
    if (!o->enable_crl_check && conf_key_is_set(c, full_check) && !conf_key_is_set(c, files_check))
        o->check_crl_files = false;
}

/* A written enable_crl_check = false turns off every CRL check of its listener. */
static void follow_crl_opt_outs(struct conf *c)
{
    char key[400];

    for (size_t i = 0; i < c->listeners_count; i++) {
        conf_listener_key(&c->listeners[i], key, sizeof(key));
        follow_crl_opt_out(c, key, &c->listeners[i].ssl_options);
    }
    follow_crl_opt_out(c, "dashboard.listeners.https", &c->dashboard.listeners.https.ssl_options);
}

/* ---- log files by name ---- */

static bool says_whether_enabled(const struct conf_value *file)
{
    return conf_value_get(file, VIEW("enable")) || conf_value_get(file, VIEW("enabled"));
}

/* log.file { path = x, audit { path = y } } becomes log.file { default { path = x }, audit { path = y } }, as EMQX reads
 * it; there is always a default. EMQX_DEFAULT_LOG_HANDLER has put an `enable` here that is meant for all. */
static void name_log_files(struct hocon *h, struct conf_value *root)
{
    struct conf_value *log = conf_value_get(root, VIEW("log"));
    struct conf_value *was = conf_value_get(log, VIEW("file"));
    struct conf_value *unnamed, *enable, *files;

    if (log && log->type != CONF_V_OBJECT)
        return;
    if (was && was->type != CONF_V_OBJECT && was->type != CONF_V_NULL)
        return;    /* apply.c says what is wrong */
    unnamed = conf_value_new(&h->arena, CONF_V_OBJECT, was ? was->file : "", was ? was->line : 0);
    files = conf_value_new(&h->arena, CONF_V_OBJECT, unnamed->file, unnamed->line);
    conf_value_put(&h->arena, files, VIEW("default"), unnamed);
    enable = conf_value_new(&h->arena, CONF_V_OBJECT, unnamed->file, unnamed->line);
    for (uint32_t i = 0; was && i < was->count; i++)
        if (was->items[i]->type != CONF_V_OBJECT)
            conf_value_put(&h->arena, unnamed, view_of(was->keys[i]), was->items[i]);
    if (conf_value_get(unnamed, VIEW("enable")))
        conf_value_put(&h->arena, enable, VIEW("enable"), conf_value_get(unnamed, VIEW("enable")));
    for (uint32_t i = 0; was && i < was->count; i++) {
        struct conf_value *named = was->items[i];
        struct view        name = view_of(was->keys[i]);

        if (named->type != CONF_V_OBJECT)
            continue;
        if (view_eq_str(name, "default"))
            named = conf_value_merge(&h->arena, unnamed, named);
        else if (!says_whether_enabled(named))
            named = conf_value_merge(&h->arena, enable, named);
        conf_value_put(&h->arena, files, name, named);
    }
    if (!log) {
        log = conf_value_new(&h->arena, CONF_V_OBJECT, "", 0);
        conf_value_put(&h->arena, root, VIEW("log"), log);
    }
    if (!was)
        conf_value_put(&h->arena, log, VIEW("file"), files);
    for (uint32_t i = 0; i < log->count; i++)
        if (log->items[i] == was)
            log->items[i] = files;
}

/* ---- memory ---- */

/* What conf._arena points to. */
struct snapshot_memory {
    struct conf_arena arena;
    struct conf      *shared;        /* one reference: the snapshot also points into that one's memory; or NULL */
    unsigned          entry_texts;    /* of conf_with_entry_text(): how many it keeps, itself or through `shared` */
};

static struct snapshot_memory *memory_of(const struct conf *c)
{
    return CONTAINER_OF(c->_arena, struct snapshot_memory, arena);
}

/* Gives the snapshot the arena in which it lies. */
static struct conf *keep_arena(struct conf *c, struct conf_arena *arena, struct conf *shared, unsigned entry_texts)
{
    struct snapshot_memory *memory = mem_alloc(sizeof(*memory));

    *memory = (struct snapshot_memory){ *arena, shared ? conf_ref(shared) : NULL, entry_texts };
    c->_arena = &memory->arena;
    conf_arena_init(arena);
    return c;
}

/* ---- loading ---- */

static const struct conf_row *root_row(const char *name)
{
    return conf_schema_find(conf_schema_root(), view_of(name));
}

/* The word of a choice at the root, before anything else is read: other defaults depend on it. */
static unsigned early_choice(const struct conf_value *root, const char *name)
{
    const struct conf_value *v = conf_value_get(root, view_of(name));
    const struct conf_word  *w = root_row(name)->words;

    for (; conf_value_is_scalar(v) && w->word; w++)
        if (strcmp(w->word, v->text) == 0)
            return w->value;
    return root_row(name)->words->value;    /* the first is the default; a wrong word is reported with the rest */
}

static struct conf *build(struct hocon *h, const struct conf_source *src, struct conf_value *root)
{
    struct conf      *c = conf_arena_alloc(&h->arena, sizeof(*c));
    struct conf_apply a;

    root = conf_add_local_topic_rules(&h->arena, conf_upgrade(&h->arena, root));
    root = conf_apply_device_templates(&h->arena, root, h->report);
    name_log_files(h, root);
    conf_apply_init(&a, &h->arena, h->report);
    a.profile = (enum conf_profile)early_choice(root, "profile");
    a.compat = (enum conf_compat)early_choice(root, "compat");
    a.checks_types = true;
    atomic_init(&c->_refs, 1);
    c->_tree = root;
    conf_apply_section(&a, conf_schema_root(), root, c);
    conf_apply_zones(&a, root, c);
    c->_closed = a.closed;
    conf_apply_fini(&a);
    conf_derive_topic_rules(c, &h->arena, h->report);
    set_folders(c, src, &h->arena);
    enable_audit_for_devices(c);
    enable_declared_streams(c);
    follow_crl_opt_outs(c);
    conf_apply_listener_address(c, h->report);
    conf_limit_anonymous_access(c, src->nanomq != NULL, &h->arena, h->report);
    keep_sessions_as_long_as_messages(c);
    if (!src->skips_secret_files)
        conf_secret_files_read(c, &h->arena, h->report);
    conf_check(c, h->report);
    conf_check_references(c, h->report);
    conf_check_unused_guards(c, h->report);
    conf_check_ldap_names(c, h->report);
    conf_check_ignored(c, &h->arena, h->report);
    conf_find_feature_guards(c, &h->arena, h->report);
    conf_follow_hardened_profile(c, src->environment, &h->arena, h->report);
    conf_report_move_invalid(h->report, c, &h->arena);
    return c;
}

char *conf_find_cluster_file(const struct conf_source *src)
{
    char         *data_dir = conf_find_data_dir(src), *found;
    struct buffer path = { 0 };

    buffer_printf(&path, "%s/configs/cluster.hocon", data_dir);
    found = mem_strndup(buffer_view(&path));
    buffer_fini(&path);
    free(data_dir);
    if (access(found, F_OK) == 0)
        return found;
    free(found);
    return NULL;
}

enum status conf_load_trial(const struct conf_source *src, const char *cluster_file, struct conf_value *over,
                            struct conf **out, struct conf_report *report)
{
    size_t             errors = report->errors;
    struct hocon       h;
    struct conf_value *root;
    struct conf       *c = NULL;
    enum status        st = ST_INVALID;

    hocon_init(&h, report);
    if (src->file && access(src->file, F_OK) != 0 && errno == ENOENT) {
        conf_report_add(report, CONF_ERROR, src->file, 0, NULL, "there is no such file");
        st = ST_NOT_FOUND;
        goto out;
    }
    root = conf_layers_read(&h, src, cluster_file, LAYER_ALL);
    root = root ? conf_managed_add(&h, src, root) : NULL;
    if (!root)
        goto out;
    c = build(&h, src, conf_copy_renamed_keys(&h.arena, conf_value_merge(&h.arena, root, over), report));
    if (report->errors != errors)
        goto out;

    *out = keep_arena(c, &h.arena, NULL, 0);
    st = ST_OK;
out:
    hocon_fini(&h);
    return st;
}

enum status conf_load_link(const struct conf_source *src, const struct conf *running, struct conf **out,
                           struct conf_report *report)
{
    struct hocon       h;
    struct conf_value *root;
    struct conf       *c;

    hocon_init(&h, report);
    root = conf_managed_renew_link(&h, src, running->_tree);
    c = root ? build(&h, src, root) : NULL;
    if (c && report->errors == 0)
        *out = keep_arena(c, &h.arena, NULL, 0);
    hocon_fini(&h);
    return c && report->errors == 0 ? ST_OK : ST_INVALID;
}

/* Judges by the file's name, or by a listener without a name, which only NanoMQ's format has. */
static bool looks_like_nanomq_file(const char *file, const struct conf_report *report)
{
    const char *slash = strrchr(file, '/');

    for (size_t i = 0; i < report->count; i++) {
        if (strcmp(report->items[i].key, "listeners.tcp.bind") == 0)
            return true;
    }
    return view_starts_with(view_of(slash ? slash + 1 : file), VIEW("nanomq"));
}

enum status conf_load(const struct conf_source *src, struct conf **out, struct conf_report *report)
{
    char       *cluster_file = conf_find_cluster_file(src);
    enum status st = conf_load_trial(src, cluster_file, NULL, out, report);
    bool        file_has_issues = src->file && st != ST_NOT_FOUND && report->errors + report->warnings > 0;

    if (file_has_issues && !src->nanomq && looks_like_nanomq_file(src->file, report))
        conf_report_add(report, CONF_NOTICE, src->file, 0, NULL,
                        "-c reads the format of Mainspring and EMQX. For a file of NanoMQ, use "
                        "`mainspring-edge start --conf FILE` or `mainspring edge start --conf FILE`");
    else if (file_has_issues && conf_file_is_of_emqx_4(src->file))
        conf_report_add(report, st == ST_OK ? CONF_WARNING : CONF_ERROR, src->file, 0, NULL, CONF_EMQX_4_ADVICE);
    free(cluster_file);
    return st;
}

struct conf *conf_ref(struct conf *c)
{
    (void)atomic_fetch_add_explicit(&c->_refs, 1, memory_order_relaxed);
    return c;
}

void conf_unref(struct conf *c)
{
    while (c && atomic_fetch_sub_explicit(&c->_refs, 1, memory_order_acq_rel) == 1) {
        struct snapshot_memory *memory = memory_of(c);

        c = memory->shared;
        conf_arena_fini(&memory->arena);
        free(memory);
    }
}

/* ---- one rule or action changes ---- */

enum { ENTRY_TEXTS_MAX = 128 };

static bool concern_kind(const struct conf_entry_text *entry, const struct conf_issue *issues, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (view_starts_with(view_of(issues[i].key), entry->type ? VIEW("actions") : VIEW("rule_engine")))
            return true;
    }
    return false;
}

/* False: there is a null in it, which only the merging of all files removes. */
static bool move_to_line(struct conf_value *v, uint32_t line)
{
    v->line = line;
    for (uint32_t i = 0; (v->type == CONF_V_OBJECT || v->type == CONF_V_ARRAY) && i < v->count; i++) {
        if (!move_to_line(v->items[i], line))
            return false;
    }
    return v->type != CONF_V_NULL;
}

/* An action that yields a rule, or that gets another type, is not usable. */
static bool is_usable_alone(const struct conf *c, const struct conf_entry_text *entry, const struct conf_report *report)
{
    const struct conf_value *entries =
        entry->type ? conf_member(c->actions, entry->type) : conf_value_at(c->_tree, "rule_engine.rules");
    bool is_whole =
        conf_member(entries, entry->name) && entries->count == 1 && c->rule_engine.rules_count == (entry->type ? 0 : 1);

    return is_whole && report->errors == 0 && !concern_kind(entry, report->items, report->count) &&
           !concern_kind(entry, c->_invalid, c->_invalid_count);
}

/* A snapshot of defaults and this entry, which keeps `shared` alive. NULL: the entry causes a message. */
static struct conf *load_entry(const struct conf_source *src, const struct conf_entry_text *entry, struct conf *shared)
{
    struct conf_report report;
    struct hocon       h;
    struct conf_value *root;
    struct conf       *c = NULL;

    conf_report_init(&report);
    hocon_init(&h, &report);
    root = hocon_add_text(&h, conf_arena_text(&h.arena, view_of(entry->file)), entry->text) == ST_OK ? hocon_resolve(&h)
                                                                                                     : NULL;
    if (root && root->count == 1 && move_to_line(root, entry->line))
        c = build(&h, src, root);
    if (c && is_usable_alone(c, entry, &report))
        c = keep_arena(c, &h.arena, shared, memory_of(shared)->entry_texts + 1);
    else
        c = NULL;
    hocon_fini(&h);
    conf_report_fini(&report);
    return c;
}

/* `added` may be NULL. */
static void replace_rule(struct conf *c, struct conf_arena *a, const char *id, const struct conf *added)
{
    const struct conf_rule *old = c->rule_engine.rules;
    size_t                  count = 0;

    c->rule_engine.rules = conf_arena_alloc(a, (c->rule_engine.rules_count + 1) * sizeof(*old));
    for (size_t i = 0; i < c->rule_engine.rules_count; i++) {
        if (!id || strcmp(old[i].id, id) != 0)
            c->rule_engine.rules[count++] = old[i];
    }
    if (added)
        c->rule_engine.rules[count++] = added->rule_engine.rules[0];
    c->rule_engine.rules_count = count;
}

/* A copy without `name`, or with the only member of `added` in its place at the end. Their keys outlive each copy, because they lie in
 * a loaded snapshot or in that of one entry. */
static struct conf_value *copy_entries(struct conf_arena *a, const struct conf_value *old, const char *name,
                                       const struct conf_value *added)
{
    assert(!added || (added->count == 1 && strcmp(added->keys[0], name) == 0));
    if (!conf_is_object(old))
        old = conf_only(a, old, "");
    return conf_value_with_last(a, old, added ? added->keys[0] : name, added ? added->items[0] : NULL);
}

/* These two copy every object on the way to the entries, so that `c` does not point into the previous copy. `added` may be NULL,
 * and so may `id` and `entry->type`, for a copy without a change. */
static void copy_rules(struct conf *c, struct conf_arena *a, const char *id, const struct conf *added)
{
    struct conf_value *engine = conf_member(c->_tree, "rule_engine"), *old = conf_member(engine, "rules");
    struct conf_value *rule = id && added ? conf_value_at(added->_tree, "rule_engine.rules") : NULL;

    if (old || rule)
        c->_tree = conf_with(a, c->_tree, "rule_engine", conf_with(a, engine, "rules", copy_entries(a, old, id, rule)));
    replace_rule(c, a, id, rule ? added : NULL);
}

static void copy_actions(struct conf *c, struct conf_arena *a, const struct conf_entry_text *entry,
                         const struct conf *added)
{
    struct conf_value *types;

    if (!conf_is_object(c->actions))
        return;
    types = copy_entries(a, c->actions, NULL, NULL);
    for (uint32_t i = 0; i < types->count; i++) {
        const char        *name = entry->type && strcmp(types->keys[i], entry->type) == 0 ? entry->name : NULL;
        struct conf_value *action = name && added ? conf_member(added->actions, entry->type) : NULL;

        if (conf_is_object(types->items[i]))
            types->items[i] = copy_entries(a, types->items[i], name, action);
    }
    c->actions = types;
    c->_tree = conf_with(a, c->_tree, "actions", types);
}

struct conf *conf_with_entry_text(struct conf *conf, const struct conf_source *src, const struct conf_entry_text *entry)
{
    struct conf      *shared = memory_of(conf)->shared ? memory_of(conf)->shared : conf;
    struct conf      *added = NULL, *next;
    struct conf_arena arena;

    if (memory_of(shared)->entry_texts >= ENTRY_TEXTS_MAX || concern_kind(entry, conf->_invalid, conf->_invalid_count))
        return NULL;
    if (entry->text.len > 0) {
        shared = added = load_entry(src, entry, shared);
        if (!added)
            return NULL;
    }
    conf_arena_init(&arena);
    next = conf_arena_alloc(&arena, sizeof(*next));
    /* Other threads change the count of references, which comes first. */
    memcpy((char *)next + sizeof(next->_refs), (const char *)conf + sizeof(conf->_refs),
           sizeof(*next) - sizeof(next->_refs));
    atomic_init(&next->_refs, 1);
    copy_rules(next, &arena, entry->type ? NULL : entry->name, added);
    copy_actions(next, &arena, entry, added);
    keep_arena(next, &arena, shared, memory_of(shared)->entry_texts);
    conf_unref(added);
    return next;
}

static const struct conf *loaded_ancestor(const struct conf *c)
{
    while (memory_of(c)->shared)
        c = memory_of(c)->shared;
    return c;
}

bool conf_is_same_load(const struct conf *a, const struct conf *b)
{
    return loaded_ancestor(a) == loaded_ancestor(b);
}

/* ---- asking ---- */

const struct conf_zone *conf_zone_find(const struct conf *c, const char *name)
{
    for (size_t i = 0; i < c->zones_count; i++)
        if (strcmp(c->zones[i].name, name) == 0)
            return &c->zones[i];
    return &c->zones[0];
}

bool conf_keeps_sessions(const struct conf *c)
{
    bool keeps = c->durable_sessions.enable || c->streams.enable != CONF_COLLECTIONS_OFF ||
                 c->mq.enable == CONF_COLLECTIONS_ON || (conf_is_object(c->mq.declared) && c->mq.declared->count > 0);

    for (size_t i = 0; i < c->zones_count; i++)
        keeps |= c->zones[i].durable_sessions.enable;
    return keeps;
}

const struct conf_listener *conf_listener_find(const struct conf *c, enum conf_listener_type type, const char *name)
{
    for (size_t i = 0; i < c->listeners_count; i++)
        if (c->listeners[i].type == type && strcmp(c->listeners[i].name, name) == 0)
            return &c->listeners[i];
    return NULL;
}

void conf_listener_key(const struct conf_listener *l, char *out, size_t size)
{
    const char *quote = strchr(l->name, '.') ? "\"" : "";

    (void)snprintf(out, size, "listeners.%s.%s%s%s", conf_listener_type_name(l->type), quote, l->name, quote);
}

/* The sample file has sections in which every key is a comment. */
static bool has_value(const struct conf_value *v)
{
    bool has = v && v->type != CONF_V_OBJECT;

    for (uint32_t i = 0; v && !has && i < v->count; i++)
        has = has_value(v->items[i]);
    return has;
}

bool conf_listener_names_certificate(const struct conf *c, const struct conf_listener *l)
{
    return strcmp(l->name, "default") != 0 ||
           has_value(conf_value_at(c->_tree, l->type == CONF_SSL ? "listeners.ssl.default.ssl_options"
                                                                 : "listeners.wss.default.ssl_options"));
}

const struct conf_shared_group *conf_shared_group_find(const struct conf *c, struct view name)
{
    for (size_t i = 0; i < c->broker.shared_subscription_group_count; i++)
        if (view_eq_str(name, c->broker.shared_subscription_group[i].name))
            return &c->broker.shared_subscription_group[i];
    return NULL;
}

const char *conf_closing_key(const struct conf *c, const void *entry)
{
    const struct conf_closed_entry *closed = c->_closed;

    while (closed && closed->entry != entry)
        closed = closed->next;
    return closed ? closed->key : NULL;
}

bool conf_key_is_set(const struct conf *c, const char *key)
{
    return conf_value_at(c->_tree, key) != NULL;
}

bool conf_root_is_later(struct view name)
{
    const struct conf_schema *s = conf_schema_root();

    for (size_t i = 0; i < s->count; i++)
        if (s->rows[i].kind == CONF_KIND_LATER && view_eq_str(name, s->rows[i].name))
            return true;
    return false;
}

/* ---- paths ---- */

static const char *placeholder(const struct conf *c, struct view name)
{
    if (view_starts_with(name, VIEW("EMQX_")))
        name = view_skip(name, 5);
    else if (view_starts_with(name, VIEW("MAINSPRING_")))
        name = view_skip(name, 11);
    else
        return NULL;
    if (view_eq_str(name, "ETC_DIR"))
        return c->etc_dir;
    if (view_eq_str(name, "LOG_DIR"))
        return c->log_dir;
    return view_eq_str(name, "DATA_DIR") ? c->data_dir : NULL;
}

char *conf_expand_path(const struct conf *c, const char *path)
{
    struct buffer b;
    struct view   left = view_of(path);
    char         *s = conf_secret_reference_path(path);

    if (s)
        return s;
    buffer_init(&b);
    while (left.len > 0) {
        size_t      end = view_starts_with(left, VIEW("${")) ? view_find(left, '}') : left.len;
        const char *folder = end < left.len ? placeholder(c, (struct view){ left.p + 2, end - 2 }) : NULL;

        buffer_append_view(&b, folder ? view_of(folder) : (struct view){ left.p, 1 });
        left = view_skip(left, folder ? end + 1 : 1);
    }
    s = mem_strndup(buffer_view(&b));
    buffer_fini(&b);
    return s;
}
