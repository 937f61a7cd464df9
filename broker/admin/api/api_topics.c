/* api_topics.c - the filters there are, whoever subscribes to them. */
#include "broker/admin/api/api.h"
#include "broker/admin/elsewhere.h"
#include "broker/admin/gather.h"
#include "broker/admin/together.h"
#include "broker/lib/base/qsbr.h"
#include "broker/core/broker.h"
#include "broker/core/routing/topic_index.h"

enum { FILTERS_AT_ONCE = 10000 };    /* filters, before the index may free what has left it */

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

static bool add_row(const struct filter_entry *e, void *arg)
{
    struct topics_portion *t = arg;

    if (t->p->want == 0)
        return false;
    t->p->want--;
    (void)json_array_append_new(t->p->rows, row_json(t->call, filter_entry_filter(e)));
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

static json_t *find(const struct call *c, struct view filter)
{
    json_t *rows = json_array();

    qsbr_register();
    if (topic_index_find(c->broker->index, filter))
        (void)json_array_append_new(rows, row_json(c, filter));
    qsbr_unregister();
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
