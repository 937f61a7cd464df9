/* regex.c - the only file that knows PCRE2. */
#define PCRE2_CODE_UNIT_WIDTH 8
#include "broker/lib/expr/regex.h"

#include <pcre2.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "broker/lib/base/mem.h"

#define HEAP_KIB_MAX 1024u

/* PCRE2's limit counts backtracking, not the bytes that a repeat scans, so a search can take quadratic time within it. A long
 * subject therefore runs through a second form of the pattern, which reports each step. The unit of work is a scanned byte. */
#define SHORT_SUBJECT_BYTES 1024u
#define WORK_PER_STEP       16u
#define WORK_PER_BYTE       128u
#define WORK_ALLOWANCE      (64u * MIB)

struct regex {
    pcre2_code           *code;
    _Atomic(pcre2_code *) metered; /* compiled for the first long subject */
    pcre2_match_context  *limits;
    size_t                pattern_len;
    char                  pattern[];
};

struct meter {
    size_t work_left;
    size_t position;
};

static void describe_error(int number, size_t offset, char *error, size_t error_size)
{
    PCRE2_UCHAR text[160];

    if (pcre2_get_error_message(number, text, sizeof(text)) < 0)
        text[0] = '\0';
    (void)snprintf(error, error_size, "%s at byte %zu", (const char *)text, offset);
}

enum status regex_compile(struct view pattern, char *error, size_t error_size, struct regex **out)
{
    struct regex *r;
    int           number;
    PCRE2_SIZE    offset;
    PCRE2_SPTR    text = (PCRE2_SPTR)(pattern.p ? pattern.p : "");
    pcre2_code   *code = pcre2_compile(text, pattern.len, 0, &number, &offset, NULL);

    if (!code) {
        describe_error(number, offset, error, error_size);
        return ST_INVALID;
    }
    (void)pcre2_jit_compile(code, PCRE2_JIT_COMPLETE);    /* where it cannot, matching is slower and the same */
    r = mem_alloc(sizeof(*r) + pattern.len);
    r->code = code;
    atomic_init(&r->metered, NULL);
    r->pattern_len = pattern.len;
    memcpy(r->pattern, text, pattern.len);
    r->limits = pcre2_match_context_create(NULL);
    if (!r->limits) {
        regex_free(r);
        (void)snprintf(error, error_size, "out of memory");
        return ST_INVALID;
    }
    (void)pcre2_set_match_limit(r->limits, REGEX_EFFORT);
    (void)pcre2_set_depth_limit(r->limits, REGEX_EFFORT);
    (void)pcre2_set_heap_limit(r->limits, HEAP_KIB_MAX);
    *out = r;
    return ST_OK;
}

void regex_free(struct regex *r)
{
    if (!r)
        return;
    pcre2_match_context_free(r->limits);
    pcre2_code_free(atomic_load(&r->metered));
    pcre2_code_free(r->code);
    free(r);
}

static void read_groups(pcre2_match_data *data, int count, struct view subject, struct regex_groups *groups)
{
    const PCRE2_SIZE *at = pcre2_get_ovector_pointer(data);

    groups->count = count > 0 ? (unsigned)count : REGEX_GROUPS_MAX;    /* 0: there were more than fit */
    for (unsigned i = 0; i < groups->count; i++) {
        PCRE2_SIZE start = at[2 * i];
        PCRE2_SIZE end = at[2 * i + 1];

        /* \K may put the start behind the end. */
        groups->group[i] =
            start == PCRE2_UNSET || start > end ? VIEW_NONE : (struct view){ subject.p + start, end - start };
    }
}

/* NULL if the pattern is too large for this form. */
static const pcre2_code *metered_code(const struct regex *r)
{
    struct regex *shared = (struct regex *)(uintptr_t)r;
    pcre2_code   *first = atomic_load(&shared->metered), *code;
    int           number;
    PCRE2_SIZE    offset;

    if (first)
        return first;
    code = pcre2_compile((PCRE2_SPTR)r->pattern, r->pattern_len, PCRE2_AUTO_CALLOUT, &number, &offset, NULL);
    if (!code)
        return NULL;
    (void)pcre2_jit_compile(code, PCRE2_JIT_COMPLETE);
    if (atomic_compare_exchange_strong(&shared->metered, &first, code))
        return code;
    pcre2_code_free(code);
    return first;
}

static int count_step(pcre2_callout_block *step, void *context)
{
    struct meter *m = context;
    size_t        work = WORK_PER_STEP + (step->current_position > m->position ? step->current_position - m->position : 0);

    if (work > m->work_left)
        return PCRE2_ERROR_CALLOUT;
    m->work_left -= work;
    m->position = step->current_position;
    return 0;
}

static struct meter meter_for(struct view subject)
{
    return (struct meter){ .work_left = WORK_ALLOWANCE + WORK_PER_BYTE * subject.len };
}

static int match(const struct regex *r, struct view subject, size_t from, pcre2_match_data *data, struct meter *meter)
{
    const pcre2_code    *metered = subject.len > SHORT_SUBJECT_BYTES ? metered_code(r) : NULL;
    pcre2_match_context *limits;
    int                  count;

    if (!metered)
        return pcre2_match(r->code, (PCRE2_SPTR)subject.p, subject.len, from, 0, data, r->limits);
    limits = pcre2_match_context_copy(r->limits);
    if (!limits)
        return PCRE2_ERROR_NOMEMORY;
    (void)pcre2_set_callout(limits, count_step, meter);
    count = pcre2_match(metered, (PCRE2_SPTR)subject.p, subject.len, from, 0, data, limits);
    pcre2_match_context_free(limits);
    return count;
}

static enum regex_result search(const struct regex *r, struct view subject, size_t from, struct regex_groups *groups,
                                struct meter *meter)
{
    pcre2_match_data *data = pcre2_match_data_create(REGEX_GROUPS_MAX, NULL);
    int               count;

    assert(from <= subject.len);
    if (!data)
        return REGEX_TOO_HARD;
    if (!subject.p)
        subject.p = "";
    count = match(r, subject, from, data, meter);
    if (count >= 0 && groups)
        read_groups(data, count, subject, groups);
    pcre2_match_data_free(data);
    if (count >= 0)
        return REGEX_MATCH;
    return count == PCRE2_ERROR_NOMATCH ? REGEX_NO_MATCH : REGEX_TOO_HARD;
}

enum regex_result regex_search(const struct regex *r, struct view subject, size_t from, struct regex_groups *groups)
{
    struct meter meter = meter_for(subject);

    return search(r, subject, from, groups, &meter);
}

static void append_group(const struct regex_groups *groups, char digit, struct buffer *out)
{
    unsigned i = (unsigned)(digit - '0');

    if (i < groups->count && groups->group[i].p)
        buffer_append_view(out, groups->group[i]);
}

static bool is_digit(char c)
{
    return c >= '0' && c <= '9';
}

static void append_replacement(struct view by, const struct regex_groups *groups, struct buffer *out)
{
    for (size_t i = 0; i < by.len; i++) {
        bool escape = by.p[i] == '\\' && i + 1 < by.len;

        if (escape && is_digit(by.p[i + 1]))
            append_group(groups, by.p[++i], out);
        else if (escape && (by.p[i + 1] == '\\' || by.p[i + 1] == '&'))
            buffer_append(out, by.p + ++i, 1);
        else if (by.p[i] == '&')
            append_group(groups, '0', out);
        else
            buffer_append(out, by.p + i, 1);
    }
}

enum regex_result regex_replace_all(const struct regex *r, struct view subject, struct view by, struct buffer *out)
{
    size_t              before = buffer_len(out);
    size_t              at = 0;     /* copied up to here */
    size_t              from = 0;   /* search goes on here */
    enum regex_result   result = REGEX_NO_MATCH;
    struct meter        meter = meter_for(subject);
    struct regex_groups g;

    while (from <= subject.len) {
        enum regex_result found = search(r, subject, from, &g, &meter);
        size_t            start;

        if (found == REGEX_TOO_HARD || buffer_len(out) - before > REGEX_REPLACE_MAX) {
            out->end = out->start + before;
            return REGEX_TOO_HARD;
        }
        if (found == REGEX_NO_MATCH || !g.group[0].p)
            break;
        start = (size_t)(g.group[0].p - (subject.p ? subject.p : g.group[0].p));
        if (start < at)    /* a look-behind with \K reached back into what is copied */
            break;
        buffer_append(out, subject.p + at, start - at);
        append_replacement(by, &g, out);
        at = start + g.group[0].len;
        from = g.group[0].len ? at : at + 1;    /* an empty match must not be found for ever */
        result = REGEX_MATCH;
    }
    buffer_append(out, subject.p + at, subject.len - at);
    return result;
}
