/* rule_samples.c - see rule_samples.h. */
#include "bridge/rules/rule_samples.h"

#include <jansson.h>
#include <stdio.h>

#include "bridge/bridge.h"
#include "broker/lib/base/clock.h"

/* clang-format off: one row a line */
static const struct sample {
    const char  *column;
    const char  *text;        /* NULL: a number */
    int64_t      number;      /* -1: now */
    const char  *meaning;
} samples[] = {
    { "clientid",         "c_emqx",               0, "Client identifier." },
    { "username",         "u_emqx",               0, "User name." },
    { "from_clientid",    "c_emqx_1",             0, "Who published it." },
    { "from_username",    "u_emqx_1",             0, "Who published it." },
    { "payload",          "{\"msg\": \"hello\"}", 0, "Payload of the message." },
    { "topic",            "t/a",                  0, "Topic, or topic filter." },
    { "qos",              NULL,                   1, "Quality of service." },
    { "node",             "emqx@127.0.0.1",       0, "Node on which it happened." },
    { "peerhost",         "127.0.0.1",            0, "Address of the client." },
    { "peername",         "127.0.0.1:52918",      0, "Address and port of the client." },
    { "sockname",         "0.0.0.0:1883",         0, "Address and port it came to." },
    { "reason",           "normal",               0, "Why." },
    { "reason_code",      "success",              0, "What came of it." },
    { "proto_name",       "MQTT",                 0, "Name of the protocol." },
    { "proto_ver",        NULL,                   5, "Version of the protocol." },
    { "keepalive",        NULL,                  60, "Keep Alive in seconds." },
    { "clean_start",      "true",                 0, "Whether the session began anew." },
    { "expiry_interval",  NULL,                3600, "How long the session outlives the connection." },
    { "receive_maximum",  NULL,                  32, "Receive Maximum." },
    { "is_bridge",        "false",                0, "Whether it is a bridge." },
    { "is_anonymous",     "false",                0, "Whether it has no user name." },
    { "is_superuser",     "false",                0, "Whether it may do everything." },
    { "action",           "publish",              0, "publish or subscribe." },
    { "result",           "allow",                0, "allow or deny." },
    { "name",             "high_cpu_usage",       0, "Name of the alarm." },
    { "message",          "cpu usage is high",    0, "Text of the alarm." },
    { "validation",       "my_validation",        0, "Which validation it did not pass." },
    { "transformation",   "my_transformation",    0, "Which transformation failed." },
    { "timestamp",        NULL,                  -1, "When it happened, in ms." },
    { "connected_at",     NULL,                  -1, "When the client connected, in ms." },
    { "disconnected_at",  NULL,                  -1, "When the client was gone, in ms." },
    { "publish_received_at", NULL,               -1, "When the message came, in ms." },
};
/* clang-format on */

enum event_type rule_sample_type(struct view event_type)
{
    if (view_starts_with(event_type, VIEW("$bridges/")) || view_starts_with(event_type, VIEW("$sources/")))
        return EVENT_SOURCE;
    if (view_eq_str(event_type, "message_delivery_dropped"))
        return EVENT_DELIVERY_DROPPED;
    for (int type = 0; type < EVENT_TYPES; type++) {
        char   name[64];
        size_t len = (size_t)snprintf(name, sizeof(name), "%s", rule_event_table[type].name);

        for (size_t i = 0; i < len; i++)
            name[i] = name[i] == '.' ? '_' : name[i];
        if (view_eq_str(event_type, name) || view_eq_str(event_type, rule_event_table[type].name))
            return (enum event_type)type;
    }
    return EVENT_TYPES;
}

static const struct sample *sample_of(struct view column)
{
    for (size_t i = 0; i < ARRAY_LEN(samples); i++)
        if (view_eq_str(column, samples[i].column))
            return &samples[i];
    return NULL;
}

static struct value value_of(const struct sample *s)
{
    if (!s->text)
        return value_int(s->number < 0 ? (int64_t)clock_unix_ms() : s->number);
    if (strcmp(s->text, "true") == 0 || strcmp(s->text, "false") == 0)
        return value_bool(s->text[0] == 't');
    return value_string(view_of(s->text));
}

bool rule_sample(enum event_type type, struct view column, struct value *out)
{
    const struct sample *s = sample_of(column);

    if (view_eq_str(column, "event"))
        *out = value_string(view_of(rule_event_table[type].name));
    else if (s)
        *out = value_of(s);
    else
        return false;
    return true;
}

/* ---- the list of events ---- */

static json_t *json_of(const struct value *v)
{
    return v->type == VALUE_STRING ? json_stringn(v->string.p, v->string.len)
           : v->type == VALUE_BOOL ? json_boolean(v->truth)
                                   : json_integer(v->number);
}

/* EMQX gives each text in English and Chinese. Both keys hold the English text here. */
static json_t *translated(const char *text)
{
    return json_pack("{s:s, s:s}", "en", text, "zh", text);
}

static json_t *describe(enum event_type type)
{
    const struct event_info *info = &rule_event_table[type];
    const char              *from = type == EVENT_MESSAGE_PUBLISH ? "t/#" : info->topic;
    json_t                  *columns = json_array(), *tests = json_object();
    char                     example[160];
    struct view              name;

    for (size_t i = 0; (name = rule_event_column_name(type, i)).p; i++) {
        const struct sample *s = sample_of(name);

        (void)json_array_append_new(columns, json_stringn(name.p, name.len));
        if (s && s->number >= 0) {
            struct value v = value_of(s);

            (void)json_object_set_new(tests, s->column, json_pack("[o, s]", json_of(&v), s->meaning));
        }
    }
    (void)snprintf(example, sizeof(example), "SELECT * FROM \"%s\"", from);
    return json_pack("{s:s, s:o, s:o, s:o, s:o, s:s}", "event",
                     type == EVENT_MESSAGE_PUBLISH ? "$events/message_publish" : info->topic, "title",
                     translated(info->name), "description", translated(info->text), "test_columns", tests, "columns",
                     columns, "sql_example", example);
}

json_t *bridge_rule_events(void)
{
    json_t *all = json_array();

    for (int type = 0; type < EVENT_TYPES; type++)
        if (type != EVENT_SOURCE && type != EVENT_WINDOW_CLOSED && type != EVENT_SESSION_TERMINATED)
            (void)json_array_append_new(all, describe((enum event_type)type));
    return all;
}
