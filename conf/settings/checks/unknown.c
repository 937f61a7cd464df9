/* unknown.c - keys that are misspelt, misplaced, renamed by EMQX, or not used yet. */
#include "conf/settings/checks/unknown.h"

#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/edit_distance.h"
#include "conf/settings/checks/ignored.h"
#include "conf/settings/hocon/edit.h"
#include "conf/settings/section.h"

/* ---- what EMQX removed or renamed; * stands for one name ---- */

static const struct {
    const char *path;
    const char *now;
} renamed[] = {
    { "mqtt.shared_dispatch_ack_enabled", "now broker.shared_dispatch_ack_enabled" },
    { "mqtt.max_topic_aliases", "now mqtt.max_topic_alias" },
    { "dashboard.bootstrap_users_file", "now api_key.bootstrap_file" },
    { "mqtt.enable_acl", "now authorization.sources" },
    { "mqtt.enable_ban", "bans are always obeyed" },
    { "mqtt.enable_stats", "now stats.enable" },
    { "mqtt.mqueue_len", "now mqtt.max_mqueue_len" },
    { "broker.shared_subscription_strategy", "now mqtt.shared_subscription_strategy" },
    { "broker.sys_msg_interval", "now sys_topics.sys_msg_interval" },
    { "broker.sys_heartbeat_interval", "now sys_topics.sys_heartbeat_interval" },
    { "broker.enable_session_registry_history", "now broker.session_history_retain" },
    { "broker.route_batch_clean", "removed: routes are always cleaned in batches" },
    { "listeners.*.*.limiter", "replaced by messages_rate, bytes_rate and max_conn_rate of the listener" },
    { "listeners.*.*.authentication_settings", "now authentication_settings" },
    { "listeners.*.*.tcp", "now tcp_options" },
    { "listeners.*.*.ssl", "now ssl_options" },
    { "listeners.*.*.idle_timeout", "now mqtt.idle_timeout" },
    { "listeners.*.*.max_conn_per_sec", "now max_conn_rate" },
    { "log.to", "now log.console.enable and log.file.enable" },
    { "log.level", "now log.console.level and log.file.level" },
    { "log.dir", "now log.file.path" },
    { "log.overload_kill", "not needed: writing a line never queues" },
    { "log.*.overload_kill", "not needed: writing a line never queues" },
    { "log.*.burst_limit", "not needed: repeated lines are limited where they are written" },
    { "log.*.rotation", "now rotation_count and rotation_size" },
    { "log.*.max_size", "now rotation_size" },
    { "log.*.flush_qlen", "not needed: writing a line never queues" },
    { "log.*.drop_mode_qlen", "not needed: writing a line never queues" },
    { "log.*.sync_mode_qlen", "not needed: writing a line never queues" },
    { "log.*.chars_limit", "removed: lines are bounded" },
    { "log.*.supervisor_reports", "removed with Erlang" },
    { "log.*.single_line", "removed: an event is always one line" },
    { "log.*.max_depth", "removed with Erlang" },
    { "log.*.with_mfa", "removed with Erlang" },
    { "node.etc_dir", "the folder of the configuration file" },
    { "node.fullsweep_after", "removed with Erlang" },
    { "node.async_threads", "removed with Erlang" },
    { "node.ssl_dist_optfile", "removed with Erlang" },
    { "node.config_files", "use include" },
    { "node.proto_dist", "now cluster.proto_dist" },
    { "node.dist_listen_min", "removed with Erlang" },
    { "node.dist_listen_max", "removed with Erlang" },
    { "persistent_session_store", "now durable_sessions" },
    { "session_persistence", "now durable_sessions" },
    { "durable.deletion_grace_period", "removed: unused data stays until you delete it" },
    { "durable_sessions.idle_poll_interval", "removed: messages are pushed" },
    { "durable_sessions.renew_streams_interval", "removed: messages are pushed" },
    { "durable_sessions.last_alive_update_interval", "now durable_sessions.checkpoint_interval" },
    { "durable_sessions.session_gc_interval", "removed: storage is reclaimed as it becomes free" },
    { "durable_sessions.session_gc_batch_size", "removed: storage is reclaimed as it becomes free" },
    { "durable_sessions.force_persistence", "removed: the session's expiry decides" },
    { "retainer.flow_control.max_read_number", "now retainer.flow_control.batch_read_number" },
    { "retainer.flow_control.msg_deliver_quota", "now retainer.flow_control.batch_deliver_limiter" },
    { "retainer.flow_control.quota_release_interval", "now part of retainer.flow_control.batch_deliver_limiter" },
    { "retainer.storage_type", "now retainer.backend.storage_type" },
    { "retainer.max_retained_messages", "now retainer.backend.max_retained_messages" },
    { "statsd", "removed by EMQX 5.1; prometheus stays" },
    { "listener", "ignored key of EMQX 4; use listeners.TYPE.NAME" },
    { "zone", "ignored key of EMQX 4; use mqtt and zones.NAME.mqtt" },
    { "allow_anonymous", "ignored key of EMQX 4; admit clients with `ctl admit`, or set authentication" },
    { "acl_nomatch", "ignored key of EMQX 4; use authorization.no_match" },
    { "acl_deny_action", "ignored key of EMQX 4; use authorization.deny_action" },
    { "acl_file", "ignored key of EMQX 4; use authorization.sources with type = file" },
    { "enable_acl_cache", "ignored key of EMQX 4; use authorization.cache.enable" },
    { "acl_cache_max_size", "ignored key of EMQX 4; use authorization.cache.max_size" },
    { "acl_cache_ttl", "ignored key of EMQX 4; use authorization.cache.ttl" },
    { "acl", "ignored key of EMQX 4; use authorization" },
    { "auth", "ignored key of EMQX 4; use authentication" },
    { "modules", "ignored key of EMQX 4; use retainer, delayed, rewrite, auto_subscribe" },
    { "module", "ignored key of EMQX 4; use retainer, delayed, rewrite, auto_subscribe" },
    { "management", "ignored key of EMQX 4; use dashboard" },
};

/* ---- keys of EMQX that need no row; its dashboard writes their defaults ---- */

#define IS_A_GUARD "not supported; a value that restricts anything raises an alarm"

static const struct {
    const char *path, *keys, *notice;
} unread[] = {
    { "banned", "tarpit", "no effect: a banned client is refused at once" },
    { "listeners.*.*", "tarpit", "no effect: a refused connection is closed at once" },
    { "listeners.*.*", "allow_log_packet_data_from", "no effect: packets are not logged" },
    { "listeners.*.*.tcp_options", "buffer_retention_strategy low_watermark", "no effect: it tunes Erlang's sockets" },
    { "mqtt", "hibernate_after min_heap_size minor_gc_after minor_gc_every", "no effect: it tunes Erlang's processes" },
    { "mqtt", "stats_emit_interval", "no effect: statistics are always current" },
    { "node", "dirty_io_schedulers secret_file_max_size", "no effect" },
    { "retainer", "max_dispatcher_queue_length reindex_delivery_action", "no effect" },
    { "sysmon", "session", "no effect: see memory_guard" },
    { "dashboard", "show_preview_version", "no effect" },
    { "opentelemetry", "type", "no effect: the exporter is always the generic one" },
    { "dashboard.sso.*", "skip_login_cookie_check", "no effect" },
    { "dashboard", "password_login", IS_A_GUARD }, /* guards.c has this and the following */
    { "flapping_detect", "by_peerhost by_username", IS_A_GUARD },
    { "mqtt", "max_connect_packet_size max_connect_user_properties", IS_A_GUARD },
    { "node", "pinned_plugins trusted_certs", IS_A_GUARD },
    { "listeners.*.*.ssl_options", "signature_algs", IS_A_GUARD },
    { "dashboard.listeners.https.ssl_options", "signature_algs", IS_A_GUARD },
    { "connectors.*.*.ssl", "signature_algs", IS_A_GUARD },
};

static struct view take_name(struct view *path)
{
    size_t      dot = view_find(*path, '.');
    struct view name = { path->p, dot };

    *path = view_skip(*path, dot < path->len ? dot + 1 : dot);
    return name;
}

static bool matches(const char *pattern, struct view path)
{
    struct view p = view_of(pattern);

    while (p.len && path.len) {
        struct view want = take_name(&p), have = take_name(&path);

        if (!view_eq_str(want, "*") && !view_eq(want, have))
            return false;
    }
    return p.len == 0 && path.len == 0;
}

static struct view without_zone(struct view path)
{
    if (view_starts_with(path, VIEW("zones."))) {
        (void)take_name(&path);
        (void)take_name(&path);
    }
    return path;
}

static const char *find_renamed(struct view path)
{
    for (size_t i = 0; i < ARRAY_LEN(renamed); i++)
        if (matches(renamed[i].path, without_zone(path)))
            return renamed[i].now;
    return NULL;
}

/* The notice about such a key, or NULL. */
static const char *find_unread(const char *key)
{
    const char *dot = strrchr(key, '.');

    for (size_t i = 0; dot && i < ARRAY_LEN(unread); i++) {
        if (conf_key_is_listed(unread[i].keys, dot + 1) &&
            matches(unread[i].path, without_zone((struct view){ key, (size_t)(dot - key) })))
            return unread[i].notice;
    }
    return nullptr;
}

/* ---- the nearest key ---- */

static const char *nearest_in(const struct conf_schema *s, const char *key)
{
    unsigned    limit = max_u32(2, (uint32_t)strlen(key) / 3);
    const char *best = NULL;

    for (size_t i = 0; i < s->count; i++) {
        const struct conf_row *row = &s->rows[i];
        unsigned               d;

        if (!conf_row_is_setting(row) && row->kind != CONF_KIND_LATER)
            continue;
        d = edit_distance(view_of(key), view_of(row->name));
        if (d <= limit && d < strlen(key)) {
            limit = d ? d - 1 : 0;
            best = row->name;
        }
    }
    return best;
}

/* A section elsewhere that has exactly this key; its path into `out`. */
static bool find_elsewhere(const struct conf_schema *s, const char *key, struct buffer *out)
{
    size_t mark = buffer_len(out);

    for (size_t i = 0; i < s->count; i++) {
        const struct conf_row *row = &s->rows[i];

        if (!conf_row_is_setting(row) || !row->sub || row->sub() == conf_schema_zone())
            continue;
        buffer_printf(out, "%s%s", row->name,
                      row->kind == CONF_KIND_LISTENERS ? ".TYPE.NAME."
                      : row->kind == CONF_KIND_MAP     ? ".NAME."
                      : row->kind == CONF_KIND_LIST    ? ".N."
                                                       : ".");
        if (conf_schema_find(row->sub(), view_of(key))) {
            buffer_append_view(out, view_of(key));
            return true;
        }
        if (find_elsewhere(row->sub(), key, out))
            return true;
        out->end = out->start + mark;
    }
    return false;
}

static bool is_common_name(const char *key)
{
    return strcmp(key, "enable") == 0 || strcmp(key, "name") == 0 || strcmp(key, "type") == 0;
}

/* What is said about another server does not belong in a section of the broker that has a key of the same name. */
static bool is_in_server_settings(const struct conf_schema *s, const char *path)
{
    return s == conf_schema_tls_client() || view_starts_with(view_of(path), VIEW("connectors.")) ||
           view_starts_with(view_of(path), VIEW("actions.")) || view_starts_with(view_of(path), VIEW("sources."));
}

static void warn_unknown(struct conf_report *r, const struct conf_schema *s, const char *path, const char *key,
                         const char *full, const struct conf_value *v)
{
    const char   *near_key = nearest_in(s, key);
    struct buffer elsewhere;

    buffer_init(&elsewhere);
    if (near_key)
        conf_report_add(r, CONF_WARNING, v->file, v->line, full, "unknown key; the nearest known one is %s%s%s", path,
                        *path ? "." : "", near_key);
    else if (!is_common_name(key) && !is_in_server_settings(s, path) &&
             find_elsewhere(conf_schema_root(), key, &elsewhere))
        conf_report_add(r, CONF_WARNING, v->file, v->line, full, "unknown key here; there is %.*s",
                        VIEW_ARG(buffer_view(&elsewhere)));
    else
        conf_report_add(r, CONF_WARNING, v->file, v->line, full, "unknown key");
    buffer_fini(&elsewhere);
}

/* ---- public ---- */

void conf_unknown_check(struct conf_report *r, const struct conf_schema *s, const char *path, const char *key,
                        const struct conf_value *v)
{
    struct buffer full;
    const char   *now, *text;

    for (size_t i = 0; i < s->count; i++) {
        const struct conf_row *row = &s->rows[i];

        if (strcmp(row->name, key) != 0 || row->kind == CONF_KIND_KEY || row->kind == CONF_KIND_TYPE_KEY)
            continue;
        if (row->kind == CONF_KIND_LATER)
            conf_report_missing_feature(r, key, v);
        return;
    }
    buffer_init(&full);
    buffer_printf(&full, "%s%s%s", path, *path ? "." : "", key);
    *buffer_reserve(&full, 1) = '\0';
    text = full.data + full.start;
    now = find_renamed(buffer_view(&full));
    if (now)
        conf_report_add(r, CONF_WARNING, v->file, v->line, text, "%s", now);
    else if (find_unread(text))
        conf_report_add(r, CONF_NOTICE, v->file, v->line, text, "%s", find_unread(text));
    else
        warn_unknown(r, s, path, key, text, v);
    buffer_fini(&full);
}

bool conf_issue_is_unknown_key(const struct conf_issue *issue)
{
    const char *now = find_renamed(view_of(issue->key));

    return view_starts_with(view_of(issue->message), VIEW("unknown key")) || (now && strcmp(issue->message, now) == 0);
}

/* ---- whether a change adds one ---- */

static bool is_position(struct view name)
{
    return name.len > 0 && strspn(name.p, "0123456789") >= name.len;
}

/* How often the tree has the key. A position stands for all elements of its list, because a change may move them. A list may
 * also be written as an object with positions, or as its only element. A name may contain dots. */
static size_t count_key(const struct conf_value *v, struct view key)
{
    struct view rest = key;
    bool        is_in_list;
    size_t      count = 0;

    if (key.len == 0 || !v || (v->type != CONF_V_OBJECT && v->type != CONF_V_ARRAY))
        return key.len == 0 && v;
    is_in_list = is_position(take_name(&rest));
    for (uint32_t i = 0; i < v->count; i++) {
        struct view name = v->type == CONF_V_OBJECT ? view_of(v->keys[i]) : VIEW("1");

        if (is_in_list && is_position(name))
            count += count_key(v->items[i], rest);
        else if (view_starts_with(key, name) && (key.len == name.len || key.p[name.len] == '.'))
            count += count_key(v->items[i], view_skip(key, min_size(name.len + 1, key.len)));
    }
    return count > 0 || !is_in_list || rest.len == 0 ? count : count_key(v, rest);
}

/* Keys of EMQX's listeners, authenticators and sources that no row declares, and the state that its answers add. */
static bool is_key_of_emqx(const char *key)
{
    static const char keys[] = "acl_rule_attribute acl_ttl_attribute all_attribute "
                               "allowed_hosts auto_reconnect bind_password cacerts delay_send hostname_resolution "
                               "is_superuser_attribute max_retries oauth2 password_attribute pool_type "
                               "prepare_statement publish_attribute request retry_interval subscribe_attribute "
                               "id metrics node_error node_metrics node_resource_metrics node_status "
                               "resource_metrics status";
    const char       *dot = strrchr(key, '.');

    return dot && conf_key_is_listed(keys, dot + 1);
}

bool conf_key_may_be_misspelt(const struct conf_schema *s, const char *name, const char *key)
{
    for (size_t i = 0; i < s->count; i++) {
        if (strcmp(s->rows[i].name, name) == 0)
            return false;
    }
    return !find_renamed(view_of(key)) && !find_unread(key) && !is_key_of_emqx(key);
}

bool conf_issue_is_new_key(const struct conf_issue *issue, const struct conf_value *before,
                           const struct conf_value *after)
{
    return view_starts_with(view_of(issue->message), VIEW("unknown key")) && !is_key_of_emqx(issue->key) &&
           count_key(after, view_of(issue->key)) > count_key(before, view_of(issue->key));
}
