/*
 * transformation.c - a message gets another payload, topic, QoS, RETAIN or other user properties.
 *
 * The operations become one statement, in which each sees what those before it made:
 *
 *   payload.f = num(payload.c)    SELECT payload, topic, qos, retain, user_property,
 *   topic = concat([topic, '/x'])        (num(payload.c)) AS payload.f, (concat([topic, '/x'])) AS topic
 *
 * So an expression may be anything that SQL has; EMQX knows calls only.
 */
#include <stdio.h>
#include <stdlib.h>

#include "bridge/rules/gate_parts.h"
#include "bridge/sql/schema/schema.h"
#include "bridge/sql/sql_parts.h"
#include "broker/core/hook.h"
#include "broker/core/worker.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"
#include "broker/lib/mqtt/property.h"
#include "conf/settings/conf.h"

struct transformation {
    const struct conf_transformation *conf;
    struct sql                       *sql;
};

/* ---- the statement ---- */

/* Text may stand in double quotes there; names may in SQL. */
static void add_expression(struct buffer *out, const char *text)
{
    char quote = '\0';

    for (; *text; text++) {
        char c = *text;

        if (quote == '\0' && (c == '\'' || c == '"'))
            quote = c;
        else if (c == quote)
            quote = '\0';
        else if (quote == '"' && c == '\'')
            buffer_append_view(out, VIEW("'"));
        buffer_append(out, c == '"' && quote != '\'' ? "'" : text, 1);
    }
}

struct sql *transformation_parse(const struct conf_transformation *c, char *error, size_t error_size)
{
    struct sql   *sql = nullptr;
    struct buffer text;
    enum status   st;

    buffer_init(&text);
    buffer_append_view(&text, VIEW("SELECT payload, topic, qos, retain, user_property"));
    for (size_t i = 0; i < c->operations_count; i++) {
        buffer_append_view(&text, VIEW(", ("));
        add_expression(&text, c->operations[i].value);
        buffer_printf(&text, ") AS %s", c->operations[i].key);
    }
    st = sql_parse_check(buffer_view(&text), error, error_size, &sql);
    buffer_fini(&text);
    return st == ST_OK ? sql : nullptr;
}

void *transformation_new(const struct conf_transformation *c, char *error, size_t error_size)
{
    struct transformation *t = mem_alloc(sizeof(*t));

    *t = (struct transformation){ c, transformation_parse(c, error, error_size) };
    if (t->sql)
        return t;
    free(t);
    return NULL;
}

void transformation_free(void *state)
{
    struct transformation *t = state;

    sql_free(t->sql);
    free(t);
}

/* ---- the payload as a value, and back ---- */

static bool convert(struct passage *p, const struct conf_payload_coder *c, bool decode, const struct value *v,
                    struct value *out)
{
    const struct schema *s;

    if (c->type == CONF_CODER_JSON && decode)
        return json_read(p->eval, v->string, out) == ST_OK ||
               (p->eval->status == ST_OK && eval_fail(p->eval, "the payload is not JSON"));
    if (c->type == CONF_CODER_JSON || c->type == CONF_CODER_NONE) {
        *out = *v;
        if (v->type == VALUE_STRING && c->type == CONF_CODER_NONE)
            return true;
        text_begin(p->eval);
        return text_add_json(p->eval, v) && text_keep(p->eval, out);
    }
    s = schema_find(view_of(c->schema));
    if (!s)
        return eval_fail(p->eval, "there is no schema \"%s\"", c->schema);
    return decode ? schema_decode(s, p->eval, view_of(c->message_type), v->string, out)
                  : schema_encode(s, p->eval, view_of(c->message_type), v, out);
}

/* ---- what expressions see ---- */

struct source {
    struct passage *passage;
    struct value    payload;    /* decoded */
};

static bool user_property(struct eval *e, struct source *s, struct value *out)
{
    struct value  all;
    struct value *found;

    if (!rule_event_column(e, &s->passage->event, VIEW("pub_props"), &all))
        return false;
    found = map_find(&all, VIEW("User-Property"));
    *out = found ? *found : (struct value){ .type = VALUE_MAP };
    return true;
}

static bool column(struct eval *e, void *arg, struct view name, struct value *out)
{
    struct source *s = arg;

    if (view_eq(name, VIEW("payload"))) {
        *out = s->payload;
        return true;
    }
    if (view_eq(name, VIEW("retain")))
        return give_bool((s->passage->event.message->flags & MESSAGE_RETAIN) != 0, out);
    if (view_eq(name, VIEW("user_property")))
        return user_property(e, s, out);
    return rule_event_column(e, &s->passage->event, name, out);
}

static bool all_columns(struct eval *e, void *arg, struct value *out)
{
    return rule_event_all(e, &((struct source *)arg)->passage->event, out);
}

/* ---- what they made ---- */

struct made {
    struct passage                   *passage;
    const struct conf_transformation *conf;
    bool                              ok;
};

static bool set_topic(struct passage *p, const struct value *v)
{
    struct publish_request *r = p->request;

    if (v->type != VALUE_STRING || v->string.len > UINT16_MAX || !topic_name_valid(v->string))
        return eval_fail(p->eval, "what it makes is no topic");
    if (view_eq(v->string, message_topic(p->event.message)))
        return true;
    r->parts.topic = arena_copy(&p->worker->arena, v->string);
    r->mountpoint = VIEW_NONE;    /* it is the whole */
    r->is_altered = true;
    return true;
}

/* The other properties stay as they are. */
static bool set_user_properties(struct passage *p, const struct value *v)
{
    struct view     rest = message_props(p->event.message);
    struct buffer   props;
    struct property one;
    bool            ok = v->type == VALUE_MAP;

    buffer_init(&props);
    while (props_next(&rest, &one))
        if (one.id != PROP_USER_PROPERTY)
            buffer_append_view(&props, one.encoded);
    for (size_t i = 0; ok && i < v->count; i++) {
        struct view text = VIEW("");

        ok = value_to_string(p->eval, &v->members[i].value, &text) && text.len <= UINT16_MAX &&
             v->members[i].key.len <= UINT16_MAX;
        if (ok)
            props_put_pair(&props, v->members[i].key, text);
    }
    if (ok)
        p->request->parts.props = arena_copy(&p->worker->arena, buffer_view(&props));
    buffer_fini(&props);
    return ok || eval_fail(p->eval, "what it makes are no user properties");
}

static bool set_flags(struct passage *p, const struct value *qos, const struct value *retain)
{
    struct message_parts *parts = &p->request->parts;

    if (qos->type != VALUE_INT || qos->number < 0 || qos->number > 2 || retain->type != VALUE_BOOL)
        return eval_fail(p->eval, "what it makes is no QoS, or no RETAIN");
    parts->qos = (uint8_t)qos->number;
    parts->flags = (uint8_t)((parts->flags & ~MESSAGE_RETAIN) | (retain->truth ? MESSAGE_RETAIN : 0));
    return true;
}

static bool has_key(const struct conf_transformation *c, const char *key)
{
    for (size_t i = 0; i < c->operations_count; i++)
        if (strncmp(c->operations[i].key, key, strlen(key)) == 0)
            return true;
    return false;
}

static void take_over(void *arg, struct eval *e, const struct value *selected)
{
    struct made    *m = arg;
    struct passage *p = m->passage;
    struct value    payload;

    m->ok = convert(p, &m->conf->payload_encoder, false, map_find(selected, VIEW("payload")), &payload) &&
            set_topic(p, map_find(selected, VIEW("topic"))) &&
            set_flags(p, map_find(selected, VIEW("qos")), map_find(selected, VIEW("retain"))) &&
            (!has_key(m->conf, "user_property") || set_user_properties(p, map_find(selected, VIEW("user_property"))));
    if (m->ok) {
        p->request->is_altered |= !view_eq(payload.string, p->request->parts.payload);
        p->request->parts.payload = arena_copy(&p->worker->arena, payload.string);
    }
    (void)e;
}

bool transformation_apply(const void *state, struct passage *p)
{
    const struct transformation *t = state;
    struct publish_request       before = *p->request;
    struct source                source = { .passage = p };
    struct sql_input             in = { column, all_columns, &source };
    struct made                  made = { .passage = p, .conf = t->conf };
    struct value                 raw = value_string(message_payload(p->event.message));

    if (convert(p, &t->conf->payload_decoder, true, &raw, &source.payload) &&
        sql_run(t->sql, p->eval, &in, take_over, &made) == SQL_PASSED && made.ok)
        return true;
    *p->request = before;    /* all of it, or nothing */
    return false;
}
