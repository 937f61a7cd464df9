/*
 * fuzz_topic_filter.c - parsing filters and matching, against a dull model.
 *
 * The input is a line of filter, a line of topic and a line of second filter.
 * The model of matching splits into levels and recurses, as section 4.7 is
 * written; that of covering is: if the narrow one matches the topic, so does
 * the wide one.
 */
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/mqtt/message_filter.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/lib/mqtt/utf8.h"
#include "tests/fuzz/check.h"

/* The first level, and what follows its slash; rest.p is NULL behind the last. */
static struct view take_level(struct view *rest)
{
    struct view level = { rest->p, 0 };

    while (level.len < rest->len && rest->p[level.len] != '/')
        level.len++;
    if (level.len == rest->len)
        *rest = VIEW_NONE;
    else
        *rest = (struct view){ rest->p + level.len + 1, rest->len - level.len - 1 };
    return level;
}

static bool model_from(struct view filter, struct view topic)
{
    struct view f;
    struct view t;

    while (filter.p) {
        f = take_level(&filter);
        if (view_eq_str(f, "#"))
            return true;
        if (!topic.p)
            return false;
        t = take_level(&topic);
        if (!view_eq_str(f, "+") && !view_eq(f, t))
            return false;
    }
    return !topic.p;
}

static bool model_matches(struct view filter, struct view topic)
{
    if (topic.p[0] == '$' && (filter.p[0] == '+' || filter.p[0] == '#'))
        return false;
    return model_from(filter, topic);
}

static bool model_valid(struct view filter)
{
    if (filter.len == 0 || filter.len > TOPIC_MAX_BYTES || memchr(filter.p, 0, filter.len))
        return false;
    while (filter.p) {
        struct view level = take_level(&filter);
        bool        wild = level.len && (memchr(level.p, '+', level.len) || memchr(level.p, '#', level.len));

        if (wild && level.len > 1)
            return false;
        if (wild && level.p[0] == '#' && filter.p)
            return false;
    }
    return true;
}

static void check_parse(struct view full)
{
    struct topic_filter f;

    if (!topic_filter_parse(full, &f))
        return;
    CHECK(view_eq(f.full, full));
    CHECK(f.filter.len > 0 && f.filter.p + f.filter.len == full.p + full.len);
    CHECK(model_valid(f.filter));
    CHECK(f.has_wildcard == !topic_name_valid(f.filter));
    CHECK((f.group.len > 0) == (f.kind == FILTER_SHARED || f.kind == FILTER_QUEUE));
    if (f.kind == FILTER_SHARED)
        CHECK(f.group.p == full.p + 7 && f.filter.p == f.group.p + f.group.len + 1 && topic_levels(f.group) == 1 &&
              !topic_has_wildcard(f.group));
}

/* A copy of exactly this size, so that reading past its end is seen. */
static struct view exact(struct view v)
{
    char *p = malloc(v.len ? v.len : 1);

    CHECK(p);
    if (v.len)
        memcpy(p, v.p, v.len);
    return (struct view){ p, v.len };
}

static struct view take_line(struct view *rest)
{
    size_t      end = view_find(*rest, '\n');
    struct view line = { rest->p, end };

    *rest = view_skip(*rest, end < rest->len ? end + 1 : end);
    return exact(line);
}

static void check_levels(struct view v)
{
    struct view rest = v;
    struct view level;
    unsigned    n = 0;

    while (topic_next_level(&rest, &level))
        n++;
    CHECK(n == topic_levels(v));
}

static void check_conditions(struct view text)
{
    static const char props[] = "\x26\0\1a\0\1"
                                "1"; /* the User Property a = 1 */
    struct view       filter = text;
    struct view       conditions = message_filter_split(&filter);
    bool              passes = message_filter_passes(conditions, (struct view){ props, sizeof(props) - 1 });

    CHECK(filter.len + (conditions.p ? 1 + conditions.len : 0) == text.len);
    CHECK(passes || conditions.len);
    if (conditions.len && message_filter_valid(conditions))
        CHECK(!message_filter_passes(conditions, VIEW_NONE));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct view rest = { (const char *)data, size };
    struct view filter = take_line(&rest);
    struct view topic = take_line(&rest);
    struct view other = take_line(&rest);

    check_parse(filter);
    check_parse(other);
    check_levels(topic);
    check_conditions(other);
    CHECK(topic_filter_valid(filter) == model_valid(filter));
    CHECK((utf8_check_topic(topic, true) == UTF8_TOPIC_OK) == (utf8_valid(topic, true) && !topic_has_wildcard(topic)));
    CHECK((utf8_check_topic(topic, false) == UTF8_TOPIC_OK) ==
          (utf8_valid(topic, false) && !topic_has_wildcard(topic)));
    if (topic_filter_valid(filter) && topic_name_valid(topic)) {
        bool matches = topic_matches(filter, topic);

        CHECK(matches == model_matches(filter, topic));
        if (matches && topic_filter_valid(other) && topic_filter_covers(other, filter))
            CHECK(topic_matches(other, topic));
    }
    if (topic_filter_valid(filter))
        CHECK(topic_filter_covers(filter, filter));
    free((void *)(uintptr_t)filter.p);
    free((void *)(uintptr_t)topic.p);
    free((void *)(uintptr_t)other.p);
    return 0;
}
