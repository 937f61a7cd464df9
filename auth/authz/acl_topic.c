/* acl_topic.c - a topic in a rule against the topic, or the filter, that is asked for. */
#include <stdlib.h>

#include "auth/authz/acl_rules.h"
#include "auth/client_info.h"
#include "auth/directory_name.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/mqtt/topic.h"

/* ---- placeholders ---- */

static bool value_fits(struct view v, const struct acl_settings *s)
{
    return (s->value_plus || view_find(v, '+') == v.len) && (s->value_hash || view_find(v, '#') == v.len) &&
           (s->value_slash || view_find(v, '/') == v.len);
}

static bool is_unproved(const struct acl_question *q, struct view name)
{
    return client_info_name_is_unproved(q->client) && view_eq_str(name, "username");
}

/* acl_topic_check() has passed the names. */
bool acl_topic_render(const struct acl_question *q, struct view text, bool allow, struct buffer *out)
{
    while (text.len) {
        size_t      at = view_find(text, '$');
        struct view name, value;
        size_t      end;
        char        number[64];

        buffer_append(out, text.p, at);
        text = view_skip(text, at);
        end = view_find(text, '}');
        if (text.len < 3 || text.p[1] != '{' || end == text.len) {
            buffer_append(out, text.p, min_size(text.len, 1));
            text = view_skip(text, min_size(text.len, 1));
            continue;
        }
        name = (struct view){ text.p + 2, end - 2 };
        name = view_skip(name, view_starts_with(name, VIEW(".")));
        if (view_eq_str(name, "$"))
            value = name;
        else if ((allow && is_unproved(q, name)) ||
                 !client_info_lookup(q->client, name, number, sizeof(number), &value) ||
                 !value_fits(value, q->settings))
            return false;
        buffer_append_view(out, value);
        text = view_skip(text, end + 1);
    }
    return true;
}

bool acl_question_placeholder(void *question, struct view name, struct buffer *out)
{
    static const char *const   protocols[] = { [3] = "MQIsdp", [4] = "MQTT", [5] = "MQTT" };
    const struct acl_question *q = question;
    const struct auth_access  *a = q->access;
    struct view                value;
    char                       number[64];

    if (view_eq_str(name, "action"))
        value = a->action == AUTH_PUBLISH ? VIEW("publish") : VIEW("subscribe");
    else if (view_eq_str(name, "access"))
        value = a->action == AUTH_PUBLISH ? VIEW("2") : VIEW("1");
    else if (view_eq_str(name, "topic"))
        value = a->topic;
    else if (view_eq_str(name, "qos"))
        value = a->qos == 0 ? VIEW("0") : a->qos == 1 ? VIEW("1") : VIEW("2");
    else if (view_eq_str(name, "retain"))
        value = a->retain ? VIEW("true") : VIEW("false");
    else if (view_eq_str(name, "mountpoint"))
        value = client_info_mountpoint(q->client);
    else if (view_eq_str(name, "proto_name"))
        value = view_of(protocols[q->client->version >= 3 && q->client->version <= 5 ? q->client->version : 4]);
    else if (q->sends_directory_name && view_eq_str(name, "username"))
        value = directory_name_of(q->client);
    else if (is_unproved(q, name) || !client_info_lookup(q->client, name, number, sizeof(number), &value))
        return false;
    buffer_append_view(out, value);
    return true;
}

/* ---- comparing ---- */

static bool is(struct view level, char wildcard)
{
    return level.len == 1 && level.p[0] == wildcard;
}

/* A filter that starts with a wildcard matches nothing that starts with $ [MQTT-4.7.2-1]. */
static bool is_out_of_reach(struct view topic, struct view filter)
{
    return topic.len && topic.p[0] == '$' && filter.len && (filter.p[0] == '+' || filter.p[0] == '#');
}

/* EMQX's: level by level, a filter that is asked for being a topic like any other. */
static bool matches_as_topic(struct view filter, struct view topic)
{
    struct view f, t;

    for (;;) {
        bool more_f = topic_next_level(&filter, &f), more_t = topic_next_level(&topic, &t);

        if (more_f && is(f, '#'))
            return true;
        if (!more_f || !more_t)
            return more_f == more_t;
        if (!is(f, '+') && !view_eq(f, t))
            return false;
    }
}

/* Is every topic that `narrow` reaches within the rule's filter? */
static bool covers(struct view filter, struct view narrow)
{
    struct view whole = narrow, f, n;

    for (;;) {
        bool more_f = topic_next_level(&filter, &f), more_n = topic_next_level(&narrow, &n);

        if (more_f && is(f, '#'))
            return true;
        if (!more_f || !more_n)
            return more_f == more_n;
        if (is(n, '#'))    /* "#" and "+/#" are the same; "a/#" reaches "a", which "a/+/#" does not */
            return n.p == whole.p && is(f, '+') && filter.p && is(filter, '#');
        if (!is(f, '+') && !view_eq(f, n))
            return false;
    }
}

/* Is there a topic both reach? */
static bool overlaps(struct view filter, struct view wanted)
{
    struct view f, w;

    if (is_out_of_reach(filter, wanted))
        return false;
    for (;;) {
        bool more_f = topic_next_level(&filter, &f), more_w = topic_next_level(&wanted, &w);

        if ((more_f && is(f, '#')) || (more_w && is(w, '#')))
            return true;
        if (!more_f || !more_w)
            return more_f == more_w;
        if (!is(f, '+') && !is(w, '+') && !view_eq(f, w))
            return false;
    }
}

static bool compare(const struct acl_question *q, struct view text, bool exact, bool allow)
{
    struct view topic = q->access->topic;

    if (UNLIKELY(q->is_for_births)) /* a deny rule for # is about what no other rule allows */
        return !exact && (allow ? covers(text, topic) : !is(text, '#') && overlaps(text, topic));
    if (exact)
        return view_eq(text, topic) || (q->name.p && view_eq(text, q->name));
    if (is_out_of_reach(topic, text))
        return false;
    if (UNLIKELY(q->name.p != NULL) && matches_as_topic(text, q->name))
        return true;
    if (q->access->action == AUTH_PUBLISH || !q->settings->strict_filters)
        return matches_as_topic(text, topic);
    return allow ? covers(text, topic) : overlaps(text, topic);
}

bool acl_topic_matches(const struct acl_question *q, struct view text, bool exact, bool has_template, bool allow)
{
    struct buffer b;
    bool          hit;

    if (!has_template || exact)    /* EMQX puts no values into "eq" */
        return compare(q, text, exact, allow);
    buffer_init(&b);
    hit = acl_topic_render(q, text, allow, &b) && compare(q, buffer_view(&b), false, allow);
    buffer_fini(&b);
    return hit;
}
