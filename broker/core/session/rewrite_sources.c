/* rewrite_sources.c - see rewrite_sources.h. */
#include "broker/core/session/rewrite_sources.h"

#include <ctype.h>

#include "auth/client_info.h"
#include "broker/core/hook.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/expr/regex.h"
#include "broker/lib/mqtt/topic.h"
#include "conf/settings/conf.h"

enum { SPLITS_MAX = 64, STEPS_MAX = 4096 }; /* for one rule: ways to divide a filter among the groups, and attempts to find them */

/* The search through one rule. */
struct search {
    struct worker                  *worker;
    const struct client_info       *client;
    const struct conf_rewrite_rule *rule;
    struct view                     filter;
    struct view                     groups[REGEX_GROUPS_MAX]; /* .p is NULL while dest_topic has not named the group */
    struct buffer                  *out;
    unsigned                        splits, steps;
    bool                            is_complete;
};

/* The length of the group that `re` begins with. Adds the capturing groups in it, itself included, to *count. */
static size_t measure_group(struct view re, unsigned *count)
{
    unsigned depth = 0;
    bool     is_in_class = false;

    for (size_t i = 0; i < re.len; i++) {
        if (re.p[i] == '\\') {
            i++;
        } else if (is_in_class || re.p[i] == '[') {
            is_in_class = re.p[i] != ']';
        } else if (re.p[i] == '(') {
            depth++;
            *count += !view_starts_with(view_skip(re, i), VIEW("(?"));
        } else if (re.p[i] == ')' && --depth == 0) {
            return i + 1;
        }
    }
    return re.len;
}

/* Writes the expression with the groups' texts in place of the groups. False: other inputs give the same texts. */
static bool fill_expression(const struct search *s, struct buffer *source)
{
    struct view re = view_of(s->rule->re);
    bool        is_exact = view_starts_with(re, VIEW("^")), reaches_end = false;
    unsigned    count = 0;

    re = view_skip(re, is_exact);
    for (size_t len; re.len > 0; re = view_skip(re, len)) {
        unsigned number = count + 1;

        len = re.p[0] == '\\' && re.len > 1 ? 2 : 1;
        reaches_end = view_eq(re, VIEW("$")) || view_eq(re, VIEW("(.*)")) || view_eq(re, VIEW("(.+)"));
        if (re.p[0] == '(') {
            len = measure_group(re, &count);
            if (re.p[1] != '?' && number < REGEX_GROUPS_MAX && s->groups[number].p)
                buffer_append_view(source, s->groups[number]);
            else
                is_exact = false;
        } else if (re.p[0] != '$') {
            is_exact &= len == 2 ? !isalnum((unsigned char)re.p[1]) : !strchr("*+?|[{", re.p[0]);
            buffer_append(source, re.p + len - 1, 1);
        }
    }
    return is_exact && reaches_end;
}

static void add_if_rewritten_to_filter(struct search *s, struct view source)
{
    struct view rewritten = source;

    if (source.len > UINT16_MAX || !topic_filter_valid(source))
        return;
    hook_filter_asked(s->worker, s->client, &rewritten);
    if (view_eq(rewritten, s->filter) && !view_eq(source, s->filter))
        put_le_view(s->out, source, 2);
}

static void try_split(struct search *s)
{
    struct buffer source = { 0 };

    s->splits++;
    s->is_complete &= fill_expression(s, &source);
    add_if_rewritten_to_filter(s, buffer_view(&source));
    buffer_fini(&source);
}

/* Takes the first item off dest_topic. Returns its text, or VIEW_NONE and the number of a group that has none yet. */
static struct view take_item(const struct search *s, struct view *dest, unsigned *group)
{
    struct view text = { dest->p, 1 };
    size_t      len = 1;

    if (dest->len >= 2 && dest->p[0] == '$' && isdigit((unsigned char)dest->p[1])) {
        *group = (unsigned)(dest->p[1] - '0');
        text = s->groups[*group];
        len = 2;
    } else if (view_starts_with(*dest, VIEW("${clientid}"))) {
        text = s->client->client_id;
        len = strlen("${clientid}");
    } else if (view_starts_with(*dest, VIEW("${username}")) && s->client->has_username &&
               !client_info_name_is_unproved(s->client)) {
        text = s->client->username;
        len = strlen("${username}");
    }
    *dest = view_skip(*dest, len);
    return text;
}

/* Tries each way in which the rest of dest_topic gives the rest of the filter. It recurses once for each group. */
static void match_dest(struct search *s, struct view dest, struct view rest)
{
    unsigned group = 0;

    while (dest.len > 0) {
        struct view text = take_item(s, &dest, &group);

        if (!text.p) {
            for (size_t len = dest.len > 0 ? 0 : rest.len;
                 len <= rest.len && s->splits < SPLITS_MAX && s->steps < STEPS_MAX; len++) {
                s->steps++;
                s->groups[group] = (struct view){ rest.p, len };
                match_dest(s, dest, view_skip(rest, len));
            }
            s->groups[group] = VIEW_NONE;
            return;
        }
        if (!view_starts_with(rest, text))
            return;
        rest = view_skip(rest, text.len);
    }
    if (rest.len == 0)
        try_split(s);
}

bool rewrite_sources_find(struct worker *w, const struct client_info *ci, struct view filter, struct buffer *out)
{
    bool is_complete = true;

    for (size_t i = 0; i < w->conf->rewrite_count; i++) {
        struct search s = { .worker = w, .client = ci, .rule = &w->conf->rewrite[i], .filter = filter, .out = out, .is_complete = true };
        struct view   source_topic = view_of(s.rule->source_topic);

        if (s.rule->action == CONF_REWRITE_PUBLISH)
            continue;
        if (!topic_has_wildcard(source_topic)) {
            add_if_rewritten_to_filter(&s, source_topic);
            continue;
        }
        match_dest(&s, view_of(s.rule->dest_topic), filter);
        if (!s.is_complete && s.splits > 0)
            put_le_view(out, source_topic, 2);
        is_complete &= s.is_complete;
    }
    return is_complete;
}
