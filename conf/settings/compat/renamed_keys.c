/* renamed_keys.c - see renamed_keys.h. */
#include "conf/settings/compat/renamed_keys.h"

#include "conf/settings/checks/report.h"

enum { NAMES_MAX = 8 };

struct rename {
    const char *old, *now;
};

static const struct rename root_renames[] = {
    { "limiter.max_conn_rate", "mqtt.limiter.max_conn_rate" },
    { "limiter.messages_rate", "mqtt.limiter.messages_rate" },
    { "limiter.bytes_rate", "mqtt.limiter.bytes_rate" },
    { "mqtt.max_topic_aliases", "mqtt.max_topic_alias" },
    { "mqtt.mqueue_len", "mqtt.max_mqueue_len" },
    { "broker.shared_subscription_strategy", "mqtt.shared_subscription_strategy" },
    { "broker.sys_msg_interval", "sys_topics.sys_msg_interval" },
    { "broker.sys_heartbeat_interval", "sys_topics.sys_heartbeat_interval" },
    { "retainer.flow_control.max_read_number", "retainer.flow_control.batch_read_number" },
    { "retainer.storage_type", "retainer.backend.storage_type" },
    { "retainer.max_retained_messages", "retainer.backend.max_retained_messages" },
    { "dashboard.bootstrap_users_file", "api_key.bootstrap_file" },
    { "log.level", "log.console.level" },
    { "log.level", "log.file.level" },
};

static const struct rename listener_renames[] = {
    { "tcp", "tcp_options" },
    { "ssl", "ssl_options" },
    { "max_conn_per_sec", "max_conn_rate" },
};

/* `section` lies at names[0..depth) of the tree. */
static void copy_value(struct conf_arena *a, struct conf_value *copies, const struct conf_value *section,
                       struct view *names, unsigned depth, const struct rename *rename)
{
    struct conf_value *v = conf_value_at(section, rename->old);

    if (!v || conf_value_at(section, rename->now))
        return;
    for (struct view left = view_of(rename->now); left.len > 0; depth++) {
        size_t dot = view_find(left, '.');

        assert(depth < NAMES_MAX);
        names[depth] = (struct view){ left.p, dot };
        left = view_skip(left, min_size(dot + 1, left.len));
    }
    conf_value_put_path(a, copies, names, depth, v);
}

static void copy_in_listeners(struct conf_arena *a, struct conf_value *copies, const char *type,
                              const struct conf_value *by_name)
{
    for (uint32_t i = 0; by_name->type == CONF_V_OBJECT && i < by_name->count; i++) {
        struct view names[NAMES_MAX] = { VIEW("listeners"), view_of(type), view_of(by_name->keys[i]) };

        for (size_t k = 0; k < ARRAY_LEN(listener_renames); k++)
            copy_value(a, copies, by_name->items[i], names, 3, &listener_renames[k]);
    }
}

/* These also change their layout or value. old_forms.c converts them, so they do not reach unknown.c. */
static void warn_of_converted_keys(const struct conf_value *root, struct conf_report *r)
{
    static const struct rename sections[] = { { "log.file_handlers", "log.file" },
                                              { "log.console_handler", "log.console" },
                                              { "mqtt.keepalive_backoff", "mqtt.keepalive_multiplier, which is twice its value" } };

    for (size_t i = 0; i < ARRAY_LEN(sections); i++) {
        const struct conf_value *v = conf_value_at(root, sections[i].old);

        if (v)
            conf_report_add(r, CONF_WARNING, v->file, v->line, sections[i].old, "now %s", sections[i].now);
    }
}

struct conf_value *conf_copy_renamed_keys(struct conf_arena *a, struct conf_value *root, struct conf_report *r)
{
    struct conf_value       *copies = conf_value_new(a, CONF_V_OBJECT, root->file, root->line);
    const struct conf_value *listeners = conf_value_get(root, VIEW("listeners"));
    struct view              names[NAMES_MAX];

    warn_of_converted_keys(root, r);
    for (size_t i = 0; i < ARRAY_LEN(root_renames); i++)
        copy_value(a, copies, root, names, 0, &root_renames[i]);
    for (uint32_t i = 0; listeners && listeners->type == CONF_V_OBJECT && i < listeners->count; i++)
        copy_in_listeners(a, copies, listeners->keys[i], listeners->items[i]);
    return copies->count > 0 ? conf_value_merge(a, copies, root) : root;
}
