/* action_command.c - see action_command.h. */
#include "bridge/rules/action_command.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "bridge/devices/service/writers.h"
#include "bridge/devices/writer_name.h"
#include "bridge/rules/action_parts.h"
#include "bridge/rules/rule_loss.h"
#include "bridge/rules/rule_parts.h"
#include "bridge/sql/sql_parts.h"
#include "broker/core/hook.h"
#include "broker/core/worker.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/text/unicode.h"
#include "broker/lib/expr/json_text.h"
#include "broker/lib/mqtt/message_stamp.h"
#include "conf/settings/conf.h"
#include "conf/settings/types/amount.h"

struct write_template {
    struct text_template *tag;
    struct text_template *value;    /* nullptr: it is `constant` */
    struct buffer         constant; /* JSON */
};

struct command_action {
    struct text_template  *device;
    struct text_template  *list; /* a placeholder for all writes; or nullptr */
    struct write_template *writes;
    size_t                 write_count;
    uint64_t               expiry_ms;
    uint64_t               digest; /* of its settings: two actions of a rule have different IDs */
};

static void destroy(void *state)
{
    struct command_action *a = state;

    for (size_t i = 0; i < a->write_count; i++) {
        template_free(a->writes[i].tag);
        template_free(a->writes[i].value);
        buffer_fini(&a->writes[i].constant);
    }
    template_free(a->device);
    template_free(a->list);
    free(a->writes);
    free(a);
}

static struct text_template *template_of(const struct conf_value *v)
{
    return conf_value_is_scalar(v) ? template_new(view_of(v->text)) : nullptr;
}

static bool read_writes(struct command_action *a, const struct conf_value *list)
{
    a->list = template_of(list);
    if (!list || list->type != CONF_V_ARRAY)
        return a->list;
    a->writes = mem_zalloc((list->count + 1) * sizeof(*a->writes));
    while (a->write_count < list->count) {
        const struct conf_value *item = list->items[a->write_count], *value = conf_value_get(item, VIEW("value"));
        struct write_template   *w = &a->writes[a->write_count++];

        w->tag = template_of(conf_value_get(item, VIEW("tag")));
        if (!w->tag || !value)
            return false;
        w->value = value->type == CONF_V_STRING ? template_of(value) : nullptr;
        conf_value_print(value, &w->constant, false);
    }
    return a->write_count > 0;
}

static writers_answer_fn count_answer;

static void *create(const struct conf_value *settings, char *error, size_t error_size)
{
    const struct conf_value *expiry = conf_value_get(settings, VIEW("expiry"));
    struct command_action   *a = mem_zalloc(sizeof(*a));
    struct buffer            text = { 0 };
    bool                     is_valid;

    writers_set_rule_fallback(count_answer);
    conf_value_print(settings, &text, false);
    a->digest = hash_bytes_seeded(buffer_view(&text).p, buffer_len(&text), 0);
    a->device = template_of(conf_value_get(settings, VIEW("device")));
    is_valid = a->device && read_writes(a, conf_value_get(settings, VIEW("writes"))) &&
               conf_duration_read(conf_value_is_scalar(expiry) ? expiry->text : "5s", &a->expiry_ms, &text) &&
               a->expiry_ms <= UINT32_MAX;
    buffer_fini(&text);
    if (is_valid)
        return a;
    (void)snprintf(error, error_size,
                   "command needs a device, writes with a tag and a value each, and a duration as expiry");
    destroy(a);
    return nullptr;
}

/* ---- the cause ---- */

/* Only a rule that commands has checked the inputs of its state, so a republished result of a window has no proved publisher. */
static struct command_cause trace_cause(const struct rule_event *event)
{
    struct command_cause c = { .trigger.time_ms = clock_unix_ms() };
    struct message_stamp stamp = {};

    if (event->cause)
        return *event->cause;
    if (event->replay || event->retry.attempts) {
        c.trigger.is_repeat = true;
    } else if (event->outer) {
        c = trace_cause(event->outer);
        c.path = hash_bytes_seeded(
            message_topic(event->message).p, event->message->topic_len,
            c.path + hash_bytes_seeded(event->outer->rule_id, strlen(event->outer->rule_id), event->outer->results));
        return c;
    } else if (event->type == EVENT_MESSAGE_PUBLISH && event->message) {
        c.trigger = triggers_describe(event->request, event->message);
        stamp = message_stamp_of(event->message);
    } else {
        c.trigger.refusal = TRIGGER_HAS_NO_PUBLISHER;
    }
    /* A message that may come again has a stamp. */
    memcpy(c.id, message_stamp_text(stamp.time_ms ? stamp : message_stamp_new(clock_unix_ms())).text, sizeof(c.id));
    return c;
}

struct command_cause command_cause_of(const struct rule_event *event)
{
    struct command_cause c = { .trigger = { .is_from_device = true, .is_repeat = event->replay, .time_ms = event->identity.time_ms } };

    if (event->type == EVENT_WINDOW_CLOSED) {
        memcpy(c.id, message_stamp_text((struct message_stamp){ event->identity.time_ms, event->identity.n }).text, sizeof(c.id));
        return c;
    }
    c = trace_cause(event);
    if (!c.trigger.refusal)
        triggers_note_action();
    return c;
}

/* nullptr: it may command. The rule is added to the chain. */
static const char *check_trigger(struct trigger *t, const char *rule_id, uint64_t expiry_ms)
{
    char   link[18];
    size_t len = strlen(t->chain);

    (void)snprintf(link, sizeof(link), "%016" PRIx64 " ", hash_bytes_seeded(rule_id, strlen(rule_id), 0));
    if (t->refusal)
        return t->refusal;
    if (strstr(t->chain, link) || len + sizeof(link) > sizeof(t->chain))
        return "a loop was stopped: the rule was triggered by a value that it has written, itself or through other "
               "rules";
    memcpy(t->chain + len, link, sizeof(link));
    if (t->time_ms + expiry_ms <= clock_unix_ms())
        return "expired: the message, or the source time of the reading, is older than the action's expiry";
    return nullptr;
}

uint64_t command_expiry_ms(const void *state)
{
    return ((const struct command_action *)state)->expiry_ms;
}

/* A window needs the heartbeats of a constant value, which have an old source time. */
bool command_rule_takes_input(const struct rule_pass *p)
{
    struct trigger t = trace_cause(p->event).trigger;
    bool           has_window = sql_has_window(p->rule->sql);
    const char    *why = t.is_repeat ? t.refusal : check_trigger(&t, p->rule->id, p->rule->command_expiry_ms);

    if (!t.is_from_device)
        why = "a rule with a window, a join or history that commands takes only the readings of this broker's devices";
    if (why)
        rule_settle(p, SQL_FAILED, why);
    else if (!has_window)
        triggers_note_action();
    if (!why && t.is_repeat && !has_window)
        rule_settle(p, SQL_NO_RESULT, "");
    return !why && (has_window || !t.is_repeat);
}

/* ---- the command ---- */

static bool put_value(struct eval *e, const struct value *v, struct buffer *out)
{
    text_begin(e);
    if (!text_add_json(e, v))
        return false;
    buffer_append_view(out, buffer_view(&e->text));
    return true;
}

/* Null is a missing cell, and would call a method of OPC UA without arguments. */
static bool put_json(const struct action_call *call, const struct text_template *t, struct buffer *out)
{
    struct value v;

    if (!action_value(t, call, &v))
        return false;
    if (value_is_none(&v))
        return eval_fail(call->eval, "%.*s has no value, so nothing was written", VIEW_ARG(template_text(t)));
    return put_value(call->eval, &v, out);
}

static bool put_writes(const struct command_action *a, const struct action_call *call, struct buffer *out)
{
    if (a->list)
        return put_json(call, a->list, out);
    for (size_t i = 0; i < a->write_count; i++) {
        buffer_printf(out, "%c{\"tag\":", i == 0 ? '[' : ',');
        if (!put_json(call, a->writes[i].tag, out))
            return false;
        buffer_append_view(out, VIEW(",\"value\":"));
        if (!a->writes[i].value)
            buffer_append_view(out, buffer_view(&a->writes[i].constant));
        else if (!put_json(call, a->writes[i].value, out))
            return false;
        buffer_append_view(out, VIEW("}"));
    }
    buffer_append_view(out, VIEW("]"));
    return true;
}

/* The rule may have been deleted meanwhile. */
static void count_answer(void *rule_id, json_t *answer)
{
    const struct rule *r = this_worker ? rule_find_running(rules_in_force(), rule_id) : nullptr;
    char               why[FAILURE_REASON], *text;

    free(rule_id);
    if (r && strcmp(json_text_at(answer, "result"), "ok") == 0) {
        rule_count(r->counters, RULE_ACTIONS_SUCCESS);
        hook_rule_traced(this_worker, r->id, "action_success", VIEW_NONE);
    } else if (r) {
        (void)snprintf(why, sizeof(why), "%s: %s%s%s", json_text_at(answer, "result"), json_text_at(answer, "tag"),
                       *json_text_at(answer, "tag") ? ": " : "", json_text_at(answer, "reason"));
        unicode_repair(why);
        text = rule_failures_count(&r->counters->failures, why) ? json_dumps(answer, JSON_COMPACT) : nullptr;
        if (text)
            rule_failures_show(&r->counters->failures, why, view_of(text));
        free(text);
        hook_rule_traced(this_worker, r->id, "action_failed", view_of(why));
        rule_report_action_failure(r, VIEW_NONE, false, ACTION_FAILED, why);
    }
}

static bool submit_command(const struct command_action *a, const struct action_call *call,
                           const struct command_cause *c, struct view device_name)
{
    const struct trigger *t = &c->trigger;
    uint64_t              place =
        hash_bytes_seeded(call->rule_id, strlen(call->rule_id), a->digest + c->path + call->event->results);
    struct buffer json = { 0 }, writer = { 0 };
    char         *device = mem_strndup(device_name), *rule_id = mem_strdup(call->rule_id);
    bool          ok;

    buffer_printf(&writer, WRITER_RULE "%s%c", rule_id, '\0');
    buffer_printf(&json,
                  "{\"id\":\"%s-%016" PRIX64 "\",\"iat\":%" PRIu64 ",\"exp\":%" PRIu64 ",\"chain\":\"%s\",\"writes\":",
                  c->id, place, t->time_ms, t->time_ms + a->expiry_ms, t->chain);
    ok = put_writes(a, call, &json);
    if (ok && !t->is_from_device) {
        buffer_append_view(&json, VIEW(",\"publisher\":"));
        ok = put_value(call->eval, &(struct value){ .type = VALUE_STRING, .string = view_of(t->publisher) }, &json);
    }
    buffer_append_view(&json, VIEW("}"));
    if (ok && !writers_submit(&(struct writer_command){ .device = device,
                                                        .writer = buffer_view(&writer).p,
                                                        .publisher = t->is_from_device ? nullptr : t->publisher,
                                                        .json = buffer_view(&json) },
                              count_answer, rule_id))
        ok = eval_fail(call->eval, "there is no device \"%.80s\"", device);
    if (!ok)
        free(rule_id);
    free(device);
    buffer_fini(&json);
    buffer_fini(&writer);
    return ok;
}

static enum action_outcome run(const void *state, const struct action_call *call)
{
    const struct command_action *a = state;
    struct command_cause         c = { .trigger.refusal = "a test of a rule sends no command" };
    const char                  *why;
    struct view                  device;

    if (call->event)
        c = command_cause_of(call->event);
    if (c.trigger.is_repeat && !c.trigger.refusal)
        return ACTION_UNCOUNTED;
    why = check_trigger(&c.trigger, call->rule_id, a->expiry_ms);
    if (why)
        (void)eval_fail(call->eval, "%s", why);
    return !why && action_text(a->device, call, &device) && submit_command(a, call, &c, device) ? ACTION_UNCOUNTED
                                                                                                : ACTION_FAILED;
}

const struct action_kind action_command = { "command", create, run, destroy, nullptr };
