/* api_topics.c - the filters there are, whoever subscribes to them. */
#include "broker/admin/api/api.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/gather.h"
#include "broker/admin/queries/together.h"
#include "broker/core/broker.h"
#include "broker/core/durable/interest/log_interest.h"
#include "broker/core/routing/exclusive.h"
#include "broker/core/routing/shared_sub.h"
#include "broker/core/routing/topic_index.h"
#include "broker/inspect/inspect.h"
#include "broker/lib/base/qsbr.h"
#include "broker/lib/mqtt/topic.h"

enum { FILTERS_AT_ONCE = 256 }; /* then the index may free what has left it, and the size of the page is checked */

struct topics_gather {
    struct gather gather;    /* first */
    struct call  *call;
};

struct topics_portion {
    const struct call *call;
    struct portion    *p;
};

static json_t *row_json(const struct call *c, struct view filter)
{
    return json_pack("{s:o, s:s}", "topic", json_text(filter), "node", c->broker->node_name);
}

static json_t *group_row(const struct call *c, const struct shared_group *g)
{
    struct buffer name;
    json_t       *row;

    buffer_init(&name);
    if (g->queue)
        buffer_printf(&name, "$queue/%.*s", VIEW_ARG(g->filter));
    else
        buffer_printf(&name, "$share/%.*s/%.*s", VIEW_ARG(g->name), VIEW_ARG(g->filter));
    row = row_json(c, buffer_view(&name));
    buffer_fini(&name);
    return row;
}

/* One row for each shared group on the filter, and one for all its other subscribers. */
static void add_rows(const struct call *c, const struct filter_entry *e, json_t *rows)
{
    uint64_t                    slots = filter_entry_slots(e), global = 1ull << TOPIC_SLOT_GLOBAL;
    uint32_t                    count = 0, groups = 0;
    bool                        plain = (slots & ~global) != 0;
    struct topic_member *const *members =
        slots & global ? filter_entry_members((struct filter_entry *)(uintptr_t)e, TOPIC_SLOT_GLOBAL, &count) : NULL;

    for (uint32_t i = 0; i < count; i++) {
        if (members[i]->spare[0] != GLOBAL_SHARED_GROUP)
            continue;
        (void)json_array_append_new(rows, group_row(c, CONTAINER_OF(members[i], const struct shared_group, member)));
        groups++;
    }
    if (plain || groups == 0)
        (void)json_array_append_new(rows, row_json(c, filter_entry_filter(e)));
}

static bool add_row(const struct filter_entry *e, void *arg)
{
    struct topics_portion *t = arg;

    if (t->p->want == 0)
        return false;
    t->p->want--;
    add_rows(t->call, e, t->p->rows);
    return true;
}

/* The index is everybody's: it is read here, without a lock. */
static bool look(struct gather *gather, struct standing *at, struct portion *p, bool *ended)
{
    struct topics_portion t = { ((struct topics_gather *)gather)->call, p };
    struct index_place    place = { 0 };
    struct view           before = buffer_view(&at->place);

    if (before.len == sizeof(place))
        memcpy(&place, before.p, sizeof(place));
    qsbr_register();
    p->skip -= topic_index_skip(t.call->broker->index, &place, p->skip);
    *ended = !topic_index_some(t.call->broker->index, &place, FILTERS_AT_ONCE, add_row, &t);
    qsbr_unregister();
    buffer_clear(&at->place);
    buffer_append(&at->place, &place, sizeof(place));
    return true;
}

/* A plain filter finds all its rows; one with the prefix of a group finds that group's. */
static json_t *find(const struct call *c, struct view filter)
{
    json_t                    *rows = json_array();
    struct topic_filter        f;
    bool                       shared = topic_filter_parse(filter, &f) && (f.kind == FILTER_SHARED || f.kind == FILTER_QUEUE);
    const struct filter_entry *e;

    qsbr_register();
    e = topic_index_find(c->broker->index, shared ? f.filter : filter);
    if (e)
        add_rows(c, e, rows);
    qsbr_unregister();
    for (size_t i = json_array_size(rows); shared && i-- > 0;) {
        if (!view_eq_str(filter, json_string_value(json_object_get(json_array_get(rows, i), "topic"))))
            (void)json_array_remove(rows, i);
    }
    return rows;
}

void api_topics(struct call *c)
{
    struct topics_gather g = { .gather = { .sources = 1, .own = 1, .look = look }, .call = c };
    struct view          topic = call_query(c, "topic");

    if (elsewhere_by_query(c))
        return;
    if (topic.p)
        together_reply_page(c, find(c, topic), NULL);
    else
        gather_reply_page(c, &g.gather, topic_index_filters(c->broker->index));
}

void api_topic(struct call *c)
{
    json_t *rows = together_rows(c, find(c, c->path[0]));

    if (json_array_size(rows) > 0) {
        reply_json(c, 200, rows);
        return;
    }
    json_decref(rows);
    reply_error(c, 404, "TOPIC_NOT_FOUND", "Topic not found");
}

/* ---- exclusive topics: each node knows the holders that are its own ---- */

void api_exclusive_topics(struct call *c)
{
    together_reply_by_node(c, inspect_exclusive());
}

void api_exclusive_topic_delete(struct call *c)
{
    bool    was_here = exclusive_forget(view_of(call_string(c, "topic", "")));
    json_t *others = elsewhere_documents(c, NULL, NULL);

    if (was_here || json_array_size(others) > 0)
        reply_json(c, 200, json_object());
    else
        reply_error(c, 404, "NOT_FOUND", "Exclusive topic not found");
    json_decref(others);
}
