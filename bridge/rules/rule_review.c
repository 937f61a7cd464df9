/* rule_review.c - see rule_review.h. */
#include "bridge/rules/rule_review.h"

#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>

#include "bridge/rules/lookup/lookup_store.h"
#include "bridge/rules/rule_event.h"
#include "bridge/sql/lookup.h"
#include "bridge/sql/schema/schema.h"
#include "conf/settings/conf.h"

#define NO_COLUMN "no row of the lookup table %.*s has a column %.*s"

struct review {
    const struct conf   *conf;
    finding_fn          *fn;
    void                *arg;
    json_t              *said;     /* the texts so far, as keys */
    struct lookup_table *table;    /* from its file, while its columns are looked at; or NULL */
};

PRINTF_LIKE(3, 4) static void report_finding(struct review *r, enum finding finding, const char *fmt, ...)
{
    char    text[400];
    va_list args;

    va_start(args, fmt);
    (void)vsnprintf(text, sizeof(text), fmt, args);
    va_end(args);
    if (json_object_get(r->said, text))
        return;
    (void)json_object_set_new_nocheck(r->said, text, json_true());
    r->fn(r->arg, finding, text);
}

/* ---- FROM and names ---- */

/* Returns whether it reads only topics. */
static bool review_topics(struct review *r, const struct sql *s)
{
    static const struct {
        const char  *prefix;
        enum finding finding;    /* a client may publish to the short ones while streams and queues are off */
    } subscriptions[] = {
        { "$stream/", FINDING_CANNOT_WORK },    { "$queue/", FINDING_CANNOT_WORK }, { "$share/", FINDING_CANNOT_WORK },
        { "$exclusive/", FINDING_CANNOT_WORK }, { "$s/", FINDING_PROBABLY_WRONG },  { "$q/", FINDING_PROBABLY_WRONG },
    };
    bool reads_only_topics = true;

    for (size_t i = 0; i < sql_from_count(s); i++) {
        reads_only_topics &= rule_from_is_topic(sql_from(s, i));
        for (size_t k = 0; k < ARRAY_LEN(subscriptions); k++) {
            if (view_starts_with(sql_from(s, i), view_of(subscriptions[k].prefix)))
                report_finding(r, subscriptions[k].finding,
                               "FROM \"%.*s\" never matches, because %s belongs to subscriptions; name the topics that "
                               "are published",
                               (int)min_size(sql_from(s, i).len, 100), sql_from(s, i).p, subscriptions[k].prefix);
        }
    }
    return reads_only_topics;
}

static bool event_has_column(enum event_type type, struct view name)
{
    size_t i = 0;

    while (rule_event_column_name(type, i).p && !view_eq(rule_event_column_name(type, i), name))
        i++;
    return rule_event_column_name(type, i).p != NULL;
}

static bool is_message_column(struct view name)
{
    return event_has_column(EVENT_MESSAGE_PUBLISH, name) || view_eq_str(name, "packet_id"); /* which * leaves out */
}

/* A source and the end of a session bring columns of their own. */
static bool input_may_have_column(struct view from, struct view name)
{
    bool may_have = rule_event_is_selected(EVENT_SOURCE, VIEW_NONE, from) ||
                    rule_event_is_selected(EVENT_SESSION_TERMINATED, VIEW_NONE, from);

    if (rule_from_is_topic(from))
        return event_has_column(EVENT_MESSAGE_PUBLISH, name);
    for (enum event_type type = 0; type < EVENT_TYPES; type++)
        may_have |= rule_event_is_selected(type, VIEW_NONE, from) && event_has_column(type, name);
    return may_have;
}

static bool is_never_column(struct view name UNUSED)
{
    return false;
}

bool rule_review_has_field(const struct sql *s, struct view path)
{
    bool is_column = false;

    for (size_t i = 0; i < sql_from_count(s); i++)
        is_column |= input_may_have_column(sql_from(s, i), (struct view){ path.p, view_find(path, '.') });
    return sql_may_select(s, path, is_column ? NULL : is_never_column);
}

/* ---- schemas and tables ---- */

static bool has_schema(const struct conf *conf, struct view name)
{
    if (!conf)
        return schema_find(name) != NULL;
    for (size_t i = 0; i < conf->schema_registry.schemas_count; i++) {
        if (view_eq_str(name, conf->schema_registry.schemas[i].name))
            return true;
    }
    return view_starts_with(name, VIEW("$"));    /* built in */
}

/* The settings do not show a table that was made through the REST API. */
static void review_table(struct review *r, struct view name)
{
    struct lookup_summary unused;
    uint64_t              hash;
    char                  error[LOOKUP_ERROR_MAX];    /* the check of the tables reports it */

    lookup_table_free(r->table);
    r->table = NULL;
    for (size_t i = 0; r->conf && i < r->conf->rule_engine.lookup_tables_count; i++) {
        const struct conf_lookup_table *c = &r->conf->rule_engine.lookup_tables[i];

        if (view_eq_str(name, c->name)) {
            r->table = c->file[0] ? lookup_read_file(c, &hash, NULL, NULL, error) : NULL;
            return;
        }
    }
    if (lookup_describe(name, &unused))
        return;
    if (r->conf)
        report_finding(r, FINDING_PROBABLY_WRONG, "there is no lookup table %.*s, unless the REST API has created it",
                       VIEW_ARG(name));
    else
        report_finding(r, FINDING_CANNOT_WORK, "there is no lookup table %.*s", VIEW_ARG(name));
}

static void review_need(void *review, enum sql_need need, struct view name, struct view column)
{
    struct review *r = review;

    if (need == SQL_NEEDS_TABLE)
        review_table(r, name);
    else if (need == SQL_NEEDS_SCHEMA && !has_schema(r->conf, name))
        report_finding(r, FINDING_CANNOT_WORK, "there is no schema \"%.*s\"", VIEW_ARG(name));
    else if (need == SQL_NEEDS_COLUMN &&
             !(r->table ? lookup_table_has_column(r->table, column) : lookup_has_column(name, column)))
        report_finding(r, FINDING_CANNOT_WORK, NO_COLUMN, VIEW_ARG(name), VIEW_ARG(column));
}

/* EMQX takes any name for a missing field, and its rules sometimes rely on that. */
void rule_review(const struct sql *s, const struct conf *conf, finding_fn *fn, void *arg)
{
    struct review r = { conf, fn, arg, json_object(), NULL };
    char          text[400];

    if (review_topics(&r, s) && !sql_check_names(s, is_message_column, text, sizeof(text)))
        report_finding(&r, sql_is_stateful(s) ? FINDING_CANNOT_WORK : FINDING_PROBABLY_WRONG, "%s", text);
    if (sql_compares_with_null(s, conf ? strcmp(conf->rule_engine.sql_dialect, "standard") == 0 : sql_is_standard()))
        report_finding(&r, FINDING_PROBABLY_WRONG,
                       "a comparison with NULL is never true; write IS NULL or IS NOT NULL");
    sql_each_need(s, review_need, &r);
    lookup_table_free(r.table);
    json_decref(r.said);
}

/* ---- while the rule runs ---- */

struct column_search {
    char  *why;
    size_t size;
};

static void note_missing_column(void *search, enum sql_need need, struct view name, struct view column)
{
    const struct column_search *s = search;

    if (need == SQL_NEEDS_COLUMN && !s->why[0] && !lookup_has_column(name, column))
        (void)snprintf(s->why, s->size, NO_COLUMN, VIEW_ARG(name), VIEW_ARG(column));
}

bool rule_review_columns(const struct sql *s, char *why, size_t size)
{
    why[0] = '\0';
    sql_each_need(s, note_missing_column, &(struct column_search){ why, size });
    return why[0] == '\0';
}
