/* record_budget.c - see record_budget.h. */
#include "bridge/rules/record_budget.h"

#include "auth/client_info.h"
#include "bridge/queue/shared_members.h"
#include "bridge/rules/action.h"
#include "bridge/rules/rule_parts.h"
#include "broker/core/broker.h"
#include "broker/core/limits/memory_budget.h"
#include "broker/core/routing/publish.h"
#include "broker/core/worker.h"
#include "broker/lib/mqtt/message.h"

enum {
    VALUE_BYTES = 9,        /* of a number in a record (record.h); no other value needs more besides its content */
    COLUMNS_BYTES = 1024,   /* of a message's fields other than the payload */
    SMALL_BYTES = 2 * KIB,  /* the records of a smaller payload take a few megabytes at most */
};

struct measurement {
    const struct rule *rule;
    struct result_series series;
    uint64_t           bytes;
};

uint64_t record_budget_bytes(void)
{
    return memory_limit_bytes() / 4;
}

/* The evaluation has bounded the depth. */
static uint64_t size_of_value(const struct value *v)
{
    uint64_t bytes = VALUE_BYTES + (v->type == VALUE_STRING ? v->string.len : 0);

    for (size_t i = 0; v->type == VALUE_LIST && i < v->count; i++)
        bytes += size_of_value(&v->items[i]);
    for (size_t i = 0; v->type == VALUE_MAP && i < v->count; i++)
        bytes += v->members[i].key.len + size_of_value(&v->members[i].value);
    return bytes;
}

/* Each run repeats the shared members: after as many bytes of records as they have, or after SHARING_RECORDS_MAX records. */
static uint64_t size_of_record(const struct value *selected, const struct shared_members *shared)
{
    struct value front = *selected, back = *selected;

    if (!shared)
        return size_of_value(selected);
    front.count = shared->span.first;
    back.members += shared->span.first + shared->span.count;
    back.count -= shared->span.first + shared->span.count;
    return 2 * (size_of_value(&front) + size_of_value(&back)) + buffer_len(&shared->bytes) / SHARING_RECORDS_MAX;
}

static void measure_result(void *measurement, struct eval *e, const struct value *selected)
{
    struct measurement *m = measurement;
    const void         *shared_before = m->series.shared;
    struct action_call  call = { .eval = e, .selected = selected, .shared = result_series_add(&m->series, selected) };
    uint64_t            record_bytes = size_of_record(selected, call.shared == shared_before ? call.shared : NULL);

    for (size_t i = 0; i < m->rule->action_count && m->bytes <= record_budget_bytes(); i++) {
        const struct action *a = m->rule->actions[i];

        m->bytes += action_has_queue(a) ? record_bytes : action_published_bytes(a, &call);
    }
}

/* Adds the rule's records, unless they would fit even if every second byte of the input were an item. */
static void measure_rule(struct measurement *m, const struct rule *r, const struct rule_event *event)
{
    struct rule_event copy = *event;    /* what it remembers lies in another evaluation */
    uint64_t          len = rule_event_input_bytes(event);

    m->rule = r;
    if (r->input) { /* its rows have a lower limit, and its results are made a few at a time */
        if (rule_preview_has_too_many_rows(r, &copy))
            m->bytes = UINT64_MAX;
        return;
    }
    if (len < SMALL_BYTES || len / 2 * (len + COLUMNS_BYTES) <= record_budget_bytes() / max_size(r->action_count, 1))
        return;
    result_series_init(&m->series);
    (void)rule_preview(r, &copy, measure_result, m);
    result_series_fini(&m->series);
}

bool record_budget_is_exceeded(const struct rule *r, const struct rule_event *event)
{
    struct measurement m = { .bytes = 0 };

    assert(r->may_repeat_message);
    measure_rule(&m, r, event);
    return m.bytes > record_budget_bytes();
}

static bool refuse_publisher(struct publish_request *r, const struct rule *rule)
{
    r->note = drop_note("records_too_large", r->parts.topic,
                        "publish_refused reason=records_too_large rule=%s limit=%llu topic=\"%.*s\" "
                        "hint=\"each result of FOREACH has the payload; select less with DO\"",
                        rule->id, (unsigned long long)record_budget_bytes(), VIEW_ARG(r->parts.topic));
    if (r->origin == ORIGIN_CLIENT && r->client && r->client->version < 5)    /* its PUBACK cannot say no */
        r->disconnect = "records_too_large";
    return publish_refuse(r, DROPPED_TOO_LARGE, RC_QUOTA_EXCEEDED);
}

/* Not inlined: every publish would pay for its large frame. */
__attribute__((noinline)) static bool admit_large_message(struct worker *w, struct publish_request *r)
{
    bool                   is_answered = r->origin == ORIGIN_REST || (r->origin == ORIGIN_CLIENT && r->packet_id);
    const struct rule_set *set = rules_in_force();

    if (LIKELY(!set || !set->may_repeat_message) || !is_answered || r->without_rules || r->imported)
        return true;

    struct message_parts parts = r->parts;
    struct rule_event    event = { .type = EVENT_MESSAGE_PUBLISH, .node = w->broker->node_name, .client = r->client };
    struct rules_found   found = { .are_to_run = false };
    struct measurement   m = { .bytes = 0 };
    struct message      *message;

    parts.topic = publish_mounted(w, r->mountpoint, r->parts.topic);
    event.message = message = message_new(&parts);
    rules_find_for_message(set, message, &found);
    for (size_t i = 0; i < found.count && m.bytes <= record_budget_bytes(); i++) {
        if (found.rules[i]->may_repeat_message)
            measure_rule(&m, found.rules[i], &event);
    }
    message_unref(message);
    return m.bytes <= record_budget_bytes() || refuse_publisher(r, m.rule);
}

bool record_budget_admit(struct worker *w, struct publish_request *r)
{
    return r->parts.payload.len < SMALL_BYTES || admit_large_message(w, r);
}
